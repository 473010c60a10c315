//! State files: when each is written, and what happens if that fails.

use crate::limits::PERSIST_RETRY;
use crate::node::open::required_policy;
use crate::node::{Node, Output};
use crate::state::{self, Leases, StateFile, encode_leases};
use std::collections::BTreeMap;
use std::time::Instant;
use zeroize::Zeroizing;

/// The state files with changes that are not on disk.
#[derive(Debug, Default)]
pub(crate) struct StateFiles {
    /// When to write each of them.
    pub(crate) due: BTreeMap<StateFile, Instant>,
    /// Ticket of the latest write of each file.
    latest: BTreeMap<StateFile, u64>,
    tickets: u64,
}

impl StateFiles {
    /// Schedules a write, unless there is an earlier one.
    pub(in crate::node) fn write_by(&mut self, file: StateFile, at: Instant) {
        self.due
            .entry(file)
            .and_modify(|due| *due = at.min(*due))
            .or_insert(at);
    }
}

impl Node {
    /// Queues a write of a state file. Returns its ticket.
    fn persist(&mut self, file: StateFile, bytes: Zeroizing<Vec<u8>>) -> u64 {
        self.files.tickets += 1;
        let ticket = self.files.tickets;
        self.files.due.remove(&file);
        self.files.latest.insert(file, ticket);
        self.outputs.push_back(Output::Persist {
            file,
            bytes,
            ticket,
        });
        ticket
    }

    /// Writes all files that are due at `by`.
    pub(in crate::node) fn write_files(&mut self, by: Instant, now: Instant) {
        let due = self.files.due.iter().filter(|(_, at)| by >= **at);
        for file in due.map(|(file, _)| *file).collect::<Vec<_>>() {
            self.write_file(file, now);
        }
    }

    /// Writes a file now.
    pub(in crate::node) fn write_file(&mut self, file: StateFile, now: Instant) {
        let bytes = match file {
            StateFile::Records => self.directory.encoded_records(),
            StateFile::Ledger => state::encode(&self.members().ledger.stored()),
            StateFile::Contacts => self.transport.peers.encoded_contacts(self.members()),
            StateFile::Network => self.members().network.encode(),
            StateFile::Invites => state::encode(&self.membership.invites()),
            StateFile::Services => self.naming.encode_services(),
            StateFile::Guests => self.naming.encode_guests(),
            StateFile::Leases => {
                let leases = self.directory.stored_leases(self.clock.system_s(now), now);
                encode_leases(&Leases {
                    places: self.membership.stored_places(),
                    ..leases
                })
            }
            StateFile::AppRecords => self.directory.encoded_app_records(),
            StateFile::LastSeen => self.presence_mut().encode_last_seen(now),
            StateFile::Certificates => match &self.certificates {
                Some(certificates) => state::encode(&certificates.store.saved),
                None => return,
            },
            // Only the daemon writes it.
            StateFile::Identity => return,
        };

        let ticket = self.persist(file, bytes);
        if file == StateFile::Ledger {
            self.membership.handle_ledger_ticket(ticket);
        }
    }

    /// Handles the result of a write. Decisions that wait for it are sent to peers, or taken back.
    pub fn handle_persisted(&mut self, ticket: u64, written: bool, now: Instant) {
        // `None` if a later write of the same file is in progress.
        let file = self
            .files
            .latest
            .iter()
            .find(|(_, latest)| **latest == ticket)
            .map(|(file, _)| *file);

        if !written && let Some(file) = file {
            self.files.due.entry(file).or_insert(now + PERSIST_RETRY);
        }
        if !written && self.membership.waits_for(ticket) {
            // A version of the policy may be taken back.
            self.access
                .require(required_policy(&self.members().network));
        }
        self.with_membership(
            |membership, context| membership.handle_written(ticket, written, context),
            now,
        );
    }
}
