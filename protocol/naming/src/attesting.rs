//! Attestations of service and guest names: an admin signs which node claimed a name first, so that
//! an older member cannot take it over.
//!
//! ```text
//! a claim holds its name without an attestation ─▶ waits until it is this admin's turn ─▶ attested
//! its claim is withdrawn ─▶ attestation withdrawn, or replaced by one for the next holder
//! its claim has expired, or its owner is no longer a member ─▶ the same, after a grace period
//! ```
//!
//! A name in the access policy is different: every admin attests it, and only a delegation changes
//! the attestation. The name that a program has reserved is not attested, because it belongs to all
//! hosts alike. Nor is the claim of an ephemeral member, whose names must be free when it has gone,
//! even if no admin is online.
//!
//! There are no requests for attestations. An admin must never attest a name before a peer has the
//! same records: a claim that the admin does not know yet would lose its name. Attestations stay
//! valid while their admin is offline, for months if necessary.

use super::{Context, Naming, NamingInputs, NamingOutput, Step};
use crate::limits::{
    ATTEST_AFTER, ATTEST_AT_ONCE, ATTEST_PAUSE, ATTEST_STEP, ATTEST_STEPS_MAX, ATTESTATION_GRACE,
    ATTESTATION_GRACE_PERIOD,
};
use membership::Property;
use registry::claim::OwnershipBasis;
use registry::limits::ATTESTATIONS_PER_CLAIM;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::record::{Content, Key, key_of_attestation, key_of_claim, key_of_guest};
use wire::{Claims, Kind, Name, NodeId, Record};

/// An admin's state for attesting names.
#[derive(Default)]
pub(super) struct Attestations {
    /// Whether a peer has had the same records since the start, or enough time to send us theirs.
    pub(super) has_met: bool,
    /// Names without an attestation: the node that holds the name, and since when.
    waiting: BTreeMap<Name, (NodeId, Instant)>,
    /// Our attestations whose claim is gone, and since when.
    lapsed: BTreeMap<Name, Instant>,
    /// Our attestations that peers had to send to us.
    notified: BTreeSet<Name>,
    pub(super) next: Option<Instant>,
}

impl Attestations {
    fn review_by(&mut self, at: Instant) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}

impl Naming {
    /// Schedules a review, because claims, attestations or members have changed.
    pub fn names_changed(&mut self, context: Context<'_>, now: Instant) {
        if context.is_admin() {
            self.attestations.review_by(now + ATTEST_PAUSE);
        }
    }

    /// Notes that a peer has the same records as we have.
    pub fn handle_agreement(&mut self, context: Context<'_>, now: Instant) {
        if !std::mem::replace(&mut self.attestations.has_met, true) {
            self.names_changed(context, now);
        }
    }

    /// Handles an attestation of ours that a peer has sent. It is from before we lost our state, or
    /// we withdrew it long ago.
    pub(super) fn handle_own_attestation(&mut self, key: &Key, context: Context<'_>, now: Instant) {
        if let (true, Ok(name)) = (context.is_admin(), key.name.parse()) {
            self.attestations.notified.insert(name);
            self.attestations.review_by(now);
        }
    }

    /// If a review is due, withdraws the attestations that no longer apply. New ones follow in the
    /// next step.
    pub(super) fn refresh_attestations(
        &mut self,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        now: Instant,
    ) {
        if self.attestations.next.is_none_or(|at| now < at) {
            return;
        }
        self.attestations.next = None;
        if !context.is_admin() || self.services.reservations().lacks_policy {
            return;
        }
        let patience = self.started + ATTESTATION_GRACE_PERIOD;
        if !self.attestations.has_met && now < patience {
            return self.attestations.review_by(patience);
        }
        // If records never stop changing, a connected peer is enough.
        self.attestations.has_met |= !context.peers.is_alone();
        if self.attestations.has_met {
            self.withdraw_attestations(context, facts, now);
            self.do_next([Step::Attest]);
        }
    }

    fn withdraw_attestations(
        &mut self,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        now: Instant,
    ) {
        let own = context.own().node;
        let mut lapsed = std::mem::take(&mut self.attestations.lapsed);
        let notified = std::mem::take(&mut self.attestations.notified);

        // Skip names whose records other nodes hold: we cannot tell whether those claims still
        // exist.
        for (name, node) in attestations(context)
            .into_iter()
            .filter(|(name, _)| facts.knows(name))
        {
            let is_claimed =
                self.services.is_claimed_by(&name, &node) || self.services.has_guest(&name, &node);
            let is_living = is_claimed && context.credentials(&node).is_some();
            let is_over = if self.services.reservations().in_rules.contains(&name) {
                self.keeper(&name, context).is_none()
            } else if self.reserved(&name, context.members).is_some() {
                true
            } else if is_living {
                notified.contains(&name) && self.others_attest(&name, node, context)
            } else if is_given_up(&name, node, context) {
                true
            } else {
                let since = lapsed.remove(&name).unwrap_or(now);
                let over = (since + ATTESTATION_GRACE).max(self.started + ATTESTATION_GRACE_PERIOD);
                if now < over {
                    self.attestations.lapsed.insert(name.clone(), since);
                    self.attestations.review_by(over);
                }
                now >= over
            };

            if is_over {
                self.outputs
                    .push_back(NamingOutput::Withdraw(key_of_attestation(own, &name)));
            }
        }
    }

    /// Whether the attestations of other admins would give the name to another node.
    fn others_attest(&self, name: &Name, node: NodeId, context: Context<'_>) -> bool {
        let own = context.own().node;
        let others = |of: &NodeId| context.credentials(of).filter(|claims| claims.node != own);
        let holder = self
            .services
            .ownership(name, others)
            .map(|ownership| ownership.holder);
        holder
            .is_some_and(|holder| holder.node != node && holder.basis() == OwnershipBasis::Attested)
    }

    /// Attests claims that have held their names for long enough.
    pub(super) fn attest_claims(
        &mut self,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        now: Instant,
    ) {
        let before = std::mem::take(&mut self.attestations.waiting);
        let patience = ATTEST_AFTER + ATTEST_STEP * admins_before_us(context);
        let mut due = vec![];
        for (name, node) in self.unattested(context, facts, now) {
            let since = before
                .get(&name)
                .filter(|(holder, _)| *holder == node)
                .map_or(now, |(_, since)| *since);
            // Review again when the attestation is due. If it is due already but there was no room,
            // review soon.
            self.attestations
                .review_by((since + patience).max(now + ATTEST_PAUSE));
            if now >= since + patience && due.len() < ATTEST_AT_ONCE {
                due.push((name, node));
            } else {
                self.attestations.waiting.insert(name, (node, since));
            }
        }

        let by = context.own().node;
        for (name, node) in due {
            let key = key_of_attestation(by, &name);
            self.publish_record(Content::Attestation { by, node, name }, key, 0);
        }
    }

    /// Attests the current owner of a name without waiting, because an admin's command relies on
    /// it.
    pub fn attest_owner(&mut self, name: Name, context: Context<'_>) {
        let by = context.own().node;
        let key = key_of_attestation(by, &name);
        if let Some(node) = self.keeper(&name, context)
            && context.has_room_for(&key)
        {
            self.publish_record(Content::Attestation { by, node, name }, key, 0);
        }
    }

    /// Claims that hold their name, lack an attestation and may get ours, as many as there is room
    /// for.
    fn unattested(
        &self,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        now: Instant,
    ) -> Vec<(Name, NodeId)> {
        let own = context.own().node;
        let attested: BTreeMap<Name, NodeId> = attestations(context).into_iter().collect();
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        attested
            .values()
            .for_each(|node| *counts.entry(*node).or_default() += 1);
        let delegates = context.members.with(Property::Services);
        let delegated: BTreeSet<&Name> = delegates.flat_map(|it| &it.services).collect();
        let is_reserved = |name: &Name| {
            delegated.contains(name) || context.members.holder_of_name(name).is_some()
        };

        let mut unattested = vec![];
        let has_room = |name: &Name| context.has_room_for(&key_of_attestation(own, name));
        for name in self
            .services
            .claimed_names()
            .filter(|name| facts.knows(name))
        {
            if self.services.reservations().in_rules.contains(name) {
                if let Some(keeper) = self.keeper(name, context)
                    && attested.get(name) != Some(&keeper)
                    && has_room(name)
                {
                    unattested.push((name.clone(), keeper));
                }
                continue;
            }

            let Some(ownership) = self.ownership(name, context.members) else {
                continue;
            };
            if ownership.hosts.is_some() || is_reserved(name) {
                continue;
            }
            let node = ownership.holder.node;

            // After a restart, the node that we attested may still have a claim that we have not
            // received yet.
            let may_return = |before: &NodeId| {
                now < self.started + ATTESTATION_GRACE_PERIOD
                    && *before != node
                    && !is_given_up(name, *before, context)
            };
            if ownership.holder.basis() != OwnershipBasis::Claimed
                || context.members.is_ephemeral(&node)
                || attested.get(name).is_some_and(may_return)
            {
                continue;
            }

            let count = counts.entry(node).or_default();
            if has_room(name) && *count < ATTESTATIONS_PER_CLAIM {
                *count += 1;
                unattested.push((name.clone(), node));
            }
        }

        unattested
    }

    /// The node that keeps a name that the access policy uses.
    fn keeper(&self, name: &Name, context: Context<'_>) -> Option<NodeId> {
        if self.named_node(name, context.members).is_some() {
            return None;
        }

        let holder = self
            .ownership(name, context.members)
            .map(|ownership| ownership.holder.node);
        let delegates = context
            .members
            .with(Property::Services)
            .filter(|claims| claims.services.contains(name));
        if let Some(delegate) = delegates.min_by_key(|claims| Some(claims.node) != holder) {
            return Some(delegate.node);
        }

        let holder = holder?;
        if self.reserved(name, context.members).is_some() || context.members.is_ephemeral(&holder) {
            return None;
        }

        // A machine with new keys has a new id and the old address.
        if let Some(old) = context.members.last_claims(&holder)
            && context.credentials(&holder).is_none()
            && let Some(successor) = context.members.with_address(old.ipv6().into()).next()
        {
            return Some(successor.node);
        }
        Some(holder)
    }
}

/// The names that we have attested, each with the node whose claim it is.
fn attestations(context: Context<'_>) -> Vec<(Name, NodeId)> {
    let own = context
        .registry
        .of_owner(Kind::Attestation, context.own().node);
    let attested = |record: &Record| match record.content(&context.members.id()) {
        Ok(Content::Attestation { node, name, .. }) => Some((name, node)),
        _ => None,
    };
    own.filter_map(attested).collect()
}

/// Whether a node has withdrawn its claim to a name, or is no longer a member.
fn is_given_up(name: &Name, node: NodeId, context: Context<'_>) -> bool {
    let keys = [key_of_claim(node, name), key_of_guest(node, name)];
    keys.iter()
        .any(|key| context.registry.get(key).is_some_and(Record::is_tombstone))
        || context.members.is_removed(&node)
}

fn admins_before_us(context: Context<'_>) -> u32 {
    let own = context.own();
    let comes_before = |c: &&Claims| (c.not_before_s, c.node) < (own.not_before_s, own.node);
    let admins = context
        .members
        .admins()
        .filter_map(|it| context.credentials(&it));
    let admins = admins.filter(comes_before).count();
    u32::try_from(admins).map_or(ATTEST_STEPS_MAX, |admins| admins.min(ATTEST_STEPS_MAX))
}
