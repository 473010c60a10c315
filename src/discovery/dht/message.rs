//! Events of the DHT client. Its commands are [`overlay::DhtRequest`].

use std::fmt;
use std::net::SocketAddrV4;

use wire::Candidate;

/// An event of the DHT client. All of its content comes from unauthenticated sources.
#[derive(Clone, PartialEq, Eq)]
pub enum Event {
    /// A value, reported as soon as one DHT node returns it. There may be several for one seed, in any order. Use the
    /// one with the highest sequence that can be decrypted and verified.
    Value {
        /// The seed from the command.
        seed: [u8; 32],
        /// The sequence number that the publisher assigned.
        sequence: u64,
        /// The stored value. Anyone who has the seed can have written it.
        bytes: Vec<u8>,
    },
    /// Peers that have announced themselves, reported as soon as one DHT node returns them. One lookup may cause
    /// several events.
    Peers {
        /// The info hash from the command.
        info_hash: [u8; 20],
        /// The addresses. Each is reported once per lookup.
        addresses: Vec<Candidate>,
    },
    /// A command has finished.
    Ended(Ended),
    /// The state has changed.
    State(State),
}

/// The result of a command.
#[derive(Clone, PartialEq, Eq)]
pub enum Ended {
    /// The number of DHT nodes that stored a value; 0 if it failed.
    Put {
        /// The seed from the command.
        seed: [u8; 32],
        /// DHT nodes that stored the value.
        nodes: u32,
    },
    /// A search for values has finished.
    Get {
        /// The seed from the command.
        seed: [u8; 32],
        /// Number of different values in earlier events.
        values: usize,
    },
    /// An announcement has finished.
    Announce {
        /// The info hash from the command.
        info_hash: [u8; 20],
        /// Whether at least one DHT node accepted it.
        announced: bool,
    },
    /// A lookup of peers has finished.
    Lookup {
        /// The info hash from the command.
        info_hash: [u8; 20],
        /// Number of different addresses in earlier events.
        addresses: usize,
    },
}

/// The state of the DHT client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// DHT nodes that responded recently.
    pub nodes: usize,
    /// Whether the client is bootstrapped.
    pub bootstrapped: bool,
    /// Some of the nodes, to remember and to ping from the data socket (BEP 5, BEP 42).
    pub contacts: Vec<SocketAddrV4>,
    /// The address at which DHT nodes see the client's own socket. The data socket has the same IP address but another
    /// port.
    pub observed: Option<SocketAddrV4>,
}

/// The command queue is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the DHT has more to do than it can")]
pub struct Busy;

// Seeds are secret and must not appear in logs, so `Debug` omits them.

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value { sequence, bytes, .. } => write!(f, "Value({} bytes, {sequence})", bytes.len()),
            Self::Peers { addresses, .. } => write!(f, "Peers({addresses:?})"),
            Self::Ended(ended) => ended.fmt(f),
            Self::State(state) => state.fmt(f),
        }
    }
}

impl fmt::Debug for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { nodes, .. } => write!(f, "Put({nodes} nodes)"),
            Self::Get { values, .. } => write!(f, "Get({values} values)"),
            Self::Announce { announced, .. } => write!(f, "Announce({announced})"),
            Self::Lookup { addresses, .. } => write!(f, "Lookup({addresses} addresses)"),
        }
    }
}
