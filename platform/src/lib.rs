//! The boundary to the operating system, and the only `unsafe` code of Hopmesh.
//!
//! The library, the daemon and the command line reach the system only through this crate; `tests/architecture` checks
//! that. It makes no protocol decisions, depends on no crate of ours but `wire`, and its errors say what to do.
//!
//! # Three interfaces
//!
//! A node chooses one implementation of each when it starts.
//!
//! | interface | does | on Linux | without privileges |
//! |---|---|---|---|
//! | [`device::Device`] | reads and writes the IP packets of the mesh | [`tun::Tun`] | [`device::memory`] |
//! | [`underlay::Underlay`] | opens UDP sockets; reports addresses, routes, name servers and changes | [`open_underlay`] | the same |
//! | [`host::Host`] | applies, repairs and undoes addresses, routes, DNS, forwarding and the kill switch | [`system_host`] | [`host::Unmanaged`] |
//!
//! # Porting to another system
//!
//! Add a folder beside `linux/`, and select it in this file with `cfg(target_os)`. It must export the names below, with
//! the same functions. Each step gives something that runs:
//!
//! 1. **An embedded node** needs [`open_underlay`], [`process`] and the modules for packets, sockets, files and time.
//!    Most of them use only POSIX. The exceptions are [`poll`] (epoll and timerfd; use kqueue), [`udp`] (segmentation
//!    is optional) and [`mark`], which keeps the node's own datagrams out of the mesh's routes.
//! 2. **A VPN** also needs [`tun`] and [`system_host`]. A TUN device without offloads will do, and a [`host::Host`] may
//!    report the parts that it cannot apply.
//! 3. **The daemon and the command line** also need the modules for processes and services. [`vwire`] and
//!    [`descriptor_store`] may fail with `Unsupported`, or store nothing.

// These modules are the same on every system.
pub mod connections;
pub mod device;
pub mod host;
pub mod loopback;
pub mod outcome;
pub mod underlay;

mod linux;

// The implementations of the three interfaces.
pub use linux::netlink::open_underlay;
pub use linux::{system_host, tun};

// Packets: the node's UDP sockets, and the threads that serve them.
pub use linux::{mark, poll, udp, vwire};

// Other sockets: LAN discovery, streams between nodes, the DNS server, and proxies.
pub use linux::{dns, multicast, proxy, stream};

// Files, time and randomness.
pub use linux::{clock, durable, entropy, file, lock, paths, spare};

// Processes and services: this process, its children, its terminal, its control socket, and the service manager.
pub use linux::{
    accounts, descriptor_store, descriptors, notify, process, signal, socket, systemd, terminal,
};

// Diagnosis of the machine.
pub use linux::{doctor, inspect, subprocess};

// Parts of Linux's `Host` and `Underlay` that other crates use directly: the resolver's servers and helper, and tests.
pub use linux::{netlink, resolver};
