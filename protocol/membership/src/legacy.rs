//! The decisions from before the ledger, which the crate `migrate` has converted.
//!
//! ```text
//! each node       assumes its facts, and offers their proofs to its peers
//! the root key    signs the facts that its holder assumes
//! each node       signs that the root key has seen all its facts
//! the root key    signs that there is nothing more to inherit, once all members have done so
//! ```
//!
//! A member may be the only one that knows a revocation, and the root key may be lost. That is why
//! the proofs travel. This node does not read them: its caller verifies them.

use std::collections::BTreeMap;
use std::time::Instant;

use ledger::{Cause, Decision, Inherited, Legacy, Note};
use minicbor::bytes::ByteVec;
use wire::control::Message;
use wire::invite::Terms;
use wire::legacy::LegacyMessage;
use wire::{Chain, Claims, NodeId};

use super::{Context, Membership, MembershipOutput};
use crate::limits::{PROOFS_PER_BATCH, REVIEW_INTERVAL};
use component::state::StateFile;

/// The state of the exchange of proofs with the connected peers.
#[derive(Default)]
pub(super) struct ProofExchange {
    /// The digest of our offer that each peer is done with.
    delivered: BTreeMap<NodeId, u64>,
    readings: BTreeMap<NodeId, Reading>,
}

/// How far we have read the proofs of one offer.
struct Reading {
    digest: u64,
    since: Instant,
    /// The next proof; `None` after the last one.
    next: Option<u16>,
    batch: Vec<ByteVec>,
}

impl ProofExchange {
    pub(super) fn handle_disconnected(&mut self, node: &NodeId) {
        self.delivered.remove(node);
        self.readings.remove(node);
    }
}

/// Facts.
impl Membership {
    /// Replaces the legacy with one that has further proofs.
    pub(crate) fn handle_legacy(&mut self, legacy: Legacy, context: &Context<'_>) {
        self.members.replace_legacy(legacy);
        self.push(MembershipOutput::Write(StateFile::Legacy));
        self.review_legacy(context);
    }

    /// Assumes the facts that the ledger lacks, if it has changed.
    pub(super) fn assume_facts(&mut self, context: &Context<'_>) {
        if self.members.assume_facts() {
            // We may have refused the entries of an admin that we did not know.
            self.entries.exchange.rewind(context.now);
        }
    }

    /// The decisions with which the root key signs what we assume.
    pub(super) fn inheritance(&self) -> Vec<Decision> {
        let facts = self.members.ledger.assumed().iter().cloned();
        let inherit = |fact| Decision::Inherit(Box::new(fact));
        facts.map(inherit).collect()
    }

    /// Takes the next steps. The next review repeats those that fail.
    pub fn review_legacy(&mut self, context: &Context<'_>) {
        self.assume_facts(context);
        if self.is_revoked || !self.members.ledger.has_inheritance() {
            return;
        }

        self.adopt_converted_credential(context);
        if self.root_key().is_ok() {
            for decision in self.inheritance() {
                let _unwritten = self.decide_as_root(decision, Cause::Duty, context);
            }
            self.assume_facts(context);
        }
        if self.is_admin() {
            self.take_over_invites(context);
            self.repeat_removals(context);
        }

        if self.members.ledger.verdict().is_upgraded {
            return self.forget_proofs();
        }
        for peer in context.peers.connected() {
            self.offer_proofs(peer);
        }
        self.report_upgrade(context);
    }

    /// Adopts the credential that an admin has signed while this machine was off.
    fn adopt_converted_credential(&mut self, context: &Context<'_>) {
        let own = self.members.credential();
        let converted = self.members.legacy().credential.as_ref();
        let newer = converted.filter(|it| !own.needs_ledger() && it[..] != own.encode());
        if let Some(Ok(chain)) = newer.map(|it| Chain::verify(it, &self.members.id())) {
            self.adopt(chain, context);
        }
    }

    /// Writes an entry for each of our invites from before the ledger that is still open.
    fn take_over_invites(&mut self, context: &Context<'_>) {
        for at in 0..self.invites.len() {
            let issued = &self.invites[at];
            let before = self.members.legacy().invites.get(&issued.id);
            let used = before.map_or(0, |invite| invite.machines.len());
            let used = u32::try_from(used).unwrap_or(u32::MAX);
            let uses = issued.limit().map(|limit| limit.saturating_sub(used));
            let is_open = issued.entry.is_none()
                && issued.used_by.is_none()
                && issued.is_cancelled.is_none()
                && before.is_none_or(|invite| !invite.is_closed)
                && uses != Some(0);
            if !is_open {
                continue;
            }

            let terms = Terms {
                uses,
                ..self.terms_of(issued)
            };
            if let Ok(entry) = self.write_invite(terms, Cause::Duty, context) {
                self.invites[at].entry = Some(entry);
                self.push(MembershipOutput::Write(StateFile::Invites));
            }
        }
    }

    /// Signs the removals in our own state that no proof can carry into the ledger: the ends of
    /// invites, and the revocations that have arrived after the upgrade.
    fn repeat_removals(&mut self, context: &Context<'_>) {
        let ledger = &self.members.ledger;
        let invites = self.members.legacy().invites.iter();
        let closed = invites.filter(|(_, invite)| invite.is_closed);
        let reopened = closed.flat_map(|(id, _)| ledger.invites_with(id));
        let reopened = reopened.filter(|invite| invite.is_open(context.system_s));
        let mut decisions: Vec<_> = reopened.map(|it| Decision::Cancel(it.entry)).collect();

        for fact in ledger.assumed() {
            if let Inherited::RevokedKeys(node) = *fact
                && ledger.verdict().is_upgraded
                && !ledger.has_revocation_of(&node)
            {
                let machine = ledger.machine_id(&node);
                decisions.push(Decision::Revoke { machine, node });
            }
        }
        for decision in decisions {
            let _unwritten = self.decide(decision, Cause::Duty, context);
        }
    }

    /// Signs that the root key has seen all our facts, and with the root key, that it has seen those
    /// of all members. It may have refused some.
    fn report_upgrade(&mut self, context: &Context<'_>) {
        let own = self.members.own_id();
        let is_at_root = |(node, digest): (&NodeId, &u64)| {
            *digest == self.members.legacy_digest() && self.holds_root_key(*node, context.registry)
        };
        let is_signed = self.members.ledger.assumed().is_empty();
        if self.members.ledger.awaits_upgrade_of(&own)
            && (is_signed || self.proofs.delivered.iter().any(is_at_root))
        {
            let _unwritten = self.sign(Decision::Note(Note::Upgraded), Cause::Duty, context);
        }
        if !is_signed || self.root_key().is_err() {
            return;
        }

        // Suspended members may return. If no other machine has reported, we may have lost the
        // records that name them.
        let members = &self.members;
        let is_awaited = |claims: &Claims| members.ledger.awaits_upgrade_of(&claims.node);
        let is_complete = !members.invited().chain(members.suspended()).any(is_awaited)
            && members.ledger.upgraded().any(|node| *node != own);
        if is_complete {
            let decision = Decision::Inherit(Box::new(Inherited::Complete));
            let _unwritten = self.decide_as_root(decision, Cause::Duty, context);
        }
    }

    /// Keeps only what the ledger does not have, once that is on disk.
    fn forget_proofs(&mut self) {
        let legacy = self.members.legacy();
        if legacy.proofs.is_empty() || self.members.ledger.has_unsaved() {
            return;
        }

        self.members.replace_legacy(Legacy {
            facts: vec![],
            proofs: vec![],
            credential: None,
            ..legacy.clone()
        });
        self.proofs = ProofExchange::default();
        self.push(MembershipOutput::Write(StateFile::Ledger));
        self.push(MembershipOutput::Write(StateFile::Legacy));
    }
}

/// The exchange of proofs. An offer is repeated at each review, which also repairs a lost message.
impl Membership {
    /// Offers our proofs to a peer, while the root key has not signed all our facts, or all of the
    /// peer's: we may know that these are void.
    pub(super) fn offer_proofs(&mut self, node: NodeId) {
        let ledger = &self.members.ledger;
        let is_needed = !ledger.assumed().is_empty() || self.proofs.readings.contains_key(&node);
        if !is_needed || ledger.verdict().is_upgraded || self.is_public() {
            return;
        }
        let digest = self.members.legacy_digest();
        if self.proofs.delivered.get(&node) != Some(&digest) {
            self.send(node, Message::Legacy(LegacyMessage::Offer { digest }));
        }
    }

    /// Handles a peer's message about proofs from before the ledger.
    pub fn handle_legacy_message(&mut self, node: NodeId, message: LegacyMessage, now: Instant) {
        let answer = match message {
            LegacyMessage::Offer { digest } => self.answer_offer(node, digest, now),
            LegacyMessage::Want { index } => {
                let proof = self.members.legacy().proofs.get(usize::from(index));
                let proof = proof.cloned().unwrap_or_else(|| vec![].into());
                Some(LegacyMessage::Proof { index, proof })
            }
            LegacyMessage::Proof { index, proof } => self.take_proof(node, index, proof),
            LegacyMessage::Done { digest } => {
                self.proofs.delivered.insert(node, digest);
                None
            }
        };
        if let Some(answer) = answer {
            self.send(node, Message::Legacy(answer));
        }
    }

    fn answer_offer(&mut self, node: NodeId, digest: u64, now: Instant) -> Option<LegacyMessage> {
        // Anyone can be a public member, and each reading takes memory.
        let is_wanted = !self.members.ledger.verdict().is_upgraded
            && !self.members.is_public(&node)
            && digest != self.members.legacy_digest();
        if !is_wanted {
            return Some(LegacyMessage::Done { digest });
        }

        let new = || Reading {
            digest,
            since: now,
            next: Some(0),
            batch: vec![],
        };
        let reading = self.proofs.readings.entry(node).or_insert_with(new);
        // Each reading may cause a verification of all proofs.
        if reading.digest != digest && now >= reading.since + REVIEW_INTERVAL {
            *reading = new();
        }
        (reading.digest == digest).then(|| reading.request())
    }

    fn take_proof(&mut self, node: NodeId, index: u16, proof: ByteVec) -> Option<LegacyMessage> {
        let reading = self.proofs.readings.get_mut(&node);
        let reading = reading.filter(|reading| reading.next == Some(index))?;
        if proof.is_empty() {
            reading.next = None;
        } else {
            reading.next = index.checked_add(1);
            reading.batch.push(proof);
        }

        let request = reading.request();
        if reading.next.is_none() || reading.batch.len() >= PROOFS_PER_BATCH {
            let batch = std::mem::take(&mut reading.batch);
            self.push(MembershipOutput::Proofs(batch));
        }
        Some(request)
    }
}

impl Reading {
    fn request(&self) -> LegacyMessage {
        match self.next {
            Some(index) => LegacyMessage::Want { index },
            None => LegacyMessage::Done {
                digest: self.digest,
            },
        }
    }
}
