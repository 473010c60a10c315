//! The window of CUBIC after a loss (RFC 9438). It is the upper bound of ours, so that we take
//! about as much as a TCP would.

use crate::limits::{SEGMENT, WINDOW_MIN};
use std::time::Instant;

/// The factor by which a loss reduces the window. CUBIC has 0.7, but a part of our window only
/// waits for a report, and our batches meet a full queue more often than segments that
/// acknowledgements release one by one. Measured beside Linux's CUBIC, this value gives both at
/// least a third of the link.
pub(super) const BETA: f64 = 0.88;
/// A small window falls by this many bytes, down to CUBIC's 0.7. A smaller step would not change
/// the rate enough to tell random loss from a policer.
const REDUCTION_MIN: f64 = 4.0 * SEGMENT as f64;
/// The growth, in bytes per second cubed.
const C: f64 = 0.4 * SEGMENT as f64;
/// The least growth per round trip, in bytes (section 4.3). CUBIC has 0.53 segments; ours is less,
/// because [`BETA`] is more.
const RENO_STEP: f64 = 0.35 * SEGMENT as f64;
/// The same while other traffic holds the queue. It makes up for our attempts to drain that queue,
/// which a TCP does not make.
const RENO_STEP_COMPETING: f64 = 0.8 * SEGMENT as f64;

/// The curve that starts at a loss. Windows are in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cubic {
    start: Instant,
    /// The window at the plateau of the curve, and the seconds until then.
    plateau: f64,
    plateau_s: f64,
    /// The window that Reno would have.
    reno: f64,
}

impl Cubic {
    /// Starts after a loss at this window. `previous` is the curve until now.
    pub(super) fn after_loss(window: f64, previous: Option<Self>, now: Instant) -> Self {
        // Fast convergence (section 4.7): leave room for a new flow.
        let is_shrinking = previous.is_some_and(|previous| window < previous.plateau);
        let plateau = if is_shrinking {
            window * (1.0 + BETA) / 2.0
        } else {
            window
        };
        let reno = (window * BETA)
            .min(window - REDUCTION_MIN)
            .max(window * 0.7)
            .max(WINDOW_MIN);
        Self {
            start: now,
            plateau,
            plateau_s: ((plateau - reno) / C).cbrt(),
            reno,
        }
    }

    /// A round trip has passed.
    pub(super) fn finish_round(&mut self, is_competing: bool) {
        self.reno += if is_competing {
            RENO_STEP_COMPETING
        } else {
            RENO_STEP
        };
    }

    pub(super) fn window(&self, now: Instant) -> f64 {
        let seconds = now.saturating_duration_since(self.start).as_secs_f64() - self.plateau_s;
        (C * seconds.powi(3) + self.plateau).max(self.reno)
    }
}
