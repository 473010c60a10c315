//! The sockets of the DNS server: UDP and TCP at the same address. On Linux, the machine may not have it yet.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;

use crate::network::sockets::set_receive_buffer;
use crate::proxy::{self, Obstacle, obstacle};

/// Whether the machine has all addresses of 127.0.0.0/8. macOS has only 127.0.0.1.
pub const HAS_LOOPBACK_RANGE: bool = !cfg!(target_os = "macos");
/// The command that finds the user of a port, without the port's number.
const FIND_PORT: &str = cfg_select! {
    windows => { "netstat -ano | findstr :" }
    target_os = "macos" => { "sudo lsof -i :" }
    _ => { "ss -lnp sport = :" }
};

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
pub fn bind(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let attempts = if address.port() == 0 { ATTEMPTS_MAX } else { 1 };
    bind_first_free(std::iter::repeat_n(address, attempts))
}

/// Like [`bind`], at a free port that only privileged programs can bind. A redirect to this port outlives a killed
/// node, and must not give the machine's queries to another user then.
///
/// # Errors
/// See [`explain`].
pub fn bind_privileged(ip: IpAddr) -> io::Result<(UdpSocket, TcpListener)> {
    bind_first_free(SPARE_PORTS.map(|port| (ip, port).into()))
}

/// Replaces the text of a system error with the reason why the DNS server cannot listen at `address`, and a solution.
#[must_use]
pub fn explain(error: &io::Error, address: SocketAddr) -> io::Error {
    let reason = match obstacle(error) {
        Obstacle::InUse => format!(
            "another program uses the port. Find it with `{FIND_PORT}{}`, and keep it off this address",
            address.port()
        ),
        Obstacle::NotPermitted => "the port needs CAP_NET_BIND_SERVICE. \
            Run hopmesh as the service that `hopmesh install` creates, or as root"
            .to_owned(),
        Obstacle::NoFamily => "this machine has no IPv6. Its IPv4 addresses are not affected".to_owned(),
        Obstacle::Other => format!("{error}. Check `dns.listen`"),
    };
    io::Error::new(error.kind(), format!("The DNS server cannot listen at {address}: {reason}"))
}

fn bind_first_free(addresses: impl Iterator<Item = SocketAddr>) -> io::Result<(UdpSocket, TcpListener)> {
    let mut outcome = Err(io::ErrorKind::AddrInUse.into());
    for address in addresses {
        outcome = bind_both(address).map_err(|error| explain(&error, address));
        if !outcome.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            break;
        }
    }
    outcome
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
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        assert!(error.to_string().contains(&format!("{FIND_PORT}{}", address.port())), "{error}");
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(bind(tcp.local_addr().unwrap()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
