//! A client for BitTorrent's DHT that tolerates lying nodes, and the public directory in it.
//!
//! The client is read-only (BEP 43): it answers no query and stores nothing for others. It sends
//! nothing until an operation starts. `README.md` describes the formats and their limits.

mod client;
mod collect;
mod expected;
mod krpc;
pub mod limits;
mod lookup;
mod mailbox;
mod node;
mod ping;
mod rpc;
mod search;
pub mod session;
mod slot;
mod store;
#[cfg(test)]
mod tests;
mod topic;

pub use client::{Client, Effort, Event, Operation, Output};
pub use expected::ExpectedResponses;
pub use krpc::{Item, is_krpc};
pub use node::{Id, is_public};
pub use topic::{Entries, Entry, Topic};

/// The bootstrap nodes of the public DHT. They have different operators, and one is enough.
pub const ROUTERS: [&str; 4] = [
    "dht.libtorrent.org:25401",
    "dht.transmissionbt.com:6881",
    "router.bt.ouinet.work:6881",
    "relay.pkarr.org:6881",
];
