//! Notifies the service manager. Only the control loop sends notifications, so a stuck loop sends
//! none and the watchdog ends the process.

use std::time::Instant;

use hopmesh::engine::Driver;
use node::PeerState;
use platform::clock;
use platform::notify::Notifier;

/// The connection to the service manager. Without one, it does nothing.
pub(crate) struct Supervisor {
    notifier: Notifier,
    /// The time of the latest heartbeat, or of the start.
    sent: Instant,
}

impl Supervisor {
    pub(crate) fn from_environment() -> Self {
        Self {
            notifier: Notifier::from_environment(),
            sent: clock::now(),
        }
    }

    pub(crate) fn announce_ready(&mut self, driver: &Driver) {
        if self.notifier.interval().is_some() {
            self.notifier.ready(&state(driver));
        }
    }

    /// When the next heartbeat is due at the latest; `None` if none is needed.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        Some(self.sent + self.notifier.interval()?)
    }

    /// Sends a heartbeat in the last third of its interval. The node is usually awake for other
    /// work by then.
    pub(crate) fn review(&mut self, driver: &Driver, now: Instant) {
        let interval = self.notifier.interval();
        if interval.is_some_and(|interval| now >= self.sent + interval * 2 / 3) {
            self.sent = now;
            self.notifier.tick(&state(driver));
        }
    }

    pub(crate) fn announce_stop(&self) {
        self.notifier.stopping();
    }
}

/// The node's state in one line: its name and address, the number of connected peers, and whether
/// there are problems.
fn state(driver: &Driver) -> String {
    let view = driver.status(clock::now());
    let connected = view
        .peers
        .iter()
        .filter(|peer| peer.state == PeerState::Connected)
        .count();
    let shown = view
        .peers
        .iter()
        .filter(|peer| peer.state != PeerState::Revoked)
        .count();
    let known = shown + view.omitted_members;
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
