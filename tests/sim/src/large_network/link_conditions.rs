//! The simulated links of a large network, and the traffic on them.

use std::time::Duration;

/// Properties of the links between members.
#[derive(Debug, Clone, Copy)]
pub struct LinkConditions {
    /// Minimum and maximum delay of a message.
    pub delay: (Duration, Duration),
    /// Lost messages per thousand.
    pub loss_per_mille: u32,
    /// Minimum and maximum time to establish a session.
    pub connecting: (Duration, Duration),
    /// Minimum and maximum time until a node gives up on an unreachable peer.
    pub giving_up: (Duration, Duration),
    /// Pairs of members per thousand that can never establish a session.
    pub blocked_per_mille: u64,
}

impl Default for LinkConditions {
    /// The internet: high latency, some loss, and NATs.
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            delay: (ms(5), ms(150)),
            loss_per_mille: 10,
            connecting: (ms(50), ms(2000)),
            giving_up: (ms(3000), ms(10_000)),
            blocked_per_mille: 0,
        }
    }
}

/// Traffic of all members together, in bytes of UDP payload unless stated otherwise.
#[derive(Debug, Default, Clone, Copy)]
pub struct Traffic {
    /// HyParView messages.
    pub views: u64,
    /// Plumtree messages without records.
    pub gossip: u64,
    /// Records.
    pub records: u64,
    /// Number of records.
    pub record_count: u64,
    /// Handshakes.
    pub handshakes: u64,
    /// Number of handshakes.
    pub handshake_count: u64,
    /// Number of messages that were sent without a session. It must be 0.
    pub without_session: u64,
}

impl Traffic {
    /// Total bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.views + self.gossip + self.records + self.handshakes
    }
}
