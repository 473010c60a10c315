//! One UDP socket for QUIC, the DHT and our messages, so that all of them use the same mapping of the NAT.
//!
//! quinn reads the socket, and [`Socket::demultiplex`] takes out the datagrams that are not QUIC. Two kinds of aliases from
//! the discard prefix 100::/64 hide paths from quinn: one for each relayed path, and [`OWNER`].

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quinn::udp::{RecvMeta, Transmit};
use socket2::{Domain, SockRef, Type};
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;
use tokio::sync::{broadcast, mpsc};

use crate::limits::{OPENER_TTL, QUEUE_MAX, RELAYED_MAX, SOCKET_BUFFER_BYTES};
use crate::message::{Kind, Message, to_ipv6};

const ALIASES: u128 = 0x100 << 112;
/// A visitor's alias for its current path. A QUIC client cannot follow a server to another address by itself.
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
        let open = |domain| socket2::Socket::new(domain, Type::DGRAM.nonblocking(), None);
        let (socket, any) = match open(Domain::IPV6) {
            Ok(socket) => socket.set_only_v6(false).map(|()| (socket, Ipv6Addr::UNSPECIFIED.into()))?,
            Err(_) => (open(Domain::IPV4)?, Ipv4Addr::UNSPECIFIED.into()),
        };
        socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
        socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
        socket.bind(&SocketAddr::new(any, port).into())?;
        let udp = UdpSocket::from_std(socket.into())?;
        let messages = broadcast::Sender::new(QUEUE_MAX);
        let local = udp.local_addr()?;
        Ok(Self { udp, local, paths: Mutex::default(), hasher: RandomState::new(), messages, krpc })
    }

    pub(crate) fn messages(&self) -> Messages {
        Messages(self.messages.subscribe())
    }

    /// Sends a datagram to an address or alias. A failure counts as packet loss, which all protocols here
    /// recover from.
    pub(crate) fn send(&self, to: SocketAddr, datagram: &[u8]) {
        let paths = self.paths();
        let socket = SockRef::from(&self.udp);
        let to = paths.owner.filter(|_| to == OWNER).unwrap_or(canonical(to));
        // Linux accepts IPv4 addresses on a dual-stack socket.
        let _lost = match paths.relayed.get(&to) {
            Some(&(gateway, header)) => socket.send_to(&header.encode(datagram), &gateway.into()),
            None if is_alias(to) => return,
            None => socket.send_to(datagram, &to.into()),
        };
    }

    /// Sends a datagram that opens our NAT and expires before it reaches the other NAT. A NAT that receives a
    /// datagram too early may move its host to another port (docs/internals/paths.md).
    pub(crate) fn send_opener(&self, to: SocketAddr, datagram: &[u8]) {
        if let Ok(usual) = self.udp.ttl()
            && self.udp.set_ttl(OPENER_TTL).is_ok()
        {
            self.send(to, datagram);
            let _was_valid = self.udp.set_ttl(usual);
        }
    }

    /// Broadcasts a datagram to a port in the LAN. Datagrams to untrusted addresses never get the broadcast
    /// permission.
    pub(crate) fn broadcast(&self, port: u16, datagram: &[u8]) {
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

    /// Stores the relayed path with the cookie and the visitor's address in `header`. Returns its alias.
    pub(crate) fn add_relayed(&self, gateway: SocketAddr, header: Message) -> SocketAddr {
        let alias = self.alias(gateway, &header);
        let relayed = &mut self.paths().relayed;
        if relayed.len() >= RELAYED_MAX && !relayed.contains_key(&alias) {
            relayed.pop_first();
        }
        relayed.insert(alias, (gateway, Message { kind: Kind::Forward, nonce: 0, ..header }));
        alias
    }

    /// The address of the visitor on a path. For a relayed path, the gateway has reported it.
    pub(crate) fn visitor(&self, path: SocketAddr) -> SocketAddr {
        self.paths().relayed.get(&path).map_or(canonical(path), |(_, header)| header.address)
    }

    /// The gateway of a relayed path.
    pub(crate) fn gateway(&self, path: SocketAddr) -> Option<SocketAddr> {
        self.paths().relayed.get(&path).map(|&(gateway, _)| gateway)
    }

    /// Returns the source and the QUIC part of a datagram, or queues the datagram for another task.
    fn demultiplex<'d>(
        &self,
        mut from: SocketAddr,
        mut datagram: &'d [u8],
    ) -> Option<(SocketAddr, &'d [u8])> {
        if let Some((header @ Message { kind: Kind::Deliver, .. }, payload)) = Message::decode(datagram) {
            if self.paths().gateways.contains(&from) {
                self.add_relayed(from, header);
            }
            from = self.alias(from, &header);
            datagram = payload;
            self.paths().relayed.get(&from)?;
        }
        if let Some((message, payload)) = Message::decode(datagram) {
            let _no_reader = self.messages.send((from, message, Bytes::copy_from_slice(payload)));
            return None;
        }
        if let (SocketAddr::V4(from), true) = (from, share_dht::is_krpc(datagram)) {
            self.krpc.try_reserve().ok()?.send((from, datagram.to_vec()));
            return None;
        }
        Some((if self.paths().owner.is_some() { OWNER } else { from }, datagram))
    }

    fn alias(&self, gateway: SocketAddr, header: &Message) -> SocketAddr {
        let hash = self.hasher.hash_one((gateway, header.id, header.address));
        (Ipv6Addr::from_bits(ALIASES | u128::from(hash)), 1).into()
    }

    fn paths(&self) -> MutexGuard<'_, Paths> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl quinn::AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn quinn::UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.send(transmit.destination, transmit.contents);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(&mut buffers[0]);
        let from = canonical(ready!(self.udp.poll_recv_from(context, &mut buffer))?);
        let quic_part = if is_alias(from) { None } else { self.demultiplex(from, buffer.filled()) };
        // quinn skips an empty datagram but counts it as work, so a flood cannot starve other tasks.
        let (from, len) = quic_part.map_or((from, 0), |(from, quic)| (from, quic.len()));
        let start = buffer.filled().len() - len;
        buffer.filled_mut().copy_within(start.., 0);
        let addr = (to_ipv6(from.ip()), from.port()).into();
        metas[0] = RecvMeta { addr, len, stride: len, ecn: None, dst_ip: None };
        Poll::Ready(Ok(1))
    }

    /// The address is always IPv6, because quinn would otherwise reject the aliases.
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((Ipv6Addr::UNSPECIFIED, self.local.port()).into())
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl quinn::UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

pub(crate) fn is_alias(address: SocketAddr) -> bool {
    to_ipv6(address.ip()).to_bits() >> 64 == ALIASES >> 64
}

fn canonical(address: SocketAddr) -> SocketAddr {
    (address.ip().to_canonical(), address.port()).into()
}
