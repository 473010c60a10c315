//! DNS for this machine's programs: the DNS server, and the settings of the host's resolver that point to it.
//!
//! A failure here never stops the node from starting. It becomes a problem in `status`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use config::DnsHost;
use ipnet::IpNet;
use overlay::HostAddresses;
use tokio::sync::mpsc;
use wire::address::ipv6_prefix;
use wire::credential::Claims;

use crate::dns::{Counted, Dns, Domain, Forwarding, LookupRequest, loopback_address};
use crate::store::StateDirectory;
use platform::host::{PortRedirect, ResolverPlan, Zone};
use platform::resolver::{Resolver, ResolverError, ResolverKind, System, restore};

/// The port that resolvers query. Most cannot use another one.
const PORT: u16 = 53;

/// At least one in this many calls of [`NameService::retry`] is an attempt: about one in five minutes.
const RETRY_CALLS_MAX: u32 = 32;

/// The DNS server and the host's resolver, if they are enabled.
#[derive(Default)]
pub(super) struct NameService {
    server: Option<Server>,
    resolver: Option<Resolver>,
    /// Whether the host sends us queries for all names, not only for mesh names.
    is_everything: bool,
    /// Why the server is not running, or why the host does not use it.
    problem: Option<String>,
    /// Calls of [`NameService::retry`] since a disk may have prevented the change of the host's resolver.
    retries: Option<u32>,
    /// Where queries for names outside the mesh go, and for which clients. It outlives a restart of the server.
    forwarding: Forwarding,
    /// The addresses that the network has on this machine.
    addresses: HostAddresses,
}

/// The running server and its settings.
struct Server {
    dns: Dns,
    domain: String,
    /// The addresses from the configuration, if it sets any.
    listen: Option<Vec<SocketAddr>>,
    /// Whether nftables rules redirect queries to the server, so that another program may use port 53.
    is_led: bool,
    interface: String,
    index: u32,
}

/// Where the server gets its answers.
pub(super) struct Sources {
    /// The network's names.
    pub(super) zone: Arc<ArcSwap<overlay::Zone>>,
    /// Lookups that other members must answer.
    pub(super) lookups: mpsc::Sender<LookupRequest>,
    /// Name of the mesh interface.
    pub(super) interface: String,
    /// Index of the mesh interface.
    pub(super) index: u32,
}

impl NameService {
    /// Sets the addresses for the next [`Self::start`] or [`Self::readdress`].
    pub(super) fn set_addresses(&mut self, addresses: HostAddresses) {
        self.addresses = addresses;
    }

    /// Starts the server and configures the host's resolver. The interface must have its addresses.
    pub(super) async fn start(
        &mut self,
        settings: &config::Dns,
        sources: Sources,
        own: &Claims,
        state: &StateDirectory,
        is_everything: bool,
    ) {
        self.is_everything = is_everything;
        if !settings.enabled {
            return;
        }
        let Sources { zone, lookups, interface, index } = sources;
        let listen = settings.listen.clone();
        let network = zone.load().network.clone();
        let v6 = ipv6_prefix(&own.network);
        let started = Domain::new(&network, &settings.suffix, own.ipv4.trunc(), v6)
            .map_err(|error| error.to_string())
            .and_then(|domain| {
                let domain = domain.without(self.addresses.ceded.clone());
                let name = domain.name();
                let dns = Dns::start_with_lookups(zone, domain, [], lookups, self.forwarding.clone())
                    .map_err(|error| error.to_string())?;
                Ok((dns, name))
            });
        let (mut dns, domain) = match started {
            Ok(started) => started,
            Err(error) => {
                let problem = format!("The DNS server is not running: {error}.");
                tracing::warn!("{problem}");
                self.problem = Some(problem);
                return;
            }
        };
        // Configured addresses are bound with exactly their ports, so other programs must leave these free.
        let is_led = listen.is_none();
        dns.rebind(addresses(listen.as_deref(), own, &self.addresses), is_led);
        tracing::info!(%domain, addresses = ?dns.addresses(), "the DNS server is running");
        self.server = Some(Server { dns, domain, listen, is_led, interface, index });
        self.resolver = match settings.host {
            DnsHost::Auto => Some(Resolver::detect(System::default()).await),
            DnsHost::Off => None,
        };
        self.configure_resolver(own, state).await;
    }

    /// Moves the server to this machine's new mesh addresses.
    pub(super) async fn readdress(&mut self, own: &Claims, state: &StateDirectory) {
        if let Some(Server { dns, listen, is_led, .. }) = &mut self.server {
            dns.rebind(addresses(listen.as_deref(), own, &self.addresses), *is_led);
            self.configure_resolver(own, state).await;
        }
    }

    /// The redirects that the server needs for queries to port 53.
    pub(super) fn port_redirects(&self) -> Vec<PortRedirect> {
        self.server.as_ref().map(|server| server.dns.port_redirects()).unwrap_or_default()
    }

    /// Binds port 53 itself, because the machine has no nftables and cannot redirect queries.
    pub(super) async fn answer_at_own_ports(&mut self, own: &Claims, state: &StateDirectory) {
        if self.server.as_mut().is_some_and(|server| std::mem::take(&mut server.is_led)) {
            self.readdress(own, state).await;
        }
    }

    /// Restores the host's resolver settings if another program has overwritten them. Returns whether it had.
    pub(super) async fn hold(&mut self, own: &Claims, state: &StateDirectory) -> bool {
        let Some(resolver) = &self.resolver else { return false };
        let is_lost = resolver.is_lost();
        if is_lost || self.problem.is_some() || matches!(resolver.kind(), ResolverKind::Nothing(_)) {
            // A different program may manage the host's resolver by now.
            let found = Resolver::detect(System::default()).await;
            if found.kind() != resolver.kind() {
                self.resolver = Some(found);
            }
            self.configure_resolver(own, state).await;
        }
        is_lost
    }

    /// Tries again to change the host's resolver, because nothing reports that a disk is writable again. Call it
    /// regularly; it skips more and more calls.
    pub(super) async fn retry(&mut self, own: &Claims, state: &StateDirectory) {
        let Some(calls) = self.retries.map(|calls| calls.wrapping_add(1)) else { return };
        if calls.is_power_of_two() || calls.is_multiple_of(RETRY_CALLS_MAX) {
            self.configure_resolver(own, state).await;
        }
        self.retries = self.retries.and(Some(calls));
    }

    /// Makes the host send us queries for all names, or only for mesh names again.
    pub(super) async fn resolve_all_names(
        &mut self,
        is_everything: bool,
        own: &Claims,
        state: &StateDirectory,
    ) {
        if std::mem::replace(&mut self.is_everything, is_everything) != is_everything {
            self.configure_resolver(own, state).await;
        }
    }

    /// Restores the host's resolver while the server still answers, then stops the server.
    pub(super) async fn close(&mut self, state: &StateDirectory) {
        self.problem = None;
        if let Some(mut resolver) = self.resolver.take()
            && let Err(error) = resolver.revert(state).await
        {
            tracing::warn!("{error}");
        }
        if let Some(server) = self.server.take() {
            server.dns.shutdown();
        }
    }

    /// The server's query counters, or `None` if it is not running.
    pub(super) fn counted(&self) -> Option<Counted> {
        self.server.as_ref().map(|server| server.dns.counted())
    }

    /// The DNS section of `status`.
    pub(super) fn view(&self) -> Option<api::DnsServer> {
        let server = self.server.as_ref()?;
        let listen: Vec<String> = server.dns.addresses().iter().map(ToString::to_string).collect();
        let host = match &self.resolver {
            Some(resolver) => resolver.describe(),
            None => format!(
                "names under {} are available at {}; this machine's resolver is not changed",
                server.domain,
                listen.join(" ")
            ),
        };
        Some(api::DnsServer { domain: server.domain.clone(), listen, host_resolver: host })
    }

    /// One sentence per problem.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let unheard = self.server.iter().flat_map(|server| server.dns.problems());
        unheard.map(|problem| format!("{problem}.")).chain(self.problem.clone())
    }

    async fn configure_resolver(&mut self, own: &Claims, state: &StateDirectory) {
        let (Some(server), Some(resolver)) = (&self.server, &mut self.resolver) else { return };
        if matches!(resolver.kind(), ResolverKind::Nothing(_)) {
            return;
        }
        let plan = server.plan(own, &self.addresses.ceded, self.is_everything);
        self.problem = None;
        self.retries = None;
        // Programs that query only the first server must get every answer from it.
        self.forwarding.serve_host(resolver.kind().asks_everything());
        if plan.servers.is_empty() {
            self.problem =
                Some("This machine cannot resolve names of the mesh, because its resolver only queries port 53: add an address with port 53 to `dns.listen`.".to_owned());
        } else if let Err(error) = resolver.apply(&plan, state).await {
            let may_be_disk = matches!(
                error,
                ResolverError::File { .. } | ResolverError::Store(_) | ResolverError::Helper { .. }
            );
            self.retries = may_be_disk.then_some(0);
            self.problem = Some(format!("This machine does not resolve names of the mesh: {error}."));
        }
        if let Some(problem) = &self.problem {
            tracing::warn!("{problem}");
        }
    }

    /// Forwards queries for outside names to an exit's servers, or with `None` to the host's.
    pub(super) fn set_upstreams(&self, servers: Option<Vec<SocketAddr>>) {
        self.forwarding.lead(servers);
    }

    /// Sets the clients that may query outside names.
    pub(super) fn permit(&self, clients: &[IpNet]) {
        self.forwarding.permit(clients);
    }
}

impl Server {
    /// The host's resolver settings. The mesh addresses come first, because every resolver can reach them through the
    /// interface.
    fn plan(&self, own: &Claims, ceded: &[IpNet], is_everything: bool) -> ResolverPlan {
        let mut servers: Vec<IpAddr> = self
            .dns
            .addresses()
            .into_iter()
            .filter(|address| address.port() == PORT)
            .map(|address| address.ip())
            .collect();
        servers.sort_by_key(|address| (address.is_loopback(), address.is_ipv6()));
        let ranges =
            own.network_prefixes().into_iter().filter(|range| !ceded.iter().any(|part| range.contains(part)));
        let zones = Zone::new(&self.domain).into_iter().chain(ranges.flat_map(Zone::reverse));
        let (interface, index) = (self.interface.clone(), self.index);
        ResolverPlan { interface, index, servers, zones: zones.collect(), is_everything }
    }
}

/// Undoes changes to the host's resolver that a killed node left behind.
pub(super) async fn restore_host(state: &StateDirectory) {
    match restore(&System::default(), state).await {
        Ok(true) => tracing::info!("restored the host's resolver configuration after the last run"),
        Ok(false) => {}
        Err(error) => tracing::warn!("{error}"),
    }
}

fn addresses(configured: Option<&[SocketAddr]>, own: &Claims, host: &HostAddresses) -> Vec<SocketAddr> {
    if let Some(configured) = configured {
        return configured.to_vec();
    }
    let loopback = IpAddr::V4(loopback_address(&own.network));
    host.own.iter().map(IpNet::addr).chain([loopback]).map(|address| SocketAddr::new(address, PORT)).collect()
}
