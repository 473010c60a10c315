//! Routes new records to the components that they concern.

use crate::drops::DropReason;
use crate::limits::LEASES_DELAY;
use crate::node::access::key_of_report;
use crate::node::{Event, Node, Output};
use crate::peers::Peers;
use crate::state::StateFile;
use registry::Registry;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::record::{Content, Key};
use wire::{Candidate, Chain, Kind, NetworkId, NodeId, Record};

impl Node {
    /// Applies the content of a record that is not a lease.
    pub(in crate::node) fn apply(&mut self, content: Content, now: Instant) {
        if self.members().is_void_content(&content) {
            if let Content::Revocation { node, by, .. } = content {
                self.membership.handle_void_revocation(node, by.claims());
            }
            return;
        }

        let is_others = matches!(&content, Content::Member { chain, .. } if chain.claims().node != self.identity.node());
        if is_others || matches!(content, Content::Reissue { .. }) {
            // A credential may delegate a name, or replace its owner.
            self.with_naming(|naming, context| naming.names_changed(context, now), now);
        }

        match content {
            Content::Member { chain, candidates } => {
                let node = chain.claims().node;
                self.membership.handle_listing(&chain);
                self.learn_chain(chain);
                self.refresh_peer(node, &candidates, now);
            }
            Content::Revocation { node, by, by_root } => {
                self.apply_revocation(node, &by, by_root, now)
            }
            Content::Demotion { serial, chain } => self.apply_demotion(serial, chain, now),
            Content::Epoch { by, .. } => {
                self.learn_chain(*by);
                self.handle_epoch_records(now);
            }
            Content::Invite { by, invite, fact } => self.apply_invite(by, invite, fact, now),
            Content::Policy { .. } => self.access.outdate_records(now),
            Content::LinkState { node, state } => self.take_link_state(node, state, now),
            Content::Routes { node, offers } => {
                self.naming
                    .handle_advertised_routes(node, offers, self.membership.members());
            }
            Content::ForwardingFaults { node, faults } => self.naming.handle_faults(node, faults),
            // The rest of a report is read on demand.
            Content::PolicyReport { node, .. } => self.peering_mut().review_older_peer(node, now),
            // The log is read on demand.
            Content::LogSeal { .. } | Content::LogEntry { .. } => {}
            Content::MachineReport { node, .. } => {
                self.sightings.needs_review |= node == self.identity.node()
            }
            // A peer may return a record that we have lost. Those of other nodes are read on
            // demand.
            Content::Endpoints { node, .. } if node == self.identity.node() => {
                self.peering_mut().publish_endpoints(now)
            }
            Content::Endpoints { .. } => {}
            Content::Sightings { .. } => self.sightings.needs_review = true,
            Content::GuestRemoval { .. } => self.apply_guest_removals(now),
            // Leases do not affect membership: see `apply_lease`.
            Content::Service { .. }
            | Content::Claim { .. }
            | Content::Attestation { .. }
            | Content::Guest { .. }
            | Content::AppRecord { .. }
            | Content::Withdrawn { .. } => {}
            Content::Reissue { chain } => {
                let node = chain.claims().node;
                let is_of_admin =
                    |known: &Chain| known.is_of_root() && !self.members().is_void(known);
                if !chain.is_of_root() && self.members().chain(&node).is_some_and(is_of_admin) {
                    return self.drops.count(DropReason::Authority);
                }
                if node != self.identity.node() {
                    self.learn_chain(chain);
                    // If the node was revoked together with the admin that had signed it, it is a
                    // member again.
                    let candidates = self.announced_candidates(node);
                    self.refresh_peer(node, &candidates, now);
                } else if self.members().outranks(&chain, self.members().own()) {
                    self.with_membership(
                        |membership, context| membership.adopt(chain, context, now),
                        now,
                    );
                }
            }
        }
    }

    fn apply_revocation(&mut self, node: NodeId, by: &Chain, by_root: bool, now: Instant) {
        let by = by.claims();
        self.with_membership(
            |membership, _| membership.handle_revocation(node, by.node, by.serial, by_root),
            now,
        );
        if by_root {
            self.access_mut().forget_policy_of(node, now);
            self.directory.forget_owner(Kind::GuestRemoval, node);
            self.apply_guest_removals(now);
            self.reapply_credentials_signed_by(node, now);
            // Reinstate the nodes that only this admin had revoked.
            if self.members().has_revoked_others(&node) {
                self.refresh_peers(now);
            }
        }
        self.evict_revoked(now);
        self.membership.handle_exclusion(node, now);
    }

    pub(in crate::node) fn apply_guest_removals(&mut self, now: Instant) {
        self.with_naming(
            |naming, context| naming.handle_guest_removals(context, now),
            now,
        );
    }

    /// Applies a lease that has become the latest for its key.
    pub(in crate::node) fn apply_lease(
        &mut self,
        record: &Record,
        content: &Content,
        must_be_written: bool,
        now: Instant,
    ) {
        let names_changed = self.with_naming(
            |naming, context| naming.handle_record(record, content, context, now),
            now,
        );
        if names_changed || must_be_written {
            // Write our own attestations at once. After a crash, the first node that we meet may
            // claim the same name.
            let body = record.body();
            let is_our_attestation =
                body.kind == Kind::Attestation && body.owner == self.identity.node();
            let write_at = if is_our_attestation {
                now
            } else {
                now + LEASES_DELAY
            };
            self.files.write_by(StateFile::Leases, write_at);
        }
    }

    /// Publishes the current state of one of our records again, because a peer has sent an outdated
    /// one.
    pub(in crate::node) fn publish_again(&mut self, key: &Key, now: Instant) {
        if matches!(key.kind, Kind::Member | Kind::Routes) {
            self.announce(now);
            self.with_naming(|naming, context| naming.announce_offers(context), now);
        } else if key.kind == Kind::ForwardingFaults {
            self.with_naming(|naming, context| naming.announce_faults(context), now);
        } else {
            self.with_naming(
                |naming, context| naming.handle_own_lease(key, context, now),
                now,
            );
        }
    }

    /// Drops the leases and advertised routes of a node that is no longer a member.
    pub(in crate::node) fn forget_offers(&mut self, node: NodeId, now: Instant) {
        self.directory.forget(&Key {
            kind: Kind::Routes,
            owner: node,
            name: String::new(),
        });
        self.directory.forget_owner(Kind::ForwardingFaults, node);
        for kind in Kind::all().filter(|kind| kind.can_be_withdrawn()) {
            self.directory.forget_owner(kind, node);
        }
        self.with_naming(
            |naming, context| naming.handle_removal(node, context, now),
            now,
        );
    }

    /// Applies reissued credentials again for a revoked or demoted admin and all nodes whose
    /// credentials it has signed, because its signatures now rank lowest. We may have accepted some
    /// that it signed after its revocation, before we received that.
    pub(in crate::node) fn reapply_credentials_signed_by(&mut self, admin: NodeId, now: Instant) {
        let chains = self.members().chains_signed_by(admin);
        let nodes = chains
            .iter()
            .map(|chain| chain.claims().node)
            .chain([admin]);
        let signed: BTreeSet<String> = nodes.map(|node| node.to_string()).collect();
        let of_others = |key: &Key| key.owner != admin && signed.contains(&key.name);
        let held = self
            .directory
            .registry()
            .of_kind(Kind::Reissue)
            .filter(|record| of_others(&record.key()));
        let contents: Vec<_> = held
            .filter_map(|record| record.content(&self.members().id()).ok())
            .collect();
        contents
            .into_iter()
            .for_each(|content| self.apply(content, now));
    }

    pub(in crate::node) fn refresh_peers(&mut self, now: Instant) {
        let members: Vec<NodeId> = self.members().iter().map(|claims| claims.node).collect();
        for node in members {
            let candidates = self.announced_candidates(node);
            self.refresh_peer(node, &candidates, now);
        }
    }

    /// Adds a node to the peers, or removes it if it was revoked.
    fn refresh_peer(&mut self, node: NodeId, candidates: &[Candidate], now: Instant) {
        let Some(chain) = self.members().chain(&node) else {
            return;
        };
        let noise_key = chain.claims().noise_key;
        if self.members().is_revoked(chain) {
            self.evict(node, now);
            return;
        }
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

    /// Deletes the epochs that a node has signed as an admin.
    fn forget_epochs(&mut self, node: NodeId, now: Instant) {
        if self
            .directory
            .registry()
            .of_owner(Kind::Epoch, node)
            .next()
            .is_some()
        {
            self.directory.forget_owner(Kind::Epoch, node);
            self.handle_epoch_records(now);
        }
    }

    pub(in crate::node) fn handle_epoch_records(&mut self, now: Instant) {
        self.with_membership(
            |membership, context| membership.handle_epoch_records(context, now),
            now,
        );
    }

    pub(in crate::node) fn evict_revoked(&mut self, now: Instant) {
        let revoked: Vec<NodeId> = self.members().revoked().map(|claims| claims.node).collect();
        for node in revoked {
            self.evict(node, now);
        }
    }

    /// Drops all state of a node that is no longer a member.
    fn evict(&mut self, node: NodeId, now: Instant) {
        if node == self.identity.node() {
            return;
        }

        // Its link state is no longer accepted, so drop it too. Nodes that received the revocation
        // first never had it, and records would differ forever.
        self.directory.forget(&Key {
            kind: Kind::LinkState,
            owner: node,
            name: String::new(),
        });
        self.directory.forget(&key_of_report(node));
        self.directory.forget_owner(Kind::MachineReport, node);
        self.directory.forget_owner(Kind::Sightings, node);
        self.directory.forget_owner(Kind::Endpoints, node);

        self.sightings.needs_review = true;
        self.peering.link_states.forget(node);
        self.forget_offers(node, now);
        self.forget_epochs(node, now);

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
    }
}

/// The addresses that a node advertises in its member record.
pub(crate) fn announced_candidates(
    node: &NodeId,
    peers: &Peers,
    registry: &Registry,
    network: &NetworkId,
) -> Vec<Candidate> {
    if let Some(peer) = peers.get(node) {
        return peer.paths.candidates.announced().to_vec();
    }
    let key = Key {
        kind: Kind::Member,
        owner: *node,
        name: String::new(),
    };
    match registry.get(&key).map(|record| record.content(network)) {
        Some(Ok(Content::Member { candidates, .. })) => candidates,
        _ => vec![],
    }
}
