//! Notifies the service manager. Only the main loop sends notifications, so a stuck loop sends none and the watchdog
//! ends the process.

use overlay::{PeerState, View};
use platform::notify::Notifier;
use tokio::time::Interval;

use super::driver::Driver;
use platform::clock;

impl Driver {
    /// Sends the node's state with the notification `send`, if a service manager is listening.
    pub(super) fn notify_supervisor(&mut self, send: fn(&mut Notifier, &str)) {
        self.lifecycle.notify(send, || state(&self.node.view(clock::now())));
    }
}

/// Waits for the next heartbeat, or forever if none is needed.
pub(super) async fn beat(heart: &mut Option<Interval>) {
    match heart {
        Some(heart) => drop(heart.tick().await),
        None => std::future::pending().await,
    }
}

/// The node's state in one line: its name and address, the number of connected peers, and whether there are problems.
fn state(view: &View) -> String {
    let is_connected = |peer: &&overlay::PeerView| peer.state == PeerState::Connected;
    let is_member = |peer: &&overlay::PeerView| peer.state != PeerState::Revoked;
    let (connected, known) =
        (view.peers.iter().filter(is_connected).count(), view.peers.iter().filter(is_member).count());
    let (own, network) = (&view.own, &view.network_name);
    let problems = if view.problems.is_empty() { "" } else { "; see `hopmesh status`" };
    format!(
        "{} in {network}, {}, connected to {connected} of {known} peers{problems}",
        own.name,
        own.ipv4.addr()
    )
}
