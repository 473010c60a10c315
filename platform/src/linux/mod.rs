//! The platform on Linux. `lib.rs` groups these modules by their purpose.

pub mod accounts;
mod changes;
pub mod clock;
pub mod descriptor_store;
pub mod descriptors;
pub mod dns;
pub mod doctor;
pub mod durable;
pub mod entropy;
pub mod file;
mod forwarding;
pub mod inspect;
mod kill_switch;
pub mod lock;
pub mod mark;
pub mod multicast;
pub mod netlink;
mod nftables;
pub mod notify;
pub mod paths;
pub mod poll;
pub mod process;
pub mod proxy;
mod reconciler;
pub mod resolver;
pub mod signal;
pub mod socket;
pub mod spare;
pub mod stream;
pub mod subprocess;
pub mod systemd;
pub mod terminal;
pub mod tun;
pub mod udp;
pub mod vwire;

pub use reconciler::system_host;
