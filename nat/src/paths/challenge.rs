//! Challenges: when the peer sends from another address, both paths are probed to find out whether
//! it has moved.

use super::{Paths, WaitReason};
use crate::limits::{
    CHALLENGE_INTERVAL, CHALLENGE_RETRY, CHALLENGE_TIME, CHALLENGERS_MAX, FAILED_CHALLENGER_PAUSE,
    LOSSY_CHALLENGE_PROBES,
};
use crate::remote::Remote;
use std::time::{Duration, Instant};

/// Another address from which the peer has sent, and the result of probing it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Challenge {
    pub(super) remote: Remote,
    pub(super) since: Instant,
    /// When both paths were last probed.
    pub(super) probed: Instant,
    pub(super) outcome: ChallengeOutcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChallengeOutcome {
    /// Neither path has answered.
    Open,
    /// The challenger has answered, with this round trip.
    Answered(Duration),
    /// The primary path has answered and stays primary.
    Withstood,
}

impl Paths {
    /// An authenticated datagram arrived on this path.
    pub fn handle_datagram(&mut self, remote: Remote, now: Instant) {
        self.record_incoming_path(remote);

        // The peer's choice of another path says nothing against the primary one.
        let is_better = self.is_outranked_by(remote);
        let is_expected =
            (self.is_expected(remote) || self.is_stall_fallback(remote)) && !self.is_overdue();
        let needs_no_challenge = !is_better && (is_expected || self.outranks_despite_loss(remote));
        if self.primary() == Some(remote) || needs_no_challenge {
            return;
        }

        // If both sides use paths of different rank, one side has not found the better path yet, or
        // has lost it. Probes will show which.
        let differs = self
            .primary
            .is_some_and(|primary| primary.remote.rank() != remote.rank());
        if !differs && !self.is_overdue() && self.has_lost_challenge(remote, now) {
            return;
        }

        if let Some(challenge) = &mut self.challenge
            && (challenge.remote, challenge.outcome) == (remote, ChallengeOutcome::Open)
            && now < challenge.since + CHALLENGE_INTERVAL
        {
            if now >= challenge.probed + CHALLENGE_RETRY {
                challenge.probed = now;
                self.queue
                    .extend(self.primary().into_iter().chain([remote]));
            }
            return;
        }

        self.challengers
            .retain(|(_, since)| now.saturating_duration_since(*since) < CHALLENGE_INTERVAL);
        let is_recent = self
            .challengers
            .iter()
            .any(|(challenger, _)| *challenger == remote);
        if is_recent || self.challengers.len() >= CHALLENGERS_MAX {
            return;
        }

        self.challengers.push((remote, now));
        self.challenge = Some(Challenge {
            remote,
            since: now,
            probed: now,
            outcome: ChallengeOutcome::Open,
        });
        // Another path of the same kind is usually on the same link, and must not win by chance.
        let is_lossy = self.primary.is_some_and(|it| it.quality.is_lossy());
        let probes = if is_lossy && !differs {
            LOSSY_CHALLENGE_PROBES
        } else {
            1
        };
        let defence = std::iter::repeat_n(self.primary(), probes).flatten();
        self.queue.extend(defence.chain([remote]));
    }

    fn has_lost_challenge(&self, remote: Remote, now: Instant) -> bool {
        let is_recent =
            |since: Instant| now.saturating_duration_since(since) < FAILED_CHALLENGER_PAUSE;
        self.failed_challengers
            .iter()
            .any(|(challenger, since)| *challenger == remote && is_recent(*since))
    }

    fn record_lost_challenge(&mut self, remote: Remote, now: Instant) {
        self.failed_challengers
            .retain(|(challenger, _)| *challenger != remote);
        self.failed_challengers.truncate(CHALLENGERS_MAX - 1);
        self.failed_challengers.push_front((remote, now));
    }

    /// The primary path or another one has answered a probe with this round trip.
    pub(super) fn note_answer(
        &mut self,
        remote: Remote,
        is_primary: bool,
        round_trip: Duration,
        now: Instant,
    ) {
        let Some(challenge) = self
            .challenge
            .as_mut()
            .filter(|challenge| challenge.outcome != ChallengeOutcome::Withstood)
        else {
            return;
        };
        if is_primary {
            challenge.outcome = ChallengeOutcome::Withstood;
            let challenger = challenge.remote;
            self.record_lost_challenge(challenger, now);
        } else if challenge.remote == remote {
            challenge.outcome = ChallengeOutcome::Answered(round_trip);
        }
    }

    /// Ends a challenge that the challenger has won, and returns the new primary path.
    pub(super) fn finish_challenge(&mut self, now: Instant) -> Option<Remote> {
        let challenge = self.challenge?;
        let ChallengeOutcome::Answered(round_trip) = challenge.outcome else {
            return None;
        };
        if now < self.challenge_end(&challenge) || self.primary() == Some(challenge.remote) {
            return None;
        }

        self.challenge = None;
        // The peer may be avoiding a lossy path. Unless we count this loss, we would return to that
        // path for ever. An overdue answer is counted already, and one on a very long path may
        // still arrive.
        if !self.is_overdue()
            && self.outranks(challenge.remote)
            && let Some(primary) = &mut self.primary
            && primary
                .round_trip
                .is_some_and(|usual| usual < CHALLENGE_TIME)
        {
            primary.quality.note(false);
        }

        self.promote(challenge.remote, Some(round_trip), now);
        if let Some(primary) = &mut self.primary {
            primary.quality.note_round_trip(round_trip);
        }
        Some(challenge.remote)
    }

    fn challenge_end(&self, challenge: &Challenge) -> Instant {
        challenge.since
            + self
                .primary
                .map_or(CHALLENGE_TIME, |primary| primary.challenge_time())
    }

    /// The given deadline, or the end of a challenge if that is earlier.
    pub(super) fn before_challenge_ends(
        &self,
        next: Instant,
        reason: WaitReason,
    ) -> (Instant, WaitReason) {
        let is_open = |challenge: &Challenge| {
            matches!(challenge.outcome, ChallengeOutcome::Answered(_))
                && self.primary() != Some(challenge.remote)
        };
        match self
            .challenge
            .filter(is_open)
            .map(|challenge| self.challenge_end(&challenge))
        {
            Some(end) if end < next => (end, WaitReason::Challenge),
            Some(_) | None => (next, reason),
        }
    }
}
