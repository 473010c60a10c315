//! Answers of peers to our lookups, and ours to theirs.

use super::{LookupAnswer, LookupState, Query};
use crate::leases::is_acceptable;
use crate::limits::LOOKUP_RECORDS_PER_SECOND;
use crate::records::{Verified, have_entry};
use crate::{Context, Directory, DirectoryOutput};
use fastpath::DropReason;
use std::cmp::Reverse;
use std::time::Instant;
use wire::control::{FOUND_MAX, Message};
use wire::record::LookupName;
use wire::{NodeId, Record};

impl Directory {
    /// Handles a peer's query for the records of a name. `holder` is the node that owns it, if it
    /// is the name of a service.
    pub fn handle_find(
        &mut self,
        node: NodeId,
        nonce: u16,
        name: &LookupName,
        holder: Option<NodeId>,
        now: Instant,
    ) {
        let records = self
            .can_answer_for(name)
            .then(|| self.records_about(name, holder));
        // The budget counts messages: one for each record, or one for an answer without records.
        let length = records.as_ref().map_or(1, |records| records.len().max(1));

        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };
        if !peer
            .lookup_replies
            .take(length as u32, LOOKUP_RECORDS_PER_SECOND, now)
        {
            return self.push(DirectoryOutput::Dropped(DropReason::Control));
        }

        // No count means that we do not know the name's shard; 0 means that it has no records.
        let count = records.as_ref().map(|records| records.len() as u8);
        let records = records.unwrap_or_default();
        if records.is_empty() {
            self.send(
                &node,
                Message::Found {
                    nonce,
                    count,
                    record: None,
                    age_s: None,
                },
            );
        }

        for record in records {
            let age_s = self.age_s(&record, now);
            let record = Some(record.bytes().to_vec().into());
            self.send(
                &node,
                Message::Found {
                    nonce,
                    count,
                    record,
                    age_s,
                },
            );
        }
    }

    /// The records of a name that fit into an answer.
    /// Attestations come first, then claims, then instances: in the opposite order of their kinds.
    /// Of each kind, the records of the name's owner come before others. Withdrawn ones come last.
    fn records_about(&self, name: &LookupName, holder: Option<NodeId>) -> Vec<Record> {
        let mut records: Vec<&Record> = self.registry.of_name(name).collect();
        records.sort_by_key(|record| {
            let body = record.body();
            (
                record.is_tombstone(),
                Reverse(body.kind),
                Some(body.owner) != holder,
            )
        });
        records
            .into_iter()
            .take(FOUND_MAX.into())
            .cloned()
            .collect()
    }

    /// Handles an answer to one of our queries.
    pub fn handle_found(
        &mut self,
        node: NodeId,
        answer: LookupAnswer<'_>,
        context: &Context<'_>,
        now: Instant,
    ) {
        let LookupAnswer {
            nonce,
            count,
            record,
            age_s,
        } = answer;

        let found = self.lookups.names.iter_mut().find_map(|(name, lookup)| {
            let Query {
                asked, complete, ..
            } = lookup.query.as_mut()?;
            let asked = asked
                .iter_mut()
                .find(|asked| asked.node == node && asked.nonce == nonce)?;
            Some((name, asked, complete))
        });
        let Some((name, asked, complete)) = found else {
            return self.push(DirectoryOutput::Dropped(DropReason::Control));
        };

        let LookupState::Answering(records) = &mut asked.state else {
            return;
        };
        let Some(count) = count.filter(|count| *count <= FOUND_MAX) else {
            asked.state = LookupState::Declined;
            return self.lookups.next = Some(now);
        };

        if let Some(bytes) = record {
            let Some(new) =
                Verified::parse(bytes, age_s, context).filter(|new| is_about(&new.record, name))
            else {
                // Do not trust the other records of a member that sends an invalid one.
                asked.state = LookupState::Declined;
                self.lookups.next = Some(now);
                return self.push(DirectoryOutput::Dropped(DropReason::Record));
            };
            if records
                .iter()
                .all(|other| other.record.key_hash() != new.record.key_hash())
            {
                records.push(new);
            }
        }

        if records.len() >= count.into() {
            let records = std::mem::take(records);
            asked.state = LookupState::Complete(
                records
                    .iter()
                    .map(|found| have_entry(&found.record))
                    .collect(),
            );
            complete.get_or_insert(now);
            for found in records {
                self.take_found(found, context, now);
            }
            self.lookups.next = Some(now);
        }
    }

    /// Merges a record from an answer. It is not gossip, so it is not forwarded.
    pub(super) fn take_found(&mut self, found: Verified, context: &Context<'_>, now: Instant) {
        let Verified {
            record,
            content,
            age,
        } = found;
        if !is_acceptable(&record, context) {
            return self.push(DirectoryOutput::Dropped(DropReason::Record));
        }
        let key = record.key();
        let was_there = self.registry.get(&key).is_some();
        if self.registry.insert(record.clone(), age, now).is_new() {
            self.lease_changed(record, content, was_there, now);
            if key.owner == self.own {
                self.handle_outdated(key, context, now);
            }
        }
    }
}

fn is_about(record: &Record, name: &LookupName) -> bool {
    record.body().kind.is_sharded() && record.key().lookup_name() == name.as_str()
}
