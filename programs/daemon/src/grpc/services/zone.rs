//! Responses that are created from a zone: the list of services, and the instances of one service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use node::{Instance, OwnershipBasis, Target, Zone, ZoneService};
use problem::Problem;
use tonic::Status;
use wire::service::Version;
use wire::{Name, NodeId, Shard};

use super::parse_version;
use crate::grpc::convert::{invalid, milliseconds, protocol, texts};

/// What this node knows about instances, besides the zone.
#[derive(Default)]
pub(super) struct LocalFacts {
    /// Targets of this node's proxied services, by name and version.
    pub(super) targets: BTreeMap<(Name, Option<Version>), Target>,
    /// The problems of this node's services.
    pub(super) problems: Vec<Problem>,
    /// The publishers that are known to be offline.
    pub(super) offline: BTreeSet<NodeId>,
    /// Whether a service of this node is missing from the zone, because its name may be taken.
    pub(super) has_waiting_name: bool,
}

/// Lists all services by name.
pub(super) fn services(zone: &Zone, facts: &LocalFacts) -> api::ListServicesReply {
    let owners = owners_of(zone, zone.services.values());
    let service = |(name, service): (&Name, &ZoneService)| api::Service {
        name: name.to_string(),
        owner: owners
            .get(&service.owner)
            .map_or_else(String::new, ToString::to_string),
        owner_id: service.owner.to_string(),
        instances: service
            .instances
            .iter()
            .map(|one| with_facts(zone, facts, name, one))
            .collect(),
        ownership_basis: ownership_basis(service.basis).into(),
    };
    let is_premature = facts.has_waiting_name && zone.services.is_empty();
    api::ListServicesReply {
        services: zone.services.iter().map(service).collect(),
        shards: if zone.known == Shard::NOTHING || is_premature {
            0
        } else {
            1 << zone.known.depth()
        },
    }
}

fn ownership_basis(basis: OwnershipBasis) -> api::OwnershipBasis {
    match basis {
        OwnershipBasis::Delegated => api::OwnershipBasis::Delegated,
        OwnershipBasis::Attested => api::OwnershipBasis::Attested,
        OwnershipBasis::Claimed => api::OwnershipBasis::Claimed,
    }
}

/// The names of the owners of these services, by node ID. Only an owner without an instance needs a
/// search among all members.
pub(super) fn owners_of<'a>(
    zone: &'a Zone,
    services: impl Iterator<Item = &'a ZoneService>,
) -> BTreeMap<NodeId, &'a Name> {
    let mut names = BTreeMap::new();
    let mut missing = BTreeSet::new();
    for ZoneService {
        owner, instances, ..
    } in services
    {
        let mut candidates = instances.iter().map(|instance| &instance.node_name);
        match candidates.find(|name| zone.nodes.get(*name).is_some_and(|it| it.node == *owner)) {
            Some(name) => names.extend([(*owner, name)]),
            None => missing.extend([*owner]),
        }
    }

    let found = zone
        .nodes
        .iter()
        .filter(|(_, it)| missing.contains(&it.node));
    names.extend(found.map(|(name, it)| (it.node, name)).take(missing.len()));
    names
}

fn with_facts(zone: &Zone, facts: &LocalFacts, name: &Name, one: &Instance) -> api::Instance {
    let mut described = instance(one);
    if facts.offline.contains(&one.node) {
        described.set_health(api::Health::Offline);
    }
    if one.node == zone.own {
        let target = facts.targets.get(&(name.clone(), one.version.clone()));
        described.to = target.map(ToString::to_string);
        let problem = facts.problems.iter().find(|it| is_about(it, name));
        described.problem = texts(problem.filter(|_| !one.is_healthy)).concat();
    }
    described
}

fn is_about(problem: &Problem, name: &Name) -> bool {
    matches!(problem,
        Problem::ServiceUnhealthy { service, .. }
        | Problem::ServiceNotProxied { service, .. }
        | Problem::ServicePortTaken { service, .. } if service == name.as_str())
}

/// An instance, as the zone describes it.
pub(super) fn instance(instance: &Instance) -> api::Instance {
    let health = match (instance.is_healthy, instance.is_checked) {
        (true, true) => api::Health::Healthy,
        (true, false) => api::Health::NotChecked,
        (false, _) => api::Health::Unhealthy,
    };
    api::Instance {
        node: instance.node_name.to_string(),
        id: instance.node.to_string(),
        addresses: vec![instance.v4.to_string(), instance.v6.to_string()],
        port: instance.port.into(),
        protocol: protocol(instance.protocol).into(),
        version: instance.version.as_ref().map(ToString::to_string),
        labels: instance.labels.clone(),
        is_healthy: instance.is_healthy,
        rtt_ms: instance.round_trip.map(milliseconds),
        ttl_s: instance.ttl_s,
        to: None,
        health: health.into(),
        problem: String::new(),
    }
}

/// A parsed request for the instances of a service.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) name: Name,
    version: Option<Version>,
    labels: BTreeMap<String, String>,
    nearest: bool,
}

impl Query {
    pub(super) fn parse(request: api::ResolveRequest) -> Result<Self, Status> {
        Ok(Self {
            name: request.name.parse().map_err(invalid)?,
            version: parse_version(request.version.as_deref())?,
            labels: request.labels,
            nearest: request.nearest,
        })
    }

    /// Returns the healthy instances that match the query. If there are none, the refusal explains
    /// why.
    pub(super) fn answer(&self, zone: &Zone) -> Result<api::ResolveReply, Status> {
        let Some(service) = zone.services.get(&self.name) else {
            let message = format!(
                "no service is called {}: `hopmesh services` lists all services, \
                 `hopmesh publish` adds one",
                self.name
            );
            return Err(Status::not_found(message));
        };

        let mut wanted: Vec<&Instance> = service
            .healthy()
            .filter(|instance| self.wants(instance))
            .collect();
        if wanted.is_empty() {
            return Err(Status::failed_precondition(self.explain_no_match(service)));
        }

        if self.nearest {
            // The sort is stable: instances without a measurement keep their order at the end.
            wanted.sort_by_key(|instance| instance.round_trip.unwrap_or(Duration::MAX));
        }

        let instances = wanted.into_iter().map(instance).collect();
        Ok(api::ResolveReply {
            name: self.name.to_string(),
            instances,
        })
    }

    fn wants(&self, instance: &Instance) -> bool {
        let has = |(key, value): (&String, &String)| instance.labels.get(key) == Some(value);
        self.version
            .as_ref()
            .is_none_or(|version| instance.version.as_ref() == Some(version))
            && self.labels.iter().all(has)
    }

    fn explain_no_match(&self, service: &ZoneService) -> String {
        let name = &self.name;
        let matching = service
            .instances
            .iter()
            .filter(|instance| self.wants(instance))
            .count();
        match (service.instances.len(), matching) {
            (0, _) => format!("{name} has no instances: its owner only reserves the name"),
            (all, 0) => format!(
                "none of the {all} instances of {name} has this version and these labels: \
                 `hopmesh services --json` lists them"
            ),
            _ => format!(
                "{name} has no healthy instance: {matching} of the matching instances fail their \
                 health check"
            ),
        }
    }
}
