//! Immutable snapshots of the network's names and records, for readers on other threads.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::{broadcast, mpsc, watch};

use super::Driver;
use super::ZoneWatch;
use crate::dns::LookupRequest;

/// Number of zones that a subscriber may lag behind before it misses one. All subscribers share the
/// same zones.
pub const ZONES_MAX: usize = 32;

/// The latest snapshots.
pub struct Snapshots {
    /// The service names of the network. The DNS server and the service proxy read them too.
    zone: Arc<ArcSwap<node::Zone>>,
    /// A later zone that waits for the host's routes.
    new_zone: Option<Arc<node::Zone>>,
    /// Sends each new zone to all subscribers, without waiting for slow ones.
    zones: broadcast::Sender<Arc<node::Zone>>,
    /// Where subscribers look up the names of other shards.
    lookups: mpsc::Sender<LookupRequest>,
    /// The application records that this node holds. Subscribers receive each change.
    app_records: watch::Sender<Arc<node::AppRecords>>,
    /// The policy at the last change of grants. It is kept up to date only while it has
    /// subscribers.
    grants: watch::Sender<Option<Arc<policy::Table>>>,
    /// Signals each change of this node's certificates, including the CA.
    pub(super) certificates: watch::Sender<()>,
}

impl Driver {
    /// The current zone, and all later ones.
    #[must_use]
    pub fn subscribe_zones(&self) -> ZoneWatch {
        self.snapshots.subscribe_zones(&self.node)
    }

    /// The policy, now and after each change of machines or their grants.
    #[must_use]
    pub fn subscribe_grants(&self) -> watch::Receiver<Option<Arc<policy::Table>>> {
        self.snapshots.subscribe_grants(&self.node)
    }
}

impl Snapshots {
    pub(super) fn new(node: &node::Node, lookups: mpsc::Sender<LookupRequest>) -> Self {
        Self {
            zone: Arc::new(ArcSwap::new(node.naming().zone())),
            new_zone: None,
            zones: broadcast::Sender::new(ZONES_MAX),
            lookups,
            app_records: watch::Sender::new(node.directory().app_records()),
            grants: watch::Sender::new(None),
            certificates: watch::Sender::new(()),
        }
    }

    /// A handle that always yields the latest zone.
    pub(super) fn zone(&self) -> Arc<ArcSwap<node::Zone>> {
        self.zone.clone()
    }

    /// Sends a zone to the subscribers. Its names resolve after [`Self::serve_new_zone`].
    pub(super) fn publish_zone(&mut self, zone: Arc<node::Zone>) {
        self.new_zone = Some(zone.clone());
        let _nobody = self.zones.send(zone);
    }

    /// Lets the DNS server use the latest zone. Call it once the host has the routes to its
    /// addresses, or a program's first packet would take the default route.
    pub(super) fn serve_new_zone(&mut self) {
        if let Some(zone) = self.new_zone.take() {
            self.zone.store(zone);
        }
    }

    /// See [`Driver::subscribe_zones`].
    pub(crate) fn subscribe_zones(&self, node: &node::Node) -> ZoneWatch {
        ZoneWatch::new(
            node.naming().zone(),
            self.zones.subscribe(),
            self.lookups.clone(),
        )
    }

    /// The number of subscribers to zones.
    #[must_use]
    pub fn zone_subscribers(&self) -> usize {
        self.zones.receiver_count()
    }

    pub(super) fn publish_app_records(&self, records: Arc<node::AppRecords>) {
        self.app_records.send_replace(records);
    }

    /// The application records, now and after each change.
    #[must_use]
    pub fn subscribe_app_records(&self) -> watch::Receiver<Arc<node::AppRecords>> {
        self.app_records.subscribe()
    }

    /// Notifies the subscribers if machines or their grants have changed.
    pub(super) fn publish_grants(&self, node: &node::Node) {
        let table = (!self.grants.is_closed()).then(|| node.access().policy_table());
        self.grants.send_if_modified(|latest| {
            let is_same = latest
                .as_ref()
                .zip(table.as_ref())
                .is_some_and(|(old, new)| Arc::ptr_eq(old, new) || old.has_same_grants(new));
            *latest = table;
            !is_same
        });
    }

    /// See [`Driver::subscribe_grants`].
    pub(crate) fn subscribe_grants(
        &self,
        node: &node::Node,
    ) -> watch::Receiver<Option<Arc<policy::Table>>> {
        let receiver = self.grants.subscribe();
        self.publish_grants(node);
        receiver
    }

    /// Signals each later change of this node's certificates, including the CA.
    #[must_use]
    pub fn subscribe_certificates(&self) -> watch::Receiver<()> {
        self.certificates.subscribe()
    }

    /// The number of subscribers to application records.
    #[must_use]
    pub fn app_record_subscribers(&self) -> usize {
        self.app_records.receiver_count()
    }
}
