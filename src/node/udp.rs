//! UDP sockets and services.

use std::io;
use std::net::SocketAddr;

use wire::service::Protocol;

use super::publish::Publication;
use super::{Error, Node, Result, Service};
use crate::stack::{self, Route, Stack};

impl Node {
    /// Like [`Node::publish`], for UDP.
    pub async fn publish_udp(&self, service: impl Into<Service>, port: u16) -> Result<UdpSocket> {
        let bind = move |stack: &Stack| {
            let socket = stack
                .bind(port)
                .map_err(|error| Error::of_port(port, error))?;
            let port = socket.port();
            Ok((socket, port))
        };
        let stack = self.stack.clone();
        let wrap = |socket, publication| UdpSocket {
            socket,
            stack,
            _publication: Some(publication),
        };
        self.offer(service.into(), Protocol::Udp, bind, wrap).await
    }

    /// Opens a UDP port of this node's mesh addresses without publishing it, as a client does. Port
    /// 0 selects a free one.
    ///
    /// # Errors
    /// [`Error::InUse`] if this node already uses the port.
    pub async fn bind_udp(&self, port: u16) -> Result<UdpSocket> {
        let stack = self.stack.clone();
        let socket = self.control.call(move |_| {
            stack
                .bind(port)
                .map_err(|error| Error::of_port(port, error))
        });
        Ok(UdpSocket {
            socket: socket.await?,
            stack: self.stack.clone(),
            _publication: None,
        })
    }
}

/// A UDP socket in the mesh. Dropping it frees its port, and withdraws its service if it has one.
///
/// ```no_run
/// # async fn example(node: hopmesh::Node) -> hopmesh::Result<()> {
/// let server = node.resolve("clock:37").await?[0];
/// let socket = node.bind_udp(0).await?;
/// socket.send_to(b"what time is it?", server).await?;
/// let mut answer = [0; 512];
/// let (length, from) = socket.recv_from(&mut answer).await?;
/// println!("{} has sent {length} bytes", node.whois(from.ip()).await?.name);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct UdpSocket {
    socket: stack::UdpSocket,
    stack: Stack,
    _publication: Option<Publication>,
}

impl UdpSocket {
    /// Sends one datagram, and returns its length. Like any datagram, it may get lost.
    ///
    /// # Errors
    /// If it is too long for UDP, the address is outside the mesh, or the node has stopped.
    pub async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        if self.stack.route(to.ip()) != Route::Mesh {
            return Err(io::Error::new(
                io::ErrorKind::NetworkUnreachable,
                format!("this node has no route to {to}"),
            ));
        }
        self.socket.send_to(datagram, to).await
    }

    /// Waits for one datagram, and returns its length and its sender. What does not fit in `buffer`
    /// is discarded. Cancel-safe.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.socket.recv_from(buffer).await
    }

    /// The port to which it is bound.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.socket.port()
    }
}
