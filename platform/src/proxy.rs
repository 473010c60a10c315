//! Sockets that accept traffic from only one interface: TCP or UDP at an address that the machine
//! may not have yet.
//!
//! Linux accepts a packet for any of its addresses on any interface (the weak host model, RFC 1122
//! section 3.3.4.2), so binding to an address alone does not restrict the senders. Other systems
//! can neither bind a server to an interface nor to an absent address, so servers must also check
//! each client with [`admits`].

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use rustix::fd::AsFd;
use rustix::io::Errno;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

pub use crate::network::sockets::{HAS_REDIRECTS, admits, interfaces};
use crate::network::sockets::{prepare_server, reuse_address, share_port};

/// Connections that the kernel queues until we accept them. Further clients have to retry.
const BACKLOG: i32 = 1024;
/// After this time without traffic, the kernel checks whether the other end still exists...
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// ...at this interval...
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// ...with this many probes. A connection to a vanished host therefore ends after two minutes.
const KEEPALIVE_RETRIES: u32 = 4;

/// Listens for connections at `address` that arrive on `interface`, or on any interface if `None`.
///
/// # Errors
/// Any system error.
pub fn listen(address: SocketAddr, interface: Option<&str>) -> io::Result<TcpListener> {
    listen_with_backlog(address, interface, BACKLOG)
}

/// Like [`listen`], even if a node accepts streams on this port at all addresses. Connections to
/// `address` come here.
///
/// # Errors
/// Any system error.
pub fn listen_beside_streams(
    address: SocketAddr,
    interface: Option<&str>,
) -> io::Result<TcpListener> {
    let socket = open(address, interface, Type::STREAM, Protocol::TCP)?;
    share_port(&socket)?;
    start_listening(socket, address, BACKLOG)
}

pub(crate) fn listen_with_backlog(
    address: SocketAddr,
    interface: Option<&str>,
    backlog: i32,
) -> io::Result<TcpListener> {
    start_listening(
        open(address, interface, Type::STREAM, Protocol::TCP)?,
        address,
        backlog,
    )
}

fn start_listening(socket: Socket, address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    // Remaining connections of an earlier run must not block the port.
    reuse_address(&socket)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    Ok(socket.into())
}

/// Receives datagrams at `address` that arrive on `interface`, or on any interface if `None`.
///
/// # Errors
/// Any system error.
pub fn receive(address: SocketAddr, interface: Option<&str>) -> io::Result<UdpSocket> {
    let socket = open(address, interface, Type::DGRAM, Protocol::UDP)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn open(
    address: SocketAddr,
    interface: Option<&str>,
    kind: Type,
    protocol: Protocol,
) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    prepare_server(&socket, address, interface)?;
    Ok(socket)
}

/// Makes a connection send data without delay, and end if the other end has vanished.
///
/// # Errors
/// Any system error.
pub fn prepare(stream: &impl AsFd) -> io::Result<()> {
    let stream = stream.as_fd();
    let socket = SockRef::from(&stream);
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_RETRIES);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&keepalive)
}

/// Makes a connection end with a reset when it is closed, even if data is still queued, so that the
/// other end notices at once.
pub fn reset_when_closed(stream: &impl AsFd) {
    // If this fails, the connection ends normally.
    let _refused = SockRef::from(&stream.as_fd()).set_linger(Some(Duration::ZERO));
}

/// Undoes [`reset_when_closed`].
pub fn finish_when_closed(stream: &impl AsFd) {
    // This fails only if the connection has already ended.
    let _ended = SockRef::from(&stream.as_fd()).set_linger(None);
}

/// The reason for a failure to listen, as far as the system error reveals it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// Another socket uses the port.
    InUse,
    /// The port is privileged.
    NotPermitted,
    /// The machine has no addresses of this family.
    NoFamily,
    /// Any other error.
    Other,
}

/// The obstacle that an error of [`listen`] or [`receive`] means.
#[must_use]
pub fn obstacle(error: &io::Error) -> Obstacle {
    match Errno::from_io_error(error) {
        Some(Errno::ADDRINUSE) => Obstacle::InUse,
        Some(Errno::ACCESS) => Obstacle::NotPermitted,
        Some(Errno::AFNOSUPPORT) => Obstacle::NoFamily,
        _ => Obstacle::Other,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpStream;

    use super::*;

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (near, listener.accept().unwrap().0)
    }

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn binds_an_unassigned_address() {
        // TEST-NET-1: no machine has this address.
        let address = listen("192.0.2.1:0".parse().unwrap(), None)
            .unwrap()
            .local_addr()
            .unwrap();
        assert_ne!(address.port(), 0);
    }

    #[test]
    fn rejects_a_port_in_use() {
        let first = receive("127.0.0.1:0".parse().unwrap(), None).unwrap();
        let second = receive(first.local_addr().unwrap(), None).unwrap_err();
        assert_eq!(obstacle(&second), Obstacle::InUse);
        let first = listen("[::1]:0".parse().unwrap(), None).unwrap();
        let second = listen(first.local_addr().unwrap(), None).unwrap_err();
        assert_eq!(obstacle(&second), Obstacle::InUse);
    }

    #[test]
    fn a_reset_reaches_the_other_end() {
        let (near, mut far) = pair();
        prepare(&near).unwrap();
        assert!(near.nodelay().unwrap());
        reset_when_closed(&near);
        drop(near);
        assert_eq!(
            far.read(&mut [0]).unwrap_err().kind(),
            io::ErrorKind::ConnectionReset
        );
    }
}
