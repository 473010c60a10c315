//! The only place in Hopmesh that reads the clock. Code below `src/` receives the time as an
//! argument.

use std::time::{Duration, Instant, SystemTime};

pub use crate::system::clock::{suspended, thread_cpu};

/// Monotonic time, for deadlines, leases and rekeys. It stops while the machine is suspended.
#[must_use]
pub fn now() -> Instant {
    Instant::now()
}

/// Wall-clock time in seconds since 1970, or 0 if the clock is set to an earlier time. Credentials
/// and invites expire by it. It jumps when the clock is set.
#[must_use]
pub fn unix_s() -> u64 {
    since_1970().as_secs()
}

/// Wall-clock time in milliseconds since 1970, or 0 if the clock is set to an earlier time.
#[must_use]
pub fn unix_ms() -> u64 {
    u64::try_from(since_1970().as_millis()).unwrap_or(u64::MAX)
}

fn since_1970() -> Duration {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_wall_clocks_agree_and_the_monotonic_one_never_goes_back() {
        let before = now();
        let ms = unix_ms();
        let s = unix_s();
        assert!(
            s >= ms / 1000 && s - ms / 1000 <= 1,
            "the clocks must agree: {ms} ms and {s} s"
        );
        assert!(
            s > 1_700_000_000,
            "the machine's clock must be set, but shows {s}"
        );
        assert!(now() >= before);
        // A thread that loses the processor between its two reads gets too large a value.
        let least = || (0..10).map(|_| suspended()).min().unwrap();
        assert!(
            least() <= least() + Duration::from_millis(1),
            "the suspended time must not decrease"
        );
    }
}
