//! Relays ports of a machine with an offer to the endpoints of services.
//!
//! The sockets of node ports are bound to the mesh addresses and to the mesh interface, because
//! Linux accepts packets for any of its addresses on any interface. The node has applied the access
//! policy to all packets from there.
//!
//! A LAN port, which root has offered, is open at all IPv4 addresses, but only to clients with
//! private addresses. The machine may also face the internet, or visit another `lan`.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::rc::Rc;

use anyhow::{Context, Result};
use sdk::report::Problem;
use socket2::{Domain, Socket, Type};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};
use work_model::{Port, Share};

use crate::agent::Agent;
use crate::catalog::Service;
use crate::limits::{
    NODE_PORT_BACKLOG, NODE_PORT_CLIENTS_MAX, NODE_PORT_DIAL_TIMEOUT, NODE_PORT_TRIES,
    NODE_PORTS_MAX, RETRY, RETRY_MAX, UDP_CLIENTS_MAX, UDP_TARGET_CHECK_INTERVAL,
};

/// The connections and UDP clients of all node ports.
static CLIENTS: Semaphore = Semaphore::const_new(NODE_PORT_CLIENTS_MAX);

/// One socket.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Listener {
    number: u16,
    is_udp: bool,
    place: Place,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// A restarted daemon has a new interface, so its epoch is part of the identity.
    Mesh {
        address: IpAddr,
        epoch: u64,
    },
    Lan {
        service: String,
    },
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
            let task = tasks.entry(listener.clone()).or_default();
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
        listeners.extend(addresses.iter().map(|&address| Listener {
            number,
            is_udp,
            place: Place::Mesh { address, epoch },
        }));
    }

    // A LAN port takes its number at all IPv4 addresses, and so also serves the mesh.
    for lan in lan_listeners(agent) {
        listeners.retain(|other| {
            let is_ipv4 = matches!(other.place, Place::Mesh { address, .. } if address.is_ipv4());
            !is_ipv4 || (other.number, other.is_udp) != (lan.number, lan.is_udp)
        });
        listeners.push(lan);
    }
    listeners
}

fn lan_listeners(agent: &Agent) -> Vec<Listener> {
    let offer = agent.settings.borrow().offer.clone().unwrap_or_default();
    let listener = |share| match share {
        Share::LanPort {
            service,
            number,
            is_udp,
        } => Some(Listener {
            number,
            is_udp,
            place: Place::Lan { service },
        }),
        Share::Folder(_) | Share::ReadOnlyFolder(_) | Share::Device(_) | Share::HostNetwork => None,
    };
    offer.shares.into_iter().filter_map(listener).collect()
}

/// The offered LAN ports that lead nowhere.
pub(crate) fn problems(agent: &Agent) -> Vec<Problem> {
    let services = agent
        .services
        .changes()
        .borrow()
        .clone()
        .unwrap_or_default();
    let failures = agent.services.port_failures.borrow();
    let problem = |listener: Listener| {
        let reason = match listener.find_in(&services) {
            None => {
                "no such service has this port, so deploy it, or repeat the offer with --remove"
            }
            Some(_) if agent.is_away_from(&listener.share()?) => {
                "this machine is not in the LAN where the port was offered; to open it here, offer \
                 it with --remove, and then without"
            }
            Some(_) => failures.get(&(listener.number, listener.is_udp))?,
        };
        let text = format!("`{}` does not work: {reason}.", listener.share()?);
        Some(Problem::new("lan-port-closed", text))
    };
    lan_listeners(agent)
        .into_iter()
        .filter_map(problem)
        .collect()
}

impl Listener {
    async fn run(self, agent: Rc<Agent>) {
        let mut pause = RETRY;
        while let Err(error) = self.listen(&agent).await {
            let reason = format!("{error:#}; see `ss -tulnp`");
            if pause == RETRY {
                tracing::warn!("cannot serve the port {}: {reason}", self.number);
            }
            if self.share().is_some() {
                let mut failures = agent.services.port_failures.borrow_mut();
                failures.insert((self.number, self.is_udp), reason);
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(pause * 2);
        }
    }

    /// The offer of a LAN port.
    fn share(&self) -> Option<Share> {
        let Place::Lan { service } = &self.place else {
            return None;
        };
        Some(Share::LanPort {
            service: service.clone(),
            number: self.number,
            is_udp: self.is_udp,
        })
    }

    async fn bind(&self, agent: &Agent) -> Result<Socket> {
        let Place::Mesh { address, .. } = self.place else {
            let share = self.share().context("it is no LAN port")?;
            let socket = agent.runner.listen_on_lan(share).await?;
            agent
                .services
                .port_failures
                .borrow_mut()
                .remove(&(self.number, self.is_udp));
            return Ok(socket.into());
        };
        let address = SocketAddr::from((address, self.number));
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
        let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
        socket.bind_device(Some(interface.as_bytes()))?;
        socket.set_reuse_address(!self.is_udp)?;
        socket.bind(&address.into())?;
        if !self.is_udp {
            socket.listen(NODE_PORT_BACKLOG)?;
        }
        Ok(socket)
    }

    fn admits(&self, agent: &Agent, client: IpAddr) -> bool {
        let Some(share) = self.share() else {
            return true;
        };
        let is_private = matches!(client, IpAddr::V4(ip) if ip.is_private() || ip.is_link_local());
        client.is_loopback() || is_private && agent.is_in_lan_of(&share, client)
    }

    async fn listen(&self, agent: &Rc<Agent>) -> Result<()> {
        let socket = self.bind(agent).await?;
        if self.is_udp {
            return Ok(self
                .relay_datagrams(agent, Rc::new(UdpSocket::from_std(socket.into())?))
                .await?);
        }
        let listener = TcpListener::from_std(socket.into())?;
        loop {
            let (client, source) = listener.accept().await?;
            if !self.admits(agent, source.ip()) {
                continue;
            }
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

    async fn relay_datagrams(&self, agent: &Agent, socket: Rc<UdpSocket>) -> io::Result<()> {
        let mut clients = BTreeMap::<SocketAddr, Association>::new();
        let mut services = agent.services.changes();
        let mut policies = agent.store.subscribe();
        loop {
            let (datagram, source) = receive(&socket).await?;
            if !self.admits(agent, source.ip()) {
                continue;
            }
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
        &self,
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

    /// The endpoints for a client, starting at a random one.
    async fn targets(&self, agent: &Agent, client: IpAddr) -> Vec<SocketAddrV4> {
        let services = agent.services.current().await;
        let Some((service, index)) = self.find_in(&services) else {
            return vec![];
        };
        let all = service.targets(index);
        let mut targets = agent.services.choose(&client.to_string(), service, &all);
        targets.retain(|target| {
            let port = Port {
                number: target.port(),
                is_udp: self.is_udp,
            };
            let pod = agent.local_pod(*target.ip());
            pod.is_none_or(|pod| agent.is_open(&pod.context, &services, port))
        });

        let start = usize::from_ne_bytes(sdk::random()) % targets.len().max(1);
        targets.rotate_left(start);
        targets
    }

    /// Its service, and the index of its port there. Of two services with the same node port, the
    /// first has it.
    fn find_in<'a>(&self, services: &'a [Service]) -> Option<(&'a Service, usize)> {
        let own = Port {
            number: self.number,
            is_udp: self.is_udp,
        };
        let index_in = |service: &Service| match &self.place {
            Place::Mesh { .. } => Some(service.node_ports().find(|(port, _)| *port == own)?.1),
            Place::Lan { service: name } if *name == service.name => {
                service.ports.iter().position(|(port, _)| *port == own)
            }
            Place::Lan { .. } => None,
        };
        services.iter().find_map(|it| Some((it, index_in(it)?)))
    }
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
