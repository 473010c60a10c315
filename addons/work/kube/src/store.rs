//! The current objects with their resource versions, and the latest changes.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use hyper::StatusCode;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use work_model::State;

use crate::http::{Result, Status};
use crate::json::Json;
use crate::limits::HISTORY_MAX;
use crate::resource::Id;
use crate::view::{self, Entry};

pub(crate) const VERSION: &str = "metadata.resourceVersion";

/// The objects that kubectl and pods see. The store catches up with the cluster when it is read, so
/// it costs nothing while the API is not in use.
pub struct Store(RefCell<Cache>);

struct Cache {
    state: watch::Receiver<State>,
    entries: BTreeMap<Id, Rc<Entry>>,
    /// Versions are consecutive, and the last change has `version`.
    history: VecDeque<Change>,
    version: u64,
    /// The status of each rollout, and the time at which it stalls without a change. The clock
    /// starts when this node first sees that status.
    rollouts: BTreeMap<Id, (Value, Instant)>,
    /// The earliest of these times that had not passed at the last refresh.
    next_stall: Option<Instant>,
}

#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) old: Option<Rc<Entry>>,
    pub(crate) new: Option<Rc<Entry>>,
}

impl Store {
    /// A store that follows this state.
    #[must_use]
    pub fn new(mut state: watch::Receiver<State>) -> Self {
        state.mark_changed();
        // The current time in microseconds exceeds all versions of earlier runs.
        let version = sdk::unix_time().as_micros().try_into().unwrap_or_default();
        let (entries, history, rollouts) = Default::default();
        Self(RefCell::new(Cache {
            state,
            entries,
            history,
            version,
            rollouts,
            next_stall: None,
        }))
    }

    pub(crate) fn get(&self, id: &Id) -> Result<Rc<Entry>> {
        self.current()
            .entries
            .get(id)
            .cloned()
            .ok_or_else(|| Status::not_found(format!("{id} not found")))
    }

    /// The current version, and the entries that pass a filter.
    pub(crate) fn list(&self, filter: impl Fn(&Entry) -> bool) -> (u64, Vec<Rc<Entry>>) {
        let cache = self.current();
        (
            cache.version,
            cache
                .entries
                .values()
                .filter(|entry| filter(entry))
                .cloned()
                .collect(),
        )
    }

    /// Waits for the change that follows a version.
    pub(crate) async fn change_after(&self, version: u64) -> Result<Change> {
        while self.current().version == version {
            let mut state = self.0.borrow().state.clone();
            let stall = self.0.borrow().next_stall;
            tokio::select! {
                changed = state.changed() => changed.map_err(|_| Status::unavailable("the agent is stopping"))?,
                () = sleep_until(stall.unwrap_or_else(Instant::now)), if stall.is_some() => {}
            }
        }
        let cache = self.current();
        let behind = cache
            .version
            .checked_sub(version)
            .and_then(|count| usize::try_from(count).ok());
        let change =
            behind.and_then(|behind| cache.history.get(cache.history.len().checked_sub(behind)?));
        let expired = || {
            Status::new(
                StatusCode::GONE,
                "Expired",
                format!("too old resource version: {version}"),
            )
        };
        change.cloned().ok_or_else(expired)
    }

    fn current(&self) -> RefMut<'_, Cache> {
        let mut cache = self.0.borrow_mut();
        if cache.state.has_changed().unwrap_or(false)
            || cache.next_stall.is_some_and(|time| time <= Instant::now())
        {
            cache.refresh();
        }
        cache
    }
}

impl Cache {
    fn refresh(&mut self) {
        let mut entries = view::entries(&self.state.borrow_and_update());
        self.mark_stalled(&mut entries);
        let is_gone =
            |id: &Id, old: &mut Rc<Entry>| entries.get(id).is_none_or(|new| new.uid() != old.uid());
        for (_, old) in self.entries.extract_if(.., is_gone).collect::<Vec<_>>() {
            self.record(Change {
                old: Some(old),
                new: None,
            });
        }
        for (id, mut entry) in entries {
            let old = self.entries.get(&id).cloned();
            entry.object.set(
                VERSION,
                old.as_ref().map(|old| old.object.at(VERSION).clone()),
            );
            if old.as_deref() != Some(&entry) {
                entry.object.set(VERSION, (self.version + 1).to_string());
                let entry = Rc::new(entry);
                self.entries.insert(id, entry.clone());
                self.record(Change {
                    old,
                    new: Some(entry),
                });
            }
        }
    }

    fn mark_stalled(&mut self, entries: &mut BTreeMap<Id, Entry>) {
        let now = Instant::now();
        let mut earlier = std::mem::take(&mut self.rollouts);
        for (id, Entry { object, .. }) in entries {
            let Some(seconds) = view::progress_deadline_s(object) else {
                continue;
            };
            let unchanged = earlier
                .remove(id)
                .filter(|(status, _)| *status == object["status"]);
            let rollout = unchanged.unwrap_or_else(|| {
                (
                    object["status"].clone(),
                    now + Duration::from_secs(seconds.into()),
                )
            });
            if rollout.1 <= now {
                view::mark_stalled(object);
            }
            self.rollouts.insert(id.clone(), rollout);
        }
        self.next_stall = self
            .rollouts
            .values()
            .map(|(_, time)| *time)
            .filter(|time| *time > now)
            .min();
    }

    fn record(&mut self, change: Change) {
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back(change);
        self.version += 1;
    }
}
