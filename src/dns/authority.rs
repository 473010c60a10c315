//! Answers queries from one zone in one domain, with an index for service discovery.
//!
//! An `Authority` is an immutable value, rebuilt for each new zone. It must never wait, read a
//! clock or keep state between queries.

mod answer;
mod entry;
mod outside;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::sync::Arc;

use hickory_proto::op::Query;
use hickory_proto::rr::{DNSClass, Name, RecordType};
use node::{Instance, Zone, ZoneService};
use wire::service::Protocol;

use super::domain::Domain;

pub(super) use answer::Answer;
pub(super) use outside::Search;
pub use outside::is_answerable;

/// A zone that is ready to answer queries.
#[derive(Debug)]
pub(super) struct Authority {
    domain: Arc<Domain>,
    zone: Arc<Zone>,
    /// Name of our own node in the zone, if it has one.
    own: Option<wire::Name>,
    /// Full name of our own node, which serves the zone; the apex if it has no name.
    server: Name,
    /// Instances that can be browsed (RFC 6763), by service type.
    kinds: BTreeMap<ServiceType, Vec<Offer>>,
    /// IPv6 addresses at which a healthy instance refuses connections.
    refusing: BTreeSet<Ipv6Addr>,
}

/// A DNS-SD service type, such as `_http._tcp`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ServiceType {
    protocol: Protocol,
    /// Without the leading underscore.
    name: String,
}

/// An instance that can be browsed.
#[derive(Debug)]
struct Offer {
    /// The instance's label, in its original case.
    label: String,
    service: wire::Name,
    /// Index in the service's list of instances.
    position: usize,
}

impl Authority {
    pub(super) fn new(domain: Arc<Domain>, zone: Arc<Zone>) -> Self {
        Self::with_own_name(domain, zone, None)
    }

    /// The authority for another zone of this node. It needs no search among all members, unless
    /// the node was renamed.
    pub(super) fn for_zone(&self, zone: Arc<Zone>) -> Self {
        Self::with_own_name(self.domain.clone(), zone, self.own.as_ref())
    }

    fn with_own_name(domain: Arc<Domain>, zone: Arc<Zone>, likely: Option<&wire::Name>) -> Self {
        let likely = likely.and_then(|name| Some((name, zone.nodes.get(name)?)));
        let mut nodes = likely.into_iter().chain(zone.nodes.iter());
        let own = nodes
            .find(|(_, node)| node.node == zone.own)
            .map(|(name, _)| name.clone());
        let server = own
            .as_ref()
            .and_then(|name| below(name.as_str(), domain.apex()));
        let server = server.unwrap_or_else(|| domain.apex().clone());
        let kinds = kinds(&zone);
        let healthy = zone.services.values().flat_map(ZoneService::healthy);
        let refusing = healthy
            .filter(|instance| instance.is_ipv4_only())
            .map(|instance| instance.v6)
            .collect();
        Self {
            domain,
            zone,
            own,
            server,
            kinds,
            refusing,
        }
    }

    /// Whether this was built from exactly that zone.
    pub(super) fn is_of(&self, zone: &Arc<Zone>) -> bool {
        Arc::ptr_eq(&self.zone, zone)
    }

    /// Whether we are authoritative for a name, whether or not it exists.
    pub(super) fn is_ours(&self, name: &Name) -> bool {
        self.find(name).is_some()
    }

    fn instance(&self, offer: &Offer) -> &Instance {
        &self.zone.services[&offer.service].instances[offer.position]
    }
}

/// Whether we ever answer this kind of question: we serve only the internet class, and no zone
/// transfers.
pub(super) fn is_supported(question: &Query) -> bool {
    question.query_class == DNSClass::IN
        && !matches!(question.query_type, RecordType::AXFR | RecordType::IXFR)
}

/// Prepends a label to a name. Returns `None` if the result is too long for DNS.
fn below(label: &str, parent: &Name) -> Option<Name> {
    parent.prepend_label(label.as_bytes()).ok()
}

/// Groups healthy instances by service type. Each service has a type of its own name, which exists
/// for TCP even without an instance. An instance's `type` label, such as `http`, adds a second one.
fn kinds(zone: &Zone) -> BTreeMap<ServiceType, Vec<Offer>> {
    let mut kinds: BTreeMap<ServiceType, Vec<Offer>> = BTreeMap::new();
    for (name, service) in &zone.services {
        kinds
            .entry(ServiceType {
                protocol: Protocol::Tcp,
                name: name.to_string(),
            })
            .or_default();

        for (position, instance) in service.instances.iter().enumerate() {
            let second = instance
                .labels
                .get("type")
                .and_then(|kind| kind.parse::<wire::Name>().ok());
            for kind in std::iter::once(name).chain(second.as_ref().filter(|kind| *kind != name)) {
                let kind = ServiceType {
                    protocol: instance.protocol,
                    name: kind.to_string(),
                };
                let offers = kinds.entry(kind).or_default();
                if instance.is_healthy {
                    let label = offer_label(name, instance);
                    offers.push(Offer {
                        label,
                        service: name.clone(),
                        position,
                    });
                }
            }
        }
    }

    // The nearest instance comes first, and those without a measurement last.
    for offers in kinds.values_mut() {
        offers.sort_by_key(|offer| {
            let round_trip = zone.services[&offer.service].instances[offer.position].round_trip;
            (round_trip.is_none(), round_trip)
        });
    }
    kinds
}

/// The DNS-SD instance name: `web on laptop`, or `web 2 on laptop` with a version. Names contain no
/// spaces, so it is unique. If it is too long for a label, the node's name replaces it.
fn offer_label(service: &wire::Name, instance: &Instance) -> String {
    let node = &instance.node_name;
    let label = match &instance.version {
        Some(version) => format!("{service} {version} on {node}"),
        None => format!("{service} on {node}"),
    };
    if label.len() <= LABEL_LENGTH_MAX {
        label
    } else {
        node.to_string()
    }
}

/// Maximum length of a label, in bytes (RFC 1035 section 2.3.4).
const LABEL_LENGTH_MAX: usize = 63;

#[cfg(test)]
mod tests;
