//! Tests `src/io` and `src/store` with the privileges of a daemon: real interfaces, addresses, routes and full disks.
//!
//! Needs root. Each test runs in a thread with separate namespaces, so it does not affect the host.

#![expect(clippy::unwrap_used, reason = "in a test, a panic that names the line is what is wanted")]

mod dns;
mod multicast;
mod namespace;
mod netlink;
mod store;
mod tun;
mod udp;
