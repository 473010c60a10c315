//! Naming: who owns which name, the services and guests behind the names, and the routes to subnets and exits.
//!
//! ```text
//! handle_record, handle_ends, …, publish, add_guest, …  ─▶ Naming ─▶ poll_output      what the Node must do
//! deadline, then handle_timeout until it returns false  ─▶        ─▶ refresh_routes   routes for the workers and the host
//! ```
//!
//! * `names` decides who owns a name, and `attesting` keeps that decision for good.
//! * `services` and `publishing` publish the services of this node, `guests` hosts its WireGuard guests.
//! * `zone` turns all names into a DNS zone.
//! * `routes` chooses the router of each subnet and the exit, `exit_budgets` divides the rate of this exit.
//! * `steps` does the work that has a deadline.
//!
//! Naming **must never** change the state of another component: it reads `context`, and asks by an `output`.

mod attesting;
mod context;
mod exit_budgets;
mod guests;
mod names;
mod output;
mod publishing;
mod routes;
mod services;
mod steps;
mod zone;

pub(super) use context::{Facts, NamingContext};
pub use exit_budgets::ExitParams;
pub(super) use output::NamingOutput;
pub(super) use routes::RouteChanges;
pub use routes::{
    Consent, ExitState, ExitView, HostAddresses, HostNetworks, HostRoutes, RouteRefusal, RouteState,
    RouteView, RouterView,
};
pub use services::{NameStatus, PublishError};

use crate::guest::Guest;
use crate::service::PublishedService;
use attesting::Attestations;
use exit_budgets::ExitBudgets;
use guests::Hosting;
use publishing::PublishedServices;
use registry::{Guests, Services, Zone};
use routes::Subnets;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;
use steps::Step;
use wire::record::{Content, Key};
use wire::{Kind, Name, NodeId, Record};
use zone::ZoneState;

/// The state of naming.
pub(super) struct Naming {
    /// Claims, instances and attestations of all nodes.
    services: Services,
    /// The services of this node.
    publishing: PublishedServices,
    attestations: Attestations,
    /// The guests of all nodes.
    guests: Guests,
    /// The guests of this node.
    hosting: Hosting,
    zone: ZoneState,
    subnets: Subnets,
    exit_budgets: ExitBudgets,
    /// Whether the workers need new routes.
    routes_are_old: bool,
    outputs: VecDeque<NamingOutput>,
    /// The rest of the work that is due.
    steps: VecDeque<Step>,
    /// When the Node was started.
    started: Instant,
}

impl Naming {
    pub(super) fn new(
        zone: Zone,
        published_services: Vec<PublishedService>,
        guests: Vec<Guest>,
        exit: ExitParams,
        now: Instant,
    ) -> Self {
        Self {
            services: Services::default(),
            publishing: PublishedServices::new(published_services, now),
            attestations: Attestations::default(),
            guests: Guests::default(),
            hosting: Hosting::new(guests),
            zone: ZoneState::new(zone, now),
            subnets: Subnets::new(now),
            exit_budgets: ExitBudgets::new(exit),
            routes_are_old: true,
            outputs: VecDeque::new(),
            steps: VecDeque::new(),
            started: now,
        }
    }

    /// The next effect. Call it after each call that takes [`NamingContext`], until it returns `None`.
    pub(super) fn poll_output(&mut self) -> Option<NamingOutput> {
        self.outputs.pop_front()
    }

    /// Claims, instances and attestations of all nodes.
    #[cfg(test)]
    pub(super) fn services(&self) -> &Services {
        &self.services
    }

    /// Service names that this node publishes under or claims.
    pub(super) fn own_names(&self) -> BTreeSet<Name> {
        self.publishing.names()
    }

    /// The current zone.
    pub(super) fn zone(&self) -> &Arc<Zone> {
        &self.zone.current
    }

    /// Whether a peer has had the same records since the start, and the zone contains them.
    pub(super) fn is_settled(&self) -> bool {
        self.attestations.has_met() && !self.zone.is_old
    }

    /// Schedules a new zone.
    pub(super) fn outdate_zone(&mut self) {
        self.zone.is_old = true;
    }

    /// Schedules a new zone if `is_old` is set.
    pub(super) fn outdate_zone_if(&mut self, is_old: bool) {
        self.zone.is_old |= is_old;
    }

    /// Handles a lease that has become the latest for its key. Returns whether names or guests have changed.
    pub(super) fn handle_record(
        &mut self,
        record: &Record,
        content: &Content,
        around: NamingContext<'_>,
        now: Instant,
    ) -> bool {
        let guests = record.body().kind == Kind::Guest && self.guests.handle_record(content);
        let names = self.services.handle_record(record, content) || guests;
        if names {
            self.services_changed(around, now);
        }
        if guests {
            self.refresh_guest_hosts(around, now);
        }
        names
    }

    /// Handles leases that have expired or left our shard.
    pub(super) fn handle_ends(&mut self, keys: &[Key], around: NamingContext<'_>, now: Instant) {
        if keys.iter().filter(|key| self.services.handle_end(key)).count() > 0 {
            self.services_changed(around, now);
        }
    }

    /// Drops the services, guests and routes of a node that is no longer a member.
    pub(super) fn handle_removal(&mut self, node: NodeId, around: NamingContext<'_>, now: Instant) {
        self.forget_offers(&node);
        self.services.forget_owner(node);
        if self.guests.forget_host(&node) {
            self.refresh_guest_hosts(around, now);
        }
        self.services_changed(around, now);
    }

    /// Handles a lease of ours that a peer sent back, from before our state was lost or rolled back. Publishes the
    /// current state again.
    pub(super) fn handle_own_lease(&mut self, key: &Key, around: NamingContext<'_>, now: Instant) {
        if key.kind == Kind::Attestation {
            self.handle_own_attestation(key, around, now);
        } else if key.kind == Kind::Guest {
            self.publish_guest_records(around);
        } else {
            self.renew_services(now);
        }
    }

    /// Renews the records of our services, because others may have outdated ones.
    pub(super) fn renew_services(&mut self, now: Instant) {
        self.publishing.handle_outdated_record(now);
    }

    /// Reviews the services of this node, because it knows more names now.
    pub(super) fn handle_known_names(&mut self, now: Instant) {
        self.publishing.handle_change(now);
    }

    /// Reviews a service of this node after a lookup of its name.
    pub(super) fn handle_looked_up(&mut self, name: &Name, now: Instant) {
        self.publishing.handle_change_of(name, now);
    }

    /// Applies other limits for the traffic of this exit.
    pub(super) fn handle_exit_params(&mut self, exit: ExitParams) {
        self.routes_are_old |= self.exit_budgets.set_params(exit);
    }

    /// Handles a worker's notice that a budget of a node that uses this exit is used up.
    pub(super) fn handle_exhausted_budget(&mut self, node: NodeId, now: Instant) {
        self.exit_budgets.wake(node, now);
    }

    /// Finds budgets that are used up although no notice arrived.
    pub(super) fn find_exhausted_budgets(&mut self, now: Instant) {
        self.exit_budgets.wake_all(now);
    }

    /// Publishes a record of this node without labels.
    fn publish_record(&mut self, content: Content, key: Key, ttl_s: u32) {
        let content = Box::new(content);
        let labels = BTreeMap::new();
        self.outputs.push_back(NamingOutput::Publish { content, key, ttl_s, labels });
    }
}

#[cfg(test)]
mod tests;
