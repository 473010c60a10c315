//! `forward` and `nc`: connect programs that know no proxy to a host in the mesh.

use std::io::{self, IsTerminal, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use clap::Subcommand;
use cmdline::{Context, Failure};
use platform::proxy;
use tonic::Code;
use wire::HostPort;

use super::client::{BROKEN, Daemon};

/// The daemon takes up to 15 s for a name, and 30 s for the connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between the attempts of `forward` to reach a node that has stopped.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// Bytes that `nc` copies at once.
const CHUNK_LENGTH: usize = 64 << 10;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Forward a local port to a machine or service, until interrupted
    #[command(after_help = "Example:\n  \
            hopmesh forward 5432 db:5432\n  \
            hopmesh forward --udp 5353 nas:53\n\n\
            Only you and root can use the port, unless you allow others.")]
    Forward {
        /// Port on 127.0.0.1, or ADDRESS:PORT; 0 selects a free port
        #[arg(value_name = "LOCAL", value_parser = local)]
        local: SocketAddr,
        /// Name or address of the target, and its port
        #[arg(value_name = "NAME:PORT", value_parser = target)]
        to: HostPort,
        /// Forward UDP instead of TCP
        #[arg(long)]
        udp: bool,
        /// Name or ID of another user who may use the port, or `everyone`; can be repeated
        #[arg(long, value_name = "USER")]
        allow: Vec<String>,
    },
    /// Connect standard input and output to a port of a machine or service
    #[command(after_help = "Example:\n  \
        hopmesh nc nas 22\n\n\
        For ssh, add `ProxyCommand hopmesh nc %h %p` to ~/.ssh/config. The command ends when both \
        sides have stopped sending; on a terminal, when the other side has.")]
    Nc {
        /// Name or address of the target
        #[arg(value_name = "MACHINE|GUEST")]
        host: String,
        /// Its port
        #[arg(value_parser = clap::value_parser!(u16).range(1..))]
        port: u16,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self {
            Self::Forward {
                local,
                to,
                udp,
                allow,
            } => {
                let protocol = if udp {
                    api::Protocol::Udp
                } else {
                    api::Protocol::Tcp
                };
                let request = api::ForwardRequest {
                    listen: local.to_string(),
                    to: to.to_string(),
                    protocol: protocol.into(),
                    allow,
                };
                forward(request, context, err)
            }
            Self::Nc { host, port } => {
                let host = host.trim_matches(['[', ']']).to_owned();
                let stream = connect(&HostPort { host, port }, context)?;
                copy(stream, context)
            }
        }
    }
}

fn local(text: &str) -> Result<SocketAddr, String> {
    let port = text
        .parse()
        .map(|port| SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port));
    port.or_else(|_| text.parse())
        .map_err(|_| "expected a port, or an address with a port".to_owned())
}

fn target(text: &str) -> Result<HostPort, &'static str> {
    text.parse()
        .map_err(|_| "expected a name or address with a port, such as db:5432")
}

/// Keeps the port open, and opens it again after each restart of the node.
fn forward(
    mut request: api::ForwardRequest,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let network_of = |daemon: &Daemon| {
        daemon
            .status()
            .map(|status| status.network.map(|network| network.id))
    };

    let mut daemon = Daemon::reach(context)?;
    let network = network_of(&daemon)?;
    let mut replies =
        daemon.call(async |client| client.tunnels().forward(request.clone()).await)?;

    loop {
        while let Ok(Some(reply)) = daemon.next(&mut replies) {
            // The node may have chosen the port.
            request.listen.clone_from(&reply.listen);
            if reply.problem.is_empty() || context.json() {
                let line = format!(
                    "Forwarding {} to {}; Ctrl-C stops it.",
                    reply.listen, request.to
                );
                context.print(&reply, [line])?;
            } else {
                let _closed = writeln!(err, "Warning: {}", sdk::clean(&reply.problem));
            }
        }

        let _closed = writeln!(err, "Warning: the node has stopped: waiting for it");
        (daemon, replies) = loop {
            daemon.pause(RECONNECT_INTERVAL);
            let Some(daemon) = Daemon::find(context)? else {
                continue;
            };
            let Ok(now) = network_of(&daemon) else {
                continue;
            };

            if now != network {
                return Err(Failure::Failed(
                    "this machine is now in another network".to_owned(),
                ));
            }
            match daemon.call(async |client| client.tunnels().forward(request.clone()).await) {
                Err(error) if BROKEN.contains(&error.code()) => {}
                opened => break (daemon, opened?),
            }
        };
    }
}

fn connect(to: &HostPort, context: &Context<'_>) -> Result<TcpStream, Failure> {
    let request = api::DialRequest { to: to.to_string() };
    let daemon = Daemon::reach(context)?;
    let has_tun = || daemon.status().is_ok_and(|status| !status.is_userspace);
    let reply = daemon.call_within(DIAL_TIMEOUT, async |client| {
        client.tunnels().dial(request).await
    });
    let connected = match reply {
        Ok(reply) => TcpStream::connect(reply.address),
        // Every user can use a TUN device. Without one, this connection would leave outside the
        // mesh.
        Err(refusal) if refusal.code() == Code::PermissionDenied && has_tun() => {
            TcpStream::connect((to.host.as_str(), to.port))
        }
        Err(error) => return Err(error.into()),
    };
    connected.map_err(|error| Failure::Failed(format!("cannot connect to {to}: {error}")))
}

/// Copies in both directions. Each of them ends on its own.
fn copy(mut stream: TcpStream, context: &mut Context<'_>) -> Result<(), Failure> {
    let lost = |error: io::Error| Failure::Failed(format!("the connection is lost: {error}"));
    stream.set_nodelay(true).map_err(lost)?;
    let mut outbound = stream.try_clone().map_err(lost)?;

    // If this process is killed or its input fails, a part must not look like the whole.
    proxy::reset_when_closed(&stream);
    let sender = std::thread::spawn(move || {
        let copied = io::copy(&mut io::stdin().lock(), &mut outbound);
        let ended = if copied.is_ok() {
            proxy::finish_when_closed(&outbound);
            Shutdown::Write
        } else {
            // This ends the loop below, and sends nothing.
            Shutdown::Read
        };
        let _already_closed = outbound.shutdown(ended);
        copied.map(drop)
    });

    let mut buffer = vec![0; CHUNK_LENGTH];
    loop {
        match stream.read(&mut buffer).map_err(lost)? {
            0 => break,
            length => context.write_raw(&buffer[..length])?,
        }
    }

    if io::stdin().is_terminal() {
        proxy::finish_when_closed(&stream);
        return Ok(());
    }
    platform::process::close_stdout();
    // Standard output is closed, so only the exit status can report a failure.
    sender
        .join()
        .ok()
        .and_then(Result::ok)
        .ok_or(Failure::AlreadyReported)
}
