//! Builds the zone from members, claims and instances.

use super::{Ownership, SelectedInstances, Services};
use crate::claim::OwnershipBasis;
use crate::guests::Guests;
use crate::limits::{ANSWER_TTL_S_MAX, GUEST_ANSWER_TTL_S_MAX};
use crate::zone::{CHECKED_LABEL, GUEST_LABEL, Instance, TYPE_LABEL, Zone, ZoneNode, ZoneService};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use wire::service::Version;
use wire::{Claims, Name, NodeId};

/// Inputs of the zone other than services.
#[derive(Clone, Copy)]
pub struct ZoneInputs<'a> {
    pub network: &'a Name,
    /// This node.
    pub own: NodeId,
    /// The names that the zone gives to members, unless they belong to services.
    pub names: &'a MemberNames,
    /// The claims of a member, including this node.
    pub credentials: &'a dyn Fn(&NodeId) -> Option<&'a Claims>,
    /// Guests of all members.
    pub guests: &'a Guests,
    /// Known round trips to other nodes.
    pub round_trips: &'a BTreeMap<NodeId, Duration>,
}

/// The names and addresses of members. Zones share them, so a change of services costs nothing for
/// each member.
#[derive(Debug, Default)]
pub struct MemberNames {
    nodes: Arc<BTreeMap<Name, ZoneNode>>,
    addresses: Arc<BTreeMap<IpAddr, Name>>,
}

impl MemberNames {
    /// Of two members with the same name or address, the one with precedence gets it.
    pub fn new<'a>(members: impl IntoIterator<Item = &'a Claims>) -> Self {
        // `collect` fills the maps densely, and keeps the last of equal keys. So the claim with
        // precedence comes last.
        let mut members: Vec<&Claims> = members.into_iter().collect();
        members.sort_unstable_by_key(|claims| Reverse((claims.precedence(), claims.node)));
        let named = |claims: &Claims| (claims.name.clone(), node_of(claims));
        let nodes: Vec<(Name, ZoneNode)> = members.into_iter().map(named).collect();

        let addresses = nodes.iter().flat_map(|(name, node)| {
            [IpAddr::V4(node.v4), IpAddr::V6(node.v6)].map(|it| (it, name.clone()))
        });
        Self {
            addresses: Arc::new(addresses.collect()),
            nodes: Arc::new(nodes.into_iter().collect()),
        }
    }
}

fn node_of(claims: &Claims) -> ZoneNode {
    ZoneNode {
        node: claims.node,
        v4: claims.ipv4.addr(),
        v6: claims.ipv6(),
    }
}

/// Adds reverse entries for guests whose names resolve to them.
fn name_guests(zone: &mut Zone) {
    let mut named = vec![];
    for guest in zone.guests.keys().filter_map(|name| zone.guest(name, None)) {
        let addresses = guest
            .v4
            .map(IpAddr::V4)
            .into_iter()
            .chain([IpAddr::V6(guest.v6)]);
        named.extend(addresses.map(|address| (address, guest.name.clone())));
    }
    for (address, name) in named {
        zone.guest_addresses.entry(address).or_insert(name);
    }
}

impl Services {
    /// Builds the current zone. The caller sets the serial.
    pub fn zone(&mut self, inputs: ZoneInputs<'_>) -> Zone {
        let mut zone = Zone::empty(inputs.network.clone(), inputs.own);
        zone.silent_hosts.clone_from(&self.silent_hosts);

        let credentials = inputs.credentials;

        zone.addresses = inputs.names.addresses.clone();
        zone.nodes = inputs.names.nodes.clone();
        for name in self.claimed_names() {
            let member = zone.nodes.get(name).and_then(|it| credentials(&it.node));
            if member.is_some_and(|claims| self.outranks_node(claims, credentials)) {
                Arc::make_mut(&mut zone.nodes).remove(name);
            }
        }

        zone.guests = inputs.guests.by_name(credentials);
        for (name, guests) in &mut zone.guests {
            guests.retain(|guest| !self.excludes(name, &guest.host, credentials));
        }
        zone.guests.retain(|_, guests| !guests.is_empty());

        let mut chosen = SelectedInstances::new();
        for name in self
            .claimed_names()
            .filter(|name| !zone.nodes.contains_key(*name))
        {
            let Some(ownership) = self.ownership(name, credentials) else {
                continue;
            };
            if ownership.is_guest {
                let guests = zone.guests.get_mut(name).into_iter();
                guests.for_each(|guests| {
                    guests.sort_by_key(|guest| guest.host != ownership.holder.node)
                });
                continue;
            }
            zone.services.insert(
                name.clone(),
                self.service(name, ownership, inputs, &mut chosen),
            );
        }
        self.chosen = chosen;

        name_guests(&mut zone);
        zone
    }

    /// Builds a zone with the given names and at most one service. The caller sets the serial.
    pub fn zone_of(&mut self, name: Option<&Name>, inputs: ZoneInputs<'_>) -> Zone {
        let mut zone = Zone::empty(inputs.network.clone(), inputs.own);
        zone.nodes = inputs.names.nodes.clone();

        let credentials = inputs.credentials;
        if let Some(name) = name
            && let Some(ownership) = self
                .ownership(name, credentials)
                .filter(|ownership| !ownership.is_guest)
        {
            let mut chosen = SelectedInstances::new();
            zone.services.insert(
                name.clone(),
                self.service(name, ownership, inputs, &mut chosen),
            );
            self.chosen.extend(chosen);
        }
        zone
    }

    fn service(
        &self,
        name: &Name,
        ownership: Ownership<'_>,
        inputs: ZoneInputs<'_>,
        chosen: &mut SelectedInstances,
    ) -> ZoneService {
        let mut instances = self.instances(name, ownership, inputs);
        self.order(name, &mut instances, chosen);
        // A reserved name is as safe as an attested one, although no admin attests it.
        let weakest = if ownership.hosts.is_some() {
            OwnershipBasis::Attested
        } else {
            OwnershipBasis::Claimed
        };
        ZoneService {
            owner: ownership.holder.node,
            basis: ownership.holder.basis().min(weakest),
            instances,
        }
    }

    /// The valid instances, nearest first.
    fn instances(
        &self,
        name: &Name,
        ownership: Ownership<'_>,
        inputs: ZoneInputs<'_>,
    ) -> Vec<Instance> {
        let offers = self.offers.get(name).into_iter().flatten();
        let instance = |((node, version), offer): (&(NodeId, Option<Version>), &super::Offer)| {
            let claims =
                (inputs.credentials)(node).filter(|claims| ownership.admits(claims, name))?;

            let measured = inputs.round_trips.get(node).copied();
            let round_trip = if *node == inputs.own {
                Some(Duration::ZERO)
            } else {
                measured
            };

            let (v4, v6) = match offer.labels.get(GUEST_LABEL) {
                None => (claims.ipv4.addr(), claims.ipv6()),
                Some(wanted) => {
                    let (name, guest) = inputs
                        .guests
                        .of_host(node)
                        .find(|(name, _)| name.as_str() == wanted)?;
                    let guest = guest.with_addresses(name, claims);
                    (guest.v4?, guest.v6)
                }
            };

            // This label would add the instance to `_NAME._tcp`.
            let mut labels = offer.labels.clone();
            let kind = labels.get(TYPE_LABEL).and_then(|kind| kind.parse().ok());
            if kind.is_some_and(|kind| self.excludes(&kind, node, inputs.credentials)) {
                labels.remove(TYPE_LABEL);
            }

            let is_on_guest = labels.contains_key(GUEST_LABEL);
            let is_checked = labels.remove(CHECKED_LABEL).is_some();
            Some(Instance {
                node: *node,
                node_name: claims.name.clone(),
                v4,
                v6,
                version: version.clone(),
                protocol: offer.protocol,
                port: offer.port,
                labels,
                is_healthy: offer.is_healthy && !(is_on_guest && self.silent_hosts.contains(node)),
                is_checked,
                round_trip,
                ttl_s: offer.ttl_s.min(if is_on_guest {
                    GUEST_ANSWER_TTL_S_MAX
                } else {
                    ANSWER_TTL_S_MAX
                }),
            })
        };

        let mut instances: Vec<Instance> = offers.filter_map(instance).collect();
        let far = |instance: &Instance| (instance.round_trip.is_none(), instance.round_trip);
        instances.sort_by(|a, b| {
            (!a.is_healthy, far(a), a.node, &a.version).cmp(&(
                !b.is_healthy,
                far(b),
                b.node,
                &b.version,
            ))
        });
        instances
    }

    /// Moves the instances in use ahead of other healthy ones, and records them. For each version,
    /// this is the previous instance while it stays healthy, or else the nearest reachable one.
    fn order(&self, name: &Name, instances: &mut [Instance], chosen: &mut SelectedInstances) {
        for instance in instances.iter().filter(|instance| instance.is_healthy) {
            let service = (name.clone(), instance.version.clone());
            if self.chosen.get(&service) == Some(&instance.node) {
                chosen.insert(service, instance.node);
            } else if instance.round_trip.is_some() && !self.stays(&service, instances) {
                chosen.entry(service).or_insert(instance.node);
            }
        }
        let is_chosen =
            |i: &Instance| chosen.get(&(name.clone(), i.version.clone())) == Some(&i.node);
        instances.sort_by_cached_key(|instance| (!instance.is_healthy, !is_chosen(instance)));
    }

    /// Whether the instance in use for a service is still available.
    fn stays(&self, service: &(Name, Option<Version>), instances: &[Instance]) -> bool {
        self.chosen.get(service).is_some_and(|node| {
            instances
                .iter()
                .any(|i| i.is_healthy && i.node == *node && i.version == service.1)
        })
    }
}
