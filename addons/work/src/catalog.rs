//! The services with their endpoints, as DNS records, routes and variables. Nothing here does I/O.
//!
//! The records follow Kubernetes' DNS-Based Service Discovery, version 1.1.0. Services have only
//! IPv4 addresses.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use api::{ViewRecord, ViewRecordKind};
use work_model::{
    API_SERVICE, CLUSTER_DOMAIN, Content, Key, Labels, Port, PortOptions, ServiceOptions,
    cluster_address,
};
use work_runtime::Route;

use crate::limits::{CLUSTER_RECORDS_MAX, LINKED_SERVICES_MAX};
use crate::names::{ENDPOINT_LABEL, HOST_LABEL};

const SPECIFICATION: &str = "1.1.0";

/// The instances of all machines, by service, and then by node ID and version.
pub(crate) type Instances = BTreeMap<String, BTreeMap<(String, Option<String>), api::Instance>>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Service {
    /// [`Key::name`].
    pub(crate) name: String,
    pub(crate) selector: Labels,
    pub(crate) ports: Vec<(Port, u16)>,
    pub(crate) options: ServiceOptions,
    /// Its cluster address.
    pub(crate) address: Option<Ipv4Addr>,
    endpoints: Vec<Endpoint>,
}

#[derive(Debug, Clone, PartialEq)]
struct Endpoint {
    host: String,
    address: Ipv4Addr,
    /// For each port of the service, the pod's port, unless the pod lacks a port of that name.
    targets: Vec<Option<u16>>,
}

/// The services among these objects.
pub(crate) fn build<'a>(
    objects: impl Iterator<Item = (&'a Key, &'a Content)>,
    instances: &Instances,
) -> Vec<Service> {
    let mut services: Vec<_> = objects
        .filter_map(|(key, content)| Service::new(key, content))
        .collect();
    let mut users = BTreeMap::<_, usize>::new();
    services
        .iter()
        .for_each(|service| *users.entry(service.address).or_default() += 1);
    for service in &mut services {
        // Two sides of a partition can create services with the same address. Neither may get the
        // other's clients.
        service.address = service.address.filter(|_| users[&service.address] == 1);
        let instances = instances
            .get(&service.name)
            .into_iter()
            .flat_map(BTreeMap::values);
        service.endpoints = instances
            .filter_map(|instance| service.endpoint(instance))
            .collect();
    }
    services
}

/// The domain of the namespace whose replicas also search the mesh.
pub(crate) fn search_domain() -> String {
    format!("default.svc.{CLUSTER_DOMAIN}")
}

pub(crate) fn records(services: &[Service]) -> Vec<ViewRecord> {
    let version = record(
        format!("dns-version.{CLUSTER_DOMAIN}"),
        ViewRecordKind::Text,
        SPECIFICATION,
    );
    let mut records: Vec<_> = services
        .iter()
        .chain([&Service::api()])
        .flat_map(Service::records)
        .chain([version])
        .collect();
    // Addresses come first, so they are the last to be cut off.
    records.sort_by(|a, b| {
        (a.kind, &a.name, &a.value, a.port).cmp(&(b.kind, &b.name, &b.value, b.port))
    });
    records.dedup();
    if records.len() > CLUSTER_RECORDS_MAX {
        tracing::warn!(
            "the services need more than {CLUSTER_RECORDS_MAX} DNS records: delete some"
        );
        records.truncate(CLUSTER_RECORDS_MAX);
    }
    records
}

/// The variables with which Kubernetes describes the services of a namespace.
pub(crate) fn variables(services: &[Service], namespace: &str) -> BTreeMap<String, String> {
    let local = services
        .iter()
        .filter(|service| Key::split(&service.name).1 == namespace);
    local
        .filter_map(Service::variables)
        .take(LINKED_SERVICES_MAX)
        .flatten()
        .collect()
}

impl Service {
    pub(crate) fn new(key: &Key, content: &Content) -> Option<Self> {
        let Content::Service {
            selector,
            ports,
            options,
        } = content
        else {
            return None;
        };
        let has_address = (options.has_cluster_address || options.has_all_ports)
            && options.external_name.is_none();
        Some(Self {
            name: key.name.clone(),
            selector: selector.clone(),
            ports: ports.clone(),
            options: options.clone(),
            address: has_address.then(|| cluster_address(&key.name)),
            endpoints: vec![],
        })
    }

    /// The Kubernetes API. It has no endpoints, because each pod has its own.
    pub(crate) fn api() -> Self {
        let https = Port {
            number: 443,
            is_udp: false,
        };
        let ports = vec![PortOptions {
            name: "https".into(),
            ..PortOptions::default()
        }];
        Self {
            name: API_SERVICE.into(),
            ports: vec![(https, https.number)],
            options: ServiceOptions {
                ports,
                ..ServiceOptions::default()
            },
            address: Some(cluster_address(API_SERVICE)),
            ..Self::default()
        }
    }

    /// The name by which the port at this index refers to the pod's port.
    pub(crate) fn target_name(&self, index: usize) -> Option<&String> {
        self.options.ports.get(index)?.target_name.as_ref()
    }

    /// The endpoints of the port at this index.
    pub(crate) fn targets(&self, index: usize) -> Vec<SocketAddrV4> {
        let target = |endpoint: &Endpoint| {
            Some(SocketAddrV4::new(
                endpoint.address,
                endpoint.targets[index]?,
            ))
        };
        self.endpoints.iter().filter_map(target).collect()
    }

    pub(crate) fn routes(&self) -> Vec<Route> {
        let Some(address) = self.address else {
            return vec![];
        };
        if self.options.has_all_ports {
            let target = |endpoint: &Endpoint| SocketAddrV4::new(endpoint.address, 0);
            let targets = self.endpoints.iter().map(target).collect();
            return vec![Route {
                address,
                port: None,
                targets,
            }];
        }
        let route = |(index, (port, _)): (usize, &(Port, u16))| Route {
            address,
            port: Some(*port),
            targets: self.targets(index),
        };
        self.ports.iter().enumerate().map(route).collect()
    }

    /// Its node ports, each with the index of its port.
    pub(crate) fn node_ports(&self) -> impl Iterator<Item = (Port, usize)> {
        let ports = self.ports.iter().zip(&self.options.ports).enumerate();
        ports.filter_map(|(index, ((port, _), options))| {
            Some((
                Port {
                    number: options.node_port?,
                    ..*port
                },
                index,
            ))
        })
    }

    /// Why this service cannot exist beside another one.
    pub(crate) fn conflict(&self, other: &Self) -> Option<String> {
        let name = &other.name;
        if self.address.is_some() && self.address == other.address {
            return Some(format!(
                "the service {name} has the cluster address of this name: choose another"
            ));
        }
        let (port, _) = self
            .node_ports()
            .find(|(port, _)| other.node_ports().any(|used| used.0 == *port))?;
        Some(format!(
            "the service {name} has the node port {}: choose another",
            port.number
        ))
    }

    fn endpoint(&self, instance: &api::Instance) -> Option<Endpoint> {
        let host = instance.labels.get(HOST_LABEL)?;
        let named = instance.labels.get(ENDPOINT_LABEL)?;
        let target = |(index, (_, number)): (usize, &(Port, u16))| match self.target_name(index) {
            Some(_) => named.split(',').nth(index)?.parse().ok(),
            None => Some(*number),
        };
        let endpoint = Endpoint {
            host: work_runtime::check::label(host).ok()?.into(),
            address: instance.addresses.first()?.parse().ok()?,
            targets: self.ports.iter().enumerate().map(target).collect(),
        };
        instance.is_healthy.then_some(endpoint)
    }

    fn records(&self) -> Vec<ViewRecord> {
        let (name, namespace) = Key::split(&self.name);
        let domain = format!("{name}.{namespace}.svc.{CLUSTER_DOMAIN}");
        if let Some(target) = &self.options.external_name {
            return vec![record(domain, ViewRecordKind::Alias, target)];
        }
        let mut records = vec![];
        if let Some(address) = self.address {
            let ports: Vec<_> = self
                .ports
                .iter()
                .map(|(port, _)| Some(port.number))
                .collect();
            records.extend(self.server_records(&domain, &domain, address, &ports));
        }
        for endpoint in &self.endpoints {
            let host = format!("{}.{domain}", endpoint.host);
            records.push(record(
                host.clone(),
                ViewRecordKind::Address,
                endpoint.address,
            ));
            if self.address.is_none() {
                records.extend(self.server_records(
                    &domain,
                    &host,
                    endpoint.address,
                    &endpoint.targets,
                ));
            }
        }
        records
    }

    /// The A, PTR and SRV records of one address of the service `domain`.
    fn server_records(
        &self,
        domain: &str,
        host: &str,
        address: Ipv4Addr,
        numbers: &[Option<u16>],
    ) -> Vec<ViewRecord> {
        let reverse = format!(
            "{}.in-addr.arpa",
            Ipv4Addr::from_bits(address.to_bits().swap_bytes())
        );
        let mut records = vec![
            record(domain.into(), ViewRecordKind::Address, address),
            record(reverse, ViewRecordKind::Pointer, host),
        ];
        for (index, number) in numbers.iter().enumerate() {
            let Some(number) = number else { continue };
            let protocol = protocol(self.ports[index].0);
            let named = self
                .port_name(index)
                .map(|name| format!("_{name}._{protocol}.{domain}"));
            // Programs such as peer-finder ask for the SRV records of the service itself, which
            // CoreDNS answers.
            for name in named.into_iter().chain([domain.into()]) {
                records.push(ViewRecord {
                    port: (*number).into(),
                    ..record(name, ViewRecordKind::Server, host)
                });
            }
        }
        records
    }

    pub(crate) fn variables(&self) -> Option<Vec<(String, String)>> {
        let address = self.address?;
        let (first, _) = self.ports.first()?;
        let url = |port: Port| format!("{}://{address}:{}", protocol(port), port.number);
        let mut variables = vec![
            ("service-host".to_owned(), address.to_string()),
            ("service-port".to_owned(), first.number.to_string()),
            ("port".to_owned(), url(*first)),
        ];
        for (index, (port, _)) in self.ports.iter().enumerate() {
            let number = port.number.to_string();
            let link = format!("port-{number}-{}", protocol(*port));
            variables.extend(
                self.port_name(index)
                    .map(|name| (format!("service-port-{name}"), number.clone())),
            );
            variables.push((format!("{link}-proto"), protocol(*port).into()));
            variables.push((format!("{link}-port"), number));
            variables.push((format!("{link}-addr"), address.to_string()));
            variables.push((link, url(*port)));
        }
        let name = |suffix| {
            format!("{}-{suffix}", Key::split(&self.name).0)
                .to_uppercase()
                .replace('-', "_")
        };
        Some(
            variables
                .into_iter()
                .map(|(suffix, value)| (name(suffix), value))
                .collect(),
        )
    }

    fn port_name(&self, index: usize) -> Option<&String> {
        self.options
            .ports
            .get(index)
            .map(|options| &options.name)
            .filter(|name| !name.is_empty())
    }
}

fn record(name: String, kind: ViewRecordKind, value: impl ToString) -> ViewRecord {
    ViewRecord {
        name,
        kind: kind.into(),
        value: value.to_string(),
        port: 0,
    }
}

fn protocol(port: Port) -> &'static str {
    if port.is_udp { "udp" } else { "tcp" }
}

#[cfg(test)]
mod tests;
