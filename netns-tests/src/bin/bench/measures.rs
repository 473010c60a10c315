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
        self.tunnel
            .daemons
            .iter()
            .map(|pid| cpu_seconds(*pid))
            .sum()
    }
}

/// A measurement: its name, whether to repeat it if other load disturbed it, and its function,
/// which panics on failure.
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

/// The measurements whose first word is in a list like `ping,tcp`. `None` if the list has an
/// unknown word.
pub(crate) fn named(list: &str) -> Option<Vec<Measure>> {
    let is_named = |measure: &Measure, word: &str| measure.0.split(' ').next() == Some(word);
    let is_valid = list
        .split(',')
        .all(|word| ALL.iter().any(|measure| is_named(measure, word)));
    let is_listed = |measure: &Measure| list.split(',').any(|word| is_named(measure, word));
    is_valid.then(|| ALL.into_iter().filter(is_listed).collect())
}
