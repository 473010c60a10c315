//! Counts the events of a node.

use node::{Event, Remote};

/// Counts of one event, by kind of path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ByPath {
    direct: u64,
    stream: u64,
    hop: u64,
}

impl ByPath {
    fn count(&mut self, remote: Remote) {
        *match remote {
            Remote::Udp { .. } => &mut self.direct,
            Remote::Stream(_) => &mut self.stream,
            Remote::Circuit(_) => &mut self.hop,
        } += 1;
    }

    /// Each count with the label of its kind.
    pub(super) fn each(&self) -> [(&'static str, u64); 3] {
        [
            ("direct", self.direct),
            ("stream", self.stream),
            ("hop", self.hop),
        ]
    }
}

/// Events since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct EventCounters {
    /// Peers that became connected, by kind of their first path.
    pub(super) connected: ByPath,
    /// Changes of a primary path, by kind of the new path.
    pub(super) moved: ByPath,
    /// Peers that stopped responding.
    pub(super) lost: u64,
    /// Peers that closed the session because they shut down.
    pub(super) closed: u64,
    /// Nodes that joined with an invite from this node.
    pub(super) enrolled: u64,
    /// Revoked nodes.
    pub(super) revoked: u64,
    /// Peers that rejected our handshake.
    pub(super) refused: u64,
}

impl EventCounters {
    /// Counts an event.
    pub(crate) fn note(&mut self, event: &Event) {
        match event {
            Event::Connected(_, _, remote) => self.connected.count(*remote),
            Event::Moved(_, _, remote) => self.moved.count(*remote),
            Event::Lost(..) => self.lost += 1,
            Event::Closed(..) => self.closed += 1,
            Event::Enrolled(..) => self.enrolled += 1,
            Event::Revoked(..) => self.revoked += 1,
            Event::RefusedBy(..) => self.refused += 1,
            Event::Epoch(_)
            | Event::SelfRevoked
            | Event::SelfReinstated
            | Event::Blocked(_)
            | Event::Vanished(..)
            | Event::Reissued(..)
            | Event::NameLost(..)
            | Event::Routed(..)
            | Event::ExitChanged(..)
            | Event::Certified(_)
            | Event::NameWon(_) => {}
        }
    }
}
