//! `hopmesh open`, the visitor's end: connects to the owner of a link, and offers the service at a
//! local port.

mod gate;

use std::io::{BufRead, IsTerminal, Read};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use quinn::{Connection, ConnectionError, ReadError};
use sdk::{Options, durable, print_line};
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::gate::Gate;
use crate::directory::Known;
use crate::finder::{Finder, Path, Purpose};
use crate::limits::{
    CHECK_INTERVAL, HANDSHAKE_TIMEOUT, INPUT_BYTES_MAX, INPUT_LINES_MAX, OPEN_TIMEOUT,
    PAYLOAD_BYTES_MAX, PROBE_TIMEOUT,
};
use crate::link::{Link, LinkError, Protocol, derive};
use crate::network::{Bootstrap, Network};
use crate::search::Search;
use crate::shares::{PathKind, Refusal};
use crate::socket::OWNER;
use crate::tunnel::{self, Payloads, UNREACHABLE};
use crate::{poll_while, quic};

const NO_ANSWER: &str = "the owner does not answer: its machine may be off, the link may have \
    ended, or this network may block UDP; between two strict NATs, the owner needs a member with \
    a public address that runs hopmesh-share";

/// Make a shared service available at a local port, without joining its network
#[derive(Debug, Parser)]
#[command(bin_name = "hopmesh open", version)]
#[command(after_help = "Example:\n  \
        hopmesh open hopshare1… --port 8080\n\n\
        Owners create links with `hopmesh share`.")]
pub struct OpenCommand {
    /// The link. If it is missing or -, it is read from standard input, where other users cannot
    /// see it
    link: Vec<String>,
    /// Port at 127.0.0.1 [default: any free port]
    #[arg(long)]
    port: Option<u16>,
    /// Let all users of this machine use the port, not only you and root
    #[arg(long)]
    all_users: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    options: Options,
}

impl OpenCommand {
    /// Runs the command until a signal or the end of the link.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn run(self) -> Result<()> {
        let link = if self.link.iter().all(|word| word == "-") {
            read_link()
        } else {
            self.link.join(" ").parse()
        }?;
        link.check_expiry()?;
        Known::use_key(&self.options, &link.key);
        let bound = Port::bind(link.protocol, self.port.unwrap_or(0)).await;
        let (address, port) =
            bound.context("cannot listen on the local port; choose another with --port")?;
        let network = Network::new(0, &self.bootstrap).context("cannot open a UDP socket")?;
        let seed = stored_seed(&self.options).unwrap_or_else(sdk::random);
        let token = derive(&seed, &[&link.key[..], &link.secret].concat());
        let search = Search::new(network.clone(), link, Purpose::Visit);
        let visitor = Visitor {
            search,
            token,
            address,
            gate: Gate::new(address, self.all_users),
            is_json: self.options.json,
        };
        let result = sdk::serve(visitor.run(&port)).await;
        network.close().await;
        result
    }
}

/// Reads lines until they contain a link. On a terminal, an empty line also ends the input.
fn read_link() -> Result<Link, LinkError> {
    let input = std::io::stdin().lock();
    let mut text = String::new();
    let is_terminal = input.is_terminal();
    if is_terminal {
        eprintln!("Paste the link, then press Enter twice:");
    }
    for line in input
        .take(INPUT_BYTES_MAX)
        .lines()
        .take(INPUT_LINES_MAX)
        .map_while(Result::ok)
    {
        text = format!("{text}{line}\n");
        if text.parse::<Link>().is_ok() || (is_terminal && line.is_empty()) {
            break;
        }
    }
    text.parse()
}

struct Visitor {
    search: Search,
    /// Identifies this visitor to this share only.
    token: [u8; 16],
    /// The address of the [`Port`].
    address: SocketAddr,
    gate: Gate,
    is_json: bool,
}

/// The local end of the service, on loopback.
enum Port {
    Tcp(TcpListener),
    Udp(UdpSocket),
}

impl Visitor {
    /// Serves the port until the link ends, which is always an error.
    async fn run(&self, port: &Port) -> Result<()> {
        let expiry = poll_while(CHECK_INTERVAL, || self.search.link.check_expiry().is_ok());
        tokio::select! {
            failure = self.stay_connected(port) => failure,
            reason = self.search.run() => Err(reason.into()),
            () = expiry => Err(Refusal::Expired.into()),
        }
    }

    async fn stay_connected(&self, port: &Port) -> Result<()> {
        let (mut connection, mut path) = timeout(OPEN_TIMEOUT, self.connect(true))
            .await
            .ok()
            .context(NO_ANSWER)??;
        let address = self.address;
        let place = match self.search.link.protocol {
            Protocol::Tcp => format!("{address} (for a web page: http://{address}/)"),
            Protocol::Udp => format!("{address} (UDP)"),
        };
        let way = self.kind(path).name();
        let text =
            format!("The service is at {place}.\nThe path is {way}. Press Ctrl-C to close it.");
        self.report("open", Some(path), &text)?;
        loop {
            let mut tasks = JoinSet::new();
            tokio::select! {
                _ = connection.closed() => {}
                _ = port.serve(&self.gate, &connection, &mut tasks) => {}
                restarted = self.follow(path) => restarted?,
            }
            connection
                .close_reason()
                .and_then(refusal)
                .map_or(Ok(()), Err)?;
            connection.close(0u32.into(), b"");
            drop(tasks);
            self.report("lost", None, "The connection has ended; reconnecting.")?;
            self.search.report(Finder::handle_connection_end);
            (connection, path) = self.connect(false).await?;
            self.report("reconnected", Some(path), "Connected again.")?;
        }
    }

    /// Retries until the owner admits or rejects us. A returning visitor waits for a busy owner.
    async fn connect(&self, is_first: bool) -> Result<(Connection, Path), Refusal> {
        loop {
            let path = self.search.next_path(None).await;
            self.steer(path);
            match timeout(HANDSHAKE_TIMEOUT, self.enter()).await {
                Ok(Ok(connection)) => return Ok((connection, path)),
                Ok(Err(error)) => {
                    tracing::debug!("the handshake has failed: {error:#}");
                    let reason = error.downcast().ok().and_then(refusal);
                    reason
                        .filter(|&reason| is_first || reason != Refusal::Busy)
                        .map_or(Ok(()), Err)?;
                }
                Err(_silent) => {}
            }
            self.search
                .report(|finder, now| finder.handle_failed_handshake(path, now));
        }
    }

    async fn enter(&self) -> Result<Connection> {
        let connection = handshake(&self.search, OWNER).await?;
        quic::raise_limits(&connection, self.search.link.protocol);
        let (mut request, mut answer) = connection.open_bi().await?;
        let is_sent = request
            .write_all(&[self.search.link.secret, self.token].concat())
            .await
            .is_ok();
        if is_sent && answer.read_u8().await.is_ok() {
            Ok(connection)
        } else {
            Err(connection.closed().await.into())
        }
    }

    /// Moves the connection to each new path. Returns when the agent has restarted, and so has lost
    /// the connection.
    async fn follow(&self, mut path: Path) -> Result<()> {
        loop {
            let next = self.search.next_path(Some(path)).await;
            if next.run != path.run {
                return Ok(());
            }
            path = next;
            self.steer(path);
            let way = self.kind(path).name();
            self.report("moved", Some(path), &format!("Changed to a {way} path."))?;
        }
    }

    fn kind(&self, path: Path) -> PathKind {
        PathKind::of(self.search.network.socket.path(path.route))
    }

    fn steer(&self, path: Path) {
        let socket = &self.search.network.socket;
        socket.steer(socket.path(path.route));
    }

    fn report(&self, event: &str, path: Option<Path>, text: &str) -> Result<()> {
        let protocol = self.search.link.protocol;
        let way = path.map(|path| self.kind(path));
        let json =
            json!({ "event": event, "address": self.address, "protocol": protocol, "way": way });
        print_line(if self.is_json {
            json.to_string()
        } else {
            text.into()
        })
    }
}

impl Port {
    /// Binds a port of 127.0.0.1; 0 means any.
    async fn bind(protocol: Protocol, port: u16) -> std::io::Result<(SocketAddr, Self)> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        match protocol {
            Protocol::Tcp => {
                sdk::bind(address).and_then(|tcp| Ok((tcp.local_addr()?, Self::Tcp(tcp))))
            }
            Protocol::Udp => UdpSocket::bind(address)
                .await
                .and_then(|udp| Ok((udp.local_addr()?, Self::Udp(udp)))),
        }
    }

    /// Returns when the connection has failed.
    async fn serve(
        &self,
        gate: &Gate,
        connection: &Connection,
        tasks: &mut JoinSet<()>,
    ) -> Option<()> {
        match self {
            Self::Tcp(listener) => serve_tcp(listener, gate, connection, tasks).await,
            Self::Udp(socket) => serve_udp(socket, gate, connection).await,
        }
    }
}

async fn serve_tcp(
    listener: &TcpListener,
    gate: &Gate,
    connection: &Connection,
    tasks: &mut JoinSet<()>,
) -> Option<()> {
    loop {
        let Ok((client, from)) = listener.accept().await else {
            sleep(CHECK_INTERVAL).await;
            continue;
        };
        if !gate.admits_connection(from) {
            continue;
        }
        let (mut send, receive) = connection.open_bi().await.ok()?;
        // The owner sees a stream only when it has data, and in some protocols the server sends
        // first.
        send.write_all(&[0]).await.ok()?;
        while tasks.try_join_next().is_some() {}
        tasks.spawn_local(async move {
            let never = CancellationToken::new();
            let Err(error) = tunnel::splice(client, send, receive, &never).await else {
                return;
            };
            if error
                .downcast::<ReadError>()
                .is_ok_and(|error| error == ReadError::Reset(UNREACHABLE))
            {
                eprintln!(
                    "The link works, but the service does not answer or is busy: ask its owner."
                );
            }
        });
    }
}

async fn serve_udp(socket: &UdpSocket, gate: &Gate, connection: &Connection) -> Option<()> {
    let payloads = Payloads::new(connection.clone());
    let mut large = JoinSet::new();
    let mut flows = tunnel::flows();
    let mut last = 0u32;
    let mut buffer = vec![0; PAYLOAD_BYTES_MAX];
    loop {
        tokio::select! {
            received = socket.recv_from(&mut buffer) => {
                let (length, client) = received.ok()?;
                if !gate.admits_datagram(client) {
                    continue;
                }
                let flow = flows.get_or_insert(client, || {
                    last = last.wrapping_add(1);
                    last
                });
                payloads.send(*flow, &buffer[..length]);
            }
            received = payloads.receive(&mut large) => {
                let (flow, payload) = received?;
                if let Some((&client, _)) = flows.iter().find(|(_, number)| **number == flow) {
                    flows.promote(&client);
                    let _lost = socket.send_to(&payload, client).await;
                }
            }
        }
    }
}

/// Measures the round-trip time to the owner of a link. The secret is not sent, so this counts as
/// neither a use nor a visit.
pub(crate) async fn probe(network: &Rc<Network>, link: &Link) -> Option<Duration> {
    let search = Search::new(network.clone(), link.clone(), Purpose::Measurement);
    let connect = async {
        handshake(
            &search,
            network.socket.path(search.next_path(None).await.route),
        )
        .await
    };
    tokio::select! {
        connection = timeout(PROBE_TIMEOUT, connect) => Some(connection.ok()?.ok()?.rtt()),
        _ = search.run() => None,
    }
}

async fn handshake(Search { network, link, .. }: &Search, path: SocketAddr) -> Result<Connection> {
    let name = quic::server_name(&link.secret);
    Ok(network
        .endpoint
        .connect_with(quic::client(link.key)?, path, &name)?
        .await?)
}

fn refusal(error: ConnectionError) -> Option<Refusal> {
    let ConnectionError::ApplicationClosed(close) = error else {
        return None;
    };
    let reasons = [
        Refusal::Expired,
        Refusal::Stopped,
        Refusal::UsedUp,
        Refusal::Busy,
        Refusal::Unknown,
    ];
    reasons
        .into_iter()
        .find(|&reason| reason as u64 == close.error_code.into_inner())
}

/// The seed that identifies a later `open` as the same visitor, if this user can store one.
fn stored_seed(options: &Options) -> Option<[u8; 32]> {
    let path = state_directory(options)?.join("visitor");
    let read = || std::fs::read(&path).ok()?.try_into().ok();
    let create = || durable::write(&path, &sdk::random::<32>(), durable::PRIVATE).ok();
    read().or_else(|| create().and_then(|()| read()))
}

/// Creates this user's directory for `open` and `find`, if possible.
pub(crate) fn state_directory(options: &Options) -> Option<PathBuf> {
    let variable = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let base = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    let directory = options
        .state_dir
        .clone()
        .or_else(|| Some(base?.join("hopmesh")))?;
    durable::create_directory(&directory, 0o700)
        .is_ok()
        .then_some(directory)
}
