//! What admins do without a command: admit provisional members, give a name to a machine that has
//! lost its own to a service, and close expired invites. Each waits for the admins before it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use ledger::{Cause, Decision, Invite, Item, Note};
use wire::invite::InviteRole;
use wire::{Chain, Claims, EntryId, Name, NodeId};

use super::{Context, Membership, MembershipOutput};
use crate::limits::{
    CLOSING_PATIENCE_S, CONFIRMATION_DELAY, REQUESTED_ENTRIES_MAX, REVIEW_INTERVAL, SYNC_DELAY,
    WITNESS_PAUSE,
};
use crate::members::{Objection, Property, may_admit, seconds_left};
use crate::state::IssuedInvite;
use component::CommandError;

/// The work that an admin has noticed, and since when. It waits for the entries and records that may
/// change its decision.
#[derive(Default)]
pub(super) struct Duties {
    pending: BTreeMap<NodeId, Instant>,
    losers: BTreeMap<NodeId, Instant>,
    expired: BTreeMap<EntryId, Instant>,
    /// When the root key last looked for entries that it has not seen.
    witnessed: Option<Instant>,
}

impl Membership {
    /// Does the duties that are due. One that fails is due again at the next review.
    pub(super) fn review_duties(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let turn = REVIEW_INTERVAL * self.stagger();
        self.witness(context);
        self.close_postdated_invites(context);
        self.cancel_invites_without_root_key(context);

        let losers = self.losers(context);
        for node in due(&mut self.duties.losers, losers, turn, now) {
            let _failed = self.settle_conflict(node, context);
        }

        let is_cut_off =
            context.peers.connected().next().is_none() && self.members.iter().nth(1).is_some();
        if is_cut_off || self.members.allows_provisional.is_none() {
            self.duties.pending.clear();
            self.duties.expired.clear();
            return;
        }

        let pending = self.pending_joins();
        for node in due(
            &mut self.duties.pending,
            pending,
            CONFIRMATION_DELAY + turn,
            now,
        ) {
            let _failed = self.confirm(node, context);
        }
        let expired = self.expired_invites(context);
        for invite in due(&mut self.duties.expired, expired, SYNC_DELAY + turn, now) {
            let _failed = self.end_invite(Decision::Close(invite), Cause::Duty, context);
        }
    }

    /// Lets the root key sign that it has seen the latest names and addresses, so that no other
    /// admin can take them with a backdated entry.
    fn witness(&mut self, context: &Context<'_>) {
        let is_due = self
            .duties
            .witnessed
            .is_none_or(|at| context.now >= at + WITNESS_PAUSE);
        let has_rivals = self.members.admins().nth(1).is_some();
        if let Some(root) = &self.members.network.root
            && is_due
            && has_rivals
            && self.members.ledger.needs_witness()
        {
            self.members.ledger.witness(root, context.system_s);
            self.duties.witnessed = Some(context.now);
            self.write_ledger();
        }
    }

    /// Cancels our open invites for admins if the root key is no longer at hand. A lent key does not
    /// survive a restart.
    fn cancel_invites_without_root_key(&mut self, context: &Context<'_>) {
        if self.members.network.root.is_some() {
            return;
        }
        let lacks_key = |issued: &&IssuedInvite| {
            issued.role == InviteRole::Admin
                && self.is_open(issued, context.system_s)
                && !self.loans.has_key_for(&issued.id)
        };

        let entries = self
            .invites
            .iter()
            .filter(lacks_key)
            .filter_map(|it| it.entry);
        for invite in entries.collect::<Vec<_>>() {
            let _failed = self.end_invite(Decision::Cancel(invite), Cause::Duty, context);
        }
    }

    /// Notes the first certificate for a name that we issue to a permanent member.
    pub fn note_certificate(&mut self, node: NodeId, name: Name, context: &Context<'_>) {
        let machine = self.members.machine_id(&node);
        let notes = self.members.ledger.notes();
        let own = notes.filter(|(signer, _)| *signer == self.members.own_id());
        let is_about_it =
            |it: &Note| matches!(it, Note::Certified { machine: id, .. } if *id == machine);
        let earlier: Vec<Note> = own.map(|(_, note)| note).filter(is_about_it).collect();

        let note = Note::Certified { machine, name };
        let is_event = !earlier.contains(&note) && !self.members.is_ephemeral(&node);
        if is_event && earlier.len() < REQUESTED_ENTRIES_MAX {
            let _unwritten = self.decide(Decision::Note(note), Cause::Request(node), context);
        }
    }

    /// The provisional members that may be admitted, and the machines that have left before they
    /// knew of an admission.
    fn pending_joins(&self) -> BTreeSet<NodeId> {
        let members = &self.members;
        let is_due = |chain: &&Chain| match members.ledger.machine_of(&chain.claims().node) {
            Some(_) => chain.is_departure() && !members.is_removed(&chain.claims().node),
            None => {
                members.invite_of(chain).is_some()
                    && matches!(
                        members.objection(chain),
                        None | Some(Objection::Displaced | Objection::Left)
                    )
            }
        };
        let provisional = members.provisional_chains();
        provisional
            .filter(is_due)
            .map(|chain| chain.claims().node)
            .collect()
    }

    fn confirm(&mut self, node: NodeId, context: &mut Context<'_>) -> Result<(), CommandError> {
        let Some(chain) = self.members.chain(&node) else {
            return Ok(());
        };
        if chain.is_departure() {
            // Its admission keeps the use of the invite spent.
            self.record(node, &Cause::Request(node), context)?;
            let revocation = Decision::Revoke {
                machine: node,
                node,
            };
            return self
                .decide(revocation, Cause::Request(node), context)
                .map(drop);
        }

        let terms = chain.terms();
        if terms.is_some_and(|it| it.is_only_counted()) && self.members.objection(chain).is_none() {
            // It asks for its lease as soon as we have a session.
            self.push(MembershipOutput::NeedSession(node));
            return Ok(());
        }
        let admission = self.admission_of(node, false)?;
        let decisions = self.readmission(admission, terms, Cause::Request(node), context)?;
        self.decide_all(decisions, context)
    }

    /// The members whose name or address belongs to another. The ledger settles that between
    /// permanent members, but it knows neither services nor who is running.
    fn losers(&self, context: &Context<'_>) -> BTreeSet<NodeId> {
        let members = &self.members;
        let has_lost = |claims: &&Claims| {
            let has_name = context.naming.named_node(&claims.name, members) == Some(claims.node);
            !has_name || (claims.roles.is_ephemeral && members.has_lost(claims))
        };
        let named_like_services = context
            .naming
            .claimed_names()
            .flat_map(|it| members.named(it));
        let suspects = named_like_services.chain(members.with(Property::Ephemeral));
        let confirmed = suspects.filter(|it| !it.roles.is_provisional && !it.roles.is_public());
        confirmed
            .filter(has_lost)
            .map(|claims| claims.node)
            .collect()
    }

    fn settle_conflict(
        &mut self,
        node: NodeId,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        let Some(claims) = self.members.credentials(&node).cloned() else {
            return Ok(());
        };
        let is_lost =
            |prefix: IpNet| claims.is_of_network(&prefix) && !self.members.owns(&node, prefix);
        let lost_blocks: Vec<Item> = claims
            .prefixes
            .iter()
            .copied()
            .filter(|it| is_lost(*it))
            .map(Item::Prefix)
            .collect();
        let has_lost_address = is_lost(IpNet::V4(claims.ipv4.addr().into()));
        let has_lost_name = context.naming.named_node(&claims.name, &self.members) != Some(node);

        let cause = |name, ipv4| Cause::Conflict { name, ipv4 };
        self.replace_items(
            node,
            |it| lost_blocks.contains(it),
            vec![],
            Cause::Duty,
            context,
        )?;
        if has_lost_address {
            let address = self.any_free_address(claims.roles.is_ephemeral, context)?;
            self.assign(
                node,
                address,
                cause(None, Some(claims.ipv4.addr())),
                context,
            )?;
        }
        if has_lost_name {
            let mut numbered = (2..10_000).map(|number| claims.name.numbered(number));
            let name = numbered.find(|name| self.must_be_free(name, context).is_ok());
            let name = name.ok_or_else(|| CommandError::NameTaken(claims.name.clone()))?;
            self.write_name(node, name, cause(Some(claims.name.clone()), None), context)?;
        }
        Ok(())
    }

    /// Closes the invites that we made while our clock was fast. They would open when their date
    /// approaches.
    fn close_postdated_invites(&mut self, context: &Context<'_>) {
        let own = self.members.own();
        let is_postdated = |invite: &&Invite| {
            let expires_s = invite.terms().expires_s;
            invite.maker == own.node
                && invite.end.is_none()
                && (own.not_before_s..expires_s).contains(&context.system_s)
                && seconds_left(expires_s, context.system_s) == 0
        };

        let invites = self.members.ledger.invites_expiring_after(context.system_s);
        let entries: Vec<EntryId> = invites.filter(is_postdated).map(|it| it.entry).collect();
        for invite in entries {
            let _failed = self.end_invite(Decision::Close(invite), Cause::Duty, context);
        }
    }

    /// The expired invites that could still gain a provisional member, once every honest one has
    /// had its chance: at once if we reach all nodes that could have admitted one, and otherwise
    /// after [`CLOSING_PATIENCE_S`].
    fn expired_invites(&self, context: &Context<'_>) -> BTreeSet<EntryId> {
        let own = context.identity.node();
        let reaches_all = || {
            let mut others = self
                .members
                .iter()
                .filter(|it| it.node != own && may_admit(it));
            others.all(|it| context.peers.is_connected(&it.node))
        };
        let has_pending = |invite: &Invite| {
            let mut pending = self.members.pending(invite);
            pending.any(|chain| self.duties.pending.contains_key(&chain.claims().node))
        };

        let is_due = |invite: &&Invite| {
            let expires_s = invite.terms().expires_s;
            context
                .system_s
                .checked_sub(expires_s)
                .is_some_and(|past_s| {
                    past_s >= CLOSING_PATIENCE_S || (!has_pending(invite) && reaches_all())
                })
        };
        let open = self.members.ledger.unspent_invites();
        open.filter(is_due).map(|invite| invite.entry).collect()
    }
}

/// Replaces the keys of `noticed` with `present`, and returns those that have waited for `delay`.
fn due<K: Ord + Copy>(
    noticed: &mut BTreeMap<K, Instant>,
    present: BTreeSet<K>,
    delay: Duration,
    now: Instant,
) -> Vec<K> {
    noticed.retain(|key, _| present.contains(key));
    present
        .into_iter()
        .filter(|key| now >= *noticed.entry(*key).or_insert(now) + delay)
        .collect()
}
