//! The upkeep of an open network that concerns several components; see [`membership::open`].

use crate::Node;
use component::state::StateFile;
use membership::limits::POOLS_MAX;
use membership::open::first_policy;
use std::time::Instant;
use wire::NodeId;
use wire::open::Listing;

impl Node {
    /// Signs the first policy of a new open network, or renews a lease that has run out while we
    /// were off.
    pub(crate) fn start_open_network(&mut self, now: Instant) {
        let members = self.members();
        if members.is_open()
            && members.network().root.is_some()
            && members.network().policy_number.is_none()
        {
            let policy = first_policy(self.identity.node());
            // Without a policy, the node denies everything, admits no machine, and reports that in
            // its status.
            let _ = self.access_mut().set_policy(&policy, vec![], now);
        }
        self.review_lease(now);
    }

    /// Does the regular upkeep.
    pub(crate) fn review_open_network(&mut self, now: Instant) {
        if !self.members().is_open() {
            return;
        }
        self.assign_pools(now);
        self.review_lease(now);
        if self.peering.begin_sweep(now) {
            self.end_listings(now);
            self.with_peering(|peering| peering.forget_absent(now), now);
            self.with_membership(
                |membership, context| membership.forget_unlisted(context),
                now,
            );
        }
    }

    /// Gives each new admin a pool, if we hold the root key. The leases of a revoked or demoted
    /// admin are void, so its pool is free.
    pub(crate) fn assign_pools(&mut self, now: Instant) {
        let members = self.members();
        let has_root_key = self.membership.root_key_for_duties(now).is_some();
        if !members.is_open() || !has_root_key || self.access().policy().is_outdated {
            return;
        }

        let mut settings = self.membership.settings().clone();
        let lacks_pool = |admin: &NodeId| !self.membership.settings().pools.contains(admin);
        for admin in members.admins().filter(lacks_pool) {
            let is_free = |owner| members.ledger().is_former_admin(owner);
            match settings.pools.iter().position(is_free) {
                Some(at) => settings.pools[at] = admin,
                None if settings.pools.len() < POOLS_MAX => settings.pools.push(admin),
                None => {}
            }
        }

        // The next review tries again.
        let _ = self.access_mut().publish_settings(&settings, now);
    }

    pub(crate) fn review_lease(&mut self, now: Instant) {
        if self.membership.is_public() {
            let publisher = self
                .naming()
                .published_services()
                .next()
                .map(|_| Listing::Publisher);
            let can_be_supernode = self.peering.is_hop() && self.peering.may_be_dialled();
            let listing = publisher.or(can_be_supernode.then_some(Listing::Supernode));
            self.with_membership(
                |membership, context| membership.review_lease(listing, context, now),
                now,
            );
        }
    }

    /// Publishes the records that the previous lease may have forbidden, and presents the new
    /// credential to our peers.
    pub(crate) fn handle_new_lease(&mut self, now: Instant) {
        self.naming.renew_services(now);
        self.peering.handle_new_credential(now);
    }

    /// Tells the directory whether a peer or this node is listed.
    pub(crate) fn report_listing(&mut self, node: NodeId, now: Instant) {
        if self
            .directory
            .handle_listing(node, self.membership.members().is_listed(&node), now)
        {
            self.peering.review_connections(now);
        }
    }

    /// Drops the records of public members whose lease has ended. All nodes do that without a
    /// message.
    fn end_listings(&mut self, now: Instant) {
        for node in self.membership.end_leases(self.clock.system_s(now)) {
            self.directory.forget_listing(node);
            self.peering.forget_link_state(node);
            self.forget_offers(node, now);
            self.report_listing(node, now);
            self.files.write_by(StateFile::Records, now);
        }
        self.review_size(now);
    }
}
