//! The names of a service, and those that it can resolve.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use work_model::{Content, NODE_PORTS, Port, PortOptions, Resolver, ServiceOptions, Workload};

use crate::findings::Findings;
use crate::keys::Keys;
use crate::ports::Published;
use crate::service::Services;
use crate::{deploy, label, ports, units};

const OTHER_PROJECTS: &str = "other projects reach only published ports, at SERVICE.PROJECT";

/// Whether each network is `internal`, by name.
pub(crate) type Networks = BTreeMap<String, bool>;

/// How others reach a service.
#[derive(Default)]
pub(crate) struct Network {
    /// Whether it uses the network of its machine. It then has neither names nor ports.
    pub(crate) is_host: bool,
    /// Whether all its networks are `internal`, so that it must not reach the internet.
    pub(crate) is_internal: bool,
    pub(crate) hostname: Option<String>,
    /// Its other names. [`assign_aliases`] turns them into DNS labels.
    pub(crate) aliases: BTreeSet<String>,
    published: Published,
    /// Whether its names resolve to the replicas instead of a stable address.
    is_round_robin: bool,
}

/// The networks that the top level declares.
pub(crate) fn declared(top: &mut Keys<'_>) -> Networks {
    let mut networks = Networks::new();
    for (name, mut keys) in top.sections("networks") {
        keys.only("driver", &["bridge", "overlay"]);
        let is_internal = keys.flag("internal");
        keys.ignore_because(&["external"], OTHER_PROJECTS);
        keys.ignore_because(
            &["ipam", "driver_opts"],
            "the mesh assigns addresses and carries the traffic",
        );
        keys.ignore(&["name", "labels", "attachable", "enable_ipv4", "enable_ipv6"]);
        keys.finish();
        networks.insert(name, is_internal);
    }
    if networks.keys().any(|name| name != "default") {
        top.findings.note(
            "Networks do not separate the services of a project: only the access policy does.",
        );
    }
    networks
}

/// Gives each name to one service, and drops those that DNS cannot serve.
pub(crate) fn assign_aliases(services: &mut Services, findings: &Findings) {
    let mut owners: BTreeMap<_, _> = services
        .keys()
        .map(|name| (label(name), name.clone()))
        .collect();
    for (name, service) in services
        .iter_mut()
        .filter(|(_, service)| !service.network.is_host)
    {
        let wanted = std::mem::take(&mut service.network.aliases);
        for alias in wanted.iter().chain([name]) {
            if !is_resolvable(alias) {
                let own = label(name);
                findings.note(format!(
                    "services.{name}: DNS cannot find the name {alias}; use {own}."
                ));
                continue;
            }
            let owner = owners.entry(label(alias)).or_insert(name.clone());
            if owner != name {
                findings.note(format!(
                    "services.{name}: the name {alias} leads only to {owner}."
                ));
            } else if label(alias) != label(name) {
                service.network.aliases.insert(label(alias));
            }
        }
    }
}

impl Network {
    pub(crate) fn read(keys: &mut Keys<'_>, deploy: &mut Keys<'_>, declared: &Networks) -> Self {
        let is_round_robin = deploy.scalar("endpoint_mode", |text| {
            units::is_second(text, ["vip", "dnsrr"])
        });
        let mut network = Self {
            is_host: keys.scalar("network_mode", is_host).unwrap_or_default(),
            hostname: keys.text("hostname"),
            is_round_robin: is_round_robin.unwrap_or_default(),
            ..Self::default()
        };
        network.join(keys, declared);
        network.aliases.extend(keys.text("container_name"));
        // A host name with dots is only the container's own.
        network
            .aliases
            .extend(network.hostname.clone().filter(|name| is_resolvable(name)));

        if network.is_host {
            keys.note(
                "network_mode",
                "the service is reached at its machine's addresses; it cannot use ports below \
                 1024, and reaches no other service by its name or at localhost",
            );
            // Docker ignores them too.
            keys.ignore(&["ports"]);
        }
        network.published = ports::read(keys);
        // As in Docker, it opens nothing: the project reaches every port anyway.
        keys.ignore(&["expose"]);
        network
    }

    /// Reads the service's `networks`.
    fn join(&mut self, keys: &mut Keys<'_>, declared: &Networks) {
        let mut joined = vec![];
        for (name, mut settings) in keys.sections("networks") {
            if name != "default" && !declared.contains_key(&name) {
                keys.refuse(
                    "networks",
                    format!("declare {name} in the file's `networks`"),
                );
            }
            self.aliases
                .extend(settings.each::<String, _>("aliases", Ok));
            // These choose between several networks.
            settings.ignore(&["priority", "gw_priority"]);
            settings.finish();
            joined.push(name);
        }

        if joined.is_empty() {
            joined.push("default".into());
        }
        let is_internal = |name| declared.get(name) == Some(&true);
        self.is_internal = !self.is_host && joined.iter().all(is_internal);
    }

    /// A service for each name. Only the first has the published ports.
    pub(crate) fn services<'a>(
        &'a self,
        name: &'a str,
        workload: &Workload,
    ) -> Vec<(&'a str, Content)> {
        if self.is_host {
            return vec![];
        }
        let first = (name, self.service(workload, &self.published));
        let others = self.aliases.iter().map(|alias| {
            (
                alias.as_str(),
                self.service(workload, &Published::default()),
            )
        });
        [first].into_iter().chain(others).collect()
    }

    fn service(&self, workload: &Workload, Published { ports, ranges }: &Published) -> Content {
        let port_options = |(port, _): &(Port, u16)| PortOptions {
            node_port: Some(port.number).filter(|number| NODE_PORTS.contains(number)),
            ..PortOptions::default()
        };
        Content::Service {
            selector: workload.template.labels.clone(),
            ports: ports.clone(),
            options: ServiceOptions {
                has_all_ports: !self.is_round_robin,
                // As in Docker, a name does not depend on health, unless updates overlap.
                includes_unready: !deploy::starts_first(workload),
                ports: ports.iter().map(port_options).collect(),
                ranges: ranges.clone(),
                ..ServiceOptions::default()
            },
        }
    }
}

pub(crate) fn resolver(keys: &mut Keys<'_>) -> Resolver {
    let mut resolver = Resolver {
        searches: keys.each("dns_search", Ok),
        options: keys.each("dns_opt", Ok),
        ..Resolver::default()
    };
    for (name, address) in keys.pairs("extra_hosts") {
        keys.check(
            "extra_hosts",
            add_host(&mut resolver, &name, address.as_deref()),
        );
    }
    for name in &resolver.machine_names {
        keys.note(
            "extra_hosts",
            format!("{name} is the mesh address of the replica's machine"),
        );
    }
    keys.ignore_because(
        &["dns"],
        "replicas use their machine's DNS server; see `hopmesh dns`",
    );
    keys.ignore_because(&["domainname"], "the mesh has its own domain");
    keys.ignore_because(&["external_links"], OTHER_PROJECTS);
    resolver
}

/// Without an address, the name is `NAME:ADDRESS`.
fn add_host(resolver: &mut Resolver, name: &str, address: Option<&str>) -> Result<()> {
    let (name, address) = match address {
        Some(address) => (name, address),
        None => name
            .split_once(':')
            .with_context(|| format!("{name} is not NAME=ADDRESS"))?,
    };
    if address == "host-gateway" {
        resolver.machine_names.push(name.into());
    } else {
        let parsed = address.trim_matches(['[', ']']).parse();
        let parsed = parsed.with_context(|| format!("{name}={address}"))?;
        resolver.hosts.push((parsed, vec![name.into()]));
    }
    Ok(())
}

fn is_host(mode: &str) -> Result<bool> {
    match mode {
        "host" => Ok(true),
        "bridge" | "default" | "" => Ok(false),
        _ => bail!(
            "each replica has its own address on the mesh: remove it, and use the names of services"
        ),
    }
}

/// DNS ignores case, and reads `_` as `-` in the name of a service.
fn is_resolvable(name: &str) -> bool {
    label(name) == name.to_lowercase().replace('_', "-")
}
