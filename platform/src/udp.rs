//! The node's UDP sockets. The main pair, IPv4 and IPv6 on the same port, carries all traffic
//! between nodes. A second pair on the test port lets peers observe how a NAT treats another port
//! of ours. Spare IPv4 sockets are for punching through hard NATs. Additional threads have their
//! own sockets on the main port ([`Lane`]).
//!
//! All methods take `&self`, so the workers and the control thread share one [`Udp`]. There is no
//! allocation per datagram. On Linux, only datagrams that must be sent whole or in fragments take a
//! lock, and the kernel provides batches, segmentation (UDP_SEGMENT) and coalescing (UDP_GRO). By
//! default, the kernel fragments a datagram that is longer than the path MTU it knows. Callers can
//! forbid fragmentation, or allow it on the whole path.

mod batch;
mod pair;
mod spares;

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::fd::{AsFd, BorrowedFd};
use rustix::io::Errno;

use crate::network::sockets::{interface_index, set_buffers};
use crate::network::udp::FamilySocket;
use crate::poll::SocketSet;
use batch::{is_too_long, send_in_batches};
use pair::{Pair, PortUse};
use spares::Spares;

pub use wire::SocketId;

pub(crate) use batch::RECEIVE_SIZE;
pub use batch::{ReceiveBuffers, ReceivedSegments, SEGMENT_BATCHES_MAX, SendMode};
pub use spares::{SPARE_FIRST, SPARES_MAX};

/// The pair of sockets on the test port. The main pair is [`SocketId::MAIN`].
pub const TEST: SocketId = SocketId(1);
/// Buffer size in bytes of a socket that carries data. 4 MiB hold the traffic of 30 ms at 1 Gbit/s,
/// while a worker is busy.
const SOCKET_BUFFER_SIZE: usize = 4 << 20;
/// Buffer size of the test port in bytes. It receives some dozens of requests and answers, but
/// never data.
const TEST_BUFFER_SIZE: usize = 128 << 10;

/// The address family, which selects a socket of a pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

/// The treatment of datagrams that are too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fragmenting {
    /// The kernel fragments them if it knows that they are too long, from the interface's MTU or
    /// from a router's report.
    WhereKnown,
    /// Sending fails with EMSGSIZE if they are too long for the interface. No router may fragment
    /// them, and earlier reports of routers are ignored.
    Never,
    /// Like [`Fragmenting::WhereKnown`], but over IPv4 routers may fragment them too.
    Anywhere,
}

/// The node's UDP sockets.
#[derive(Debug)]
pub struct Udp {
    main: Pair,
    test: Pair,
    spares: Spares,
    /// The set that contains all sockets.
    pub(crate) set: SocketSet,
}

/// The reason why the sockets could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another program uses the port, for IPv4 or IPv6.
    #[error(
        "UDP port {port} is in use by another program: set another `listen.port`, or 0 for any \
         free one"
    )]
    PortInUse {
        /// The requested port.
        port: u16,
    },
    /// The port is privileged.
    #[error(
        "UDP port {port} needs root: set a `listen.port` of 1024 or higher, or 0 for any free one"
    )]
    NotPermitted {
        /// The requested port.
        port: u16,
    },
    /// Any other system error.
    #[error("cannot open a UDP socket: {0}")]
    Os(#[from] io::Error),
}

impl Udp {
    /// Opens the main sockets on `port` of every address. 0 selects a port that is free in both
    /// families. The test port is the next one, so that a firewall can allow it, or any other port
    /// if that is in use.
    ///
    /// # Errors
    /// [`BindError`].
    pub fn bind(port: u16) -> Result<Self, BindError> {
        let main = Pair::bind_free(port, SOCKET_BUFFER_SIZE)?;
        let next = main.v4.local.port().checked_add(1);
        let test = next
            .and_then(|next| Pair::bind(next, PortUse::Alone, TEST_BUFFER_SIZE).ok())
            .map_or_else(|| Pair::bind_free(0, TEST_BUFFER_SIZE), Ok)?;
        let set = SocketSet::new()?;
        for (id, pair) in [(SocketId::MAIN, &main), (TEST, &test)] {
            pair.add_to(&set, id)?;
        }
        Ok(Self {
            main,
            test,
            spares: Spares::default(),
            set,
        })
    }

    /// Sends one datagram to `remote` from the main socket.
    ///
    /// # Errors
    /// Normal results in a network, which the caller counts as drops: `WouldBlock` (socket buffer
    /// full), `InvalidInput` (not a possible destination), ECONNREFUSED, ENETUNREACH, EHOSTUNREACH,
    /// EMSGSIZE (longer than any datagram), EAFNOSUPPORT (IPv6 on a machine without it).
    pub fn send(&self, remote: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        self.send_from(SocketId::MAIN, remote, bytes, None)
    }

    /// Sends `bytes` to `remote` from any of the sockets, as datagrams of `segment_size` bytes; the
    /// last one may be shorter. Uses one system call if the kernel supports that.
    ///
    /// # Errors
    /// See [`Udp::send_from`]. `InvalidInput` if `segment_size` is 0.
    pub fn send_segments(
        &self,
        socket: SocketId,
        remote: SocketAddr,
        bytes: &[u8],
        segment_size: usize,
    ) -> io::Result<SendMode> {
        if segment_size == 0 {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let remote = reachable(remote)?;
        let send = |half: &FamilySocket| {
            let send = |batch: &[u8]| {
                half.send(
                    remote,
                    batch,
                    (batch.len() > segment_size).then_some(segment_size),
                )
            };
            send_in_batches(bytes, segment_size, || half.segments_max(), send)
        };
        self.with(socket, remote, send)
    }

    /// Sends one datagram to `remote` from any of the sockets. `ttl` replaces the system's default
    /// for this datagram only, even if other threads are sending at the same time.
    ///
    /// # Errors
    /// See [`Udp::send`]. In addition, `NotFound` if there is no such socket, `InvalidInput` if
    /// `ttl` is 0, and EAFNOSUPPORT for IPv6 from a spare socket.
    pub fn send_from(
        &self,
        socket: SocketId,
        remote: SocketAddr,
        bytes: &[u8],
        ttl: Option<u8>,
    ) -> io::Result<()> {
        let remote = reachable(remote)?;
        let send = |half: &FamilySocket| match ttl {
            None => half.send(remote, bytes, None),
            Some(0) => Err(io::ErrorKind::InvalidInput.into()),
            Some(ttl) => half.send_with_ttl(remote, bytes, ttl),
        };
        self.with(socket, remote, send)
    }

    /// Like [`Udp::send_segments`], for datagrams that may be longer than the path's MTU. Over
    /// IPv4, any router may fragment them. Over IPv6, only the kernel can, if it knows the path
    /// MTU.
    ///
    /// # Errors
    /// See [`Udp::send_segments`].
    pub fn send_in_fragments(
        &self,
        socket: SocketId,
        remote: SocketAddr,
        bytes: &[u8],
        segment_size: usize,
    ) -> io::Result<()> {
        let remote = reachable(remote)?;
        self.with(socket, remote, |half| {
            half.send_as(Fragmenting::Anywhere, remote, bytes, segment_size)
        })
    }

    /// Sends one datagram to `remote` and forbids fragmentation on the whole path. Returns false if
    /// the datagram is too long for the interface.
    ///
    /// # Errors
    /// See [`Udp::send_from`].
    pub fn send_whole(
        &self,
        socket: SocketId,
        remote: SocketAddr,
        bytes: &[u8],
    ) -> io::Result<bool> {
        let remote = reachable(remote)?;
        let send =
            |half: &FamilySocket| half.send_as(Fragmenting::Never, remote, bytes, bytes.len());
        match self.with(socket, remote, send) {
            Err(error) if is_too_long(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Calls `act` with the socket for this id and the family of `remote`.
    fn with<T>(
        &self,
        socket: SocketId,
        remote: SocketAddr,
        act: impl FnOnce(&FamilySocket) -> io::Result<T>,
    ) -> io::Result<T> {
        match socket {
            SocketId::MAIN => act(self.main.half(remote)?),
            TEST => act(self.test.half(remote)?),
            spare => {
                let act = |half: &FamilySocket| {
                    let fits = half.local.is_ipv4() == remote.is_ipv4();
                    if fits {
                        act(half)
                    } else {
                        Err(Errno::AFNOSUPPORT.into())
                    }
                };
                self.spares
                    .with(spare, act)
                    .unwrap_or_else(|| Err(no_such_socket(spare)))
            }
        }
    }

    /// Waits in the current tokio runtime until any of the sockets has a datagram. Cancel-safe.
    /// Each call takes several system calls, so workers use [`super::poll::Poll`] instead.
    ///
    /// # Errors
    /// When the process has no free descriptors, or the runtime is shutting down.
    pub async fn readable(&self) -> io::Result<()> {
        self.set.readable().await
    }

    /// Receives one batch from a socket, and calls `each` with every datagram and its sender.
    /// Returns the number of datagrams, or 0 if the socket is empty or does not exist. A sender is
    /// never an IPv4-mapped IPv6 address.
    ///
    /// # Errors
    /// Any error of the kernel. The socket remains usable.
    pub fn receive(
        &self,
        socket: SocketId,
        family: Family,
        buffers: &mut ReceiveBuffers,
        mut each: impl FnMut(SocketAddr, &mut [u8]),
    ) -> io::Result<usize> {
        let mut datagrams = 0;
        for position in 0..self.receive_batch(socket, family, buffers)? {
            let segment_batch = buffers.segment_batch(position);
            for datagram in segment_batch.datagrams() {
                each(segment_batch.remote, &mut buffers.bytes()[datagram]);
                datagrams += 1;
            }
        }
        Ok(datagrams)
    }

    /// Receives one batch from any of the sockets. Returns the number of segment batches in
    /// `buffers`, or 0 if the socket is empty.
    ///
    /// # Errors
    /// See [`Udp::receive`].
    pub fn receive_batch(
        &self,
        socket: SocketId,
        family: Family,
        buffers: &mut ReceiveBuffers,
    ) -> io::Result<usize> {
        let receive = |half: &FamilySocket| half.receive_batch(buffers);
        let half = match (socket, family) {
            (SocketId::MAIN, _) => self.main.of(family),
            (TEST, _) => self.test.of(family),
            (spare, _) => return self.spares.with(spare, receive).unwrap_or(Ok(0)),
        };
        half.map_or(Ok(0), receive)
    }

    /// Opens an additional lane of the main port. The caller must receive from it from now on,
    /// because the datagrams of some remotes arrive only there.
    ///
    /// # Errors
    /// [`BindError`]. The existing lanes keep working.
    pub fn open_lane(&self) -> Result<Lane, BindError> {
        // The first lane was bound without SO_REUSEPORT, which proves that no other program had the
        // port. The kernel still rejects programs that do not set this option, and those of other
        // users.
        self.main.share()?;
        let pair = Pair::bind(self.port(), PortUse::Shared, SOCKET_BUFFER_SIZE)?;
        let set = SocketSet::new()?;
        pair.add_to(&set, SocketId::MAIN)?;
        Ok(Lane { pair, set })
    }

    /// Opens a spare IPv4 socket on a free port. The caller chooses its id, from [`SPARE_FIRST`]
    /// on. A thread that sleeps on these sockets ([`super::poll::Poll`]) includes the new one
    /// immediately.
    ///
    /// # Errors
    /// `InvalidInput` for an id below [`SPARE_FIRST`], `AlreadyExists` for one that is in use,
    /// `QuotaExceeded` if there are [`SPARES_MAX`] already, or any error of the kernel, especially
    /// EMFILE.
    pub fn open_spare(&self, id: SocketId) -> io::Result<()> {
        self.spares.open(id, &self.set)
    }

    /// Opens a socket on the main port for each of these local addresses, and closes those for all
    /// others. Replies then leave from the address that received the request, even if the kernel
    /// would choose another source. Failures are logged, and such addresses use the main socket as
    /// before. The sockets of `backups` get the ids of [`SocketId::BACKUPS`].
    pub fn answer_from(&self, addresses: &[IpAddr], backups: &[IpAddr]) {
        if !(addresses.is_empty() && backups.is_empty())
            && let Err(error) = self.main.share()
        {
            return tracing::warn!(%error, "replies may have another source address than the one that was contacted");
        }
        for (ids, addresses) in [
            (SocketId::ADDRESSES, addresses),
            (SocketId::BACKUPS, backups),
        ] {
            self.spares.keep_at(ids, addresses, self.port(), &self.set);
        }
    }

    /// Opens a socket for each family on each of these interfaces, at most 128, and closes those on
    /// all others. Their datagrams leave through that interface, whatever the best route is.
    /// Returns the open ones, whose ids are [`SocketId::uplink`] of the interface's position; an
    /// interface that does not exist has none.
    pub fn keep_uplinks(&self, interfaces: &[String]) -> Vec<SocketId> {
        let indices: Vec<Option<u32>> = interfaces
            .iter()
            .map(|name| interface_index(name))
            .collect();
        self.spares.keep_uplinks(&indices, &self.set)
    }

    /// Closes a spare socket and discards its received datagrams. Does nothing if there is no such
    /// socket.
    pub fn close_spare(&self, id: SocketId) {
        self.spares.close(id, &self.set);
    }

    /// Gives a spare socket buffers as large as the main ones, because it will carry data after a
    /// successful hole punch. Does nothing if there is no such socket.
    pub fn enlarge_spare(&self, id: SocketId) {
        let _absent = self
            .spares
            .with(id, |half| set_buffers(&half.socket, SOCKET_BUFFER_SIZE));
    }

    /// Tries segmentation again on interfaces that have refused it.
    pub fn retry_segmentation(&self) {
        self.main
            .sockets()
            .for_each(FamilySocket::retry_segmentation);
    }

    /// The number of open spare sockets, including those for single addresses.
    #[must_use]
    pub fn spare_count(&self) -> usize {
        self.spares.count()
    }

    /// The main port, which is the same in both families.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.main.v4.local.port()
    }

    /// The test port, which is the same in both families.
    #[must_use]
    pub fn test_port(&self) -> u16 {
        self.test.v4.local.port()
    }

    /// The port of a socket, if it exists.
    #[must_use]
    pub fn port_of(&self, socket: SocketId) -> Option<u16> {
        match socket {
            SocketId::MAIN => Some(self.port()),
            TEST => Some(self.test_port()),
            spare => self.spares.with(spare, |half| half.local.port()),
        }
    }

    /// The addresses of the main sockets: `0.0.0.0:PORT`, and `[::]:PORT` if the machine has IPv6.
    #[must_use]
    pub fn local_addresses(&self) -> Vec<SocketAddr> {
        self.main.sockets().map(|half| half.local).collect()
    }

    /// The descriptors of the main sockets.
    pub fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.main.sockets().map(|half| half.socket.as_fd())
    }
}

/// An additional lane of the main port. It is only for receiving. All threads send through the
/// first lane, because that takes no lock and the source port is the same.
///
/// The kernel distributes datagrams among the lanes by their source and destination (SO_REUSEPORT),
/// so that all datagrams of a remote arrive at the same lane, in order.
#[derive(Debug)]
pub struct Lane {
    pair: Pair,
    pub(crate) set: SocketSet,
}

impl Lane {
    /// Receives one batch. Returns the number of segment batches in `buffers`, or 0 if the socket
    /// is empty.
    ///
    /// # Errors
    /// Any error of the kernel. The socket remains usable.
    pub fn receive_batch(&self, family: Family, buffers: &mut ReceiveBuffers) -> io::Result<usize> {
        self.pair
            .of(family)
            .map_or(Ok(0), |half| half.receive_batch(buffers))
    }
}

/// Converts `remote` to the form that the sockets expect. Fails if the kernel would reject it as a
/// destination: sending would fail with EINVAL, which quinn-udp takes as a sign that the socket
/// does not support segmentation. An unauthenticated sender could disable segmentation with such a
/// candidate.
fn reachable(remote: SocketAddr) -> io::Result<SocketAddr> {
    let remote = canonical(remote);
    let valid = match remote {
        SocketAddr::V4(remote) => remote.ip().octets()[0] != 0,
        SocketAddr::V6(remote) => {
            !remote.ip().is_unspecified()
                && (!remote.ip().is_unicast_link_local() || remote.scope_id() != 0)
        }
    };
    if valid && remote.port() != 0 {
        Ok(crate::nat64::outbound(remote))
    } else {
        Err(io::ErrorKind::InvalidInput.into())
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4. Returns other addresses unchanged.
fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::from((ip, address.port())),
        IpAddr::V6(_) => address,
    }
}

fn no_such_socket(socket: SocketId) -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        format!("there is no socket {}", socket.0),
    )
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
