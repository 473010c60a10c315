//! The owner's end of a connection: validates the visitor's address, admits it, and connects it to
//! the service.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};

use anyhow::{Context, Result};
use quinn::{Connection, Incoming};
use sdk::{BlockSize, Permit, Quota};
use share_https::{Slot, Slots};
use tokio::io::AsyncReadExt;
use tokio::net::UdpSocket;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::limits::{
    HANDSHAKE_TIMEOUT, HANDSHAKES_MAX, PAYLOAD_BYTES_MAX, PING_INTERVAL, RELAYED_HANDSHAKES_MAX,
    SOURCE_CONNECTIONS_MAX, STREAMS_MAX,
};
use crate::link::{Protocol, share_id};
use crate::shares::{PathKind, Refusal, Shares, Visit};
use crate::tunnel::{self, Payloads, UNREACHABLE};
use crate::{poll_while, quic};

/// Accepts connections while there are shares.
pub(crate) async fn run(agent: &Rc<Agent>) -> Result<()> {
    let endpoint = &agent.network.endpoint;
    let mut changes = agent.shares.changes();
    let mut entrance = Entrance::default();
    changes.mark_changed();
    loop {
        let incoming = tokio::select! {
            incoming = endpoint.accept() => incoming.context("the UDP socket has failed")?,
            _ = changes.changed() => {
                let all = agent.shares.all();
                let config = quic::server(all.iter().map(|shared| &shared.share))?;
                endpoint.set_server_config((!all.is_empty()).then_some(config));
                continue;
            }
        };
        if !incoming.remote_address_validated() {
            let _refused = incoming.retry();
            continue;
        }
        let path = incoming.remote_address();
        let socket = &agent.network.socket;
        let from = socket.visitor(path).ip();
        match entrance.acquire(socket.gateway(path), from) {
            Some(permits) => drop(spawn_local(serve(agent.clone(), incoming, from, permits))),
            None => incoming.refuse(),
        }
    }
}

/// The limits of connections, and of those that are not yet admitted. A gateway can invent
/// addresses, so its visitors count separately.
pub(crate) struct Entrance {
    sources: Quota<(Option<SocketAddr>, IpAddr)>,
    /// The handshakes of each gateway, and the direct ones.
    handshakes: BTreeMap<Option<SocketAddr>, Slots>,
}

impl Default for Entrance {
    fn default() -> Self {
        Self {
            sources: Quota::new(SOURCE_CONNECTIONS_MAX),
            handshakes: BTreeMap::new(),
        }
    }
}

impl Entrance {
    /// The permit for a connection, and the slot for its handshake.
    pub(crate) fn acquire(
        &mut self,
        gateway: Option<SocketAddr>,
        from: IpAddr,
    ) -> Option<(Permit, Slot)> {
        let subscriber = BlockSize::SUBSCRIBER.block_of(from);
        let source = self.sources.acquire((gateway, subscriber))?;

        self.handshakes.retain(|_, slots| slots.taken() > 0);
        let total = gateway.map_or(HANDSHAKES_MAX, |_| RELAYED_HANDSHAKES_MAX);
        let slots = self.handshakes.entry(gateway);
        let slots = slots.or_insert_with(|| Slots::new(SOURCE_CONNECTIONS_MAX, total));
        Some((source, slots.take(from, &CancellationToken::new())?))
    }
}

async fn serve(agent: Rc<Agent>, incoming: Incoming, from: IpAddr, permits: (Permit, Slot)) {
    let (_source, handshake) = permits;
    let admission = admit(&agent.shares, incoming, from, || agent.is_paused());
    let admission = handshake.end().run_until_cancelled(admission);
    let Ok(Some(Ok((connection, visit)))) = timeout(HANDSHAKE_TIMEOUT, admission).await else {
        return;
    };
    drop(handshake);
    let protocol = visit.shared.share.protocol;
    let visit = Rc::new(visit);
    // The tasks outlive the connection's close. Otherwise they could finish their streams as if the
    // data were complete.
    let mut tasks = JoinSet::new();
    tokio::select! {
        biased;
        reason = visit.shared.ended() => refuse(&connection, reason),
        // A close without a reason makes the visitor wait and reconnect.
        () = agent.node_is_down() => connection.close(0u32.into(), b""),
        () = visit.slot.end().cancelled() => connection.close(0u32.into(), b""),
        () = serve_tcp(&agent, &connection, &visit, &mut tasks), if protocol == Protocol::Tcp => {}
        () = serve_udp(&agent, &connection, &visit), if protocol == Protocol::Udp => {}
        never = log_path_kind(&connection, &visit) => never,
    }
}

pub(crate) async fn admit(
    shares: &Shares,
    incoming: Incoming,
    from: IpAddr,
    is_paused: impl Fn() -> bool,
) -> Result<(Connection, Visit)> {
    let path = incoming.remote_address();
    let connection = incoming.await?;
    let (mut answer, mut request) = connection.accept_bi().await?;
    let secret = request.read_u128().await?;
    let visitor = request.read_u128().await?;
    // The lookup uses a hash, so its duration reveals nothing about the secret.
    let shared = shares.find(&share_id(&secret.to_be_bytes()));
    let shared = shared.filter(|shared| u128::from_be_bytes(shared.share.secret) == secret);
    let mut visit = shared
        .ok_or(Refusal::Unknown)
        .and_then(|shared| {
            if is_paused() {
                Err(shared.end().unwrap_or(Refusal::Busy))
            } else {
                Ok(shared)
            }
        })
        .and_then(|shared| shares.admit(&shared, visitor.to_be_bytes(), from, PathKind::of(path)))
        .inspect_err(|&reason| refuse(&connection, reason))?;
    visit.attach(&connection);
    quic::raise_limits(&connection, visit.shared.share.protocol);
    answer.write_all(&[0]).await?;
    Ok((connection, visit))
}

fn refuse(connection: &Connection, reason: Refusal) {
    connection.close((reason as u32).into(), b"");
}

async fn serve_tcp(
    agent: &Agent,
    connection: &Connection,
    visit: &Rc<Visit>,
    tasks: &mut JoinSet<()>,
) {
    while let Ok((mut send, mut receive)) = connection.accept_bi().await {
        while tasks.try_join_next().is_some() {}
        // QUIC's limit is not enough: a stream that the visitor has ended may still have its task.
        if tasks.len() >= 2 * STREAMS_MAX as usize {
            let _closed = send.reset(UNREACHABLE);
            continue;
        }
        let node = agent.node.clone();
        let visit = visit.clone();
        tasks.spawn_local(async move {
            let Ok(0) = receive.read_u8().await else {
                return;
            };
            match visit.connect(&node).await {
                Ok((service, slot)) => {
                    drop(tunnel::splice(service, send, receive, slot.end()).await)
                }
                Err(error) => {
                    tracing::debug!("cannot connect to {}: {error:#}", visit.shared.share.name);
                    let _closed = send.reset(UNREACHABLE);
                }
            }
        });
    }
}

/// Each flow has its own socket, so that the service can tell the visitor's clients apart.
async fn serve_udp(agent: &Agent, connection: &Connection, visit: &Visit) {
    let payloads = Payloads::new(connection.clone());
    let mut flows = tunnel::flows::<u32, Flow>();
    let mut large = JoinSet::new();
    while let Some((number, payload)) = payloads.receive(&mut large).await {
        let is_closed = |flow: &Flow| flow.socket.strong_count() == 0;
        if flows.peek(&number).is_none_or(is_closed)
            && let Some(flow) = Flow::open(agent, visit, payloads.clone(), number).await
        {
            flows.put(number, flow);
        }
        if let Some(flow) = flows.get(&number)
            && let Some(socket) = flow.socket.upgrade()
            && visit.shared.has_udp_server(flow.service)
        {
            let _lost = socket.send_to(&payload, flow.service).await;
        }
    }
}

/// The datagrams of one of a visitor's UDP clients.
struct Flow {
    service: SocketAddr,
    /// The reader owns the socket, and closes it if another visitor takes its slot.
    socket: Weak<UdpSocket>,
    _reader: JoinSet<Option<()>>,
}

impl Flow {
    async fn open(agent: &Agent, visit: &Visit, payloads: Payloads, number: u32) -> Option<Self> {
        let slot = visit.reserve_socket()?;
        let service = visit.shared.service(&agent.node).await.ok()?;
        let owned = Rc::new(service.bind(visit.source).await.ok()?);
        let socket = Rc::downgrade(&owned);

        let read = return_payloads(owned, service.address.port(), payloads, number);
        let mut reader = JoinSet::new();
        reader.spawn_local(async move { slot.end().run_until_cancelled(read).await });
        Some(Self {
            service: service.address,
            socket,
            _reader: reader,
        })
    }
}

/// Compares only the port: a service that listens on all addresses answers from 127.0.0.1.
async fn return_payloads(socket: Rc<UdpSocket>, port: u16, payloads: Payloads, flow: u32) {
    // An idle flow holds no buffer.
    while socket.readable().await.is_ok() {
        let mut payload = Vec::with_capacity(PAYLOAD_BYTES_MAX);
        if socket
            .try_recv_buf_from(&mut payload)
            .is_ok_and(|(_, from)| from.port() == port)
        {
            payloads.send(flow, &payload);
        }
    }
}

async fn log_path_kind(connection: &Connection, visit: &Visit) -> ! {
    loop {
        let way = PathKind::of(connection.remote_address());
        visit.update(|entry| entry.way = way);
        poll_while(PING_INTERVAL, || {
            PathKind::of(connection.remote_address()) == way
        })
        .await;
    }
}
