//! The narrow part of a wire: a queue before a rate that may vary, or a policer.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ::wire::SplitMix64;

/// A rate, and a queue before it that drops what it has no room for.
#[derive(Debug, Clone, Copy)]
pub struct Bottleneck {
    /// The rate in bits of Ethernet frames per second.
    pub bit_s: f64,
    /// The longest time that a frame waits at that rate.
    pub queue: Duration,
    /// How it differs from a steady line.
    pub kind: BottleneckKind,
}

#[derive(Debug, Clone, Copy)]
pub enum BottleneckKind {
    /// A line with a constant rate.
    Steady,
    /// Wi-Fi or a mobile network.
    Radio {
        /// The rate wanders down to this share of itself.
        least: f64,
        /// The time between two changes of the rate.
        step: Duration,
        /// The longest wait for the medium. All frames that are due then leave together.
        turn: Duration,
    },
    /// A token bucket of this many bytes, without a queue.
    Policer(f64),
}

/// The state of a bottleneck in one direction.
pub(crate) struct Passage {
    start: Instant,
    /// The waiting frames: when each will have passed, and its length. Then their bytes.
    queue: VecDeque<(Instant, usize)>,
    queued_bytes: usize,
    next_turn: Instant,
    /// The bytes that a policer's bucket lacks, and when.
    spent: (f64, Instant),
    random: SplitMix64,
}

impl Passage {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            start: now,
            queue: VecDeque::new(),
            queued_bytes: 0,
            next_turn: now,
            spent: (0.0, now),
            random: SplitMix64::new(1),
        }
    }

    /// When a frame of `length` bytes leaves the bottleneck; `None` if it is dropped.
    pub(crate) fn pass(
        &mut self,
        bottleneck: Bottleneck,
        length: usize,
        now: Instant,
    ) -> Option<Instant> {
        let byte_s = bottleneck.bit_s / 8.0;
        let room = bottleneck.queue.as_secs_f64() * byte_s;
        match bottleneck.kind {
            BottleneckKind::Steady => self.enqueue(length, room, |_| byte_s, now),
            BottleneckKind::Radio { least, step, turn } => {
                // The rate depends only on the age of the wire, so that two runs can be compared.
                let rate_at = |age: Duration| {
                    let period = age.div_duration_f64(step) as u64;
                    byte_s * least.powf(fraction(&mut SplitMix64::new(period)))
                };
                let passed = self.enqueue(length, room, rate_at, now)?;
                if self.next_turn < passed {
                    self.next_turn = passed + turn.mul_f64(fraction(&mut self.random));
                }
                Some(self.next_turn)
            }
            BottleneckKind::Policer(bucket) => {
                let refilled = (now - self.spent.1).as_secs_f64() * byte_s;
                let spent = (self.spent.0 - refilled).max(0.0) + length as f64;
                (spent <= bucket).then(|| {
                    self.spent = (spent, now);
                    now
                })
            }
        }
    }

    /// Queues a frame if at most `room` bytes wait. `rate_at` gives the bytes per second for an age
    /// of the wire.
    fn enqueue(
        &mut self,
        length: usize,
        room: f64,
        rate_at: impl Fn(Duration) -> f64,
        now: Instant,
    ) -> Option<Instant> {
        while let Some((_, length)) = self.queue.pop_front_if(|(passed, _)| *passed <= now) {
            self.queued_bytes -= length;
        }
        if self.queued_bytes as f64 > room {
            return None;
        }

        let start = self.queue.back().map_or(now, |(passed, _)| *passed);
        let passed = start + Duration::from_secs_f64(length as f64 / rate_at(start - self.start));
        self.queue.push_back((passed, length));
        self.queued_bytes += length;
        Some(passed)
    }
}

/// A random number from 0 (inclusive) to 1 (exclusive).
pub(crate) fn fraction(random: &mut SplitMix64) -> f64 {
    (random.draw() >> 11) as f64 / (1_u64 << 53) as f64
}
