//! Remembers the client behind each socket that the proxy has opened, because a server sees only
//! that socket.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use tokio::sync::watch;
use wire::service::Protocol;

use super::limits::REGISTRATION_TIMEOUT;
use super::socket::Flow;

/// The clients of all proxied connections and UDP associations. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Callers(watch::Sender<Table>);

#[derive(Debug, Default)]
struct Table {
    /// The address of the client, by the flow that the server sees.
    clients: BTreeMap<(Flow, Protocol), IpAddr>,
    /// The number of sockets that are still connecting. A server may accept one before we learn its
    /// address.
    connecting: usize,
}

/// A socket's place in [`Callers`]. It must not outlive the socket, whose address another program
/// could get.
#[derive(Debug)]
pub(super) struct Entry {
    callers: Callers,
    /// `None` while the socket is connecting.
    key: Option<(Flow, Protocol)>,
}

impl Callers {
    /// The clients whose traffic reaches a server from `source`. There may be several unless
    /// `server` and `protocol` are given, because the system uses one source port for different
    /// destinations.
    pub async fn find(
        &self,
        source: SocketAddr,
        server: Option<SocketAddr>,
        protocol: Option<Protocol>,
    ) -> BTreeSet<IpAddr> {
        let source = canonical(source);
        let server = server.map(canonical);
        let is_wanted = |(flow, used): &(Flow, Protocol)| {
            flow.source == source
                && server.is_none_or(|server| server == flow.destination)
                && protocol.is_none_or(|protocol| protocol == *used)
        };
        let mut table = self.0.subscribe();
        let is_settled =
            table.wait_for(|table| table.connecting == 0 || table.clients.keys().any(is_wanted));
        drop(tokio::time::timeout(REGISTRATION_TIMEOUT, is_settled).await);
        let table = self.0.borrow();
        table
            .clients
            .iter()
            .filter(|(key, _)| is_wanted(key))
            .map(|(_, client)| *client)
            .collect()
    }

    /// Whether another program also sends from `source`. A server that omits its address or its
    /// protocol may then be asking about that program.
    #[must_use]
    pub fn is_shared(
        &self,
        source: SocketAddr,
        server: Option<SocketAddr>,
        protocol: Option<Protocol>,
    ) -> bool {
        if server.is_some() && protocol.is_some() {
            return false;
        }

        let is_foreign = |used: Protocol, to: SocketAddr| {
            let may_be_asked = to.port() == 0 || server.is_none_or(|it| canonical(it) == to);
            may_be_asked && !self.contains(used, source, to)
        };
        let protocols = protocol.map_or(vec![Protocol::Tcp, Protocol::Udp], |only| vec![only]);
        protocols.into_iter().any(|used| {
            let destinations = platform::listeners::destinations(used, canonical(source));
            destinations
                .into_iter()
                .flatten()
                .any(|to| is_foreign(used, to))
        })
    }

    /// Whether a socket of the proxy sends from `source` to `server`. It is known before it sends
    /// its first byte.
    #[must_use]
    pub fn contains(&self, protocol: Protocol, source: SocketAddr, server: SocketAddr) -> bool {
        let flow = Flow {
            source: canonical(source),
            destination: canonical(server),
        };
        self.0.borrow().clients.contains_key(&(flow, protocol))
    }

    /// Announces a socket that is about to connect.
    pub(super) fn reserve(&self) -> Entry {
        self.0.send_modify(|table| table.connecting += 1);
        Entry {
            callers: self.clone(),
            key: None,
        }
    }
}

impl Entry {
    /// Notes that the socket carries the traffic of `client` from `local` to `server`.
    pub(super) fn fill(
        mut self,
        protocol: Protocol,
        local: SocketAddr,
        server: SocketAddr,
        client: IpAddr,
    ) -> Self {
        let key = (
            Flow {
                source: canonical(local),
                destination: canonical(server),
            },
            protocol,
        );
        self.key = Some(key);
        self.callers.0.send_modify(|table| {
            table.connecting -= 1;
            table.clients.insert(key, client);
        });
        self
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.callers.0.send_modify(|table| match &self.key {
            Some(key) => _ = table.clients.remove(key),
            None => table.connecting -= 1,
        });
    }
}

/// A server that listens on both families sees IPv4 addresses mapped to IPv6.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
