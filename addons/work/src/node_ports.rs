//! Relays the node ports of services to their endpoints, on a machine with an offer.
//!
//! The sockets are bound to the mesh addresses and to the mesh interface, because Linux accepts
//! packets for any of its addresses on any interface. The node has applied the access policy to all
//! packets from there.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::rc::Rc;

use anyhow::{Context, Result};
use socket2::{Domain, Socket, Type};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};
use work_model::Port;

use crate::agent::Agent;
use crate::guest::pod_of;
use crate::limits::{
    NODE_PORT_BACKLOG, NODE_PORT_CLIENTS_MAX, NODE_PORT_DIAL_TIMEOUT, NODE_PORT_TRIES,
    NODE_PORTS_MAX, RETRY, RETRY_MAX, UDP_CLIENTS_MAX, UDP_TARGET_CHECK_INTERVAL,
};

/// The connections and UDP clients of all node ports.
static CLIENTS: Semaphore = Semaphore::const_new(NODE_PORT_CLIENTS_MAX);

/// One socket. A restarted daemon has a new interface, so the epoch is part of its identity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Listener {
    address: SocketAddr,
    is_udp: bool,
    epoch: u64,
}

/// A client of a UDP port.
struct Association {
    socket: Rc<UdpSocket>,
    target: SocketAddrV4,
    used: Instant,
    /// When to check again that the client may use `target`.
    check_at: Instant,
    /// The task that relays the replies. Dropping the set ends it.
    _replies: JoinSet<()>,
    _permit: SemaphorePermit<'static>,
}

pub(crate) async fn serve(agent: &Rc<Agent>) {
    let mut services = agent.services.changes();
    // A plan follows each change of the offer, of the addresses and of the daemon.
    let mut plans = agent.network.subscribe();
    let mut tasks = BTreeMap::<Listener, JoinSet<()>>::new();
    loop {
        let wanted = listeners(agent).await;
        for (_, mut task) in tasks
            .extract_if(.., |listener, _| !wanted.contains(listener))
            .collect::<Vec<_>>()
        {
            task.shutdown().await;
        }
        for listener in wanted {
            let task = tasks.entry(listener).or_default();
            if task.is_empty() {
                task.spawn_local(listener.run(agent.clone()));
            }
        }
        tokio::select! {
            _ = services.changed() => {}
            _ = plans.changed() => {}
        }
    }
}

async fn listeners(agent: &Agent) -> Vec<Listener> {
    let services = agent.services.current().await;
    let epoch = agent.mirror.borrow().epoch;
    let mut addresses = agent.access.addresses(&agent.node.id);
    addresses.retain(|_| agent.settings.borrow().offer.is_some());
    let mut listeners = vec![];
    for (Port { number, is_udp }, _) in services
        .iter()
        .flat_map(|it| it.node_ports())
        .take(NODE_PORTS_MAX)
    {
        listeners.extend(addresses.iter().map(|ip| Listener {
            address: (*ip, number).into(),
            is_udp,
            epoch,
        }));
    }
    listeners
}

impl Listener {
    async fn run(self, agent: Rc<Agent>) {
        let mut pause = RETRY;
        while let Err(error) = self.listen(&agent).await {
            if pause == RETRY {
                let address = self.address;
                tracing::warn!("cannot serve the node port {address}: {error:#}; see `ss -tulnp`");
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(pause * 2);
        }
    }

    async fn listen(self, agent: &Rc<Agent>) -> Result<()> {
        let interface = agent
            .mirror
            .borrow()
            .interface
            .clone()
            .context("the node has no interface")?;
        let kind = if self.is_udp {
            Type::DGRAM
        } else {
            Type::STREAM
        };
        let socket = Socket::new(Domain::for_address(self.address), kind.nonblocking(), None)?;
        socket.bind_device(Some(interface.as_bytes()))?;
        socket.set_reuse_address(!self.is_udp)?;
        socket.bind(&self.address.into())?;
        if self.is_udp {
            return Ok(self
                .relay_datagrams(agent, Rc::new(UdpSocket::from_std(socket.into())?))
                .await?);
        }
        socket.listen(NODE_PORT_BACKLOG)?;
        let listener = TcpListener::from_std(socket.into())?;
        loop {
            let (client, source) = listener.accept().await?;
            let Ok(permit) = CLIENTS.try_acquire() else {
                continue;
            };
            let targets = self.targets(agent, source.ip()).await;
            spawn_local(async move {
                let _ended = relay_stream(client, targets).await;
                drop(permit);
            });
        }
    }

    async fn relay_datagrams(self, agent: &Agent, socket: Rc<UdpSocket>) -> io::Result<()> {
        let mut clients = BTreeMap::<SocketAddr, Association>::new();
        let mut services = agent.services.changes();
        let mut policies = agent.store.subscribe();
        loop {
            let (datagram, source) = receive(&socket).await?;
            let now = Instant::now();

            if services.borrow_and_update().has_changed()
                || policies.borrow_and_update().has_changed()
            {
                clients
                    .values_mut()
                    .for_each(|client| client.check_at = now);
            }
            let client = match clients.remove(&source) {
                Some(known) if now < known.check_at => Some(known),
                known => {
                    make_room(&mut clients);
                    self.check_or_associate(agent, &socket, source, known).await
                }
            };
            let Some(client) = client else { continue };

            let _lost = client.socket.send(&datagram).await;
            clients.insert(
                source,
                Association {
                    used: now,
                    ..client
                },
            );
        }
    }

    /// Keeps the `known` association if the client may still use its endpoint, or else chooses an
    /// endpoint.
    async fn check_or_associate(
        self,
        agent: &Agent,
        socket: &Rc<UdpSocket>,
        source: SocketAddr,
        known: Option<Association>,
    ) -> Option<Association> {
        let targets = self.targets(agent, source.ip()).await;
        match known.filter(|client| targets.contains(&client.target)) {
            Some(client) => Some(Association {
                check_at: Instant::now() + UDP_TARGET_CHECK_INTERVAL,
                ..client
            }),
            None => associate(socket.clone(), source, *targets.first()?).await,
        }
    }

    /// The endpoints for a client, starting at a random one. Of two services with the same port,
    /// the first has it.
    async fn targets(self, agent: &Agent, client: IpAddr) -> Vec<SocketAddrV4> {
        let own = Port {
            number: self.address.port(),
            is_udp: self.is_udp,
        };
        for service in agent.services.current().await.iter() {
            if let Some((_, index)) = service.node_ports().find(|(port, _)| *port == own) {
                let mut targets =
                    agent
                        .services
                        .choose(&client.to_string(), service, &service.targets(index));
                targets.retain(|target| !is_isolated(agent, *target, self.is_udp));
                let start = usize::from_ne_bytes(sdk::random()) % targets.len().max(1);
                targets.rotate_left(start);
                return targets;
            }
        }
        vec![]
    }
}

/// Whether a network policy closes this port of a local pod. Its firewall cannot tell relayed
/// clients from the machine.
fn is_isolated(agent: &Agent, target: SocketAddrV4, is_udp: bool) -> bool {
    let address = target.ip().to_string();
    let mirror = agent.mirror.borrow();
    let vwire = mirror
        .vwires
        .iter()
        .find(|(_, vwire)| vwire.addresses.contains(&address));
    let isolation =
        vwire.and_then(|(id, _)| agent.isolation(&agent.pods.borrow().get(pod_of(id)?)?.context));
    isolation.is_some_and(|open| {
        !open.ports.contains(&Port {
            number: target.port(),
            is_udp,
        })
    })
}

async fn relay_stream(mut client: TcpStream, targets: Vec<SocketAddrV4>) -> io::Result<()> {
    for target in targets.into_iter().take(NODE_PORT_TRIES) {
        let Ok(Ok(mut server)) = timeout(NODE_PORT_DIAL_TIMEOUT, TcpStream::connect(target)).await
        else {
            continue;
        };
        for stream in [&client, &server] {
            stream.set_nodelay(true)?;
            // A peer that has lost power must not keep its permit.
            socket2::SockRef::from(stream).set_keepalive(true)?;
        }
        return copy_bidirectional(&mut client, &mut server).await.map(drop);
    }
    Ok(())
}

fn make_room(clients: &mut BTreeMap<SocketAddr, Association>) {
    if clients.len() >= UDP_CLIENTS_MAX
        && let Some((&oldest, _)) = clients.iter().min_by_key(|(_, client)| client.used)
    {
        clients.remove(&oldest);
    }
}

async fn associate(
    listener: Rc<UdpSocket>,
    client: SocketAddr,
    target: SocketAddrV4,
) -> Option<Association> {
    let permit = CLIENTS.try_acquire().ok()?;
    let socket = Rc::new(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.ok()?);
    socket.connect(target).await.ok()?;
    let server = socket.clone();
    let mut replies = JoinSet::new();
    replies.spawn_local(async move {
        loop {
            // An error reports that one datagram was refused.
            if let Ok((datagram, _)) = receive(&server).await {
                let _lost = listener.send_to(&datagram, client).await;
            }
        }
    });

    let used = Instant::now();
    let check_at = used + UDP_TARGET_CHECK_INTERVAL;
    Some(Association {
        socket,
        target,
        used,
        check_at,
        _replies: replies,
        _permit: permit,
    })
}

/// Allocates the buffer only when a datagram has arrived, because most clients are idle.
async fn receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    socket.peek_sender().await?;
    let mut datagram = Vec::with_capacity(u16::MAX.into());
    let (_, source) = socket.recv_buf_from(&mut datagram).await?;
    Ok((datagram, source))
}
