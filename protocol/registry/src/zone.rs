//! The zone: all names as they currently resolve on one node. DNS, the command line and the control
//! API are views of it.
//!
//! A zone is an immutable value. Readers need no lock while the next one is built.

use crate::claim::OwnershipBasis;
use crate::guests::ZoneGuest;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use wire::service::{Protocol, Version};
use wire::user::Owner;
use wire::{Name, NodeId, Shard, ShardKey};

/// The names of a network and their current meaning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    /// The network's name, which is the last label of all others.
    pub network: Name,
    /// The node whose view this is.
    pub own: NodeId,
    /// Increases with every change: the serial of the SOA record (RFC 1035 section 3.3.13).
    pub serial: u32,
    /// Former names of members, with the current ones. They still resolve unless the name is in use
    /// again.
    pub former_names: BTreeMap<Name, Name>,
    /// Members without IPv6, whose IPv6 addresses are never returned.
    pub ipv4_only: BTreeSet<NodeId>,
    /// Nodes that no longer renew the lease on which their guests depend. The instances on their
    /// guests are unhealthy.
    pub silent_hosts: BTreeSet<NodeId>,
    /// Members by name. If two members have the same name, this is the one that owns it.
    pub nodes: Arc<BTreeMap<Name, ZoneNode>>,
    /// Services by name, in all versions.
    pub services: BTreeMap<Name, ZoneService>,
    /// Guests by name. The first one is the guest to which the bare name resolves, unless a node or
    /// a service has the same name.
    pub guests: BTreeMap<Name, Vec<ZoneGuest>>,
    /// Reverse entries of the members' addresses.
    pub addresses: Arc<BTreeMap<IpAddr, Name>>,
    /// The same for the guests to which their bare names resolve.
    pub guest_addresses: BTreeMap<IpAddr, Name>,
    /// The users of members and guests, by the IPv6 mesh addresses of these.
    pub owners: Arc<BTreeMap<Ipv6Addr, Owner>>,
    /// The members whose names, and whose services' names, their users choose.
    pub user_devices: Arc<BTreeSet<NodeId>>,
    /// The part of the key space whose services are complete. Other services are present only if
    /// they were looked up.
    pub known: Shard,
}

/// A member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneNode {
    pub node: NodeId,
    /// Its IPv4 mesh address.
    pub v4: Ipv4Addr,
    /// Its IPv6 mesh address.
    pub v6: Ipv6Addr,
}

/// A service name. It exists while it has an owner, with or without instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneService {
    /// The owner of the name.
    pub owner: NodeId,
    /// The basis of the ownership.
    pub basis: OwnershipBasis,
    /// All valid instances. Healthy ones come first, starting with the one in use, then ordered by
    /// round trip.
    pub instances: Vec<Instance>,
}

/// One instance of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The node that publishes it.
    pub node: NodeId,
    pub node_name: Name,
    /// The node's IPv4 mesh address.
    pub v4: Ipv4Addr,
    /// The node's IPv6 mesh address.
    pub v6: Ipv6Addr,
    /// Its version. Instances with the same name but different versions are separate services.
    pub version: Option<Version>,
    /// Its transport protocol.
    pub protocol: Protocol,
    /// The port on which it listens.
    pub port: u16,
    /// Labels from its publisher, for selection.
    pub labels: BTreeMap<String, String>,
    /// Whether its publisher reports it as healthy.
    pub is_healthy: bool,
    /// Whether a health check stands behind that report.
    pub is_checked: bool,
    /// Round trip to its node, if known; zero for this node.
    pub round_trip: Option<Duration>,
    /// Maximum time to cache an answer, in seconds.
    pub ttl_s: u32,
}

/// The label of an instance that runs on a guest of its node. The value is the guest's name.
pub const GUEST_LABEL: &str = "hopmesh.guest";

/// The label of the record of an instance that has a health check. Its node adds it, and a zone has
/// [`Instance::is_checked`] in its place.
pub const CHECKED_LABEL: &str = "hopmesh.checked";

/// The label of an instance whose server listens only on IPv4. Its node adds it, with the value
/// `true`.
pub const IPV4_ONLY_LABEL: &str = "hopmesh.ipv4-only";

/// The label of a service whose proxy accepts HTTPS, and forwards the requests to the target. The
/// value is `true`.
pub const HTTPS_LABEL: &str = "hopmesh.https";

/// The label that gives an instance a second service type in DNS, such as `http`.
pub const TYPE_LABEL: &str = "type";

impl Instance {
    /// The name of the guest whose addresses it has; `None` if it has those of its node.
    #[must_use]
    pub fn guest(&self) -> Option<&str> {
        self.labels.get(GUEST_LABEL).map(String::as_str)
    }

    /// Whether its node serves it with HTTPS.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.labels.get(HTTPS_LABEL).is_some_and(|it| it == "true")
    }

    /// Whether its server refuses connections to the IPv6 address.
    #[must_use]
    pub fn is_ipv4_only(&self) -> bool {
        self.labels.contains_key(IPV4_ONLY_LABEL)
    }
}

impl Zone {
    /// A zone without names.
    #[must_use]
    pub fn empty(network: Name, own: NodeId) -> Self {
        Self {
            network,
            own,
            serial: 1,
            former_names: BTreeMap::new(),
            ipv4_only: BTreeSet::new(),
            silent_hosts: BTreeSet::new(),
            nodes: Arc::default(),
            services: BTreeMap::new(),
            guests: BTreeMap::new(),
            addresses: Arc::default(),
            guest_addresses: BTreeMap::new(),
            owners: Arc::default(),
            user_devices: Arc::default(),
            known: Shard::WHOLE,
        }
    }

    /// The member with this name, or with this former name.
    #[must_use]
    pub fn node(&self, name: &Name) -> Option<&ZoneNode> {
        if let Some(node) = self.nodes.get(name) {
            return Some(node);
        }

        let current = self.former_names.get(name)?;
        if self.services.contains_key(name) || self.guests.contains_key(name) {
            return None;
        }
        self.nodes.get(current)
    }

    /// Whether a user may have chosen a name: it is that of a guest, of a user's device, or of a
    /// service that such a device owns without a delegation. An admin stands behind all others.
    #[must_use]
    pub fn is_chosen_by_user(&self, name: &Name) -> bool {
        match (self.node(name), self.services.get(name)) {
            (Some(member), _) => self.user_devices.contains(&member.node),
            (None, Some(service)) => {
                service.basis != OwnershipBasis::Delegated
                    && self.user_devices.contains(&service.owner)
            }
            (None, None) => self.guests.contains_key(name),
        }
    }

    /// The name of any member with an address in this range, or else of any such guest.
    #[must_use]
    pub fn name_within(&self, range: RangeInclusive<IpAddr>) -> Option<&Name> {
        let members = self.addresses.range(range.clone());
        let (_, name) = members.chain(self.guest_addresses.range(range)).next()?;
        Some(name)
    }

    /// The IPv6 address of a member, unless the member has no IPv6.
    #[must_use]
    pub fn usable_ipv6(&self, node: &NodeId, address: Ipv6Addr) -> Option<Ipv6Addr> {
        (!self.ipv4_only.contains(node)).then_some(address)
    }

    /// The guest with this name; with a host, the guest of that host.
    #[must_use]
    pub fn guest(&self, name: &Name, host: Option<&Name>) -> Option<&ZoneGuest> {
        let mut all = self.guests.get(name)?.iter();
        match host {
            Some(host) => all.find(|guest| guest.host_name == *host),
            None if self.nodes.contains_key(name) || self.services.contains_key(name) => None,
            None => all.next(),
        }
    }

    /// Whether the zone is complete for this service name. If not, the name must be looked up on
    /// other nodes.
    #[must_use]
    pub fn knows(&self, service: &Name) -> bool {
        self.former_names.contains_key(service)
            || self.services.contains_key(service)
            || self.nodes.contains_key(service)
            || self.guests.contains_key(service)
            || self.known.covers(ShardKey::of_name(service.as_str()))
    }
}

impl ZoneService {
    /// Healthy instances, in order of preference.
    pub fn healthy(&self) -> impl Iterator<Item = &Instance> {
        self.instances.iter().filter(|instance| instance.is_healthy)
    }
}
