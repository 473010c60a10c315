//! Receives control messages inside sessions and passes them to the component that they concern.
//!
//! A peer must never be able to make us send more than its budget allows; see `Directory::may_ask`.

use crate::limits::ENTRY_REPLY_FACTOR;
use crate::{Node, Output};
use component::Event;
use directory::{LookupAnswer, PathTerms};
use fastpath::DropReason;
use nat::Remote;
use std::time::Instant;
use wire::control::{HAVE_ENTRIES_MAX, Message, ShardReport, WANT_KEYS_MAX};
use wire::ledger::LedgerMessage;
use wire::record::LookupName;
use wire::{Candidate, NodeId, cbor};

impl Node {
    fn consume_ping(
        &mut self,
        node: NodeId,
        token: u64,
        digest: u64,
        share: Option<ShardReport>,
        remote: Remote,
        now: Instant,
    ) {
        // Do this before the pong: its digest covers only the records that both nodes hold.
        let share = share.unwrap_or(ShardReport::ALL);
        self.with_directory(
            |directory, _| directory.handle_report(node, digest, share, now),
            now,
        );
        self.with_peering(|peering| peering.handle_ping(node, token, remote, now), now);
        self.with_directory(
            |directory, _| directory.compare_digests(node, digest, share, now),
            now,
        );
    }

    /// Handles the digest and the shard that a peer reports.
    fn handle_shard_report(
        &mut self,
        node: NodeId,
        digest: u64,
        share: Option<ShardReport>,
        now: Instant,
    ) {
        let share = share.unwrap_or(ShardReport::ALL);
        self.with_directory(
            |directory, _| directory.handle_report(node, digest, share, now),
            now,
        );
        self.with_directory(
            |directory, _| directory.compare_digests(node, digest, share, now),
            now,
        );
    }

    fn consume_find(&mut self, node: NodeId, nonce: u16, name: &LookupName, now: Instant) {
        let holder = match name {
            LookupName::Service(name) => {
                self.ownership(name).map(|ownership| ownership.holder.node)
            }
            LookupName::AppRecord(_) => None,
        };
        self.with_directory(
            |directory, _| directory.handle_find(node, nonce, name, holder, now),
            now,
        );
    }

    fn consume_found(&mut self, node: NodeId, answer: LookupAnswer<'_>, now: Instant) {
        self.with_directory(
            |directory, context| directory.handle_found(node, answer, context, now),
            now,
        );
    }

    fn consume_close(&mut self, node: NodeId, now: Instant) {
        let name = self.name_of(&node);
        self.presence_mut().handle_peer_seen(&node, now);
        self.presence_mut().handle_peer_gone(node, now);
        self.disconnect(node, now);
        self.outputs
            .push_back(Output::Event(Event::Closed(node, name)));
    }

    pub(crate) fn consume_control(
        &mut self,
        node: NodeId,
        bytes: &[u8],
        remote: Remote,
        now: Instant,
    ) {
        let Ok(message) = cbor::decode::<Message>(bytes) else {
            return self.drops.count(DropReason::Control);
        };
        let sender = self.peering.peers().get(&node);
        if sender.is_some_and(|it| !it.allows_incoming(&message)) {
            return self.drops.count(DropReason::Revoked);
        }
        if !may_trigger_long_replies(&message) {
            return self.take_message(node, message, remote, now);
        }
        if !self.directory.may_ask(&node, now) {
            return self.drops.count(DropReason::Control);
        }
        let is_for_entries =
            matches!(message, Message::Ledger(_)) && !self.members().is_public(&node);
        let factor = if is_for_entries {
            ENTRY_REPLY_FACTOR
        } else {
            1
        };
        let before = self.peering.sent_bytes();
        self.take_message(node, message, remote, now);
        let caused = self.peering.sent_bytes() - before;
        if caused > 0 {
            self.directory
                .handle_answered(&node, caused.div_ceil(factor), now);
        }
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each message")]
    fn take_message(&mut self, node: NodeId, message: Message, remote: Remote, now: Instant) {
        match message {
            Message::Ping {
                token,
                digest,
                share,
            } => {
                self.consume_ping(node, token, digest, share, remote, now);
            }
            Message::Pong {
                token,
                digest,
                observed,
                share,
                accepts_shaping,
                is_metered,
                stream,
            } => {
                let terms = PathTerms {
                    accepts_shaping: accepts_shaping == Some(true),
                    is_metered: is_metered == Some(true),
                    stream,
                };
                self.consume_pong(node, token, observed, terms, remote, now);
                self.handle_shard_report(node, digest, share, now);
            }
            Message::Have { from, to, entries }
                if entries.len() <= HAVE_ENTRIES_MAX && from <= to =>
            {
                self.with_directory(
                    |directory, _| directory.handle_have(node, from, to, &entries, now),
                    now,
                );
            }
            Message::Want { keys } if keys.len() <= WANT_KEYS_MAX => {
                self.with_directory(|directory, _| directory.handle_want(node, &keys, now), now);
            }
            Message::Locate {
                node: sought,
                sequences,
            } => self.with_directory(
                |directory, context| directory.handle_locate(node, sought, sequences, context, now),
                now,
            ),
            Message::Record { bytes, age_s } => self.consume_record(&bytes, age_s, Some(node), now),
            Message::Close => self.consume_close(node, now),
            Message::View(message) => {
                self.with_directory(
                    |directory, _| directory.handle_view(node, &message, now),
                    now,
                );
            }
            Message::Legacy(message) => self.with_membership(
                |membership, _| membership.handle_legacy_message(node, message, now),
                now,
            ),
            Message::Enrolment { joiner, bytes } => self.with_membership(
                |membership, context| {
                    membership.handle_relayed_enrolment(node, joiner, &bytes, context, now)
                },
                now,
            ),
            Message::Digests { bits, ranges } => {
                self.with_directory(
                    |directory, _| directory.handle_digests(node, bits, &ranges),
                    now,
                );
            }
            Message::Epoch(message) => self.with_membership(
                |membership, context| membership.handle_epoch(node, message, context),
                now,
            ),
            Message::Gossip(message) => {
                self.with_directory(
                    |directory, _| directory.handle_gossip(node, &message, now),
                    now,
                );
            }
            Message::Find { nonce, name } => self.consume_find(node, nonce, &name, now),
            Message::Found {
                nonce,
                count,
                record,
                age_s,
            } => {
                let record = record.as_ref().map(|bytes| &bytes[..]);
                self.consume_found(
                    node,
                    LookupAnswer {
                        nonce,
                        count,
                        record,
                        age_s,
                    },
                    now,
                );
            }
            // A stranger must not make us advise the user to leave the network.
            Message::Duplicate
                if self.members().is_public(&node) || self.members().is_suspended(&node) => {}
            Message::Duplicate => self.membership.handle_duplicate(now),
            Message::Rename { name } => self.with_membership(
                |membership, context| membership.handle_rename(node, name, context),
                now,
            ),
            Message::Ledger(message) => self.with_membership(
                |membership, context| membership.handle_ledger(node, message, context),
                now,
            ),
            Message::WantCredential => self.with_membership(
                |membership, context| membership.handle_want_credential(node, context),
                now,
            ),
            Message::Credential { chain } => self.with_membership(
                |membership, context| membership.handle_new_credential(&chain, context),
                now,
            ),
            Message::Certificate(message) => self.consume_certificate(node, *message, now),
            Message::User(message) => {
                self.users_mut().handle_message(node, *message, now);
                self.route(now);
            }
            Message::Have { .. } | Message::Want { .. } => self.drops.count(DropReason::Control),
            Message::Rest { .. }
            | Message::CircuitOpen { .. }
            | Message::CircuitOpened { .. }
            | Message::CircuitClosed { .. }
            | Message::PunchRequest { .. }
            | Message::DialBack { .. }
            | Message::OtherPort { .. }
            | Message::Measure { .. }
            | Message::Measured { .. }
            | Message::EncapsulationKey { .. }
            | Message::Ciphertext { .. }
            | Message::Stalled
            | Message::Combine
            | Message::Observed { .. } => self.with_peering(
                |peering| peering.handle_message(node, message, remote, now),
                now,
            ),
        }
    }

    fn consume_pong(
        &mut self,
        node: NodeId,
        token: u64,
        observed: Option<Candidate>,
        terms: PathTerms,
        remote: Remote,
        now: Instant,
    ) {
        let is_on_path = self.with_peering(
            |peering| peering.handle_pong(node, token, remote, observed, now),
            now,
        );
        if is_on_path {
            if self
                .peering_mut()
                .handle_terms(node, token, remote, terms, now)
            {
                self.with_directory(
                    |directory, _| directory.handle_metered(node, terms.is_metered, now),
                    now,
                );
            }
            self.with_peering(
                |peering| peering.handle_answer_on_path(node, token, remote, now),
                now,
            );
        }
    }
}

/// Whether a message can cause replies that are much longer than itself. These count against the
/// peer's budget.
fn may_trigger_long_replies(message: &Message) -> bool {
    matches!(
        message,
        Message::Have { .. }
            | Message::Legacy(wire::legacy::LegacyMessage::Want { .. })
            | Message::Want { .. }
            | Message::Digests { .. }
            | Message::Find { .. }
            | Message::Locate { .. }
            | Message::Gossip(_)
            | Message::Ledger(LedgerMessage::Want { .. } | LedgerMessage::Fetch { .. })
    )
}
