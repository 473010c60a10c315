//! Proxied services: publishes services of hosts that do not run Hopmesh, such as a printer on the
//! local network.
//!
//! ```text
//!   member ──mesh──▶ socket at our mesh address and the service's port ──▶ socket of our own ──office──▶ target
//! ```
//!
//! Traffic is proxied in user space: a member that only has IPv6 can reach a printer that only has
//! IPv4, the target sees a connection from its own network, and the kernel forwards nothing. This
//! runs on a separate thread, so that bulk data does not slow down the control thread. The control
//! thread opens the sockets and never waits for a target or a resolver.
//!
//! For an HTTPS service, `https` takes the place of `tcp`, and the target is usually on this
//! machine. This machine's containers reach it too, and port 80 redirects to it while that is free.
//!
//! A proxy for a server on a loopback address must leave the published port free, or that server
//! could not restart on all addresses. It listens on any port, and the host redirects the published
//! one.
//!
//! A proxied service listens on the mesh addresses, and accepts traffic only from the mesh
//! interface and from this machine. Binding to the address is not enough: Linux accepts packets for
//! any of its addresses on any interface, so the local network could connect too. Traffic from the
//! mesh comes from a member or a member's guest, which was verified when the packet was decrypted.
//!
//! A node on its own stack has no other way in. It proxies every service, usually to localhost,
//! listens on the stack, and needs neither redirects nor interfaces. `gateway` makes it a subnet
//! router and an exit in the same way. `internet` uses the same parts for the guests of wires.
//!
//! Must never listen on other addresses, connect to a node of the network (see [`UpstreamDialer`]),
//! or exceed the limits in `limits`.

mod callers;
mod connection_limit;
mod destination;
mod gateway;
pub(crate) mod header;
mod https;
mod internet;
mod limits;
mod listening;
mod owners;
mod service;
pub(crate) mod socket;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;
mod upstream;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use node::{PublishedService, Tables, Target};
use platform::doctor::advice::{NO_REDIRECT, list_port_users};
use platform::host::ServiceRedirect;
use platform::sync::lock;
use platform::underlay::Bridge;
use problem::Problem;
use tokio::sync::Semaphore;
use wire::Name;
use wire::record::AdvertisedRoute;
use wire::service::{Protocol, Version};

use crate::net::Network;
use crate::sync::Task;
use connection_limit::NodeLimit;
pub(crate) use connection_limit::Sender;
use destination::{Destination, Upstream};
use gateway::ServedRoutes;
use https::Sites;
use limits::{ASSOCIATION_IDLE, Limits, ON_STACK, WAITING_LENGTH_MAX, WITH_TUN};
use listening::{Entrance, Server, Sockets, Thread};
use service::ProxiedService;

pub use callers::Callers;
pub(crate) use gateway::is_own;
pub use https::prepare_for_fuzzer as prepare_https_request;
pub(crate) use https::redirect::HTTP_PORT;
pub(crate) use https::{CertificateFiles, Names};
pub(crate) use internet::InternetGateway;
pub(crate) use owners::{Owners, Port, SavedOwners};
pub use tcp::relay;
pub(crate) use upstream::{DialError, LocalTargets, UpstreamDialer};

/// Identifies a service: its name and version are unique on a node.
pub(crate) type Identity = (Name, Option<Version>);

/// Why a proxied service does not listen, with a solution.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// Another program uses the port.
    #[error(
        "port {port} of this machine's mesh address {ip} is in use: find the program with \
         `{command}` and stop it, or choose another --port, which can differ from the target's",
        port = .0.port(), ip = .0.ip(), command = list_port_users(.0.port())
    )]
    InUse(SocketAddr),
    /// Another part of a node on its own stack uses the port.
    #[error(
        "another service of this node, or its DNS server, already has port {0}: withdraw that \
         service, or choose another port"
    )]
    InUseOnStack(u16),
    /// The port is privileged.
    #[error("port {port} needs root or CAP_NET_BIND_SERVICE: choose another --port, which can \
        differ from the target's", port = .0.port())]
    NotPermitted(SocketAddr),
    /// Another program uses the port for HTTPS.
    #[error(
        "another program uses port {0}, which HTTPS needs: find it with `{command}`, and give it \
         the files of `hopmesh cert`, or choose another port with --https-port",
        command = list_port_users(*.0)
    )]
    HttpsInUse(u16),
    /// The port for HTTPS is privileged.
    #[error("port {0} needs root or CAP_NET_BIND_SERVICE: choose one above 1023 with --https-port")]
    HttpsNotPermitted(u16),
    /// Clients name only the service, so its versions cannot share a port.
    #[error(
        "another version of {0} already has HTTPS on port {1}: unpublish it, or choose another \
         --https-port"
    )]
    OtherVersion(Name, u16),
    /// The host cannot redirect the published port.
    #[error("{NO_REDIRECT} make the server listen on all addresses, or publish it with --to")]
    NoRedirect,
    /// The target is not allowed.
    #[error("{0}")]
    UpstreamDialer(#[from] DialError),
    /// The limit for proxied services is reached.
    #[error("a machine can proxy at most {} services: withdraw one first", WITH_TUN.services)]
    TooMany,
    /// Any other I/O error.
    #[error("cannot listen at {0}: {1}")]
    Os(SocketAddr, io::Error),
    /// The thread cannot be created.
    #[error("cannot start the thread for proxied services: {0}")]
    Thread(io::Error),
}

/// The counters of one proxied service since it was created, or of all since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Connections and UDP clients that reached their target.
    pub passed: u64,
    /// Connections and UDP clients that were rejected, or dropped to make room for another.
    pub refused: u64,
    /// Connections and UDP clients whose target could not be reached.
    pub unreached: u64,
}

/// Status information about a proxied service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxiedServiceView {
    /// Name of the service.
    pub name: Name,
    /// Version of the service.
    pub version: Option<Version>,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The port at the mesh addresses.
    pub port: u16,
    /// The host and port that it forwards to.
    pub target: Target,
    /// Current number of connections or UDP clients.
    pub connections: usize,
    /// The counters of this service.
    pub counters: Counters,
    /// Why it does not listen on all addresses.
    pub problem: Option<String>,
}

/// State that all proxied services share.
#[derive(Debug)]
struct Common {
    dialer: UpstreamDialer,
    callers: Callers,
    limits: &'static Limits,
    connections: NodeLimit,
    associations: NodeLimit,
    /// Limits the bytes of all datagrams that wait for a name to be resolved.
    waiting: Arc<Semaphore>,
    counters: Mutex<Counters>,
    idle: Duration,
}

impl Common {
    fn is_on_stack(&self) -> bool {
        matches!(self.dialer.network(), Network::Stack(_))
    }
}

/// All proxied services of a node. Dropping this closes them.
#[derive(Debug)]
pub struct ServiceProxy {
    running: BTreeMap<Identity, ProxiedService>,
    /// Whether the host carries out [`ServiceProxy::redirects`].
    pub(crate) can_redirect: bool,
    /// The interfaces to accept traffic from.
    interfaces: Vec<Entrance>,
    /// The bridges from which HTTPS services accept traffic too.
    bridges: Vec<Entrance>,
    /// The sockets that redirect from HTTP to HTTPS. Like a proxy for a server on a loopback
    /// address, they leave their port free.
    http: Sockets,
    common: Arc<Common>,
    sites: Arc<Sites>,
    served: Arc<ServedRoutes>,
    /// The tasks of the gateway, once the node has served a route on its stack.
    gateway: Option<[Arc<Task>; 2]>,
    /// Started with the first proxied service or served route.
    thread: Option<Thread>,
}

impl ServiceProxy {
    /// Creates an empty proxy. Its services will accept traffic from `interface`, the mesh's, and
    /// from this machine.
    #[must_use]
    pub fn new(interface: &str, dialer: UpstreamDialer) -> Self {
        let limits = match dialer.network() {
            Network::System => &WITH_TUN,
            Network::Stack(_) => &ON_STACK,
        };
        let interfaces = platform::proxy::interfaces(interface);
        Self::by(interfaces, dialer, limits, ASSOCIATION_IDLE)
    }

    /// Tests have no mesh interface, and need lower limits and a shorter timeout.
    fn by(
        interfaces: Vec<Option<String>>,
        dialer: UpstreamDialer,
        limits: &'static Limits,
        idle: Duration,
    ) -> Self {
        let common = Common {
            dialer,
            callers: Callers::default(),
            limits,
            connections: NodeLimit::new(&limits.connections),
            associations: NodeLimit::new(&limits.associations),
            waiting: Arc::new(Semaphore::new(WAITING_LENGTH_MAX)),
            counters: Mutex::default(),
            idle,
        };

        let common = Arc::new(common);
        let sites = Arc::new(Sites::new(common.clone()));
        Self {
            running: BTreeMap::new(),
            can_redirect: false,
            interfaces: interfaces.into_iter().map(Entrance::Interface).collect(),
            bridges: vec![],
            http: Sockets::new(HTTP_PORT, !common.is_on_stack()),
            common,
            sites,
            served: Arc::default(),
            gateway: None,
            thread: None,
        }
    }

    /// Proxies a service at these addresses, replacing an earlier one with the same name and
    /// version. Does nothing for a service without a target, except for closing the earlier one.
    ///
    /// # Errors
    /// If it cannot listen. The service may then listen on some of the addresses, or the earlier
    /// one may be closed, so the caller must call [`ServiceProxy::keep`].
    pub fn open(
        &mut self,
        published: &PublishedService,
        addresses: &[IpAddr],
    ) -> Result<(), ProxyError> {
        let identity = identity(published);
        let Some(target) = &published.target else {
            self.running.remove(&identity);
            return Ok(());
        };

        self.common.dialer.set_own(addresses);
        self.common.dialer.check(target)?;
        if (published.protocol, published.port) == (Protocol::Tcp, HTTP_PORT) {
            self.http.close();
        }
        let (addresses, entrances) = self.places(addresses, published.is_https());

        let is_running = self
            .running
            .get(&identity)
            .is_some_and(|proxied| proxied.is_for(published));
        if !is_running {
            self.running.remove(&identity);
            if self.running.len() >= self.common.limits.services {
                return Err(ProxyError::TooMany);
            }
            if published.proxies_loopback {
                tracing::info!(service = %published.name, %target, "proxying to a loopback address: all callers look local");
            }

            let mut proxied = ProxiedService::new(published, target.clone(), self.common.clone());
            if published.is_https() {
                proxied.site = Some(self.sites.register(
                    published.port,
                    &published.name,
                    proxied.upstream.clone(),
                )?);
            }
            self.running.insert(identity.clone(), proxied);
        }

        let thread = started(&mut self.thread).map_err(ProxyError::Thread)?;
        let proxied = self
            .running
            .get_mut(&identity)
            .expect("the entry was inserted above if it was missing");
        let names_callers = &proxied.upstream.names_callers;
        names_callers.store(published.sends_identity, Relaxed);
        if !is_running {
            // A server on this machine needs its protection before the first client.
            let (dialer, target) = (self.common.dialer.clone(), target.clone());
            thread
                .runtime
                .spawn(async move { dialer.locate(&target).await });
        }

        let is_redirected = proxied.sockets.is_redirected;
        if is_redirected && !self.can_redirect {
            proxied.sockets.close();
            return Err(ProxyError::NoRedirect);
        }

        let listening = proxied.listen(thread, &addresses, &entrances);
        if is_redirected && listening.is_err() {
            // Another program has the port on one interface. It must get no clients, and the retry
            // takes another port.
            proxied.sockets.close();
        }
        listening
    }

    /// The addresses and the entrances at which a service needs sockets.
    fn places(&self, mesh: &[IpAddr], is_https: bool) -> (Vec<IpAddr>, Vec<Entrance>) {
        if self.common.is_on_stack() {
            // One socket serves all addresses, and only the mesh reaches it.
            let any = Ipv6Addr::UNSPECIFIED.into();
            return (vec![any], vec![Entrance::Interface(None)]);
        }
        let bridges = if is_https { &self.bridges[..] } else { &[] };
        (mesh.to_vec(), [&self.interfaces, bridges].concat())
    }

    /// Redirects from HTTP to HTTPS while there is such a service, and port 80 `is_free`.
    pub(crate) fn keep_http_redirects(&mut self, is_free: bool, addresses: &[IpAddr]) {
        let has_https = self.running.values().any(|it| it.site.is_some());
        let is_possible =
            !self.http.is_redirected || (self.can_redirect && platform::proxy::HAS_REDIRECTS);
        let (addresses, entrances) = self.places(addresses, true);
        let (true, Some(thread)) = (is_free && has_https && is_possible, &mut self.thread) else {
            return self.http.close();
        };

        let server = Server::Redirects(self.sites.clone());
        let network = self.common.dialer.network();
        let listening = self
            .http
            .listen(thread, &server, network, &addresses, &entrances);
        if let Err((_, error)) = listening {
            tracing::debug!(%error, "cannot redirect from HTTP to HTTPS");
            self.http.close();
        }
    }

    /// Sets the machine's bridges. Returns whether [`Self::keep`] has to follow them.
    pub(crate) fn set_bridges(&mut self, bridges: &[Bridge]) -> bool {
        let with_containers = bridges.iter().filter(|it| !it.containers.is_empty());
        let entrances = with_containers.map(|bridge| Entrance::Bridge {
            name: bridge.name.clone(),
            index: bridge.index,
        });
        std::mem::replace(&mut self.bridges, entrances.collect()) != self.bridges
    }

    /// Proxies exactly these services at these addresses, and closes all others. Retries those that
    /// could not listen; the reason is in [`ProxiedServiceView::problem`].
    pub fn keep<'a>(
        &mut self,
        published_services: impl Iterator<Item = &'a PublishedService>,
        addresses: &[IpAddr],
    ) {
        let wanted: BTreeMap<Identity, &PublishedService> = published_services
            .filter(|published| published.target.is_some())
            .map(|published| (identity(published), published))
            .collect();

        for (owner, proxied) in std::mem::take(&mut self.running) {
            // Services with the same server share a proxy, whose connections must outlast any one
            // of them.
            let mut users = wanted
                .iter()
                .filter(|(_, published)| proxied.is_for(published));
            if let Some((heir, _)) =
                users.find(|(identity, _)| **identity == owner || proxied.is_shared)
            {
                self.running.insert(heir.clone(), proxied);
            }
        }

        for (identity, published) in wanted {
            let problem = self
                .open(published, addresses)
                .err()
                .map(|error| error.to_string());
            let Some(proxied) = self.running.get_mut(&identity) else {
                continue;
            };

            if problem != proxied.problem
                && let Some(problem) = &problem
            {
                tracing::warn!(service = %identity.0, "the service is not proxied: {problem}");
            }
            proxied.problem = problem;
        }

        let is_used = |target: &String| {
            self.running
                .values()
                .any(|it| it.target.to_string() == *target)
        };
        lock(&self.common.dialer.local_targets).retain(|target, _| is_used(target));
    }

    /// The targets that have turned out to be on this machine.
    pub(crate) fn local_targets(&self) -> LocalTargets {
        lock(&self.common.dialer.local_targets).clone()
    }

    /// Counts a target among those, until its proxy has located it.
    pub(crate) fn assume_local(&self, target: &Target) {
        let mut targets = lock(&self.common.dialer.local_targets);
        targets.entry(target.to_string()).or_default();
    }

    /// Replaces the ports of this machine at which an intruder would get datagrams. Their UDP
    /// clients are dropped.
    pub(crate) fn set_taken(&self, ports: BTreeSet<Port>) {
        self.common.dialer.taken.store(ports.into());
    }

    /// Makes a node on its own stack a router for exactly these routes. With a TUN device, the
    /// system forwards instead.
    pub(crate) fn serve_routes(&mut self, routes: &[AdvertisedRoute]) {
        let Network::Stack(stack) = self.common.dialer.network() else {
            return;
        };
        self.served.set(routes.to_vec());
        if self.gateway.is_none() && !routes.is_empty() {
            let thread = started(&mut self.thread);
            let routed = Destination::Routed(self.served.clone());
            match thread.and_then(|thread| thread.serve_gateway(stack, &routed, &self.common)) {
                Ok(tasks) => self.gateway = Some(tasks),
                Err(error) => {
                    tracing::error!(%error, "cannot forward to subnets or the internet: restart the node")
                }
            }
        }
    }

    /// One problem for each route that the gateway cannot serve.
    pub(crate) fn route_problems(&self) -> Vec<Problem> {
        self.served.problems()
    }

    /// The clients behind the proxy's own sockets.
    #[must_use]
    pub fn callers(&self) -> Callers {
        self.common.callers.clone()
    }

    /// The redirects that the proxies for servers on loopback addresses need.
    #[must_use]
    pub fn redirects(&self) -> Vec<ServiceRedirect> {
        let mut redirects: Vec<_> = self
            .running
            .values()
            .flat_map(|it| it.sockets.redirects(it.upstream.protocol))
            .chain(self.http.redirects(Protocol::Tcp))
            .collect();
        // The sockets of one address share a redirect.
        redirects.dedup();
        redirects
    }

    /// Whether a proxy for this port has connections or UDP clients.
    pub(crate) fn has_clients(&self, protocol: Protocol, port: u16) -> bool {
        self.views()
            .any(|view| (view.protocol, view.port) == (protocol, port) && view.connections > 0)
    }

    /// Whether a socket of the system at this address belongs to the proxy for a server, and not to
    /// that server.
    pub(crate) fn occupies(&self, protocol: Protocol, address: SocketAddr) -> bool {
        self.running
            .values()
            .any(|proxied| proxied.occupies(protocol, address))
    }

    /// Whether connections to the port of a service reach its target, even if another service has
    /// opened the proxy.
    #[must_use]
    pub fn serves(&self, published: &PublishedService) -> bool {
        let is_open = self
            .running
            .values()
            .any(|proxied| proxied.problem.is_none() && proxied.is_for(published));
        is_open && (!published.is_https() || self.sites.origin(&published.name).is_some())
    }

    /// Replaces the certificates of the HTTPS services. Open connections continue.
    pub(crate) fn set_names(&self, names: Names) {
        self.sites.set_names(names);
    }

    /// The URL of an HTTPS service, if it has a CNAME with a certificate from a file.
    #[must_use]
    pub fn url_in_own_domain(&self, service: &Name) -> Option<String> {
        match self.sites.origin(service)? {
            https::Origin::Alias => self.sites.url(service.as_str()),
            https::Origin::Authority | https::Origin::Namesake => None,
        }
    }

    /// A name of an HTTPS service that has a certificate from a file, but no CNAME.
    #[must_use]
    pub fn name_without_record(&self, service: &Name) -> Option<String> {
        self.sites.namesake(service)
    }

    /// Takes the access policy and the owners of addresses from a new snapshot.
    pub(crate) fn handle_tables(&self, tables: &Tables) {
        self.sites.set_policy(tables.service_policy());
        self.common.connections.set_routes(tables.routes());
        self.common.associations.set_routes(tables.routes());
    }

    /// The status of each proxied service, ordered by name.
    pub fn views(&self) -> impl Iterator<Item = ProxiedServiceView> {
        self.running
            .iter()
            .map(|((name, version), proxied)| ProxiedServiceView {
                name: name.clone(),
                version: version.clone(),
                protocol: proxied.upstream.protocol,
                port: proxied.sockets.port,
                target: proxied.target.clone(),
                connections: proxied.upstream.permits.taken(),
                counters: *lock(&proxied.upstream.counters),
                problem: proxied.problem.clone(),
            })
    }

    /// The counters since the start, including those of closed services.
    #[must_use]
    pub fn counters(&self) -> Counters {
        *lock(&self.common.counters)
    }

    /// Current numbers of connections and of UDP clients.
    #[must_use]
    pub fn taken(&self) -> (usize, usize) {
        (
            self.common.connections.taken(),
            self.common.associations.taken(),
        )
    }
}

/// Starts the thread unless it is running.
fn started(thread: &mut Option<Thread>) -> io::Result<&mut Thread> {
    match thread {
        Some(thread) => Ok(thread),
        none => Ok(none.insert(Thread::start()?)),
    }
}

/// The name and version of a service.
pub(crate) fn identity(published: &PublishedService) -> Identity {
    (published.name.clone(), published.version.clone())
}
