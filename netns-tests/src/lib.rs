//! Runs the real `hopmesh` binary on machines made of network namespaces.
//!
//! A [`Lab`] is a switch with two subnets and a router. An [`Internet`] routes between networks
//! with [`Router`]s of every [`NatKind`]. A [`Machine`] is a namespace in one of them, with its own
//! state directory. It runs the binary, `ping`, `iperf3` and the sockets of the test itself.
//! Dropping a lab removes everything that it created, even after a panic, and all processes end
//! with the test.
//!
//! If the lab itself fails, it panics with a sentence for the reader of the test's output. When a
//! test panics, each machine prints the logs of its daemons.
//!
//! Must never: change the host's own network namespace, signal a process that it did not start, or
//! know an add-on by name. The harness of an add-on is in its folder `netns-tests`.

mod add_on;
pub mod bench;
mod binary;
mod booted;
mod bottleneck;
mod cache;
mod capture;
mod command_line;
mod crowd;
pub mod debian;
mod echo;
mod emulated;
mod fault;
mod firewall;
mod flood;
mod frame;
pub mod frozen;
mod fuse;
mod guest;
mod identity_provider;
mod igd;
mod internet;
pub mod kubernetes;
mod lab;
mod machine;
mod mainline;
mod meter;
mod nat_kind;
mod node;
mod npm;
mod observe;
mod office;
mod own_clock;
mod own_dht;
mod own_disk;
mod own_etc;
pub mod package;
mod path;
mod ping;
mod podman;
mod preconditions;
mod process;
mod python;
mod refusal;
mod resolver;
mod router;
mod segment;
mod traffic;
mod userspace;
mod video;
mod wire;

use std::time::{Duration, Instant};

pub use add_on::AddOn;
pub use binary::{hopmesh, oldest_hopmesh, portable_hopmesh};
pub use booted::Booted;
pub use bottleneck::{Bottleneck, BottleneckKind};
pub use capture::{Capture, captured_udp};
pub use command_line::{await_output, words};
pub use crowd::{Crowd, Crowded};
pub use echo::Echo;
pub use emulated::{EMULATED_DEADLINE, Emulated, Running};
pub use fault::{as_nobody, with_mount, without_nftables};
pub use firewall::Firewall;
pub use flood::Flood;
pub use fuse::pass_unclosable_file;
pub use guest::Guest;
pub use identity_provider::{IdentityProvider, ProviderKind};
pub use igd::Asked;
pub use internet::{Internet, Public};
pub use lab::{Lab, Underlay};
pub use machine::Machine;
pub use mainline::{Implementation, Mainline, PublicDht};
pub use meter::{
    InterfaceBytes, anonymous_kib, cpu_seconds, cpu_seconds_exact, median, peak_anonymous_kib,
    peak_rss_kib, quantile, rss_kib, stat_ticks, written_bytes,
};
pub use nat_kind::NatKind;
pub use node::{DEADLINE, Up, drops, peer};
pub use npm::npm;
pub use observe::{Dependence, Observed, Outside, Ports, gets_in, heard_until, hears, mapping};
pub use office::Office;
pub use own_clock::OwnClock;
pub use own_dht::OwnDht;
pub use own_disk::OwnDisk;
pub use own_etc::OwnEtc;
pub use path::{PathKind, await_path, path_kind};
pub use ping::{Ping, must_resume, ping, resumed_after_s, stop_ping, stop_ping_at_once};
pub use podman::Podman;
pub use process::{Done, Process};
pub use python::Python;
pub use refusal::refused;
pub use resolver::RESOLVER;
pub use router::{Ipv6, Plan, Router};
pub use segment::bridge_address;
pub use traffic::{hashed_transfer, iperf_server, iperf_tcp, iperf_udp, receives};
pub use video::{Video, VideoQuality};
pub use wire::{Fault, LinkConditions, Wire, WireCounters};

/// Polling interval for conditions outside this process.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A long wait polls after a tenth of its duration so far, up to this interval. Most polls start a
/// program, so a test that always polled at [`POLL_INTERVAL`] would occupy half a core while it
/// waits.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Calls `look` until it returns a value, and returns that value.
///
/// # Panics
/// If this takes longer than `patience`. The message contains `what`.
pub fn wait_until<T>(what: &str, patience: Duration, look: impl FnMut() -> Option<T>) -> T {
    wait_for(patience, look)
        .unwrap_or_else(|| panic!("timed out after {patience:?} waiting until {what}"))
}

/// Calls `look` until it returns a value, and returns that value, or `None` if this takes longer
/// than `patience`.
pub fn wait_for<T>(patience: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let found = look();
        if found.is_some() || start.elapsed() >= patience {
            return found;
        }
        std::thread::sleep((start.elapsed() / 10).clamp(POLL_INTERVAL, POLL_INTERVAL_MAX));
    }
}

/// The folder in which `cargo xtask test netns` stores packages that are not installed.
pub const DOWNLOADS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/debian");
