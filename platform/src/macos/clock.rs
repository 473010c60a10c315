//! The clocks that the standard library lacks.

use std::time::Duration;

use nix::libc::{CLOCK_MONOTONIC_RAW, CLOCK_THREAD_CPUTIME_ID, CLOCK_UPTIME_RAW, clockid_t};
use nix::time::ClockId;

/// How long the machine has slept since it booted. [`now`](crate::clock::now) does not include this
/// time.
#[must_use]
pub fn suspended() -> Duration {
    // Unlike on Linux, the monotonic clock continues during sleep (clock_gettime(3)).
    let running = read(CLOCK_UPTIME_RAW);
    read(CLOCK_MONOTONIC_RAW).saturating_sub(running)
}

/// The CPU time that the calling thread has used.
#[must_use]
pub fn thread_cpu() -> Duration {
    read(CLOCK_THREAD_CPUTIME_ID)
}

fn read(id: clockid_t) -> Duration {
    ClockId::from_raw(id)
        .now()
        .map(Duration::from)
        .unwrap_or_default()
}
