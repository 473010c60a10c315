//! State files: when each is written, and what happens if that fails.

use super::timers::{Timer, due};
use super::{Node, Output, WaitReason};
use crate::limits::PERSIST_RETRY;
use crate::state::{Leases, StateFile, encode_leases};
use std::collections::BTreeMap;
use std::time::Instant;
use zeroize::Zeroizing;

/// The timers of the state files.
pub(super) const TIMERS: &[Timer] = &[Timer {
    next: |node, _| due(node.files.due.values().min().copied(), WaitReason::Persist),
    run: |node, now| node.write_files(now, now),
}];

/// The state files with changes that are not on disk.
#[derive(Debug, Default)]
pub(super) struct StateFiles {
    /// When to write each of them.
    due: BTreeMap<StateFile, Instant>,
    /// Ticket of the latest write of each file.
    latest: BTreeMap<StateFile, u64>,
    tickets: u64,
}

impl StateFiles {
    /// Schedules a write, unless there is an earlier one.
    pub(super) fn write_by(&mut self, file: StateFile, at: Instant) {
        self.due.entry(file).and_modify(|due| *due = at.min(*due)).or_insert(at);
    }

    /// Whether a file has changes that are not on disk.
    pub(super) fn is_due(&self, file: StateFile) -> bool {
        self.due.contains_key(&file)
    }

    /// Whether there was no later write of the file.
    pub(super) fn is_latest(&self, file: StateFile, ticket: u64) -> bool {
        self.latest.get(&file) == Some(&ticket)
    }
}

impl Node {
    /// Queues a write of a state file. Returns its ticket.
    pub(super) fn persist(&mut self, file: StateFile, bytes: Zeroizing<Vec<u8>>) -> u64 {
        self.files.tickets += 1;
        let ticket = self.files.tickets;
        self.files.due.remove(&file);
        self.files.latest.insert(file, ticket);
        self.outputs.push_back(Output::Persist { file, bytes, ticket });
        ticket
    }

    /// Writes all files that are due at `by`.
    pub(super) fn write_files(&mut self, by: Instant, now: Instant) {
        let due = self.files.due.iter().filter(|(_, at)| by >= **at);
        for file in due.map(|(file, _)| *file).collect::<Vec<_>>() {
            self.write_file(file, now);
        }
    }

    /// Writes a file now.
    pub(super) fn write_file(&mut self, file: StateFile, now: Instant) {
        match file {
            StateFile::Records => _ = self.persist(file, self.directory.encoded_records()),
            StateFile::Contacts => _ = self.persist(file, self.transport.peers.encoded_contacts()),
            StateFile::Network => _ = self.persist(file, self.membership.encoded_network()),
            StateFile::Invites => _ = self.persist(file, self.membership.encoded_invites()),
            StateFile::Services => _ = self.persist(file, self.naming.encode_services()),
            StateFile::Guests => _ = self.persist(file, self.naming.encode_guests()),
            StateFile::Leases => {
                let leases = self.directory.stored_leases(self.clock.system_s(now), now);
                self.persist(
                    file,
                    encode_leases(&Leases { places: self.membership.stored_places(), ..leases }),
                );
            }
            StateFile::AppRecords => _ = self.persist(file, self.directory.encoded_app_records()),
            // Only the daemon writes it.
            StateFile::Identity => {}
        }
    }

    /// Handles the result of a write. Enrolments and epochs that wait for it continue, or are rolled back.
    pub fn handle_persisted(&mut self, ticket: u64, written: bool, now: Instant) {
        if !written {
            self.persist_again(ticket, now);
        }
        let is_latest = self.files.is_latest(StateFile::Network, ticket);
        self.with_membership(
            |membership, context| membership.handle_written(ticket, written, is_latest, context, now),
            now,
        );
    }

    /// Schedules another attempt after a failed write, unless a later write of the same file is in progress.
    fn persist_again(&mut self, ticket: u64, now: Instant) {
        let file = self.files.latest.iter().find(|(_, latest)| **latest == ticket).map(|(file, _)| *file);
        if let Some(file) = file {
            self.files.due.entry(file).or_insert(now + PERSIST_RETRY);
        }
    }
}
