//! The names and ports of a service.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail, ensure};
use docker_compose_types::Environment;
use serde::Deserialize;
use work_model::{Content, Labels, NODE_PORTS, Port, PortOptions, Resolver, ServiceOptions};

use crate::keys::Keys;
use crate::{Project, label};

/// An item of `ports`. The library accepts neither a list with both forms, nor a variable in the
/// long one.
#[derive(Deserialize)]
#[serde(untagged)]
enum WrittenPort {
    Short(String),
    Long(LongPort),
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LongPort {
    target: String,
    published: String,
    host_ip: String,
    protocol: String,
    /// These only describe the port, or concern a swarm.
    #[serde(rename = "name")]
    _name: String,
    #[serde(rename = "app_protocol")]
    _app_protocol: String,
    #[serde(rename = "mode")]
    _mode: String,
}

/// How others reach a service.
#[derive(Default)]
pub(crate) struct Network {
    /// Its names, as DNS labels.
    pub(crate) names: BTreeSet<String>,
    /// The published ports, each with the container's port.
    pub(crate) ports: Vec<(Port, u16)>,
}

/// The names of the networks that the top level declares.
pub(crate) fn declared(top: &mut Keys<'_>, project: &mut Project) -> Vec<String> {
    let mut names = vec![];
    for (name, mut keys) in top.sections("networks") {
        keys.only("driver", &["bridge", "overlay"]);
        let refuse = |remedy: &str, text: &str| {
            if crate::units::boolean(text)? {
                bail!("{remedy}")
            } else {
                Ok(())
            }
        };
        keys.scalar("internal", |text| {
            refuse(
                "the machine decides this: remove it, and see `hopmesh work offer --no-internet`",
                text,
            )
        });
        keys.scalar("external", |text| {
            refuse(
                "remove it; a service of another project has the name SERVICE.PROJECT",
                text,
            )
        });
        keys.ignore(&["name", "labels", "attachable", "enable_ipv6"]);
        keys.finish();
        names.push(name);
    }
    if names.iter().any(|name| name != "default") {
        project
            .notes
            .insert("Networks do not separate services here: only the access policy does.".into());
    }
    names
}

impl Network {
    pub(crate) fn read(
        service: &str,
        keys: &mut Keys<'_>,
        networks: &[String],
        project: &mut Project,
    ) -> Self {
        let mut network = Self::default();
        keys.note("name", network.add_name(service));
        keys.scalar("container_name", |name| network.add_name(name));
        for (name, mut settings) in keys.sections("networks") {
            let is_declared = name == "default" || networks.contains(&name);
            keys.note(
                "networks",
                is_declared
                    .then_some(())
                    .with_context(|| format!("declare {name} in the file's `networks`")),
            );
            settings.each("aliases", |alias: String| network.add_name(&alias));
            settings.finish();
        }
        keys.each("ports", |port| network.publish(port, project));
        // Every port of a replica is open.
        keys.ignore(&["expose"]);
        network
    }

    /// DNS ignores case, and reads `_` as `-` in the name of a service.
    pub(crate) fn add_name(&mut self, name: &str) -> Result<()> {
        let is_resolvable = label(name) == name.to_lowercase().replace('_', "-");
        ensure!(
            is_resolvable,
            "{name:?} cannot be found in DNS: use a name such as {}",
            label(name)
        );
        self.names.insert(label(name));
        Ok(())
    }

    /// The headless service for a name. As in Docker, it does not depend on health.
    pub(crate) fn service(&self, selector: Labels, has_ports: bool) -> Content {
        let ports = if has_ports {
            self.ports.clone()
        } else {
            vec![]
        };
        let options = |(port, _): &(Port, u16)| PortOptions {
            node_port: Some(port.number).filter(|number| NODE_PORTS.contains(number)),
            ..PortOptions::default()
        };
        let options = ServiceOptions {
            includes_unready: true,
            ports: ports.iter().map(options).collect(),
            ..ServiceOptions::default()
        };
        Content::Service {
            selector,
            ports,
            options,
        }
    }

    fn publish(&mut self, written: WrittenPort, project: &mut Project) -> Result<()> {
        let text = match written {
            WrittenPort::Short(text) => text,
            WrittenPort::Long(LongPort {
                target,
                published,
                host_ip,
                protocol,
                ..
            }) => {
                format!("{host_ip}:{published}:{target}/{protocol}")
            }
        };
        let (numbers, protocol) = text.split_once('/').unwrap_or((&text, ""));
        let protocol = protocol.to_lowercase();
        ensure!(
            ["", "tcp", "udp"].contains(&protocol.as_str()),
            "{text}: only TCP and UDP are supported"
        );
        let mut parts = numbers.rsplitn(3, ':');
        let targets = range(parts.next().unwrap_or_default())?;
        let published = parts
            .next()
            .filter(|part| !part.is_empty())
            .map_or(Ok(targets.clone()), range)?;
        ensure!(
            targets.len() == 1 || targets.len() == published.len(),
            "{text}: the two ranges differ in length"
        );
        if parts
            .next()
            .is_some_and(|address| !["", "0.0.0.0", "::", "[::]"].contains(&address))
        {
            project.notes.insert(
                "The address before a port has no effect: the access policy decides who can \
                 connect."
                    .into(),
            );
        }
        for (number, target) in published.zip(targets) {
            self.add_port(
                Port {
                    number,
                    is_udp: protocol == "udp",
                },
                target,
            )?;
        }
        Ok(())
    }

    /// Published ports and the container's own share one address, so a number cannot mean both.
    fn add_port(&mut self, port: Port, target: u16) -> Result<()> {
        let hides = |(from, to): (Port, u16), (other, own): (Port, u16)| {
            from.is_udp == other.is_udp && from.number == own && from.number != to
        };
        for &known in self.ports.iter().filter(|known| **known != (port, target)) {
            let collides =
                known.0 == port || hides(known, (port, target)) || hides((port, target), known);
            ensure!(
                !collides,
                "{}:{target} collides with {}:{}: publish another number",
                port.number,
                known.0.number,
                known.1
            );
        }
        ensure!(
            self.ports.len() < crate::limits::PORTS_MAX,
            "every port is open without this key: list fewer"
        );
        if !self.ports.contains(&(port, target)) {
            self.ports.push((port, target));
        }
        Ok(())
    }
}

pub(crate) fn resolver(keys: &mut Keys<'_>) -> Resolver {
    let host = |(written, value): (String, Option<String>)| {
        let text = value.map_or(written.clone(), |value| format!("{written}:{value}"));
        let (name, address) = text
            .split_once(':')
            .with_context(|| format!("{text} is not NAME=ADDRESS"))?;
        ensure!(
            address != "host-gateway",
            "a replica reaches its machine only through the mesh: use `hopmesh publish` there"
        );
        let address: IpAddr = address
            .trim_matches(['[', ']'])
            .parse()
            .with_context(|| text.clone())?;
        Ok((address, vec![name.to_owned()]))
    };
    let hosts = |written: Environment| {
        crate::container::pairs(written)
            .into_iter()
            .map(host)
            .collect()
    };
    Resolver {
        searches: keys.each("dns_search", Ok),
        options: keys.each("dns_opt", Ok),
        hosts: keys.take("extra_hosts", hosts).unwrap_or_default(),
    }
}

fn range(text: &str) -> Result<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first
        .parse()
        .ok()
        .zip(last.parse().ok())
        .map(|(first, last)| first..=last);
    range
        .filter(|range| *range.start() > 0 && !range.is_empty())
        .with_context(|| format!("{text:?} is not a port"))
}
