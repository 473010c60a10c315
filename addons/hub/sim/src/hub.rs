//! One simulated machine: its engine, its disk and its clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hub_engine::{Bytes, Changes, Commits, Grants, Report};

use crate::UNIX;

pub(crate) struct Hub<E> {
    pub engine: E,
    pub is_off: bool,
    /// The content of the disk.
    pub stored: BTreeMap<Bytes, Bytes>,
    pub commits: Commits,
    /// The commit that the disk works on, and the time at which it ends.
    pub committing: Option<(Instant, Changes)>,
    /// The hub's wall clock at the start of the simulation.
    pub unix: Duration,
    pub grants: Grants,
    pub deadline: Option<Instant>,
    pub reports: Vec<Report>,
}

impl<E> Hub<E> {
    pub(crate) fn new(engine: E) -> Self {
        Self {
            engine,
            is_off: false,
            stored: BTreeMap::new(),
            commits: Commits::default(),
            committing: None,
            unix: UNIX,
            grants: Grants::all(),
            deadline: None,
            reports: vec![],
        }
    }

    pub(crate) fn disk_deadline(&self, now: Instant) -> Option<Instant> {
        self.committing
            .as_ref()
            .map(|(end, _)| *end)
            .or_else(|| self.commits.due(now))
    }

    pub(crate) fn write(&mut self, changes: Changes) {
        for (key, value) in changes {
            match value {
                Some(value) => self.stored.insert(key, value),
                None => self.stored.remove(&key),
            };
        }
    }
}
