//! When to read the list of listening sockets.
//!
//! Linux reports that a TCP server has stopped, but not that one has started. So the list is polled
//! only while a server is missing, or where nothing is reported. Otherwise it is read when a server
//! stops, and while the control loop is awake anyway, as it is for every packet after a pause.

use std::collections::BTreeSet;
use std::time::Instant;

use platform::clock;
use platform::listeners::closings;
use platform::underlay::NetworkChanges;
use wire::service::Protocol;

use super::limits::SCAN_INTERVAL;
use crate::proxy::Port;

/// The schedule of the scans.
pub(super) struct Scans {
    latest: Instant,
    ports: BTreeSet<Port>,
    /// Notifications about all of these ports, if there are any.
    closings: Option<Box<dyn NetworkChanges>>,
    /// Whether the latest scan has found a port in a state whose end nobody reports.
    is_unsettled: bool,
}

impl std::fmt::Debug for Scans {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scans").finish_non_exhaustive()
    }
}

impl Scans {
    pub(super) fn new() -> Self {
        Self {
            latest: clock::now(),
            ports: BTreeSet::new(),
            closings: None,
            is_unsettled: false,
        }
    }

    /// Notes that a scan of these ports begins. Must run on a tokio runtime.
    pub(super) fn begin(&mut self, ports: &BTreeSet<Port>) {
        if *ports != self.ports {
            // Another user can bind beside a running UDP server, and only a scan finds that.
            let tcp = |(protocol, port): &Port| (*protocol == Protocol::Tcp).then_some(*port);
            let tcp_ports: Option<Vec<u16>> = ports.iter().map(tcp).collect();
            self.closings = tcp_ports
                .filter(|ports| !ports.is_empty())
                .and_then(|ports| closings(&ports).ok());
            self.ports.clone_from(ports);
        }
        self.latest = clock::now();
        self.is_unsettled = false;
    }

    /// Notes that a port lacks its server, or has an intruder.
    pub(super) fn note_unsettled(&mut self) {
        self.is_unsettled = true;
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.latest + SCAN_INTERVAL
    }

    /// When to wake for the next scan.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let is_polled = self.is_unsettled || (self.closings.is_none() && !self.ports.is_empty());
        is_polled.then(|| self.latest + SCAN_INTERVAL)
    }

    /// Waits until a server may have stopped. Cancel-safe.
    pub(super) async fn closed(&mut self) {
        let Some(closings) = &mut self.closings else {
            return std::future::pending().await;
        };
        if closings.next().await.is_err() {
            self.closings = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_changes_that_nobody_reports_are_polled() {
        let mut scans = Scans::new();
        assert_eq!(scans.deadline(), None);
        scans.begin(&[(Protocol::Tcp, 3000)].into());
        assert_eq!(scans.deadline().is_none(), closings(&[3000]).is_ok());
        scans.note_unsettled();
        assert!(scans.deadline().is_some());
        scans.begin(&[(Protocol::Udp, 3000)].into());
        assert!(scans.deadline().is_some());
    }
}
