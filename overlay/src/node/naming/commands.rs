//! The public functions for services, guests, subnet routes and exits.

use crate::guest::{GuestRequest, HostedGuests};
use crate::node::NamingCommands;
use crate::node::NamingQueries;
use crate::node::naming::{
    Consent, ExitView, HostAddresses, HostNetworks, NameStatus, PublishError, RouteView,
};
use crate::node::{CommandError, Selected};
use crate::service::PublishedService;
use ipnet::IpNet;
use registry::{Zone, ZoneGuest};
use std::sync::Arc;
use std::time::Instant;
use wire::record::{AdvertisedRoute, ForwardingFault};
use wire::service::Version;
use wire::{Name, NodeId};

/// Services and names.
impl NamingCommands<'_> {
    /// Publishes an instance of a service, or changes it. It is written to disk and restored after
    /// a restart.
    ///
    /// # Errors
    /// [`PublishError`]; nothing has changed then.
    pub fn publish(
        &mut self,
        published: PublishedService,
        now: Instant,
    ) -> Result<(), PublishError> {
        self.node.with_naming(
            |naming, context| naming.publish(published, context, now),
            now,
        )?;
        self.node.tables.outdate();
        self.node.review_lease(now);
        self.node.review_certificates(now);
        Ok(())
    }

    /// Like [`crate::NamingCommands::publish`], for services from the configuration. They are not
    /// written to disk, and if another node owns the name, this node waits until it becomes free.
    ///
    /// # Errors
    /// [`PublishError`]; nothing has changed then.
    pub fn publish_configured(
        &mut self,
        published: PublishedService,
        now: Instant,
    ) -> Result<(), PublishError> {
        self.node.tables.outdate();
        self.node.review_certificates(now);
        self.node.with_naming(
            |naming, context| naming.publish_configured(published, context, now),
            now,
        )
    }

    /// Withdraws an instance. With the last one this node gives up the name, unless other nodes
    /// publish under it or the access policy names it.
    ///
    /// # Errors
    /// [`PublishError::NotPublished`].
    pub fn unpublish(
        &mut self,
        name: &Name,
        version: Option<&Version>,
        now: Instant,
    ) -> Result<(), PublishError> {
        self.node.tables.outdate();
        self.node.with_naming(
            |naming, context| naming.unpublish(name, version, context, now),
            now,
        )
    }

    /// Sets whether an instance is healthy. Other nodes are informed at once.
    pub fn handle_health(
        &mut self,
        name: &Name,
        version: Option<&Version>,
        is_healthy: bool,
        now: Instant,
    ) {
        self.node
            .naming
            .handle_health(name, version, is_healthy, now);
    }

    /// Sets whether the server of an instance listens only on IPv4, so that its name gets no IPv6
    /// address.
    pub fn handle_ipv4_only_server(
        &mut self,
        name: &Name,
        version: Option<&Version>,
        is_ipv4_only: bool,
        now: Instant,
    ) {
        self.node
            .naming
            .handle_ipv4_only_server(name, version, is_ipv4_only, now);
    }
}

/// Services and names.
impl<'a> NamingQueries<'a> {
    /// The services that this node publishes.
    pub fn published_services(self) -> impl Iterator<Item = &'a PublishedService> {
        self.node.naming.published_services()
    }

    /// Status of a service name that we publish under.
    #[must_use]
    pub fn name_status(self, name: &Name) -> NameStatus {
        self.node.naming.name_status(name)
    }

    /// The current zone. Changes arrive as [`crate::Output::Zone`].
    #[must_use]
    pub fn zone(self) -> Arc<Zone> {
        self.node.naming.zone().clone()
    }

    /// Whether this node knows the network's names: since the start, a peer has had the same
    /// records, and the zone contains them. A node that knows no other member is settled, too.
    #[must_use]
    pub fn is_settled(self) -> bool {
        let is_only_member = self.node.transport.peers.is_empty() && self.node.members().is_small();
        is_only_member
            || (self.node.naming.is_settled() && !self.node.access().policy().is_outdated)
    }
}

/// Guests.
impl NamingCommands<'_> {
    /// Adds a guest. It has no IPv4 address until an admin has granted us one for it; see
    /// [`crate::NamingQueries::hosted_guests`].
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn add_guest(&mut self, request: GuestRequest, now: Instant) -> Result<(), CommandError> {
        self.node.must_be_invited()?;
        self.node
            .with_naming(
                |naming, context| naming.add_guest(request, false, context),
                now,
            )
            .map(drop)
    }

    /// Like [`crate::NamingCommands::add_guest`], for a guest that ends with this Node. Returns its
    /// position.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn add_transient_guest(
        &mut self,
        request: GuestRequest,
        now: Instant,
    ) -> Result<u32, CommandError> {
        self.node.must_be_invited()?;
        self.node.with_naming(
            |naming, context| naming.add_guest(request, true, context),
            now,
        )
    }

    /// Removes a guest. It loses access to the whole network at once.
    ///
    /// # Errors
    /// [`CommandError::NoSuchGuest`].
    pub fn remove_guest(&mut self, name: &Name, now: Instant) -> Result<(), CommandError> {
        self.node
            .with_naming(|naming, context| naming.remove_guest(name, context), now)
    }
}

/// Guests.
impl NamingQueries<'_> {
    /// The guests that we host.
    #[must_use]
    pub fn hosted_guests(self) -> HostedGuests {
        self.node.naming.hosted_guests(self.node.naming_context())
    }

    /// The guests of all members, sorted by name.
    #[must_use]
    pub fn guests(self) -> Vec<ZoneGuest> {
        self.node.naming.guests(self.node.members())
    }
}

/// Subnet routes and exits.
impl NamingCommands<'_> {
    /// Sets the routes that this machine advertises: at most [`wire::record::ROUTE_OFFERS_MAX`],
    /// all valid, and one for each prefix.
    pub fn handle_offers(&mut self, offers: Vec<AdvertisedRoute>, now: Instant) {
        self.node
            .with_naming(|naming, context| naming.handle_offers(offers, context), now);
    }

    /// Sets the advertised routes that this machine cannot forward. Other nodes then prefer another
    /// router.
    pub fn handle_forwarding_faults(&mut self, faults: Vec<ForwardingFault>, now: Instant) {
        self.node.with_naming(
            |naming, context| naming.handle_own_faults(faults, context),
            now,
        );
    }

    /// Sets what this machine reaches without the mesh, and `routes.accept` if its owner has set
    /// it.
    pub fn handle_host_networks(&mut self, networks: HostNetworks, accept: Option<Vec<IpNet>>) {
        self.node.naming.handle_consent(Consent::new(
            networks,
            accept,
            self.node.membership.members().own(),
        ));
    }

    /// Lets an invited member accept these prefixes by default. `None` is for the first start after
    /// an upgrade, and stands for the network's range and the subnets that are approved now: the
    /// machine could otherwise lose its address, or send packets unencrypted. Returns the list for
    /// the next start.
    pub fn inherit_subnets(&mut self, saved: Option<Vec<IpNet>>) -> Vec<IpNet> {
        self.node
            .naming
            .inherit_subnets(saved, self.node.membership.members())
    }

    /// Sets the exit for this machine's internet traffic; `None` uses no exit.
    pub fn handle_exit(&mut self, exit: Option<NodeId>, now: Instant) {
        self.node.naming.handle_exit(exit);
        if let Some(exit) = exit {
            self.node.add_peer(exit, now);
        }
    }
}

/// Subnet routes and exits.
impl NamingQueries<'_> {
    /// The addresses that the network has on this machine. They change with
    /// [`crate::NamingCommands::handle_host_networks`] and [`crate::Output::Addresses`].
    #[must_use]
    pub fn host_addresses(self) -> HostAddresses {
        self.node.naming.host_addresses(self.node.claims())
    }

    /// All prefixes that are advertised or approved, in order.
    #[must_use]
    pub fn routes(self) -> Vec<RouteView> {
        self.node.naming.routes(self.node.members())
    }

    /// Finds the node that a user wants as the exit.
    ///
    /// # Errors
    /// [`CommandError`]; [`CommandError::NoExit`] if the node does not advertise itself as an exit.
    pub fn select_exit(self, selector: &str) -> Result<Selected, CommandError> {
        let selected = self.node.select(selector)?;
        if selected.node == self.node.identity.node() {
            return Err(CommandError::Oneself(selected.name));
        }
        if self.node.naming.is_exit(&selected.node) {
            Ok(selected)
        } else {
            Err(CommandError::NoExit(selected.name))
        }
    }

    /// The exit that this machine has chosen.
    #[must_use]
    pub fn exit(self) -> Option<ExitView> {
        self.node.naming.exit(self.node.naming_context())
    }

    /// All exits of other nodes, and the chosen one even if it is unavailable, ordered by name.
    #[must_use]
    pub fn exits(self) -> Vec<ExitView> {
        self.node.naming.exits(self.node.naming_context())
    }
}
