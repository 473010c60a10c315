//! The platform on Linux. `lib.rs` groups these modules by their purpose.

pub mod accounts;
mod changes;
pub(crate) mod clock;
pub mod descriptor_store;
pub mod descriptors;
pub mod dns;
pub mod doctor;
pub mod firewall;
mod forwarding;
pub mod inspect;
mod kill_switch;
pub mod listeners;
pub mod mark;
pub mod multicast;
pub mod netlink;
mod nftables;
pub mod notify;
pub mod poll;
pub(crate) mod process;
pub mod proxy;
mod reconciler;
pub mod resolver;
pub(crate) mod service;
pub mod stream;
mod systemd;
pub mod trust;
pub mod tun;
pub mod udp;
pub mod vwire;

pub use netlink::open_underlay;
pub use reconciler::system_host;
