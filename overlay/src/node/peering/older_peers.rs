//! Peers whose protocol revision cannot read our credential ([`wire::Chain::revision`]).
//!
//! They drop our initiations without an answer, so only their records tell us why. We do not dial
//! them until they are upgraded, or until we have a credential that they can read.

use crate::MachinePolicy;
use crate::node::PeeringCommands;
use crate::node::PeeringQueries;
use crate::peer::Peer;
use std::time::Instant;
use wire::{Name, NodeId, Revision, Revisions};

impl PeeringCommands<'_> {
    pub(crate) fn review_older_peers(&mut self, now: Instant) {
        let has_changed =
            |peer: &&Peer| peer.is_too_old != self.node.peering().too_old_revisions(peer).is_some();
        let changed: Vec<NodeId> = self
            .node
            .transport
            .peers
            .values()
            .filter(has_changed)
            .map(|it| it.node)
            .collect();
        for node in changed {
            self.review_older_peer(node, now);
        }
    }

    /// Stops or resumes our handshakes with a peer.
    pub(crate) fn review_older_peer(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.node.transport.peers.get(&node) else {
            return;
        };
        let revisions = self.node.peering().too_old_revisions(peer);
        if peer.is_too_old != revisions.is_some()
            && let Some(peer) = self.node.transport.peers.get_mut(&node)
        {
            peer.set_too_old(revisions, now);
        }
    }
}

impl PeeringQueries<'_> {
    /// The invited members whose version is known not to read the ledger, ordered by name. They
    /// miss what upgraded admins decide. The version of a machine that is off may be unknown.
    #[must_use]
    pub fn machines_without_ledger(self) -> Vec<Name> {
        let machines = self.node.access().machine_policies().into_iter();
        machines
            .filter(MachinePolicy::predates_ledger)
            .map(|machine| machine.name)
            .collect()
    }

    /// The revisions of a peer, if we know that none of them can read our credential.
    fn too_old_revisions(self, peer: &Peer) -> Option<Revisions> {
        let needed = self.node.members().credential().revision();
        if needed == Revision::FIRST || peer.is_connected() {
            return None;
        }
        let highest = self.node.access().advertised_revision(peer.node)?;
        if highest >= needed {
            return None;
        }
        Revisions::new(Revision::LOWEST, highest)
    }
}
