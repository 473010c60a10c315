//! Asks the kernel for the user of a local TCP connection (sock_diag(7)).

use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::{Buf, BufMut};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// Size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_SIZE: u32 = 72;
/// Offsets in the reply: `nlmsg_type`, `idiag_state`, and `idiag_uid`, which `idiag_inode` follows.
const TYPE: usize = 4;
const STATE: usize = 17;
const UID: usize = 80;

/// The user whose socket at `client` is connected to `server`. Fails if no process holds such a socket.
pub(crate) fn uid(client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    rustix::net::send(&socket, &request(client, server), SendFlags::empty())?;
    let mut reply = [0; UID + 8];
    rustix::net::recv(&socket, &mut reply, RecvFlags::DONTWAIT)?;
    let mut owner = &reply[UID..];
    let uid = owner.get_u32_ne();
    let inode = owner.get_u32_ne();
    // The kernel reports a closed socket as root's, and falls back to a listener on the same port.
    let is_open =
        (&reply[TYPE..]).get_u16_ne() == SOCK_DIAG_BY_FAMILY && reply[STATE] != TCP_LISTEN && inode != 0;
    is_open.then_some(uid).ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let family = if client.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let mut request = vec![];
    request.put_u32_ne(REQUEST_SIZE);
    request.put_u16_ne(SOCK_DIAG_BY_FAMILY);
    request.put_u16_ne(NLM_F_REQUEST);
    request.put_u64(0); // sequence number and port ID
    request.put_slice(&[family.as_raw() as u8, IPPROTO_TCP, 0, 0]);
    request.put_u32(u32::MAX); // all states
    request.put_u16(client.port());
    request.put_u16(server.port());
    for address in [client.ip(), server.ip()] {
        request.put_u128(match address {
            IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
            IpAddr::V6(address) => address.to_bits(),
        });
    }
    request.put_u32(0); // any interface
    request.put_u64(u64::MAX); // no cookie
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_closed_socket_is_not_attributed_to_root() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap();
        assert_eq!(uid(client, server).unwrap(), rustix::process::geteuid().as_raw());
        drop(stream);
        assert!(uid(client, server).is_err());
        assert!(uid(server, "127.0.0.1:1".parse().unwrap()).is_err());
    }
}
