//! Lighthouses: the few members of a large network that hold the soft state of all others, as those of
//! Nebula do. Nobody configures them.
//!
//! ```text
//! too few lighthouses, or too few that answer   a member that can be dialled may volunteer, with a lease
//! enough better ones answer                     a lighthouse resigns
//! ```
//!
//! The chance to volunteer starts low and grows exponentially, so that few of thousands of candidates
//! do (Nonnenmacher and Biersack, "Optimal Multicast Feedback", INFOCOM 1998). A lighthouse has no
//! authority: the records that it passes on are signed by their owners.

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{
    ANCHORS_TARGET, LIGHTHOUSE_TTL_S, LIGHTHOUSES_MAX, MEMBERS_PER_LIGHTHOUSE, VOLUNTEER_FACTOR,
};
use crate::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::record::{Content, Key};
use wire::{Kind, NodeId};

/// The members that have a lighthouse's lease.
#[derive(Default)]
pub(super) struct Lighthouses {
    /// Whether each of them is an anchor.
    are_anchors: BTreeMap<NodeId, bool>,
    /// Number of consecutive reviews in which lighthouses were missing.
    rounds: u32,
}

/// What peering knows about this node's fitness, and about the lighthouses.
pub(crate) struct Candidacy {
    /// Whether this node relays for others, and they can probably dial it.
    pub(crate) is_fit: bool,
    pub(crate) is_anchor: bool,
    /// The lighthouses that have ignored our initiations.
    pub(crate) silent: BTreeSet<NodeId>,
}

impl Directory {
    /// The lighthouses, possibly including this node, ordered by id.
    pub(crate) fn lighthouses(&self) -> impl Iterator<Item = NodeId> {
        self.lighthouses.are_anchors.keys().copied()
    }

    pub(crate) fn is_lighthouse(&self, node: &NodeId) -> bool {
        self.lighthouses.are_anchors.contains_key(node)
    }

    pub(crate) fn connected_lighthouses(&self) -> impl Iterator<Item = NodeId> {
        self.lighthouses()
            .filter(|node| self.peers.get(node).is_some_and(|peer| peer.is_connected()))
    }

    /// Notes whether a node is a lighthouse or a pending member, after its lease or its standing has
    /// changed. Every node holds the location of both.
    pub(crate) fn review_owner(&mut self, node: NodeId, context: &Context<'_>, now: Instant) {
        let lease = self.registry.get(&Key::only(Kind::Lighthouse, node));
        let was_lighthouse = self.is_lighthouse(&node);
        match lease.map(|lease| lease.accepted_content(&context.members.id())) {
            Some(Ok(Content::Lighthouse { is_anchor, .. })) => {
                self.lighthouses.are_anchors.insert(node, is_anchor)
            }
            _ => self.lighthouses.are_anchors.remove(&node),
        };

        let chain = context.members.chain(&node);
        let is_pending = chain.is_some_and(|chain| context.members.is_pending(chain));
        self.registry
            .set_prominent(node, is_pending || self.is_lighthouse(&node));
        if self.is_lighthouse(&node) != was_lighthouse {
            self.review_holding(context, now);
            self.push(DirectoryOutput::ConnectionsChanged);
        }
    }

    /// Volunteers, renews our lease, or resigns. Call it in each regular review.
    pub(crate) fn review_candidacy(
        &mut self,
        candidacy: &Candidacy,
        context: &Context<'_>,
        random: &mut Random,
        now: Instant,
    ) {
        let members = context.members.invited_count();
        let target = (members / MEMBERS_PER_LIGHTHOUSE).min(LIGHTHOUSES_MAX);
        let is_fit =
            candidacy.is_fit && self.peers.is_large && !context.is_revoked && !self.is_closing;

        if self.is_lighthouse(&self.own) {
            if !is_fit || self.better_lighthouses(candidacy) >= target {
                self.resign(context, now);
            } else if self.is_lease_outdated(candidacy, now) {
                self.volunteer(candidacy, context, now);
            }
            return;
        }

        // Until a peer has had the same records, we may lack the leases.
        let knows_leases = self.peers.connected().any(|peer| peer.has_agreed);
        let missing = self.missing_lighthouses(target, candidacy) as u64;
        if !is_fit || !knows_leases || missing == 0 {
            self.lighthouses.rounds = 0;
            return;
        }

        let chances =
            missing.saturating_mul(VOLUNTEER_FACTOR.saturating_pow(self.lighthouses.rounds));
        self.lighthouses.rounds += 1;
        if random.u64() % (members as u64) < chances {
            self.lighthouses.rounds = 0;
            self.volunteer(candidacy, context, now);
        }
    }

    /// Number of lighthouses that answer and rank above this node: anchors first, then low ids.
    fn better_lighthouses(&self, candidacy: &Candidacy) -> usize {
        let own = (!candidacy.is_anchor, self.own);
        self.connected_lighthouses()
            .filter(|node| (!self.lighthouses.are_anchors[node], *node) < own)
            .count()
    }

    /// Number of lighthouses that the network lacks. An anchor counts only anchors, and so displaces
    /// the others, which perhaps only their own site can dial.
    fn missing_lighthouses(&self, target: usize, candidacy: &Candidacy) -> usize {
        let answering = self
            .lighthouses()
            .filter(|node| !candidacy.silent.contains(node));
        let answering = answering.count();
        if answering < ANCHORS_TARGET {
            return target.saturating_sub(answering);
        }
        let are_anchors = self.lighthouses.are_anchors.values();
        let as_good = are_anchors.filter(|is_anchor| **is_anchor >= candidacy.is_anchor);
        target.saturating_sub(as_good.count())
    }

    fn is_lease_outdated(&self, candidacy: &Candidacy, now: Instant) -> bool {
        let lease = self.registry.get(&Key::only(Kind::Lighthouse, self.own));
        let age_s = lease.and_then(|lease| self.age_s(lease, now));
        age_s.is_none_or(|age_s| age_s >= LIGHTHOUSE_TTL_S / 2)
            || self.lighthouses.are_anchors.get(&self.own) != Some(&candidacy.is_anchor)
    }

    fn volunteer(&mut self, candidacy: &Candidacy, context: &Context<'_>, now: Instant) {
        let content = Content::Lighthouse {
            node: self.own,
            is_anchor: candidacy.is_anchor,
        };
        let key = Key::only(Kind::Lighthouse, self.own);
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
    pub(crate) fn resign(&mut self, context: &Context<'_>, now: Instant) {
        if self.is_lighthouse(&self.own) {
            self.withdraw(&Key::only(Kind::Lighthouse, self.own), context, now);
        }
    }
}
