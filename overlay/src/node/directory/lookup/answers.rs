//! Answers of peers to our lookups, and ours to theirs.

use super::super::leases::{believed_age, has_expired, may_sign};
use super::{LookupAnswer, LookupState, Queried};
use crate::drops::DropReason;
use crate::limits::LOOKUP_RECORDS_PER_SECOND;
use crate::node::directory::{Context, Directory, DirectoryOutput};
use std::cmp::Reverse;
use std::time::{Duration, Instant};
use wire::control::{FOUND_MAX, HaveEntry, Message};
use wire::record::{Content, LookupName};
use wire::{NodeId, Record};

impl Directory {
    /// Handles a peer's query for the records of a name. `holder` is the node that owns it, if it is the name of a
    /// service.
    pub(in crate::node) fn handle_find(
        &mut self,
        node: NodeId,
        nonce: u16,
        name: &LookupName,
        holder: Option<NodeId>,
        now: Instant,
    ) {
        let records =
            if self.can_answer_for(name) { Some(self.records_about(name, holder, &node)) } else { None };
        let length = records.as_ref().map_or(1, |records| records.len().max(1));
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if !peer.charge_lookup_reply(length as u32, LOOKUP_RECORDS_PER_SECOND, now) {
            return self.push(DirectoryOutput::Dropped(DropReason::Control));
        }
        let count = records.as_ref().map(|records| records.len() as u8);
        let none = Message::Found { nonce, count, record: None, age_s: None };
        let found = |record: &Record| Message::Found {
            nonce,
            count,
            record: Some(record.bytes().to_vec().into()),
            age_s: self.age_s(record, now),
        };
        let records = records.unwrap_or_default();
        let messages: Vec<Message> =
            if records.is_empty() { vec![none] } else { records.iter().map(found).collect() };
        for message in messages {
            self.send(&node, message);
        }
    }

    /// The records of a name that fit into an answer and that the peer's protocol revision knows. Attestations come
    /// first, then claims, then instances: in the opposite order of their kinds. Of each kind, the records of the name's
    /// owner come before others. Withdrawn ones come last.
    fn records_about(&self, name: &LookupName, holder: Option<NodeId>, to: &NodeId) -> Vec<Record> {
        let revision = self.peers.revision_with(to);
        let is_known = |record: &&Record| record.body().kind.revision() <= revision;
        let mut records: Vec<&Record> = self.registry.of_name(name).filter(is_known).collect();
        records.sort_by_key(|record| {
            let body = record.body();
            (record.is_tombstone(), Reverse(body.kind), Some(body.owner) != holder)
        });
        records.into_iter().take(FOUND_MAX.into()).cloned().collect()
    }

    /// Handles an answer to one of our queries.
    pub(in crate::node) fn handle_found(
        &mut self,
        node: NodeId,
        answer: LookupAnswer<'_>,
        context: &Context<'_>,
        now: Instant,
    ) {
        let LookupAnswer { nonce, count, record, age_s } = answer;
        let matches_query = |asked: &&mut Queried| asked.node == node && asked.nonce == nonce;
        let asks =
            self.lookups.names.iter_mut().filter_map(|(name, lookup)| Some((name, lookup.ask.as_mut()?)));
        let place = asks.into_iter().find_map(|(name, ask)| {
            let asked = ask.asked.iter_mut().find(matches_query)?;
            Some((name.clone(), asked))
        });
        let Some((name, asked)) = place else {
            return self.push(DirectoryOutput::Dropped(DropReason::Control));
        };
        let LookupState::Answering(records) = &mut asked.state else { return };
        let Some(count) = count.filter(|count| *count <= FOUND_MAX) else {
            asked.state = LookupState::Declined;
            return self.lookups.next = Some(now);
        };
        if let Some(bytes) = record {
            let id = context.members.id();
            let judged = Record::verify(bytes).and_then(|record| Ok((record.content(&id)?, record)));
            match judged {
                Ok((content, record)) if is_about(&record, &name) => {
                    let age = believed_age(&record, age_s, context.unix_s);
                    if records.iter().all(|(other, ..)| other.key_hash() != record.key_hash()) {
                        records.push((record, content, age));
                    }
                }
                Ok(_) | Err(_) => {
                    // Do not trust the other records of a member that sends an invalid one.
                    asked.state = LookupState::Declined;
                    self.lookups.next = Some(now);
                    return self.push(DirectoryOutput::Dropped(DropReason::Record));
                }
            }
        }
        if records.len() >= count.into() {
            let records = std::mem::take(records);
            let entry =
                |record: &Record| HaveEntry { key: record.key_hash(), sequence: record.body().sequence };
            asked.state = LookupState::Complete(records.iter().map(|(record, ..)| entry(record)).collect());
            if let Some(ask) = self.lookups.names.get_mut(&name).and_then(|lookup| lookup.ask.as_mut()) {
                ask.complete.get_or_insert(now);
            }
            for (record, content, age) in records {
                self.take_found(record, content, age, context, now);
            }
            self.lookups.next = Some(now);
        }
    }

    /// Merges a record from an answer. It is not gossip, so it is not forwarded.
    pub(super) fn take_found(
        &mut self,
        record: Record,
        content: Content,
        age: Duration,
        context: &Context<'_>,
        now: Instant,
    ) {
        if !may_sign(&record, context) || has_expired(&record, context) {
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
