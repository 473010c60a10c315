//! The sockets at which this machine's servers listen (sock_diag(7)).

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};

use nix::libc;
use rustix::net::netlink::SOCK_DIAG;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use socket2::Socket;
use wire::service::Protocol;

/// `SOCK_DIAG_BY_FAMILY` in linux/sock_diag.h: the type of a request, and of each socket in the response.
const BY_FAMILY: u16 = 20;
/// `TCP_LISTEN` in linux/tcp_states.h.
const STATE_LISTEN: u32 = 10;
/// `TCP_CLOSE`, which is also the state of a UDP socket without a peer.
const STATE_UNCONNECTED: u32 = 7;
/// Size of `nlmsghdr` and `inet_diag_req_v2` together, in bytes.
const REQUEST_LENGTH: u32 = 72;
/// The kernel sends no longer datagram in a dump, in bytes.
const DATAGRAM_LENGTH_MAX: usize = 32 * 1024;

// Offsets in a message, which is an `nlmsghdr` and an `inet_diag_msg`.
const TYPE: usize = 4;
const FAMILY: usize = 16;
const LOCAL_PORT: usize = 20;
const LOCAL_ADDRESS: usize = 24;
const INTERFACE: usize = 56;
const UID: usize = 80;

/// A socket that waits for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerSocket {
    /// Its local address.
    pub address: SocketAddr,
    /// The user who has created it.
    pub uid: u32,
}

/// The sockets that wait for clients. A socket that listens on all addresses of one interface is left out, because that
/// may be any interface.
///
/// # Errors
/// If the kernel does not provide the list.
pub fn list(protocol: Protocol) -> io::Result<Vec<ServerSocket>> {
    let mut socket = open()?;
    let mut found = Vec::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        socket.write_all(&request(family as u8, protocol))?;
        read_dump(&mut socket, &mut found)?;
    }
    Ok(found)
}

/// Never blocks: the kernel creates each part of a dump during the call that reads the previous one.
fn open() -> io::Result<Socket> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(SOCK_DIAG))?.into())
}

fn request(family: u8, protocol: Protocol) -> Vec<u8> {
    let (number, state) = match protocol {
        Protocol::Tcp => (libc::IPPROTO_TCP, STATE_LISTEN),
        Protocol::Udp => (libc::IPPROTO_UDP, STATE_UNCONNECTED),
    };
    let mut request = REQUEST_LENGTH.to_ne_bytes().to_vec();
    request.extend(BY_FAMILY.to_ne_bytes());
    request.extend(((libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16).to_ne_bytes());
    request.resize(FAMILY, 0);
    request.extend([family, number as u8, 0, 0]);
    request.extend((1_u32 << state).to_ne_bytes());
    request.resize(REQUEST_LENGTH as usize, 0);
    request
}

fn read_dump(socket: &mut Socket, found: &mut Vec<ServerSocket>) -> io::Result<()> {
    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
    loop {
        let length = socket.read(&mut buffer)?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let length = field(rest, 0).map_or(0, u32::from_ne_bytes) as usize;
            let (message, after) = rest.split_at(length.next_multiple_of(4).min(rest.len()));
            if field(message, TYPE) != Some(BY_FAMILY.to_ne_bytes()) {
                // Both the end of a dump and a refusal start with a negated error number.
                return match field(message, FAMILY).map_or(-libc::EPROTO, i32::from_ne_bytes) {
                    0 => Ok(()),
                    error => Err(io::Error::from_raw_os_error(-error)),
                };
            }
            found.extend(parse(message));
            rest = after;
        }
    }
}

fn parse(message: &[u8]) -> Option<ServerSocket> {
    let ip = match i32::from(*message.get(FAMILY)?) {
        libc::AF_INET => IpAddr::from(field::<4>(message, LOCAL_ADDRESS)?),
        _ => IpAddr::from(field::<16>(message, LOCAL_ADDRESS)?).to_canonical(),
    };
    if ip.is_unspecified() && field(message, INTERFACE)? != [0; 4] {
        return None;
    }
    let address = SocketAddr::new(ip, u16::from_be_bytes(field(message, LOCAL_PORT)?));
    Some(ServerSocket { address, uid: u32::from_ne_bytes(field(message, UID)?) })
}

fn field<const N: usize>(message: &[u8], offset: usize) -> Option<[u8; N]> {
    message.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn lists_listening_sockets_of_both_protocols_and_families() {
        let ours = |address| ServerSocket { address, uid: crate::process::effective_uid() };
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let tcp = TcpListener::bind(address).unwrap();
            assert!(list(Protocol::Tcp).unwrap().contains(&ours(tcp.local_addr().unwrap())));
            let udp = UdpSocket::bind(address).unwrap();
            assert!(list(Protocol::Udp).unwrap().contains(&ours(udp.local_addr().unwrap())));
            udp.connect(tcp.local_addr().unwrap()).unwrap();
            assert!(!list(Protocol::Udp).unwrap().contains(&ours(udp.local_addr().unwrap())));
        }
    }
}
