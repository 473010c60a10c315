//! UDP for local programs: each pair of a client's socket and a target is a flow with its own
//! socket.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use fast_socks5::{new_udp_header, parse_udp_request};
use hopmesh::engine::{Datagrams, FlowTable};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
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

/// The kind of user who has a flow's port, and when we last checked that.
struct Sender {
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
    let mut flows: FlowTable<FlowKey, Sender, Vec<u8>> = FlowTable::new(WAITING_MAX);
    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];

    loop {
        let received = tokio::select! {
            received = socket.recv_from(&mut buffer) => received,
            () = flows.remove_ended() => continue,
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
        let known = flows.state_mut(&key);
        if !known.is_some_and(|sender| sender.is_unchanged(identify)) {
            flows.end(&key);
            let standing = identify();
            let Some(client) = gate.admit(standing).filter(|client| client.check().is_ok()) else {
                continue;
            };
            only_source = has_header.then_some(source);

            if flows.count() >= FLOWS_MAX {
                flows.end_oldest(..);
            }
            let sender = Sender {
                standing,
                checked: Instant::now(),
            };
            flows.start(key.clone(), sender, |waiting| {
                let carried = carry(client, key.clone(), waiting, socket.clone(), has_header);
                async move {
                    // UDP cannot report a failure. The next datagram starts a new flow.
                    let _failed = carried.await;
                }
            });
        }

        flows.send(&key, payload.to_vec()).await;
    }
}

impl Target {
    /// The target and the payload of a client's datagram. Fragments are dropped, as RFC 1928
    /// permits.
    pub(super) async fn parse<'a>(&self, datagram: &'a [u8]) -> Option<((String, u16), &'a [u8])> {
        match self {
            Self::Fixed(HostPort { host, port }) => Some(((host.clone(), *port), datagram)),
            Self::InHeader => {
                let (fragment, to, payload) = parse_udp_request(datagram).await.ok()?;
                (fragment == 0).then(|| (to.into_string_and_port(), payload))
            }
        }
    }
}

impl Sender {
    /// Returns `false` if the client's port has gone to another kind of user.
    fn is_unchanged(&mut self, identify: impl FnOnce() -> Standing) -> bool {
        if self.checked.elapsed() < CHECK_INTERVAL {
            return true;
        }
        self.checked = Instant::now();
        identify() == self.standing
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
            () = &mut moved, if matches!(target, Datagrams::Stack(..)) => return Ok(()),
            datagram = outbound.recv() => match datagram {
                Some(datagram) => {
                    let sent = target.send(&datagram).await;
                    if sent.is_err_and(|error| error.kind() == io::ErrorKind::NetworkUnreachable) {
                        return Ok(());
                    }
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
