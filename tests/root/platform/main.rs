//! Tests the platform with the privileges of a daemon: real interfaces, addresses and routes.
//!
//! Needs root. Each test runs in a thread with separate namespaces, so it does not affect the host.

mod interfaces;
mod multicast;
mod namespace;
mod netlink;
mod tun;
mod udp;
