//! One direction of a simulated link: a policer, random loss, a bottleneck with a drop-tail queue,
//! and a delay.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};
use wire::SplitMix64;

/// The properties of a link. Times are in milliseconds, rates in Mbit/s, and probabilities in per
/// cent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Conditions {
    pub(crate) rate: f64,
    /// One way.
    pub(crate) delay: f64,
    /// The longest wait at the bottleneck, at the full rate.
    pub(crate) buffer: f64,
    /// The chance that a burst of losses begins, and its mean length in datagrams.
    pub(crate) loss: f64,
    pub(crate) burst: f64,
    /// The most that is added to the delay at random. It reorders datagrams.
    pub(crate) jitter: f64,
    /// The most that a datagram is held up before the link, as by a busy sender. The order stays.
    pub(crate) hold_up: f64,
    /// The chance that a datagram skips the queue and the delay, as with netem's `reorder`.
    pub(crate) shortcut: f64,
    /// A token bucket without a queue: its rate, and its size in bytes.
    pub(crate) policer: Option<(f64, f64)>,
    /// The rate wanders down to this part of itself, and changes at this interval.
    pub(crate) variation: Option<(f64, f64)>,
    /// The longest wait for the medium. All datagrams that are due then leave together.
    pub(crate) turn: f64,
    /// The link is silent at this interval, for this long.
    pub(crate) pauses: Option<(f64, f64)>,
}

impl Conditions {
    pub(crate) const fn new(rate: f64, delay: f64, buffer: f64) -> Self {
        Self {
            rate,
            delay,
            buffer,
            loss: 0.0,
            burst: 1.0,
            jitter: 0.0,
            hold_up: 0.0,
            shortcut: 0.0,
            policer: None,
            variation: None,
            turn: 0.0,
            pauses: None,
        }
    }
}

pub(crate) fn ms(milliseconds: f64) -> Duration {
    Duration::from_secs_f64(milliseconds / 1e3)
}

/// A number from 0 to 1.
pub(crate) fn uniform(random: &mut SplitMix64) -> f64 {
    (random.draw() >> 11) as f64 / (1u64 << 53) as f64
}

pub(crate) struct Link<T> {
    pub(crate) conditions: Conditions,
    pub(crate) sent: u64,
    pub(crate) lost: u64,
    random: SplitMix64,
    is_in_burst: bool,
    tokens: (f64, Instant),
    start: Instant,
    seed: u64,
    /// The datagrams at the bottleneck: when each will have passed it, and its length.
    queue: VecDeque<(Instant, usize)>,
    queued_bytes: usize,
    next_turn: Instant,
    latest_entry: Instant,
    travelling: BTreeMap<(Instant, u64), T>,
}

impl<T> Link<T> {
    pub(crate) fn new(conditions: Conditions, seed: u64, now: Instant) -> Self {
        Self {
            conditions,
            sent: 0,
            lost: 0,
            random: SplitMix64::new(seed),
            is_in_burst: false,
            tokens: (f64::MAX, now),
            start: now,
            seed,
            queue: VecDeque::new(),
            queued_bytes: 0,
            next_turn: now,
            latest_entry: now,
            travelling: BTreeMap::new(),
        }
    }

    /// Returns whether the datagram will arrive.
    pub(crate) fn send(&mut self, datagram: T, length: usize, now: Instant) -> bool {
        let Conditions {
            rate,
            delay,
            buffer,
            loss,
            burst,
            jitter,
            shortcut,
            ..
        } = self.conditions;
        self.sent += 1;
        let now = self.enter(now);
        let continues = self.is_in_burst && uniform(&mut self.random) > 1.0 / burst;
        self.is_in_burst = continues || uniform(&mut self.random) * 100.0 < loss;
        while let Some((_, length)) = self.queue.pop_front_if(|(passed, _)| *passed <= now) {
            self.queued_bytes -= length;
        }
        let is_full = self.queued_bytes as f64 > buffer * rate * 125.0;
        if self.is_in_burst || is_full || !self.conforms(length, now) {
            self.lost += 1;
            return false;
        }
        let usual =
            self.pass_bottleneck(length, now) + ms(delay + jitter * uniform(&mut self.random));
        let arrival = if uniform(&mut self.random) * 100.0 < shortcut {
            now
        } else {
            usual
        };
        self.travelling.insert((arrival, self.sent), datagram);
        true
    }

    /// When a datagram that is sent now reaches the link.
    fn enter(&mut self, now: Instant) -> Instant {
        let mut entry = now;
        if self.conditions.hold_up > 0.0 {
            entry += ms(self.conditions.hold_up * uniform(&mut self.random));
        }
        self.latest_entry = self.latest_entry.max(entry);
        self.latest_entry
    }

    /// Queues a datagram, and returns when it leaves.
    fn pass_bottleneck(&mut self, length: usize, now: Instant) -> Instant {
        let mut start = self.queue.back().map_or(now, |(passed, _)| *passed);
        let start_ms = (start - self.start).as_secs_f64() * 1e3;
        if let Some((interval, pause)) = self.conditions.pauses {
            start += ms((pause - start_ms % interval).max(0.0));
        }

        // The rate depends only on the seed and the time, so that two runs can be compared.
        let share = self.conditions.variation.map_or(1.0, |(least, interval)| {
            let period = (start_ms / interval) as u64;
            least.powf(uniform(&mut SplitMix64::new(self.seed << 32 | period)))
        });
        let passed = start + ms(length as f64 * 8e-3 / (self.conditions.rate * share));
        self.queue.push_back((passed, length));
        self.queued_bytes += length;

        if self.next_turn < passed && self.conditions.turn > 0.0 {
            self.next_turn = passed + ms(self.conditions.turn * uniform(&mut self.random));
        }
        passed.max(self.next_turn)
    }

    fn conforms(&mut self, length: usize, now: Instant) -> bool {
        let Some((rate, size)) = self.conditions.policer else {
            return true;
        };
        let tokens = (self.tokens.0 + (now - self.tokens.1).as_secs_f64() * rate * 125e3).min(size);
        let conforms = tokens >= length as f64;
        self.tokens = (
            if conforms {
                tokens - length as f64
            } else {
                tokens
            },
            now,
        );
        conforms
    }

    pub(crate) fn receive(&mut self, now: Instant) -> Option<T> {
        Some(
            self.travelling
                .first_entry()
                .filter(|first| first.key().0 <= now)?
                .remove(),
        )
    }
}
