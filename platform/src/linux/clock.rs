//! The clocks that the standard library lacks.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// How long the machine has been suspended since it booted. [`now`](crate::clock::now) does not
/// include this time.
#[must_use]
pub fn suspended() -> Duration {
    // Read the smaller one first, so that the difference is never negative.
    let running = read(ClockId::Monotonic);
    read(ClockId::Boottime).saturating_sub(running)
}

/// The CPU time that the calling thread has used.
#[must_use]
pub fn thread_cpu() -> Duration {
    read(ClockId::ThreadCPUTime)
}

fn read(id: ClockId) -> Duration {
    clock_gettime(id).try_into().unwrap_or_default()
}
