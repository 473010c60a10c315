//! Timers: repeated requests, searches, sample exchanges and mixing.

use super::links::Purpose;
use super::{HyParView, HyParViewOutput};
use crate::limits::{
    ACTIVE_ENOUGH, ACTIVE_MAX, ANSWER_TIMEOUT, ANSWER_TRIES, ATTEMPTS_MAX, FIRST_MIX_DELAY,
    MIX_CANDIDATE_TIMEOUT, MIX_INTERVAL, PROMOTION_PAUSE, PROMOTION_PAUSE_FEW, PROMOTION_PAUSE_MAX,
    START_DELAY,
};
use std::time::{Duration, Instant};
use wire::{NodeId, SplitMix64, ViewMessage};

impl HyParView {
    /// Returns the next action. [`HyParViewOutput::Wait`] means that there is nothing else to do.
    pub fn poll_output(&mut self, now: Instant) -> HyParViewOutput {
        if self.outputs.is_empty() {
            self.run_timers(now);
        }
        self.outputs
            .pop_front()
            .unwrap_or_else(|| HyParViewOutput::Wait(self.deadline()))
    }

    fn run_timers(&mut self, now: Instant) {
        // Repeat the unanswered requests to nodes that are not neighbours yet.
        let due = self
            .attempts
            .iter_mut()
            .filter(|(_, attempt)| attempt.retry.deadline <= now);
        let requests = due
            .map(|(node, attempt)| (*node, attempt.retry.repeat(attempt.request.clone(), now)))
            .collect();
        self.send_or_give_up(requests, now);

        // Between neighbours, the same request asks whether the link still exists.
        let due = self
            .active
            .iter_mut()
            .filter(|(_, link)| link.retry.deadline <= now);
        let confirmation = || {
            Some(ViewMessage::Neighbour {
                is_high_priority: false,
            })
        };
        let requests = due
            .map(|(node, link)| (*node, link.retry.repeat(confirmation(), now)))
            .collect();
        self.send_or_give_up(requests, now);

        if self.search.next <= now {
            self.promote(now);
        }
        if self.shuffles.next <= now {
            self.shuffle(now);
        }
        if !self.active.is_empty() && self.mixing.next <= now {
            self.mix(now);
        }
    }

    fn send_or_give_up(&mut self, requests: Vec<(NodeId, Option<ViewMessage>)>, now: Instant) {
        for (node, request) in requests {
            match request {
                Some(request) => self.send(node, request),
                None => self.handle_unreachable(&node, now),
            }
        }
    }

    fn mix(&mut self, now: Instant) {
        if !self.mixing.take(&mut self.random, now) {
            self.mixing.awaits_candidate = true;
            self.mixing.next = now + MIX_CANDIDATE_TIMEOUT;
            self.outputs.push_back(HyParViewOutput::NeedPeers);
        } else if let Some(node) = self.candidate() {
            self.start_attempt(node, Purpose::Mix, now);
        }
    }

    /// Starts as many attempts as there is room for.
    fn promote(&mut self, now: Instant) {
        for _ in 0..ACTIVE_MAX {
            if self.wants_more()
                && let Some(node) = self.candidate()
            {
                self.start_attempt(node, Purpose::Promotion, now);
            }
        }
        if self.needs_peers() {
            // Try again at growing intervals, in case other nodes or our own connection have
            // recovered.
            self.search.back_off(false, &mut self.random, now);
            self.outputs.push_back(HyParViewOutput::NeedPeers);
            for entry in std::mem::take(&mut self.lost) {
                self.passive.insert(entry, &[], &mut self.random);
            }
        }
    }

    fn candidate(&mut self) -> Option<NodeId> {
        self.passive
            .candidate(|node| self.attempts.contains_key(node), &mut self.random)
    }

    fn wants_more(&self) -> bool {
        let promotions = self
            .attempts
            .values()
            .filter(|attempt| attempt.purpose == Purpose::Promotion);
        self.active.len() + promotions.count() < ACTIVE_MAX && self.attempts.len() < ATTEMPTS_MAX
    }

    /// Whether there are few neighbours, no candidates, and no pending attempts.
    pub(super) fn needs_peers(&self) -> bool {
        self.active.len() < ACTIVE_ENOUGH
            && self.attempts.is_empty()
            && self.passive.entries.is_empty()
    }

    fn deadline(&self) -> Instant {
        let has_candidate = self
            .passive
            .entries
            .iter()
            .any(|entry| !self.attempts.contains_key(&entry.node));
        let search = self.wants_more() && (has_candidate || self.needs_peers());
        let search = search.then_some(self.search.next);
        let mix = (!self.active.is_empty()).then_some(self.mixing.next);
        let attempts = self.attempts.values().map(|attempt| attempt.retry.deadline);
        let links = self.active.values().map(|link| link.retry.deadline);
        attempts
            .chain(links)
            .chain(search)
            .chain(mix)
            .fold(self.shuffles.next, Instant::min)
    }
}

/// The schedule of a request that is repeated until it is answered.
#[derive(Debug)]
pub(super) struct Retry {
    /// Number of unanswered requests.
    pub(super) sent: u32,
    /// When to send the next request, or to give up.
    pub(super) deadline: Instant,
}

impl Retry {
    /// Counts a request and returns it, unless it was sent too often.
    fn repeat(&mut self, request: Option<ViewMessage>, now: Instant) -> Option<ViewMessage> {
        self.sent += 1;
        self.deadline = now + ANSWER_TIMEOUT;
        if self.sent > ANSWER_TRIES {
            return None;
        }
        request
    }
}

/// The schedule of searches for new neighbours.
#[derive(Debug)]
pub(super) struct Search {
    next: Instant,
    pause: Duration,
}

impl Search {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next: now + START_DELAY,
            pause: PROMOTION_PAUSE,
        }
    }

    /// There is a new reason to search: do it at once.
    pub(super) fn reset(&mut self, now: Instant) {
        self.next = self.next.min(now);
        self.pause = PROMOTION_PAUSE;
    }

    pub(super) fn wait_until(&mut self, at: Instant) {
        self.next = self.next.max(at);
    }

    /// There is a reason to search, but no hurry.
    pub(super) fn postpone(&mut self, random: &mut SplitMix64, now: Instant) {
        self.pause = PROMOTION_PAUSE_MAX;
        self.next = self.next.max(now + random.jitter(self.pause));
    }

    /// No neighbour was found. Several rejections at the same time count as one.
    pub(super) fn back_off(&mut self, has_few: bool, random: &mut SplitMix64, now: Instant) {
        if self.next <= now {
            self.next = now + random.jitter(self.pause);
            let longest = if has_few {
                PROMOTION_PAUSE_FEW
            } else {
                PROMOTION_PAUSE_MAX
            };
            self.pause = (self.pause * 2).min(longest);
        }
    }
}

/// The schedule of attempts outside the current neighbours, which merge separate groups. The
/// candidate is a member that the caller supplies, or else one from the passive view.
#[derive(Debug)]
pub(super) struct MixTimer {
    next: Instant,
    /// Whether we are waiting for the caller to supply a member.
    awaits_candidate: bool,
}

impl MixTimer {
    pub(super) fn new(random: &mut SplitMix64, now: Instant) -> Self {
        Self {
            next: now + random.jitter(FIRST_MIX_DELAY),
            awaits_candidate: false,
        }
    }

    /// A candidate is available. Returns whether it should be asked now.
    pub(super) fn take(&mut self, random: &mut SplitMix64, now: Instant) -> bool {
        let is_time = std::mem::take(&mut self.awaits_candidate);
        if is_time {
            // An attempt causes several new sessions. With less variation, nodes that started
            // together would all make theirs in the same minutes, and none in between.
            let longest_s = 2 * MIX_INTERVAL.as_secs() as usize;
            self.next = now + Duration::from_secs(random.below(longest_s) as u64);
        }
        is_time
    }
}
