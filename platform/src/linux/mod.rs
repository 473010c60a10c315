//! The platform on Linux. `lib.rs` groups these modules by their purpose.

pub mod accounts;
mod changes;
pub(crate) mod clock;
pub mod descriptor_store;
pub mod descriptors;
pub mod doctor;
pub(crate) mod firewall;
mod forwarding;
pub mod inspect;
mod kill_switch;
pub(crate) mod listeners;
pub(crate) mod mark;
pub mod netlink;
mod nftables;
pub mod notify;
#[cfg(not(feature = "portable"))]
pub(crate) mod poll;
pub(crate) mod process;
mod reconciler;
pub mod resolver;
pub(crate) mod service;
pub(crate) mod sockets;
pub(crate) mod ssh;
pub(crate) mod stores;
mod systemd;
pub(crate) mod tun;
pub(crate) mod udp;
pub mod vwire;

pub use netlink::open_underlay;
pub use reconciler::system_host;
