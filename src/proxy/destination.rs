//! Where the clients of one service or of the gateway go, and the limits and counters that they
//! share.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use node::Target;
use platform::sync::lock;
use tokio::io::AsyncWriteExt;
use wire::service::Protocol;

use super::callers::Entry;
use super::connection_limit::{ConnectionLimit, Permit};
use super::gateway::ServedRoutes;
use super::internet::Internet;
use super::socket::{Flow, ResetOnDrop};
use super::{Common, Counters, DialError, header};
use crate::net::Datagrams;

/// Where the proxy sends a client.
#[derive(Debug, Clone)]
pub(super) enum Destination {
    /// To the server of a service.
    Server {
        target: Target,
        /// The published port if the server expects a PROXY header. A redirected socket has another
        /// one.
        header_port: Option<u16>,
    },
    /// To the address that the client has dialled, if one of these routes permits it.
    Routed(Arc<ServedRoutes>),
    /// The same, if the address is on the internet.
    Internet(Arc<Internet>),
}

/// State that the connections or UDP clients of one destination share.
#[derive(Debug)]
pub(super) struct Upstream {
    pub(super) protocol: Protocol,
    destination: Destination,
    /// Whether requests through HTTPS get identity headers.
    pub(super) names_callers: AtomicBool,
    pub(super) permits: ConnectionLimit,
    pub(super) counters: Mutex<Counters>,
    pub(super) common: Arc<Common>,
}

impl Upstream {
    pub(super) fn new(protocol: Protocol, destination: Destination, common: Arc<Common>) -> Self {
        let permits = ConnectionLimit::of_service(match protocol {
            Protocol::Tcp => &common.limits.connections,
            Protocol::Udp => &common.limits.associations,
        });
        Self {
            protocol,
            destination,
            names_callers: AtomicBool::new(false),
            permits,
            counters: Mutex::default(),
            common,
        }
    }

    /// A permit for a connection or UDP client, unless the service, the source or the node is at
    /// its limit.
    pub(super) fn permit(&self, source: IpAddr) -> Option<Permit> {
        match self.protocol {
            Protocol::Tcp => self.permits.take_within(&self.common.connections, source),
            Protocol::Udp => self.permits.take_within(&self.common.associations, source),
        }
    }

    /// Updates the counters of this service and those of the node.
    pub(super) fn count(&self, update: fn(&mut Counters)) {
        update(&mut lock(&self.counters));
        update(&mut lock(&self.common.counters));
    }

    /// Opens a connection for a client. `whois` names the client while the entry exists.
    pub(super) async fn connect(&self, client: Flow) -> Result<(ResetOnDrop, Entry), DialError> {
        // The server may accept the connection and call `whois` before we learn our own address.
        let entry = self.common.callers.reserve();
        let connection = match &self.destination {
            Destination::Server { target, .. } => self.common.dialer.connect(target).await?,
            Destination::Routed(routes) => routes.connect(client.destination).await?,
            Destination::Internet(internet) => internet.connect(client.destination).await?,
        };

        let entry = entry.fill(
            Protocol::Tcp,
            connection.local_addr()?,
            connection.peer_addr()?,
            client.source.ip(),
        );

        let mut server = ResetOnDrop::new(connection);
        if let Destination::Server {
            header_port: Some(port),
            ..
        } = self.destination
        {
            // The header names the published port, not that of a redirected socket.
            let destination = SocketAddr::new(client.destination.ip(), port);
            server
                .connection()
                .write_all(&header::for_client(Flow {
                    destination,
                    ..client
                }))
                .await?;
        }
        Ok((server, entry))
    }

    /// Whether a client that has a UDP socket may send another datagram.
    pub(super) fn still_permits(&self, client: Flow) -> bool {
        match &self.destination {
            Destination::Server { target, .. } => !self.common.dialer.is_taken(target),
            Destination::Routed(_) => true,
            Destination::Internet(internet) => internet.still_permits(client.destination.ip()),
        }
    }

    /// Opens a UDP socket for a client. `whois` names the client while the entry exists.
    pub(super) async fn associate(
        &self,
        client: Flow,
    ) -> Result<(Datagrams, Option<Entry>), DialError> {
        let datagrams = match &self.destination {
            Destination::Server { target, .. } => self.common.dialer.associate(target).await?,
            Destination::Routed(routes) => routes.associate(client.destination).await?,
            Destination::Internet(internet) => internet.associate(client.destination).await?,
        };
        // A server in the mesh asks its own node.
        let Datagrams::System(socket, _) = &datagrams else {
            return Ok((datagrams, None));
        };
        let entry = self.common.callers.reserve();
        let entry = entry.fill(
            Protocol::Udp,
            socket.local_addr()?,
            socket.peer_addr()?,
            client.source.ip(),
        );
        Ok((datagrams, Some(entry)))
    }
}
