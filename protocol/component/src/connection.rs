//! The state of the connection to a peer, which peering reports to the other components.

use crate::limits::OFFLINE_AFTER;
use std::time::Instant;

/// The connection to a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connection {
    /// Whether there is a session and a path.
    pub is_connected: bool,
    /// Our progress towards a session.
    pub connect_state: ConnectState,
}

impl Connection {
    /// The state that `status` shows.
    pub fn state(&self, now: Instant) -> PeerState {
        match self.connect_state {
            _ if self.is_connected => PeerState::Connected,
            ConnectState::Handshaking {
                attempts, since, ..
            } if attempts > 1 && now.saturating_duration_since(since) >= OFFLINE_AFTER => {
                PeerState::Offline
            }
            ConnectState::Idle => PeerState::Idle,
            ConnectState::Handshaking { .. } | ConnectState::Established => PeerState::Connecting,
        }
    }
}

/// Our progress towards a session with a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ConnectState {
    /// Nothing: the session does not need a rekey yet.
    Established,
    /// Nothing: no session is needed.
    #[default]
    Idle,
    /// Sending initiations.
    Handshaking {
        /// Number of unanswered initiations.
        attempts: u32,
        /// Time of the first one.
        since: Instant,
        /// Time of the next one.
        next: Instant,
    },
}

/// State of a peer, as shown in `status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// There is a session and a path.
    Connected,
    /// We have sent an initiation and wait for a response.
    Connecting,
    /// The peer has not responded for a while. We keep trying at longer intervals.
    Offline,
    /// No session is needed. The next packet to this peer starts a handshake.
    Idle,
    /// No longer a member.
    Revoked,
}
