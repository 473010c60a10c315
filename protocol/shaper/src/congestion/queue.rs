//! Reduces the window when a queue stands at the bottleneck, and notices when that is another's.

use super::{Attempt, Congestion, DRAIN_SHARE, Departure, Mode};
use crate::limits::{
    DEPTH_MEMORY, FLIGHT_NEGLIGIBLE, FUTILE_REDUCTIONS_MAX, HEADROOM_FLIGHT_MIN,
    LOSSY_STREAM_QUEUE_TARGET, QUEUE_DEEP, QUEUE_DRAINED, QUEUE_SLACK_MAX, QUEUE_STANDING_TIME,
    QUEUE_TARGET, REAL_TIME_FUTILE_REDUCTIONS_MAX, REAL_TIME_QUEUE_TARGET, REAL_TIME_STANDING_TIME,
    SEGMENT, SLOWDOWN_MEMORY, STREAM_QUEUE_TARGET,
};
use std::time::{Duration, Instant};

/// Whether the buffer at the bottleneck is known to hold more than [`QUEUE_DEEP`].
#[derive(Debug, Default)]
pub(super) struct Depth {
    /// The receiver's clock since which the queue has been that long. A pause does not count,
    /// because its datagrams arrive at once.
    since_us: Option<u32>,
    deep_until: Option<Instant>,
}

impl Depth {
    pub(super) fn add(&mut self, queue: Duration, arrival_us: u32, now: Instant) {
        if queue <= QUEUE_DEEP {
            self.since_us = None;
        } else if between(*self.since_us.get_or_insert(arrival_us), arrival_us)
            >= QUEUE_STANDING_TIME
        {
            self.deep_until = Some(now + DEPTH_MEMORY);
        }
    }

    pub(super) fn is_deep(&self, now: Instant) -> bool {
        self.deep_until.is_some_and(|until| now < until)
    }
}

impl Congestion {
    /// Reacts to the queue that a datagram has met.
    pub(super) fn handle_queue(&mut self, sent: Departure, arrival_us: u32, now: Instant) {
        let slack = self.granularity() + self.reserve();
        if self.queue <= QUEUE_DRAINED + slack {
            match (self.mode, self.drain) {
                (Mode::Startup { .. }, _) => {}
                (Mode::Competing, Some(drain)) => {
                    self.mode = Mode::Alone(None);
                    self.set_window(drain.window / DRAIN_SHARE, now);
                }
                (Mode::Alone(_) | Mode::Competing, _) => self.mode = Mode::Alone(None),
            }
        }

        if self.queue <= self.queue_target() + slack || sent.at <= self.reduced_at {
            self.above = None;
            return;
        }

        let (since_us, least) = self.above.get_or_insert((arrival_us, self.queue));
        *least = self.queue.min(*least);
        let above = between(*since_us, arrival_us);
        // The peaks are the frames of a video, and no smaller window removes them.
        let (standing_time, queue) = if self.has_real_time {
            (REAL_TIME_STANDING_TIME, *least)
        } else {
            (QUEUE_STANDING_TIME, self.queue)
        };
        if above >= standing_time {
            // Little's law gives the rate.
            let rate = sent.flight as f64 / self.cycle.as_secs_f64().max(1e-4);
            let has_idled =
                matches!(self.mode, Mode::Alone(None)) && sent.flight >= HEADROOM_FLIGHT_MIN;
            self.headroom.handle_queue(rate, has_idled);
            self.reduce_for_queue(queue, now);
        }
    }

    fn reduce_for_queue(&mut self, queue: Duration, now: Instant) {
        let first = Attempt {
            window_before: self.window,
            queue,
            futile: 0,
        };
        let attempt = match self.mode {
            // So little traffic cannot have caused the queue.
            _ if self.flight() < FLIGHT_NEGLIGIBLE && self.window > FLIGHT_NEGLIGIBLE => return,
            Mode::Competing => return,
            // During the start, the window may be far above the bytes that were really in flight.
            Mode::Startup { .. } => Attempt {
                window_before: self.window.min(self.flight()),
                ..first
            },
            Mode::Alone(None) => first,
            Mode::Alone(Some(attempt)) => {
                // A reduction was futile unless it has drained at least a quarter of the queue.
                let is_futile = queue > attempt.queue * 3 / 4;
                Attempt {
                    queue,
                    futile: attempt.futile + u32::from(is_futile),
                    ..attempt
                }
            }
        };

        // Other traffic holds the queue. Further reductions would starve us, so undo them.
        let futile_max = if self.has_real_time {
            REAL_TIME_FUTILE_REDUCTIONS_MAX
        } else {
            FUTILE_REDUCTIONS_MAX
        };
        if attempt.futile >= futile_max {
            (self.mode, self.held_until) = (Mode::Competing, now);
            return self.set_window(attempt.window_before, now);
        }

        // After the start, our steps are too small to cause such a queue, so less of the path is
        // left for us. A pause does not count, because no window avoids its delay.
        let has_slowed_down = matches!(self.mode, Mode::Alone(_))
            && queue > QUEUE_TARGET
            && self.delay.pause() < QUEUE_TARGET;
        if has_slowed_down && self.is_careful() {
            self.held_until = now + SLOWDOWN_MEMORY;
        }

        self.mode = Mode::Alone(Some(attempt));
        // Give up the part of the flight that waits in the queue. A video that starts may take most
        // of the link at once.
        let flight = self.window.min(self.flight());
        let least = flight / if self.has_real_time { 4.0 } else { 2.0 };
        self.reduce_to(self.unqueued(flight, queue).max(least), now);
    }

    /// The part of the bytes in flight that would not have to wait in this queue.
    pub(super) fn unqueued(&self, flight: f64, queue: Duration) -> f64 {
        let queue = queue.saturating_sub(self.delay.jitter().max(self.reserve()));
        // A TCP that runs dry shrinks its own window, so a stream keeps a short queue.
        let queue = queue.saturating_sub(if self.is_stream {
            QUEUE_DRAINED
        } else {
            Duration::ZERO
        });

        // Real-time traffic does not slow down, so we give up its share of the queue too.
        let own_rate = flight / self.cycle.as_secs_f64().max(1e-4);
        let rate = if self.has_real_time {
            own_rate.max(self.rate)
        } else {
            own_rate
        };
        flight - rate * queue.as_secs_f64()
    }

    fn queue_target(&self) -> Duration {
        match (self.is_stream, self.delay.pauses_often()) {
            (false, _) if self.is_careful() => REAL_TIME_QUEUE_TARGET,
            (false, _) => QUEUE_TARGET,
            (true, false) => STREAM_QUEUE_TARGET,
            (true, true) => LOSSY_STREAM_QUEUE_TARGET,
        }
    }

    /// The queue that keeps a path busy although it pauses or its rate varies. A call takes
    /// precedence.
    fn reserve(&self) -> Duration {
        if self.has_real_time {
            Duration::ZERO
        } else {
            self.delay.pause().max(self.headroom.queue())
        }
    }

    /// The queue that our own datagrams may cause beyond the target. It is longer for a sender with
    /// a small share, so that tunnels on one link converge to equal rates.
    fn granularity(&self) -> Duration {
        let seconds = if self.has_real_time {
            SEGMENT as f64 / self.rate.max(1.0)
        } else {
            self.cycle.as_secs_f64() * 2.0 * SEGMENT as f64 / self.window
        };
        QUEUE_SLACK_MAX.min(Duration::from_secs_f64(seconds))
    }
}

/// The time between two readings of the receiver's clock; zero if the second is earlier.
fn between(first_us: u32, second_us: u32) -> Duration {
    let elapsed_us = second_us.wrapping_sub(first_us).cast_signed().max(0);
    Duration::from_micros(elapsed_us.unsigned_abs().into())
}
