//! Lighthouses: the few members of a large network that hold the soft state of all others, as those of
//! Nebula do. Nobody configures them.
//!
//! A member that can be dialled is *fit*, and may volunteer with a lease. Of the volunteers that
//! answer, every node *chooses* the best by the same rule: anchors first, then those that joined first.
//! New identities therefore cannot displace established lighthouses.
//!
//! ```text
//! a place is empty           a fit member volunteers, with a chance that grows with time
//!                            (the most senior ones and restarted lighthouses at once)
//! it would be chosen         it volunteers after a long delay
//!                            (one of the most senior at once, if it has just started)
//! it is no longer chosen     it resigns
//! ```
//!
//! The growing chance lets few of thousands of candidates volunteer (Nonnenmacher and Biersack,
//! "Optimal Multicast Feedback", INFOCOM 1998). A lighthouse can withhold records, but not forge them.

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{
    ANCHORS_TARGET, DISPLACEMENT_DELAY, DISPLACEMENT_STAGGER, LIGHTHOUSE_TTL_S, LIGHTHOUSES_MAX,
    MEMBERS_PER_LIGHTHOUSE, RETURN_TIME, VOLUNTEER_DIVISOR, VOLUNTEER_DOUBLING, WEB_LIGHTHOUSES,
};
use keys::Random;
use membership::Members;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::record::{Content, Key, LighthouseAccess};
use wire::{Claims, Kind, NodeId};

/// The members that have a lighthouse's lease, and this node's way to becoming one.
#[derive(Default)]
pub(super) struct Lighthouses {
    leases: BTreeMap<NodeId, LighthouseAccess>,
    /// Since when places have been empty.
    empty_since: Option<Instant>,
    /// Whether we have been a lighthouse since our start.
    has_served: bool,
    /// When to displace a lighthouse of lower rank.
    displace_at: Option<Instant>,
    /// The last result of [`Self::is_senior`], and the [`Members::version`] for which it holds.
    seniority: Option<(bool, u64)>,
}

impl Lighthouses {
    /// Whether fewer members than there are places have joined before this one. Finding that out may
    /// walk over all members, so it happens only after they have changed.
    fn is_senior(&mut self, members: &Members) -> bool {
        if let Some((is_senior, version)) = self.seniority
            && version == members.version()
        {
            return is_senior;
        }
        let places = places(members);
        let is_senior = seniors(members).take(places).count() < places;
        self.seniority = Some((is_senior, members.version()));
        is_senior
    }

    /// The next candidacy must wait from its own beginning.
    fn stop_waiting(&mut self) {
        self.empty_since = None;
        self.displace_at = None;
    }
}

/// This node's fitness, and the state of its connections to lighthouses.
pub struct Candidacy {
    /// `None` unless this node relays for others, and they can probably dial it.
    pub access: Option<LighthouseAccess>,
    /// Whether all dial-backs have failed, although this node was never too busy for them.
    pub is_firewalled: bool,
    /// The lighthouses that have ignored our initiations.
    pub silent: BTreeSet<NodeId>,
}

/// A lighthouse, or this node as a candidate.
type Volunteer = (NodeId, LighthouseAccess);

impl Directory {
    /// The lighthouses, possibly including this node, ordered by id. Leases count only in a large
    /// network, because only there would honest members compete.
    pub fn lighthouses(&self) -> impl Iterator<Item = NodeId> {
        self.volunteers().map(|(node, _)| node)
    }

    fn volunteers(&self) -> impl Iterator<Item = Volunteer> {
        let leases = self.peers.is_large.then_some(&self.lighthouses.leases);
        leases
            .into_iter()
            .flatten()
            .map(|(node, access)| (*node, *access))
    }

    /// Whether a member holds the soft state of all others.
    pub fn is_lighthouse(&self, node: &NodeId) -> bool {
        self.peers.is_large && self.has_lighthouse_lease(node)
    }

    pub(super) fn has_lighthouse_lease(&self, node: &NodeId) -> bool {
        self.lighthouses.leases.contains_key(node)
    }

    pub(crate) fn connected_lighthouses(&self) -> impl Iterator<Item = NodeId> {
        self.lighthouses()
            .filter(|node| self.peers.is_connected(node))
    }

    /// The best lighthouses among those that `answers` accepts.
    pub fn chosen_lighthouses(
        &self,
        answers: impl Fn(&NodeId) -> bool,
        members: &Members,
    ) -> BTreeSet<NodeId> {
        choose(self.volunteers().filter(|(node, _)| answers(node)), members)
    }

    /// The lighthouses that joined first, one for each place. Unlike the chosen ones, they do not depend
    /// on the claims in their own leases.
    pub fn senior_lighthouses(&self, members: &Members) -> BTreeSet<NodeId> {
        let plain = LighthouseAccess {
            is_anchor: false,
            has_web_port: false,
        };
        choose(self.lighthouses().map(|node| (node, plain)), members)
    }

    /// Reads a node's lease and standing again, after one of them has changed.
    pub fn review_owner(&mut self, node: NodeId, context: &Context<'_>, now: Instant) {
        let lease = self.registry.get(&Key::only(Kind::Lighthouse, node));
        let before = match lease.map(|lease| lease.accepted_content(&context.members.id())) {
            Some(Ok(Content::Lighthouse { access, .. })) => {
                self.lighthouses.leases.insert(node, access)
            }
            _ => self.lighthouses.leases.remove(&node),
        };

        if let Some(positions) = &mut self.sharding.positions {
            positions.set_member(node, context.members.credentials(&node).is_some());
        }
        self.review_common_location(node, context.members.chain(&node), context);
        if self.lighthouses.leases.get(&node) != before.as_ref() {
            self.review_leaf_role(context, now);
            self.push(DirectoryOutput::ConnectionsChanged);
        }
    }

    /// Volunteers, renews our lease, or resigns. Call it in each regular review.
    pub fn review_candidacy(
        &mut self,
        candidacy: &Candidacy,
        context: &Context<'_>,
        random: &mut Random,
        now: Instant,
    ) {
        let may_serve = self.peers.is_large && !context.is_revoked && !self.is_closing;
        let is_lighthouse = self.is_lighthouse(&self.own);
        let rivals = self.rivals(candidacy);
        let would_be_chosen = |access: &LighthouseAccess| {
            let all = rivals.iter().copied().chain([(self.own, *access)]);
            choose(all, context.members).contains(&self.own)
        };

        // A senior member would displace another lighthouse later anyway, and each change moves leaves.
        // After a restart of all machines, it may be too busy to find out that it is an anchor.
        let is_returning = now < self.started + RETURN_TIME
            && !candidacy.is_firewalled
            && self.lighthouses.is_senior(context.members);
        let access = candidacy.access.map(|access| LighthouseAccess {
            is_anchor: access.is_anchor || is_returning,
            ..access
        });
        let Some(access) = access.filter(|it| may_serve && would_be_chosen(it)) else {
            self.lighthouses.stop_waiting();
            return self.resign(context, now);
        };

        let is_due = if is_lighthouse {
            self.is_lease_outdated(access, now)
        } else if !self.peers.connected().any(|peer| peer.has_agreed) {
            // Until a peer has had the same records, we may lack the leases.
            false
        } else if is_returning {
            true
        } else {
            let empty_places = empty_places(&rivals, access, context.members);
            self.is_our_turn_to_volunteer(empty_places, context, random, now)
        };
        if is_due {
            self.volunteer(access, context, now);
        }
    }

    /// The other lighthouses with which this node competes for a place.
    fn rivals(&self, candidacy: &Candidacy) -> Vec<Volunteer> {
        let others = || self.volunteers().filter(|(node, _)| *node != self.own);
        if self.is_lighthouse(&self.own) {
            // A lighthouse yields only to those that it reaches.
            let reached = others().filter(|(node, _)| self.peers.is_connected(node));
            return reached.collect();
        }

        // While enough lighthouses answer, the silent ones keep their places until their leases end.
        // They may only have been overloaded, and we have not dialled them since.
        let answering = others().filter(|(node, _)| !candidacy.silent.contains(node));
        let answering: Vec<Volunteer> = answering.collect();
        if answering.len() < ANCHORS_TARGET {
            answering
        } else {
            others().collect()
        }
    }

    fn is_our_turn_to_volunteer(
        &mut self,
        empty_places: usize,
        context: &Context<'_>,
        random: &mut Random,
        now: Instant,
    ) -> bool {
        let state = &mut self.lighthouses;
        if empty_places == 0 {
            state.empty_since = None;
            let rank = || u32::try_from(seniors(context.members).count()).unwrap_or(u32::MAX);
            let delay = || DISPLACEMENT_DELAY + DISPLACEMENT_STAGGER * rank();
            return now >= *state.displace_at.get_or_insert_with(|| now + delay());
        }

        // A lighthouse that has restarted may be the only fit member. Peers have kept its tombstone.
        let own_lease = self.registry.get(&Key::only(Kind::Lighthouse, self.own));
        if own_lease.is_some() && !state.has_served {
            return true;
        }

        // The most senior members would displace any others later, so they go first.
        if state.is_senior(context.members) {
            return true;
        }
        let waited = now - *state.empty_since.get_or_insert(now);
        if waited.is_zero() {
            return false;
        }

        let doublings = waited.div_duration_f32(VOLUNTEER_DOUBLING) as u32;
        let wins = 2_u64
            .saturating_pow(doublings)
            .saturating_mul(empty_places as u64);
        let lots = VOLUNTEER_DIVISOR * context.members.invited_count() as u64;
        random.u64() % lots < wins
    }

    fn is_lease_outdated(&self, access: LighthouseAccess, now: Instant) -> bool {
        let lease = self.registry.get(&Key::only(Kind::Lighthouse, self.own));
        let age_s = lease.and_then(|lease| self.age_s(lease, now));
        age_s.is_none_or(|age_s| age_s >= LIGHTHOUSE_TTL_S / 2)
            || self.lighthouses.leases.get(&self.own) != Some(&access)
    }

    fn volunteer(&mut self, access: LighthouseAccess, context: &Context<'_>, now: Instant) {
        self.lighthouses.has_served = true;
        self.lighthouses.stop_waiting();
        let node = self.own;
        let content = Content::Lighthouse { node, access };
        let key = Key::only(Kind::Lighthouse, node);
        self.publish_lease(
            &content,
            &key,
            LIGHTHOUSE_TTL_S,
            BTreeMap::new(),
            context,
            now,
        );
    }

    /// Withdraws our lease, if we have one.
    pub fn resign(&mut self, context: &Context<'_>, now: Instant) {
        if self.has_lighthouse_lease(&self.own) {
            self.withdraw(&Key::only(Kind::Lighthouse, self.own), context, now);
        }
    }
}

/// Number of lighthouses that a large network wants.
fn places(members: &Members) -> usize {
    (members.invited_count() / MEMBERS_PER_LIGHTHOUSE).min(LIGHTHOUSES_MAX)
}

/// Number of places that a candidate would fill without a delay. For an anchor, those of lighthouses
/// that are not anchors count as empty.
fn empty_places(rivals: &[Volunteer], own: LighthouseAccess, members: &Members) -> usize {
    let as_good = rivals
        .iter()
        .filter(|(_, access)| access.is_anchor || !own.is_anchor);
    let on_web_port = rivals.iter().filter(|(_, access)| access.has_web_port);
    let web_places = if own.has_web_port { WEB_LIGHTHOUSES } else { 0 };

    let empty = places(members).saturating_sub(as_good.count());
    empty.max(web_places.saturating_sub(on_web_port.count()))
}

/// The volunteers that rank highest, and the best of those on the web's port.
fn choose(volunteers: impl Iterator<Item = Volunteer>, members: &Members) -> BTreeSet<NodeId> {
    let mut ranked: Vec<Volunteer> = volunteers.collect();
    // `false` sorts first.
    ranked.sort_by_cached_key(|(node, access)| {
        let seniority = members.credentials(node).map(seniority);
        (!access.is_anchor, seniority.unwrap_or(u64::MAX), *node)
    });

    let on_web_port = ranked.iter().filter(|(_, access)| access.has_web_port);
    let best = ranked.iter().take(places(members));
    best.chain(on_web_port.take(WEB_LIGHTHOUSES))
        .map(|(node, _)| *node)
        .collect()
}

/// When a member joined, in seconds since 1970. Members that are not in the ledger come last.
fn seniority(claims: &Claims) -> u64 {
    if claims.roles.is_ephemeral || claims.roles.is_provisional {
        u64::MAX
    } else {
        claims.not_before_s
    }
}

/// The members that rank above this one by their seniority.
fn seniors(members: &Members) -> impl Iterator<Item = &Claims> {
    let rank = |claims: &Claims| (seniority(claims), claims.node);
    let own = rank(members.own());
    members.iter().filter(move |claims| rank(claims) < own)
}
