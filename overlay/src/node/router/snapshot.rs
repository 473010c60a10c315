//! Builds the snapshot that workers use, whenever its content has changed.

use crate::node::naming::{self, RouteChanges};
use crate::node::{Node, Output};
use crate::tables::{Routes, Tables};
use ipnet::IpNet;
use std::net::IpAddr;
use std::sync::Arc;

/// The routes that the workers use, and whether they need a new snapshot.
#[derive(Default)]
pub(crate) struct TableState {
    routes: Arc<Routes>,
    are_old: bool,
}

impl TableState {
    /// Schedules a new snapshot.
    pub(in crate::node) fn outdate(&mut self) {
        self.are_old = true;
    }
}

impl Node {
    /// Whether workers need a new snapshot.
    pub(in crate::node) fn tables_are_old(&self) -> bool {
        self.tables.are_old || self.naming.has_new_routes() || self.access.needs_inventory()
    }

    /// The routes of the latest snapshot.
    pub(in crate::node) fn routes_in_use(&self) -> &Routes {
        &self.tables.routes
    }

    /// The current snapshot, for starting workers. Later ones arrive as [`Output::Publish`].
    #[must_use]
    pub fn snapshot(&mut self) -> Arc<Tables> {
        if self.naming.has_new_routes() {
            self.tables.routes = Arc::new(self.build_routes());
            // Members or their names may have changed.
            self.naming.outdate_zone();
            self.access.outdate_inventory();
        }
        let mut tables = self.peering.tables(
            self.tables.routes.clone(),
            &self.membership,
            &mut self.transport,
        );
        self.add_filters(&mut tables);
        tables.inbound_filter = self.access_mut().inbound_filter();
        self.tables.are_old = false;
        Arc::new(tables)
    }

    /// Builds a new snapshot and queues it for the workers.
    pub(in crate::node) fn publish_tables(&mut self) {
        let tables = self.snapshot();
        self.outputs.push_back(Output::Publish(tables));
    }

    /// Builds the workers' routes, and reports the changes that concern the host.
    fn build_routes(&mut self) -> Routes {
        let mut routes = self.member_routes();
        let context = naming::Context::new(
            &self.membership,
            &self.directory,
            &self.peering,
            &self.transport.peers,
        );
        let RouteChanges { events, host } = self.naming.refresh_routes(&mut routes, context);
        self.outputs.extend(events.into_iter().map(Output::Event));
        self.outputs.extend(host.map(Output::Routes));
        routes
    }

    /// Routes to the addresses of members and guests.
    fn member_routes(&self) -> Routes {
        let mut routes = Routes::default();
        // Without the ledger, we would accept the machines that were revoked before we joined.
        if self.membership.is_revoked() || self.members().lacks_ledger() {
            return routes;
        }

        let own = self.claims();
        routes.own = self
            .naming()
            .host_addresses()
            .own
            .iter()
            .map(IpNet::addr)
            .collect();

        // An admin can sign any address, also one outside the network's range.
        let is_usable =
            |prefix: &IpNet| own.is_of_network(prefix) && self.naming.consent().grants(prefix);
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

        for guest in self.naming().guests() {
            // The IPv4 addresses of guests are in prefixes that belong to their hosts.
            let v6 = guest
                .addresses()
                .into_iter()
                .filter(IpAddr::is_ipv6)
                .map(IpNet::from);
            if let Some(peer) = self.transport.peers.get(&guest.host) {
                for address in v6.filter(is_usable) {
                    routes.table.insert(address, peer.position);
                }
            }
        }

        let owners = self.members().owners();
        for (prefix, owner) in owners.filter(|(prefix, _)| is_usable(prefix)) {
            if let (Some(peer), Some(claims)) = (
                self.transport.peers.get(&owner),
                self.members().credentials(&owner),
            ) {
                for part in self.naming.without_removed_guests(prefix, claims) {
                    routes.table.insert(part, peer.position);
                }
            }
        }

        self.broadcast().add_broadcast_routes(&mut routes);
        routes
    }
}
