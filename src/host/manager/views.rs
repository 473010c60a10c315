//! The settings that are in effect.

use super::HostManager;
use crate::dial::Dialer;
use crate::dns::Counters;
use crate::host::dns_entries::DnsEntryView;
use crate::host::exit::Choice;
use crate::host::name_service::NameServiceView;
use ipnet::IpNet;
use node::Node;
use platform::firewall::Needs;
use problem::Problem;
use std::net::IpAddr;

impl HostManager {
    /// The admins' DNS entries, and their effect on this machine.
    pub fn dns_entries(&mut self, node: &Node) -> Vec<DnsEntryView> {
        self.is_outdated |= self.desired.names.refresh_entries(node);
        self.desired.names.entries(&self.host.status())
    }

    /// Whether this machine advertises itself as an exit.
    pub(crate) fn is_exit(&self) -> bool {
        self.offers.has_exit()
    }

    /// The owner's choice of exits.
    pub(crate) fn exit_choice(&self) -> Option<&Choice> {
        self.desired.exit.choice()
    }

    /// Whether this machine can route a guest's internet traffic: through an exit, or because it is
    /// one.
    pub(crate) fn routes_to_internet(&self) -> bool {
        self.desired.exit.choice().is_some() || self.is_exit()
    }

    pub(crate) fn dialer(&self) -> Dialer {
        self.desired.names.dialer()
    }

    /// Name of the mesh interface.
    pub(crate) fn name(&self) -> &str {
        &self.desired.interface.name
    }

    /// MTU of the mesh interface, in bytes.
    pub(crate) fn mtu(&self) -> u32 {
        self.host.status().mtu
    }

    /// The mesh addresses that this machine uses, IPv4 first.
    pub(crate) fn own_ips(&self) -> Vec<IpAddr> {
        self.desired
            .interface
            .addresses
            .own
            .iter()
            .map(IpNet::addr)
            .collect()
    }

    /// `None` if the DNS server is not running.
    pub(crate) fn name_service(&self) -> Option<NameServiceView> {
        self.desired.names.view(self.host.status().resolver)
    }

    /// `None` if the DNS server is not running.
    pub(crate) fn dns_counters(&self) -> Option<Counters> {
        self.desired.names.counters()
    }

    /// The traffic that the machine's firewall must accept, for a node with these ports.
    pub(crate) fn firewall_needs(&self, port: u16, stream_port: Option<u16>) -> Needs {
        let ranges = self
            .desired
            .interface
            .addresses
            .own
            .iter()
            .map(IpNet::trunc);
        let served = self.desired.routes.wanted.served.iter();
        let with_containers = self.bridges().iter().filter(|it| !it.containers.is_empty());
        Needs {
            bridges: with_containers.map(|it| it.name.clone()).collect(),
            interface: self.name().to_owned(),
            ranges: ranges
                .filter(|range| range.addr().is_ipv4() || !self.is_ipv4_only)
                .collect(),
            port,
            stream_port,
            two_way: served
                .clone()
                .filter(|route| !route.is_masqueraded)
                .map(|route| route.prefix)
                .collect(),
            routes: served.map(|route| (route.prefix, route.subnet())).collect(),
        }
    }

    pub(crate) fn bridges(&self) -> &[platform::underlay::Bridge] {
        &self.desired.routes.bridges
    }

    /// The prefixes that this machine should forward, but for which it has refused a setting.
    pub(crate) fn refused_routes(&self) -> Vec<IpNet> {
        if self.desired.routes.wanted.served.is_empty() {
            vec![]
        } else {
            self.host.status().refused_routes
        }
    }

    /// Whether the programs that use an exit can get their names from our DNS server.
    pub(super) fn sees_queries(&self) -> bool {
        self.desired.names.is_userspace() || self.host.status().follows_resolver_plan
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let is_blind = !self.desired.names.split_domains.is_empty() && !self.sees_queries();
        self.desired
            .names
            .problems()
            .chain(self.host.status().problems)
            .chain(self.desired.exit.problem())
            .chain(is_blind.then_some(Problem::SplitDomainsUnseen))
    }
}
