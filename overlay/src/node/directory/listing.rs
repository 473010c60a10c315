//! Listed and unlisted members of an open network.
//!
//! Only listed members choose each other as neighbours. An unlisted member receives records from the listed members that
//! it is connected to, and forwards none, so its arrival and departure never change the broadcast tree.

use super::{Context, Directory};
use crate::limits::PUBLIC_RECORD_WEIGHT;
use std::time::Instant;
use wire::record::Content;
use wire::{Kind, NodeId};

impl Directory {
    /// Adds a peer that must not become a neighbour.
    pub(crate) fn handle_unlisted(&mut self, node: NodeId) {
        self.peers.handle_known(node);
        self.peers.unlisted.insert(node);
    }

    /// Notes that a peer joined with the public link.
    pub(crate) fn handle_public(&mut self, node: NodeId) {
        self.peers.public.insert(node);
    }

    /// Notes whether a peer or this node is listed. Returns whether that has changed.
    pub(crate) fn handle_listing(&mut self, node: NodeId, is_listed: bool, now: Instant) -> bool {
        if node == self.own {
            if std::mem::replace(&mut self.peers.are_we_unlisted, !is_listed) != is_listed {
                return false;
            }
        } else if is_listed && self.peers.unlisted.remove(&node) {
            self.handle_known(node, now);
        } else if !is_listed && self.peers.get(&node).is_some() && self.peers.unlisted.insert(node) {
            self.forget_neighbour(&node, now);
        } else {
            return false;
        }
        self.gossip_neighbours_changed(now);
        true
    }

    /// Deletes the member record and the link state of a public member.
    pub(crate) fn forget_listing(&mut self, node: NodeId) {
        self.registry.forget_owner(Kind::Member, node);
        self.registry.forget_owner(Kind::LinkState, node);
        self.registry.restrict(node, false);
    }

    /// Whether this node keeps sessions with all listed peers.
    pub(crate) fn is_full_mesh(&self) -> bool {
        self.peers.is_full_mesh()
    }

    /// Number of unlisted peers.
    pub(crate) fn unlisted_count(&self) -> usize {
        self.peers.unlisted.len()
    }

    /// Applies the quota for public members to the owner of a valid record, and returns whether it exceeds their rate.
    /// Unlike other owners' records, such a record is not even stored, because anti-entropy would spread it.
    pub(super) fn restrain(
        &mut self,
        owner: NodeId,
        content: &Content,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let shows_lease =
            matches!(content, Content::Member { chain, .. } if chain.claims().roles.is_public());
        if !shows_lease && !context.members.is_public(&owner) {
            return false;
        }
        self.registry.restrict(owner, true);
        owner != self.own && !self.public_rate.take_weighted(owner, PUBLIC_RECORD_WEIGHT, now)
    }
}
