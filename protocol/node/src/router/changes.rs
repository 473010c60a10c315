//! Passes the changes of the ledger and of the members to the components that they concern.

use std::time::Instant;

use ipnet::IpNet;
use ledger::Changes;
use wire::control::Message;
use wire::record::Kind;
use wire::{Candidate, Claims, NodeId};

use crate::{Node, Output};
use component::Event;
use component::state::StateFile;
use membership::Property;
use membership::limits::PERSIST_DELAY;

/// The records that only a member may have. Nodes that have learnt of its removal first never had
/// them, so records would differ forever.
const OF_MEMBERS: [Kind; 6] = [
    Kind::LinkState,
    Kind::PolicyReport,
    Kind::MachineReport,
    Kind::Sightings,
    Kind::Endpoints,
    Kind::Ipv4Only,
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
        if changes.users {
            self.with_naming(|naming, context| naming.handle_users(context), now);
        }
        if changes.users || changes.guests {
            self.report_blocked();
        }
        if changes.nodes.is_empty() && !changes.offices {
            return;
        }

        self.review_size(now);
        let peers = self.peering.peers();
        if peers.is_partial()
            && !changes.offices
            && !changes.nodes.iter().any(|it| peers.contains_key(it))
        {
            self.postpone_changes(now);
        } else {
            self.naming.outdate_routes();
        }

        for node in &changes.nodes {
            self.review_member(*node, now);
        }
        self.with_naming(|naming, context| naming.names_changed(context, now), now);
        self.directory.handle_members_changed(now);
        if changes.offices {
            self.review_certificates(now);
        }
    }

    /// Lets the caller end the open connections of devices that have lost their access.
    pub(super) fn report_blocked(&mut self) {
        let members = self.members();
        let machines = members.suspended().flat_map(Claims::exclusive_prefixes);
        let guests = self.naming.blocked_addresses(members).into_iter();

        let prefixes: Vec<IpNet> = machines.chain(guests.map(IpNet::from)).collect();
        if !prefixes.is_empty() {
            let event = Event::Blocked(prefixes);
            self.outputs.push_back(Output::Event(event));
        }
    }

    /// Notes whether the network is large, and whether members become peers only on demand. If that
    /// ends, all of them do.
    pub(crate) fn review_size(&mut self, now: Instant) {
        self.with_directory(
            |directory, context| directory.review_leaf_role(context, now),
            now,
        );
        let is_partial = !self.members().is_small();
        if !self.peering.handle_size(is_partial) {
            return;
        }

        self.directory.handle_size(is_partial, now);
        self.peering.review_connections(now);
        self.naming.outdate_routes();
        if !is_partial {
            self.refresh_peers(now);
        }
    }

    fn review_member(&mut self, node: NodeId, now: Instant) {
        let members = self.members();
        let is_known = members.claims_of(&node).is_some() || members.is_removed(&node);
        if is_known && members.credentials(&node).is_none() {
            self.forget_member(node, now);
        }

        let is_postponed = self.membership.is_eviction_postponed(&node);
        let is_blocked = is_postponed || self.members().is_suspended(&node);
        let was_postponed = self.peering.postpone_eviction(&node, is_postponed);
        if was_postponed && !is_postponed && self.members().is_former(&node) {
            // It learns of its revocation from the refusal of its next handshake.
            self.send(&node, &Message::Close, now);
        }
        if is_blocked && self.peering.peers().contains_key(&node) {
            self.peering.stop_relaying_for(node, now);
        }

        if !self.members().is_former(&node) {
            self.review_peer(node, now);
        } else if !is_postponed {
            self.evict(node, now);
        }
        self.review_owner(node, now);
    }

    pub(crate) fn refresh_peers(&mut self, now: Instant) {
        let members: Vec<NodeId> = self.members().iter().map(|claims| claims.node).collect();
        for node in members {
            self.review_peer(node, now);
        }
    }

    /// Makes a member a peer if it must always be one.
    pub(crate) fn review_peer(&mut self, node: NodeId, now: Instant) {
        self.with_peering(|peering| peering.review_member(node, now), now);
        self.report_listing(node, now);
    }

    /// Makes a node a peer, unless it is unknown or refused.
    pub(crate) fn add_peer(&mut self, node: NodeId, now: Instant) {
        self.with_peering(|peering| peering.add_peer(node, now), now);
    }

    /// Starts a handshake with a member, and keeps the session for a while.
    pub(crate) fn need_session(&mut self, node: NodeId, now: Instant) {
        self.add_peer(node, now);
        self.peering.need_session(&node, now);
    }

    /// Handles the addresses in a node's member record.
    pub(super) fn handle_announcement(
        &mut self,
        node: NodeId,
        candidates: &[Candidate],
        now: Instant,
    ) {
        self.review_size(now);
        self.review_peer(node, now);
        self.with_peering(
            |peering| peering.handle_announcement(node, candidates, now),
            now,
        );
        if node != self.identity.node() && self.members().is_listed(&node) {
            self.directory.handle_announced(node, now);
        }
    }

    /// Drops the records of a node that is not a member.
    fn forget_member(&mut self, node: NodeId, now: Instant) {
        for kind in OF_MEMBERS {
            self.directory.forget_owner(kind, node);
        }
        self.sightings.outdate();
        self.peering.forget_link_state(node);
        self.forget_offers(node, now);
    }

    /// Ends the sessions with a node that is refused.
    fn evict(&mut self, node: NodeId, now: Instant) {
        self.membership.handle_refused(&node);
        if self.peering.has_met(&node) {
            self.forget_peer(&node, now);
            let name = self.name_of(&node);
            self.outputs
                .push_back(Output::Event(Event::Revoked(node, name)));
            self.publish_tables(now);
        }
        self.forget_if_refused(node, now);
    }

    /// Deletes the member records that nodes no longer hold.
    pub(super) fn forget_refused(&mut self, now: Instant) {
        let refused = self.members().known_with(Property::Refused);
        let refused: Vec<NodeId> = refused.map(|claims| claims.node).collect();
        for node in refused {
            self.forget_if_refused(node, now);
        }
    }

    fn forget_if_refused(&mut self, node: NodeId, now: Instant) {
        let members = self.members();
        let is_kept = members
            .chain(&node)
            .is_none_or(|it| members.keeps_member_record(it));
        // Without the credential, we could no longer tell that we must evict a peer.
        if !is_kept && !self.peering.peers().contains_key(&node) {
            self.directory.forget_owner(Kind::Member, node);
            self.files.write_by(StateFile::Records, now + PERSIST_DELAY);
            self.with_membership(|membership, _| membership.forget_credential(&node), now);
        }
    }
}
