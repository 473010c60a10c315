//! State files: when each is written, and what happens if that fails.
//!
//! The ledger and the records are large, so their changes are appended. Such a file is replaced
//! only if a write of it has failed, if entries were taken back or lost, or if most of its records
//! are dead.
//! The other files are replaced. The larger such a file is, the longer its changes wait, unless a
//! crash must not lose them.

use crate::limits::{PERSIST_RETRY, REWRITE_BYTES_PER_SECOND, REWRITE_PAUSE_MAX};
use crate::{Node, Output, Params};
use component::state::{self, StateFile};
use component::{WaitReason, due};
use directory::state::{Leases, encode_leases};
use ledger::{Ledger, StoredLedger};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::EntryId;
use zeroize::Zeroizing;

/// The state files with changes that are not on disk.
#[derive(Debug)]
pub(crate) struct StateFiles {
    /// When to write each of them.
    due: BTreeMap<StateFile, Instant>,
    /// When the pause after the latest replacement of each file ends.
    pauses: BTreeMap<StateFile, Instant>,
    /// Ticket of the latest write of each file.
    latest: BTreeMap<StateFile, u64>,
    tickets: u64,
    /// The size of each file in bytes, once its writes have succeeded. Absent or 0 if the next write
    /// must replace it.
    sizes: BTreeMap<StateFile, usize>,
    /// The number of entries in the file of the ledger, and its void removals.
    ledger_length: u32,
    voided: Vec<EntryId>,
    /// Whether that file notes a loss of entries. No append can remove the note.
    has_loss: bool,
    /// The number of items in the file of the records.
    record_items: usize,
}

impl StateFiles {
    /// The files from which a Node starts. `ledger` has been restored from its file.
    pub(crate) fn new(params: &Params, ledger: &Ledger) -> Self {
        Self {
            due: BTreeMap::new(),
            pauses: BTreeMap::new(),
            latest: BTreeMap::new(),
            tickets: 0,
            sizes: BTreeMap::from([
                (StateFile::Ledger, params.ledger.size()),
                (StateFile::Records, params.records.size),
            ]),
            ledger_length: ledger.len(),
            voided: params.ledger.voided().to_vec(),
            has_loss: ledger.is_in_doubt(),
            record_items: params.records.items,
        }
    }

    pub(crate) fn deadline(&self) -> Option<(Instant, WaitReason)> {
        due(self.due.values().min().copied(), WaitReason::Persist)
    }

    /// Whether a file has changes that wait for their write.
    pub(crate) fn is_due(&self, file: StateFile) -> bool {
        self.due.contains_key(&file)
    }

    fn size_of(&self, file: StateFile) -> usize {
        self.sizes.get(&file).copied().unwrap_or(0)
    }

    /// Makes the next write of a file replace it, instead of appending to it.
    pub(crate) fn replace_next_time(&mut self, file: StateFile) {
        self.sizes.remove(&file);
    }

    /// Schedules a write, unless there is an earlier one.
    pub(crate) fn write_by(&mut self, file: StateFile, at: Instant) {
        self.due
            .entry(file)
            .and_modify(|due| *due = at.min(*due))
            .or_insert(at);
    }

    /// Like [`Self::write_by`], for a change that a crash may lose. It also waits for the end of the
    /// file's pause.
    pub(crate) fn write_lazily(&mut self, file: StateFile, at: Instant) {
        let pause_end = self.pauses.get(&file).copied();
        self.write_by(file, pause_end.map_or(at, |end| end.max(at)));
    }
}

impl Node {
    /// Queues a write of a state file, unless there is nothing to append.
    fn persist(&mut self, file: StateFile, offset: usize, bytes: Zeroizing<Vec<u8>>) {
        self.files.due.remove(&file);
        if offset > 0 && bytes.is_empty() {
            return;
        }

        self.files.tickets += 1;
        let ticket = self.files.tickets;
        self.files.latest.insert(file, ticket);
        self.files.sizes.insert(file, offset + bytes.len());
        self.outputs.push_back(Output::Persist {
            file,
            offset,
            bytes,
            ticket,
        });
        if file == StateFile::Ledger {
            self.membership.handle_ledger_ticket(ticket);
        }
    }

    /// Drops the outputs of the start. Its writes are repeated, because they may have seen only a
    /// part of the state. Those of the ledger stay: it is complete from the beginning.
    pub(crate) fn postpone_writes(&mut self, now: Instant) {
        for output in std::mem::take(&mut self.outputs) {
            let Output::Persist { file, .. } = output else {
                continue;
            };
            if file == StateFile::Ledger {
                self.outputs.push_back(output);
            } else {
                self.files.sizes.remove(&file);
                self.files.write_by(file, now);
            }
        }
    }

    /// Writes all files that have changed, even if they are not due.
    pub(crate) fn flush_files(&mut self, now: Instant) {
        self.files.due.values_mut().for_each(|at| *at = now);
        self.write_files(now);
    }

    /// Writes all files that are due.
    pub(crate) fn write_files(&mut self, now: Instant) {
        let due = self.files.due.iter().filter(|(_, at)| now >= **at);
        for file in due.map(|(file, _)| *file).collect::<Vec<_>>() {
            self.write_file(file, now);
        }
    }

    pub(crate) fn write_file(&mut self, file: StateFile, now: Instant) {
        let bytes = match file {
            StateFile::Records => return self.write_records(),
            StateFile::Ledger => return self.write_ledger(),
            StateFile::Contacts => self.peering.peers().encoded_contacts(self.members()),
            StateFile::Network => self.members().network().encode(),
            StateFile::Invites => state::encode(&self.membership.issued_invites()),
            StateFile::Legacy => state::encode(self.members().legacy()),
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
            StateFile::Logins => self.users().encode_sessions(),
            StateFile::Certificates => match &self.certificates {
                Some(certificates) => state::encode(certificates.saved()),
                None => return,
            },
            // Only the daemon writes it.
            StateFile::Identity => return,
        };

        let pause = Duration::from_secs((bytes.len() / REWRITE_BYTES_PER_SECOND) as u64);
        let pause_end = now + pause.min(REWRITE_PAUSE_MAX);
        self.files.pauses.insert(file, pause_end);
        self.persist(file, 0, bytes);
    }

    fn write_ledger(&mut self) {
        let ledger = self.membership.members().ledger();
        let has_loss = std::mem::replace(&mut self.files.has_loss, ledger.is_in_doubt());
        let offset = if has_loss == ledger.is_in_doubt() {
            self.files.size_of(StateFile::Ledger)
        } else {
            0
        };

        let voided = ledger.voided();
        let part = if offset == 0 {
            ledger.stored()
        } else {
            let new = ledger.entries_from(self.files.ledger_length);
            let mut part = StoredLedger::of(new.map(|it| it.encode()));
            if voided != self.files.voided {
                part.push_voided(voided.clone());
            }
            part
        };

        self.files.ledger_length = ledger.len();
        self.files.voided = voided;
        self.persist(StateFile::Ledger, offset, part.into_bytes().into());
    }

    fn write_records(&mut self) {
        let offset = self.files.size_of(StateFile::Records);
        let changes = self.directory.take_unsaved();
        self.files.record_items += changes.len();

        let registry = self.directory.registry();
        let live = registry.count_for_file();
        let dead = self.files.record_items.saturating_sub(live);
        if offset == 0 || dead > live {
            let bytes = directory::state::encode_records(registry.for_file());
            self.files.record_items = live;
            self.persist(StateFile::Records, 0, bytes);
        } else {
            let bytes = directory::state::encode_record_changes(&changes);
            self.persist(StateFile::Records, offset, bytes);
        }
    }

    /// Handles the result of a write. Decisions that wait for it are sent to peers, or taken back.
    pub fn handle_persisted(&mut self, ticket: u64, written: bool, now: Instant) {
        // `None` if a later write of the same file is in progress. That replaces the file, or fails
        // because it continues this one.
        let file = self
            .files
            .latest
            .iter()
            .find(|(_, latest)| **latest == ticket)
            .map(|(file, _)| *file);

        if !written && let Some(file) = file {
            self.files.sizes.remove(&file);
            self.files.write_by(file, now + PERSIST_RETRY);
        }
        if !written && self.membership.waits_for(ticket) {
            self.expect_entries_taken_back();
        }
        self.with_membership(
            |membership, context| membership.handle_written(ticket, written, context),
            now,
        );
        if written && file == Some(StateFile::Ledger) {
            self.with_naming(|naming, context| naming.drop_removed_guests(context), now);
        }
    }
}
