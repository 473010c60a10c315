//! Passes the changes of the ledger and of the members to the components that they concern.

use std::time::Instant;

use ledger::Changes;
use wire::record::Kind;
use wire::{Candidate, NodeId};

use super::announced_candidates;
use crate::limits::PERSIST_DELAY;
use crate::node::{Event, Node, Output};
use crate::state::StateFile;

/// The records that only a member may have. Nodes that have learnt of its removal first never had
/// them, so records would differ forever.
const OF_MEMBERS: [Kind; 5] = [
    Kind::LinkState,
    Kind::PolicyReport,
    Kind::MachineReport,
    Kind::Sightings,
    Kind::Endpoints,
];

impl Node {
    pub(super) fn handle_changes(&mut self, changes: &Changes, now: Instant) {
        if changes.versions {
            self.access.outdate_versions(now);
        }
        if changes.invites {
            self.tables.outdate();
        }
        if changes.authority {
            self.review_certificates(now);
        }
        if changes.guests {
            self.with_naming(
                |naming, context| naming.handle_guest_removals(context, now),
                now,
            );
        }
        if changes.nodes.is_empty() && !changes.offices {
            return;
        }

        self.naming.outdate_routes();
        for node in &changes.nodes {
            self.review_member(*node, now);
        }
        self.with_naming(|naming, context| naming.names_changed(context, now), now);
        self.directory.handle_members_changed(now);
        if changes.offices {
            self.review_certificates(now);
        }
    }

    fn review_member(&mut self, node: NodeId, now: Instant) {
        let members = self.members();
        if members.claims_of(&node).is_some() && members.credentials(&node).is_none() {
            self.forget_member(node, now);
        }
        if self.members().is_former(&node) {
            self.evict(node, now);
        } else {
            self.refresh_peer(node, &self.announced_candidates(node), now);
        }
    }

    pub(in crate::node) fn refresh_peers(&mut self, now: Instant) {
        let members: Vec<NodeId> = self.members().iter().map(|claims| claims.node).collect();
        for node in members {
            self.refresh_peer(node, &self.announced_candidates(node), now);
        }
    }

    /// Adds a node to the peers, unless it is refused.
    pub(super) fn refresh_peer(&mut self, node: NodeId, candidates: &[Candidate], now: Instant) {
        let claims = self.members().claims_of(&node);
        let Some(claims) = claims.filter(|_| !self.members().is_former(&node)) else {
            return;
        };
        let noise_key = claims.noise_key;

        self.with_peering(
            |peering, context| {
                peering
                    .roster
                    .handle_member(node, noise_key, candidates, context, now)
            },
            now,
        );
        self.report_listing(node, now);
    }

    fn announced_candidates(&self, node: NodeId) -> Vec<Candidate> {
        let network = self.members().id();
        announced_candidates(
            &node,
            &self.transport.peers,
            self.directory.registry(),
            &network,
        )
    }

    /// Drops the records of a node that is not a member.
    fn forget_member(&mut self, node: NodeId, now: Instant) {
        for kind in OF_MEMBERS {
            self.directory.forget_owner(kind, node);
        }
        self.sightings.needs_review = true;
        self.peering.link_states.forget(node);
        self.forget_offers(node, now);
    }

    /// Ends the sessions with a node that is refused.
    fn evict(&mut self, node: NodeId, now: Instant) {
        self.membership.handle_refused(&node);
        if self.transport.peers.contains_key(&node) {
            self.with_peering(
                |peering, context| peering.forget_peer(&node, context.transport, now),
                now,
            );
            let name = self.name_of(&node);
            self.outputs
                .push_back(Output::Event(Event::Revoked(node, name)));
            self.publish_tables();
        }
        self.forget_if_refused(node, now);
    }

    /// Deletes the member records that nodes no longer hold.
    pub(super) fn forget_refused(&mut self, now: Instant) {
        let records = self.directory.registry().of_kind(Kind::Member);
        let owners = records.map(|record| record.body().owner);
        let refused: Vec<NodeId> = owners.filter(|it| self.members().is_former(it)).collect();
        for node in refused {
            self.forget_if_refused(node, now);
        }
    }

    fn forget_if_refused(&mut self, node: NodeId, now: Instant) {
        let members = self.members();
        if members
            .chain(&node)
            .is_some_and(|it| !members.keeps_member_record(it))
        {
            self.directory.forget_owner(Kind::Member, node);
            self.files.write_by(StateFile::Records, now + PERSIST_DELAY);
            self.with_membership(|membership, _| membership.forget_credential(&node), now);
        }
    }
}
