//! UDP: each client, identified by address and port, has its own socket to the target until both have been idle for a
//! while (RFC 4787 REQ-5). Responses are accepted only from the target.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};

use super::Upstream;
use super::connection_limit::Permit;
use super::limits::{BATCH, DATAGRAM_LENGTH_MAX, WAITING_MAX};
use super::listening::Bound;
use crate::socket::SOCKET_RETRY_DELAY;

/// A datagram for the target, and its share of the memory for waiting datagrams.
type Waiting = (Vec<u8>, OwnedSemaphorePermit);

/// A UDP client, as its listening socket's task sees it.
struct Association {
    to_target: mpsc::Sender<Waiting>,
    task: AbortHandle,
    used: Instant,
    /// Released as soon as this is removed, even if the task ends later.
    _permit: Permit,
}

/// The clients of one listening socket.
struct Table {
    listener: Arc<Bound<UdpSocket>>,
    upstream: Arc<Upstream>,
    known: BTreeMap<SocketAddr, Association>,
    tasks: JoinSet<()>,
}

/// Forwards the datagrams of one socket, forever. Dropping the future drops its clients.
pub(super) async fn serve(listener: Arc<Bound<UdpSocket>>, upstream: Arc<Upstream>) {
    let mut table = Table { listener, upstream, known: BTreeMap::new(), tasks: JoinSet::new() };
    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
    loop {
        tokio::select! {
            received = table.listener.socket.recv_from(&mut buffer) => match received {
                Ok((length, client)) => table.forward(client, &buffer[..length]),
                Err(_) => tokio::time::sleep(SOCKET_RETRY_DELAY).await,
            },
            Some(ended) = table.tasks.join_next_with_id() => if let Ok((id, ())) = ended {
                table.known.retain(|_, association| association.task.id() != id);
            },
        }
    }
}

impl Table {
    /// Forwards a datagram. Drops it if there is no room.
    fn forward(&mut self, client: SocketAddr, datagram: &[u8]) {
        if !self.known.contains_key(&client) {
            self.associate(client);
        }
        let Some(association) = self.known.get_mut(&client) else {
            return self.upstream.count(|counters| counters.refused += 1);
        };
        association.used = Instant::now();
        let length = u32::try_from(datagram.len()).expect("a datagram has less than 64 KiB");
        if let Ok(share) = self.upstream.common.waiting.clone().try_acquire_many_owned(length) {
            let _full = association.to_target.try_send((datagram.to_vec(), share));
        }
    }

    /// Creates an association for a client if there is room. At a limit, the oldest association of the same source
    /// address is dropped to make room.
    fn associate(&mut self, address: SocketAddr) {
        let mut permit = self.upstream.permit(address.ip());
        if permit.is_none() && self.give_up_oldest(address.ip()) {
            self.upstream.count(|counters| counters.refused += 1);
            permit = self.upstream.permit(address.ip());
        }
        let Some(permit) = permit else { return };
        let (to_target, datagrams) = mpsc::channel(WAITING_MAX);
        let client = Client { address, listener: self.listener.clone(), upstream: self.upstream.clone() };
        let task = self.tasks.spawn(client.forward_traffic(datagrams));
        self.known.insert(address, Association { to_target, task, used: Instant::now(), _permit: permit });
    }

    fn give_up_oldest(&mut self, source: IpAddr) -> bool {
        let ports = SocketAddr::new(source, 0)..=SocketAddr::new(source, u16::MAX);
        let oldest = self.known.range(ports).min_by_key(|(_, association)| association.used);
        let Some(client) = oldest.map(|(client, _)| *client) else { return false };
        if let Some(association) = self.known.remove(&client) {
            association.task.abort();
        }
        true
    }
}

/// A UDP client, as its own task sees it.
struct Client {
    address: SocketAddr,
    listener: Arc<Bound<UdpSocket>>,
    upstream: Arc<Upstream>,
}

impl Client {
    /// Forwards datagrams in both directions until the association has been idle for long enough.
    async fn forward_traffic(self, mut datagrams: mpsc::Receiver<Waiting>) {
        let common = &self.upstream.common;
        let target = match common.dialer.associate(&self.upstream.target).await {
            Ok(target) => target,
            Err(error) => {
                tracing::debug!(target = %self.upstream.target, %error, "cannot proxy datagrams");
                return self.upstream.count(|counters| counters.unreached += 1);
            }
        };
        self.upstream.count(|counters| counters.passed += 1);
        loop {
            let receive = async {
                tokio::select! {
                    datagram = datagrams.recv() => self.send_to_target(&target, datagram).await,
                    readable = target.readable() => readable.is_ok() && self.send_to_client(&target).await,
                }
            };
            if !timeout(common.idle, receive).await.unwrap_or(false) {
                return;
            }
        }
    }

    /// Sends a datagram to the target. Returns `false` if the association was removed.
    async fn send_to_target(&self, target: &UdpSocket, datagram: Option<Waiting>) -> bool {
        let Some((datagram, _share)) = datagram else { return false };
        // The error reports that an earlier datagram was rejected (ICMP port unreachable), and this one was not sent.
        // Send it again; on other errors it is lost.
        if target.send(&datagram).await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            let _lost = target.send(&datagram).await;
        }
        true
    }

    /// Sends the target's responses to the client. Returns `false` if the socket failed.
    async fn send_to_client(&self, target: &UdpSocket) -> bool {
        let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
        for _ in 0..BATCH {
            match target.try_recv(&mut buffer) {
                Ok(length) => drop(self.listener.socket.send_to(&buffer[..length], self.address).await),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                // The target's port is closed. A program may open it later.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Err(_) => return false,
            }
        }
        true
    }
}
