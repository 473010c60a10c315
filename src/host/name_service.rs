//! The DNS server for this machine's programs, and the resolver settings that point to it.
//!
//! A failure here never stops the node from starting. It becomes a problem in `status`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use config::DnsHost;
use ipnet::IpNet;
use node::{HostAddresses, Node};
use platform::dns::HAS_LOOPBACK_RANGE;
use platform::host::{
    ContainerDns, HostStatus, PortRedirect, ResolverPlan, SHORT_NAMES_LABEL, Zone,
};
use policy::dns::DomainName;
use problem::Problem;
use tokio::sync::mpsc;
use wire::address::ipv6_prefix;
use wire::credential::{Admission, Claims};

use super::dns_entries::{Applied, DnsEntryView, Machine};
use crate::dial::Dialer;
use crate::dns::{
    Counters, Dns, Domain, Forwarding, LookupRequest, Resolver, Rules, loopback_address,
};
use crate::net::Network;

/// The port that resolvers query. Most cannot use another one.
pub(super) const PORT: u16 = 53;

/// The DNS server, if it is enabled.
pub(super) struct NameService {
    /// The settings for the next [`Self::start`].
    pub(super) settings: config::Dns,
    sources: NameSources,
    server: Option<Server>,
    /// A server without addresses, which answers only `resolver` while the real one is disabled.
    unbound: Option<Dns>,
    resolver: Resolver,
    /// Why the server is not running.
    problem: Option<Problem>,
    /// Whether the host should send us queries for all names, not only for mesh names.
    pub(super) resolves_all_names: bool,
    /// The domains of a split tunnel. A resolver that is told of new ones empties its cache.
    pub(super) split_domains: Vec<Zone>,
    /// Where queries for names outside the mesh go, and for which clients. It outlives a restart of
    /// the server.
    pub(super) forwarding: Forwarding,
    /// The names that the node resolves to reach the mesh. The admins' entries never apply to them.
    pub(super) underlay_hosts: Vec<String>,
    /// The bridges whose queries the machine's firewall drops.
    pub(super) closed_bridges: Vec<String>,
    entries: Applied,
}

/// The sources of the DNS server's answers.
pub(crate) struct NameSources {
    /// The network's names.
    pub(crate) zone: Arc<ArcSwap<node::Zone>>,
    /// Lookups that other members must answer.
    pub(crate) lookups: mpsc::Sender<LookupRequest>,
    /// The way to other name servers.
    pub(crate) network: Network,
}

/// The state of a running DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameServiceView {
    /// The domain of the network's names.
    pub domain: String,
    /// The addresses at which the server answers.
    pub listen: Vec<SocketAddr>,
    /// How this machine resolves names of the mesh.
    pub host: String,
}

/// The running server.
struct Server {
    dns: Dns,
    domain: String,
    /// The domain and the reverse zones.
    zones: Vec<Zone>,
    /// The search domain for short names.
    search: Option<Zone>,
    /// Whether the host redirects queries to the server, so that another program may use port 53.
    is_redirected: bool,
}

impl NameService {
    pub(super) fn new(settings: config::Dns, sources: NameSources) -> Self {
        Self {
            settings,
            server: None,
            unbound: None,
            resolver: Resolver::default(),
            problem: None,
            resolves_all_names: false,
            split_domains: vec![],
            forwarding: Forwarding::through(sources.network.clone()),
            sources,
            underlay_hosts: vec![],
            closed_bridges: vec![],
            entries: Applied::default(),
        }
    }

    /// Starts the server. The interface must have its addresses.
    pub(super) fn start(&mut self, own: &Claims, addresses: &HostAddresses) {
        match self.spawn(own, &addresses.ceded) {
            Ok(server) if self.settings.enabled => self.server = Some(server),
            Ok(server) => self.unbound = Some(server.dns),
            Err(error) => {
                let problem = Problem::DnsServerFailed {
                    reason: error.to_string(),
                };
                tracing::warn!("{problem}");
                self.problem = Some(problem);
            }
        }
        self.rebind(own, addresses);
        if let Some(Server { dns, domain, .. }) = &self.server {
            tracing::info!(%domain, addresses = ?dns.addresses(), "the DNS server is running");
            // The host may send us all queries from the moment that it is configured, before it can
            // report that.
            self.forwarding
                .serve_host(self.settings.host == DnsHost::Auto);
        }
    }

    fn spawn(&self, own: &Claims, ceded: &[IpNet]) -> anyhow::Result<Server> {
        let NameSources { zone, lookups, .. } = &self.sources;
        let network = zone.load().network.clone();
        let domain = Domain::new(
            &network,
            &self.settings.suffix,
            own.ipv4.trunc(),
            ipv6_prefix(&own.network),
        )?;
        let domain = domain.without(ceded.to_vec());

        let name = domain.name();
        let ranges = own
            .network_prefixes()
            .into_iter()
            .filter(|range| !ceded.iter().any(|part| range.contains(part)));

        // In an open network, strangers choose the names.
        let has_short_names =
            self.settings.short_names && own.roles.admission == Admission::Private;
        let dns = Dns::start(
            zone.clone(),
            domain,
            lookups.clone(),
            self.forwarding.clone(),
        )?;
        self.resolver.attach(&dns, has_short_names);

        let search = if has_short_names {
            Zone::new(&format!("{SHORT_NAMES_LABEL}.{name}"))
        } else {
            None
        };
        Ok(Server {
            search,
            dns,
            zones: Zone::new(&name)
                .into_iter()
                .chain(ranges.flat_map(Zone::reverse))
                .collect(),
            domain: name,
            // Configured addresses are bound with exactly their ports, so other programs must leave
            // these free.
            is_redirected: self.settings.listen.is_none() && !self.is_userspace(),
        })
    }

    /// Moves the server to this machine's mesh addresses, unless the configuration sets others.
    pub(super) fn rebind(&mut self, own: &Claims, addresses: &HostAddresses) {
        let Some(server) = &mut self.server else {
            return;
        };

        if let (Network::Stack(stack), None) = (&self.sources.network, &self.settings.listen) {
            return server
                .dns
                .rebind_on_stack(stack, addresses.own.iter().map(IpNet::addr), PORT);
        }

        let loopback = HAS_LOOPBACK_RANGE.then(|| IpAddr::V4(loopback_address(&own.network)));
        let usual = addresses
            .own
            .iter()
            .map(IpNet::addr)
            .chain(loopback)
            .map(|ip| SocketAddr::new(ip, PORT));
        server.dns.rebind(
            self.settings
                .listen
                .clone()
                .unwrap_or_else(|| usual.collect()),
            server.is_redirected,
        );
    }

    /// Applies the admins' entries. Returns whether the host's resolver needs other settings.
    pub(super) fn refresh_entries(&mut self, node: &Node) -> bool {
        if self.entries.views.is_empty()
            && *node.access().policy().dns == policy::dns::Entries::default()
        {
            return false;
        }
        let mut rules = Rules::default();
        self.underlay_hosts
            .iter()
            .for_each(|host| rules.exempt(host));
        let zone = &self.settings.zone(node.naming().zone().network.as_str());
        let machine = Machine {
            node,
            zone,
            accept: self.settings.accept,
            uses_exit: self.forwarding.uses_exit(),
        };
        let before = std::mem::replace(&mut self.entries, machine.apply(&mut rules));
        self.forwarding.set_rules(rules);
        before.domains != self.entries.domains || before.is_everything != self.entries.is_everything
    }

    /// The admins' entries, and their effect here.
    pub(super) fn entries(&self, host: &HostStatus) -> Vec<DnsEntryView> {
        let mut views = self.entries.views.clone();
        for view in &mut views {
            if self.server.is_none() {
                view.obstacle = Some("this machine's DNS server is not running".to_owned());
            } else if host.has_yielded_to_tls && view.name == DomainName::EVERYTHING {
                let obstacle = "this machine uses DNS over TLS";
                view.obstacle.get_or_insert_with(|| obstacle.to_owned());
            }
        }
        views
    }

    /// Binds port 53 itself, because the host cannot redirect queries. Returns whether it had
    /// relied on that.
    pub(super) fn bind_directly(&mut self, own: &Claims, addresses: &HostAddresses) -> bool {
        let was_redirected = self
            .server
            .as_mut()
            .is_some_and(|server| std::mem::take(&mut server.is_redirected));
        if was_redirected {
            self.rebind(own, addresses);
        }
        was_redirected
    }

    pub(super) fn stop(&mut self) {
        self.problem = None;
        if let Some(dns) = self
            .server
            .take()
            .map(|server| server.dns)
            .or(self.unbound.take())
        {
            dns.shutdown();
        }
    }

    pub(super) fn dialer(&self) -> Dialer {
        Dialer::new(self.sources.network.clone(), self.resolver.clone())
    }

    /// Whether the machine has neither the mesh's addresses nor its routes.
    pub(super) fn is_userspace(&self) -> bool {
        self.sources.network.is_userspace()
    }

    /// The settings for the host's resolver, if it should use the server. The mesh addresses come
    /// first, because every resolver can reach them through the interface.
    pub(super) fn desired(&self, interface: &str, index: u32) -> Option<ResolverPlan> {
        let server = self.server.as_ref()?;
        if self.settings.host != DnsHost::Auto || self.is_userspace() {
            return None;
        }

        let at_port = server
            .dns
            .addresses()
            .into_iter()
            .filter(|address| address.port() == PORT);
        let mut servers: Vec<IpAddr> = at_port.map(|address| address.ip()).collect();
        servers.sort_by_key(|address| (address.is_loopback(), address.is_ipv6()));

        Some(ResolverPlan {
            interface: interface.to_owned(),
            index,
            servers,
            zones: [
                &server.zones[..],
                &self.entries.domains,
                &self.split_domains,
            ]
            .concat(),
            is_everything: self.resolves_all_names || self.entries.is_everything,
            yields_to_tls: !self.forwarding.uses_exit(),
            search: server.search.clone(),
        })
    }

    /// The server as the machine's containers can reach it.
    pub(super) fn for_containers(&self) -> Option<ContainerDns> {
        let server = self.server.as_ref()?;
        let is_reachable =
            |address: &SocketAddr| address.port() == PORT && !address.ip().is_loopback();
        let servers = server
            .dns
            .addresses()
            .into_iter()
            .filter(is_reachable)
            .map(|address| address.ip());
        Some(ContainerDns {
            servers: servers.filter(|server| !server.is_unspecified()).collect(),
            zone: Zone::new(&server.domain)?,
            uses_exit: self.resolves_all_names,
            closed_bridges: self.closed_bridges.clone(),
        })
    }

    /// The redirects that the server needs for queries to port 53.
    pub(super) fn port_redirects(&self) -> Vec<PortRedirect> {
        self.server
            .as_ref()
            .map(|server| server.dns.port_redirects())
            .unwrap_or_default()
    }

    /// The server's query counters, or `None` if it is not running.
    pub(super) fn counters(&self) -> Option<Counters> {
        self.server.as_ref().map(|server| server.dns.counters())
    }

    /// `resolver` is the host's description of its resolver, if it has changed it.
    pub(super) fn view(&self, resolver: Option<String>) -> Option<NameServiceView> {
        let Server { dns, domain, .. } = self.server.as_ref()?;
        let listen = dns.addresses();
        let mut host = resolver.unwrap_or_else(|| {
            if self.is_userspace() {
                return format!("names under {domain} work through the proxy");
            }
            let listen = listen
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ");
            format!(
                "names under {domain} are available at {listen}; this machine's resolver is \
                not changed"
            )
        });

        let all = self.entries.views.len();
        if all > 0 {
            let applied = self
                .entries
                .views
                .iter()
                .filter(|view| view.obstacle.is_none())
                .count();
            host += &format!("; {applied} of {all} entries of `hopmesh dns` apply");
        }

        Some(NameServiceView {
            domain: domain.clone(),
            listen,
            host,
        })
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let unbound = self.server.iter().flat_map(|server| server.dns.problems());
        unbound.cloned().chain(self.problem.clone())
    }
}
