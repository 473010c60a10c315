//! UDP for local programs: each pair of a client's socket and a target is a flow with its own
//! socket.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use fast_socks5::{new_udp_header, parse_udp_request};
use hopmesh::engine::Datagrams;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use wire::HostPort;
use wire::service::Protocol;

use super::gate::{Client, Gate, Standing};

/// The largest UDP payload, in bytes.
const DATAGRAM_LENGTH_MAX: usize = 65_535;
/// Flows of one port. A further one replaces the least recently used: a DNS client needs one for
/// each query.
const FLOWS_MAX: usize = 256;
/// Datagrams that wait for their flow, for example while its name is resolved.
const WAITING_MAX: usize = 64;
/// A flow ends after this time without a datagram (RFC 4787 REQ-5).
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Another user may get the port of a client that has ended, so its owner is checked again after
/// this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A flow without answers checks at this interval whether its target's name has moved to another
/// address.
const MOVE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Where the datagrams of a port go.
pub(super) enum Target {
    Fixed(HostPort),
    /// Each datagram starts with the header of SOCKS5. Only the first admitted socket may send.
    InHeader,
}

/// The client's address, and the host and port of the target.
type FlowKey = (SocketAddr, (String, u16));

/// A flow, as the port sees it. Dropping it ends the flow.
struct Flow {
    outbound: mpsc::Sender<Vec<u8>>,
    standing: Standing,
    checked: Instant,
}

/// Forwards the datagrams of one port, forever. Dropping the future ends its flows.
pub(super) async fn serve(socket: UdpSocket, gate: &Gate, target: Target) -> io::Result<()> {
    let server = socket.local_addr()?;
    let _claim = gate.claim((Protocol::Udp, server.port()));
    let has_header = matches!(target, Target::InHeader);
    let mut only_source = None;

    let socket = Arc::new(socket);
    let mut flows: BTreeMap<FlowKey, Flow> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];

    loop {
        let received = tokio::select! {
            received = socket.recv_from(&mut buffer) => received,
            Some(_) = tasks.join_next() => continue,
        };
        // Windows reports here that an earlier client has ended.
        let Ok((length, source)) = received else {
            continue;
        };
        if only_source.is_some_and(|only| only != source) {
            continue;
        }
        let Some((to, payload)) = target.parse(&buffer[..length]).await else {
            continue;
        };

        let key = (source, to);
        let identify = || gate.standing(Protocol::Udp, source, server);
        let mut flow = flows.remove(&key).and_then(|flow| flow.renew(identify));
        if flow.is_none() {
            let standing = identify();
            let Some(client) = gate.admit(standing).filter(|client| client.check().is_ok()) else {
                continue;
            };

            let (outbound, waiting) = mpsc::channel(WAITING_MAX);
            only_source = has_header.then_some(source);
            tasks.spawn(carry(
                client,
                key.clone(),
                waiting,
                socket.clone(),
                has_header,
            ));
            flow = Some(Flow {
                outbound,
                standing,
                checked: Instant::now(),
            });
            make_room(&mut flows);
        }

        if let Some(flow) = flow {
            let _full = flow.outbound.try_send(payload.to_vec());
            flows.insert(key, flow);
        }
    }
}

impl Target {
    /// The target and the payload of a client's datagram. Fragments are dropped, as RFC 1928
    /// permits.
    async fn parse<'a>(&self, datagram: &'a [u8]) -> Option<((String, u16), &'a [u8])> {
        match self {
            Self::Fixed(HostPort { host, port }) => Some(((host.clone(), *port), datagram)),
            Self::InHeader => {
                let (fragment, to, payload) = parse_udp_request(datagram).await.ok()?;
                (fragment == 0).then(|| (to.into_string_and_port(), payload))
            }
        }
    }
}

impl Flow {
    /// Returns `None` if the flow has ended, or its client's port has gone to another kind of user.
    fn renew(mut self, identify: impl FnOnce() -> Standing) -> Option<Self> {
        if self.checked.elapsed() >= CHECK_INTERVAL {
            self.checked = (identify() == self.standing).then(Instant::now)?;
        }
        (!self.outbound.is_closed()).then_some(self)
    }
}

fn make_room(flows: &mut BTreeMap<FlowKey, Flow>) {
    flows.retain(|_, flow| !flow.outbound.is_closed());
    if flows.len() >= FLOWS_MAX
        && let Some(oldest) = flows
            .iter()
            .min_by_key(|(_, flow)| flow.checked)
            .map(|(key, _)| key.clone())
    {
        flows.remove(&oldest);
    }
}

/// Carries the datagrams of one flow in both directions, until it is idle or dropped, or must take
/// another way.
async fn carry(
    client: Client,
    (source, (host, port)): FlowKey,
    mut outbound: mpsc::Receiver<Vec<u8>>,
    socket: Arc<UdpSocket>,
    has_header: bool,
) -> anyhow::Result<()> {
    let (target, address) = client.connect_udp(&host, port).await?;

    let header = if has_header {
        new_udp_header(address)?
    } else {
        vec![]
    };
    let mut inbound = vec![0; header.len() + DATAGRAM_LENGTH_MAX];
    inbound[..header.len()].copy_from_slice(&header);

    let mut diverted = pin!(client.diverted_udp(&target, address));
    let is_unanswered = AtomicBool::new(false);
    let mut moved = pin!(async {
        loop {
            sleep(MOVE_CHECK_INTERVAL).await;
            if is_unanswered.swap(false, Relaxed) && client.has_moved(&host, address.ip()).await {
                return;
            }
        }
    });

    loop {
        tokio::select! {
            () = &mut diverted => return Ok(()),
            () = &mut moved, if matches!(target, Datagrams::Stack(..)) => return Ok(()),
            datagram = outbound.recv() => match datagram {
                Some(datagram) => {
                    let _lost = target.send(&datagram).await;
                    is_unanswered.store(true, Relaxed);
                }
                None => return Ok(()),
            },
            received = timeout(IDLE_TIMEOUT, target.recv(&mut inbound[header.len()..])) => {
                // After an error, such as a closed port, the next datagram starts a new flow.
                let length = header.len() + received??;
                is_unanswered.store(false, Relaxed);
                let _lost = socket.send_to(&inbound[..length], source).await;
            }
        }
    }
}
