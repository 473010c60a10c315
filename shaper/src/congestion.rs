//! The congestion window of one path: CUBIC, which also backs off when the queue grows, and which
//! ignores random loss.
//!
//! ```text
//! Startup ──queue, or loss without gain──▶ Alone ──reductions do not drain the queue──▶ Competing
//!                                            ▲                                              │
//!                                            └────────────── the queue is drained ◀─────────┘
//! ```
//!
//! * A loss that is not random reduces the window in every mode, and CUBIC's curve then limits it
//!   (RFC 9438).
//! * Alone, the window also shrinks by the share of the queue when that exceeds its target (Leith
//!   et al., "Delay-based AIMD congestion control", 2007).
//! * That would starve us beside a TCP that fills the queue, so we then ignore the delay, as Copa
//!   does (Arun and Balakrishnan, NSDI 2018).
//!
//! A round lasts from a moment until the fate of a datagram that was sent after it is known.
//! Windows are in bytes.

mod cubic;
mod delay;
mod loss;

use crate::clock_us;
use crate::limits::{
    DRAIN_INTERVAL, DRAIN_TIME_MIN, FLIGHT_NEGLIGIBLE, FUTILE_REDUCTIONS_MAX, HEAVY_LOSS,
    LOSSY_STREAM_QUEUE_TARGET, QUEUE_DRAINED, QUEUE_SLACK_MAX, QUEUE_STANDING_TIME, QUEUE_TARGET,
    SEGMENT, STREAM_QUEUE_TARGET, WINDOW_INITIAL, WINDOW_MAX, WINDOW_MIN,
};
use cubic::{BETA, Cubic};
use delay::Delay;
use loss::{RandomLoss, Sample, Tally};
use std::time::{Duration, Instant};

/// During a drain, the window is this share of the one that would leave no queue.
const DRAIN_SHARE: f64 = 0.8;
/// The delay of a datagram is ignored after this many missing ones.
const OVERTAKEN_MIN: u32 = 8;

/// A datagram, as it was sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Departure {
    pub(crate) at: Instant,
    /// Its length, and the bytes in flight with it.
    pub(crate) length: usize,
    pub(crate) flight: usize,
    /// Whether further packets had to wait.
    pub(crate) is_limited: bool,
}

#[derive(Debug, Clone, Copy)]
enum Mode {
    /// The window doubles in each round. Counts the rounds with losses since the rate last grew.
    Startup { best_rate: f64, lossy_rounds: u32 },
    /// The queue is ours. There may be an attempt to drain it.
    Alone(Option<Attempt>),
    /// Other traffic holds the queue.
    Competing,
}

/// The reductions since the queue was last drained.
#[derive(Debug, Clone, Copy)]
struct Attempt {
    window_before: f64,
    /// The queue at the latest reduction.
    queue: Duration,
    futile: u32,
}

/// A smaller window for a moment. It shows whether the queue is still another's, and whether losses
/// are still random.
#[derive(Debug, Clone, Copy)]
struct Drain {
    window: f64,
    duration: Duration,
    /// The departure of the first datagram within that window.
    since: Option<Instant>,
}

#[derive(Debug, Clone, Copy)]
struct Round {
    start: Instant,
    /// The latest departure before the round's datagrams.
    sent_after: Instant,
    sent_bytes: f64,
    arrived_bytes: f64,
    flight_max: f64,
    is_limited: bool,
    was_empty: bool,
    unqueued: Tally,
    /// The datagrams that were sent after the latest reduction.
    recent: Tally,
}

impl Round {
    fn new(sent_after: Instant, start: Instant) -> Self {
        Self {
            start,
            sent_after,
            sent_bytes: 0.0,
            arrived_bytes: 0.0,
            flight_max: 0.0,
            is_limited: false,
            was_empty: false,
            unqueued: Tally::default(),
            recent: Tally::default(),
        }
    }

    fn arrived_share(&self) -> f64 {
        self.arrived_bytes / self.sent_bytes
    }

    fn has_heavy_loss(&self) -> bool {
        self.sent_bytes - self.arrived_bytes > (HEAVY_LOSS * self.sent_bytes).max(FLIGHT_NEGLIGIBLE)
    }
}

/// The congestion controller of one path.
#[derive(Debug)]
pub(crate) struct Congestion {
    epoch: Instant,
    window: f64,
    mode: Mode,
    /// The limit since the latest congestive loss, and the losses that have caused it, if they
    /// might have been random.
    ceiling: Option<(Cubic, Option<Tally>)>,
    reduced_at: Instant,
    drain: Option<Drain>,
    next_drain: Instant,
    delay: Delay,
    /// Whether the path is a TCP stream.
    pub(crate) is_stream: bool,
    /// The queue that the latest datagram has met.
    queue: Duration,
    /// The time from its departure to its report: a round trip, and the wait for a request.
    cycle: Duration,
    /// The receiver's clock when the queue exceeded its target.
    above_since_us: Option<u32>,
    random_loss: RandomLoss,
    /// Datagrams that were lost since the latest arrival.
    run: u32,
    round: Round,
    previous: Round,
    empty_rounds: u32,
}

impl Congestion {
    /// Drains happen at multiples of [`DRAIN_INTERVAL`] after `epoch`.
    pub(crate) fn new(epoch: Instant, now: Instant) -> Self {
        Self {
            epoch,
            window: WINDOW_INITIAL,
            mode: Mode::Startup {
                best_rate: 0.0,
                lossy_rounds: 0,
            },
            ceiling: None,
            reduced_at: now,
            drain: None,
            next_drain: now,
            delay: Delay::default(),
            is_stream: false,
            queue: Duration::ZERO,
            cycle: Duration::ZERO,
            above_since_us: None,
            random_loss: RandomLoss::default(),
            run: 0,
            round: Round::new(now, now),
            previous: Round::new(now, now),
            empty_rounds: 0,
        }
    }

    /// The bytes that may be in flight.
    pub(crate) fn window(&self) -> usize {
        self.drain
            .map_or(self.window, |drain| drain.window.min(self.window)) as usize
    }

    /// Bytes per second at which to send: a window per round trip. The margin of RFC 9002 section
    /// 7.7 would overflow short queues. During the start, the gaps must stay so short that the
    /// flows inside do not mistake them for a full link.
    pub(crate) fn pacing_rate(&self, round_trip: Duration) -> f64 {
        let gain = if matches!(self.mode, Mode::Startup { .. }) {
            4.0
        } else {
            1.0
        };
        // The smoothed round trip still includes a queue that a reduction has just drained.
        let round_trip = if self.cycle.is_zero() {
            round_trip
        } else {
            round_trip.min(self.cycle)
        };
        gain * self.window() as f64 / round_trip.as_secs_f64().max(1e-4)
    }

    /// The queue that the latest datagram has met.
    pub(crate) fn queue(&self) -> Duration {
        self.queue
    }

    /// A datagram was lost. Report datagrams in the order of their departure.
    pub(crate) fn handle_loss(&mut self, sent: Departure, now: Instant) {
        self.count(sent, now);
        self.run += 1;
    }

    /// A datagram has arrived, at this time of the receiver's clock, if that is known.
    pub(crate) fn handle_arrival(
        &mut self,
        sent: Departure,
        arrival_us: Option<u32>,
        now: Instant,
    ) {
        self.count(sent, now);
        self.round.arrived_bytes += sent.length as f64;
        self.cycle = now.saturating_duration_since(sent.at);

        let was_empty = self.delay.is_empty(self.queue);
        // A datagram after a long gap may have overtaken the others.
        if self.run < OVERTAKEN_MIN
            && let Some(arrival_us) = arrival_us
            && let Some(queue) = self.delay.add(
                arrival_us.wrapping_sub(clock_us(self.epoch, sent.at)),
                sent.at,
                now,
            )
        {
            self.queue = queue;
            self.handle_queue(sent, arrival_us, now);
        }

        let run = std::mem::take(&mut self.run);
        let tally = Tally {
            datagrams: f64::from(run + 1),
            runs: f64::from(run.min(1)),
        };
        if was_empty && self.delay.is_empty(self.queue) {
            self.round.unqueued += tally;
            self.round.was_empty = true;
        }
        if sent.at > self.reduced_at {
            self.round.recent += tally;
        }

        let recent = self.round.recent + self.previous.recent;
        if let Mode::Startup { .. } = self.mode {
            if self.window < 3.0 * self.flight() {
                self.set_window(self.window + sent.length as f64, now);
            }
        } else if run > 0
            && sent.at > self.reduced_at
            && !self.random_loss.explains(recent)
            && self.may_cause_loss()
        {
            let share = if self.previous.has_heavy_loss() {
                self.previous.arrived_share()
            } else {
                1.0
            };
            self.reduce_for_loss(self.flight() * share, Some(recent), now);
        }
    }

    /// A datagram that was reported as lost was only late (RFC 9438 section 4.9).
    pub(crate) fn handle_spurious_loss(&mut self, sent_at: Instant) {
        if sent_at <= self.reduced_at {
            self.ceiling.take_if(|(_, cause)| cause.is_some());
        }
    }

    fn count(&mut self, sent: Departure, now: Instant) {
        if sent.at > self.round.start {
            self.finish_round(sent.at, now);
        }
        self.round.sent_bytes += sent.length as f64;
        self.round.flight_max = self.round.flight_max.max(sent.flight as f64);
        self.round.is_limited |= sent.is_limited;
        if let Some(drain) = &mut self.drain
            && sent.flight as f64 <= drain.window + SEGMENT as f64
        {
            let since = *drain.since.get_or_insert(sent.at);
            if now >= since + drain.duration {
                self.drain = None;
            }
        }
    }

    /// Traffic that neither waits here nor meets a queue, such as a call, gains nothing from a
    /// smaller window.
    fn may_cause_loss(&self) -> bool {
        self.round.is_limited || self.previous.is_limited || !self.delay.is_empty(self.queue)
    }

    fn queue_target(&self) -> Duration {
        match (self.is_stream, self.delay.pauses_often()) {
            (false, _) => QUEUE_TARGET,
            (true, false) => STREAM_QUEUE_TARGET,
            (true, true) => LOSSY_STREAM_QUEUE_TARGET,
        }
    }

    /// The most bytes that were in flight recently.
    fn flight(&self) -> f64 {
        self.round.flight_max.max(self.previous.flight_max)
    }

    /// Reacts to the queue that a datagram has met.
    fn handle_queue(&mut self, sent: Departure, arrival_us: u32, now: Instant) {
        let datagrams = self.cycle.mul_f64(2.0 * SEGMENT as f64 / self.window);
        let slack = (datagrams + self.delay.pause()).min(QUEUE_SLACK_MAX);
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
            self.above_since_us = None;
            return;
        }

        let above_us = arrival_us
            .wrapping_sub(*self.above_since_us.get_or_insert(arrival_us))
            .cast_signed();
        if i128::from(above_us) >= QUEUE_STANDING_TIME.as_micros().cast_signed() {
            self.reduce_for_queue(now);
        }
    }

    fn reduce_for_queue(&mut self, now: Instant) {
        let first = Attempt {
            window_before: self.window,
            queue: self.queue,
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
                let is_futile = self.queue > attempt.queue * 3 / 4;
                Attempt {
                    queue: self.queue,
                    futile: attempt.futile + u32::from(is_futile),
                    ..attempt
                }
            }
        };

        // Other traffic holds the queue. Further reductions would starve us, so undo them.
        if attempt.futile >= FUTILE_REDUCTIONS_MAX {
            self.mode = Mode::Competing;
            return self.set_window(attempt.window_before, now);
        }

        self.mode = Mode::Alone(Some(attempt));
        // Give up the share of the flight that waits in the queue, but at most half.
        self.reduce_to(
            self.window.min(self.flight()) * self.unqueued_share().max(0.5),
            now,
        );
    }

    /// The share of the bytes in flight that do not wait in the queue.
    fn unqueued_share(&self) -> f64 {
        let queue = self
            .queue
            .saturating_sub(self.delay.jitter().max(self.delay.pause()));
        // A TCP that runs dry shrinks its own window, so a stream keeps a short queue.
        let queue = queue.saturating_sub(if self.is_stream {
            QUEUE_DRAINED
        } else {
            Duration::ZERO
        });
        1.0 - queue.as_secs_f64() / self.cycle.as_secs_f64().max(1e-4)
    }

    fn reduce_for_loss(&mut self, flight: f64, cause: Option<Tally>, now: Instant) {
        if self.flight() < FLIGHT_NEGLIGIBLE {
            return;
        }
        // The window before a drain, or before an attempt at one, is the one that a TCP would have
        // now.
        let window = match self.mode {
            Mode::Alone(Some(attempt)) if cause.is_some() => attempt.window_before,
            Mode::Startup { .. } | Mode::Alone(_) | Mode::Competing => self.window.min(flight),
        };
        let previous = self.ceiling.map(|(cubic, _)| cubic);
        let window = previous.map_or(window, |previous| window.min(previous.window(now)));
        self.ceiling = Some((Cubic::after_loss(window, previous, now), cause));
        self.reduce_to(self.window, now);
    }

    fn reduce_to(&mut self, window: f64, now: Instant) {
        self.set_window(window, now);
        self.reduced_at = now;
        self.empty_rounds = 0;
        self.round.recent = Tally::default();
        self.previous.recent = Tally::default();
    }

    fn set_window(&mut self, window: f64, now: Instant) {
        let ceiling = self
            .ceiling
            .map_or(WINDOW_MAX, |(cubic, _)| cubic.window(now));
        self.window = window.min(ceiling).clamp(WINDOW_MIN, WINDOW_MAX);
    }

    /// `departure` is that of the first datagram of the next round.
    fn finish_round(&mut self, departure: Instant, now: Instant) {
        let round = self.round;
        let sending = departure
            .saturating_duration_since(round.sent_after)
            .as_secs_f64()
            .max(1e-4);
        let delivering = now
            .saturating_duration_since(round.start)
            .as_secs_f64()
            .max(sending);
        let delivered_rate = round.arrived_bytes / delivering;

        let is_startup = matches!(self.mode, Mode::Startup { .. });
        if round.has_heavy_loss() {
            self.random_loss.forget_rates();
            let carried = round.flight_max * round.arrived_share();
            if is_startup && self.flight() >= FLIGHT_NEGLIGIBLE {
                // Our bursts may have overflowed a short queue on a fast link, so this says too
                // little to start a curve.
                self.mode = Mode::Alone(None);
                self.reduce_to(carried.min(self.window), now);
            } else if self.previous.has_heavy_loss() && round.sent_after >= self.reduced_at {
                // One such round may be a burst of random loss, but two are not.
                self.reduce_for_loss(carried / BETA, None, now);
            }
        } else {
            let sent_rate = if round.flight_max < FLIGHT_NEGLIGIBLE {
                0.0
            } else {
                round.sent_bytes / sending
            };
            self.random_loss.add_round(Sample {
                unqueued: round.unqueued,
                sent_rate,
                delivered_rate,
            });
        }

        self.ceiling
            .take_if(|(_, cause)| cause.is_some_and(|cause| self.random_loss.explains(cause)));
        self.grow(delivered_rate, now);
        self.drain_if_due(now);
        self.previous = std::mem::replace(&mut self.round, Round::new(departure, now));
    }

    /// Enlarges the window at the end of a round, if it was in the way.
    fn grow(&mut self, delivered_rate: f64, now: Instant) {
        let segment = SEGMENT as f64;
        let step = match self.mode {
            Mode::Startup {
                best_rate,
                lossy_rounds,
            } => {
                return self.review_startup(best_rate, lossy_rounds, delivered_rate, now);
            }
            _ if !self.round.is_limited
                || self.drain.is_some()
                || self.reduced_at > self.round.start =>
            {
                return;
            }
            Mode::Competing => self.window / 8.0,
            Mode::Alone(_) if self.is_stream && self.queue > QUEUE_DRAINED => segment,
            Mode::Alone(_) => {
                self.empty_rounds = if self.round.was_empty {
                    self.empty_rounds + 1
                } else {
                    0
                };
                // While the queue stays empty, the step doubles from 1/64 to a quarter of the
                // window. On a stream it stops at 1/16, because an overflow there delays every
                // packet behind the lost one.
                let doublings = self.empty_rounds.min(if self.is_stream { 3 } else { 5 });
                let gain = f64::from((1 << doublings) / 2) / 64.0;
                // The root lets senders converge to equal shares, and is fast enough for large
                // windows.
                (self.window * gain).max((self.window * segment).sqrt() / 2.0)
            }
        };

        if let Some((cubic, _)) = &mut self.ceiling {
            cubic.finish_round(matches!(self.mode, Mode::Competing));
        }
        // Something else may be in the way, such as a TCP stream that carries the datagrams (RFC
        // 7661).
        if self.window < 1.5 * self.flight() {
            self.set_window(self.window + step.max(segment), now);
        }
    }

    /// Ends the start after three rounds with losses in which the rate has not grown by a quarter,
    /// as BBR does.
    fn review_startup(&mut self, best_rate: f64, lossy_rounds: u32, rate: f64, now: Instant) {
        let is_lossy = self.round.arrived_bytes < self.round.sent_bytes
            && self.flight() > WINDOW_INITIAL / 8.0;
        let lossy_rounds = lossy_rounds + u32::from(is_lossy);
        self.mode = if rate > 1.25 * best_rate {
            Mode::Startup {
                best_rate: rate,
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

    /// All senders with the same epoch drain at the same time, so that each sees the queue without
    /// the others.
    fn drain_if_due(&mut self, now: Instant) {
        if now < self.next_drain {
            return;
        }

        let late_ns =
            now.saturating_duration_since(self.epoch).as_nanos() % DRAIN_INTERVAL.as_nanos();
        self.next_drain = now + (DRAIN_INTERVAL - Duration::from_nanos(late_ns as u64));

        let is_needed = match self.mode {
            Mode::Startup { .. } => false,
            Mode::Alone(_) => self.random_loss.exists(),
            Mode::Competing => true,
        };
        if is_needed && self.round.is_limited {
            let window = (self.window.min(self.flight()) * self.unqueued_share() * DRAIN_SHARE)
                .max(WINDOW_MIN);
            let duration = (2 * self.cycle.saturating_sub(self.queue)).max(DRAIN_TIME_MIN);
            self.drain = Some(Drain {
                window,
                duration,
                since: None,
            });
            self.random_loss.age();
        }
    }
}
