//! Group commits. While the disk works on one commit, the changes for the next one accumulate, and
//! so do the messages that must not leave before those changes are on disk.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::{Duration, Instant};

use crate::{Bytes, Output};

/// Shortest interval of commits that no message waits for. A commit for each such change would wear
/// out an SD card.
const LAZY_COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes that are read from sockets during one commit. This keeps a slow disk busy, and fits into
/// any queue.
const UNCOMMITTED_INPUT_MAX: usize = 256 << 10;

/// The last change of each key. `None` deletes it.
pub type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// Decides when the changes of an engine are committed, and when its messages may leave.
#[derive(Default)]
pub struct Commits {
    /// The changes for the next commit.
    changes: Changes,
    /// The time of the first of them.
    since: Option<Instant>,
    /// The outputs that wait for the next commit. `None` if no round has asked for it.
    next: Option<Vec<Output>>,
    /// The same for the commit that the disk works on.
    current: Option<Vec<Output>>,
    is_committing: bool,
    /// The earliest start of the next commit that no round has asked for.
    next_lazy: Option<Instant>,
    /// The bytes that were read since the current commit started, while outputs were waiting.
    input: usize,
}

impl Commits {
    /// Handles [`Output::Store`].
    pub fn set(&mut self, key: Bytes, value: Option<Bytes>, now: Instant) {
        self.changes.insert(key, value);
        self.since.get_or_insert(now);
    }

    /// Handles [`Output::Sync`].
    pub fn sync(&mut self) {
        self.next.get_or_insert_default();
    }

    /// Takes the `Send`s and `Close`s of a round that has ended, unless they may leave at once.
    pub fn hold(&mut self, outputs: &mut Vec<Output>) {
        if let Some(waiting) = self.next.as_mut().or(self.current.as_mut()) {
            waiting.append(outputs);
        }
    }

    /// Counts bytes that the engine has handled.
    pub fn count_input(&mut self, bytes: usize) {
        if self.next.is_some() || self.current.is_some() {
            self.input += bytes;
        }
    }

    /// Whether sockets should wait for the disk. Queues cannot drain meanwhile, so they would
    /// overflow.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.input >= UNCOMMITTED_INPUT_MAX
    }

    /// The time at which the next commit should start.
    #[must_use]
    pub fn due(&self, now: Instant) -> Option<Instant> {
        if self.is_committing {
            None
        } else if self.next.is_some() {
            Some(self.since.unwrap_or(now))
        } else {
            self.since
                .map(|since| since.max(self.next_lazy.unwrap_or(since)))
        }
    }

    /// Starts a commit, and returns its changes.
    pub fn start(&mut self, now: Instant) -> Changes {
        if self.next.is_none() {
            self.next_lazy = Some(now + LAZY_COMMIT_INTERVAL);
        }
        self.current = self.next.take();
        self.is_committing = true;
        self.since = None;
        self.input = 0;
        take(&mut self.changes)
    }

    /// Ends the commit, and returns the outputs that have waited for it.
    pub fn finish(&mut self) -> Vec<Output> {
        self.is_committing = false;
        if self.next.is_none() {
            self.input = 0;
        }
        self.current.take().unwrap_or_default()
    }
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "virtual time counts from any instant"
)]
mod tests {
    use super::*;
    use crate::ConnectionId;

    fn close(id: u64) -> Output {
        Output::Close(ConnectionId(id))
    }

    /// Returns whether the output may leave at once.
    fn passes(commits: &mut Commits, id: u64) -> bool {
        let mut outputs = vec![close(id)];
        commits.hold(&mut outputs);
        !outputs.is_empty()
    }

    #[test]
    fn outputs_wait_for_the_commit_that_contains_all_earlier_changes() {
        let now = Instant::now();
        let mut commits = Commits::default();
        commits.set("a".into(), None, now);
        commits.sync();
        assert!(!passes(&mut commits, 1));
        assert_eq!(commits.due(now), Some(now));
        assert_eq!(commits.start(now).len(), 1);
        assert!(!passes(&mut commits, 2));
        commits.set("b".into(), None, now);
        commits.sync();
        assert!(!passes(&mut commits, 3));
        assert_eq!(commits.due(now), None);
        assert_eq!(commits.finish(), [close(1), close(2)]);
        assert!(!passes(&mut commits, 4));
        assert_eq!(commits.start(now).len(), 1);
        assert_eq!(commits.finish(), [close(3), close(4)]);
        assert!(passes(&mut commits, 5));
    }

    #[test]
    fn a_change_without_a_sync_delays_nothing_and_causes_one_commit_a_second() {
        let now = Instant::now();
        let mut commits = Commits::default();
        commits.set("a".into(), None, now);
        assert_eq!(commits.due(now), Some(now));
        assert!(passes(&mut commits, 1));
        commits.start(now);
        assert!(passes(&mut commits, 2));
        commits.finish();
        assert_eq!(commits.due(now), None);
        commits.set("b".into(), None, now);
        assert_eq!(commits.due(now), Some(now + LAZY_COMMIT_INTERVAL));
    }

    #[test]
    fn reading_pauses_only_while_outputs_wait_for_a_slow_disk() {
        let mut commits = Commits::default();
        commits.count_input(UNCOMMITTED_INPUT_MAX);
        assert!(!commits.is_behind());
        commits.sync();
        commits.start(Instant::now());
        commits.count_input(UNCOMMITTED_INPUT_MAX);
        assert!(commits.is_behind());
        commits.finish();
        assert!(!commits.is_behind());
    }
}
