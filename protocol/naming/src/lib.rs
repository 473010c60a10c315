//! Naming: who owns which name, the services and guests behind the names, and the routes to subnets
//! and exits.
//!
//! ```text
//! handle_record, handle_ends, …, publish, add_guest, …  ─▶ Naming ─▶ poll_output      what the Node must do
//! deadline, then handle_timeout until it returns false  ─▶        ─▶ refresh_routes   routes for the workers and the host
//! ```
//!
//! * `names` decides who owns a name, and `attesting` keeps that decision for good.
//! * `services` and `publishing` publish the services of this node, `guests` hosts its WireGuard
//!   guests.
//! * `removed_guests` keeps out the guests that an admin has removed.
//! * `zone` turns all names into a DNS zone.
//! * `routes` chooses the router of each subnet and the exit, `exit_budgets` divides the rate of
//!   this exit.
//! * `reservations` derives the names that not every member may claim.
//! * `queries` and `whois` contain the public queries, and `view` the facts that lower crates read.
//! * `steps` does the work that has a deadline.
//!
//! [`Context`] contains everything that naming reads from the other components.

mod attesting;
mod exit_budgets;
mod guest;
mod guests;
pub mod limits;
mod names;
mod publishing;
mod queries;
mod removed_guests;
mod reservations;
mod routes;
mod service;
mod services;
mod steps;
mod view;
mod whois;
mod zone;

pub use exit_budgets::ExitParams;
pub use guest::Guest;
pub use guest::GuestRequest;
pub use guest::HostedGuest;
pub use guest::HostedGuests;
pub use guest::tags_or_owner;
pub use queries::NamingQueries;
pub use reservations::NameReservation;
pub use routes::Consent;
pub use routes::ExitChoice;
pub use routes::ExitState;
pub use routes::ExitView;
pub use routes::Fenced;
pub use routes::HostAddresses;
pub use routes::HostNetworks;
pub use routes::HostRoutes;
pub use routes::RouteChanges;
pub use routes::RouteRefusal;
pub use routes::RouteState;
pub use routes::RouteView;
pub use routes::RouterView;
pub use service::PublishedService;
pub use services::NameStatus;
pub use services::PublishError;
pub use whois::WhoIs;

use attesting::Attestations;
use component::Event;
use component::state::StateFile;
use exit_budgets::ExitBudgets;
use guests::Hosting;
use membership::{Members, Membership};
use nat::Topology;
use overlay::{Peering, Peers};
use publishing::PublishedServices;
use registry::{Guests, Registry, Services, Zone};
use routes::Subnets;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Instant;
use steps::Step;
use wire::record::{Content, Key};
use wire::{Claims, GuestKey, Kind, Name, NodeId, Record, Shard, ShardKey};
use zone::ZoneState;

/// The state of the other components, as far as naming reads it.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    members: &'a Members,
    is_revoked: bool,
    registry: &'a Registry,
    peers: &'a Peers,
    /// The link states of other members, which tell whether they have IPv6.
    topology: &'a Topology,
    is_ipv4_only: bool,
}

impl<'a> Context<'a> {
    /// The present state.
    #[must_use]
    pub fn new(membership: &'a Membership, registry: &'a Registry, peering: &'a Peering) -> Self {
        Self {
            members: membership.members(),
            is_revoked: membership.is_revoked(),
            registry,
            peers: peering.peers(),
            topology: peering.topology(),
            is_ipv4_only: peering.is_ipv4_only(),
        }
    }

    fn own(&self) -> &'a Claims {
        self.members.own()
    }

    /// The claims in a node's credential; `None` if it is not a member.
    fn credentials(&self, node: &NodeId) -> Option<&'a Claims> {
        self.members.credentials(node)
    }

    fn is_admin(&self) -> bool {
        !self.is_revoked && self.own().roles.admin
    }

    /// Whether the quota of its owner allows a record with this key.
    fn has_room_for(&self, key: &Key) -> bool {
        self.registry.next_sequence(key) > 1 || self.registry.has_room(key.kind, key.owner)
    }

    /// The content of the record with this key, if we hold one.
    fn content_of(&self, key: &Key) -> Option<Content> {
        self.registry.get(key)?.content(&self.members.id()).ok()
    }
}

/// Further inputs that naming needs for the work that is due.
#[derive(Clone, Copy)]
pub struct NamingInputs<'a> {
    /// This machine's own clock, in seconds since 1970.
    pub system_s: u64,
    /// The shard in which a missing record means that it does not exist.
    pub known: Shard,
    /// Whether the members that hold a name of another shard have been asked for its records.
    pub was_asked: &'a dyn Fn(&Name) -> bool,
    /// Whether a connected peer has the same records.
    pub has_agreement: &'a dyn Fn() -> bool,
}

impl NamingInputs<'_> {
    /// Whether all records of a name are here.
    fn knows(&self, name: &Name) -> bool {
        self.known.covers(ShardKey::of_name(name.as_str()))
    }

    /// Whether we know enough to decide who owns a name.
    fn may_judge(&self, name: &Name) -> bool {
        self.knows(name) || (self.was_asked)(name)
    }
}

/// One effect. Effects must be carried out in order.
#[derive(Debug)]
pub enum NamingOutput {
    /// Sign a record of this node and publish it. `ttl_s` is 0 unless it is a lease that expires.
    Publish {
        content: Box<Content>,
        key: Key,
        ttl_s: u32,
        labels: BTreeMap<String, String>,
    },
    /// Withdraw the lease with this key.
    Withdraw(Key),
    /// Look up a name of this node, unless all its records are here.
    LookUp(Name),
    /// Establish a session with a router that may replace the current one.
    NeedSession(NodeId),
    /// Give a host these addresses for its guests.
    Grant {
        host: NodeId,
        blocks: Vec<ipnet::Ipv4Net>,
    },
    /// The zone has changed.
    Zone(Arc<Zone>),
    /// The guests of this node have changed.
    Guests(HostedGuests),
    /// Write this state file now.
    Write(StateFile),
    /// Report this event.
    Event(Event),
}

/// The state of naming.
pub struct Naming {
    /// Claims, instances and attestations of all nodes.
    services: Services,
    /// The services of this node.
    publishing: PublishedServices,
    attestations: Attestations,
    /// The guests of all nodes.
    guests: Guests,
    /// The guests of this node.
    hosting: Hosting,
    /// The guests that admins have removed, by their host's IPv6 mesh address and their key, with
    /// their IPv4 addresses.
    removed_guests: BTreeMap<(Ipv6Addr, GuestKey), Option<Ipv4Addr>>,
    /// The suspended guests whose records have been reported since the users last changed.
    reported_guests: BTreeSet<(NodeId, GuestKey)>,
    zone: ZoneState,
    reserved: reservations::Inputs,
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
    /// Naming with the services and guests of this node, and no records yet.
    pub fn new(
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
            removed_guests: BTreeMap::new(),
            reported_guests: BTreeSet::new(),
            zone: ZoneState::new(zone, now),
            reserved: reservations::Inputs::default(),
            subnets: Subnets::default(),
            exit_budgets: ExitBudgets::new(exit),
            routes_are_old: true,
            outputs: VecDeque::new(),
            steps: VecDeque::new(),
            started: now,
        }
    }

    /// The next effect. Call it after each call that takes [`Context`], until it returns `None`.
    pub fn poll_output(&mut self) -> Option<NamingOutput> {
        self.outputs.pop_front()
    }

    /// Claims, instances and attestations of all nodes.
    #[must_use]
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// The latest zone.
    pub fn zone(&self) -> &Arc<Zone> {
        &self.zone.current
    }

    /// Whether a peer has had the same records since the start, and the zone contains them.
    pub fn is_settled(&self) -> bool {
        self.attestations.has_met && !self.zone.is_old
    }

    /// Schedules a new zone.
    pub fn outdate_zone(&mut self) {
        self.zone.is_old = true;
    }

    /// Replaces the nodes that no longer renew the lease of their guests.
    pub fn handle_silent_hosts(&mut self, hosts: BTreeSet<NodeId>) {
        self.zone.is_old |= self.services.handle_silent_hosts(hosts);
    }

    /// Handles a lease that has become the latest for its key. Returns whether names or guests have
    /// changed.
    pub fn handle_record(
        &mut self,
        record: &Record,
        content: &Content,
        context: Context<'_>,
        now: Instant,
    ) -> bool {
        let withdrawn = self
            .is_of_removed_guest(content, context)
            .then(|| Content::Withdrawn { key: record.key() });
        let content = withdrawn.as_ref().unwrap_or(content);
        let guests = record.body().kind == Kind::Guest && self.guests.handle_record(content);
        let names = self.services.handle_record(record, content) || guests;
        if names {
            self.services_changed(context, now);
        }
        if guests {
            self.outdate_routes();
            self.refresh_guest_hosts(context, now);
        }
        names
    }

    /// Handles leases that have expired or left our shard.
    pub fn handle_ends(&mut self, keys: &[Key], context: Context<'_>, now: Instant) {
        if keys
            .iter()
            .filter(|key| self.services.handle_end(key))
            .count()
            > 0
        {
            self.services_changed(context, now);
        }
    }

    /// Drops the services, guests and routes of a node that is no longer a member.
    pub fn handle_removal(&mut self, node: NodeId, context: Context<'_>, now: Instant) {
        self.forget_offers(&node);
        self.services.forget_owner(node);
        if self.guests.forget_host(&node) {
            self.outdate_routes();
            self.refresh_guest_hosts(context, now);
        }
        self.services_changed(context, now);
    }

    /// Handles a lease of ours that a peer sent back, from before our state was lost or rolled
    /// back. Publishes the current state again.
    pub fn handle_own_lease(&mut self, key: &Key, context: Context<'_>, now: Instant) {
        if key.kind == Kind::Attestation {
            self.handle_own_attestation(key, context, now);
        } else if key.kind == Kind::Guest {
            self.publish_guest_records(context);
        } else {
            self.renew_services(now);
        }
    }

    /// Publishes a record of this node without labels.
    fn publish_record(&mut self, content: Content, key: Key, ttl_s: u32) {
        let content = Box::new(content);
        let labels = BTreeMap::new();
        self.outputs.push_back(NamingOutput::Publish {
            content,
            key,
            ttl_s,
            labels,
        });
    }
}

#[cfg(test)]
mod tests;
