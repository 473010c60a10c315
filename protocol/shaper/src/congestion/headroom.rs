//! A longer queue for paths whose rate varies, as that of Wi-Fi and mobile networks does.
//!
//! When such a path becomes faster, it idles until the window has grown, unless a queue is
//! waiting. Each time that happens, the queue may become longer. On a steady path it fades again.

use crate::limits::{HEADROOM_MAX, HEADROOM_MEMORY, HEADROOM_RISE, HEADROOM_STEP};
use std::time::Duration;

/// The queue that a path keeps beyond the usual target.
#[derive(Debug, Default)]
pub(super) struct Headroom {
    /// One [`HEADROOM_STEP`] for each recent rise of the rate. It fades.
    rises: Duration,
    /// Bytes per second when a queue last stood, which is what the path carried then.
    rate: Option<f64>,
}

impl Headroom {
    /// A queue stands while `rate` bytes per second arrive. `has_idled` tells whether the path had
    /// none since the last time.
    pub(super) fn handle_queue(&mut self, rate: f64, has_idled: bool) {
        let before = self.rate.replace(rate).unwrap_or(rate);
        if has_idled && rate > HEADROOM_RISE * before {
            self.rises = HEADROOM_MAX.min(self.rises + HEADROOM_STEP);
        }
    }

    pub(super) fn fade(&mut self, elapsed: Duration) {
        let kept = 1.0 - elapsed.div_duration_f64(HEADROOM_MEMORY);
        self.rises = self.rises.mul_f64(kept.max(0.0));
    }

    /// Whether the rate has risen in the last seconds.
    pub(super) fn is_varying(&self) -> bool {
        self.rises > HEADROOM_STEP / 2
    }

    /// The additional queue. Two rises need none: other senders on a steady link cause as many.
    pub(super) fn queue(&self) -> Duration {
        self.rises.saturating_sub(2 * HEADROOM_STEP)
    }
}
