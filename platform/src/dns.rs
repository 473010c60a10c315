//! The sockets of the DNS server: UDP and TCP at the same address. On Linux, the machine may not
//! have it yet.

use problem::{ListenObstacle, Problem};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;

use crate::network::sockets::set_receive_buffer;
use crate::proxy::{self, Obstacle, obstacle};

/// Whether the machine has all addresses of 127.0.0.0/8. macOS has only 127.0.0.1.
pub const HAS_LOOPBACK_RANGE: bool = !cfg!(target_os = "macos");

/// Connections that the kernel queues until we accept them. Further clients have to retry.
const BACKLOG: i32 = 64;
/// Receive buffer in bytes. It holds some thousands of queries while the server is busy.
const RECEIVE_BUFFER_SIZE: usize = 1 << 20;
/// Attempts to find a port that is free for both protocols, if any port will do.
const ATTEMPTS_MAX: usize = 8;
/// Privileged ports that no common service uses.
const SPARE_PORTS: RangeInclusive<u16> = 1002..=1020;

/// Opens both sockets at `address`, non-blocking. Port 0 selects a port that is free for both.
///
/// # Errors
/// See [`explain`].
pub fn bind(address: SocketAddr) -> Result<(UdpSocket, TcpListener), Problem> {
    let attempts = if address.port() == 0 { ATTEMPTS_MAX } else { 1 };
    bind_first_free(std::iter::repeat_n(address, attempts))
}

/// Like [`bind`], at a free port that only privileged programs can bind. A redirect to this port
/// outlives a killed node, and must not give the machine's queries to another user then.
///
/// # Errors
/// See [`explain`].
pub fn bind_privileged(ip: IpAddr) -> Result<(UdpSocket, TcpListener), Problem> {
    bind_first_free(SPARE_PORTS.map(|port| (ip, port).into()))
}

/// The problem of a DNS server that gets this error at `address`.
#[must_use]
pub fn explain(error: &io::Error, address: SocketAddr) -> Problem {
    let cause = match obstacle(error) {
        Obstacle::InUse => ListenObstacle::InUse {
            port: address.port(),
        },
        Obstacle::NotPermitted => ListenObstacle::NotPermitted,
        Obstacle::NoFamily => ListenObstacle::NoIpv6,
        Obstacle::Other => ListenObstacle::Other {
            reason: error.to_string(),
        },
    };
    Problem::DnsCannotListen {
        address: address.to_string(),
        cause,
    }
}

/// `addresses` must not be empty.
fn bind_first_free(
    addresses: impl Iterator<Item = SocketAddr>,
) -> Result<(UdpSocket, TcpListener), Problem> {
    let mut addresses = addresses.peekable();
    loop {
        let address = addresses.next().expect("the last address ends the loop");
        match bind_both(address) {
            Err(error)
                if error.kind() == io::ErrorKind::AddrInUse && addresses.peek().is_some() => {}
            outcome => return outcome.map_err(|error| explain(&error, address)),
        }
    }
}

fn bind_both(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let udp = proxy::receive(address, None)?;
    set_receive_buffer(&udp, RECEIVE_BUFFER_SIZE);
    let tcp = proxy::listen_with_backlog(udp.local_addr()?, None, BACKLOG)?;
    Ok((udp, tcp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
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
        let is_in_use = |problem: &Problem| {
            matches!(
                problem,
                Problem::DnsCannotListen {
                    cause: ListenObstacle::InUse { .. },
                    ..
                }
            )
        };
        assert!(is_in_use(&error));
        assert!(
            error.to_string().contains(&format!(":{}`", address.port())),
            "{error}"
        );
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(is_in_use(&bind(tcp.local_addr().unwrap()).unwrap_err()));
    }
}
