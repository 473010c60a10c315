//! TCP services and their connections.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Mutex, mpsc};
use wire::service::Protocol;

use super::identity::whois;
use super::limits::BACKLOG;
use super::publish::Publication;
use super::{Control, Error, Identity, Node, Result, Service};
use crate::stack::{self, Stack};

impl Node {
    /// Listens on a TCP port of this node's mesh addresses, and publishes it under a name. Port 0
    /// selects a free one.
    ///
    /// Every machine that the access policy permits can then connect by that name. The service ends
    /// with the listener, and does not return after a restart. A node that reaches none of its
    /// peers publishes the name when it does.
    ///
    /// # Errors
    /// [`Error::InUse`] if this node already uses the name or the port, or if another machine has
    /// the name and does not give it up within five seconds. [`Error::Denied`] if this node may not
    /// own names.
    pub async fn publish(&self, service: impl Into<Service>, port: u16) -> Result<Listener> {
        let bind = move |stack: &Stack| {
            let listener = stack
                .listen(port)
                .map_err(|error| Error::of_port(port, error))?;
            let port = listener.port();
            Ok((listener, port))
        };

        let control = self.control.clone();
        let wrap = |listener: stack::TcpListener, mut publication: Publication| {
            let port = listener.port();
            let (sender, backlog) = mpsc::channel(BACKLOG);
            publication.attach(tokio::spawn(fill_backlog(
                listener,
                control.clone(),
                sender,
            )));
            Listener {
                port,
                backlog: Mutex::new(backlog),
                control,
                _publication: publication,
            }
        };

        self.offer(service.into(), Protocol::Tcp, bind, wrap).await
    }
}

/// Answers callers before the program accepts them, as a system does.
async fn fill_backlog(
    listener: stack::TcpListener,
    control: Control,
    backlog: mpsc::Sender<(TcpStream, Identity)>,
) {
    while let Ok(place) = backlog.reserve().await
        && let Ok(incoming) = listener.next().await
    {
        if let Ok(caller) = whois(&control, incoming.peer_addr().ip()).await
            && let Ok(stream) = incoming.accept()
        {
            place.send((TcpStream(stream), caller));
        }
    }
}

/// A published TCP service. Dropping it withdraws the service and frees its port; accepted streams
/// continue.
///
/// ```no_run
/// # async fn example(node: hopmesh::Node) -> hopmesh::Result<()> {
/// let listener = node.publish("echo", 7).await?;
/// loop {
///     let (stream, _caller) = listener.accept().await?;
///     let (mut reader, mut writer) = tokio::io::split(stream);
///     tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Listener {
    port: u16,
    backlog: Mutex<mpsc::Receiver<(TcpStream, Identity)>>,
    control: Control,
    _publication: Publication,
}

impl Listener {
    /// Waits for a connection, and returns it with the machine that has opened it. Callers that are
    /// neither members nor guests are refused. The handshake may still fail, and the stream with
    /// it. Cancel-safe.
    ///
    /// # Errors
    /// Only [`Error::Stopped`] and [`Error::Revoked`].
    pub async fn accept(&self) -> Result<(TcpStream, Identity)> {
        self.backlog
            .lock()
            .await
            .recv()
            .await
            .ok_or_else(|| self.control.stop_error())
    }

    /// The port on which it listens.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// A TCP connection through the mesh, from [`Node::connect`] or [`Listener::accept`].
///
/// Use it with tokio's `AsyncReadExt` and `AsyncWriteExt`. `shutdown` ends only the sending
/// direction. Dropping it closes the connection after the written data is delivered. Small writes
/// are sent at once, and keepalives detect a dead peer.
///
/// As with a system's socket, `flush` and `shutdown` do not wait for the data to arrive.
/// [`Node::shutdown`] does.
#[derive(Debug)]
pub struct TcpStream(pub(super) stack::TcpStream);

impl TcpStream {
    /// The mesh address and port of the other end.
    #[must_use]
    pub fn peer_addr(&self) -> SocketAddr {
        self.0.peer_addr()
    }

    /// The mesh address and port of this end.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    /// Aborts the connection and discards unsent data. The other end gets an error instead of the
    /// end of the stream.
    pub fn reset(&self) {
        self.0.reset();
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
