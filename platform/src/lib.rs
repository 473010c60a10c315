//! The boundary to the operating system, and the only `unsafe` code of Hopmesh.
//!
//! The library, the daemon and the command line reach the system only through this crate;
//! `tests/architecture` checks that. It makes no protocol decisions, depends on no crate of ours
//! but `wire`, and its errors say what to do.
//!
//! # Three interfaces
//!
//! A node chooses one implementation of each when it starts.
//!
//! | interface | does | with privileges | without |
//! |---|---|---|---|
//! | [`device::Device`] | reads and writes the IP packets of the mesh | [`tun::Tun`] | the library's TCP/IP stack |
//! | [`underlay::Underlay`] | opens UDP sockets; reports addresses, routes, name servers and changes | [`open_underlay`] | the same |
//! | [`host::Host`] | applies, repairs and undoes addresses, routes, DNS, forwarding and the kill switch | [`system_host`] | that stack |
//!
//! # Folders
//!
//! Every public module has the same name and items on every system. This file selects the
//! implementations under four aliases. No trait describes a module: its version for Linux is the
//! specification.
//!
//! | alias | has | Linux | macOS | Windows |
//! |---|---|---|---|---|
//! | `network` | `Underlay`, `Host`, the TUN device, polling, socket options | `linux/` | `portable/` | `portable/` |
//! | `family` | files, locks, directories, signals, the control socket, the terminal | `unix/` | `unix/` | `windows/` |
//! | `extras` | `doctor`, `trust`, `ssh`, and what only systemd or virtual wires need | `linux/` | `portable/extras/` | `portable/extras/` |
//! | `system` | the rest, which the next table lists | `linux/` | `macos/` | `windows/` |
//!
//! # Porting to another system
//!
//! Another Unix, such as FreeBSD, takes the column of macOS, with a folder of its own as `system`:
//!
//! | module | provides |
//! |---|---|
//! | `accounts` | the names and groups of a user |
//! | `clock` | the time that the machine has slept, and the CPU time of a thread |
//! | `inspect` | the process behind a control socket, free disk space, and an interface's MTU |
//! | `listeners` | the sockets of servers, and the user of a local client |
//! | `process` | the system's name, limits, priority, and running the other program |
//! | `resolver` | the machine's name servers, and a `Resolver` that sends our zones to our DNS server |
//! | `roots` | adding and removing a root certificate that is trusted only for servers |
//! | `service` | the functions that [`service`] exports: installing, starting and stopping a node |
//!
//! Then follow `target_os = "macos"` and `cfg!(windows)` through `portable/` and `unix/folders.rs`:
//! they mark socket options, paths and advice. Refuse a feature that the system lacks with a clear
//! error, and never skip it silently. Add the target to `cargo xtask test platforms`, and let
//! [`is_experimental`] name it until it has run. The cargo feature `portable` selects `portable/`
//! on Linux, where the namespace tests run it.
//!
//! The add-ons, `systemd/`, the packages, `xtask/` and the tests that need root assume Linux.

// These modules are the same on every system. They use the selected modules below.
pub mod advice;
pub mod allocator;
pub mod clock;
pub mod connections;
pub mod device;
pub mod dns;
pub mod entropy;
pub mod firewall;
pub mod host;
pub mod listeners;
pub mod lock;
pub mod loopback;
pub mod mark;
pub mod multicast;
pub mod nat64;
pub mod outcome;
pub mod paths;
pub mod poll;
pub mod process;
pub mod proxy;
pub mod reverse_proxy;
pub mod seat;
pub mod service;
pub mod signal;
pub mod ssh;
pub mod stream;
pub mod subprocess;
pub mod sync;
pub mod trust;
pub mod tun;
pub mod udp;
pub mod underlay;
pub mod user_dirs;

#[cfg(target_os = "linux")]
#[cfg_attr(
    feature = "portable",
    expect(
        dead_code,
        unreachable_pub,
        unused_imports,
        reason = "`portable/` replaces a part"
    )
)]
mod linux;
#[cfg(any(target_os = "macos", all(test, unix)))]
mod macos;
#[cfg(any(feature = "portable", not(target_os = "linux")))]
mod portable;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

// `system` has what differs on every system, `family` what Linux and macOS share, and `extras` what
// only Linux has in full.
cfg_select! {
    target_os = "linux" => { use {linux as system, unix as family, linux as extras}; }
    target_os = "macos" => { use {macos as system, unix as family, portable::extras}; }
    windows => { use {windows as system, windows as family, portable::extras}; }
}

// The feature `portable` lets tests on Linux run the network code of the other systems.
cfg_select! {
    any(feature = "portable", not(target_os = "linux")) => { use portable as network; }
    _ => { use linux as network; }
}

// Two of the three interfaces, and the devices of virtual wires.
pub use network::{open_underlay, system_host, vwire};

// Files.
pub use family::{durable, file, spare};

// This process's user, control socket and terminal.
pub use family::{socket, terminal};
pub use system::accounts;

// Notifications for the service manager, and descriptors that other processes pass.
pub use extras::{descriptor_store, descriptors, notify};

// The diagnosis of the machine.
pub use extras::{doctor, inspect};

// The system's name servers, and the helper that changes its resolver.
pub use system::resolver;

// Only for tests, which assume Linux.
#[cfg(target_os = "linux")]
pub use linux::netlink;

/// Whether nodes on this system have only been compiled and never run, with a TUN device or in
/// userspace mode. The table in README.md has the evidence.
#[must_use]
pub const fn is_experimental(has_tun: bool) -> bool {
    cfg!(target_os = "macos") || (cfg!(windows) && has_tun)
}
