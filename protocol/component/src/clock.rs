//! A node's clocks: monotonic time for all timers, and the wall clock for dates in leases and
//! DHT keys.
//!
//! The wall clock decides only what has expired. It **must never** decide whether a policy or a
//! revocation applies, or whether an invited member gets a session. Invites and certificates expire
//! by the system clock, which no peer can influence.
//!
//! A lease is dated by one node and checked by another, so nodes need the same time more than the
//! right one. Each handshake contains the sender's system clock, and a node whose own clock is
//! outvoted uses that of its peers: the *network time*. The system clock itself is never set.
//!
//! In names, `system_s` is the system clock, and `network_s` the network time. `unix_s` is a date
//! from any clock.

use crate::limits::{CLOCK_SKEW_S, CLOCK_STEP_S, CLOCK_VOTERS_MAX};
use std::cmp::Reverse;
use std::time::Instant;
use wire::Claims;

/// The time that a wall clock showed.
#[derive(Debug, Clone, Copy)]
pub struct ClockReading {
    /// Seconds since 1970.
    pub unix_s: u64,
    /// When we read or received it.
    pub at: Instant,
}

impl ClockReading {
    /// The time that this clock shows now, unless it was set.
    pub(crate) fn extrapolate(self, now: Instant) -> u64 {
        self.unix_s
            .saturating_add(now.saturating_duration_since(self.at).as_secs())
    }
}
/// The wall clock. All times are in seconds since 1970.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    system: ClockReading,
    /// How far the network time is ahead of the system clock. Zero unless that is outvoted.
    correction_s: i64,
}

impl Clock {
    /// `system_s` is the system clock at `now`.
    #[must_use]
    pub fn new(system_s: u64, now: Instant) -> Self {
        Self {
            system: ClockReading {
                unix_s: system_s,
                at: now,
            },
            correction_s: 0,
        }
    }

    /// The network time.
    #[must_use]
    pub fn network_s(&self, now: Instant) -> u64 {
        self.system_s(now).saturating_add_signed(self.correction_s)
    }

    /// The system clock when it was last read, for dates that may be some seconds late.
    #[must_use]
    pub fn last_set_s(&self) -> u64 {
        self.system.unix_s
    }

    /// This machine's own clock, which no peer can influence.
    #[must_use]
    pub fn system_s(&self, now: Instant) -> u64 {
        self.system.extrapolate(now)
    }

    /// How far another clock is ahead of the system clock, in seconds.
    #[must_use]
    pub fn ahead_s(&self, reading: ClockReading, now: Instant) -> Option<i64> {
        let unix_s = reading.extrapolate(now);
        unix_s.checked_signed_diff(self.system_s(now))
    }

    /// Whether a clock that is this far ahead of the system clock agrees with the network time.
    #[must_use]
    pub fn agrees_with(&self, ahead_s: i64) -> bool {
        agree(ahead_s, self.correction_s)
    }

    /// Notes the system clock. Returns whether it was set, or the machine has slept. Our readings
    /// of other clocks are then as outdated as their readings of ours.
    pub fn handle_system_clock(&mut self, system_s: u64, now: Instant) -> bool {
        let is_step = system_s.abs_diff(self.system_s(now)) > CLOCK_STEP_S;
        self.system = ClockReading {
            unix_s: system_s,
            at: now,
        };
        if is_step {
            self.correction_s = 0;
        }
        is_step
    }

    /// Determines the network time from the voters, each with how far its clock is ahead of the
    /// system clock. Returns whether it has jumped.
    pub fn handle_votes(&mut self, voters: &[(&Claims, i64)], now: Instant) -> bool {
        let vote = |&(claims, ahead_s): &(&Claims, i64)| {
            let unix_s = self.system_s(now).saturating_add_signed(ahead_s);
            // A clock that is earlier than its node's own credential must be wrong. It loses a tie.
            let is_plausible = unix_s.saturating_add(CLOCK_SKEW_S) >= claims.not_before_s;
            Vote {
                ahead_s,
                is_plausible,
                precedence: claims.precedence(),
            }
        };

        let correction_s = correction_s(voters.iter().map(vote).collect());
        let before_s = std::mem::replace(&mut self.correction_s, correction_s);
        before_s.abs_diff(correction_s) > CLOCK_STEP_S
    }
}

/// One node's opinion of the time.
struct Vote {
    /// How far its clock is ahead of our system clock.
    ahead_s: i64,
    /// False if its clock is earlier than its own credential.
    is_plausible: bool,
    /// See [`Claims::precedence`]: the lowest belongs to the oldest admin.
    precedence: u64,
}

/// The offset of the clock that most nodes agree with; zero if ours is among them. In a tie, a
/// plausible clock wins, and then that of the senior node, so that two nodes choose the same one.
fn correction_s(mut votes: Vec<Vote>) -> i64 {
    votes.sort_by_key(|vote| vote.precedence);
    votes.truncate(CLOCK_VOTERS_MAX);
    let support = |vote: &Vote| {
        votes
            .iter()
            .filter(|other| agree(vote.ahead_s, other.ahead_s))
            .count()
    };
    let winner = votes
        .iter()
        .max_by_key(|vote| (support(vote), vote.is_plausible, Reverse(vote.precedence)));
    winner
        .map(|vote| vote.ahead_s)
        .filter(|ahead_s| !agree(*ahead_s, 0))
        .unwrap_or(0)
}

fn agree(first_s: i64, second_s: i64) -> bool {
    first_s.abs_diff(second_s) <= CLOCK_SKEW_S
}
