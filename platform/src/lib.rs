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
//! | [`device::Device`] | reads and writes the IP packets of the mesh | [`tun::Tun`] | the library's TCP/IP stack |
//! | [`underlay::Underlay`] | opens UDP sockets; reports addresses, routes, name servers and changes | [`open_underlay`] | the same |
//! | [`host::Host`] | applies, repairs and undoes addresses, routes, DNS, forwarding and the kill switch | [`system_host`] | that stack |
//!
//! # Porting to another system
//!
//! Add a folder beside `linux/`, and select it in this file with `cfg(target_os)`. It must export the names below, with
//! the same public items. No trait describes them, so the module in `linux/` is the specification.
//!
//! **The library** compiles only with all of these, even for a node without a TUN device:
//!
//! | name | what is specific to Linux |
//! |---|---|
//! | `open_underlay` | netlink |
//! | `system_host` | netlink, nftables and the resolver. |
//! | `tun` | queues and offloads, which are optional. Only a VPN needs a device that works. |
//! | `poll` | epoll, eventfd and timerfd; use kqueue |
//! | `udp` | options for buffers and fragmentation; segmentation, which is optional. Like `stream`, it must apply [`nat64`]. |
//! | `mark` | `SO_MARK`, which keeps the node's own datagrams out of the mesh's routes; `/proc/self/fd` |
//! | `vwire` | TUN ioctls and epoll. `VwireDevice::adopt` may fail with `Unsupported`; `DeviceSet::new` must succeed. |
//! | `dns`, `multicast`, `proxy`, `stream` | binding to an interface or to an absent address; `TCP_NOTSENT_LOWAT` |
//! | `listeners` | sock_diag. A port may fail with `Unsupported`. |
//! | `clock`, `file`, `process` | `CLOCK_BOOTTIME`; memfd and fallocate; `/proc`, prctl and real-time scheduling |
//! | `paths`, `spare` | the directories, such as `/run` |
//! | `durable`, `entropy`, `lock` | little or nothing |
//! | `firewall` | nftables and iptables. A port may report no findings. |
//! | `resolver` | The library calls only `name_servers`. |
//!
//! **The daemon and the command line**, with `api/` and `api/cmdline/`, also need:
//!
//! | name | what is specific to Linux |
//! |---|---|
//! | `accounts`, `descriptors`, `signal`, `socket`, `subprocess`, `terminal` | little or nothing |
//! | `systemd`, `notify`, `descriptor_store` | systemd. A port may report that it is absent, and store nothing. |
//! | `trust` | the stores of the distributions, and the NSS databases of browsers |
//! | `doctor`, `inspect` | `/proc`, netlink, `ip`, `nft`, and the text of the advice |
//! | `resolver` | `System` and `serve`: the root helper that changes the resolver |
//!
//! A port needs no `netlink`: outside this crate, only tests use it. In this crate's `Cargo.toml`, make `rtnetlink` and
//! `zbus` dependencies of Linux only. The service files in `systemd/`, the packages, `xtask/`, the tests that need root,
//! and the add-ons with `api/sdk/` assume Linux too.

// These modules are the same on every system. They use the selected modules below.
pub mod advice;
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
pub mod service;
pub mod signal;
pub mod stream;
pub mod subprocess;
pub mod tun;
pub mod udp;
pub mod underlay;
pub mod user_dirs;

#[cfg(target_os = "linux")]
#[cfg_attr(
    feature = "portable",
    expect(dead_code, unreachable_pub, unused_imports, reason = "`portable/` replaces a part")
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

// `system` has what differs on every system, `family` what Linux and macOS share, and `extras` what only Linux has
// in full.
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

// The certificate authorities that the machine trusts, and the diagnosis of the machine.
pub use extras::{doctor, inspect, trust};

// The system's name servers, and the helper that changes its resolver.
pub use system::resolver;

// Only for tests, which assume Linux.
#[cfg(target_os = "linux")]
pub use linux::netlink;

/// Whether nodes on this system have only been compiled and never run, with a TUN device or in userspace mode. The table
/// in README.md has the evidence.
#[must_use]
pub const fn is_experimental(has_tun: bool) -> bool {
    cfg!(target_os = "macos") || (cfg!(windows) && has_tun)
}
