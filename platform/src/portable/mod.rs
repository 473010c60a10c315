//! The network side of Windows and macOS, written with cross-platform crates. The cargo feature
//! `portable` selects it on Linux too, so that the namespace tests can run it.
//!
//! Unlike Linux, these systems give us one routing table, no marks and no firewall. `diversion.rs`
//! makes up for most of that. The kill switch, forwarding and virtual wires are refused.

mod diversion;
#[cfg(not(target_os = "linux"))]
pub(crate) mod extras;
pub(crate) mod firewall;
mod host;
pub(crate) mod listeners;
pub(crate) mod mark;
pub(crate) mod poll;
pub(crate) mod resolver;
mod snapshot;
pub(crate) mod sockets;
pub(crate) mod tun;
pub(crate) mod udp;
mod underlay;
pub mod vwire;

pub use host::system_host;
pub use underlay::open_underlay;
