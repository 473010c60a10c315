//! The visitor's end: connects to the owner of a link, and offers the service at a local port.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use quinn::{Connection, ConnectionError, ReadError};
use sdk::Options;
use sdk::durable;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::finder::{Finder, Path};
use crate::limits::{CHECK_INTERVAL, HANDSHAKE_TIMEOUT, OPEN_TIMEOUT, PAYLOAD_BYTES_MAX, PROBE_TIMEOUT};
use crate::link::{Link, Protocol, derive};
use crate::network::Network;
use crate::quic;
use crate::shares::Refusal;
use crate::socket::OWNER;
use crate::store::PathKind;
use crate::tunnel::{self, Flows, Payloads, UNREACHABLE};

const NO_ANSWER: &str = "the owner does not answer: its machine may be off, the link may have ended, or this \
    network may block UDP; between two strict NATs, the owner needs a member with a public address that runs hopmesh-share";

pub(crate) struct Visitor {
    network: Rc<Network>,
    link: Link,
    finder: Finder,
    /// Identifies this visitor to this share only.
    token: [u8; 16],
}

/// The local end of the service, on loopback.
pub(crate) enum Port {
    Tcp(TcpListener),
    Udp(UdpSocket),
}

/// A change that the user should see.
#[derive(Clone, Copy)]
pub(crate) enum Progress {
    Open(PathKind),
    Moved(PathKind),
    Lost,
    Reconnected(PathKind),
}

impl Visitor {
    pub(crate) fn new(network: Rc<Network>, link: Link, options: &Options) -> Self {
        let token = derive(
            &stored_seed(options).unwrap_or_else(sdk::random),
            &[&link.key[..], &link.secret].concat(),
        );
        Self { finder: Finder::new(network.clone(), link.clone()), network, link, token }
    }

    /// Serves the port until the link ends, which is always an error.
    pub(crate) async fn run(&self, port: &Port, report: impl Fn(Progress) -> Result<()>) -> Result<()> {
        let expiry = async {
            while self.link.check_expiry().is_ok() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            failure = self.stay_connected(port, &report) => failure,
            reason = self.finder.run() => Err(reason.into()),
            () = expiry => Err(Refusal::Expired.into()),
        }
    }

    async fn stay_connected(&self, port: &Port, report: &impl Fn(Progress) -> Result<()>) -> Result<()> {
        let (mut connection, mut path) =
            timeout(OPEN_TIMEOUT, self.connect(true)).await.ok().context(NO_ANSWER)??;
        report(Progress::Open(PathKind::of(path.address)))?;
        loop {
            let mut tasks = JoinSet::new();
            tokio::select! {
                _ = connection.closed() => {}
                _ = port.serve(&connection, &mut tasks) => {}
                restarted = self.follow(path, report) => restarted?,
            }
            connection.close_reason().and_then(refusal).map_or(Ok(()), Err)?;
            connection.close(0u32.into(), b"");
            drop(tasks);
            report(Progress::Lost)?;
            self.finder.recheck();
            (connection, path) = self.connect(false).await?;
            report(Progress::Reconnected(PathKind::of(path.address)))?;
        }
    }

    /// Retries until the owner admits or rejects us. A returning visitor waits for a busy owner.
    async fn connect(&self, is_first: bool) -> Result<(Connection, Path), Refusal> {
        loop {
            let path = self.finder.next_path(None).await;
            self.network.socket.steer(path.address);
            match timeout(HANDSHAKE_TIMEOUT, self.enter()).await {
                Ok(Ok(connection)) => return Ok((connection, path)),
                Ok(Err(error)) => {
                    tracing::debug!("the handshake has failed: {error:#}");
                    let reason = error.downcast().ok().and_then(refusal);
                    reason.filter(|&reason| is_first || reason != Refusal::Busy).map_or(Ok(()), Err)?;
                }
                Err(_silent) => {}
            }
            self.finder.reject(path);
        }
    }

    async fn enter(&self) -> Result<Connection> {
        let connection = handshake(&self.network, &self.link, OWNER).await?;
        quic::raise_limits(&connection, self.link.protocol);
        let (mut request, mut answer) = connection.open_bi().await?;
        let is_sent = request.write_all(&[self.link.secret, self.token].concat()).await.is_ok();
        if is_sent && answer.read_u8().await.is_ok() {
            Ok(connection)
        } else {
            Err(connection.closed().await.into())
        }
    }

    /// Moves the connection to each new path. Returns when the agent has restarted, and so has lost the connection.
    async fn follow(&self, mut path: Path, report: &impl Fn(Progress) -> Result<()>) -> Result<()> {
        loop {
            let next = self.finder.next_path(Some(path)).await;
            if next.run != path.run {
                return Ok(());
            }
            path = next;
            self.network.socket.steer(path.address);
            report(Progress::Moved(PathKind::of(path.address)))?;
        }
    }
}

impl Port {
    /// Binds a port of 127.0.0.1; 0 means any.
    pub(crate) async fn bind(protocol: Protocol, port: u16) -> std::io::Result<(SocketAddr, Self)> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        match protocol {
            Protocol::Tcp => sdk::bind(address).and_then(|tcp| Ok((tcp.local_addr()?, Self::Tcp(tcp)))),
            Protocol::Udp => {
                UdpSocket::bind(address).await.and_then(|udp| Ok((udp.local_addr()?, Self::Udp(udp))))
            }
        }
    }

    /// Returns when the connection has failed.
    async fn serve(&self, connection: &Connection, tasks: &mut JoinSet<()>) -> Option<()> {
        match self {
            Self::Tcp(listener) => serve_tcp(listener, connection, tasks).await,
            Self::Udp(socket) => serve_udp(socket, connection).await,
        }
    }
}

async fn serve_tcp(listener: &TcpListener, connection: &Connection, tasks: &mut JoinSet<()>) -> Option<()> {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            sleep(CHECK_INTERVAL).await;
            continue;
        };
        let (mut send, receive) = connection.open_bi().await.ok()?;
        // The owner sees a stream only when it has data, and in some protocols the server sends first.
        send.write_all(&[0]).await.ok()?;
        while tasks.try_join_next().is_some() {}
        tasks.spawn_local(async move {
            let Err(error) = tunnel::splice(client, send, receive).await else { return };
            if error.downcast::<ReadError>().is_ok_and(|error| error == ReadError::Reset(UNREACHABLE)) {
                eprintln!("The link works, but the service does not answer or is busy: ask its owner.");
            }
        });
    }
}

async fn serve_udp(socket: &UdpSocket, connection: &Connection) -> Option<()> {
    let payloads = Payloads::new(connection.clone());
    let mut large = JoinSet::new();
    let mut flows = Flows::default();
    let mut last = 0u32;
    let mut buffer = vec![0; PAYLOAD_BYTES_MAX];
    loop {
        tokio::select! {
            received = socket.recv_from(&mut buffer) => {
                let (length, client) = received.ok()?;
                let known = flows.find(|&(_, address)| address == client).map(|&(flow, _)| flow);
                if known.is_none() {
                    last = last.wrapping_add(1);
                    flows.add((last, client));
                }
                payloads.send(known.unwrap_or(last), &buffer[..length]);
            }
            received = payloads.receive(&mut large) => {
                let (flow, payload) = received?;
                if let Some(&(_, client)) = flows.find(|&(number, _)| number == flow) {
                    let _lost = socket.send_to(&payload, client).await;
                }
            }
        }
    }
}

/// Measures the round-trip time to the owner of a link. The secret is not sent, so this counts as neither a
/// use nor a visit.
pub(crate) async fn probe(network: &Rc<Network>, link: &Link) -> Option<Duration> {
    let finder = Finder::restricted(network.clone(), link.clone());
    let connect = async { handshake(network, link, finder.next_path(None).await.address).await };
    tokio::select! {
        connection = timeout(PROBE_TIMEOUT, connect) => Some(connection.ok()?.ok()?.rtt()),
        _ = finder.run() => None,
    }
}

async fn handshake(network: &Network, link: &Link, path: SocketAddr) -> Result<Connection> {
    Ok(network
        .endpoint
        .connect_with(quic::client(link.key)?, path, &quic::server_name(&link.secret))?
        .await?)
}

fn refusal(error: ConnectionError) -> Option<Refusal> {
    let ConnectionError::ApplicationClosed(close) = error else { return None };
    let reasons = [Refusal::Expired, Refusal::Stopped, Refusal::UsedUp, Refusal::Busy, Refusal::Unknown];
    reasons.into_iter().find(|&reason| reason as u64 == close.error_code.into_inner())
}

/// The seed that identifies a later `open` as the same visitor, if this user can store one.
fn stored_seed(options: &Options) -> Option<[u8; 32]> {
    let path = state_directory(options)?.join("visitor");
    let read = || std::fs::read(&path).ok()?.try_into().ok();
    read()
        .or_else(|| durable::write(&path, &sdk::random::<32>(), durable::PRIVATE).ok().and_then(|()| read()))
}

/// Creates this user's directory for `open` and `find`, if possible.
pub(crate) fn state_directory(options: &Options) -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    let directory = options.state_dir.clone().or_else(|| Some(base?.join("hopmesh")))?;
    durable::create_directory(&directory, 0o700).is_ok().then_some(directory)
}
