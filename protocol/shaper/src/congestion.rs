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
//! * Beside a call or a game, losses reduce the window more. On a lossy path, the queue then stays
//!   almost empty, as it would with a TCP that is not repaired. If the path slows down, the
//!   reduced window stays for a while.
//!
//! Windows are in bytes, and limit only TCP segments. All datagrams measure the path.

mod cubic;
mod delay;
mod growth;
mod headroom;
mod loss;
mod policer;
mod queue;
mod round;

use crate::clock_us;
use crate::limits::{
    DRAIN_INTERVAL, DRAIN_TIME_MIN, FLIGHT_NEGLIGIBLE, QUEUE_DRAINED, QUEUE_SHALLOW, SEGMENT,
    WINDOW_INITIAL, WINDOW_MAX, WINDOW_MIN,
};
use cubic::{Cubic, Manner};
use delay::Delay;
use headroom::Headroom;
use loss::{RandomLoss, Tally};
use policer::Policer;
use queue::Depth;
use round::Round;
use std::time::{Duration, Instant};

/// During a drain, the window is this share of the one that would leave no queue.
const DRAIN_SHARE: f64 = 0.8;
/// The delay of a datagram is ignored after this many missing ones.
const OVERTAKEN_MIN: u32 = 8;

/// A datagram, as it was sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Departure {
    pub(crate) at: Instant,
    /// Its length, and the bytes of the segments in flight with it.
    pub(crate) length: usize,
    pub(crate) flight: usize,
    /// Whether further segments had to wait.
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

/// The datagrams that were lost since the latest arrival.
#[derive(Debug, Clone, Copy)]
struct Run {
    count: u32,
    /// The departure of the first, and whether a policer would have let it pass.
    start: Instant,
    conforms: bool,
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
    /// Whether the path also carries a call or a game.
    has_real_time: bool,
    /// The queue that the latest datagram has met.
    queue: Duration,
    /// The time from its departure to its report: a round trip, and the wait for a request.
    cycle: Duration,
    /// The receiver's clock when the queue exceeded its target, and the shortest queue since.
    above: Option<(u32, Duration)>,
    depth: Depth,
    headroom: Headroom,
    /// Bytes per second that arrived in the previous round.
    rate: f64,
    random_loss: RandomLoss,
    policer: Policer,
    run: Option<Run>,
    round: Round,
    previous: Round,
    empty_rounds: u32,
    /// Until when the window's growth is limited, because the path has slowed down beside a call.
    held_until: Instant,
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
            has_real_time: false,
            queue: Duration::ZERO,
            cycle: Duration::ZERO,
            above: None,
            depth: Depth::default(),
            headroom: Headroom::default(),
            rate: 0.0,
            random_loss: RandomLoss::default(),
            policer: Policer::default(),
            run: None,
            round: Round::new(now, now),
            previous: Round::new(now, now),
            empty_rounds: 0,
            held_until: now,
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

    /// The same if our segments are too few to have caused it, or else zero.
    pub(crate) fn foreign_queue(&self) -> Duration {
        if self.flight() < FLIGHT_NEGLIGIBLE {
            self.queue
        } else {
            Duration::ZERO
        }
    }

    /// Whether the path has recently lost datagrams at random; `None` if that is not known yet.
    pub(crate) fn is_lossy(&self) -> Option<bool> {
        self.random_loss.is_recent()
    }

    /// Sets whether the path also carries a call or a game.
    pub(crate) fn set_real_time(&mut self, has_real_time: bool, now: Instant) {
        let was_careful = self.is_careful();
        self.has_real_time = has_real_time;

        // Step by step, the usual queue would take seconds to drain.
        if self.is_careful() && !was_careful && self.flight() >= FLIGHT_NEGLIGIBLE {
            self.reduce_to(self.window.min(self.flight()) / 2.0, now);
        }
    }

    /// A datagram was lost. Report datagrams in the order of their departure.
    pub(crate) fn handle_loss(&mut self, sent: Departure, now: Instant) {
        self.count(sent, now);
        let conforms = self.policer.handle_loss(sent);
        let first = Run {
            count: 0,
            start: sent.at,
            conforms,
        };
        self.run.get_or_insert(first).count += 1;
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

        // The losses before this datagram are judged with it, by the time of the first.
        let alone = Run {
            count: 0,
            start: sent.at,
            conforms: self.policer.handle_arrival(sent),
        };
        let run = self.run.take().unwrap_or(alone);

        let queue_before = self.queue;
        // A datagram after a long gap may have overtaken the others.
        if run.count < OVERTAKEN_MIN
            && let Some(arrival_us) = arrival_us
            && let Some(queue) = self.delay.add(
                arrival_us.wrapping_sub(clock_us(self.epoch, sent.at)),
                sent,
                now,
            )
        {
            self.queue = queue;
            self.depth.add(queue, arrival_us, now);
            self.handle_queue(sent, arrival_us, now);
        }

        let tally = Tally {
            datagrams: f64::from(run.count + 1),
            runs: f64::from(run.count.min(1)),
        };
        let queue = self.queue.max(queue_before);
        if self.delay.is_empty(queue) {
            self.round.unqueued_bytes += sent.length as f64;
        }
        if run.conforms && self.cannot_overflow(queue, now) {
            self.round.uncongested += tally;
        }
        if run.start > self.reduced_at {
            self.round.recent += tally;
        }

        let recent = self.round.recent + self.previous.recent;
        if let Mode::Startup { .. } = self.mode {
            if self.window < 3.0 * self.flight() {
                self.set_window(self.window + sent.length as f64, now);
            }
        } else if run.count > 0
            && run.start > self.reduced_at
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
        self.drain_if_due(now);
        if let Some(drain) = &mut self.drain
            && sent.flight as f64 <= drain.window + SEGMENT as f64
        {
            let since = *drain.since.get_or_insert(sent.at);
            if now >= since + drain.duration {
                self.drain = None;
            }
        }
    }

    /// Whether a datagram that has met this queue cannot have been dropped from it. Active queue
    /// management drops none from a drained queue either. Beyond that, datagrams only refine a loss
    /// that is known to exist: beside another tunnel, too few meet a drained queue.
    fn cannot_overflow(&self, queue: Duration, now: Instant) -> bool {
        let limit = if self.random_loss.exists() {
            QUEUE_SHALLOW
        } else {
            QUEUE_DRAINED
        };
        self.delay.is_empty(queue) || (self.depth.is_deep(now) && queue <= limit)
    }

    /// Traffic that neither waits here nor meets a queue, such as a call, gains nothing from a
    /// smaller window.
    fn may_cause_loss(&self) -> bool {
        self.round.is_limited || self.previous.is_limited || !self.delay.is_empty(self.queue)
    }

    /// Whether the queue must stay almost empty: without repair, TCP would be too slow to fill it,
    /// and a call would have no delay.
    fn is_careful(&self) -> bool {
        self.has_real_time && self.random_loss.exists()
    }

    fn manner(&self) -> Manner {
        match self.mode {
            Mode::Competing => Manner::COMPETING,
            Mode::Startup { .. } | Mode::Alone(_) if self.has_real_time => Manner::YIELDING,
            Mode::Startup { .. } | Mode::Alone(_) => Manner::USUAL,
        }
    }

    /// The most bytes that were in flight recently.
    fn flight(&self) -> f64 {
        self.round.flight_max.max(self.previous.flight_max)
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
        let beta = self.manner().beta;
        self.ceiling = Some((Cubic::after_loss(window, beta, previous, now), cause));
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
        self.rate = round.delivered_rate(departure, now);
        self.headroom
            .fade(now.saturating_duration_since(round.start));

        let is_startup = matches!(self.mode, Mode::Startup { .. });
        if round.has_heavy_loss() {
            self.policer.forget_rates();
            let carried = round.flight_max * round.arrived_share();
            if is_startup && self.flight() >= FLIGHT_NEGLIGIBLE {
                // Our bursts may have overflowed a short queue on a fast link, so this says too
                // little to start a curve.
                self.mode = Mode::Alone(None);
                self.reduce_to(carried.min(self.window), now);
            } else if self.previous.has_heavy_loss() && round.sent_after >= self.reduced_at {
                // One such round may be a burst of random loss, but two are not.
                self.reduce_for_loss(carried / Manner::USUAL.beta, None, now);
            }
        } else {
            self.random_loss.add(round.uncongested);
        }

        self.ceiling
            .take_if(|(_, cause)| cause.is_some_and(|cause| self.random_loss.explains(cause)));
        self.grow(now);
        self.previous = std::mem::replace(&mut self.round, Round::new(departure, now));
    }

    /// All senders with the same epoch drain at the same time, so that each sees the queue without
    /// the others. The end of a round would be too late: with a long queue, rounds outlast a drain.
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
            let unqueued = self.unqueued(self.window.min(self.flight()), self.queue);
            let window = WINDOW_MIN.max(unqueued * DRAIN_SHARE);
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
