//! Ephemeral members: machines that are members only while they run.
//!
//! ```text
//! the machine signs its member record as a lease, and renews it in time     no admin is needed
//! it shuts down ─▶ a last lease of a few seconds
//! the lease ends ─▶ each node removes all that it knows about the machine   no message, revocation or new secret
//! it returns ─▶ a member again; an admin replaces a name or address that another machine has got
//! ```
//!
//! A node cannot tell a machine that returns from one that it has not heard of yet, unless it
//! remembers all of them. So the credential itself stays valid until it is revoked.

use crate::Node;
use crate::limits::LEASE_AFTER_HANDSHAKE;
use crate::output::Output;
use component::Event;
use overlay::Peer;
use std::time::Instant;
use wire::NodeId;

impl Node {
    /// Does the regular upkeep.
    pub(crate) fn review_ephemerals(&mut self, now: Instant) {
        if self.membership().claims().roles.is_ephemeral
            && self
                .directory
                .is_renewal_due(self.clock.network_s(now), now)
        {
            self.renew_own_lease(now);
        }
        self.remove_ended_ephemerals(now);
    }

    /// Lets our membership end within seconds, if it is ephemeral. A node that only restarts renews
    /// it in time.
    pub(crate) fn end_own_lease(&mut self, now: Instant) {
        self.directory.handle_close();
        if self.membership().claims().roles.is_ephemeral {
            self.renew_own_lease(now);
        }
    }

    fn renew_own_lease(&mut self, now: Instant) {
        self.with_membership(
            |membership, context| membership.renew_member_record(context),
            now,
        );
    }

    /// Removes the ephemeral members that have neither a lease nor a session with us.
    pub(crate) fn remove_ended_ephemerals(&mut self, now: Instant) {
        // The lease of a machine that returns arrives after its first handshake.
        let is_present = |peer: &Peer| {
            peer.is_connected()
                || peer
                    .clock_read_at()
                    .is_some_and(|at| now < at + LEASE_AFTER_HANDSHAKE)
        };
        let has_ended = |node: &NodeId| {
            !self.directory.has_lease(*node)
                && !self.peering.peers().get(node).is_some_and(is_present)
        };
        let others = self
            .members()
            .ephemerals()
            .filter(|node| *node != self.identity.node());
        let ended: Vec<NodeId> = others.filter(has_ended).collect();
        for node in ended {
            self.remove_ephemeral(node, now);
        }
    }

    fn remove_ephemeral(&mut self, node: NodeId, now: Instant) {
        self.outputs
            .push_back(Output::Event(Event::Vanished(node, self.name_of(&node))));
        self.with_membership(|membership, _| membership.forget_credential(&node), now);
        self.with_directory(|directory, _| directory.forget_ephemeral(node, now), now);
        self.peering.forget_link_state(node);
        self.presence_mut().forget_sightings(&node, now);
        self.forget_offers(node, now);
        self.forget_peer(&node, now);
    }
}
