//! One socket of one address family, and the buffers for received datagrams.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg};
use quinn_udp::{RecvMeta, Transmit, UdpSockRef, UdpSocketState};
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_recv_buffer_size_force, set_socket_send_buffer_size_force};
use socket2::{Domain, Protocol, Socket, Type};

use super::fragmenting::Fragmenting;
use super::{BindError, canonical};
use crate::linux::mark::mark;

/// Buffer size in bytes of a socket that carries data. 4 MiB hold the traffic of 30 ms at 1 Gbit/s, while a worker is
/// busy.
pub(super) const SOCKET_BUFFER_SIZE: usize = 4 << 20;
/// Buffer size for one segment batch, in bytes. Both the largest datagram and the longest segment batch have 16 bits of length.
const RECEIVE_SIZE: usize = 65_536;
/// Maximum number of segment batches in a batch. Small datagrams from many remotes share one system call, and bulk data still
/// fits into the CPU's caches.
pub const SEGMENT_BATCHES_MAX: usize = 16;
/// Size of the IPv6 and UDP headers in bytes, which count towards the 16 bits of length.
const HEADERS_SIZE: usize = 48;

/// Buffers for one batch of received datagrams. Each thread allocates them once and reuses them.
pub struct ReceiveBuffers {
    /// [`SEGMENT_BATCHES_MAX`] consecutive buffers. The kernel allocates their pages only when data arrives.
    bytes: Box<[u8]>,
    meta: [RecvMeta; SEGMENT_BATCHES_MAX],
}

/// A segment batch: consecutive datagrams from one remote, which the kernel has coalesced. All have the same length, but the
/// last may be shorter.
#[derive(Debug, Clone)]
pub struct ReceivedSegments {
    /// The sender. Never an IPv4-mapped IPv6 address, or one that NAT64 has synthesised.
    pub remote: SocketAddr,
    /// The position of the segment batch in [`ReceiveBuffers::bytes`].
    pub range: Range<usize>,
    /// The length of each datagram except the last. At least 1.
    pub stride: usize,
}

impl ReceivedSegments {
    /// The position of each datagram. An empty segment batch contains one empty datagram.
    pub fn datagrams(&self) -> impl Iterator<Item = Range<usize>> + use<> {
        let Self { range: Range { start, end }, stride, .. } = *self;
        let empty = (start == end).then_some(start..end);
        (start..end).step_by(stride).map(move |begin| begin..end.min(begin + stride)).chain(empty)
    }
}

impl ReceiveBuffers {
    /// The segment batch at this position in the latest batch.
    #[must_use]
    pub fn segment_batch(&self, position: usize) -> ReceivedSegments {
        let begin = position * RECEIVE_SIZE;
        let meta = &self.meta[position];
        let range = begin..begin + meta.len.min(RECEIVE_SIZE);
        let remote = crate::nat64::inbound(canonical(meta.addr));
        ReceivedSegments { remote, range, stride: meta.stride.max(1) }
    }

    /// All buffers, as one slice.
    #[must_use]
    pub fn bytes(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// Allocates the buffers.
    #[must_use]
    pub fn new() -> Self {
        Self {
            bytes: vec![0; SEGMENT_BATCHES_MAX * RECEIVE_SIZE].into_boxed_slice(),
            meta: [RecvMeta::default(); SEGMENT_BATCHES_MAX],
        }
    }
}

impl Default for ReceiveBuffers {
    fn default() -> Self {
        Self::new()
    }
}

/// The use of a socket's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortUse {
    /// The socket has the port for itself.
    Alone,
    /// The socket shares the port with others of this node.
    Shared,
}

/// One UDP socket.
#[derive(Debug)]
pub(super) struct FamilySocket {
    pub(super) socket: Socket,
    pub(super) local: SocketAddr,
    /// Replaced as a whole to try segmentation again, because quinn-udp disables it permanently after a refusal.
    state: ArcSwap<UdpSocketState>,
    /// Whether the kernel supports segmentation.
    has_segmentation: bool,
    /// Serialises changes to the socket's options.
    changing: Mutex<()>,
}

impl FamilySocket {
    /// Binds a socket to `local`, with buffers of `buffer_size` bytes or as large as the kernel permits.
    pub(super) fn bind(
        local: SocketAddr,
        use_of_port: PortUse,
        buffer_size: usize,
    ) -> Result<Self, BindError> {
        let port = local.port();
        let socket = Socket::new(Domain::for_address(local), Type::DGRAM, Some(Protocol::UDP))?;
        if local.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        mark(&socket)?;
        set_buffers(&socket, buffer_size);
        if use_of_port == PortUse::Shared {
            socket.set_reuse_port(true)?;
        }
        socket.bind(&local.into()).map_err(|error| refusal(error, port))?;
        let local =
            socket.local_addr()?.as_socket().expect("a socket of an internet family has such an address");
        let state = UdpSocketState::new(UdpSockRef::from(&socket))?;
        // quinn-udp forbids fragmentation, which would lose datagrams that are too long for a path of unknown MTU.
        Fragmenting::WhereKnown.set(&socket, local)?;
        let has_segmentation = state.max_gso_segments() > 1;
        Ok(Self {
            socket,
            local,
            state: ArcSwap::from_pointee(state),
            has_segmentation,
            changing: Mutex::default(),
        })
    }

    /// Sends one datagram, or several of `segment_size` bytes. The kernel must accept `remote` as a destination.
    pub(super) fn send(
        &self,
        remote: SocketAddr,
        contents: &[u8],
        segment_size: Option<usize>,
    ) -> io::Result<()> {
        let transmit = Transmit { destination: remote, ecn: None, contents, segment_size, src_ip: None };
        self.state.load().try_send(UdpSockRef::from(&self.socket), &transmit)
    }

    /// Sends datagrams of `segment_size` bytes one by one, with this treatment if they are too long.
    pub(super) fn send_as(
        &self,
        fragmenting: Fragmenting,
        remote: SocketAddr,
        contents: &[u8],
        segment_size: usize,
    ) -> io::Result<()> {
        self.with_fragmenting(fragmenting, || {
            contents.chunks(segment_size.max(1)).try_for_each(|datagram| self.send(remote, datagram, None))
        })
    }

    /// Sends one datagram, which the router that is `ttl` hops away drops. The TTL is passed with the datagram, because
    /// the socket option would affect other threads that are sending at the same time.
    pub(super) fn send_with_ttl(&self, remote: SocketAddr, bytes: &[u8], ttl: u8) -> io::Result<()> {
        if ttl == 0 {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let hops = i32::from(ttl);
        let control = if remote.is_ipv4() {
            ControlMessage::Ipv4Ttl(&hops)
        } else {
            ControlMessage::Ipv6HopLimit(&hops)
        };
        let address = SockaddrStorage::from(remote);
        sendmsg(
            self.socket.as_raw_fd(),
            &[IoSlice::new(bytes)],
            &[control],
            MsgFlags::empty(),
            Some(&address),
        )?;
        Ok(())
    }

    /// Calls `act` while the socket has this treatment, then restores the default.
    fn with_fragmenting(
        &self,
        fragmenting: Fragmenting,
        act: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let result = fragmenting.set(&self.socket, self.local).and_then(|()| act());
        Fragmenting::WhereKnown.set(&self.socket, self.local)?;
        result
    }

    /// The maximum number of segments in one system call.
    pub(super) fn segments_max(&self) -> usize {
        self.state.load().max_gso_segments()
    }

    /// Tries segmentation again if it was refused. An interface whose MTU has shrunk refuses long segments with the
    /// same error as one that does not support segmentation.
    pub(super) fn retry_segmentation(&self) {
        if !self.has_segmentation || self.segments_max() > 1 {
            return;
        }
        let renewed = self.with_fragmenting(Fragmenting::WhereKnown, || {
            self.state.store(Arc::new(UdpSocketState::new(UdpSockRef::from(&self.socket))?));
            Ok(())
        });
        if let Err(error) = renewed {
            tracing::debug!(%error, "cannot enable segmentation again");
        }
    }

    /// Receives one batch. Returns the number of segment batches, or 0 if the socket is empty.
    pub(super) fn receive_batch(&self, buffers: &mut ReceiveBuffers) -> io::Result<usize> {
        let mut parts = buffers.bytes.chunks_exact_mut(RECEIVE_SIZE);
        let mut slices: [_; SEGMENT_BATCHES_MAX] = std::array::from_fn(|_| {
            IoSliceMut::new(parts.next().expect("SEGMENT_BATCHES_MAX buffers were made"))
        });
        match self.state.load().recv(UdpSockRef::from(&self.socket), &mut slices, &mut buffers.meta) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            received => received,
        }
    }
}

/// How the kernel has sent datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendMode {
    /// Without fragmentation, as far as the kernel reports.
    Whole,
    /// In fragments, because they are too long for the path.
    InFragments,
}

/// Calls `send` with as many segments at a time as `segments_max` permits. If an interface refuses segmentation,
/// quinn-udp reduces that number to 1 permanently, and the refused bytes are sent again one by one.
pub(super) fn send_in_batches(
    mut bytes: &[u8],
    segment_size: usize,
    segments_max: impl Fn() -> usize,
    mut send: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<SendMode> {
    let mut sent = SendMode::Whole;
    while !bytes.is_empty() {
        let segments = segments_max().max(1);
        // One system call can send at most the length of one datagram, whatever the number of segments.
        let fitting = (RECEIVE_SIZE - 1 - HEADERS_SIZE) / segment_size;
        let segments_now = segments.min(fitting.max(1));
        let (batch, rest) = bytes.split_at(bytes.len().min(segments_now.saturating_mul(segment_size)));
        match send(batch) {
            Ok(()) => bytes = rest,
            Err(_) if segments > 1 && segments_max() == 1 => {}
            // The segments are too long for the path. Send them one by one, so that the kernel can fragment them.
            Err(error) if batch.len() > segment_size && is_too_long(&error) => {
                batch.chunks(segment_size).try_for_each(&mut send)?;
                (bytes, sent) = (rest, SendMode::InFragments);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(sent)
}

pub(super) fn is_too_long(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::MSGSIZE)
}

/// Requests buffers beyond the administrator's limit if the process has the privilege. Any size that the kernel
/// grants is sufficient.
pub(super) fn set_buffers(socket: &Socket, size: usize) {
    if set_socket_recv_buffer_size_force(socket, size).is_err() {
        let _ = socket.set_recv_buffer_size(size);
    }
    if set_socket_send_buffer_size_force(socket, size).is_err() {
        let _ = socket.set_send_buffer_size(size);
    }
}

fn refusal(error: io::Error, port: u16) -> BindError {
    match Errno::from_io_error(&error) {
        Some(Errno::ADDRINUSE) => BindError::PortInUse { port },
        Some(Errno::ACCESS | Errno::PERM) => BindError::NotPermitted { port },
        _ => BindError::Os(error),
    }
}
