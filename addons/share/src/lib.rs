//! Shares one service with people outside a Hopmesh network.
//!
//! The owner runs an `agent` next to its node. It keeps the `shares`, stays reachable through
//! `rendezvous` and `registration`, and admits visitors in `reception`. A `visitor` has only a
//! `link`: its `finder` looks for a path, and `tunnel` carries the service's traffic on it. Both
//! ends use one `socket` for everything. `finder`, the owner's `responder` and their common
//! `traversal` are state machines without I/O.
//!
//! Must never: let a visitor choose a target, or reveal a name or address of the mesh.
//!
#![doc = include_str!("../PROTOCOL.md")]

mod agent;
mod cli;
mod commands;
mod directory;
mod finder;
#[doc(hidden)]
pub mod fuzz;
mod gateway;
mod limits;
mod link;
mod location;
mod message;
mod network;
mod quic;
mod reception;
mod registration;
mod rendezvous;
mod report;
mod responder;
mod search;
mod shares;
mod socket;
mod target;
#[cfg(test)]
mod tests;
mod traversal;
mod tunnel;
mod visitor;
mod web;

pub use cli::ShareCommand;
pub use directory::FindCommand;
pub use visitor::OpenCommand;

/// The name of the program's control socket, directory and namespace of records.
const PROGRAM: &str = "share";

/// Waits while a condition holds that changes without notice.
async fn poll_while(interval: std::time::Duration, condition: impl Fn() -> bool) {
    while condition() {
        tokio::time::sleep(interval).await;
    }
}
