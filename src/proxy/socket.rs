//! The sockets at which the proxy meets its clients: those of the system, or those of the node's
//! own stack.

use std::io;
use std::net::SocketAddr;

use tokio::task::JoinSet;

use crate::net::Connection;
use crate::socket::accept_all;
use crate::stack;

/// The two ends of a client's connection or datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    pub(crate) source: SocketAddr,
    pub(super) destination: SocketAddr,
}

impl Flow {
    /// Whether the client is in the mesh or on this machine, if the system cannot restrict a socket
    /// to them.
    pub(super) fn is_admitted(&self) -> bool {
        platform::proxy::admits(self.destination.ip(), self.source.ip())
    }
}

/// Waits for TCP clients.
pub(crate) enum TcpListener {
    System(tokio::net::TcpListener),
    /// A socket on a bridge of containers. They count as this machine, as they do for other members.
    Containers(tokio::net::TcpListener),
    Stack(stack::TcpListener),
}

impl TcpListener {
    /// Passes each client to `serve`, forever, which may spawn a task for it. Dropping the future
    /// aborts these tasks.
    pub(crate) async fn serve_all(&self, serve: impl Fn(Flow, Incoming, &mut JoinSet<()>)) {
        let accept = || self.next();
        accept_all(accept, |(flow, incoming), tasks| {
            if flow.is_admitted() {
                serve(flow, incoming, tasks);
            }
        })
        .await;
    }

    async fn next(&self) -> io::Result<(Flow, Incoming)> {
        match self {
            Self::System(listener) | Self::Containers(listener) => {
                let (stream, source) = listener.accept().await?;
                let mut flow = Flow {
                    source,
                    destination: stream.local_addr()?,
                };
                if matches!(self, Self::Containers(_)) {
                    flow.source.set_ip(flow.destination.ip());
                }
                Ok((flow, Incoming::System(ResetOnDrop::new(stream.into()))))
            }
            Self::Stack(listener) => {
                let incoming = listener.next().await?;
                let flow = Flow {
                    source: incoming.peer_addr(),
                    destination: incoming.local_addr(),
                };
                Ok((flow, Incoming::Stack(incoming)))
            }
        }
    }
}

/// A client that wants to connect. Dropping this sends it a reset.
pub(crate) enum Incoming {
    /// The system has already completed the handshake.
    System(ResetOnDrop),
    /// The SYN is unanswered, so a reset looks like a closed port.
    Stack(stack::Incoming),
}

impl Incoming {
    pub(crate) fn accept(self) -> io::Result<ResetOnDrop> {
        match self {
            Self::System(connection) => Ok(connection),
            Self::Stack(incoming) => Ok(ResetOnDrop::new(Connection::Stack(incoming.accept()?))),
        }
    }
}

/// A connection that is reset when it is dropped, or the process is killed: an interrupted transfer
/// must not look complete.
pub(crate) struct ResetOnDrop(Option<Connection>);

impl ResetOnDrop {
    /// Also makes the connection send without delay, and end if the other side has vanished.
    pub(crate) fn new(connection: Connection) -> Self {
        if let Connection::System(stream, _) = &connection {
            // These options are only optimizations.
            let _refused = platform::proxy::prepare(stream);
            platform::proxy::reset_when_closed(stream);
        }
        Self(Some(connection))
    }

    pub(crate) fn connection(&mut self) -> &mut Connection {
        self.0
            .as_mut()
            .expect("only `into_inner` takes the connection")
    }

    /// The connection, which now closes normally.
    pub(super) fn into_inner(mut self) -> Connection {
        let connection = self
            .0
            .take()
            .expect("only `into_inner` takes the connection");
        if let Connection::System(stream, _) = &connection {
            platform::proxy::finish_when_closed(stream);
        }
        connection
    }
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if let Some(connection) = &self.0 {
            connection.reset_when_closed();
        }
    }
}

/// Exchanges datagrams with UDP clients.
pub(super) enum UdpSocket {
    /// With its local address.
    System(tokio::net::UdpSocket, SocketAddr),
    Stack(stack::UdpSocket),
}

impl UdpSocket {
    /// Receives a datagram, and returns its length. Cancel-safe.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
        let (length, source, destination) = match self {
            Self::System(socket, local) => {
                let (length, source) = socket.recv_from(buffer).await?;
                (length, source, *local)
            }
            Self::Stack(socket) => socket.recv_between(buffer).await?,
        };
        Ok((
            length,
            Flow {
                source,
                destination,
            },
        ))
    }

    /// Sends a datagram to the source of a flow.
    pub(super) async fn reply(&self, datagram: &[u8], flow: Flow) -> io::Result<usize> {
        match self {
            Self::System(socket, _) => socket.send_to(datagram, flow.source).await,
            Self::Stack(socket) => {
                socket
                    .send_between(datagram, flow.destination, flow.source)
                    .await
            }
        }
    }
}
