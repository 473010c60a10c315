//! One UDP socket for QUIC, the DHT and our messages, so that all of them use the same mapping of
//! the NAT.
//!
//! quinn reads the socket, and [`Socket::demultiplex`] takes out the datagrams that are not QUIC.
//! Aliases from the discard prefix 100::/64 hide paths from quinn: one for each relayed path, one
//! for each path on one of the `spares`, and [`OWNER`].

mod endpoint;
mod spares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use nat::SocketId;
use socket2::{Domain, SockRef, Type};
use tokio::net::UdpSocket;
use tokio::sync::{broadcast, mpsc};

use crate::limits::{QUEUE_MAX, RELAYED_MAX, SOCKET_BUFFER_BYTES};
use crate::message::{Kind, Message, RendezvousId, to_ipv6};
use crate::traversal::{Action, Route};
use spares::Spares;

const ALIASES: u128 = 0x100 << 112;
/// The port of the aliases of relayed paths.
const RELAYED_PORT: u16 = 1;
/// A visitor's alias for its current path. A QUIC client cannot follow a server to another address
/// by itself.
pub(crate) const OWNER: SocketAddr = SocketAddr::new(IpAddr::V6(Ipv6Addr::from_bits(ALIASES)), 2);

#[derive(Debug)]
pub(crate) struct Socket {
    udp: UdpSocket,
    pub(crate) local: SocketAddr,
    /// quinn requires `Sync`; only one thread takes this lock.
    paths: Mutex<Paths>,
    hasher: RandomState,
    messages: broadcast::Sender<(SocketAddr, Message, Bytes)>,
    krpc: mpsc::Sender<(SocketAddrV4, Vec<u8>)>,
}

#[derive(Debug, Default)]
struct Paths {
    /// The gateway and the `Forward` header of each alias.
    relayed: BTreeMap<SocketAddr, (SocketAddr, Message)>,
    /// The gateways that may deliver datagrams of new visitors.
    gateways: Vec<SocketAddr>,
    owner: Option<SocketAddr>,
    spares: Spares,
    /// It alternates, so that a flood at one socket does not starve the others.
    reads_spares_first: bool,
}

/// The received messages.
pub(crate) struct Messages(broadcast::Receiver<(SocketAddr, Message, Bytes)>);

impl Messages {
    /// The source, header and payload of the next message.
    pub(crate) async fn next(&mut self) -> (SocketAddr, Message, Bytes) {
        loop {
            match self.0.recv().await {
                Ok(received) => return received,
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
            }
        }
    }
}

impl Socket {
    /// Binds a port for both IP versions, or for IPv4 on a machine without IPv6.
    pub(crate) fn bind(port: u16, krpc: mpsc::Sender<(SocketAddrV4, Vec<u8>)>) -> io::Result<Self> {
        let (socket, any) = match unbound(Domain::IPV6) {
            Ok(socket) => socket
                .set_only_v6(false)
                .map(|()| (socket, Ipv6Addr::UNSPECIFIED.into()))?,
            Err(_) => (unbound(Domain::IPV4)?, Ipv4Addr::UNSPECIFIED.into()),
        };
        socket.bind(&SocketAddr::new(any, port).into())?;
        let udp = UdpSocket::from_std(socket.into())?;
        let messages = broadcast::Sender::new(QUEUE_MAX);
        let local = udp.local_addr()?;
        Ok(Self {
            udp,
            local,
            paths: Mutex::default(),
            hasher: RandomState::new(),
            messages,
            krpc,
        })
    }

    pub(crate) fn messages(&self) -> Messages {
        Messages(self.messages.subscribe())
    }

    /// Carries out a task of the finder or the responder.
    pub(crate) fn perform(&self, action: Action) {
        match action {
            Action::Send {
                route: Route::Direct { socket, address },
                datagram,
                ttl: Some(ttl),
            } => {
                self.send_opener(socket, address, &datagram, ttl);
            }
            Action::Send {
                route, datagram, ..
            } => self.send(self.path(route), &datagram),
            Action::Broadcast { port, datagram } => self.broadcast(port, &datagram),
            Action::Relay { gateway, cookie } => self.add_relayed(gateway, cookie),
            Action::Open { first, count } => self.paths().spares.open(first, count),
            Action::Close { first, count } => self.paths().spares.close(first, count),
        }
    }

    /// The address or alias of a route.
    pub(crate) fn path(&self, route: Route) -> SocketAddr {
        match route {
            Route::Direct {
                socket,
                address: SocketAddr::V4(address),
            } if socket != SocketId::MAIN => spares::alias(socket, address),
            Route::Direct { address, .. } => address,
            Route::Relayed {
                gateway,
                id,
                visitor,
            } => self.alias(gateway, id, visitor),
        }
    }

    /// The route of an address or alias; `None` for a relayed path that was evicted.
    pub(crate) fn route(&self, path: SocketAddr) -> Option<Route> {
        if let Some(&(gateway, header)) = self.paths().relayed.get(&path) {
            return Some(Route::Relayed {
                gateway,
                id: header.id,
                visitor: header.address,
            });
        }
        let spare =
            spares::resolve(path).map(|(socket, address)| Route::Direct { socket, address });
        if is_alias(path) {
            spare
        } else {
            Some(Route::main(canonical(path)))
        }
    }

    /// Sends a datagram to an address or alias. A failure counts as packet loss, which all
    /// protocols here recover from.
    pub(crate) fn send(&self, to: SocketAddr, datagram: &[u8]) {
        let paths = self.paths();
        let socket = SockRef::from(&self.udp);
        let to = paths.owner.filter(|_| to == OWNER).unwrap_or(canonical(to));
        // Linux accepts IPv4 addresses on a dual-stack socket.
        let _lost = match paths.relayed.get(&to) {
            Some(&(gateway, header)) => socket.send_to(&header.encode(datagram), &gateway.into()),
            None if is_alias(to) => {
                let Some((id, address)) = spares::resolve(to) else {
                    return;
                };
                let Some(spare) = paths.spares.get(id) else {
                    return;
                };
                SockRef::from(spare).send_to(datagram, &address.into())
            }
            None => socket.send_to(datagram, &to.into()),
        };
    }

    /// Sends a datagram that opens our NAT and expires before it reaches the other NAT. A NAT that
    /// receives a datagram too early may move its host to another port (docs/internals/paths.md).
    fn send_opener(&self, id: SocketId, to: SocketAddr, datagram: &[u8], ttl: u8) {
        let paths = self.paths();
        let socket = if id == SocketId::MAIN {
            Some(&self.udp)
        } else {
            paths.spares.get(id)
        };
        let Some(socket) = socket.map(SockRef::from) else {
            return;
        };
        // A dual-stack socket has one limit for each IP version.
        let usual = if to.is_ipv4() {
            socket.ttl_v4()
        } else {
            socket.unicast_hops_v6()
        };
        let set = |hops| {
            if to.is_ipv4() {
                socket.set_ttl_v4(hops)
            } else {
                socket.set_unicast_hops_v6(hops)
            }
        };
        if let Ok(usual) = usual
            && set(ttl.into()).is_ok()
        {
            let _lost = socket.send_to(datagram, &to.into());
            let _was_valid = set(usual);
        }
    }

    /// Broadcasts a datagram to a port in the LAN. Datagrams to untrusted addresses never get the
    /// broadcast permission.
    fn broadcast(&self, port: u16, datagram: &[u8]) {
        if self.udp.set_broadcast(true).is_ok() {
            self.send((Ipv4Addr::BROADCAST, port).into(), datagram);
            let _was_valid = self.udp.set_broadcast(false);
        }
    }

    /// Makes [`OWNER`] the alias of this path, and the source of all QUIC datagrams.
    pub(crate) fn steer(&self, path: SocketAddr) {
        self.paths().owner = Some(path);
    }

    pub(crate) fn accept_visitors_from(&self, gateways: Vec<SocketAddr>) {
        self.paths().gateways = gateways;
    }

    /// Stores the relayed path with the cookie and the visitor's address in `header`.
    fn add_relayed(&self, gateway: SocketAddr, header: Message) {
        let alias = self.alias(gateway, header.id, header.address);
        let relayed = &mut self.paths().relayed;
        if relayed.len() >= RELAYED_MAX && !relayed.contains_key(&alias) {
            relayed.pop_first();
        }
        relayed.insert(
            alias,
            (
                gateway,
                Message {
                    kind: Kind::Forward,
                    nonce: 0,
                    ..header
                },
            ),
        );
    }

    /// The address of the visitor on a path. For a relayed path, the gateway has reported it.
    pub(crate) fn visitor(&self, path: SocketAddr) -> SocketAddr {
        match self.route(path) {
            Some(
                Route::Direct { address, .. }
                | Route::Relayed {
                    visitor: address, ..
                },
            ) => address,
            None => path,
        }
    }

    /// The gateway of a relayed path.
    pub(crate) fn gateway(&self, path: SocketAddr) -> Option<SocketAddr> {
        self.paths().relayed.get(&path).map(|&(gateway, _)| gateway)
    }

    fn alias(&self, gateway: SocketAddr, id: RendezvousId, visitor: SocketAddr) -> SocketAddr {
        let hash = self.hasher.hash_one((gateway, id, visitor));
        (
            Ipv6Addr::from_bits(ALIASES | u128::from(hash)),
            RELAYED_PORT,
        )
            .into()
    }

    fn paths(&self) -> MutexGuard<'_, Paths> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unbound(domain: Domain) -> io::Result<socket2::Socket> {
    let socket = socket2::Socket::new(domain, Type::DGRAM.nonblocking(), None)?;
    socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    Ok(socket)
}

pub(crate) fn is_relayed(path: SocketAddr) -> bool {
    is_alias(path) && path.port() == RELAYED_PORT
}

pub(crate) fn is_alias(address: SocketAddr) -> bool {
    to_ipv6(address.ip()).to_bits() >> 64 == ALIASES >> 64
}

fn canonical(address: SocketAddr) -> SocketAddr {
    (address.ip().to_canonical(), address.port()).into()
}
