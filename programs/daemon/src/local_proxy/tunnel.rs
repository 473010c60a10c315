//! Local ports with a fixed target, for `forward` and `nc`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, anyhow};
use hopmesh::engine::relay;
use problem::Warning;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use wire::HostPort;
use wire::service::Protocol;

use super::gate::{Client, Gate, Standing};
use super::tcp::{self, REQUEST_TIMEOUT};
use super::udp::{self, Target};

/// Problems that wait for the caller of `forward`. Further ones are dropped.
const PROBLEMS_MAX: usize = 16;
/// Time to find a typo in the target's name, before the port opens.
const NAME_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens a port for one caller of the API.
pub(crate) struct Tunnels {
    pub(super) runtime: Handle,
    pub(super) gate: Gate,
}

impl Tunnels {
    /// Opens a port, and returns its address and the problems of its clients. Dropping the receiver
    /// closes the port and its connections.
    pub(crate) async fn forward(
        self,
        listen: SocketAddr,
        to: HostPort,
        protocol: Protocol,
    ) -> anyhow::Result<(SocketAddr, mpsc::Receiver<Warning>)> {
        let Self { runtime, gate } = self;
        let (problems, receiver) = mpsc::channel(PROBLEMS_MAX);

        // A service may appear later, so this is no reason to fail.
        if let Ok(Err(error)) = timeout(NAME_CHECK_TIMEOUT, gate.dialer.resolve(&to.host)).await {
            let _has_room = problems.try_send(Warning::TargetUnresolved {
                reason: error.to_string(),
            });
        }

        let _entered = runtime.enter();
        let refusal = |error: io::Error| {
            let is_privileged = error.kind() == io::ErrorKind::PermissionDenied;
            let advice = if is_privileged {
                "a port above 1023"
            } else {
                "another port or address"
            };
            anyhow!("cannot listen at {listen} ({error}): choose {advice}")
        };

        let address = match protocol {
            Protocol::Tcp => {
                let listener =
                    TcpListener::from_std(platform::proxy::listen(listen, None).map_err(refusal)?)?;
                let address = listener.local_addr()?;
                runtime.spawn(async move {
                    let serve = |stream, client| {
                        forward_client(stream, client, to.clone(), problems.clone())
                    };
                    tokio::select! {
                        () = tcp::accept_all(&listener, &gate, serve) => {}
                        () = problems.closed() => {}
                    }
                });
                address
            }
            Protocol::Udp => {
                let socket =
                    UdpSocket::from_std(platform::proxy::receive(listen, None).map_err(refusal)?)?;
                let address = socket.local_addr()?;
                runtime.spawn(async move {
                    tokio::select! {
                        _ = udp::serve(socket, &gate, Target::Fixed(to)) => {}
                        () = problems.closed() => {}
                    }
                });
                address
            }
        };
        Ok((address, receiver))
    }

    /// Connects to a target, and returns a port at which the caller can take over the connection.
    pub(crate) async fn dial(self, to: HostPort) -> anyhow::Result<SocketAddr> {
        let Self { runtime, gate } = self;
        let (reply, outcome) = oneshot::channel();
        runtime.spawn(async move {
            let open = async {
                let client = gate
                    .admit(Standing::Owner)
                    .context("too many connections are open")?;
                let target = client.connect(&to.host, to.port).await;
                let target = target.with_context(|| format!("cannot connect to {to}"))?;
                anyhow::Ok((
                    client,
                    target,
                    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
                ))
            };

            let (_counted, target, listener) = match open.await {
                Ok(opened) => opened,
                Err(error) => return drop(reply.send(Err(error))),
            };

            let _gone = reply.send(listener.local_addr().map_err(Into::into));
            if let Ok(stream) = timeout(REQUEST_TIMEOUT, accept_caller(listener, &gate)).await {
                let _noticed_by_the_caller: io::Result<()> = relay(stream.into(), target).await;
            }
        });

        outcome.await.context("the daemon is shutting down")?
    }
}

async fn forward_client(
    stream: TcpStream,
    client: Client,
    to: HostPort,
    problems: mpsc::Sender<Warning>,
) -> anyhow::Result<()> {
    match client.connect(&to.host, to.port).await {
        Ok(target) => relay(stream.into(), target).await?,
        Err(error) => {
            platform::proxy::reset_when_closed(&stream);
            let _full = problems.try_send(Warning::TargetUnreachable {
                target: to.to_string(),
                reason: error.to_string(),
            });
        }
    }
    Ok(())
}

async fn accept_caller(listener: TcpListener, gate: &Gate) -> TcpStream {
    loop {
        let (stream, standing) = tcp::accept(&listener, gate).await;
        if standing != Standing::Stranger {
            return stream;
        }
    }
}
