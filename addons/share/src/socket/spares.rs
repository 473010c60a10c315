//! The further sockets that measure a NAT and search for a way through it. They have IPv4 and any
//! port.
//!
//! The alias of a path on a spare socket contains the socket's number and the remote address, so no
//! table is needed.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::task::{Context, Poll};

use nat::SocketId;
use socket2::Domain;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{ALIASES, is_alias, unbound};
use crate::limits::{DATAGRAM_BYTES_MAX, QUEUE_MAX, SPARE_FILE_DIVISOR};
use crate::message::to_ipv6;
use crate::shares::files_max;

/// The port of these aliases.
const ALIAS_PORT: u16 = 3;

/// The alias of a datagram's source, and the datagram.
type Received = (SocketAddr, Vec<u8>);

#[derive(Debug)]
pub(super) struct Spares {
    /// Each socket has a task that reads it.
    sockets: BTreeMap<SocketId, (Arc<UdpSocket>, JoinSet<()>)>,
    sender: mpsc::Sender<Received>,
    receiver: mpsc::Receiver<Received>,
}

impl Default for Spares {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        Self {
            sockets: BTreeMap::new(),
            sender,
            receiver,
        }
    }
}

impl Spares {
    /// Opens as many of these sockets as the limit of files allows. An attempt with fewer sockets
    /// can still succeed.
    pub(super) fn open(&mut self, first: SocketId, count: u16) {
        let room = ((files_max() / SPARE_FILE_DIVISOR) as usize).saturating_sub(self.sockets.len());
        for id in (first.0..first.0.saturating_add(count))
            .map(SocketId)
            .take(room)
        {
            let Ok(socket) = bind().map(Arc::new) else {
                return;
            };
            let mut reader = JoinSet::new();
            reader.spawn(read(id, socket.clone(), self.sender.clone()));
            self.sockets.insert(id, (socket, reader));
        }
    }

    pub(super) fn close(&mut self, first: SocketId, count: u16) {
        self.sockets
            .retain(|id, _| !(first.0..first.0.saturating_add(count)).contains(&id.0));
    }

    pub(super) fn get(&self, id: SocketId) -> Option<&UdpSocket> {
        self.sockets.get(&id).map(|(socket, _)| &**socket)
    }

    pub(super) fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Received> {
        self.receiver
            .poll_recv(context)
            .map(|received| received.expect("the sender is a field of self"))
    }
}

/// The alias of a remote address at a spare socket.
pub(super) fn alias(socket: SocketId, address: SocketAddrV4) -> SocketAddr {
    let bits = u128::from(socket.0) << 48
        | u128::from(address.port()) << 32
        | u128::from(address.ip().to_bits());
    (Ipv6Addr::from_bits(ALIASES | bits), ALIAS_PORT).into()
}

/// The reverse of [`alias`].
pub(super) fn resolve(alias: SocketAddr) -> Option<(SocketId, SocketAddr)> {
    let bits = to_ipv6(alias.ip()).to_bits();
    let address = (Ipv4Addr::from_bits(bits as u32), (bits >> 32) as u16).into();
    (is_alias(alias) && alias.port() == ALIAS_PORT)
        .then_some((SocketId((bits >> 48) as u16), address))
}

fn bind() -> io::Result<UdpSocket> {
    let socket = unbound(Domain::IPV4)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
    UdpSocket::from_std(socket.into())
}

async fn read(id: SocketId, socket: Arc<UdpSocket>, sender: mpsc::Sender<Received>) {
    let mut buffer = [0; DATAGRAM_BYTES_MAX as usize];
    while let Ok((length, SocketAddr::V4(from))) = socket.recv_from(&mut buffer).await {
        if sender
            .send((alias(id, from), buffer[..length].to_vec()))
            .await
            .is_err()
        {
            return;
        }
    }
}
