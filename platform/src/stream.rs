//! TCP sockets for the streams between nodes. Like the UDP sockets, they bypass the routes of the
//! mesh.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::network::mark::{bypass_mesh, mark};
pub use crate::network::sockets::limit_send_queue;
use crate::network::sockets::{reuse_address, share_port};

/// The port that streams share with the node's HTTPS services, which listen only at mesh addresses.
const HTTPS_PORT: u16 = 443;

/// Listens on `local`, with room for `backlog` waiting connections. On `[::]`, accepts IPv4 too.
/// Must be called in a tokio runtime.
///
/// # Errors
/// Any system error, for example if the port is in use or privileged.
pub fn listen(local: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(local),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    if local.is_ipv6() {
        socket.set_only_v6(!local.ip().is_unspecified())?;
    }
    mark(&socket)?;
    // Remaining connections of an earlier run must not block the port.
    reuse_address(&socket)?;
    if local.port() == HTTPS_PORT {
        check_free(local.port())?;
        share_port(&socket)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&local.into())?;
    socket.listen(backlog)?;
    TcpListener::from_std(socket.into())
}

/// Fails if a socket listens on this port at all addresses. With `SO_REUSEPORT`, we would share its
/// connections if it belongs to our user, like that of another network's node.
fn check_free(port: u16) -> io::Result<()> {
    match std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Connects to `remote`, through NAT64 if necessary.
///
/// # Errors
/// Any system error.
pub async fn connect(remote: SocketAddr) -> io::Result<TcpStream> {
    let remote = crate::nat64::outbound(remote);
    let socket = if remote.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    bypass_mesh(&socket, remote)?;
    socket.connect(remote).await
}
