//! The public functions for services, guests, subnet routes and exits.

pub(crate) mod guest_removal;
pub(crate) mod reservations;
pub(crate) mod whois;

use crate::Node;
use component::{CommandError, Selected};
use ipnet::IpNet;
use naming::{
    Consent, ExitChoice, ExitView, GuestRequest, HostAddresses, HostNetworks, HostedGuests,
    NameStatus, PublishError, PublishedService, RouteView,
};
use policy::routes::Change;
use problem::{Problem, RoleReason};
use registry::{Zone, ZoneGuest};
use std::sync::Arc;
use std::time::Instant;
use wire::record::{AdvertisedRoute, ForwardingFault};
use wire::service::Version;
use wire::{Claims, Name, NodeId};

/// The commands and inputs for services, guests, routes and exits, from [`Node::naming_mut`].
pub struct NamingCommands<'a> {
    pub(crate) node: &'a mut Node,
}

/// The queries for services, guests, routes and exits, from [`Node::naming`].
#[derive(Clone, Copy)]
pub struct NamingQueries<'a> {
    pub(crate) node: &'a Node,
}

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

    /// Like [`crate::commands::naming::NamingCommands::publish`], for services from the configuration. They are not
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
    /// [`crate::commands::naming::NamingQueries::hosted_guests`].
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

    /// Like [`crate::commands::naming::NamingCommands::add_guest`], for a guest that ends with this Node. Returns its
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

    /// Replaces the key of one of our guests. It keeps its name and its IPv4 address. Its IPv6
    /// address, its user and its tags belong to the former key.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn rekey_guest(
        &mut self,
        name: &Name,
        key: wire::GuestKey,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.node.with_naming(
            |naming, context| naming.rekey_guest(name, key, context),
            now,
        )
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

    /// Sets the exits for this machine's internet traffic; `None` uses no exit.
    pub fn handle_exit(&mut self, choice: Option<ExitChoice>, now: Instant) {
        self.node
            .with_naming(|naming, context| naming.handle_exit(choice, context), now);
        for exit in self.node.naming.exit_candidates(self.node.members()) {
            self.node.add_peer(exit, now);
        }
        self.node.peering.connections.handle_change(now);
    }

    /// Makes all members prefer these routers of a subnet, in this order. Without any, each member
    /// uses the nearest again. Returns the routers.
    ///
    /// # Errors
    /// [`CommandError`]; [`CommandError::NoRouter`] if one is not approved for the subnet.
    pub fn rank_routers(
        &mut self,
        prefix: IpNet,
        selectors: &[String],
        now: Instant,
    ) -> Result<Vec<Selected>, CommandError> {
        let members = self.node.members();
        let mut routers = vec![];
        for selector in selectors {
            let router = self.node.select(selector)?;
            let claims = members.credentials(&router.node);
            if !claims.is_some_and(|it| it.prefixes.contains(&prefix)) {
                return Err(CommandError::NoRouter(router.name, prefix));
            }
            routers.push(router);
        }

        let machines = routers.iter().map(|it| members.ledger.machine_id(&it.node));
        self.change_rules(&Change::Rank(prefix, machines.collect()), now)?;
        Ok(routers)
    }

    /// Records that a node's route no longer waits for an approval.
    pub(crate) fn decline_route(
        &mut self,
        router: &Claims,
        prefix: IpNet,
        now: Instant,
    ) -> Result<(), CommandError> {
        let machine = self.node.members().ledger.machine_id(&router.node);
        self.change_rules(&Change::Decline(prefix, machine, router.name.clone()), now)
    }

    /// Undoes [`Self::decline_route`], if necessary.
    pub(crate) fn reconsider_route(
        &mut self,
        router: &Claims,
        prefix: IpNet,
        now: Instant,
    ) -> Result<(), CommandError> {
        let machine = self.node.members().ledger.machine_id(&router.node);
        if !self.node.naming.route_rules().is_declined(prefix, &machine) {
            return Ok(());
        }
        self.change_rules(&Change::Reconsider(prefix, machine), now)
    }

    /// Sets whether only approved exits may be used.
    ///
    /// # Errors
    /// [`CommandError`]; the setting is unchanged.
    pub fn require_exit_approval(
        &mut self,
        is_required: bool,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.change_rules(&Change::RequireApproval(is_required), now)
    }

    /// Approves a machine as an exit, or revokes that.
    ///
    /// # Errors
    /// [`CommandError`]; the approval is unchanged.
    pub fn approve_exit(
        &mut self,
        selector: &str,
        is_approved: bool,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        let exit = self.node.select(selector)?;
        let machine = self.node.members().ledger.machine_id(&exit.node);
        let change = if is_approved {
            Change::Approve(machine, exit.name.clone())
        } else {
            Change::Reject(machine)
        };
        self.change_rules(&change, now)?;
        Ok(exit)
    }

    fn change_rules(&mut self, change: &Change, now: Instant) -> Result<(), CommandError> {
        self.node
            .access_mut()
            .change_files(|files| change.apply(files), now)
            .map(drop)
    }
}

/// Subnet routes and exits.
impl NamingQueries<'_> {
    /// The addresses that the network has on this machine. They change with
    /// [`crate::commands::naming::NamingCommands::handle_host_networks`] and [`crate::Output::Addresses`].
    #[must_use]
    pub fn host_addresses(self) -> HostAddresses {
        self.node.naming.host_addresses(self.node.claims())
    }

    /// All prefixes that are advertised or approved, in order.
    #[must_use]
    pub fn routes(self) -> Vec<RouteView> {
        self.node.naming.routes(self.node.members())
    }

    /// Whether this node advertises a route to a prefix.
    #[must_use]
    pub fn advertises(self, prefix: &IpNet) -> bool {
        self.node
            .naming
            .is_advertised(&self.node.identity.node(), prefix)
    }

    /// Why packets to the internet are dropped, if this machine uses an exit.
    #[must_use]
    pub fn exit_obstacle(self, now: Instant) -> Option<Problem> {
        self.node
            .naming
            .exit_obstacle(self.node.naming_context(), now)
    }

    /// Whether there is an exit that an admin runs or has approved.
    #[must_use]
    pub fn has_automatic_exit(self) -> bool {
        let mut exits = self.node.naming.automatic_exits(self.node.members());
        exits.next().is_some()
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
        if !self.node.naming.is_exit(&selected.node) {
            return Err(CommandError::NoExit(selected.name));
        }
        if !self.is_approved_exit(&selected.node) {
            return Err(CommandError::ExitNotApproved(selected.name));
        }
        Ok(selected)
    }

    /// Whether only approved exits may be used.
    #[must_use]
    pub fn requires_exit_approval(self) -> bool {
        self.node.naming.route_rules().requires_approval
    }

    /// Whether a node has that approval, or needs none.
    #[must_use]
    pub fn is_approved_exit(self, node: &NodeId) -> bool {
        self.node.naming.is_approved_exit(node, self.node.members())
    }

    /// Why this machine uses a node as its exit or as a router, or why not.
    #[must_use]
    pub fn roles_of(self, node: &NodeId) -> Vec<RoleReason> {
        self.node.naming.roles_of(node, self.node.naming_context())
    }

    /// The id of [`Self::exit`], unless it lacks approval.
    #[must_use]
    pub fn exit_id(self) -> Option<NodeId> {
        self.node.naming.exit_id(self.node.members())
    }

    /// The exit that this machine uses.
    #[must_use]
    pub fn exit(self) -> Option<ExitView> {
        self.node.naming.exit(self.node.naming_context())
    }

    /// All exits of other nodes, and the chosen ones even if they are unavailable, ordered by name.
    #[must_use]
    pub fn exits(self) -> Vec<ExitView> {
        self.node.naming.exits(self.node.naming_context())
    }
}
