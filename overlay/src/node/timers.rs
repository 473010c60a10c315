//! Deadlines of all components. Each component lists its own timers.

use super::{Node, WaitReason, credentials, files, inbound, names, policies, replication, sessions};
use std::time::Instant;

/// Work that a component does at a deadline.
pub(super) struct Timer {
    /// The next deadline and its reason.
    pub(super) next: fn(&mut Node, Instant) -> Option<(Instant, WaitReason)>,
    /// Does what is due. It is called at every poll, even if nothing is due, and must then cost little.
    pub(super) run: fn(&mut Node, Instant),
}

/// A deadline with its reason.
pub(super) fn due(at: Option<Instant>, reason: WaitReason) -> Option<(Instant, WaitReason)> {
    at.map(|at| (at, reason))
}

/// All timers, in the order in which they run. Changes of members and neighbours decide which sessions are needed, and
/// names depend on all of them, so naming comes after these.
fn all() -> impl Iterator<Item = &'static Timer> {
    [
        credentials::TIMERS,
        replication::TIMERS,
        sessions::TIMERS,
        names::TIMERS,
        policies::TIMERS,
        inbound::TIMERS,
        files::TIMERS,
    ]
    .into_iter()
    .flatten()
}

impl Node {
    /// Does everything that is due.
    pub(super) fn run_timers(&mut self, now: Instant) {
        all().for_each(|timer| (timer.run)(self, now));
    }

    /// The earliest deadline and its reason.
    pub(super) fn next_deadline(&mut self, now: Instant) -> (Instant, WaitReason) {
        let next = all().filter_map(|timer| (timer.next)(self, now)).min_by_key(|(at, _)| *at);
        next.expect("the review of credentials is always due at some time")
    }
}
