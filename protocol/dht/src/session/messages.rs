//! The requests to a session, and its events.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use wire::Candidate;

/// A request to the DHT. A seed is that of the Ed25519 key under which BEP 44 stores a value. Seeds
/// are secret and must never be logged.
#[derive(Clone, PartialEq, Eq)]
pub enum Request {
    /// Store a value. DHT nodes delete it after about two hours, unless it is stored again.
    Put {
        /// The seed of its key.
        seed: [u8; 32],
        /// At most [`wire::rendezvous::VALUE_LENGTH_MAX`] bytes.
        value: Vec<u8>,
        /// Must grow with each new value.
        sequence: u64,
    },
    /// Look up the values under a key.
    Get {
        /// The seed of the key.
        seed: [u8; 32],
    },
    /// Announce this machine under an info hash (BEP 5).
    Announce {
        info_hash: [u8; 20],
        /// Our public UDP port.
        port: u16,
    },
    /// Look up machines that have announced themselves under an info hash.
    Lookup { info_hash: [u8; 20] },
    /// Poll a slot, and report each new value that another machine writes.
    Listen {
        /// The seed of the slot's key.
        seed: [u8; 32],
        /// The time between two polls; `None` stops them.
        interval: Option<Duration>,
    },
    /// Replace the value of a slot to which we listen, and announce this machine under a tag.
    Write {
        /// The seed of the slot's key.
        seed: [u8; 32],
        /// At most [`wire::rendezvous::VALUE_LENGTH_MAX`] bytes.
        value: Vec<u8>,
        /// The lowest sequence to use. With the time in seconds, it exceeds that of an old value
        /// which we have not read yet.
        sequence: u64,
        /// The value must tell it to the reader.
        tag: u64,
    },
    /// Find the address of the machine that has written to a slot to which we listen.
    Confirm {
        /// The seed of the slot's key.
        seed: [u8; 32],
        /// The writer's tag.
        tag: u64,
    },
    /// Ask some nodes for our address.
    Ping,
    /// The machine may be in another network: resolve names again, and use new IDs.
    Refresh,
}

/// An event from the DHT. Its content is unverified.
#[derive(Clone, PartialEq, Eq)]
pub enum Event {
    /// A value. There may be several for one request.
    Value {
        /// The seed of the request.
        seed: [u8; 32],
        bytes: Vec<u8>,
    },
    /// Addresses that were announced under an info hash.
    Peers(Vec<Candidate>),
    /// The result of [`Request::Put`].
    Put {
        /// The seed of the request.
        seed: [u8; 32],
        /// Number of DHT nodes that have stored it; 0 if it failed.
        nodes: u32,
    },
    /// A [`Request::Get`] has ended.
    Got {
        /// The seed of the request.
        seed: [u8; 32],
    },
    /// Several nodes have seen the writer with this tag at this address.
    Confirmed {
        /// The tag of the request.
        tag: u64,
        /// The writer's address.
        ip: Ipv4Addr,
    },
    /// A node sees our socket at a port of the IP address that most nodes report.
    Observed {
        node: SocketAddrV4,
        /// Our address.
        address: SocketAddrV4,
    },
    /// The state has changed.
    State(State),
}

/// The state of a session.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    /// Whether the DHT answers.
    pub is_entered: bool,
    /// Number of DHT nodes that answered recently.
    pub nodes: u32,
    /// Some of these nodes, for the next start.
    pub contacts: Vec<SocketAddrV4>,
}
