//! Schedules hole punching attempts to one peer: the strategy of the next attempt, its time, and
//! the results so far.
//!
//! It starts with the strategy that the NAT profiles suggest and escalates when that fails. It does
//! not run attempts and knows nothing about packets. The caller decides whether a hard attempt is
//! worth its cost.

use crate::limits::{
    ANSWER_PAUSE, ANSWER_SLACK, EASY_PAUSE, EASY_PAUSE_IN_USE, EASY_PAUSES, HARD_PAUSES,
    HISTORY_MAX,
};
use crate::punch::{EscalationLevel, PunchResult, Side, Strategy, strategy_on};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wire::{Dependence, NatProfile};

/// The next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// The current level. The punch request names it, so that the peer uses the same one.
    pub level: EscalationLevel,
    /// The strategy of that level for these two sides.
    pub strategy: Strategy,
}

/// A completed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempt {
    pub level: EscalationLevel,
    pub strategy: Strategy,
    /// When it began.
    pub begun: Instant,
    /// How long it took.
    pub lasted: Duration,
    /// Number of probes sent.
    pub probes: u32,
    pub result: PunchResult,
}

/// The attempts to punch to one peer.
#[derive(Debug, Default)]
pub struct Escalation {
    known: Option<Baseline>,
    /// The sides at the latest call of [`Escalation::handle_records`].
    announced: Option<Baseline>,
    level: Option<EscalationLevel>,
    hard_failures: usize,
    /// Failed easy attempts for which there was no higher level to try.
    easy_failures: usize,
    next_easy: Option<Instant>,
    next_hard: Option<Instant>,
    last_easy: Option<Instant>,
    last_hard: Option<Instant>,
    history: VecDeque<Attempt>,
}

/// Both sides as they were when the escalation started.
#[derive(Debug, PartialEq, Eq)]
struct Baseline {
    ours: Fingerprint,
    theirs: Fingerprint,
    strategies: [Strategy; 4],
}

impl Baseline {
    fn new(ours: &Side, theirs: &Side) -> Self {
        Self {
            ours: Fingerprint::new(ours),
            theirs: Fingerprint::new(theirs),
            strategies: EscalationLevel::ALL.map(|level| strategy_on(level, ours, theirs)),
        }
    }
}

/// The properties of a side whose change restarts the escalation.
#[derive(Debug, PartialEq, Eq)]
struct Fingerprint {
    profile: NatProfile,
    addresses: Vec<SocketAddr>,
}

impl Fingerprint {
    fn new(side: &Side) -> Self {
        // Behind a NAT that assigns a port per destination, the port changes all the time and means
        // nothing.
        let has_stable_port = matches!(
            side.profile.mapping,
            Dependence::Unknown | Dependence::EndpointIndependent
        );
        let address = |candidate: &wire::Candidate| {
            let address = candidate.socket_address();
            if has_stable_port {
                address
            } else {
                SocketAddr::new(address.ip(), 0)
            }
        };

        let mut addresses: Vec<_> = side
            .public
            .iter()
            .chain(&side.candidates)
            .map(address)
            .collect();
        addresses.sort_unstable();
        addresses.dedup();

        Self {
            profile: side.profile,
            addresses,
        }
    }
}

impl Escalation {
    /// Updates both sides. If either has changed, the escalation restarts.
    pub fn handle_sides(&mut self, ours: &Side, theirs: &Side, now: Instant) {
        let known = Baseline::new(ours, theirs);
        if self.known.as_ref() != Some(&known) {
            self.known = Some(known);
            self.restart(now);
        }
    }

    /// Like [`Escalation::handle_sides`], with the peer's side as its records describe it. Its
    /// requests may say more, so a difference from those is no change.
    pub fn handle_records(&mut self, ours: &Side, theirs: &Side, now: Instant) {
        let announced = Some(Baseline::new(ours, theirs));
        if self.announced != announced {
            self.announced = announced;
            self.handle_sides(ours, theirs, now);
        }
    }

    /// Packets to this peer are being relayed, so the next search for a direct path starts sooner.
    pub fn handle_use(&mut self) {
        let soon = self.last_easy.map(|last| last + EASY_PAUSE_IN_USE);
        self.next_easy = self
            .next_easy
            .map(|next| soon.map_or(next, |soon| next.min(soon)));
    }

    /// The next attempt; `None` if the sides are unknown or cannot meet.
    #[must_use]
    pub fn step(&self) -> Option<Step> {
        let level = self.level?;
        Some(Step {
            level,
            strategy: self.strategy(level)?,
        })
    }

    /// Whether the next attempt is a hard one. A node runs only one hard attempt at a time.
    #[must_use]
    pub fn is_hard(&self) -> bool {
        self.step().is_some_and(|step| step.strategy.is_hard())
    }

    /// When the next attempt may start; `None` if there is none.
    #[must_use]
    pub fn next_try(&self) -> Option<Instant> {
        let step = self.step()?;
        if step.strategy.is_hard() {
            self.next_hard
        } else {
            self.next_easy
        }
    }

    /// The strategy for an attempt that the peer requests; `None` if it requests too often or the
    /// sides cannot meet.
    #[must_use]
    pub fn answer(&self, level: EscalationLevel, now: Instant) -> Option<Strategy> {
        let strategy = self.strategy(level)?;
        if matches!(strategy, Strategy::Hopeless(_)) {
            return None;
        }
        let due = if strategy.is_hard() {
            self.next_hard
                .and_then(|next| next.checked_sub(ANSWER_SLACK))
        } else {
            self.last_easy.map(|last| last + ANSWER_PAUSE)
        };
        due.is_none_or(|due| now >= due).then_some(strategy)
    }

    /// Records the end of an attempt, whether we or the peer requested it.
    pub fn handle_over(&mut self, attempt: Attempt, now: Instant) {
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back(attempt);
        let is_hard = attempt.strategy.is_hard();
        if is_hard {
            self.last_hard = Some(now);
        } else {
            self.last_easy = Some(now);
        }
        match attempt.result {
            PunchResult::Won { .. } => self.handle_won(attempt, now),
            PunchResult::Failed => self.handle_failed(attempt, is_hard, now),
        }
    }

    /// The most recent attempts, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Attempt> {
        self.history.iter()
    }

    /// Keeps the successful level for the next time the path is lost.
    fn handle_won(&mut self, attempt: Attempt, now: Instant) {
        self.hard_failures = 0;
        self.easy_failures = 0;
        self.next_easy = Some(now + EASY_PAUSE);
        self.next_hard = Some(self.last_hard.map_or(now, |last| last + HARD_PAUSES[0]));
        if self.strategy(attempt.level) == Some(attempt.strategy) {
            self.level = Some(attempt.level);
        }
    }

    fn handle_failed(&mut self, attempt: Attempt, is_hard: bool, now: Instant) {
        if is_hard {
            let pause = HARD_PAUSES[self.hard_failures.min(HARD_PAUSES.len() - 1)];
            self.hard_failures += 1;
            self.next_hard = Some(now + pause);
        }

        // A failed attempt that the peer requested on another level does not affect our level.
        if self
            .step()
            .is_none_or(|step| step.strategy != attempt.strategy)
        {
            return;
        }

        let higher = self.higher(attempt);
        if !is_hard {
            let last = EASY_PAUSES[self.easy_failures.min(EASY_PAUSES.len() - 1)];
            self.easy_failures += usize::from(higher.is_none());
            self.next_easy = Some(now + if higher.is_some() { EASY_PAUSE } else { last });
        }

        if let Some(level) = higher {
            self.level = Some(level);
            self.next_hard = self.next_hard.max(Some(now + EASY_PAUSE));
        }
    }

    /// The next higher level with a different strategy.
    fn higher(&self, attempt: Attempt) -> Option<EscalationLevel> {
        let is_other =
            |strategy| strategy != attempt.strategy && !matches!(strategy, Strategy::Hopeless(_));
        let is_higher = |level: &EscalationLevel| {
            Some(*level) > self.level && self.strategy(*level).is_some_and(is_other)
        };
        EscalationLevel::ALL.into_iter().find(is_higher)
    }

    fn strategy(&self, level: EscalationLevel) -> Option<Strategy> {
        self.known
            .as_ref()
            .map(|known| known.strategies[usize::from(level.number())])
    }

    /// Restarts at the first usable level. The pause after the last attempt still applies, because
    /// the addresses of a side may change continuously.
    pub fn restart(&mut self, now: Instant) {
        let is_viable = |level: &EscalationLevel| {
            !matches!(self.strategy(*level), None | Some(Strategy::Hopeless(_)))
        };
        self.level = EscalationLevel::ALL.into_iter().find(is_viable);
        self.hard_failures = 0;
        self.easy_failures = 0;
        self.next_easy = Some(
            self.last_easy
                .map_or(now, |last| now.max(last + EASY_PAUSE)),
        );
        self.next_hard = Some(
            self.last_hard
                .map_or(now, |last| now.max(last + HARD_PAUSES[0])),
        );
    }
}

#[cfg(test)]
mod tests;
