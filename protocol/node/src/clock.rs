//! The Node's clocks: monotonic time for all timers, and the wall clock for dates in leases and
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

use super::Node;
use crate::limits::{CLOCK_ERROR_S_MAX, CLOCK_READING_LIFE, CLOCK_STEP_S, CLOCK_VOTERS_MAX};
use component::ClockReading;
use overlay::Peer;
use std::cmp::Reverse;
use std::time::Instant;
use wire::credential::CLOCK_SKEW_S;
use wire::{Claims, NodeId};

/// The commands and inputs for the wall clock, from [`Node::clock_mut`].
pub struct ClockCommands<'a> {
    pub(super) node: &'a mut Node,
}

/// The queries for the wall clock, from [`Node::clock`].
#[derive(Clone, Copy)]
pub struct ClockQueries<'a> {
    pub(super) node: &'a Node,
}

/// The wall clock. All times are in seconds since 1970.
pub(super) struct Clock {
    system: ClockReading,
    /// How far the network time is ahead of the system clock. Zero unless that is outvoted.
    correction_s: i64,
}

impl Clock {
    /// `system_s` is the system clock at `now`.
    pub(super) fn new(system_s: u64, now: Instant) -> Self {
        Self {
            system: ClockReading {
                unix_s: system_s,
                at: now,
            },
            correction_s: 0,
        }
    }

    /// The network time.
    pub(super) fn network_s(&self, now: Instant) -> u64 {
        self.system_s(now).saturating_add_signed(self.correction_s)
    }

    /// The system clock when it was last read, for dates that may be some seconds late.
    pub(super) fn last_set_s(&self) -> u64 {
        self.system.unix_s
    }

    /// This machine's own clock, which no peer can influence.
    pub(super) fn system_s(&self, now: Instant) -> u64 {
        self.system.extrapolate(now)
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

impl Node {
    /// The network time, in seconds since 1970.
    pub(super) fn network_s(&self, now: Instant) -> u64 {
        self.clock.network_s(now)
    }
}

impl ClockCommands<'_> {
    /// Notes the system clock, in seconds since 1970. Sessions and timers use monotonic time, so it
    /// does not affect them.
    pub fn handle_wall_clock(&mut self, system_s: u64, now: Instant) {
        let is_step = system_s.abs_diff(self.node.clock.system_s(now)) > CLOCK_STEP_S;
        self.node.clock.system = ClockReading {
            unix_s: system_s,
            at: now,
        };
        if is_step {
            // The clock was set, or the machine has slept. Our readings of other clocks are then as
            // outdated as their readings of ours.
            self.node.clock.correction_s = 0;
            self.node.transport.peers.compare_clocks_again(now);
            self.node.naming.renew_services(now);
        }
    }

    /// Votes again if a handshake has shown that a peer disagrees with the network time.
    pub(super) fn handle_clock_reading(&mut self, node: &NodeId, now: Instant) {
        let ahead_s = self
            .node
            .transport
            .peers
            .get(node)
            .and_then(|peer| self.node.clock().clock_ahead_s(peer, now));
        if ahead_s.is_some_and(|ahead_s| !agree(ahead_s, self.node.clock.correction_s)) {
            self.review_clock(now);
        }
    }

    /// Determines the network time.
    pub(super) fn review_clock(&mut self, now: Instant) {
        let correction_s = correction_s(self.node.clock().votes(now));
        let before_s = std::mem::replace(&mut self.node.clock.correction_s, correction_s);
        if before_s.abs_diff(correction_s) > CLOCK_STEP_S {
            // Other nodes have dropped the leases that we signed with the wrong date.
            self.node.naming.renew_services(now);
        }
    }
}

impl ClockQueries<'_> {
    /// How far a peer's clock is ahead of our system clock, in seconds, by its latest reading.
    pub(super) fn clock_ahead_s(self, peer: &Peer, now: Instant) -> Option<i64> {
        peer.clock?
            .extrapolate(now)
            .checked_signed_diff(self.node.clock.system_s(now))
    }

    /// Our own vote, and those of the peers with a recent handshake. Anyone can become a public
    /// member, so those count only for another public member that has no invited peer.
    fn votes(self, now: Instant) -> Vec<Vote> {
        let members = self.node.members();
        let vote = |claims: &Claims, ahead_s: i64| {
            let unix_s = self.node.clock.system_s(now).saturating_add_signed(ahead_s);
            // A clock that is earlier than its node's own credential must be wrong. It loses a tie.
            let is_plausible = unix_s.saturating_add(CLOCK_SKEW_S) >= claims.not_before_s;
            Vote {
                ahead_s,
                is_plausible,
                precedence: claims.precedence(),
            }
        };

        let reading = |peer: &Peer| {
            let is_recent = peer.is_connected() || now < peer.clock?.at + CLOCK_READING_LIFE;
            let ahead_s = self.clock_ahead_s(peer, now)?;
            let claims = members
                .credentials(&peer.node)
                .filter(|claims| !claims.roles.is_provisional)?;
            (is_recent && ahead_s.unsigned_abs() <= CLOCK_ERROR_S_MAX).then_some((claims, ahead_s))
        };

        let readings = self.node.transport.peers.values().filter_map(reading);
        let (public, invited): (Vec<_>, Vec<_>) =
            readings.partition(|(claims, _)| claims.roles.is_public());
        let voters = if invited.is_empty() && self.node.membership.is_public() {
            public
        } else {
            invited
        };

        let own = (members.own(), 0);
        voters
            .into_iter()
            .chain([own])
            .map(|(claims, ahead_s)| vote(claims, ahead_s))
            .collect()
    }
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
