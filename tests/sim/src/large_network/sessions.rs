//! Sessions between the members of a large network. They are created on demand and removed when
//! idle.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Sessions end after they have been idle for this long. Neighbours exchange messages more often,
/// so their sessions remain.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

/// When each session was last used, by the numbers of both ends.
#[derive(Debug, Default)]
pub(super) struct Sessions(BTreeMap<(u32, u32), Instant>);

fn pair(a: u32, b: u32) -> (u32, u32) {
    (a.min(b), a.max(b))
}

impl Sessions {
    pub(super) fn insert(&mut self, a: u32, b: u32, now: Instant) {
        self.0.insert(pair(a, b), now);
    }

    pub(super) fn remove(&mut self, a: u32, b: u32) {
        self.0.remove(&pair(a, b));
    }

    /// Marks a session as used. Returns `false` if there is none.
    pub(super) fn use_one(&mut self, a: u32, b: u32, now: Instant) -> bool {
        self.0
            .get_mut(&pair(a, b))
            .map(|last| *last = now)
            .is_some()
    }

    pub(super) fn end_idle(&mut self, now: Instant) {
        self.0
            .retain(|_, last| now.saturating_duration_since(*last) < IDLE_TIMEOUT);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
