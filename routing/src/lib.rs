//! IP addressing: which node owns which prefix, route lookup, the source check and address
//! allocation.
//!
//! [`AddressBook`] resolves conflicting claims to a prefix. [`RouteTable`] looks up the node for
//! one packet. [`range`] chooses a network's IPv4 range and allocates addresses in it. Claims come
//! from verified credentials, whose size `wire` limits; a packet never adds a route.
//!
//! This crate has no sessions, paths or time. A node is any ordered type, so tests need no keys.
//!
//! **Invariant**: a prefix has at most one owner, and all nodes that know the same claims agree on
//! it.

mod blocks;
mod book;
pub mod range;
mod table;
#[cfg(test)]
mod testing;

pub use blocks::{Taken, allocate_block};
pub use book::AddressBook;
pub use range::{AddressError, RangeError};
pub use table::RouteTable;
