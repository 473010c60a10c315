//! Notifies the service manager. Only the control loop sends notifications, so a stuck loop sends
//! none and the watchdog ends the process.

use overlay::{Node, PeerState};
use platform::clock;
use platform::notify::Notifier;
use tokio::time::Interval;

/// The connection to the service manager. Without one, it does nothing.
pub(crate) struct Supervisor {
    notifier: Notifier,
    heartbeat: Option<Interval>,
}

impl Supervisor {
    pub(crate) fn from_environment() -> Self {
        let notifier = Notifier::from_environment();
        Self {
            heartbeat: notifier.interval().map(tokio::time::interval),
            notifier,
        }
    }

    pub(crate) fn announce_ready(&mut self, node: &Node) {
        if self.heartbeat.is_some() {
            self.notifier.ready(&state(node));
        }
    }

    /// Waits until a heartbeat is due, or forever if none is needed. Cancel-safe.
    pub(crate) async fn next_heartbeat(&mut self) {
        match &mut self.heartbeat {
            Some(heartbeat) => drop(heartbeat.tick().await),
            None => std::future::pending().await,
        }
    }

    pub(crate) fn send_heartbeat(&mut self, node: &Node) {
        self.notifier.tick(&state(node));
    }

    pub(crate) fn announce_stop(&self) {
        self.notifier.stopping();
    }
}

/// The node's state in one line: its name and address, the number of connected peers, and whether
/// there are problems.
fn state(node: &Node) -> String {
    let view = node.status().view(clock::now());
    let connected = view
        .peers
        .iter()
        .filter(|peer| peer.state == PeerState::Connected)
        .count();
    let known = view
        .peers
        .iter()
        .filter(|peer| peer.state != PeerState::Revoked)
        .count();
    let name = &view.own.name;
    let address = view.own.ipv4.addr();
    let network = &view.network_name;
    let problems = if view.problems.is_empty() {
        ""
    } else {
        "; see `hopmesh status`"
    };
    format!("{name} in {network}, {address}, connected to {connected} of {known} peers{problems}")
}
