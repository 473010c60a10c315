//! Open networks: the public functions, and the upkeep that concerns several components. See
//! [`membership::open`].

use super::Node;
use crate::limits::SWEEP_INTERVAL;
use component::CommandError;
use component::state::StateFile;
use membership::has_lease_ended;
use membership::limits::POOLS_MAX;
use membership::open::{Settings, first_policy};
use membership::state::Network;
use overlay::limits::UNLISTED_PEERS_MAX;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::open::Listing;
use wire::policy::PolicyFiles;
use wire::{Admission, Invite, NodeId};

/// The state of admission to an open network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdmissionView {
    /// Whether new machines may join with the link.
    pub is_open: bool,
    /// Maximum number of public members.
    pub limit: u32,
    /// The part of the limit that this node hands out.
    pub places: u32,
    /// Number of those places that are taken.
    pub places_taken: u32,
}

/// The search for public members that have gone.
#[derive(Default)]
pub(super) struct Sweep {
    next: Option<Instant>,
    /// Unlisted peers that had no session at the last search.
    absent: BTreeSet<NodeId>,
}

/// The policy version without which a node denies everything. An open network always needs one.
pub(super) fn required_policy(network: &Network) -> Option<u64> {
    network
        .policy_number
        .or((network.chain.claims().roles.admission != Admission::Private).then_some(0))
}

impl Node {
    /// The public link of an open network.
    ///
    /// # Errors
    /// [`CommandError::NotOpen`].
    pub fn link(&mut self, now: Instant) -> Result<Invite, CommandError> {
        self.must_be_open()?;
        let link = self.with_membership(|membership, context| membership.link(context), now);
        Ok(Invite {
            endpoints: self.peering().invite_endpoints(),
            ..link
        })
    }

    /// The state of admission.
    ///
    /// # Errors
    /// [`CommandError::NotOpen`] and [`CommandError::PolicyMissing`].
    pub fn admission(&self) -> Result<AdmissionView, CommandError> {
        self.must_be_open()?;
        self.access()
            .policy()
            .files
            .as_ref()
            .ok_or(CommandError::PolicyMissing)?;
        let Settings { is_open, limit, .. } = *self.membership.settings();
        let places = self.membership.share().map_or(0, |share| share.places);
        Ok(AdmissionView {
            is_open,
            limit,
            places,
            places_taken: self.membership.places_taken(),
        })
    }

    /// Opens or closes an open network, or limits its public members. `None` leaves a setting as it
    /// is.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn set_admission(
        &mut self,
        is_open: Option<bool>,
        limit: Option<u32>,
        now: Instant,
    ) -> Result<(), CommandError> {
        let current = self.admission()?;
        self.membership.must_be_admin()?;
        let is_open = is_open.unwrap_or(current.is_open);
        let limit = limit.unwrap_or(current.limit);
        self.publish_settings(
            &Settings {
                is_open,
                limit,
                ..self.membership.settings().clone()
            },
            now,
        )
    }

    /// Fails on a public or revoked member, for commands whose records other nodes would reject.
    ///
    /// # Errors
    /// [`CommandError::Public`].
    pub fn must_be_invited(&self) -> Result<(), CommandError> {
        if self.membership.is_revoked() {
            return Err(CommandError::Revoked);
        }
        if self.membership.is_public() {
            Err(CommandError::Public(self.name().clone()))
        } else {
            Ok(())
        }
    }

    fn must_be_open(&self) -> Result<(), CommandError> {
        if self.members().is_open() {
            Ok(())
        } else {
            Err(CommandError::NotOpen)
        }
    }

    fn publish_settings(&mut self, settings: &Settings, now: Instant) -> Result<(), CommandError> {
        if settings == self.membership.settings() {
            return Ok(());
        }
        let change = |current: &PolicyFiles| {
            let mut files = current.clone();
            settings.write(&mut files);
            files
        };
        self.access_mut().change_files(change, now).map(drop)
    }

    /// Signs the first policy of a new open network, or renews a lease that has run out while we
    /// were off.
    pub(super) fn start_open_network(&mut self, now: Instant) {
        let members = self.members();
        if members.is_open()
            && members.network.root.is_some()
            && members.network.policy_number.is_none()
        {
            let policy = first_policy(self.identity.node());
            // Without a policy, the node denies everything, admits no machine, and reports that in
            // its status.
            let _ = self.access_mut().set_policy(&policy, vec![], now);
        }
        self.review_lease(now);
    }

    /// Does the regular upkeep.
    pub(super) fn review_open_network(&mut self, now: Instant) {
        if !self.members().is_open() {
            return;
        }
        self.assign_pools(now);
        self.review_lease(now);
        if self.sweep.next.is_none_or(|at| now >= at) {
            self.sweep.next = Some(now + SWEEP_INTERVAL);
            self.end_listings(now);
            self.forget_absent(now);
        }
    }

    /// Gives each new admin a pool, if we hold the root key. The leases of a revoked or demoted
    /// admin are void, so its pool is free.
    pub(super) fn assign_pools(&mut self, now: Instant) {
        let members = self.members();
        let has_root_key = self.membership.root_key_for_duties(now).is_some();
        if !members.is_open() || !has_root_key || self.access().policy().is_outdated {
            return;
        }

        let mut settings = self.membership.settings().clone();
        let lacks_pool = |admin: &NodeId| !self.membership.settings().pools.contains(admin);
        for admin in members.admins().filter(lacks_pool) {
            let is_free = |owner| members.ledger.is_former_admin(owner);
            match settings.pools.iter().position(is_free) {
                Some(at) => settings.pools[at] = admin,
                None if settings.pools.len() < POOLS_MAX => settings.pools.push(admin),
                None => {}
            }
        }

        // The next review tries again.
        let _ = self.publish_settings(&settings, now);
    }

    pub(super) fn review_lease(&mut self, now: Instant) {
        if self.membership.is_public() {
            let publisher = self
                .naming()
                .published_services()
                .next()
                .map(|_| Listing::Publisher);
            let can_be_uplink =
                self.peering.relay.is_enabled() && self.peering.reachability().may_be_dialled();
            let listing = publisher.or(can_be_uplink.then_some(Listing::Uplink));
            self.with_membership(
                |membership, context| membership.review_lease(listing, context, now),
                now,
            );
        }
    }

    /// Publishes the records that the previous lease may have forbidden, and presents the new
    /// credential to our peers.
    pub(super) fn handle_new_lease(&mut self, now: Instant) {
        self.naming.renew_services(now);
        // Only handshakes carry an unlisted member's credential to its peers.
        self.transport.peers.renew_sessions(now);
        self.peering
            .link_states
            .handle_change(&mut self.transport.peers, now);
    }

    /// Tells the directory whether a peer or this node is listed.
    pub(super) fn report_listing(&mut self, node: NodeId, now: Instant) {
        if self
            .directory
            .handle_listing(node, self.membership.members().is_listed(&node), now)
        {
            self.peering.connections.handle_change(now);
        }
    }

    /// Drops the records of public members whose lease has ended. All nodes do that without a
    /// message.
    fn end_listings(&mut self, now: Instant) {
        for node in self.membership.end_leases(self.clock.system_s(now)) {
            self.directory.forget_listing(node);
            self.peering.link_states.forget(node);
            self.forget_offers(node, now);
            self.report_listing(node, now);
            self.files.write_by(StateFile::Records, now);
        }
        self.review_size(now);
    }

    /// Forgets unlisted peers that have had no session twice in a row, or whose lease has ended.
    fn forget_absent(&mut self, now: Instant) {
        let members = self.membership.members();
        let peers = &self.transport.peers;
        let system_s = self.clock.system_s(now);
        let before = std::mem::take(&mut self.sweep.absent);
        let mut gone = vec![];

        // A contact whose credential we do not know yet may be our only way into the network. But
        // if stored contacts leave no room for a newcomer, we would stay alone forever.
        let keeps_contacts =
            peers.is_alone() && self.directory.unlisted_count() < UNLISTED_PEERS_MAX;
        for peer in peers.values().filter(|peer| !members.is_listed(&peer.node)) {
            let chain = members.chain(&peer.node);
            let is_absent = !peer.is_connected() && (chain.is_some() || !keeps_contacts);
            if chain.is_some_and(|chain| has_lease_ended(chain.claims(), system_s))
                || (is_absent && before.contains(&peer.node))
            {
                gone.push(peer.node);
            } else if is_absent {
                self.sweep.absent.insert(peer.node);
            }
        }

        for node in gone {
            self.with_peering(
                |peering, context| peering.forget_peer(&node, context.transport, now),
                now,
            );
        }
        self.with_membership(
            |membership, context| membership.forget_unlisted(context),
            now,
        );
    }
}
