//! An admin's duties for all invites: confirms provisional members, revokes machines that an invite
//! had no use for, and closes expired invites.
//!
//! The holder of an expired invite and a hostile member can backdate a provisional chain, and a
//! node that was off cannot tell. Closing the invite ends that.
//!
//! Any admin can make up the records on which these duties rest, so none of them uses the root key.

use super::redemption::latest_use_s;
use super::reliance::has_signed;
use super::{Context, Membership, MembershipOutput, Step};
use crate::limits::{
    CLOSING_PATIENCE_S, CONFIRMATION_DELAY, INVITE_MEMORY_S, RECENT_REFUSALS_MAX, REFUSALS_MAX,
    RENEWAL_CHECK_INTERVAL, SYNC_DELAY,
};
use crate::log;
use crate::members::{InvalidUse, KnownInvite, Objection, may_admit};
use crate::peer::Peer;
use ipnet::Ipv4Net;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wire::enrolment::Request;
use wire::record::{Action, InviteFact, InviteStatus, OWNER_VERDICTS_MAX};
use wire::{Chain, InviteId, Kind, NodeId};

/// The work that an admin has noticed, and since when. It waits for the records that may change its
/// decision.
#[derive(Default)]
pub(super) struct Duties {
    undecided: BTreeMap<(InviteId, NodeId), Instant>,
    expired: BTreeMap<InviteId, Instant>,
    unfounded: BTreeMap<NodeId, Instant>,
}

impl Membership {
    /// Does the duties that are due.
    pub(super) fn review_duties(&mut self, context: &Context<'_>, now: Instant) {
        let unfounded = self.review_reliances(context);
        if context.peers.is_alone() {
            self.duties = Duties::default();
            return;
        }
        for node in due(&mut self.duties.unfounded, unfounded, SYNC_DELAY, now) {
            self.refuse(
                node,
                log::reliance::refused(node, &self.members.name_of(&node)),
                context,
            );
        }
        if self.members.allows_provisional.is_none() {
            self.duties.undecided.clear();
            self.duties.expired.clear();
            return;
        }
        let delay = CONFIRMATION_DELAY + RENEWAL_CHECK_INTERVAL * self.stagger();
        let undecided = self.undecided(context);
        for (invite, node) in due(&mut self.duties.undecided, undecided, delay, now) {
            self.push(MembershipOutput::Continue(Step::Decide(invite, node)));
        }
        let expired = self.expired(context);
        for invite in due(&mut self.duties.expired, expired, SYNC_DELAY, now) {
            self.close_invite(&invite, context);
        }
    }

    /// The machines that need a confirmation or a revocation.
    fn undecided(&self, context: &Context<'_>) -> BTreeSet<(InviteId, NodeId)> {
        let mut undecided = BTreeSet::new();
        for invite in self.members.invites() {
            let own_closing_s = invite.status_of(context.identity.node()).closed_s;
            for (rank, used) in invite.uses.iter().enumerate() {
                // Another admin can backdate its closing, so only our own counts against a recorded
                // use.
                let is_late = used.is_provisional
                    || own_closing_s.is_some_and(|closed_s| used.at_s > closed_s);
                let is_open = match invite.invalid_rank(rank) {
                    None => used.is_provisional,
                    Some(InvalidUse::Closed) if !is_late => false,
                    Some(_) => {
                        self.is_revocable_member(&used.node)
                            && self.has_joined_with(invite, &used.node, context)
                    }
                };
                undecided.extend(is_open.then_some((invite.terms().id, used.node)));
            }
        }
        let chains = self
            .members
            .provisional()
            .filter(|it| self.is_revocable_member(&it.claims().node));
        undecided.extend(chains.filter_map(|chain| Some((chain.terms()?.id, chain.claims().node))));
        undecided
    }

    /// Whether a node's membership rests on its use of an invite. The record of a use may name any
    /// node, so we believe it only from the admins that have signed the node's credentials: from
    /// ourselves, or from all of them.
    fn has_joined_with(&self, invite: &KnownInvite, node: &NodeId, context: &Context<'_>) -> bool {
        let own = context.identity.node();
        let has_recorded = |admin| invite.is_recorded_by(admin, *node);
        // The credentials of ephemeral members do not last, and we may hold none.
        let Some(chain) = self.members.chain(node) else {
            return has_recorded(own);
        };
        if let Some(terms) = chain.terms() {
            return terms.id == invite.terms().id;
        }
        let signers = self.signers_of(node, context);
        (signers.contains(&own) && has_recorded(own)) || signers.into_iter().all(has_recorded)
    }

    /// Confirms or refuses a machine that has used an invite.
    pub(super) fn decide(&mut self, id: &InviteId, node: NodeId, context: &mut Context<'_>) {
        let Some(invite) = self.members.invite(id) else {
            return;
        };
        let used = invite.use_by(&node).copied();
        // Ephemeral members would soon fill the log with their confirmations.
        let is_logged = !invite.terms().is_ephemeral;
        let invalid = invite.invalid_use(&node);
        let may_refuse =
            invite.is_recorded_by(context.identity.node(), node) || has_few_revocations(context);
        let may_confirm = self.may_rely_on(invite.maker(), context);
        let chain = self.members.chain(&node).cloned();
        let objection = match &chain {
            Some(chain) if chain.terms().is_some_and(|terms| terms.id == *id) => {
                match self.members.objection(chain) {
                    None | Some(Objection::Displaced) if !may_confirm => return,
                    None | Some(Objection::Displaced) => self
                        .confirm(chain, context)
                        .is_none()
                        .then_some(Objection::Displaced),
                    Some(Objection::Unrecorded) => return,
                    Some(objection) => Some(objection),
                }
            }
            // Its membership does not rest on this use.
            Some(_) if used.is_none_or(|used| used.is_provisional) => None,
            Some(_) | None => invalid.map(Objection::Use),
        };
        let Some(used) = used.filter(|_| objection.is_none() || may_refuse) else {
            return;
        };
        let action = log::invites::decided(id, node, &self.members.name_of(&node), objection);
        if invalid.is_none() {
            self.record_use(id, node, context);
        }
        if objection.is_some() {
            self.refuse(node, action, context);
        } else if invalid.is_none() && used.is_provisional && is_logged {
            self.push(MembershipOutput::Log(action));
        }
    }

    /// Signs the credential of a provisional member, with another name or address if it has lost
    /// its own. `None` if the network has no place for it.
    fn confirm(&mut self, chain: &Chain, context: &mut Context<'_>) -> Option<()> {
        let mut claims = chain.claims().clone();
        if self.members.is_revoked_itself(&claims) {
            return Some(());
        }
        let terms = chain.terms()?;
        let node = claims.node;
        let wish = Request {
            node,
            binding: chain.binding(),
            name: claims.name,
            requires_exact_name: false,
        };
        let promised = self.name_for(terms.name.as_ref(), &wish, context);
        claims.name = promised
            .or_else(|_| self.name_for(None, &wish, context))
            .ok()?;
        let address = claims.ipv4.addr();
        if !self.has_address(&node, address)
            && self.free_address(Some(address), Some(&terms.id)).is_err()
        {
            let address = self.any_free_address(terms.is_ephemeral, context).ok()?;
            claims.ipv4 = Ipv4Net::new_assert(address, claims.ipv4.prefix_len());
        }
        self.reissue_unasked(claims, context).ok()
    }

    fn refuse(&mut self, node: NodeId, action: Action, context: &Context<'_>) {
        let own = context.identity.node();
        let has_room = context.registry.of_owner(Kind::Revocation, own).count() < REFUSALS_MAX;
        if has_room
            && self.is_revocable_member(&node)
            && self.revoke_node(node, false, context).is_ok()
        {
            self.push(MembershipOutput::Log(action));
        }
    }

    /// The expired invites that could still gain a provisional member, once every honest one has
    /// had its chance: at once if we reach all nodes that could have admitted one, and otherwise
    /// after [`CLOSING_PATIENCE_S`].
    fn expired(&self, context: &Context<'_>) -> BTreeSet<InviteId> {
        let reaches_all = || {
            let is_reached = |node: NodeId| {
                node == context.identity.node()
                    || !self.members.chain(&node).is_some_and(may_admit)
                    || context.peers.get(&node).is_some_and(Peer::is_connected)
            };
            self.members.iter().all(|claims| is_reached(claims.node))
        };
        let is_expired = |invite: &&KnownInvite| {
            let Some(expired_s) = context.network_s.checked_sub(invite.terms().expires_s) else {
                return false;
            };
            invite.closed_s.is_none()
                && invite.terms().may_be_provisional()
                && !invite.is_used_up()
                && !self
                    .duties
                    .undecided
                    .keys()
                    .any(|(id, _)| *id == invite.terms().id && expired_s < CLOSING_PATIENCE_S)
                && (expired_s >= CLOSING_PATIENCE_S || reaches_all())
        };
        self.members
            .invites()
            .filter(is_expired)
            .map(|invite| invite.terms().id)
            .collect()
    }

    /// Publishes that no further machine may use an invite.
    pub(super) fn close_invite(&mut self, id: &InviteId, context: &Context<'_>) {
        let Some(invite) = self
            .members
            .invite(id)
            .filter(|invite| invite.closed_s.is_none())
        else {
            return;
        };
        // The uses that we know stay valid, even if another admin's clock is ahead of ours.
        let closed_s = Some(latest_use_s(invite).max(context.network_s));
        let status = InviteStatus {
            closed_s,
            ..invite.status_of(context.identity.node())
        };
        self.publish_fact(*id, InviteFact::Status(status));
    }

    /// States again what an admin has stated about the invites of others, before its records become
    /// invalid.
    pub(super) fn take_over_invites(&mut self, admin: NodeId, context: &Context<'_>) {
        let invites = self
            .members
            .invites()
            .filter(|invite| invite.maker() != admin);
        let facts = invites.flat_map(|invite| {
            invite
                .facts_of(admin)
                .map(move |fact| (invite, admin, fact))
        });
        for (id, fact) in copies(facts, context) {
            self.publish_fact(id, fact);
        }
    }
}

/// Our copies of these facts of former admins, each given with its invite and its owner. The facts
/// may be made up, so the copies must neither make us revoke a member, nor fill our quota.
pub(super) fn copies<'a>(
    facts: impl Iterator<Item = (&'a KnownInvite, NodeId, &'a InviteFact)>,
    context: &Context<'_>,
) -> Vec<(InviteId, InviteFact)> {
    let own = context.identity.node();
    let held = context.registry.of_owner(Kind::InviteUse, own).count();
    let mut room = OWNER_VERDICTS_MAX.saturating_sub(held) / 2;
    let mut copied = vec![];
    for (invite, owner, fact) in facts {
        let terms = invite.terms();
        match fact {
            InviteFact::Used { node, .. } => {
                // Beside a credential that we have signed, the copy would prove that the node has
                // used the invite.
                let gains_weight =
                    has_signed(own, node, context) && !has_signed(owner, node, context);
                if room > 0 && !gains_weight && invite.invalid_use(node).is_none() {
                    room -= 1;
                    copied.push((terms.id, fact.clone()));
                }
            }
            InviteFact::Status(InviteStatus {
                closed_s: Some(closed_s),
                ..
            }) => {
                // We close it as of now, but a cancellation stays one.
                let now_s = context.network_s.min(terms.expires_s.saturating_sub(1));
                let closed_s = latest_use_s(invite).max(now_s).max(*closed_s);
                let mut status = invite.status_of(own);
                status.closed_s = status.closed_s.or(Some(closed_s));
                copied.push((terms.id, InviteFact::Status(status)));
            }
            InviteFact::Made(_)
            | InviteFact::MacKey(_)
            | InviteFact::Status(_)
            | InviteFact::Provisional(_) => {}
        }
    }
    copied
}

/// Whether we have room for refusals that rest on the records of others.
fn has_few_revocations(context: &Context<'_>) -> bool {
    let since_s = context.network_s.saturating_sub(INVITE_MEMORY_S);
    let revocations = context
        .registry
        .of_owner(Kind::Revocation, context.identity.node());
    revocations
        .filter(|record| record.body().not_before_s > since_s)
        .count()
        < RECENT_REFUSALS_MAX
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
