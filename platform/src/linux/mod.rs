//! All access to the operating system: TUN, UDP, streams, netlink, clock, entropy, processes and locks.
//!
//! Only this module may assume Linux. It is a thin, tested layer over system calls. It never makes decisions or
//! parses messages of the mesh, and its errors say what to do.

pub mod accounts;
pub mod child;
pub mod clock;
pub mod connections;
pub mod descriptor_store;
pub mod descriptors;
pub mod dns;
pub mod doctor;
pub mod durable;
pub mod entropy;
mod epoll;
pub mod file;
pub mod forwarding;
pub mod inspect;
mod kill_switch;
pub mod lock;
pub mod loopback;
pub mod mark;
pub mod multicast;
pub mod netlink;
pub mod nftables;
pub mod notify;
pub mod paths;
pub mod poll;
pub mod priority;
pub mod private;
pub mod process;
pub mod program;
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
pub mod timer;
pub mod tun;
pub mod udp;
pub mod vwire;
pub mod watch;

pub use reconciler::system_host;
