//! Tells random loss from congestion.
//!
//! A loss is random for sure if its neighbours have met no queue, and the path has carried a higher
//! rate at about the same time, which rules out a policer. Such datagrams give the rate of random
//! loss. Congestion is any loss that this rate does not explain. On a clean path, that is every
//! loss. A run of consecutive losses counts as one.

use crate::limits::ROUNDS_COMPARED;
use std::collections::VecDeque;
use std::ops::{Add, AddAssign};

/// A round has not filled the path if its rate was below this share of the mean rate that was
/// delivered.
const RATE_SHARE: f64 = 0.95;
/// The estimate rests on at most about this many runs and datagrams, so that it follows a change.
const REMEMBERED: Tally = Tally {
    datagrams: 20_000.0,
    runs: 32.0,
};
/// An estimate of fewer runs is too uncertain to be aged further.
const RUNS_MIN: f64 = 4.0;
/// Losses are judged as if among at least this many datagrams. Among fewer, a single one would
/// often seem too many.
const DATAGRAMS_MIN: f64 = 24.0;

/// A number of datagrams, and the runs of losses among them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) datagrams: f64,
    pub(super) runs: f64,
}

impl Add for Tally {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            datagrams: self.datagrams + other.datagrams,
            runs: self.runs + other.runs,
        }
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// The result of a round. Rates are in bytes per second.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    /// The datagrams that have met no queue.
    pub(super) unqueued: Tally,
    pub(super) sent_rate: f64,
    pub(super) delivered_rate: f64,
}

/// The random loss of a path.
#[derive(Debug, Default)]
pub(super) struct RandomLoss {
    known: Tally,
    /// The latest rounds, without the datagrams that `known` includes.
    rounds: VecDeque<Sample>,
}

impl RandomLoss {
    pub(super) fn add_round(&mut self, sample: Sample) {
        self.rounds.truncate(ROUNDS_COMPARED - 1);
        self.rounds.push_front(sample);
        // Single rounds can exceed the rate of a policer, by the size of its bucket.
        let mean = self
            .rounds
            .iter()
            .map(|round| round.delivered_rate)
            .sum::<f64>()
            / self.rounds.len() as f64;
        for round in self
            .rounds
            .iter_mut()
            .filter(|round| round.sent_rate <= RATE_SHARE * mean)
        {
            self.known += std::mem::take(&mut round.unqueued);
        }
        if self.known.runs > REMEMBERED.runs || self.known.datagrams > REMEMBERED.datagrams {
            self.scale(0.5);
        }
    }

    /// Forgets the latest rates, because the path no longer carries them.
    pub(super) fn forget_rates(&mut self) {
        self.rounds.clear();
    }

    /// Gives the next rounds more weight.
    pub(super) fn age(&mut self) {
        if self.known.runs > RUNS_MIN {
            self.scale(0.75);
        }
    }

    /// Whether any loss is tolerated.
    pub(super) fn exists(&self) -> bool {
        self.known.runs >= 1.0
    }

    /// Whether these losses are within three standard deviations of the random loss, with a margin
    /// for its uncertainty.
    pub(super) fn explains(&self, tally: Tally) -> bool {
        let expected =
            tally.datagrams.max(DATAGRAMS_MIN) * self.known.runs / self.known.datagrams.max(1.0);
        self.exists() && tally.runs <= 1.5 * expected + 3.0 * expected.sqrt()
    }

    fn scale(&mut self, factor: f64) {
        self.known = Tally {
            datagrams: self.known.datagrams * factor,
            runs: self.known.runs * factor,
        };
    }
}
