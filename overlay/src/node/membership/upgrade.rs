//! The upgrade of a network from version 0.2.
//!
//! ```text
//! each node            assumes the facts in the old records, and signs that it follows the ledger
//! the root key         signs those facts, and when all members follow the ledger, that they are complete
//! each node            deletes the old records
//! ```
//!
//! Until then, members keep their old credentials and the network key, so that they still reach the
//! machines with version 0.2.

use ledger::{Cause, Decision, Entry, Importer, Inherited, Note};
use wire::Chain;
use wire::invite::Terms;
use wire::record::{Content, InviteFact, InviteStatus, Key};
use wire::{Claims, InviteId, Kind, NodeId, Record, Revision};

use super::entries::speaks_ledger;
use super::{Context, Membership, MembershipOutput};
use crate::state::StateFile;

/// The progress of the upgrade on this node.
pub(super) struct Upgrade {
    /// Whether the stored records are being read. The importer waits for all of them.
    is_restoring: bool,
    /// Whether this node speaks only the revisions before the ledger.
    pub(super) is_disabled: bool,
    /// The number of entries at the last import.
    imported_at: Option<u32>,
    /// Whether old records may have become obsolete.
    needs_sweep: bool,
}

impl Upgrade {
    pub(super) fn new(revisions: wire::Revisions) -> Self {
        Self {
            is_restoring: true,
            is_disabled: revisions.highest() < Revision::NINTH,
            imported_at: None,
            needs_sweep: false,
        }
    }
}

impl Membership {
    /// Notes a record of a kind that the ledger has replaced.
    pub(crate) fn handle_old_record(
        &mut self,
        content: &Content,
        is_lease: bool,
        context: &Context<'_>,
    ) {
        self.members.importer.note(content, is_lease);
        self.members.needs_review = true;
        if let Content::Reissue { chain } | Content::Demotion { chain, .. } = content {
            self.handle_old_credential(chain, is_lease, context);
        }
    }

    /// Handles a credential that an admin with version 0.2 has published.
    fn handle_old_credential(&mut self, chain: &Chain, is_lease: bool, context: &Context<'_>) {
        let members = &mut self.members;
        let node = chain.claims().node;
        if node != members.own_id() {
            // Only a lease makes an ephemeral node a member.
            if is_lease || members.chain(&node).is_some() || !chain.claims().roles.is_ephemeral {
                members.note_chain(chain.clone());
            }
            return;
        }

        let own = members.credential();
        let is_better = if is_lease {
            members.outranks(chain, own)
        } else {
            members.importer.credential(&node, &members.ledger) == Some(chain)
        };
        if is_better && chain != own && own.revision() < Revision::NINTH {
            self.adopt(chain.clone(), context);
        }
    }

    /// Whether a peer shows a credential of version 0.2 that a former admin may just have signed.
    pub(super) fn is_beyond_cut(&self, chain: &Chain) -> bool {
        !self.upgrade.is_restoring
            && Importer::is_credential_beyond_cut(chain, &self.members.ledger)
    }

    /// Ends the reading of the stored records.
    pub(crate) fn end_restoring(&mut self) {
        self.upgrade.is_restoring = false;
    }

    /// Assumes the facts that the ledger lacks, if the records or the ledger have changed.
    pub(super) fn import(&mut self, context: &Context<'_>) {
        let members = &mut self.members;
        let is_complete =
            members.ledger.verdict().is_upgraded && members.ledger.assumed().is_empty();
        if self.upgrade.is_restoring || is_complete {
            return;
        }
        let has_news = members.importer.take_news();
        let length = Some(members.ledger.len());
        if std::mem::replace(&mut self.upgrade.imported_at, length) == length && !has_news {
            return;
        }

        let facts = members.importer.missing(&members.ledger);
        if members.ledger.assume(facts) {
            members.refresh();
            self.entries.exchange.rewind(context.now);
        }
        if has_news {
            self.upgrade.needs_sweep = true;
            self.review_network_key(context);
        }
    }

    /// Does the regular upkeep. `has_all_records` tells whether a peer has the same records.
    pub(crate) fn review_upgrade(&mut self, has_all_records: bool, context: &Context<'_>) {
        self.forget_old_records(context);
        if self.members.ledger.verdict().is_upgraded || self.upgrade.is_disabled || self.is_revoked
        {
            return;
        }

        let own = self.members.own_id();
        let ledger = &self.members.ledger;
        if ledger.is_inherited(&own) && !ledger.has_signed(&own) {
            // The next review tries again.
            let _unwritten = self.sign(Decision::Note(Note::Upgraded), Cause::Duty, context);
        }
        self.take_over_invites(context);

        if self.root_key().is_ok() {
            let is_alone = self.members.iter().nth(1).is_none();
            // Public members sign no entries, so only their sessions show their version.
            let mut peers = context.peers.connected();
            let has_old_peer = peers.any(|peer| !speaks_ledger(&peer.node, context));
            let is_complete = (has_all_records || is_alone)
                && !has_old_peer
                && self.old_members(context.peers).next().is_none()
                && self
                    .members
                    .provisional()
                    .all(|it| it.revision() >= Revision::NINTH);
            let mut decisions = self.inheritance();
            decisions.extend(is_complete.then(|| Decision::Inherit(Box::new(Inherited::Complete))));
            for decision in decisions {
                let _unwritten = self.decide_as_root(decision, Cause::Duty, context);
            }
        }
    }

    /// The decisions with which the root key signs what we assume.
    pub(super) fn inheritance(&self) -> Vec<Decision> {
        let facts = self.members.ledger.assumed().iter().cloned();
        facts
            .map(|fact| Decision::Inherit(Box::new(fact)))
            .collect()
    }

    /// Writes an entry for each of our invites that version 0.2 has left open.
    fn take_over_invites(&mut self, context: &Context<'_>) {
        for at in 0..self.invites.len() {
            let issued = &self.invites[at];
            let used =
                u32::try_from(self.members.importer.use_count(&issued.id)).unwrap_or(u32::MAX);
            let uses = issued.limit().map(|limit| limit.saturating_sub(used));
            let is_open = issued.entry.is_none()
                && issued.used_by.is_none()
                && issued.is_cancelled.is_none()
                && !self.members.importer.is_closed(&issued.id)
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

    /// Deletes the old records that no longer count, as nodes with version 0.2 do.
    fn forget_old_records(&mut self, context: &Context<'_>) {
        let is_upgraded = self.members.ledger.verdict().is_upgraded;
        if !is_upgraded && !std::mem::take(&mut self.upgrade.needs_sweep) {
            return;
        }

        let can_expire = |kind: &Kind| {
            kind.is_of_invite() || matches!(kind, Kind::Epoch | Kind::Policy | Kind::GuestRemoval)
        };
        let kinds =
            Kind::all().filter(|it| it.is_replaced_by_ledger() && (is_upgraded || can_expire(it)));
        let is_kept = |record: &Record| {
            let content = record.content(&self.members.id());
            content.is_ok_and(|content| {
                self.members
                    .keeps(record, &content, context.system_s, context.network_s)
            })
        };
        let records = kinds.flat_map(|kind| context.registry.of_kind(kind));
        let obsolete = records.filter(|record| is_upgraded || !is_kept(record));
        self.forget_records(obsolete.map(Record::key).collect());
    }

    /// The invited members that are not known to follow the ledger. Suspended ones count, because
    /// they may return.
    pub(crate) fn old_members<'a>(
        &'a self,
        peers: &'a crate::peers::Peers,
    ) -> impl Iterator<Item = &'a Claims> {
        let ledger = &self.members.ledger;
        let is_old = move |claims: &&Claims| {
            let node = &claims.node;
            let has_old_credential = match self.members.chain(node) {
                Some(chain) => chain.revision() < Revision::NINTH,
                None => ledger.is_inherited(node),
            };
            let revisions = peers.get(node).and_then(|peer| peer.revisions);
            has_old_credential
                && *node != self.members.own_id()
                && !ledger.has_signed(node)
                && revisions.is_none_or(|it| it.highest() < Revision::NINTH)
        };
        let all = self.members.invited().chain(self.members.suspended());
        let members = (!ledger.verdict().is_upgraded).then_some(all);
        members.into_iter().flatten().filter(is_old)
    }

    /// Repeats one of our entries as a record, if it removes a member that version 0.2 knows.
    pub(super) fn tell_version_0_2(&mut self, entry: &Entry, context: &Context<'_>) {
        let ledger = &self.members.ledger;
        let node = match ledger.decision(&entry.id()) {
            Some(Decision::Revoke { node, .. }) => node,
            Some(Decision::Leave { .. }) => self.members.own_id(),
            _ => return,
        };
        let has_readers = self.old_members(context.peers).next().is_some()
            || (self.members.is_open() && !ledger.verdict().is_upgraded);
        if has_readers && self.has_old_credential(&node) && self.tells_version_0_2_of(&node) {
            let key = Key {
                kind: Kind::Revocation,
                owner: self.members.own_id(),
                name: node.to_string(),
            };
            let by = Box::new(self.members.credential().clone());
            self.publish(
                Content::Revocation {
                    node,
                    by,
                    by_root: false,
                },
                key,
            );
        }
    }

    /// Whether machines with version 0.2 refuse a node that we remove. The record for an admin
    /// would void all credentials that it has signed, so we write none.
    pub(crate) fn tells_version_0_2_of(&self, node: &NodeId) -> bool {
        let by = self.members.credential();
        let may_sign =
            by.revision() == Revision::FIRST && (by.is_of_root() || *node == by.claims().node);
        let was_admin = self.members.ledger.verdict().offices.contains_key(node);
        !self.has_old_credential(node) || (may_sign && !was_admin)
    }

    fn has_old_credential(&self, node: &NodeId) -> bool {
        let chain = self.members.chain(node);
        self.members.ledger.is_inherited(node)
            || chain.is_some_and(|it| it.revision() < Revision::NINTH)
    }

    /// Closes an invite for the machines with version 0.2, if it is one of theirs.
    pub(super) fn close_old_invite(&mut self, invite: InviteId, context: &Context<'_>) {
        let mut open = self.members.importer.open_invites();
        let is_known = open.any(|(_, terms, _)| terms.id == invite);
        drop(open);
        if is_known && self.members.credential().revision() == Revision::FIRST {
            let by = self.members.own_id();
            let fact = InviteFact::Status(InviteStatus {
                count: 0,
                closed_s: Some(context.network_s),
            });
            let key = fact.key(by, &invite);
            self.publish(Content::Invite { by, invite, fact }, key);
        }
    }
}
