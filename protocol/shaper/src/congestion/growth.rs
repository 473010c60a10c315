//! Enlarges the window from round to round.

use super::{Congestion, Mode};
use crate::limits::{QUEUE_DRAINED, REAL_TIME_STEP, SEGMENT, WINDOW_INITIAL};
use std::time::Instant;

impl Congestion {
    /// Enlarges the window at the end of a round, if it was in the way.
    pub(super) fn grow(&mut self, now: Instant) {
        let segment = SEGMENT as f64;
        let step = match self.mode {
            Mode::Startup {
                best_rate,
                lossy_rounds,
            } => {
                return self.review_startup(best_rate, lossy_rounds, now);
            }
            _ if !self.round.is_limited
                || self.drain.is_some()
                || self.reduced_at > self.round.start =>
            {
                return;
            }
            Mode::Competing => segment.max(self.window / 8.0),
            Mode::Alone(_) if self.is_held(now) => return,
            Mode::Alone(_) if self.is_stream && self.queue > QUEUE_DRAINED => segment,
            Mode::Alone(_) => self.step_alone(),
        };

        let manner = self.manner();
        if let Some((cubic, _)) = &mut self.ceiling {
            cubic.finish_round(manner);
        }
        // Something else may be in the way, such as a TCP stream that carries the datagrams (RFC
        // 7661).
        if self.window < 1.5 * self.flight() {
            self.set_window(self.window + step, now);
        }
    }

    /// Whether a larger window would delay a call at the path's next slowdown. It may always grow
    /// to that of a TCP without repair, which would cause the same delay.
    fn is_held(&self, now: Instant) -> bool {
        now < self.held_until && self.is_careful() && self.window >= self.random_loss.reno_window()
    }

    /// The growth of the window after a round in which the queue was ours.
    fn step_alone(&mut self) -> f64 {
        // A TCP that waits for a repair pauses, and so empties any queue for a moment. Beside a
        // call, that must not count.
        let least = if self.is_careful() {
            self.window / 3.0
        } else {
            0.0
        };
        let was_empty = self.round.unqueued_bytes > least;
        self.empty_rounds = if was_empty { self.empty_rounds + 1 } else { 0 };

        if self.is_careful() {
            // Only a round without a queue adds a step, and every third one doubles it.
            let steps = u32::from(was_empty) << (self.empty_rounds / 3).min(8);
            let step = self.rate * REAL_TIME_STEP.as_secs_f64() * f64::from(steps);
            return step.min(self.window / 8.0);
        }

        // While the queue stays empty, the step doubles from 1/64 to a quarter of the window. On a
        // stream it stops at 1/16, because an overflow there delays every packet behind the lost one.
        let head_start = if self.headroom.is_varying() && was_empty {
            3
        } else {
            0
        };
        let doublings = (self.empty_rounds + head_start).min(if self.is_stream { 3 } else { 5 });
        let gain = f64::from((1 << doublings) / 2) / 64.0;
        // The root lets senders converge to equal shares, and is fast enough for large windows.
        let segment = SEGMENT as f64;
        let root = (self.window * segment).sqrt() / 2.0;
        (self.window * gain).max(root).max(segment)
    }

    /// Ends the start after three rounds with losses in which the rate has not grown by a quarter,
    /// as BBR does.
    fn review_startup(&mut self, best_rate: f64, lossy_rounds: u32, now: Instant) {
        let is_lossy = self.round.arrived_bytes < self.round.sent_bytes
            && self.flight() > WINDOW_INITIAL / 8.0;
        let lossy_rounds = lossy_rounds + u32::from(is_lossy);
        self.mode = if self.rate > 1.25 * best_rate {
            Mode::Startup {
                best_rate: self.rate,
                lossy_rounds: 0,
            }
        } else if lossy_rounds < 3 {
            Mode::Startup {
                best_rate,
                lossy_rounds,
            }
        } else {
            self.set_window(self.window.min(1.5 * self.flight()), now);
            Mode::Alone(None)
        };
    }
}
