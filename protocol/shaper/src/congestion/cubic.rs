//! The window of CUBIC after a loss (RFC 9438). It is the upper bound of ours, so that we take
//! about as much as a TCP would.

use crate::limits::{SEGMENT, WINDOW_MIN};
use std::time::Instant;

/// How a window falls and grows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Manner {
    /// The factor by which a loss reduces the window. CUBIC has 0.7.
    pub(super) beta: f64,
    /// The least growth per round trip, in segments (section 4.3). CUBIC has 0.53.
    reno_step: f64,
}

impl Manner {
    /// A part of our window only waits for a report, and our batches meet a full queue more often
    /// than segments that acknowledgements release one by one. Measured beside Linux's CUBIC, these
    /// values give both at least a third of the link.
    pub(super) const USUAL: Self = Self {
        beta: 0.88,
        reno_step: 0.35,
    };
    /// While other traffic holds the queue. The step makes up for our attempts to drain that queue,
    /// which a TCP does not make.
    pub(super) const COMPETING: Self = Self {
        reno_step: 0.8,
        ..Self::USUAL
    };
    /// Beside real-time traffic, which suffers from each overflow. They must be rarer than with
    /// CUBIC.
    pub(super) const YIELDING: Self = Self {
        beta: 0.6,
        reno_step: 0.12,
    };
}

/// A small window falls by this many bytes, down to CUBIC's 0.7. A smaller step would not change
/// the rate enough to tell random loss from a policer.
const REDUCTION_MIN: f64 = 4.0 * SEGMENT as f64;
/// The growth, in bytes per second cubed.
const C: f64 = 0.4 * SEGMENT as f64;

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
    /// Starts after a loss at this window, which falls by the factor `beta`. `previous` is the
    /// curve until now.
    pub(super) fn after_loss(window: f64, beta: f64, previous: Option<Self>, now: Instant) -> Self {
        // Fast convergence (section 4.7): leave room for a new flow.
        let is_shrinking = previous.is_some_and(|previous| window < previous.plateau);
        let plateau = if is_shrinking {
            window * (1.0 + beta) / 2.0
        } else {
            window
        };
        let reno = (window * beta)
            .min(window - REDUCTION_MIN)
            .max(window * beta.min(0.7))
            .max(WINDOW_MIN);
        Self {
            start: now,
            plateau,
            plateau_s: ((plateau - reno) / C).cbrt(),
            reno,
        }
    }

    /// A round trip has passed.
    pub(super) fn finish_round(&mut self, manner: Manner) {
        self.reno += manner.reno_step * SEGMENT as f64;
    }

    pub(super) fn window(&self, now: Instant) -> f64 {
        let seconds = now.saturating_duration_since(self.start).as_secs_f64() - self.plateau_s;
        (C * seconds.powi(3) + self.plateau).max(self.reno)
    }
}
