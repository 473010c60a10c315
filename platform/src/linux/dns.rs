//! The sockets of the DNS server: UDP and TCP at the same address, which the machine may not have yet.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;

use rustix::io::Errno;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use socket2::{Domain, Protocol, Socket, Type};

/// Connections that the kernel queues until we accept them. Further clients have to retry.
const BACKLOG: i32 = 64;
/// Receive buffer in bytes. It holds some thousands of queries while the server is busy.
const RECEIVE_BUFFER_SIZE: usize = 1 << 20;
/// Attempts to find a port that is free for both protocols, if any port will do.
const ATTEMPTS_MAX: usize = 8;
/// Privileged ports that no common service uses.
const SPARE_PORTS: RangeInclusive<u16> = 1002..=1020;

/// The reason why the DNS server cannot listen at an address.
#[derive(Debug, thiserror::Error)]
pub enum DnsBindError {
    /// Another program is listening there.
    #[error(
        "The DNS server cannot listen at {address}: another program uses the port. \
         Find it with `ss -lnp sport = :{port}`, and keep it off this address", port = address.port()
    )]
    InUse {
        /// The address.
        address: SocketAddr,
    },
    /// The port is privileged.
    #[error(
        "The DNS server cannot listen at {address}: the port needs CAP_NET_BIND_SERVICE. \
             Run hopmesh as the service that `hopmesh service install` creates, or as root"
    )]
    NotPermitted {
        /// The address.
        address: SocketAddr,
    },
    /// Any other system error.
    #[error("The DNS server cannot listen at {address}: {error}. Check `dns.listen`")]
    Os {
        /// The address.
        address: SocketAddr,
        /// The system error.
        #[source]
        error: io::Error,
    },
}

/// Opens both sockets at `address`, non-blocking. Port 0 selects a port that is free for both.
///
/// # Errors
/// [`DnsBindError`].
pub fn bind(address: SocketAddr) -> Result<(UdpSocket, TcpListener), DnsBindError> {
    let mut attempts = if address.port() == 0 { ATTEMPTS_MAX } else { 1 };
    loop {
        attempts -= 1;
        match bind_both(address) {
            Err(error) if attempts == 0 || error.kind() != io::ErrorKind::AddrInUse => {
                return Err(refusal(error, address));
            }
            Err(_) => {}
            Ok(sockets) => return Ok(sockets),
        }
    }
}

/// Like [`bind`], at a free port that only privileged programs can bind. A redirect to this port outlives a killed
/// node, and must not give the machine's queries to another user then.
///
/// # Errors
/// [`DnsBindError`].
pub fn bind_privileged(ip: IpAddr) -> Result<(UdpSocket, TcpListener), DnsBindError> {
    let mut attempts = SPARE_PORTS.map(|port| bind((ip, port).into()));
    let decided = attempts.find(|attempt| !matches!(attempt, Err(DnsBindError::InUse { .. })));
    decided.unwrap_or(Err(DnsBindError::InUse { address: (ip, *SPARE_PORTS.end()).into() }))
}

fn bind_both(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let udp = open(address, Type::DGRAM, Protocol::UDP)?;
    // Without the privilege, the kernel's default limit has to suffice.
    let _refused = set_socket_recv_buffer_size_force(&udp, RECEIVE_BUFFER_SIZE);
    udp.bind(&address.into())?;
    let udp = UdpSocket::from(udp);
    let tcp = open(address, Type::STREAM, Protocol::TCP)?;
    // Remaining connections of an earlier run must not block the port.
    tcp.set_reuse_address(true)?;
    tcp.bind(&udp.local_addr()?.into())?;
    tcp.listen(BACKLOG)?;
    Ok((udp, tcp.into()))
}

fn open(address: SocketAddr, kind: Type, protocol: Protocol) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
        socket.set_freebind_v6(true)?;
    } else {
        socket.set_freebind_v4(true)?;
    }
    Ok(socket)
}

fn refusal(error: io::Error, address: SocketAddr) -> DnsBindError {
    match error.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::ADDRINUSE) => DnsBindError::InUse { address },
        Some(Errno::ACCESS) => DnsBindError::NotPermitted { address },
        _ => DnsBindError::Os { address, error },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_an_address_that_is_not_assigned_yet() {
        // TEST-NET-1: no machine has this address.
        let (udp, tcp) = bind("192.0.2.1:0".parse().unwrap()).unwrap();
        assert_eq!(udp.local_addr().unwrap(), tcp.local_addr().unwrap());
        bind("[2001:db8::1]:0".parse().unwrap()).unwrap();
    }

    #[test]
    fn a_port_in_use_for_udp_or_tcp_is_reported_with_a_remedy() {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = udp.local_addr().unwrap();
        let error = bind(address).unwrap_err();
        assert!(matches!(error, DnsBindError::InUse { .. }));
        assert!(error.to_string().contains(&format!("sport = :{}", address.port())), "{error}");
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(matches!(bind(tcp.local_addr().unwrap()), Err(DnsBindError::InUse { .. })));
    }
}
