//! The measurements of a running tunnel, with one file for each.

mod idle;
mod memory;
mod ping;
mod sojourn;
mod tcp;
mod udp;

use netns_tests::{Machine, cpu_seconds};

use crate::figure::Figures;
use crate::peers::Tunnel;

/// A tunnel between two machines, and the duration of each measurement.
pub(crate) struct Subject<'a> {
    pub(crate) machines: &'a [Machine; 2],
    pub(crate) tunnel: &'a Tunnel,
    pub(crate) seconds: u32,
    pub(crate) is_quick: bool,
}

impl Subject<'_> {
    /// CPU time that the daemons have used so far, in seconds.
    fn cpu_s(&self) -> f64 {
        self.tunnel.daemons.iter().map(|pid| cpu_seconds(*pid)).sum()
    }
}

/// A measurement: its name, whether to repeat it if other load disturbed it, and its function, which panics on failure.
pub(crate) type Measure = (&'static str, bool, fn(&Subject<'_>) -> Figures);

/// All measurements in order: those of an idle tunnel come first.
pub(crate) const ALL: [Measure; 10] = [
    ("idle", false, idle::measure),
    ("memory idle", false, memory::idle),
    ("ping", true, ping::measure),
    ("tcp", true, tcp::forward),
    ("tcp reverse", true, tcp::reverse),
    ("tcp 4", true, tcp::four),
    ("udp 1200", true, udp::large),
    ("udp 64", true, udp::small),
    ("sojourn", true, sojourn::measure),
    ("memory peak", false, memory::peak),
];
