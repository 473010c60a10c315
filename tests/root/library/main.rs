//! Tests the library with the privileges of a daemon: the DNS server, the store on full and read-only disks, and real
//! resolvers (Debian's systemd-resolved, both programs named resolvconf, a plain resolv.conf, and NetworkManager).
//!
//! Needs root. Each test runs in separate namespaces, on a root folder whose changes are in memory, so that it cannot
//! affect the host's resolver. Packages are unpacked there; `cargo xtask test netns` downloads them.

#![expect(clippy::unwrap_used, reason = "in a test, a panic that names the line is what is wanted")]

mod bus;
mod dns;
mod file;
mod killed;
mod machine;
#[path = "../platform/namespace.rs"]
mod namespace;
mod network_manager;
mod resolvconf;
mod resolved;
mod server;
mod short_names;
mod store;
#[path = "../../../src/dns/world.rs"]
mod world;
