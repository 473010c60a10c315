//! Connects to hosts by name, for a node whose machine may know neither the mesh's names nor its
//! routes.
//!
//! | name | resolved by |
//! |---|---|
//! | an IP address, `localhost` | nobody |
//! | `db`, if the mesh has that name; `db.home.internal` | the node's DNS server |
//! | a name with an entry of `hopmesh dns`; any name while an exit is in use | the node's DNS server |
//! | any other | the system's resolver |

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::dns::{Resolver, ShortNames};
use crate::net::{Connection, Network};
use crate::stack::Route;

/// Time to resolve a name. Three silent name servers take 6 s.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time to connect to any address of a host. It includes finding a path to a peer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time until the next address is tried beside a silent one (RFC 8305). The first packet to a peer
/// may wait for a handshake.
const ATTEMPT_DELAY: Duration = Duration::from_secs(1);
/// Addresses that are tried for one connection.
const ADDRESSES_MAX: usize = 16;
/// Stands for the internet when we ask for a route. It is a root DNS server, and gets no packet.
const INTERNET: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 41, 0, 4));

/// Resolves names and opens connections, inside and outside the mesh. It is cheap to clone, and
/// works on any runtime.
#[derive(Debug, Clone)]
pub struct Dialer {
    network: Network,
    resolver: Resolver,
    short_names: ShortNames,
    /// Whether the system's resolver and sockets serve for what is outside the mesh.
    uses_system: bool,
}

impl Dialer {
    pub(crate) fn new(network: Network, resolver: Resolver) -> Self {
        Self {
            network,
            resolver,
            short_names: ShortNames::Always,
            uses_system: true,
        }
    }

    /// A dialer for programs that may mean the local network when they say `router`. It finds short
    /// names in the mesh only if `dns.short_names` is set and the network is private: in an open
    /// one, strangers choose the names.
    #[must_use]
    pub fn for_any_program(self) -> Self {
        Self {
            short_names: ShortNames::AsConfigured,
            ..self
        }
    }

    /// A dialer that finds only the names that the network defines, and connects only through the
    /// stack.
    pub(crate) fn within_mesh(self) -> Self {
        Self {
            uses_system: false,
            ..self
        }
    }

    /// The network through which this dialer connects.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The addresses of a name or an IP address, at least one. The nearest instance of a service
    /// comes first.
    ///
    /// # Errors
    /// `NotFound` if the name has no address, `TimedOut` if the servers that know it do not answer.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let bare = host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'))
            .unwrap_or(host);
        if let Ok(address) = bare.parse::<IpAddr>() {
            return Ok(vec![address.to_canonical()]);
        }

        // RFC 6761: no member or name server may take this name.
        if host.trim_end_matches('.').eq_ignore_ascii_case("localhost") {
            return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        }

        match timeout(RESOLVE_TIMEOUT, self.look_up(host)).await {
            Ok(Some(addresses)) if !addresses.is_empty() => Ok(addresses),
            Ok(Some(_)) => {
                let message = format!(
                    "{host} has no known address: the name is wrong, or its service is down"
                );
                Err(io::Error::new(ErrorKind::NotFound, message))
            }
            Ok(None) | Err(_) => Err(io::Error::new(
                ErrorKind::TimedOut,
                format!("no name server answers for {host}"),
            )),
        }
    }

    /// Returns `None` if the servers fail.
    async fn look_up(&self, host: &str) -> Option<Vec<IpAddr>> {
        if let Some(addresses) = self.resolver.resolve(host, self.short_names).await.ok()? {
            return Some(addresses);
        }
        if !self.uses_system {
            return Some(vec![]);
        }
        // Behind the kill switch, names must not leave either.
        if matches!(&self.network, Network::Stack(stack) if !matches!(stack.route(INTERNET), Route::Outside))
        {
            return None;
        }
        let found = lookup_host((host, 0)).await.into_iter().flatten();
        Some(found.map(|address| address.ip().to_canonical()).collect())
    }

    /// Connects to the first address of `host` that accepts.
    ///
    /// # Errors
    /// Those of [`Dialer::resolve`] and [`Dialer::connect_any`].
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Connection> {
        self.connect_any(&self.resolve(host).await?, port).await
    }

    /// Tries the addresses in order, without waiting long for a silent one.
    ///
    /// # Errors
    /// That of the attempt that failed first, or `TimedOut` after 30 seconds.
    pub async fn connect_any(&self, addresses: &[IpAddr], port: u16) -> io::Result<Connection> {
        let addresses: Vec<_> = addresses
            .iter()
            .map(|ip| SocketAddr::new(*ip, port))
            .collect();
        self.connect_first(&addresses).await
    }

    /// Like [`Dialer::connect_any`], with a port for each address.
    pub(crate) async fn connect_first(&self, addresses: &[SocketAddr]) -> io::Result<Connection> {
        let race = async {
            let mut untried = addresses.iter().take(ADDRESSES_MAX);
            let mut attempts = JoinSet::new();
            let mut failure = None;
            loop {
                // Each failure or delay starts another attempt, and earlier ones continue (RFC
                // 8305). Dropping `attempts` cancels the rest.
                if let Some(&address) = untried.next() {
                    let network = self.network.clone();
                    let uses_system = self.uses_system;
                    attempts.spawn(async move {
                        match &network {
                            Network::Stack(stack) if !uses_system => {
                                stack.connect(address).await.map(Connection::Stack)
                            }
                            Network::Stack(_) | Network::System => network.connect(address).await,
                        }
                    });
                }

                tokio::select! {
                    ended = attempts.join_next() => match ended.transpose()? {
                        Some(Ok(connection)) => return Ok(connection),
                        Some(Err(error)) => failure = failure.or(Some(error)),
                        None => return Err(failure.unwrap_or_else(|| ErrorKind::NotFound.into())),
                    },
                    () = sleep(ATTEMPT_DELAY) => {}
                }
            }
        };

        timeout(CONNECT_TIMEOUT, race).await?
    }
}
