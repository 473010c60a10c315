//! The leases that keep ephemeral members: their own member records.

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{ENDED_EPHEMERALS_MAX, EPHEMERAL_RENEWAL};
use component::state::StateFile;
use membership::limits::PERSIST_DELAY;
use std::time::{Duration, Instant};
use wire::credential::CLOCK_SKEW_S;
use wire::record::{Authority, Content, EPHEMERAL_TTL_S, Key, TTL_S_MIN};
use wire::{Kind, NodeId, Record};

impl Directory {
    /// Lifetime in seconds of a record that we publish and cannot withdraw; 0 if it is valid until
    /// it is replaced.
    pub(super) fn lifetime_s(&self, content: &Content) -> u32 {
        let is_lease =
            matches!(content, Content::Member { chain, .. } if chain.claims().roles.is_ephemeral);
        match (is_lease, self.is_closing) {
            (false, _) => 0,
            (true, false) => EPHEMERAL_TTL_S,
            (true, true) => TTL_S_MIN,
        }
    }

    /// Whether our member record is a lease that needs a renewal: by its age, or because the clock
    /// has changed.
    pub fn is_renewal_due(&self, unix_s: u64, now: Instant) -> bool {
        let is_due = |record: &Record| {
            let by_clock = Duration::from_secs(unix_s.abs_diff(record.body().not_before_s));
            self.registry
                .age(record, now)
                .is_some_and(|age| age.max(by_clock) >= EPHEMERAL_RENEWAL)
        };
        !self.is_closing
            && self
                .registry
                .get(&Key::only(Kind::Member, self.own))
                .is_none_or(is_due)
    }

    /// Gives the shortest lifetime to the member records that we publish from now on, if they are
    /// leases.
    pub fn handle_close(&mut self) {
        self.is_closing = true;
    }

    /// Whether a record keeps an ephemeral node a member.
    pub fn has_lease(&self, node: NodeId) -> bool {
        self.registry.get(&Key::only(Kind::Member, node)).is_some()
    }

    /// Deletes the records of an ephemeral member whose lease has ended. Every node does that
    /// without a message.
    pub fn forget_ephemeral(&mut self, node: NodeId, now: Instant) {
        for kind in Kind::all() {
            if kind == Kind::Member {
                self.registry.forget_ended(kind, ENDED_EPHEMERALS_MAX);
            } else if kind.rules().authority == Authority::AnyMember {
                self.registry.forget_owner(kind, node);
            }
        }
        self.push(DirectoryOutput::Write {
            file: StateFile::Records,
            at: now + PERSIST_DELAY,
        });
        self.push(DirectoryOutput::WriteLeases);
    }

    /// The age of a record from the state file, by the wall clock. Our own lease counts as ended,
    /// because it may be the short one of our last shutdown.
    pub(super) fn stored_age(&self, record: &Record, context: &Context<'_>) -> Duration {
        let is_our_lease = record.key() == Key::only(Kind::Member, self.own);
        if is_our_lease || is_postdated(record, context) {
            return Duration::MAX;
        }
        Duration::from_secs(context.network_s.saturating_sub(record.body().not_before_s))
    }
}

/// Whether a record is an ephemeral member's lease with a date in the future. It would not age
/// while nodes pass it on.
pub(super) fn is_postdated(record: &Record, context: &Context<'_>) -> bool {
    let body = record.body();
    let is_lease = body.kind == Kind::Member && record.ttl().is_some();
    is_lease && body.not_before_s > context.network_s.saturating_add(CLOCK_SKEW_S)
}
