//! The commands for services, guests, subnet routes and exits.

mod guests;
mod routes;

pub use guests::GuestRevocation;

use crate::Node;
use naming::{NameReservation, PublishError, PublishedService};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::service::Version;
use wire::{Name, NodeId};

/// The commands and inputs for services, guests, routes and exits, from [`Node::naming_mut`].
pub struct NamingCommands<'a> {
    pub(crate) node: &'a mut Node,
}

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

    /// Like [`Self::publish`], for services from the configuration. They are not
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

    /// Replaces the requests of all nodes for reserved names.
    pub fn handle_reserved_names(&mut self, requests: Vec<NameReservation>) {
        if self.node.naming.handle_requests(requests) {
            self.node.access.require_table();
            self.node.access.outdate_inventory();
        }
    }

    /// Replaces the nodes that no longer renew the lease of their guests. The instances on their
    /// guests count as unhealthy, long before they expire.
    pub fn handle_silent_hosts(&mut self, hosts: BTreeSet<NodeId>) {
        self.node.naming.handle_silent_hosts(hosts);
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
