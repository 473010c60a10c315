//! Tells random loss from congestion.
//!
//! A loss is random for sure if its neighbours have met no queue, and no policer can have dropped
//! it ([`Policer`]). Such datagrams give the rate of random loss. Congestion is any loss that this
//! rate does not explain. On a clean path, that is every loss. A run of consecutive losses counts
//! as one.
//!
//! [`Policer`]: super::policer::Policer

use crate::limits::SEGMENT;
use std::ops::{Add, AddAssign};

/// The estimate rests on at most about this many runs and datagrams, so that it follows a change.
const REMEMBERED: Tally = Tally {
    datagrams: 20_000.0,
    runs: 32.0,
};
/// The recent loss rests on at most this many datagrams. It counts from one run among them.
const RECENT_DATAGRAMS_MAX: f64 = 256.0;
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

impl Tally {
    fn scaled(self, factor: f64) -> Self {
        Self {
            datagrams: self.datagrams * factor,
            runs: self.runs * factor,
        }
    }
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

/// The random loss of a path.
#[derive(Debug, Default)]
pub(super) struct RandomLoss {
    known: Tally,
    /// The same with a short memory.
    recent: Tally,
}

impl RandomLoss {
    /// Adds datagrams whose losses were random.
    pub(super) fn add(&mut self, tally: Tally) {
        self.known += tally;
        self.recent += tally;
        while self.recent.datagrams > RECENT_DATAGRAMS_MAX {
            self.recent = self.recent.scaled(0.5);
        }
        if self.known.runs > REMEMBERED.runs || self.known.datagrams > REMEMBERED.datagrams {
            self.known = self.known.scaled(0.5);
        }
    }

    /// Gives the next rounds more weight.
    pub(super) fn age(&mut self) {
        if self.known.runs > RUNS_MIN {
            self.known = self.known.scaled(0.75);
        }
    }

    /// Whether any loss is tolerated.
    pub(super) fn exists(&self) -> bool {
        self.known.runs >= 1.0
    }

    /// The mean window of a TCP that takes these losses for congestion, in bytes (Mathis et al.,
    /// "The macroscopic behavior of the TCP congestion avoidance algorithm", 1997).
    pub(super) fn reno_window(&self) -> f64 {
        SEGMENT as f64 * (1.5 * self.known.datagrams / self.known.runs.max(1.0)).sqrt()
    }

    /// Whether these losses are within three standard deviations of the random loss, with a margin
    /// for its uncertainty.
    pub(super) fn explains(&self, tally: Tally) -> bool {
        let expected =
            tally.datagrams.max(DATAGRAMS_MIN) * self.known.runs / self.known.datagrams.max(1.0);
        self.exists() && tally.runs <= 1.5 * expected + 3.0 * expected.sqrt()
    }

    /// Whether some of the last few hundred datagrams were lost at random; `None` while there were
    /// too few to tell.
    pub(super) fn is_recent(&self) -> Option<bool> {
        let is_lossy = self.recent.runs >= 1.0;
        let is_known = is_lossy || self.recent.datagrams >= RECENT_DATAGRAMS_MAX / 2.0;
        is_known.then_some(is_lossy)
    }
}
