//! A client for BitTorrent's DHT that tolerates lying nodes, and the public directory in it.
//!
//! The client is read-only (BEP 43): it answers no query and stores nothing for others. It sends
//! nothing until an operation starts. `README.md` describes the formats and their limits.

mod client;
mod collect;
mod krpc;
pub mod limits;
mod lookup;
mod mailbox;
mod node;
mod rpc;
mod search;
mod store;
#[cfg(test)]
mod tests;
mod topic;

pub use client::{Client, Effort, Event, Operation, Output};
pub use krpc::{Item, is_krpc};
pub use node::{Id, is_public};
pub use topic::{Entries, Entry, Topic};

/// The bootstrap nodes of the public DHT.
pub const ROUTERS: [&str; 4] = [
    "router.bittorrent.com:6881",
    "dht.transmissionbt.com:6881",
    "dht.libtorrent.org:25401",
    "relay.pkarr.org:6881",
];
