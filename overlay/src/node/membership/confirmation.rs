//! An admin's duties for all invites: confirms provisional members, revokes machines that an invite had no use for, and
//! closes expired invites.
//!
//! The holder of an expired invite and a hostile member can backdate a provisional chain, and a node that was off cannot
//! tell. Closing the invite ends that.
//!
//! Any admin can make up the records on which these duties rest, so none of them uses the root key.

use super::redemption::latest_use_s;
use super::{Context, Membership, MembershipOutput, Step};
use crate::limits::{
    CLOSING_DELAY, CLOSING_PATIENCE_S, CONFIRMATION_DELAY, INVITE_MEMORY_S, INVITE_REFUSALS_MAX,
    MAKER_DECISIONS_MAX, REFUSALS_MAX, RENEWAL_CHECK_INTERVAL,
};
use crate::log;
use crate::log::invites::Decision;
use crate::members::{InvalidUse, KnownInvite, Objection, may_admit};
use crate::peer::Peer;
use ipnet::Ipv4Net;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::enrolment::Request;
use wire::record::{Action, InviteFact, InviteStatus, Key, OWNER_VERDICTS_MAX};
use wire::{Chain, InviteId, Kind, NodeId, Record};

/// The work that an admin has noticed, and since when. It waits for the records that may change its decision.
#[derive(Default)]
pub(super) struct Duties {
    undecided: BTreeMap<(InviteId, NodeId), Instant>,
    expired: BTreeMap<InviteId, Instant>,
}

impl Membership {
    /// Does the duties that are due.
    pub(super) fn review_duties(&mut self, context: &Context<'_>, now: Instant) {
        if context.peers.is_alone() || self.members.allows_provisional.is_none() {
            self.duties = Duties::default();
            return;
        }
        let delay = CONFIRMATION_DELAY + RENEWAL_CHECK_INTERVAL * self.stagger();
        let undecided = self.undecided(context);
        let ready = due(&mut self.duties.undecided, undecided, |since| now >= since + delay, now);
        for (invite, node) in self.affordable(ready, context) {
            self.push(MembershipOutput::Continue(Step::Decide(invite, node)));
        }
        let expired = self.expired(context);
        for invite in due(&mut self.duties.expired, expired, |since| now >= since + CLOSING_DELAY, now) {
            self.close_invite(&invite, context);
        }
    }

    /// Leaves out the decisions with which others could fill our log and our revocations.
    fn affordable(
        &self,
        mut ready: Vec<(InviteId, NodeId)>,
        context: &Context<'_>,
    ) -> Vec<(InviteId, NodeId)> {
        if ready.is_empty() {
            return ready;
        }
        let own = context.identity.node();
        let records = context.registry.of_owner(Kind::LogEntry, own);
        let entries = records.filter_map(Record::log_entry);
        let logged: Vec<Decision> = entries.filter_map(|it| Decision::of(&it.change, it.signed_s)).collect();
        let mut by_invite = BTreeMap::new();
        let mut by_maker = BTreeMap::new();
        ready.retain(|(id, node)| {
            let Some(invite) = self.members.invite(id) else { return false };
            if invite.is_provisional_in_vain(node) {
                let short_id = log::invites::short(id);
                let refusals = logged.iter().filter(|it| it.is_refusal && it.invite == short_id);
                let count = by_invite.entry(*id).or_insert_with(|| refusals.count());
                *count += 1;
                if *count > INVITE_REFUSALS_MAX {
                    return false;
                }
            }
            if !self.is_limited(invite, node, own) {
                return true;
            }
            let maker = invite.maker();
            let count = by_maker.entry(maker).or_insert_with(|| self.decision_count(maker, &logged, context));
            *count += 1;
            *count <= MAKER_DECISIONS_MAX
        });
        ready
    }

    /// Whether [`MAKER_DECISIONS_MAX`] applies to the decision about a machine.
    fn is_limited(&self, invite: &KnownInvite, node: &NodeId, own: NodeId) -> bool {
        let is_valid = invite.invalid_use(node).is_none();
        if invite.maker() == own {
            let is_its_use =
                |fact: &InviteFact| matches!(fact, InviteFact::Used { node: user, .. } if user == node);
            return !is_valid && invite.use_by(node).is_some() && !invite.facts_of(own).any(is_its_use);
        }
        // The confirmation of an ephemeral member leaves no entry.
        let objection = self.members.chain(node).and_then(|chain| self.members.objection(chain));
        let is_confirmation = is_valid && matches!(objection, None | Some(Objection::Displaced));
        invite.use_by(node).is_some() && !(invite.terms().is_ephemeral && is_confirmation)
    }

    /// How many of our decisions count against the maker of invites: for our own invites, only the refusals.
    fn decision_count(&self, maker: NodeId, logged: &[Decision], context: &Context<'_>) -> usize {
        let is_own = maker == context.identity.node();
        let makers: BTreeSet<(String, NodeId)> =
            self.members.invites().map(|it| (log::invites::short(&it.terms().id), it.maker())).collect();
        let counts = |decision: &&Decision| {
            if makers.contains(&(decision.invite.clone(), maker)) {
                return decision.is_refusal || !is_own;
            }
            // An admin can make nodes forget its invites early.
            let is_recent = context.unix_s < decision.signed_s.saturating_add(INVITE_MEMORY_S);
            !is_own && is_recent && !makers.iter().any(|(id, _)| *id == decision.invite)
        };
        logged.iter().filter(counts).count()
    }

    /// The machines that need a confirmation or a revocation.
    fn undecided(&self, context: &Context<'_>) -> BTreeSet<(InviteId, NodeId)> {
        let mut undecided = BTreeSet::new();
        for invite in self.members.invites() {
            let own_closing_s = invite.status_of(context.identity.node()).closed_s;
            for (rank, used) in invite.uses.iter().enumerate() {
                // Another admin can backdate its closing, so only our own counts against a recorded use.
                let is_late =
                    used.is_provisional || own_closing_s.is_some_and(|closed_s| used.at_s > closed_s);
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
        let chains = self.members.provisional().filter(|it| self.is_revocable_member(&it.claims().node));
        undecided.extend(chains.filter_map(|chain| Some((chain.terms()?.id, chain.claims().node))));
        undecided
    }

    /// Whether a node's membership can rest on its use of an invite. The record of a use may name any node, so its owner
    /// must also have signed a credential for it.
    fn has_joined_with(&self, invite: &KnownInvite, node: &NodeId, context: &Context<'_>) -> bool {
        // The credentials of ephemeral members do not last, and we may hold none.
        let Some(chain) = self.members.chain(node) else { return invite.terms().is_ephemeral };
        if let Some(terms) = chain.terms() {
            return terms.id == invite.terms().id;
        }
        let vouches = |owner| chain.claims().roles.is_ephemeral || has_signed(owner, node, context);
        invite.facts().any(|(key, fact)| {
            matches!(fact, InviteFact::Used { node: user, .. } if user == node) && vouches(key.owner)
        })
    }

    /// Confirms or refuses a machine that has used an invite.
    pub(super) fn decide(&mut self, id: &InviteId, node: NodeId, context: &mut Context<'_>) {
        let Some(invite) = self.members.invite(id) else { return };
        let used = invite.use_by(&node).copied();
        // Ephemeral members would soon fill the log with their confirmations.
        let is_logged = !invite.terms().is_ephemeral;
        let invalid = invite.invalid_use(&node);
        let chain = self.members.chain(&node).cloned();
        let objection = match &chain {
            Some(chain) if chain.terms().is_some_and(|terms| terms.id == *id) => {
                match self.members.objection(chain) {
                    None | Some(Objection::Displaced) => {
                        self.confirm(chain, context).is_none().then_some(Objection::Displaced)
                    }
                    Some(Objection::Unrecorded) => return,
                    Some(objection) => Some(objection),
                }
            }
            // Its membership does not rest on this use.
            Some(_) if used.is_none_or(|used| used.is_provisional) => None,
            Some(_) | None => invalid.map(Objection::Use),
        };
        let Some(used) = used else { return };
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

    /// Signs the credential of a provisional member, with another name or address if it has lost its own. `None` if the
    /// network has no place for it.
    fn confirm(&mut self, chain: &Chain, context: &mut Context<'_>) -> Option<()> {
        let mut claims = chain.claims().clone();
        if self.members.is_revoked_itself(&claims) {
            return Some(());
        }
        let terms = chain.terms()?;
        let node = claims.node;
        let wish = Request { node, binding: chain.binding(), name: claims.name, requires_exact_name: false };
        let promised = self.name_for(terms.name.as_ref(), &wish, context);
        claims.name = promised.or_else(|_| self.name_for(None, &wish, context)).ok()?;
        let address = claims.ipv4.addr();
        if !self.has_address(&node, address) && self.free_address(Some(address), Some(&terms.id)).is_err() {
            let address = self.any_free_address(terms.is_ephemeral, context).ok()?;
            claims.ipv4 = Ipv4Net::new_assert(address, claims.ipv4.prefix_len());
        }
        self.reissue(claims, context).ok()
    }

    fn refuse(&mut self, node: NodeId, action: Action, context: &Context<'_>) {
        let own = context.identity.node();
        let has_room = context.registry.of_owner(Kind::Revocation, own).count() < REFUSALS_MAX;
        if has_room && self.is_revocable_member(&node) && self.revoke_node(node, false, context).is_ok() {
            self.push(MembershipOutput::Log(action));
        }
    }

    /// The expired invites that could still gain a provisional member, once every honest one has had its chance: at once
    /// if we reach all nodes that could have admitted one, and otherwise after [`CLOSING_PATIENCE_S`].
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
            let Some(expired_s) = context.unix_s.checked_sub(invite.terms().expires_s) else { return false };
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
        self.members.invites().filter(is_expired).map(|invite| invite.terms().id).collect()
    }

    /// Publishes that no further machine may use an invite.
    pub(super) fn close_invite(&mut self, id: &InviteId, context: &Context<'_>) {
        let Some(invite) = self.members.invite(id).filter(|invite| invite.closed_s.is_none()) else { return };
        // The uses that we know stay valid, even if another admin's clock is ahead of ours.
        let closed_s = Some(latest_use_s(invite).max(context.unix_s));
        let status = InviteStatus { closed_s, ..invite.status_of(context.identity.node()) };
        self.publish_fact(*id, InviteFact::Status(status));
    }

    /// States again what an admin has stated about the invites of others, before its records become invalid.
    pub(super) fn take_over_invites(&mut self, admin: NodeId, context: &Context<'_>) {
        let invites = self.members.invites().filter(|invite| invite.maker() != admin);
        let facts = invites.flat_map(|invite| invite.facts_of(admin).map(move |fact| (invite, admin, fact)));
        for (id, fact) in copies(facts, context) {
            self.publish_fact(id, fact);
        }
    }
}

/// What we may state in place of these facts of former admins, each given with its invite and its owner. They may be
/// made up, so the copies must neither make us revoke a member, nor fill our quota.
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
                // Beside a credential that we have signed, the copy would prove that the node has used the invite.
                let gains_weight = has_signed(own, node, context) && !has_signed(owner, node, context);
                if room > 0 && !gains_weight && invite.invalid_use(node).is_none() {
                    room -= 1;
                    copied.push((terms.id, fact.clone()));
                }
            }
            InviteFact::Status(InviteStatus { closed_s: Some(closed_s), .. }) => {
                // We close it as of now, but a cancellation stays one.
                let now_s = context.unix_s.min(terms.expires_s.saturating_sub(1));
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

/// Whether we hold a credential that an admin has signed for a node.
fn has_signed(admin: NodeId, node: &NodeId, context: &Context<'_>) -> bool {
    context.registry.get(&Key { kind: Kind::Reissue, owner: admin, name: node.to_string() }).is_some()
}

/// Replaces the keys of `noticed` with `present`, and returns those that have waited long enough.
fn due<K: Ord + Copy>(
    noticed: &mut BTreeMap<K, Instant>,
    present: BTreeSet<K>,
    has_waited: impl Fn(Instant) -> bool,
    now: Instant,
) -> Vec<K> {
    noticed.retain(|key, _| present.contains(key));
    present.into_iter().filter(|key| has_waited(*noticed.entry(*key).or_insert(now))).collect()
}
