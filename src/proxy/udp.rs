//! UDP: each client, identified by address and port, has its own socket to the target until both have been idle for a
//! while (RFC 4787 REQ-5). Responses are accepted only from the target.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use overlay::Target;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout_at};

use super::connection_limit::{ConnectionLimit, Permit};
use super::limits::{BATCH, DATAGRAM_LENGTH_MAX, SOCKET_RETRY_DELAY, WAITING_MAX};
use super::{Common, Presence, counters::Counters};

/// State that the UDP clients of one proxied service share.
#[derive(Debug)]
pub(super) struct Associations {
    pub(super) target: Target,
    pub(super) common: Arc<Common>,
    pub(super) permits: ConnectionLimit,
    pub(super) counters: Arc<Counters>,
}

/// A datagram for the target, and its share of the memory for waiting datagrams.
type Waiting = (Vec<u8>, OwnedSemaphorePermit);

/// A UDP client, as its listening socket's task sees it.
struct Association {
    to_target: mpsc::Sender<Waiting>,
    task: AbortHandle,
    used: Instant,
    /// Released as soon as this is removed, even if the task ends later.
    _permit: Permit,
    /// Distinguishes this from earlier associations of the same client.
    number: u64,
}

/// The clients of one listening socket.
struct Table {
    socket: Arc<UdpSocket>,
    proxied: Arc<Associations>,
    presence: Presence,
    known: BTreeMap<SocketAddr, Association>,
    tasks: JoinSet<(SocketAddr, u64)>,
    made: u64,
}

/// Forwards the datagrams of one socket, forever. Dropping the future drops its clients.
pub(super) async fn serve(socket: Arc<UdpSocket>, proxied: Arc<Associations>, presence: Presence) {
    let known = BTreeMap::new();
    let tasks = JoinSet::new();
    let mut table = Table { socket: socket.clone(), proxied, presence, known, tasks, made: 0 };
    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
    loop {
        tokio::select! {
            received = socket.recv_from(&mut buffer) => match received {
                Ok((length, client)) => table.take(client, &buffer[..length]),
                Err(_) => tokio::time::sleep(SOCKET_RETRY_DELAY).await,
            },
            Some(ended) = table.tasks.join_next() => if let Ok((client, number)) = ended {
                table.forget(client, number);
            },
        }
    }
}

impl Table {
    /// Forwards a datagram. Drops it if there is no room.
    fn take(&mut self, client: SocketAddr, datagram: &[u8]) {
        if !self.known.contains_key(&client) && !self.make(client) {
            self.proxied.counters.refused();
            self.proxied.common.counters.refused();
            return;
        }
        let association =
            self.known.get_mut(&client).expect("the entry was inserted above if it was missing");
        association.used = Instant::now();
        let length = u32::try_from(datagram.len()).expect("a datagram has less than 64 KiB");
        if let Ok(share) = self.proxied.common.waiting.clone().try_acquire_many_owned(length) {
            let _full = association.to_target.try_send((datagram.to_vec(), share));
        }
    }

    /// Creates an association for a client. At a limit, the oldest association of the same source address is dropped to
    /// make room.
    fn make(&mut self, client: SocketAddr) -> bool {
        let mut permit = self.permit(client.ip());
        if permit.is_none() && self.give_up_oldest(client.ip()) {
            self.proxied.counters.refused();
            self.proxied.common.counters.refused();
            permit = self.permit(client.ip());
        }
        let Some(permit) = permit else { return false };
        let (to_target, datagrams) = mpsc::channel(WAITING_MAX);
        let number = self.made;
        self.made += 1;
        let client_of =
            Client { address: client, socket: self.socket.clone(), proxied: self.proxied.clone() };
        let presence = self.presence.clone();
        let forwarding = client_of.forward_traffic(datagrams);
        let task = self.tasks.spawn(async move {
            let _here = presence;
            forwarding.await;
            (client, number)
        });
        self.known
            .insert(client, Association { to_target, task, used: Instant::now(), _permit: permit, number });
        true
    }

    fn permit(&self, source: IpAddr) -> Option<Permit> {
        self.proxied.permits.take_within(&self.proxied.common.associations, source)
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

    fn forget(&mut self, client: SocketAddr, number: u64) {
        if self.known.get(&client).is_some_and(|association| association.number == number) {
            self.known.remove(&client);
        }
    }
}

/// A UDP client, as its own task sees it.
struct Client {
    address: SocketAddr,
    socket: Arc<UdpSocket>,
    proxied: Arc<Associations>,
}

impl Client {
    /// Forwards datagrams in both directions until the association has been idle for long enough.
    async fn forward_traffic(self, mut datagrams: mpsc::Receiver<Waiting>) {
        let common = &self.proxied.common;
        let target = match common.reach.associate(&self.proxied.target).await {
            Ok(target) => target,
            Err(error) => {
                tracing::debug!(target = %self.proxied.target, %error, "cannot proxy datagrams");
                self.proxied.counters.unreached();
                return common.counters.unreached();
            }
        };
        self.proxied.counters.passed();
        common.counters.passed();
        loop {
            let receive = async {
                tokio::select! {
                    datagram = datagrams.recv() => self.send_to_target(&target, datagram).await,
                    readable = target.readable() => readable.is_ok() && self.send_to_client(&target).await,
                }
            };
            if !timeout_at(Instant::now() + common.idle, receive).await.unwrap_or(false) {
                return;
            }
        }
    }

    /// Sends a datagram to the target. Returns `false` if the association was removed.
    async fn send_to_target(&self, target: &UdpSocket, datagram: Option<Waiting>) -> bool {
        let Some((datagram, _share)) = datagram else { return false };
        let is_refused = |sent: &io::Result<usize>| {
            sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
        };
        // The error reports that an earlier datagram was rejected (ICMP port unreachable), and this one was not sent.
        // Send it again; on other errors it is lost.
        if is_refused(&target.send(&datagram).await) {
            let _lost = target.send(&datagram).await;
        }
        true
    }

    /// Sends the target's responses to the client. Returns `false` if the socket failed.
    async fn send_to_client(&self, target: &UdpSocket) -> bool {
        let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
        for _ in 0..BATCH {
            match target.try_recv(&mut buffer) {
                Ok(length) => drop(self.socket.send_to(&buffer[..length], self.address).await),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                // The target's port is closed. A program may open it later.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Err(_) => return false,
            }
        }
        true
    }
}
