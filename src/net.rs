//! Connections that reach the mesh through the kernel or through the userspace [`Stack`], whichever
//! the node has.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use ipnet::IpNet;
use platform::listeners;
use platform::sync::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wire::service::Protocol;

use crate::socket::connect_udp;
use crate::stack::{self, Route, Stack};

/// How programs on this machine reach the mesh. It is cheap to clone.
#[derive(Debug, Clone)]
pub enum Network {
    /// Through the kernel and a TUN device.
    System,
    /// Through a stack in this process. Addresses outside the mesh are still reached through the
    /// kernel.
    Stack(Stack),
}

impl Network {
    /// Whether the node has its own TCP/IP stack instead of an interface on the machine.
    #[must_use]
    pub fn is_userspace(&self) -> bool {
        matches!(self, Self::Stack(_))
    }

    /// Connects to any address, along its route.
    ///
    /// # Errors
    /// Those of a connection, and `NetworkUnreachable` if the address has no route.
    pub async fn connect(&self, remote: SocketAddr) -> io::Result<Connection> {
        match self.stack_for(remote.ip())? {
            Some(stack) => stack.connect(remote).await.map(Connection::Stack),
            None => {
                let stream = tokio::net::TcpStream::connect(remote).await?;
                Ok(Connection::System(stream, self.diversion(remote.ip())))
            }
        }
    }

    /// Opens a UDP socket on a random port, which exchanges datagrams only with `remote`.
    ///
    /// # Errors
    /// Like [`Network::connect`].
    pub async fn connect_udp(&self, remote: SocketAddr) -> io::Result<Datagrams> {
        let canonical = SocketAddr::new(remote.ip().to_canonical(), remote.port());
        match self.stack_for(remote.ip())? {
            Some(stack) => Ok(Datagrams::Stack(stack.bind(0)?, canonical)),
            None => {
                let socket = connect_udp(remote).await?;
                Ok(Datagrams::System(socket, self.diversion(remote.ip())))
            }
        }
    }

    /// The TCP ports at which servers wait for clients from the mesh.
    pub(crate) fn tcp_server_ports(&self) -> Vec<u16> {
        match self {
            Self::Stack(stack) => stack.tcp_server_ports(),
            Self::System => {
                let sockets = listeners::list(Protocol::Tcp).unwrap_or_default();
                sockets.iter().map(|it| it.address.port()).collect()
            }
        }
    }

    /// Ends the TCP connections between our `own` mesh addresses and machines that are `gone`.
    /// Their programs would otherwise wait for minutes, or for ever.
    pub(crate) fn reset_connections(&self, own: &[IpAddr], gone: &[IpNet]) {
        let is_gone = |remote: IpAddr| gone.iter().any(|prefix| prefix.contains(&remote));
        match self {
            Self::Stack(stack) => stack.reset_connections(is_gone),
            Self::System => {
                let is_cut = |local, remote| own.contains(&local) && is_gone(remote);
                if let Err(error) = listeners::reset_connections(is_cut) {
                    tracing::debug!(%error, "cannot reset the connections of a former member");
                }
            }
        }
    }

    /// With a TUN device, the kernel applies the node's routes itself.
    fn diversion(&self, destination: IpAddr) -> Diversion {
        let Self::Stack(stack) = self.clone() else {
            return Diversion::default();
        };
        let diverted = async move { stack.diverted(destination).await };
        Diversion(Mutex::new(Watch::Waiting(Box::pin(diverted))))
    }

    /// The stack, if traffic to `destination` must take it.
    fn stack_for(&self, destination: IpAddr) -> io::Result<Option<&Stack>> {
        let Self::Stack(stack) = self else {
            return Ok(None);
        };
        match stack.route(destination) {
            Route::Mesh => Ok(Some(stack)),
            Route::Outside => Ok(None),
            Route::Blocked => {
                let message = format!(
                    "{destination} may be reached only through the mesh, which has no route to it"
                );
                Err(io::Error::new(ErrorKind::NetworkUnreachable, message))
            }
        }
    }
}

/// Fails a socket of the kernel once its destination may no longer be reached that way, for example
/// because an exit was chosen. The default never does.
#[derive(Default)]
pub struct Diversion(Mutex<Watch>);

#[derive(Default)]
enum Watch {
    #[default]
    Never,
    Waiting(Pin<Box<dyn Future<Output = ()> + Send>>),
    Diverted,
}

impl Diversion {
    /// Fails after the diversion. Otherwise the diversion wakes the task of `context`.
    fn check(&self, context: &mut Context<'_>) -> io::Result<()> {
        let mut watch = lock(&self.0);
        if let Watch::Waiting(diverted) = &mut *watch
            && diverted.as_mut().poll(context).is_ready()
        {
            *watch = Watch::Diverted;
        }

        if matches!(*watch, Watch::Diverted) {
            let message = "the destination may now be reached only through the mesh";
            return Err(io::Error::new(ErrorKind::NetworkUnreachable, message));
        }
        Ok(())
    }
}

impl std::fmt::Debug for Diversion {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Diversion").finish_non_exhaustive()
    }
}

/// A TCP connection.
#[derive(Debug)]
pub enum Connection {
    /// One of the kernel.
    System(tokio::net::TcpStream, Diversion),
    /// One of the userspace stack.
    Stack(stack::TcpStream),
}

impl From<tokio::net::TcpStream> for Connection {
    /// For a connection that the node's routes do not concern.
    fn from(stream: tokio::net::TcpStream) -> Self {
        Self::System(stream, Diversion::default())
    }
}

impl Connection {
    /// The address of the other end.
    ///
    /// # Errors
    /// If the kernel has forgotten it, because the connection was reset.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::System(stream, _) => stream.peer_addr(),
            Self::Stack(stream) => Ok(stream.peer_addr()),
        }
    }

    /// The address of this end.
    ///
    /// # Errors
    /// Any system error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::System(stream, _) => stream.local_addr(),
            Self::Stack(stream) => Ok(stream.local_addr()),
        }
    }

    /// Makes the connection end with a reset, at the latest when it is dropped.
    pub fn reset_when_closed(&self) {
        match self {
            Self::System(stream, _) => platform::proxy::reset_when_closed(stream),
            Self::Stack(stream) => stream.reset(),
        }
    }

    fn writer(
        &mut self,
        context: &mut Context<'_>,
    ) -> io::Result<Pin<&mut (dyn AsyncWrite + Unpin)>> {
        match self {
            Self::System(stream, diversion) => {
                diversion.check(context)?;
                Ok(Pin::new(stream))
            }
            Self::Stack(stream) => Ok(Pin::new(stream)),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::System(stream, diversion) => {
                diversion.check(context)?;
                Pin::new(stream).poll_read(context, buffer)
            }
            Self::Stack(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer(context)?.poll_write(context, data)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer(context)?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer(context)?.poll_shutdown(context)
    }
}

/// A UDP socket with one remote address.
#[derive(Debug)]
pub enum Datagrams {
    /// One of the kernel.
    System(tokio::net::UdpSocket, Diversion),
    /// One of the userspace stack, and the remote address.
    Stack(stack::UdpSocket, SocketAddr),
}

impl Datagrams {
    /// Sends a datagram, and returns its length in bytes.
    ///
    /// # Errors
    /// If it is too long, and `NetworkUnreachable` if it needs a new socket. The kernel also reports
    /// here that an earlier datagram was refused.
    pub async fn send(&self, payload: &[u8]) -> io::Result<usize> {
        match self {
            Self::System(socket, diversion) => {
                diversion.check(&mut Context::from_waker(Waker::noop()))?;
                socket.send(payload).await
            }
            Self::Stack(socket, remote) => socket.send_to(payload, *remote).await,
        }
    }

    /// Receives a datagram from the remote address, and returns its length in bytes. Cancel-safe.
    ///
    /// # Errors
    /// If the node has stopped. The kernel also reports here that an earlier datagram was refused.
    pub async fn recv(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::System(socket, _) => socket.recv(buffer).await,
            Self::Stack(socket, remote) => loop {
                let (length, from) = socket.recv_from(buffer).await?;
                if from == *remote {
                    return Ok(length);
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use platform::proxy;

    use super::*;

    #[test]
    fn the_port_of_a_server_on_one_interface_counts_as_a_server_port() {
        let loopback = proxy::interfaces("lo").into_iter().next().flatten();
        let server = proxy::listen(([0, 0, 0, 0], 0).into(), loopback.as_deref()).unwrap();
        let port = server.local_addr().unwrap().port();
        assert!(Network::System.tcp_server_ports().contains(&port));
    }
}
