//! Follows where the servers of published services listen, and adapts their proxies and health
//! checks to that.
//!
//! The kernel's list of sockets shows this without a connection, which a server would log, and it
//! also works for UDP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use overlay::{HealthCheck, PublishedService};
use platform::listeners::{self, ServerSocket};
use tokio::time::{Interval, MissedTickBehavior, interval};
use wire::service::Protocol;

use super::limits::SCAN_INTERVAL;
use crate::proxy::ServiceProxy;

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
    found: BTreeMap<(Protocol, u16), Listener>,
    /// The user of the first server at each port.
    owners: BTreeMap<(Protocol, u16), u32>,
    ticks: Interval,
    /// Whether the node is on its own stack, so that members reach no server without the proxy.
    is_on_stack: bool,
    /// Whether the system has listed its sockets at the last attempt.
    can_list: bool,
}

impl Listeners {
    /// Must run on a tokio runtime.
    pub(crate) fn new(is_on_stack: bool) -> Self {
        let mut ticks = interval(SCAN_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            found: BTreeMap::new(),
            owners: BTreeMap::new(),
            ticks,
            is_on_stack,
            can_list: true,
        }
    }

    /// Selects the ports to follow. Call [`Listeners::scan`] next.
    pub(crate) fn keep<'a>(&mut self, services: impl Iterator<Item = &'a PublishedService>) {
        let followed = services.filter(|ours| follows_server(ours));
        self.found = followed
            .map(|ours| ((ours.protocol, ours.port), self.at_port_of(ours)))
            .collect();
        self.owners.retain(|port, _| self.found.contains_key(port));
    }

    /// Waits until the next scan is due. Cancel-safe.
    pub(crate) async fn due(&mut self) {
        if self.found.is_empty() {
            std::future::pending::<()>().await;
        }
        self.ticks.tick().await;
    }

    /// Reads the sockets of this machine, whose mesh addresses are `own`. Returns whether a
    /// listener has changed.
    pub(crate) fn scan(&mut self, own: &[IpAddr], proxy: &ServiceProxy) -> bool {
        let before = self.found.clone();
        let protocols: BTreeSet<_> = before.keys().map(|(protocol, _)| *protocol).collect();
        for protocol in protocols {
            let mut sockets = self.list(protocol);
            sockets.retain(|socket| !proxy.occupies(protocol, socket.address));

            for ((_, port), listener) in self.found.range_mut((protocol, 0)..=(protocol, u16::MAX))
            {
                let at_port: Vec<ServerSocket> = sockets
                    .iter()
                    .filter(|it| it.address.port() == *port)
                    .copied()
                    .collect();

                let first = at_port
                    .iter()
                    .min_by_key(|socket| !socket.address.ip().is_loopback());
                let owner =
                    first.map(|socket| *self.owners.entry((protocol, *port)).or_insert(socket.uid));
                let bound = match owner {
                    Some(owner) if self.is_on_stack => trusted_addresses(&at_port, owner),
                    Some(owner) => bound_addresses(&at_port, owner),
                    None => vec![],
                };

                let is_taken = bound.len() < at_port.len();
                let found = match (*listener, classify(&bound, own)) {
                    (Listener::Left(_), Listener::Absent)
                        if is_taken || !proxy.has_clients(protocol, *port) =>
                    {
                        Listener::Released
                    }
                    (Listener::Ipv4Only | Listener::Mesh, Listener::Absent) if self.is_on_stack => {
                        Listener::Left(Ipv4Addr::LOCALHOST.into())
                    }
                    (Listener::Loopback(ip) | Listener::Left(ip), Listener::Absent) => {
                        Listener::Left(ip)
                    }
                    // The server has left 127.0.0.1 to another user.
                    (_, Listener::Mesh) if self.is_on_stack && is_taken => {
                        Listener::Loopback(Ipv6Addr::LOCALHOST.into())
                    }
                    (_, found) => found,
                };

                if std::mem::replace(listener, found) != found {
                    tracing::debug!(port, ?found, "the listener of a published port has changed");
                }
            }
        }
        self.found != before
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
        let listed = listeners::list(protocol);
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

/// The addresses of the sockets at one port. A server leaves its port free at other addresses, so
/// only the user `owner` and root count while the owner listens. Otherwise any local user could
/// take over its clients.
fn bound_addresses(sockets: &[ServerSocket], owner: u32) -> Vec<IpAddr> {
    let is_listening = sockets.iter().any(|socket| socket.uid == owner);
    let counts = |socket: &&ServerSocket| !is_listening || [owner, 0].contains(&socket.uid);
    sockets
        .iter()
        .filter(counts)
        .map(|socket| socket.address.ip())
        .collect()
}

/// Like [`bound_addresses`], for a node in userspace, whose machine is often shared: other users
/// never count.
fn trusted_addresses(sockets: &[ServerSocket], owner: u32) -> Vec<IpAddr> {
    let trusted = [owner, 0, platform::process::effective_uid()];
    sockets
        .iter()
        .filter(|socket| trusted.contains(&socket.uid))
        .map(|socket| socket.address.ip())
        .collect()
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

    #[test]
    fn only_its_own_user_and_root_can_take_over_from_a_server_on_loopback() {
        let socket = |address: &str, uid| ServerSocket {
            address: address.parse().unwrap(),
            uid,
        };
        for address in ["0.0.0.0:3000", "127.0.0.1:3000"] {
            for (uid, expected) in [(1000, 2), (0, 2), (1001, 1)] {
                let sockets = [socket(address, uid), socket("[::1]:3000", 1000)];
                assert_eq!(
                    bound_addresses(&sockets, 1000).len(),
                    expected,
                    "{address} of {uid}"
                );
                assert_eq!(bound_addresses(&sockets[..1], 1000).len(), 1);
            }
        }
    }

    #[tokio::test]
    async fn on_the_stack_a_service_is_checked_by_connecting_if_the_system_lists_no_sockets() {
        let listeners = Listeners {
            can_list: false,
            ..Listeners::new(true)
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
    fn a_server_that_restarts_gets_its_clients_back_from_another_user() {
        let thief = ServerSocket {
            address: "[::1]:3000".parse().unwrap(),
            uid: 1001,
        };
        let server = ServerSocket {
            address: "0.0.0.0:3000".parse().unwrap(),
            uid: 1000,
        };
        assert_eq!(
            bound_addresses(&[thief, server], server.uid),
            [server.address.ip()]
        );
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
