//! Rebuilds the DNS zone when names have changed, or the order of instances because round trips
//! have changed.

use super::{Context, Naming, NamingInputs, NamingOutput};
use crate::limits::{ROUND_TRIP_INTERVAL, ZONE_PAUSE, ZONE_PAUSE_PER_NAME};
use component::PeerState;
use membership::{Members, Property};
use overlay::Peers;
use registry::{MemberNames, Zone, ZoneInputs};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::credential::Claims;
use wire::user::Owner;
use wire::{Kind, Name, NodeId, Shard};

/// The current zone, and when to rebuild it.
pub(super) struct ZoneState {
    pub(super) current: Arc<Zone>,
    /// Whether the zone may be outdated.
    pub(super) is_old: bool,
    /// When it was last built. The next build waits for a while after that, unless we publish a new
    /// instance or guest.
    made: Option<Instant>,
    /// The names and the users of all members, and the [`Members::version`] at which they were collected.
    names: MemberNames,
    owners: Arc<BTreeMap<Ipv6Addr, Owner>>,
    user_devices: Arc<BTreeSet<NodeId>>,
    names_version: Option<u64>,
    /// The round trips that the zone uses. Small changes do not update them.
    round_trips: BTreeMap<NodeId, Duration>,
    next_round_trips: Instant,
}

impl ZoneState {
    pub(super) fn new(current: Zone, now: Instant) -> Self {
        Self {
            current: Arc::new(current),
            is_old: true,
            made: None,
            names: MemberNames::default(),
            owners: Arc::default(),
            user_devices: Arc::default(),
            names_version: None,
            round_trips: BTreeMap::new(),
            next_round_trips: now,
        }
    }

    /// Allows the next build at once.
    pub(super) fn end_pause(&mut self) {
        self.made = None;
    }

    /// Collects the names of all members again, if any has changed. A revoked node has none.
    fn refresh_names(&mut self, context: Context<'_>) {
        let version = (!context.is_revoked).then(|| context.members.version());
        if std::mem::replace(&mut self.names_version, version) != version {
            self.names = MemberNames::new(context.members.iter().filter(|_| !context.is_revoked));
            self.owners = Arc::new(context.members.users_by_address());
            let nodes = context.members.iter().map(|claims| claims.node);
            let devices = nodes.filter(|node| context.members.is_user_device(node));
            self.user_devices = Arc::new(devices.collect());
        }
    }

    /// Updates the round trips to peers. Keeps the last value while a session is idle, and removes
    /// it when a peer is offline. Returns the nodes whose value has changed.
    fn measure_round_trips(&mut self, peers: &Peers, now: Instant) -> Vec<NodeId> {
        let before = self.round_trips.clone();
        let answers = |node: &NodeId| {
            peers
                .get(node)
                .is_some_and(|peer| peer.state(now) != PeerState::Offline)
        };
        self.round_trips.retain(|node, _| answers(node));
        for peer in peers.connected() {
            let Some(measured) = peer.round_trip() else {
                continue;
            };
            if self
                .round_trips
                .get(&peer.node())
                .is_none_or(|shown| differs(*shown, measured))
            {
                self.round_trips.insert(peer.node(), measured);
            }
        }

        let nodes = before.keys().chain(self.round_trips.keys()).copied();
        nodes
            .filter(|node| before.get(node) != self.round_trips.get(node))
            .collect()
    }
}

impl Naming {
    /// Measures round trips and rebuilds the zone, if either is due.
    pub(super) fn refresh_zone(
        &mut self,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        now: Instant,
    ) {
        if self.are_round_trips_due(now) {
            self.zone.next_round_trips = now + ROUND_TRIP_INTERVAL;
            // Round trips only order instances.
            let changed = self.zone.measure_round_trips(context.peers, now);
            let has_instance = |node| {
                context
                    .registry
                    .of_owner(Kind::Service, node)
                    .next()
                    .is_some()
            };
            self.zone.is_old |= changed.into_iter().any(has_instance);
        }
        if self.zone.is_old && self.zone_pause_ends().is_none_or(|at| now >= at) {
            self.zone.made = Some(now);
            self.make_zone(context, facts.known, facts.system_s);
        }
    }

    pub(super) fn are_round_trips_due(&self, now: Instant) -> bool {
        !self.services.is_empty() && now >= self.zone.next_round_trips
    }

    pub(super) fn zone_deadline(&self) -> Option<Instant> {
        self.zone
            .is_old
            .then(|| self.zone_pause_ends().unwrap_or(self.started))
    }

    fn zone_pause_ends(&self) -> Option<Instant> {
        let names = self.services.len() + self.zone.current.nodes.len();
        let names = u32::try_from(names).unwrap_or(u32::MAX);
        Some(self.zone.made? + ZONE_PAUSE + ZONE_PAUSE_PER_NAME * names)
    }

    /// Builds the zone, and publishes it if it has changed.
    pub fn make_zone(&mut self, context: Context<'_>, known: Shard, unix_s: u64) {
        self.zone.is_old = false;
        self.zone.refresh_names(context);

        let mut zone = self.services.zone(ZoneInputs {
            network: &context.members.network().name,
            own: context.own().node,
            names: &self.zone.names,
            credentials: &|node| context.credentials(node).filter(|_| !context.is_revoked),
            guests: &self.guests,
            round_trips: &self.zone.round_trips,
        });
        zone.known = known;
        zone.owners = self.zone.owners.clone();
        zone.user_devices = self.zone.user_devices.clone();
        zone.ipv4_only = ipv4_only(context);
        zone.former_names = former_names(context.members, unix_s);
        zone.former_names
            .retain(|name, _| self.reserved(name, context.members).is_none());

        // With the old serial, the comparison shows whether anything else has changed.
        zone.serial = self.zone.current.serial;
        if zone != *self.zone.current {
            zone.serial = zone.serial.wrapping_add(1);
            self.zone.current = Arc::new(zone);
            self.outputs
                .push_back(NamingOutput::Zone(self.zone.current.clone()));
        }
    }

    /// A zone that contains only this service name.
    pub fn zone_of(&mut self, name: &Name, context: Context<'_>) -> Arc<Zone> {
        // Include our own node, which serves the zone.
        let own = context.own().node;
        let nodes = self.services.nodes_of(name).chain([own]);
        let names = MemberNames::new(nodes.filter_map(|node| context.credentials(&node)));
        let is_of_node = self.named_node(name, context.members).is_some();
        let inputs = ZoneInputs {
            network: &context.members.network().name,
            own,
            names: &names,
            credentials: &|node| context.credentials(node),
            guests: &self.guests,
            round_trips: &self.zone.round_trips,
        };
        let mut zone = self.services.zone_of((!is_of_node).then_some(name), inputs);
        zone.serial = self.zone.current.serial;
        zone.user_devices = self.zone.user_devices.clone();
        zone.ipv4_only = ipv4_only(context);
        Arc::new(zone)
    }
}

/// Members without IPv6, possibly including this node.
fn ipv4_only(context: Context<'_>) -> BTreeSet<NodeId> {
    let own = context.is_ipv4_only.then(|| context.own().node);
    let others = context
        .topology
        .states()
        .filter(|(_, state)| state.is_ipv4_only)
        .map(|(node, _)| *node);
    // A leaf holds few link states.
    let records = context.registry.of_kind(Kind::Ipv4Only);
    let announced = records
        .filter(|it| it.is_ipv4_only())
        .map(|it| it.body().owner);
    others.chain(announced).chain(own).collect()
}

/// Former names of members, with their current names.
fn former_names(members: &Members, unix_s: u64) -> BTreeMap<Name, Name> {
    let former = |claims: &Claims| {
        let former = claims
            .former_name
            .as_ref()
            .filter(|former| unix_s < former.until_s)?;
        Some((former.name.clone(), claims.name.clone()))
    };
    members
        .with(Property::FormerName)
        .filter_map(former)
        .collect()
}

/// Whether a round trip has changed by more than its usual variation.
fn differs(shown: Duration, measured: Duration) -> bool {
    shown.abs_diff(measured) > Duration::from_millis(2) + shown / 4
}
