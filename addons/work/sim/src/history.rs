//! The times at which processes have run.

use work_placement::Slot;

/// A period in which the process of a replica could act.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    pub machine: usize,
    pub slot: Slot,
    /// Whether the replica needed a lock.
    pub is_exclusive: bool,
    /// The first step.
    pub from_ms: u64,
    /// The last step so far.
    pub until_ms: u64,
}

/// Two runs of one slot at the same time.
pub fn overlap<'a>(runs: impl IntoIterator<Item = &'a Run>) -> Option<[&'a Run; 2]> {
    let mut runs = Vec::from_iter(runs);
    runs.sort_by_key(|run| (&run.slot.workload, run.slot.ordinal, run.from_ms));
    runs.windows(2)
        .map(|pair| [pair[0], pair[1]])
        .find(|[a, b]| a.slot.is_same(&b.slot) && b.from_ms <= a.until_ms)
}
