//! UDP: each client, identified by address and port, has its own socket to the target until both
//! have been idle for a while (RFC 4787 REQ-5). Responses are accepted only from the target.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use super::Upstream;
use super::connection_limit::Permit;
use super::limits::{DATAGRAM_LENGTH_MAX, WAITING_MAX};
use super::listening::Bound;
use super::socket::{Flow, UdpSocket};
use crate::flow_table::FlowTable;
use crate::net::Datagrams;
use crate::socket::SOCKET_RETRY_DELAY;

/// A datagram for the target, and its share of the memory for waiting datagrams.
type Waiting = (Vec<u8>, OwnedSemaphorePermit);

/// The clients of one listening socket.
struct Table {
    listener: Arc<Bound<UdpSocket>>,
    upstream: Arc<Upstream>,
    flows: FlowTable<Flow, Permit, Waiting>,
}

/// Forwards the datagrams of one socket, forever. Dropping the future drops its clients.
pub(super) async fn serve(listener: Arc<Bound<UdpSocket>>, upstream: Arc<Upstream>) {
    let mut table = Table {
        listener,
        upstream,
        flows: FlowTable::new(WAITING_MAX),
    };
    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
    loop {
        tokio::select! {
            received = table.listener.socket.receive(&mut buffer) => match received {
                Ok((length, client)) if client.is_admitted() => table.forward(client, &buffer[..length]).await,
                Ok(_) => {}
                Err(_) => tokio::time::sleep(SOCKET_RETRY_DELAY).await,
            },
            () = table.flows.remove_ended() => {}
        }
    }
}

impl Table {
    /// Forwards a datagram. Drops it if there is no room.
    async fn forward(&mut self, client: Flow, datagram: &[u8]) {
        if self.flows.state_mut(&client).is_none() && !self.associate(client) {
            return self.upstream.count(|counters| counters.refused += 1);
        }

        let length = u32::try_from(datagram.len()).expect("a datagram has less than 64 KiB");
        let memory = self.upstream.common.waiting.clone();
        if let Ok(share) = memory.try_acquire_many_owned(length) {
            self.flows.send(&client, (datagram.to_vec(), share)).await;
        }
    }

    /// Creates an association for a client, or returns `false` if there is no room. At a limit, the
    /// oldest association of the same source address is dropped to make room.
    fn associate(&mut self, flow: Flow) -> bool {
        let mut permit = self.upstream.permit(flow.source.ip());
        if permit.is_none() && self.give_up_oldest(flow.source.ip()) {
            self.upstream.count(|counters| counters.refused += 1);
            permit = self.upstream.permit(flow.source.ip());
        }
        let Some(permit) = permit else { return false };

        let client = Client {
            flow,
            listener: self.listener.clone(),
            upstream: self.upstream.clone(),
        };
        self.flows
            .start(flow, permit, |datagrams| client.forward_traffic(datagrams));
        true
    }

    fn give_up_oldest(&mut self, source: IpAddr) -> bool {
        let first = Flow {
            source: SocketAddr::new(source, 0),
            destination: (Ipv4Addr::UNSPECIFIED, 0).into(),
        };
        let last = Flow {
            source: SocketAddr::new(source, u16::MAX),
            destination: (Ipv6Addr::from_bits(u128::MAX), u16::MAX).into(),
        };
        self.flows.end_oldest(first..=last)
    }
}

/// A UDP client, as its own task sees it.
struct Client {
    flow: Flow,
    listener: Arc<Bound<UdpSocket>>,
    upstream: Arc<Upstream>,
}

impl Client {
    /// Forwards datagrams in both directions until the association has been idle for long enough.
    async fn forward_traffic(self, mut datagrams: mpsc::Receiver<Waiting>) {
        let common = &self.upstream.common;
        let (target, _caller) = match self.upstream.associate(self.flow).await {
            Ok(opened) => opened,
            Err(error) => {
                tracing::debug!(flow = ?self.flow, %error, "cannot proxy datagrams");
                return self.upstream.count(|counters| counters.unreached += 1);
            }
        };
        self.upstream.count(|counters| counters.passed += 1);
        loop {
            let forward = async {
                tokio::select! {
                    datagram = datagrams.recv() => self.send_to_target(&target, datagram).await,
                    response = receive(&target) => self.send_to_client(response).await,
                }
            };
            if !timeout(common.idle, forward).await.unwrap_or(false) {
                return;
            }
        }
    }

    /// Sends a datagram to the target. Returns `false` if the association was removed, or must end.
    async fn send_to_target(&self, target: &Datagrams, datagram: Option<Waiting>) -> bool {
        let Some((datagram, _share)) = datagram else {
            return false;
        };
        if !self.upstream.still_permits(self.flow) {
            return false;
        }

        let Err(error) = target.send(&datagram).await else {
            return true;
        };
        // The error reports that an earlier datagram was rejected (ICMP port unreachable), and this
        // one was not sent. Send it again; on other errors it is lost.
        if is_rejection(&error) {
            let _lost = target.send(&datagram).await;
        }
        error.kind() != io::ErrorKind::NetworkUnreachable
    }

    /// Sends a response to the client. Returns `false` if the target's socket failed.
    async fn send_to_client(&self, response: io::Result<Vec<u8>>) -> bool {
        match response {
            Ok(response) => drop(self.listener.socket.reply(&response, self.flow).await),
            // The target's port is closed. A program may open it later.
            Err(error) if is_rejection(&error) => {}
            Err(_) => return false,
        }
        // A busy target must not starve the other clients.
        consume_budget().await;
        true
    }
}

/// Whether an error reports an ICMP port unreachable. Windows calls that a reset.
fn is_rejection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset
    )
}

/// Receives a datagram. With a socket of the system, no buffer is held while it waits. Cancel-safe.
async fn receive(target: &Datagrams) -> io::Result<Vec<u8>> {
    let Datagrams::System(socket, _) = target else {
        let mut datagram = vec![0; DATAGRAM_LENGTH_MAX];
        let length = target.recv(&mut datagram).await?;
        datagram.truncate(length);
        return Ok(datagram);
    };
    loop {
        socket.readable().await?;
        let mut datagram = Vec::with_capacity(DATAGRAM_LENGTH_MAX);
        match socket.try_recv_buf(&mut datagram) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            received => return received.map(|_| datagram),
        }
    }
}
