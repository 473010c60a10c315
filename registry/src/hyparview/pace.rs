//! Intervals of our own attempts.

use crate::limits::{
    MIX_CANDIDATE_TIMEOUT, MIX_INTERVAL, MIX_INTERVAL_FACTOR, MIX_INTERVAL_MIN, PROMOTION_PAUSE,
    PROMOTION_PAUSE_FEW, PROMOTION_PAUSE_MAX, START_DELAY,
};
use std::time::{Duration, Instant};
use wire::SplitMix64;

/// The schedule of searches for new neighbours.
#[derive(Debug)]
pub(super) struct Search {
    next: Instant,
    pause: Duration,
}

impl Search {
    pub(super) fn new(now: Instant) -> Self {
        Self { next: now + START_DELAY, pause: PROMOTION_PAUSE }
    }

    pub(super) fn next(&self) -> Instant {
        self.next
    }

    /// There is a new reason to search: do it at once.
    pub(super) fn hasten(&mut self, now: Instant) {
        self.next = self.next.min(now);
        self.pause = PROMOTION_PAUSE;
    }

    /// There is a reason to search, but no hurry.
    pub(super) fn take_time(&mut self, random: &mut SplitMix64, now: Instant) {
        self.pause = PROMOTION_PAUSE_MAX;
        self.next = self.next.max(now + random.jitter(self.pause));
    }

    /// No neighbour was found. Several rejections at the same time count as one.
    pub(super) fn slow_down(&mut self, has_few: bool, random: &mut SplitMix64, now: Instant) {
        if self.next <= now {
            self.next = now + random.jitter(self.pause);
            let longest = if has_few { PROMOTION_PAUSE_FEW } else { PROMOTION_PAUSE_MAX };
            self.pause = (self.pause * 2).min(longest);
        }
    }
}

/// The schedule of attempts outside the current neighbours, which merge separate groups. The candidate is a member that
/// the caller supplies, or else one from the passive view.
#[derive(Debug)]
pub(super) struct Mixing {
    next: Instant,
    interval: Duration,
    /// Whether we are waiting for the caller to supply a member.
    is_recalling: bool,
}

/// The next action.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mix {
    NeedPeers,
    Passive,
}

impl Mixing {
    pub(super) fn new(random: &mut SplitMix64, now: Instant) -> Self {
        let interval = MIX_INTERVAL_MIN;
        Self { next: now + random.jitter(interval), interval, is_recalling: false }
    }

    pub(super) fn next(&self) -> Instant {
        self.next
    }

    pub(super) fn due(&mut self, random: &mut SplitMix64, now: Instant) -> Option<Mix> {
        if self.next > now {
            return None;
        }
        if self.take(random, now) {
            return Some(Mix::Passive);
        }
        self.is_recalling = true;
        self.next = now + MIX_CANDIDATE_TIMEOUT;
        Some(Mix::NeedPeers)
    }

    /// A candidate is available. Returns whether it should be asked now.
    pub(super) fn take(&mut self, random: &mut SplitMix64, now: Instant) -> bool {
        let is_time = std::mem::take(&mut self.is_recalling);
        if is_time {
            self.interval = (self.interval * MIX_INTERVAL_FACTOR).min(MIX_INTERVAL);
            self.next = now + random.jitter(self.interval);
        }
        is_time
    }
}
