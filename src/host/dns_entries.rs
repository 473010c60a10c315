//! Decides which of the admins' DNS entries apply on this machine, and why the others do not.

use std::net::{IpAddr, SocketAddr};

use config::{DnsAccept, Settings};
use node::{Node, RouteState};
use platform::host::Zone;
use policy::Traffic;
use policy::dns::{DomainName, Server, Value};
use wire::Name;
use wire::credential::Admission;
use wire::packet::protocol::UDP;

use super::name_service::PORT;
use crate::dns::{Rules, Servers, is_answerable};

/// An entry of `hopmesh dns`, and its effect on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsEntryView {
    /// The full name of a record or a domain, or `everything`.
    pub name: String,
    /// The type of a record; `None` for name servers.
    pub kind: Option<policy::dns::Kind>,
    /// The value of the record, or the name servers.
    pub value: String,
    /// Why the entry does not apply here.
    pub obstacle: Option<String>,
}

/// The effect of all entries.
#[derive(Debug, Default)]
pub(super) struct Applied {
    /// The names outside the zone that the host's resolver must send us.
    pub(super) domains: Vec<Zone>,
    /// Whether it must send us all names.
    pub(super) is_everything: bool,
    pub(super) views: Vec<DnsEntryView>,
}

/// The facts about this machine.
pub(super) struct Machine<'a> {
    pub(super) node: &'a Node,
    /// The domain of the network's names.
    pub(super) zone: &'a str,
    pub(super) accept: Option<DnsAccept>,
    pub(super) uses_exit: bool,
}

/// The host names that the node resolves to reach the mesh.
pub(super) fn underlay_hosts(settings: &Settings) -> Vec<String> {
    let configured = settings
        .addresses
        .seeds
        .iter()
        .chain(settings.dht.bootstrap.iter().flatten());
    let with_port = settings
        .stun
        .servers
        .iter()
        .map(String::as_str)
        .chain(dht::ROUTERS);
    let others = with_port.filter_map(|server| Some(server.rsplit_once(':')?.0));
    let configured = configured.chain(settings.stream.proxy.as_ref().map(|proxy| &proxy.server));
    configured
        .map(|seed| seed.host.as_str())
        .chain(others)
        .map(str::to_owned)
        .collect()
}

impl Machine<'_> {
    /// Adds the entries that apply to `rules`.
    pub(super) fn apply(&self, rules: &mut Rules) -> Applied {
        let entries = &self.node.access().policy().dns;
        let mut applied = Applied::default();

        for (name, values) in &entries.records {
            for value in values {
                let obstacle = self.add_record(name, value, rules).err();

                // The host's resolver already sends us the names within the zone.
                if obstacle.is_none() && name.in_zone().is_none() {
                    applied.domains.extend(Zone::new(&name.full(self.zone)));
                }

                // An alias without a target stays in the rules, so that its name is not resolved
                // outside the mesh.
                let obstacle = obstacle.or_else(|| self.check_target(value).err());

                let kind = Some(value.kind());
                let value = value.text(self.zone);
                applied.views.push(DnsEntryView {
                    name: name.full(self.zone),
                    kind,
                    value,
                    obstacle,
                });
            }
        }

        for (domain, servers) in &entries.servers {
            let mut name = domain.full(self.zone);
            let obstacle = self.add_servers(domain, servers, rules).err();
            if domain.is_root() {
                applied.is_everything = obstacle.is_none();
                DomainName::EVERYTHING.clone_into(&mut name);
            } else if obstacle.is_none() {
                applied.domains.extend(Zone::new(&name));
            }
            // The entry stays in the rules, so that its names are not resolved outside the mesh.
            let obstacle = obstacle.or_else(|| self.check_policy(servers).err());

            let value = servers
                .iter()
                .map(Server::to_string)
                .collect::<Vec<_>>()
                .join(" ");
            applied.views.push(DnsEntryView {
                name,
                kind: None,
                value,
                obstacle,
            });
        }

        applied.domains.sort();
        applied.domains.dedup();
        applied
    }

    fn add_record(
        &self,
        name: &DomainName,
        value: &Value,
        rules: &mut Rules,
    ) -> Result<(), String> {
        self.check_consent(name)?;
        if let Some(name) = name.reserved_name().filter(|name| self.is_in_use(name)) {
            return Err(format!("a machine or a service is called {name}"));
        }
        if !name.in_zone().is_none_or(is_answerable) {
            return Err("it could capture a name of another network".to_owned());
        }
        if rules.add_record(name, value, self.zone) {
            Ok(())
        } else {
            Err("a name is too long".to_owned())
        }
    }

    /// Checks that the target of an alias exists. If it does not, the alias reserves that name,
    /// even against a member whose claim was already on its way to the admin.
    fn check_target(&self, value: &Value) -> Result<(), String> {
        let Value::Cname(target) = value else {
            return Ok(());
        };
        let Some(name) = target.reserved_name() else {
            return Ok(());
        };

        let entries = &self.node.access().policy().dns;
        let is_record = entries.reserved_names().any(|record| record == name);
        let is_in_other_shard = !self.node.naming().zone().knows(&name);
        if is_record || is_in_other_shard || self.is_in_use(&name) {
            return Ok(());
        }

        Err(format!(
            "the target {name} does not exist (if a member's service should have that name, an \
             admin must reserve it with `hopmesh delegate`)"
        ))
    }

    /// Whether a machine, a service or a guest has this name.
    fn is_in_use(&self, name: &Name) -> bool {
        let zone = self.node.naming().zone();
        zone.node(name).is_some()
            || zone.services.contains_key(name)
            || zone.guests.contains_key(name)
    }

    fn add_servers(
        &self,
        domain: &DomainName,
        servers: &[Server],
        rules: &mut Rules,
    ) -> Result<(), String> {
        self.check_consent(domain)?;
        let name = domain.full(self.zone);

        if servers.iter().any(|server| self.is_this_machine(server)) {
            rules.set_servers(&name, Servers::ThisMachine);
            return Err(
                "this machine is the name server, so its own queries would loop".to_owned(),
            );
        }
        if domain.is_root() && self.uses_exit {
            return Err("the exit in use resolves all other names".to_owned());
        }

        let addresses = servers.iter().filter_map(|server| self.address_of(server));
        let addresses: Vec<SocketAddr> = addresses
            .map(|address| SocketAddr::new(address, PORT))
            .collect();
        if addresses.is_empty() {
            return Err(
                "its servers have left the network, or this machine has no route to them"
                    .to_owned(),
            );
        }

        rules.set_servers(&name, Servers::Mesh(addresses));
        Ok(())
    }

    fn check_policy(&self, servers: &[Server]) -> Result<(), String> {
        let query = Traffic::new(UDP, PORT);
        let mut addresses = servers.iter().filter_map(|server| self.address_of(server));
        if addresses.all(|address| self.node.access().denies(address, query)) {
            return Err(format!(
                "the access policy does not let this machine reach udp/{PORT} of its servers"
            ));
        }
        Ok(())
    }

    fn check_consent(&self, name: &DomainName) -> Result<(), String> {
        let (needed, word) = match name.in_zone() {
            Some(_) => (DnsAccept::Zone, "zone"),
            None if name.is_root() => (DnsAccept::Everything, "everything"),
            None => (DnsAccept::Domains, "domains"),
        };
        let is_private = self.node.membership().claims().roles.admission == Admission::Private;
        match self.accept {
            Some(accepted) if accepted < needed => Err(format!(
                "it needs `dns.accept = \"{word}\"` in the configuration"
            )),
            None if !is_private => Err(format!(
                "an open network needs `dns.accept = \"{word}\"` in the configuration"
            )),
            _ if name.in_zone().is_none()
                && format!(".{}", name.full(self.zone)).ends_with(&format!(".{}", self.zone)) =>
            {
                Err(format!("it is below this machine's zone, {}", self.zone))
            }
            _ => Ok(()),
        }
    }

    fn is_this_machine(&self, server: &Server) -> bool {
        let zone = self.node.naming().zone();
        matches!(server, Server::Machine(name) if zone.node(name).is_some_and(|node| node.node == zone.own))
    }

    /// The address of a server, if packets to it go through the mesh, or this machine is its
    /// router.
    fn address_of(&self, server: &Server) -> Option<IpAddr> {
        match server {
            Server::Machine(name) => {
                let zone = self.node.naming().zone();
                let node = zone.node(name)?;
                let ceded = self.node.naming().host_addresses().ceded;
                let addresses = [
                    Some(node.v4.into()),
                    zone.usable_ipv6(&node.node, node.v6).map(IpAddr::V6),
                ];
                addresses
                    .into_iter()
                    .flatten()
                    .find(|address| !ceded.iter().any(|part| part.contains(address)))
            }
            Server::Address(address) => {
                let mut routes = self
                    .node
                    .naming()
                    .routes()
                    .into_iter()
                    .filter(|route| route.prefix.contains(address));
                routes
                    .any(|route| matches!(route.state, RouteState::Active(_) | RouteState::Serving))
                    .then_some(*address)
            }
        }
    }
}
