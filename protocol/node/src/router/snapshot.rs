//! Builds the snapshot that workers use, whenever its content has changed.

use crate::components::naming_context;
use crate::limits::MEMBER_CHANGES_DELAY;
use crate::{Node, Output};
use component::{Event, WaitReason, due};
use fastpath::{NO_PEER, Routes, Tables};
use ipnet::IpNet;
use naming::RouteChanges;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use wire::NodeId;

/// The routes that the workers use, and whether they need a new snapshot.
#[derive(Default)]
pub(crate) struct TableState {
    routes: Arc<Routes>,
    are_old: bool,
    /// Whether peers were added or removed since the routes were built.
    have_peers_changed: bool,
    /// The position in the outputs before which workers need a current snapshot.
    requested_at: Option<usize>,
    /// When to apply the changes of members that are not peers.
    postponed: Option<Instant>,
}

impl TableState {
    /// The routes of the latest snapshot.
    pub(crate) fn routes(&self) -> &Routes {
        &self.routes
    }

    pub(crate) fn deadline(&self) -> Option<(Instant, WaitReason)> {
        due(self.postponed, WaitReason::Zone)
    }

    /// Schedules a new snapshot.
    pub(crate) fn outdate(&mut self) {
        self.are_old = true;
    }
}

impl Node {
    /// Schedules new routes, because peers were added or removed. The rules for a new peer must be
    /// current, so nothing stays postponed.
    pub(super) fn outdate_peers(&mut self) {
        self.tables.have_peers_changed = true;
        self.tables.outdate();
        if self.tables.postponed.take().is_some() {
            self.naming.outdate_routes();
        }
    }

    /// Notes a change of members that are not peers. No packet depends on it yet.
    pub(super) fn postpone_changes(&mut self, now: Instant) {
        self.tables
            .postponed
            .get_or_insert(now + MEMBER_CHANGES_DELAY);
        self.naming.outdate_zone();
    }

    pub(crate) fn apply_postponed_changes(&mut self, now: Instant) {
        if self.tables.postponed.take_if(|at| now >= *at).is_some() {
            self.naming.outdate_routes();
        }
    }

    /// Whether workers need a new snapshot.
    pub(crate) fn tables_are_old(&self) -> bool {
        self.tables.are_old || self.naming.has_new_routes() || self.access.needs_inventory()
    }

    /// The current snapshot, for starting workers. Later ones arrive as [`Output::Publish`].
    #[must_use]
    pub fn snapshot(&mut self) -> Arc<Tables> {
        if self.naming.has_new_routes() {
            // Members or their names may have changed.
            self.naming.outdate_zone();
            self.access.outdate_inventory();
            self.tables.postponed = None;
        }
        if std::mem::take(&mut self.tables.have_peers_changed) || self.naming.has_new_routes() {
            self.tables.routes = Arc::new(self.build_routes());
        }
        let mut tables = self
            .peering
            .tables(self.tables.routes.clone(), &self.membership);
        self.add_filters(&mut tables);
        let open = self.access().exposed_ports();
        tables.inbound_filter = self.access.inbound_filter(open, &mut self.random);
        self.tables.are_old = false;
        Arc::new(tables)
    }

    /// Lets the workers get a current snapshot before all later outputs. It is built when the queue
    /// of events is empty, because peers, routes and filters agree only then.
    pub(crate) fn publish_tables(&mut self, now: Instant) {
        self.tables.requested_at.get_or_insert(self.outputs.len());
        self.route(now);
    }

    pub(super) fn publish_requested_tables(&mut self) {
        if let Some(position) = self.tables.requested_at.take()
            && self.tables_are_old()
        {
            let mut later = self.outputs.split_off(position);
            let tables = self.snapshot();
            self.outputs.push_back(Output::Publish(tables));
            self.outputs.append(&mut later);
        }
    }

    /// Builds the workers' routes, and reports the changes that concern the host.
    fn build_routes(&mut self) -> Routes {
        let mut routes = self.member_routes();
        let context = naming_context!(self);
        let RouteChanges { events, host } = self.naming.refresh_routes(&mut routes, context);
        // The filters depend on the exit.
        if events
            .iter()
            .any(|event| matches!(event, Event::ExitChanged(..)))
        {
            self.access.outdate_inventory();
        }
        self.outputs.extend(events.into_iter().map(Output::Event));
        self.outputs.extend(host.map(Output::Routes));
        routes
    }

    /// Routes to the addresses of peers and guests.
    fn member_routes(&self) -> Routes {
        let mut routes = Routes::default();
        if self.membership.is_revoked() {
            return routes;
        }

        let own = self.naming().host_addresses().own;
        routes.own = own.iter().map(IpNet::addr).collect();
        if self.members().is_suspended(&self.identity.node()) {
            return routes;
        }
        if self.members().lacks_ledger() {
            self.add_sole_partner(&mut routes);
            return routes;
        }

        routes.is_partial = self.peering.peers().is_partial();
        self.add_guests(&mut routes);
        self.add_peers(&mut routes);
        self.access().add_broadcast_routes(&mut routes);
        routes
    }

    fn add_sole_partner(&self, routes: &mut Routes) {
        if let Some(claims) = self.members().sole_partner()
            && let Some(peer) = self.peering.peers().get(&claims.node)
        {
            let addresses = [IpAddr::from(claims.ipv4.addr()), claims.ipv6().into()];
            for address in addresses.map(IpNet::from) {
                if self.is_usable(&address) {
                    routes.table.insert(address, peer.position());
                }
            }
        }
    }

    fn add_guests(&self, routes: &mut Routes) {
        for (position, guest) in self.naming().hosted_guests() {
            let addresses = guest
                .v4
                .map(IpAddr::V4)
                .into_iter()
                .chain([IpAddr::V6(guest.v6)]);
            routes
                .guests
                .extend(addresses.map(|address| (address, position)));
        }

        // The IPv4 addresses of guests are in prefixes that belong to their hosts.
        for guest in self.naming().guests() {
            let address = IpNet::from(IpAddr::V6(guest.v6));
            if let Some(peer) = self.peering.peers().get(&guest.host)
                && self.is_usable(&address)
                && !self.members().is_guest_suspended(&guest.host, guest.key)
                && self.members().owner(address).is_none()
            {
                routes.table.insert(address, peer.position());
            }
        }
    }

    /// Adds the prefixes of all peers, and those of other members that lie inside them.
    fn add_peers(&self, routes: &mut Routes) {
        let members = self.members();
        let mut owners = BTreeMap::new();
        for claims in self
            .peering
            .peers()
            .keys()
            .filter_map(|it| members.credentials(it))
        {
            for prefix in claims.exclusive_prefixes() {
                owners.extend(members.owners_within(prefix));
            }
        }

        for (prefix, owner) in owners {
            if let Some(claims) = members
                .credentials(&owner)
                .filter(|_| self.is_usable(&prefix))
            {
                for part in self.naming.without_blocked_guests(prefix, claims, members) {
                    routes.table.insert(part, self.position_of(&owner));
                }
            }
        }
    }

    /// The position of the peer for a packet to an address that the workers' routes lack. Its owner
    /// becomes a peer. `None` if the packet has no route.
    pub(crate) fn find_route(&mut self, destination: IpAddr, now: Instant) -> Option<usize> {
        if !self.is_usable(&destination.into()) {
            return None;
        }
        let host = || {
            let IpAddr::V6(destination) = destination else {
                return None;
            };
            let mut guests = self.naming().guests().into_iter();
            Some(guests.find(|guest| guest.v6 == destination)?.host)
        };
        let owner = self.members().owner_around(destination).or_else(host)?;
        self.add_peer(owner, now);

        let peer = self.peering.peers().get(&owner)?;
        if !self.peering.can_send(peer) {
            return Some(peer.position());
        }
        // The packet returns to a worker at once, and must not come back again.
        self.publish_tables(now);
        self.tables.routes.next(destination)
    }

    fn position_of(&self, node: &NodeId) -> usize {
        self.peering
            .peers()
            .get(node)
            .map_or(NO_PEER, |peer| peer.position())
    }

    /// An admin can sign any address, also one outside the network's range.
    fn is_usable(&self, prefix: &IpNet) -> bool {
        self.membership().claims().is_of_network(prefix) && self.naming.consent().grants(prefix)
    }
}
