//! The sockets at which this machine's servers listen, and their clients (sock_diag(7)).

mod closings;

pub use closings::closings;

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};

use nix::libc;
use rustix::net::netlink::SOCK_DIAG;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use socket2::Socket;
use wire::service::Protocol;

use crate::listeners::{IncomingConnection, ServerSocket};
use crate::mark::MARK;

/// `SOCK_DIAG_BY_FAMILY` in linux/sock_diag.h: the type of a request, and of each socket in the
/// response.
const BY_FAMILY: u16 = 20;
/// `SOCK_DESTROY`: the type of a request that aborts a connection.
const DESTROY: u16 = 21;
/// `TCP_ESTABLISHED` in linux/tcp_states.h.
const STATE_ESTABLISHED: u32 = 1;
/// `TCP_TIME_WAIT`.
const STATE_TIME_WAIT: u32 = 6;
/// One bit for each state that waits for the other end's data: `TCP_ESTABLISHED`, `TCP_SYN_SENT`,
/// `TCP_FIN_WAIT1` and `TCP_FIN_WAIT2`.
const STATES_AWAITING_PEER: u32 = 1 << 1 | 1 << 2 | 1 << 4 | 1 << 5;
/// `TCP_LISTEN`.
const STATE_LISTEN: u32 = 10;
/// `TCP_CLOSE`, which is also the state of a UDP socket without a peer.
const STATE_UNCONNECTED: u32 = 7;
/// Size of `nlmsghdr` and `inet_diag_req_v2` together, in bytes.
const REQUEST_LENGTH: u32 = 72;
/// The kernel sends no longer datagram in a dump, in bytes.
const DATAGRAM_LENGTH_MAX: usize = 32 * 1024;
/// `INET_DIAG_MARK` in linux/inet_diag.h: the attribute with the mark of a socket.
const MARK_ATTRIBUTE: u16 = 15;
/// `INET_DIAG_SKV6ONLY`: the attribute that says whether an IPv6 socket leaves its port free in
/// IPv4.
const V6_ONLY_ATTRIBUTE: u16 = 11;
/// The lowest port that Linux gives to a client by default.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
/// The index of `lo` in every namespace.
const LOOPBACK_INDEX: u32 = 1;
/// An SSH server keeps its sessions when it stops listening.
const SSH_PORT: u16 = 22;

// Offsets in a message, which is an `nlmsghdr` and an `inet_diag_msg`.
const TYPE: usize = 4;
const FAMILY: usize = 16;
const STATE: usize = 17;
const LOCAL_PORT: usize = 20;
const REMOTE_PORT: usize = 22;
const LOCAL_ADDRESS: usize = 24;
const REMOTE_ADDRESS: usize = 40;
const INTERFACE: usize = 56;
const ID_END: usize = 68;
const UID: usize = 80;
const INODE: usize = 84;
const ATTRIBUTES: usize = 88;
/// The offset of the socket's addresses in a request. They are laid out as in a message, from
/// `LOCAL_PORT` on.
const REQUEST_ID: usize = 24;

/// The sockets that wait for clients.
///
/// # Errors
/// If the kernel does not provide the list.
pub fn list(protocol: Protocol) -> io::Result<Vec<ServerSocket>> {
    dump_servers(protocol, server_socket)
}

/// Like [`list`], with the connected UDP sockets: they too get datagrams that were meant for a
/// server at their port.
///
/// # Errors
/// If the kernel does not provide the list.
pub fn bound(protocol: Protocol) -> io::Result<Vec<ServerSocket>> {
    match protocol {
        Protocol::Tcp => list(protocol),
        Protocol::Udp => dump_states(libc::IPPROTO_UDP, u32::MAX, server_socket),
    }
}

/// The sockets that may receive the clients of `server`, an address of this machine: those with
/// that address, or else those on all addresses.
///
/// # Errors
/// If the kernel does not provide the list.
pub fn receivers(protocol: Protocol, server: SocketAddr) -> io::Result<Vec<ServerSocket>> {
    let mut sockets = dump_servers(protocol, |message| {
        let socket = server_socket(message)?;
        let has_address = socket.address.port() == server.port() && socket.covers(server.ip());
        let interface = u32::from_ne_bytes(field(message, INTERFACE)?);
        let has_interface = [0, LOOPBACK_INDEX].contains(&interface) || !server.ip().is_loopback();
        (has_address && has_interface).then_some(socket)
    })?;

    if sockets.iter().any(|socket| socket.address == server) {
        sockets.retain(|socket| socket.address == server);
    }
    Ok(sockets)
}

/// Whether the socket in a message, which is bound to `local`, can use the family of `other`.
fn has_family(message: &[u8], local: SocketAddr, other: SocketAddr) -> bool {
    local.is_ipv4() == other.is_ipv4()
        || (local.is_ipv6() && attribute(message, V6_ONLY_ATTRIBUTE) == Some([0]))
}

/// The addresses of the TCP servers, except for those on one interface and those that carry a mesh.
pub(super) fn tcp_servers() -> io::Result<Vec<SocketAddr>> {
    dump(libc::IPPROTO_TCP, STATE_LISTEN, |message| {
        let server = server_socket(message)?;
        (!server.is_restricted && mark(message) != Some(MARK)).then_some(server.address)
    })
}

/// The open TCP connections to this machine's servers, except for those that carry a mesh.
///
/// # Errors
/// If the kernel does not provide the list.
pub fn incoming() -> io::Result<Vec<IncomingConnection>> {
    let port = |message: &[u8]| field(message, LOCAL_PORT).map(u16::from_be_bytes);
    let mut ports = dump(libc::IPPROTO_TCP, STATE_LISTEN, port)?;
    ports.push(SSH_PORT);
    dump(libc::IPPROTO_TCP, STATE_ESTABLISHED, |message| {
        let local = address(message, LOCAL_ADDRESS, LOCAL_PORT)?;
        let remote = address(message, REMOTE_ADDRESS, REMOTE_PORT)?;
        let is_incoming = ports.contains(&local.port()) && mark(message) != Some(MARK);
        is_incoming.then_some(IncomingConnection { local, remote })
    })
}

/// The remote address of each socket that may have sent from `source`. Its port is 0 for a UDP
/// socket that can send anywhere.
///
/// # Errors
/// If the kernel does not provide the list.
pub fn destinations(protocol: Protocol, source: SocketAddr) -> io::Result<Vec<SocketAddr>> {
    let number = match protocol {
        Protocol::Tcp => libc::IPPROTO_TCP,
        Protocol::Udp => libc::IPPROTO_UDP,
    };
    let states = !(1 << STATE_LISTEN | 1 << STATE_TIME_WAIT);
    dump_states(number, states, |message| {
        let local = address(message, LOCAL_ADDRESS, LOCAL_PORT)?;
        // A UDP socket can send from any loopback address.
        let has_source =
            local == source || (protocol == Protocol::Udp && local.port() == source.port());
        let remote = address(message, REMOTE_ADDRESS, REMOTE_PORT)?;
        has_source.then_some(remote)
    })
}

/// Aborts the TCP connections that still wait for their other end, if `is_gone` accepts their local
/// and their remote address. Their programs get an error at once.
///
/// # Errors
/// Without `CAP_NET_ADMIN`, or if the kernel lacks `CONFIG_INET_DIAG_DESTROY`.
pub fn reset_connections(is_gone: impl Fn(IpAddr, IpAddr) -> bool) -> io::Result<()> {
    let requests = dump_states(libc::IPPROTO_TCP, STATES_AWAITING_PEER, |message| {
        let local = address(message, LOCAL_ADDRESS, LOCAL_PORT)?;
        let remote = address(message, REMOTE_ADDRESS, REMOTE_PORT)?;
        if is_gone(local.ip(), remote.ip()) {
            destroy_request(message)
        } else {
            None
        }
    })?;

    let mut socket = open()?;
    for request in requests {
        socket.write_all(&request)?;
        match read_dump(&mut socket, |_| {}) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// The request that aborts the connection in a message of a dump.
fn destroy_request(message: &[u8]) -> Option<Vec<u8>> {
    let flags = libc::NLM_F_REQUEST | libc::NLM_F_ACK;
    let mut request = request(
        *message.get(FAMILY)?,
        libc::IPPROTO_TCP as u8,
        flags,
        u32::MAX,
    );
    request[TYPE..][..2].copy_from_slice(&DESTROY.to_ne_bytes());
    request[REQUEST_ID..].copy_from_slice(message.get(LOCAL_PORT..ID_END)?);
    Some(request)
}

/// The user whose socket at `client` has connected, or sent a datagram, to `server`.
///
/// # Errors
/// `NotFound` if the socket is closed, on another machine, or shares its port with another user's;
/// or if the kernel does not answer.
pub fn owner(protocol: Protocol, client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    let client = SocketAddr::new(client.ip().to_canonical(), client.port());
    let server = SocketAddr::new(server.ip().to_canonical(), server.port());
    let owner = match protocol {
        Protocol::Tcp => tcp_owner(client, server)?,
        // A datagram from another machine may have the port of a local socket that is bound to all
        // addresses.
        Protocol::Udp if !client.ip().is_loopback() => None,
        Protocol::Udp => udp_owner(client, server)?,
    };
    owner.ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// With `IP_PKTINFO`, any socket can send from any loopback address, and be gone before we look. So
/// all sockets with the client's port must belong to one user, and one of them must be able to send
/// such a datagram without that option. A server at a loopback address does not count: nearly every
/// machine has one of root, whose port any user can bind at another loopback address.
fn udp_owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let sockets = dump_states(libc::IPPROTO_UDP, u32::MAX, |message| {
        let local =
            address(message, LOCAL_ADDRESS, LOCAL_PORT).filter(|it| it.port() == client.port())?;
        let remote = address(message, REMOTE_ADDRESS, REMOTE_PORT)?;
        let has_family = has_family(message, local, client);
        let has_source = local == client || (local.ip().is_unspecified() && has_family);
        let is_server = local == client && local.port() < EPHEMERAL_PORT_MIN;
        let may_send = has_source && (remote == server || (remote.port() == 0 && !is_server));
        Some((u32::from_ne_bytes(field(message, UID)?), may_send))
    })?;
    let sender = sockets
        .iter()
        .find_map(|(uid, may_send)| may_send.then_some(*uid));
    Ok(sender.filter(|sender| sockets.iter().all(|(uid, _)| uid == sender)))
}

/// Asks for one connection. A dump would walk the kernel's whole table.
fn tcp_owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let family = if client.is_ipv4() {
        libc::AF_INET
    } else {
        libc::AF_INET6
    };
    let mut request = request(
        family as u8,
        libc::IPPROTO_TCP as u8,
        libc::NLM_F_REQUEST,
        u32::MAX,
    );
    request.truncate(REQUEST_ID);
    request.extend(
        [client.port(), server.port()]
            .map(u16::to_be_bytes)
            .as_flattened(),
    );
    for end in [client, server] {
        match end.ip() {
            IpAddr::V4(ip) => request.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => request.extend(ip.octets()),
        }
    }
    // Any interface, and no cookie.
    request.extend([0; 4].into_iter().chain([u8::MAX; 8]));

    let mut socket = open()?;
    socket.write_all(&request)?;
    let mut message = [0; 1024];
    let length = socket.read(&mut message)?;
    let message = &message[..length];

    // Without such a connection, the kernel returns a listener at the client's port.
    let is_found = field(message, TYPE) == Some(BY_FAMILY.to_ne_bytes())
        && address(message, REMOTE_ADDRESS, REMOTE_PORT) == Some(server);
    // A connection that its program has closed has no inode, and may be reported as root's.
    let is_open = field(message, INODE) != Some([0; 4]);
    Ok(field(message, UID)
        .map(u32::from_ne_bytes)
        .filter(|uid| is_found && (is_open || *uid != 0)))
}

/// Parses each socket that waits for clients.
fn dump_servers<T>(protocol: Protocol, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
    match protocol {
        Protocol::Tcp => dump(libc::IPPROTO_TCP, STATE_LISTEN, parse),
        Protocol::Udp => dump(libc::IPPROTO_UDP, STATE_UNCONNECTED, parse),
    }
}

/// Parses each socket of a protocol that is in a state.
fn dump<T>(protocol: i32, state: u32, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
    dump_states(protocol, 1 << state, parse)
}

/// Like [`dump`], with one bit for each state.
fn dump_states<T>(
    protocol: i32,
    states: u32,
    parse: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Vec<T>> {
    let mut socket = open()?;
    let mut found = Vec::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        socket.write_all(&request(
            family as u8,
            protocol as u8,
            libc::NLM_F_REQUEST | libc::NLM_F_DUMP,
            states,
        ))?;
        read_dump(&mut socket, |message| found.extend(parse(message)))?;
    }
    Ok(found)
}

/// Never blocks: the kernel creates each part of a dump during the call that reads the previous
/// one.
fn open() -> io::Result<Socket> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        flags,
        Some(SOCK_DIAG),
    )?
    .into())
}

fn request(family: u8, protocol: u8, flags: i32, states: u32) -> Vec<u8> {
    let mut request = REQUEST_LENGTH.to_ne_bytes().to_vec();
    request.extend(BY_FAMILY.to_ne_bytes());
    request.extend((flags as u16).to_ne_bytes());
    request.resize(FAMILY, 0);
    request.extend([family, protocol, 0, 0]);
    request.extend(states.to_ne_bytes());
    request.resize(REQUEST_LENGTH as usize, 0);
    request
}

fn read_dump(socket: &mut Socket, mut take: impl FnMut(&[u8])) -> io::Result<()> {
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
            take(message);
            rest = after;
        }
    }
}

fn server_socket(message: &[u8]) -> Option<ServerSocket> {
    let address = address(message, LOCAL_ADDRESS, LOCAL_PORT)?;
    let is_wildcard = address.ip().is_unspecified();
    let is_on_one_interface = is_wildcard && field(message, INTERFACE)? != [0; 4];
    let is_connected = u32::from(*message.get(STATE)?) == STATE_ESTABLISHED;
    let has_ipv4 = attribute(message, V6_ONLY_ATTRIBUTE) == Some([0]);
    Some(ServerSocket {
        address,
        uid: u32::from_ne_bytes(field(message, UID)?),
        is_restricted: is_on_one_interface || is_connected,
        is_dual_stack: is_wildcard && address.is_ipv6() && has_ipv4,
    })
}

fn address(message: &[u8], ip_offset: usize, port_offset: usize) -> Option<SocketAddr> {
    let ip = match i32::from(*message.get(FAMILY)?) {
        libc::AF_INET => IpAddr::from(field::<4>(message, ip_offset)?),
        _ => IpAddr::from(field::<16>(message, ip_offset)?).to_canonical(),
    };
    Some(SocketAddr::new(
        ip,
        u16::from_be_bytes(field(message, port_offset)?),
    ))
}

/// The mark of a socket. The kernel reveals it only to `CAP_NET_ADMIN`.
fn mark(message: &[u8]) -> Option<u32> {
    attribute(message, MARK_ATTRIBUTE).map(u32::from_ne_bytes)
}

/// The value of an attribute. Each starts with its length and type.
fn attribute<const N: usize>(message: &[u8], kind: u16) -> Option<[u8; N]> {
    let mut at = ATTRIBUTES;
    while u16::from_ne_bytes(field(message, at + 2)?) != kind {
        at += usize::from(u16::from_ne_bytes(field(message, at)?))
            .max(1)
            .next_multiple_of(4);
    }
    field(message, at + 4)
}

fn field<const N: usize>(message: &[u8], offset: usize) -> Option<[u8; N]> {
    message.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    #[test]
    fn a_client_has_an_owner_only_while_its_socket_exists() {
        let own = crate::process::effective_uid();
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let server = listener.local_addr().unwrap();
            let tcp = TcpStream::connect(server).unwrap();
            let udp = UdpSocket::bind(address).unwrap();
            let clients = [
                (Protocol::Tcp, tcp.local_addr().unwrap()),
                (Protocol::Udp, udp.local_addr().unwrap()),
            ];
            let owners = || clients.map(|(protocol, client)| owner(protocol, client, server).ok());
            assert_eq!(owners(), [Some(own); 2]);
            assert!(
                owner(Protocol::Tcp, server, server).is_err(),
                "a listener must not count as a client"
            );
            drop((tcp, udp));
            assert!(
                !owners().contains(&Some(0)),
                "a closed socket must not count as root's"
            );
        }
    }

    #[test]
    fn only_a_socket_that_could_have_sent_a_datagram_vouches_for_it() {
        let server = SocketAddr::from(([127, 0, 0, 1], 9));
        let vouches = |socket: &UdpSocket| {
            let client = SocketAddr::new(server.ip(), socket.local_addr().unwrap().port());
            owner(Protocol::Udp, client, server).is_ok()
        };
        assert!(
            !vouches(&crate::proxy::receive("[::]:0".parse().unwrap(), None).unwrap()),
            "it lacks IPv4"
        );
        let socket = UdpSocket::bind("[::]:0").unwrap();
        assert!(vouches(&socket));
        socket.connect("[::ffff:127.0.0.1]:9").unwrap();
        assert!(vouches(&socket));
        socket.connect("[::ffff:127.0.0.1]:10").unwrap();
        assert!(!vouches(&socket), "it sends to another server");
    }

    #[test]
    fn receivers_include_a_socket_on_one_interface_and_none_of_another_family() {
        let listen = |address: SocketAddr| {
            let domain = socket2::Domain::for_address(address);
            let socket = Socket::new(domain, socket2::Type::STREAM, None).unwrap();
            match address {
                SocketAddr::V4(_) => socket.bind_device(Some(b"lo")).unwrap(),
                SocketAddr::V6(_) => socket.set_only_v6(true).unwrap(),
            }
            socket.bind(&address.into()).unwrap();
            socket.listen(1).unwrap();
            let address = socket.local_addr().unwrap().as_socket().unwrap();
            (socket, address)
        };
        let receives = |socket: SocketAddr, ip: &str| {
            let server = SocketAddr::new(ip.parse().unwrap(), socket.port());
            let found = receivers(Protocol::Tcp, server).unwrap();
            found.iter().any(|found| found.address == socket)
        };
        for (bound, expected) in [("0.0.0.0:0", [true, false]), ("[::]:0", [false, true])] {
            let (_socket, address) = listen(bound.parse().unwrap());
            assert_eq!(
                ["127.0.0.1", "::1"].map(|ip| receives(address, ip)),
                expected
            );
        }
    }

    #[test]
    fn lists_listening_sockets_of_both_protocols_and_families() {
        let ours = |address| ServerSocket {
            address,
            uid: crate::process::effective_uid(),
            is_restricted: false,
            is_dual_stack: false,
        };
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let tcp = TcpListener::bind(address).unwrap();
            assert!(
                list(Protocol::Tcp)
                    .unwrap()
                    .contains(&ours(tcp.local_addr().unwrap()))
            );
            let udp = UdpSocket::bind(address).unwrap();
            assert!(
                list(Protocol::Udp)
                    .unwrap()
                    .contains(&ours(udp.local_addr().unwrap()))
            );
            udp.connect(tcp.local_addr().unwrap()).unwrap();
            assert!(
                !list(Protocol::Udp)
                    .unwrap()
                    .contains(&ours(udp.local_addr().unwrap()))
            );
        }
    }
}
