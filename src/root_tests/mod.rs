//! Tests the library with the privileges of a daemon: the DNS server, port mapping, the store on
//! full and read-only disks, and real resolvers (Debian's systemd-resolved, both programs named
//! resolvconf, a plain resolv.conf, and NetworkManager).
//!
//! Needs root. Each test runs in separate namespaces, on a root folder whose changes are in memory,
//! so that it cannot affect the host's resolver. Packages are unpacked there;
//! `cargo xtask test netns` downloads them.

#![cfg(target_os = "linux")]

mod bus;
mod dns;
mod file;
mod killed;
mod machine;
#[path = "../../tests/root/platform/namespace.rs"]
mod namespace;
mod network_manager;
mod port_mapping;
mod resolvconf;
mod resolved;
mod server;
mod short_names;
mod store;
