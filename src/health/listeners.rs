//! Follows where the servers of published services listen, and adapts their proxies and health
//! checks to that.
//!
//! The kernel's list of sockets shows this without a connection, which a server would log, and it
//! also works for UDP.

mod closed_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Instant;

use node::{HealthCheck, Host, PublishedService};
use platform::host::ServerPort;
use platform::listeners::{self, ServerSocket};
use wire::service::Protocol;

use super::scans::Scans;
use crate::proxy::{HTTP_PORT, LocalTargets, Owners, Port, SavedOwners, ServiceProxy};

/// Where a server of this machine listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listener {
    /// Neither at a mesh address nor at a loopback address.
    Absent,
    /// Like `Absent`, after a proxied server. The proxy stays while it has clients, which the
    /// server may still answer.
    Left(IpAddr),
    /// Like `Absent`, for one scan after `Left`: the proxy is still closing, and would pass a check
    /// by connection.
    Released,
    /// Only at this loopback address.
    Loopback(IpAddr),
    /// At the IPv4 mesh address, but not at the IPv6 one.
    Ipv4Only,
    /// At the IPv6 mesh address, and usually at the IPv4 one.
    Mesh,
}

/// The listeners at the ports of the services that follow their server.
#[derive(Debug)]
pub(crate) struct Listeners {
    found: BTreeMap<Port, Listener>,
    /// The ports of the published servers on this machine.
    servers: BTreeSet<Port>,
    /// Our services. Whether the target of one is on this machine can change at any time.
    services: Vec<PublishedService>,
    local_targets: LocalTargets,
    owners: Owners,
    /// The ports whose clients an intruder would get, with the user IDs of all intruders.
    taken: BTreeMap<Port, BTreeSet<u32>>,
    /// See [`platform::host::ClosedPort::other_servers`].
    other_servers: BTreeMap<Port, Vec<IpAddr>>,
    scans: Scans,
    /// Whether the node is on its own stack, so that members reach no server without the proxy.
    is_on_stack: bool,
    /// Whether the system has listed its sockets at the last attempt.
    can_list: bool,
    /// Whether there is an HTTPS service, and neither a server nor a service has port 80.
    is_http_free: bool,
}

impl Listeners {
    pub(crate) fn new(is_on_stack: bool, owners: Owners) -> Self {
        Self {
            found: BTreeMap::new(),
            servers: BTreeSet::new(),
            services: vec![],
            local_targets: LocalTargets::new(),
            owners,
            taken: BTreeMap::new(),
            other_servers: BTreeMap::new(),
            scans: Scans::new(),
            is_on_stack,
            can_list: true,
            is_http_free: false,
        }
    }

    /// Selects the ports to follow. Call [`Listeners::scan`] next.
    pub(crate) fn keep<'a>(&mut self, services: impl Iterator<Item = &'a PublishedService>) {
        self.services = services.cloned().collect();
        let followed = self.services.iter().filter(|ours| follows_server(ours));
        self.found = followed
            .map(|ours| ((ours.protocol, ours.port), self.at_port_of(ours)))
            .collect();

        self.find_servers();
        for port in self.owned_ports() {
            self.owners.add(port);
        }
    }

    fn find_servers(&mut self) {
        let ports = self.services.iter().filter_map(|it| self.server_port(it));
        self.servers = ports.collect();
    }

    /// The ports that can have an owner. Any target may turn out to be on this machine.
    fn owned_ports(&self) -> BTreeSet<Port> {
        let of_target =
            |ours: &PublishedService| Some((ours.protocol, ours.target.as_ref()?.port()));
        let targets = self.services.iter().filter_map(of_target);
        targets.chain(self.servers.iter().copied()).collect()
    }

    /// See [`Owners::assign`].
    pub(crate) fn assign(&self, port: Port, uid: u32) {
        self.owners.assign(port, uid);
    }

    /// Forgets the owners of the ports that are no longer published.
    pub(crate) fn release_ports(&self) {
        self.owners.keep(&self.owned_ports());
    }

    /// When to wake for the next scan.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.scans.deadline()
    }

    /// Whether the latest scan is outdated.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        !self.services.is_empty() && self.scans.is_due(now)
    }

    /// Waits until a server may have stopped. Cancel-safe.
    pub(crate) async fn closed(&mut self) {
        self.scans.closed().await;
    }

    /// Reads the sockets of this machine, whose mesh addresses are `own`. Returns whether a
    /// listener, or the user at a port, has changed.
    pub(crate) fn scan(&mut self, own: &[IpAddr], proxy: &ServiceProxy) -> bool {
        let before = self.findings();
        self.local_targets = proxy.local_targets();
        self.find_servers();
        let ports: BTreeSet<Port> = self
            .servers
            .iter()
            .chain(self.found.keys())
            .copied()
            .collect();
        let protocols: BTreeSet<_> = ports.iter().map(|(protocol, _)| *protocol).collect();

        self.scans.begin(&ports);
        self.taken.clear();
        self.other_servers.clear();
        for protocol in protocols {
            let mut sockets = self.list(protocol);
            sockets.retain(|socket| !proxy.occupies(protocol, socket.address));
            let (sockets, others): (Vec<_>, Vec<_>) = sockets.into_iter().partition(|socket| {
                let mut targets = self.local_targets.values().flatten();
                classify(&[socket.address.ip()], own) != Listener::Absent
                    || targets.any(|target| *target == socket.address)
            });
            for &port in ports.range((protocol, 0)..=(protocol, u16::MAX)) {
                let at_port = |all: &[ServerSocket]| {
                    Vec::from_iter(all.iter().filter(|it| it.address.port() == port.1).copied())
                };
                self.review(port, at_port(&sockets), own, proxy);
                self.note_other_servers(port, &at_port(&sockets), &at_port(&others));
            }
        }
        proxy.set_taken(self.taken.keys().copied().collect());
        self.is_http_free = self.finds_http_free(own);
        self.findings() != before
    }

    /// The results of the latest scan.
    fn findings(&self) -> impl PartialEq + use<> {
        let ports = (self.server_ports(), self.closed_ports());
        (self.found.clone(), ports, self.is_http_free)
    }

    fn finds_http_free(&mut self, own: &[IpAddr]) -> bool {
        let has_port =
            |ours: &PublishedService| (ours.protocol, ours.port) == (Protocol::Tcp, HTTP_PORT);
        let has_https = self.services.iter().any(PublishedService::is_https);
        if !has_https || self.services.iter().any(has_port) {
            return false;
        }
        if self.is_on_stack {
            return true;
        }

        let gets_clients = |ServerSocket { address, .. }: &ServerSocket| {
            let ip = address.ip().to_canonical();
            address.port() == HTTP_PORT && (ip.is_unspecified() || own.contains(&ip))
        };
        !self.list(Protocol::Tcp).iter().any(gets_clients) && self.can_list
    }

    /// Whether the proxy may redirect from port 80 to HTTPS.
    pub(crate) fn is_http_free(&self) -> bool {
        self.is_http_free
    }

    /// Updates one port from the sockets at it.
    fn review(
        &mut self,
        port: Port,
        sockets: Vec<ServerSocket>,
        own: &[IpAddr],
        proxy: &ServiceProxy,
    ) {
        // Members may or may not reach a restricted socket. So it never counts as the server, but
        // it can be an intruder.
        let (restricted, at_port): (Vec<_>, Vec<_>) =
            sockets.into_iter().partition(|it| it.is_restricted);
        self.owners.note_servers(port, &at_port);
        let trusted = self.owners.trusted(port, &at_port);

        let users = self.owners.users(port);
        let gets_clients = |other: &&ServerSocket| {
            let is_beside = |server: &ServerSocket| intercepts(other, server, own);
            trusted.is_empty() || port.0 == Protocol::Udp && trusted.iter().any(is_beside)
        };
        let all = at_port.iter().chain(&restricted);
        let others = all.filter(|socket| !users.contains(&socket.uid));
        let intruders: BTreeSet<_> = others.filter(gets_clients).map(|it| it.uid).collect();
        if trusted.is_empty() || !intruders.is_empty() {
            self.scans.note_unsettled();
        }
        if !intruders.is_empty() && self.owners.owner(port).is_some() {
            self.taken.insert(port, intruders);
        }

        let Some(listener) = self.found.get_mut(&port) else {
            return;
        };

        let is_shared = trusted.len() < at_port.len();
        let bound: Vec<IpAddr> = trusted.iter().map(|socket| socket.address.ip()).collect();
        let found = match (*listener, classify(&bound, own)) {
            (Listener::Left(_), Listener::Absent)
                if is_shared || !proxy.has_clients(port.0, port.1) =>
            {
                Listener::Released
            }
            (Listener::Ipv4Only | Listener::Mesh, Listener::Absent) if self.is_on_stack => {
                Listener::Left(Ipv4Addr::LOCALHOST.into())
            }
            (Listener::Loopback(ip) | Listener::Left(ip), Listener::Absent) => Listener::Left(ip),
            // The server has left 127.0.0.1 to another user.
            (_, Listener::Mesh) if self.is_on_stack && is_shared => {
                Listener::Loopback(Ipv6Addr::LOCALHOST.into())
            }
            (_, found) => found,
        };

        if std::mem::replace(listener, found) != found {
            tracing::debug!(
                ?port,
                ?found,
                "the listener of a published port has changed"
            );
        }
    }

    /// The ports that the host must keep for their users.
    pub(crate) fn server_ports(&self) -> Vec<ServerPort> {
        let mut ports = vec![];
        for port in &self.servers {
            // A port without an owner stays open to all users, because any may start its server.
            if self.owners.owner(*port).is_some() {
                ports.push(ServerPort {
                    protocol: port.0,
                    port: port.1,
                    users: self.owners.users(*port).into_iter().collect(),
                    is_taken: self.taken.contains_key(port),
                });
            }
        }
        ports
    }

    /// The owners of these ports, for the next start.
    pub(crate) fn saved_owners(&self) -> SavedOwners {
        self.owners.to_saved()
    }

    /// The port of a service's server and the intruders' user IDs, if they have taken it.
    pub(crate) fn taken_from(&self, service: &PublishedService) -> Option<(u16, &BTreeSet<u32>)> {
        let port = self.server_port(service)?;
        Some((port.1, self.taken.get(&port)?))
    }

    /// The port of a service's server, if that is another program on this machine.
    fn server_port(&self, service: &PublishedService) -> Option<Port> {
        let Some(target) = &service.target else {
            let is_embedded = self.is_on_stack && !service.proxies_loopback;
            let runs_here = service.guest().is_none() && !is_embedded;
            return runs_here.then_some((service.protocol, service.port));
        };
        let is_loopback = match target.host() {
            Host::Address(address) => address.is_loopback(),
            Host::Name(name) => name == "localhost",
        };
        let is_local = is_loopback || self.local_targets.contains_key(&target.to_string());
        is_local.then_some((service.protocol, target.port()))
    }

    /// Where the server of a service listens. `None` if the service does not follow its server.
    pub(crate) fn of(&self, service: &PublishedService) -> Option<Listener> {
        let listener = self.at_port_of(service);
        let is_unreachable = matches!(listener, Listener::Loopback(_) | Listener::Left(_))
            && !service.proxies_loopback;
        follows_server(service).then_some(if is_unreachable {
            Listener::Absent
        } else {
            listener
        })
    }

    /// The service with the target and the health check that it needs now.
    pub(crate) fn adapt(&self, service: &PublishedService) -> PublishedService {
        let mut adapted = service.clone();
        let listener = self.of(service).unwrap_or(Listener::Absent);
        if self.always_proxies(service) {
            return self.adapt_to_proxy(adapted, listener);
        }
        if let Listener::Loopback(ip) | Listener::Left(ip) = listener {
            adapted.target = SocketAddr::new(ip, service.port).to_string().parse().ok();
        }
        if service.health == HealthCheck::Listening {
            adapted.health = match listener {
                Listener::Loopback(_) | Listener::Ipv4Only | Listener::Mesh => HealthCheck::None,
                // A firewall rule may forward the port to a container, which needs no socket here.
                Listener::Absent if service.protocol == Protocol::Tcp => HealthCheck::Tcp,
                Listener::Absent | Listener::Left(_) | Listener::Released => HealthCheck::Listening,
            };
        }
        adapted
    }

    /// Whether members reach the server of a service through the proxy, wherever it listens.
    pub(crate) fn always_proxies(&self, service: &PublishedService) -> bool {
        follows_server(service)
            && service.proxies_loopback
            && (self.is_on_stack || service.sends_proxy_header)
    }

    /// Whether the listeners are known. Otherwise, they all seem absent.
    pub(crate) fn can_list(&self) -> bool {
        self.can_list
    }

    /// With a TUN device, the proxy stays open without a server, so that no client reaches a new
    /// one without a header.
    fn adapt_to_proxy(
        &self,
        mut service: PublishedService,
        listener: Listener,
    ) -> PublishedService {
        if self.is_on_stack
            && self.can_list
            && matches!(listener, Listener::Absent | Listener::Released)
        {
            // A server at this port belongs to another user.
            return service;
        }

        let host = match listener {
            // `localhost` prefers 127.0.0.1, where another user could listen.
            Listener::Loopback(IpAddr::V6(_)) | Listener::Left(IpAddr::V6(_)) => "[::1]",
            Listener::Loopback(_)
            | Listener::Left(_)
            | Listener::Absent
            | Listener::Released
            | Listener::Ipv4Only
            | Listener::Mesh => "localhost",
        };
        service.target = format!("{host}:{}", service.port).parse().ok();

        if service.health == HealthCheck::Listening {
            let is_listed = matches!(
                listener,
                Listener::Loopback(_) | Listener::Ipv4Only | Listener::Mesh
            );
            service.health = match service.protocol {
                Protocol::Tcp if !(is_listed || (self.is_on_stack && self.can_list)) => {
                    HealthCheck::Tcp
                }
                Protocol::Tcp | Protocol::Udp if !is_listed && self.can_list => {
                    HealthCheck::Listening
                }
                Protocol::Tcp | Protocol::Udp => HealthCheck::None,
            };
        }
        service
    }

    fn at_port_of(&self, service: &PublishedService) -> Listener {
        self.found
            .get(&(service.protocol, service.port))
            .copied()
            .unwrap_or(Listener::Absent)
    }

    fn list(&mut self, protocol: Protocol) -> Vec<ServerSocket> {
        let listed = listeners::bound(protocol);
        let could_list = std::mem::replace(&mut self.can_list, listed.is_ok());
        listed.unwrap_or_else(|error| {
            if could_list && !self.is_on_stack {
                tracing::warn!(
                    %error,
                    "the kernel does not list its sockets: publish servers on 127.0.0.1 with \
                     --to, and UDP with --health none"
                );
            }
            vec![]
        })
    }
}

fn follows_server(service: &PublishedService) -> bool {
    let runs_here = service.target.is_none() && service.guest().is_none();
    runs_here && (service.proxies_loopback || service.health == HealthCheck::Listening)
}

/// Whether a UDP socket can get datagrams that are meant for `server`, because their addresses
/// overlap. Only a server with `SO_REUSEADDR` lets another user bind such a socket.
fn intercepts(intruder: &ServerSocket, server: &ServerSocket, mesh: &[IpAddr]) -> bool {
    let overlaps = intruder.covers(server.address.ip()) || server.covers(intruder.address.ip());
    // Members send to both mesh addresses of a server at `::`, even if it has only IPv6.
    let is_advertised = server.address.ip() == Ipv6Addr::UNSPECIFIED
        && mesh.iter().any(|own| intruder.covers(*own));
    overlaps || is_advertised
}

/// The listener of a port that has sockets at the addresses `bound`.
fn classify(bound: &[IpAddr], mesh: &[IpAddr]) -> Listener {
    let reachable = || {
        bound
            .iter()
            .filter(|ip| ip.is_unspecified() || mesh.contains(ip))
    };
    if reachable().any(IpAddr::is_ipv6) {
        return Listener::Mesh;
    }
    if reachable().next().is_some() {
        return Listener::Ipv4Only;
    }
    let loopback = [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
    ];
    loopback
        .into_iter()
        .find(|ip| bound.contains(ip))
        .map_or(Listener::Absent, Listener::Loopback)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::tests::published;

    #[tokio::test]
    async fn on_the_stack_a_service_is_checked_by_connecting_if_the_system_lists_no_sockets() {
        let listeners = Listeners {
            can_list: false,
            ..Listeners::new(true, Owners::default())
        };
        let tcp = PublishedService {
            proxies_loopback: true,
            ..published("web", 80, "listening")
        };
        let udp = PublishedService {
            protocol: Protocol::Udp,
            ..tcp.clone()
        };
        let adapted = listeners.adapt(&tcp);
        assert_eq!(
            (adapted.health, adapted.target),
            (HealthCheck::Tcp, "localhost:80".parse().ok())
        );
        assert_eq!(listeners.adapt(&udp).health, HealthCheck::None);
        let in_program = published("chat", 80, "none");
        assert_eq!(
            listeners.adapt(&in_program).target,
            None,
            "localhost must stay closed"
        );
    }

    #[test]
    fn only_a_socket_that_can_get_the_datagrams_of_a_server_is_an_intruder() {
        // `*` stands for all addresses of both families.
        let socket = |ip: &str| ServerSocket {
            address: SocketAddr::new(ip.replace('*', "::").parse().unwrap(), 3000),
            uid: 0,
            is_restricted: false,
            is_dual_stack: ip == "*",
        };
        let mesh = ["10.7.0.1", "fd12::1"].map(|ip| ip.parse().unwrap());
        for (server, intruders, harmless) in [
            ("0.0.0.0", "* 0.0.0.0 10.7.0.1 127.0.0.1", ":: fd12::1"),
            ("127.0.0.1", "* 127.0.0.1", ":: ::1 10.7.0.1"),
            ("*", ":: 0.0.0.0 127.0.0.1 fd12::1", ""),
            ("::", "* 0.0.0.0 10.7.0.1 ::1", "127.0.0.1"),
        ] {
            let is_intruder = |ip| intercepts(&socket(ip), &socket(server), &mesh);
            assert!(intruders.split_whitespace().all(is_intruder), "{server}");
            assert!(!harmless.split_whitespace().any(is_intruder), "{server}");
        }
    }

    #[test]
    fn a_server_is_proxied_only_if_members_cannot_reach_it() {
        let parse = |text: &str| {
            text.split_whitespace()
                .map(|ip| ip.parse().unwrap())
                .collect::<Vec<IpAddr>>()
        };
        let mesh = parse("10.7.0.1 fd12::1");
        for (bound, expected) in [
            ("", Listener::Absent),
            ("192.168.1.2 127.0.0.53", Listener::Absent),
            (
                "::1 127.0.0.1 192.168.1.2",
                Listener::Loopback(Ipv4Addr::LOCALHOST.into()),
            ),
            ("::1", Listener::Loopback(Ipv6Addr::LOCALHOST.into())),
            ("0.0.0.0 ::1", Listener::Ipv4Only),
            ("127.0.0.1 10.7.0.1", Listener::Ipv4Only),
            ("::", Listener::Mesh),
            ("0.0.0.0 fd12::1", Listener::Mesh),
        ] {
            assert_eq!(classify(&parse(bound), &mesh), expected, "{bound}");
        }
    }
}
