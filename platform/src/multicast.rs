//! Multicast on the machine's local networks.
//!
//! There is one socket per interface and family. Each datagram therefore has a known interface, and
//! leaves only through the intended one. Several programs, and several Hopmesh networks, share the
//! port. We also receive our own datagrams, which the caller has to recognise. On Windows and
//! macOS, unicast to the port arrives too, from any interface.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::task::{Context, Poll};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;

use crate::mark::mark;
use crate::network::sockets::{join_group, select_multicast_interface};
use crate::underlay::Interface;

/// The IPv4 group: of local scope (RFC 2365), with no other meaning.
pub const GROUP_V4: Ipv4Addr = Ipv4Addr::new(239, 255, 104, 109);
/// The IPv6 group: link-local and unassigned (RFC 4291, RFC 3307).
pub const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff12, 0, 0, 0, 0, 0, 0xe86f, 0x706d);
/// The UDP port of both groups. It is below the first port that a node listens on, because the port
/// above that one is its test port.
pub const PORT: u16 = 41_819;
/// Maximum number of interfaces to use. A machine with hundreds of containers has hundreds of
/// interfaces, and no user's machine behind them.
pub const INTERFACES_MAX: usize = 32;
/// Datagrams do not leave the local network.
const TTL: u32 = 1;

/// A datagram that arrived at the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceivedBeacon {
    /// The sender. An IPv6 address is link-local and includes its scope.
    pub from: SocketAddr,
    /// Index of the interface on which it arrived.
    pub interface: u32,
    /// Its length in bytes, at most that of the buffer.
    pub length: usize,
}

/// Membership in the group, on all joined interfaces.
#[derive(Debug, Default)]
pub struct Multicast {
    joined: BTreeMap<u32, Joined>,
    /// Index of the interface to read first the next time, so that no interface starves the others.
    first: u32,
}

#[derive(Debug)]
struct Joined {
    name: String,
    /// For IPv4 and IPv6.
    sockets: [io::Result<UdpSocket>; 2],
}

impl Multicast {
    /// Joins the group on these interfaces, up to [`INTERFACES_MAX`], and leaves it on all others.
    /// Must be called in a tokio runtime, at the start and whenever links or addresses change. If
    /// joining fails in one family, the next call tries again: a new interface often has no address
    /// yet. Returns the interfaces on which neither family works, with the error.
    pub fn join(&mut self, interfaces: &[Interface]) -> Vec<(Interface, io::Error)> {
        let wanted = &interfaces[..interfaces.len().min(INTERFACES_MAX)];
        // Closing the sockets of an interface leaves the group.
        self.joined.retain(|index, joined| {
            wanted
                .iter()
                .any(|interface| interface.index == *index && interface.name == joined.name)
        });

        let mut failed = Vec::new();
        for interface in wanted {
            let joined = self
                .joined
                .entry(interface.index)
                .or_insert_with(|| Joined {
                    name: interface.name.clone(),
                    // An error stands for a socket that the loop below must open.
                    sockets: std::array::from_fn(|_| Err(io::ErrorKind::NotConnected.into())),
                });
            for (socket, group) in joined.sockets.iter_mut().zip(groups(interface.index)) {
                if socket.is_err() {
                    *socket = open_member(interface, group);
                }
            }

            if let [Err(error), Err(_)] = &joined.sockets {
                // `io::Error` is not `Clone`.
                let error = error
                    .raw_os_error()
                    .map_or(error.kind().into(), io::Error::from_raw_os_error);
                failed.push((interface.clone(), error));
            }
        }
        failed
    }

    /// The interfaces on which the group is joined in at least one family, with their index.
    pub fn interfaces(&self) -> impl Iterator<Item = (u32, &str)> {
        let working = self
            .joined
            .iter()
            .filter(|(_, joined)| joined.sockets.iter().any(Result::is_ok));
        working.map(|(index, joined)| (*index, joined.name.as_str()))
    }

    /// Sends a datagram to the group on every interface, in both families. Returns how many were
    /// sent. Single failures are normal: an interface may have no address, no cable or a full
    /// queue.
    pub fn send(&self, bytes: &[u8]) -> usize {
        let mut sent = 0;
        for (index, joined) in &self.joined {
            for (socket, group) in joined.sockets.iter().zip(groups(*index)) {
                let Ok(socket) = socket else { continue };
                // Do not use tokio's method: it waits for a notification that a new socket is
                // writable, but an idle socket always is.
                sent += usize::from(SockRef::from(socket).send_to(bytes, &group.into()).is_ok());
            }
        }
        sent
    }

    /// Waits for a datagram to the group. Truncates it if it is longer than the buffer.
    /// Cancel-safe. Without interfaces, this waits forever, so call it again after
    /// [`Multicast::join`].
    pub async fn receive(&mut self, buffer: &mut [u8]) -> ReceivedBeacon {
        poll_fn(|context| self.poll(context, buffer)).await
    }

    fn poll(&mut self, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<ReceivedBeacon> {
        let behind = self.joined.range(self.first..);
        for (&interface, joined) in behind.chain(self.joined.range(..self.first)) {
            for socket in joined.sockets.iter().flatten() {
                if let Poll::Ready((length, from)) = poll_one(socket, context, buffer) {
                    self.first = interface.wrapping_add(1);
                    return Poll::Ready(ReceivedBeacon {
                        from,
                        interface,
                        length,
                    });
                }
            }
        }
        Poll::Pending
    }
}

/// Sends requests to the group and receives unicast answers. It has its own sockets, because those
/// of [`Multicast`] receive only datagrams to the group.
#[derive(Debug, Default)]
pub struct MulticastClient(Vec<(std::net::UdpSocket, SocketAddr)>);

impl MulticastClient {
    /// Opens sockets on these interfaces, up to [`INTERFACES_MAX`]. Skips those that fail.
    #[must_use]
    pub fn new(interfaces: &[Interface]) -> Self {
        let mut sockets = vec![];
        for interface in interfaces.iter().take(INTERFACES_MAX) {
            for group in groups(interface.index) {
                sockets.extend(open_client(interface, group).map(|socket| (socket, group)));
            }
        }
        Self(sockets)
    }

    /// Whether no socket could be opened.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sends a datagram to the group on every interface, in both families. Returns how many were
    /// sent.
    pub fn send(&self, bytes: &[u8]) -> usize {
        self.0
            .iter()
            .filter(|(socket, group)| socket.send_to(bytes, group).is_ok())
            .count()
    }

    /// Returns the length and sender of an answer, if one has arrived. Never waits. Truncates the
    /// answer if it is longer than the buffer.
    pub fn receive(&self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        self.0
            .iter()
            .find_map(|(socket, _)| socket.recv_from(buffer).ok())
    }
}

/// Skips pending socket errors, so that the waker is registered in the end.
fn poll_one(
    socket: &UdpSocket,
    context: &mut Context<'_>,
    buffer: &mut [u8],
) -> Poll<(usize, SocketAddr)> {
    /// Maximum number of consecutive errors to skip: one if the device is gone, and some in
    /// reserve.
    const ERRORS_MAX: usize = 4;
    for _ in 0..ERRORS_MAX {
        let mut bytes = ReadBuf::new(buffer);
        match socket.poll_recv_from(context, &mut bytes) {
            Poll::Ready(Ok(from)) => return Poll::Ready((bytes.filled().len(), from)),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => return Poll::Pending,
        }
    }
    context.waker().wake_by_ref();
    Poll::Pending
}

/// The addresses of both groups on an interface.
fn groups(interface: u32) -> [SocketAddr; 2] {
    [
        (GROUP_V4, PORT).into(),
        SocketAddrV6::new(GROUP_V6, PORT, 0, interface).into(),
    ]
}

fn open_member(interface: &Interface, group: SocketAddr) -> io::Result<UdpSocket> {
    let socket = open(interface, group)?;
    join_group(&socket, interface, group)?;
    UdpSocket::from_std(socket.into())
}

fn open_client(interface: &Interface, group: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = open(interface, group)?;
    let any: IpAddr = if group.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    socket.bind(&SocketAddr::new(any, 0).into())?;
    Ok(socket.into())
}

/// A socket that sends to `group` through this interface only.
fn open(interface: &Interface, group: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(group), Type::DGRAM, Some(Protocol::UDP))?;
    mark(&socket)?;
    socket.set_nonblocking(true)?;
    select_multicast_interface(&socket, interface, group)?;
    if group.is_ipv4() {
        socket.set_multicast_ttl_v4(TTL)?;
    } else {
        socket.set_only_v6(true)?;
        socket.set_multicast_if_v6(interface.index)?;
        socket.set_multicast_hops_v6(TTL)?;
    }
    Ok(socket)
}
