//! The names of a service, and those that it can resolve.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use work_model::{Content, NODE_PORTS, Port, PortOptions, Resolver, ServiceOptions, Workload};

use crate::findings::Findings;
use crate::keys::Keys;
use crate::service::Services;
use crate::{deploy, label, ports, units};

/// How others reach a service.
#[derive(Default)]
pub(crate) struct Network {
    /// Whether it uses the network of its machine. It then has neither names nor ports.
    pub(crate) is_host: bool,
    pub(crate) hostname: Option<String>,
    /// Its other names. [`assign_aliases`] turns them into DNS labels.
    pub(crate) aliases: BTreeSet<String>,
    /// The published ports, each with the container's port.
    ports: Vec<(Port, u16)>,
    /// Whether its names resolve to the replicas instead of a stable address.
    is_round_robin: bool,
}

/// The names of the networks that the top level declares.
pub(crate) fn declared(top: &mut Keys<'_>) -> Vec<String> {
    let mut names = vec![];
    for (name, mut keys) in top.sections("networks") {
        keys.only("driver", &["bridge", "overlay"]);
        keys.ignore_because(
            &["internal"],
            "the machine decides this; see `hopmesh work offer --no-internet`",
        );
        keys.ignore_because(
            &["external"],
            "a service of another project has the name SERVICE.PROJECT",
        );
        keys.ignore_because(
            &["ipam", "driver_opts"],
            "the mesh assigns addresses and carries the traffic",
        );
        keys.ignore(&["name", "labels", "attachable", "enable_ipv4", "enable_ipv6"]);
        keys.finish();
        names.push(name);
    }
    if names.iter().any(|name| name != "default") {
        top.findings
            .note("Networks do not separate services here: only the access policy does.");
    }
    names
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
    pub(crate) fn read(keys: &mut Keys<'_>, deploy: &mut Keys<'_>, declared: &[String]) -> Self {
        let is_round_robin = deploy.scalar("endpoint_mode", |text| {
            units::is_second(text, ["vip", "dnsrr"])
        });
        let mut network = Self {
            is_host: keys.scalar("network_mode", is_host).unwrap_or_default(),
            hostname: keys.text("hostname"),
            aliases: network_aliases(keys, declared),
            is_round_robin: is_round_robin.unwrap_or_default(),
            ..Self::default()
        };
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
        network.ports = ports::read(keys);
        // Every port of a replica is open.
        keys.ignore(&["expose"]);
        network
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
        let first = (name, self.service(workload, &self.ports));
        let others = self
            .aliases
            .iter()
            .map(|alias| (alias.as_str(), self.service(workload, &[])));
        [first].into_iter().chain(others).collect()
    }

    fn service(&self, workload: &Workload, ports: &[(Port, u16)]) -> Content {
        let port_options = |(port, _): &(Port, u16)| PortOptions {
            node_port: Some(port.number).filter(|number| NODE_PORTS.contains(number)),
            ..PortOptions::default()
        };
        Content::Service {
            selector: workload.template.labels.clone(),
            ports: ports.to_vec(),
            options: ServiceOptions {
                has_all_ports: !self.is_round_robin,
                // As in Docker, a name does not depend on health, unless updates overlap.
                includes_unready: !deploy::starts_first(workload),
                ports: ports.iter().map(port_options).collect(),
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
    keys.ignore_because(
        &["external_links"],
        "a service of another project has the name SERVICE.PROJECT",
    );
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

fn network_aliases(keys: &mut Keys<'_>, declared: &[String]) -> BTreeSet<String> {
    let mut aliases = BTreeSet::new();
    for (name, mut settings) in keys.sections("networks") {
        if name != "default" && !declared.contains(&name) {
            keys.refuse(
                "networks",
                format!("declare {name} in the file's `networks`"),
            );
        }
        aliases.extend(settings.each::<String, _>("aliases", Ok));
        // These choose between several networks.
        settings.ignore(&["priority", "gw_priority"]);
        settings.finish();
    }
    aliases
}

/// DNS ignores case, and reads `_` as `-` in the name of a service.
fn is_resolvable(name: &str) -> bool {
    label(name) == name.to_lowercase().replace('_', "-")
}
