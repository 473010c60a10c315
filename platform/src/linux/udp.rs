//! One UDP socket of one address family, with batches, segmentation (UDP_SEGMENT) and coalescing
//! (UDP_GRO).

pub(crate) mod fragmenting;

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg};
use quinn_udp::{Transmit, UdpSockRef, UdpSocketState};
use socket2::Socket;

use crate::sync::lock;
use crate::udp::{Fragmenting, RECEIVE_SIZE, ReceiveBuffers, SEGMENT_BATCHES_MAX};
use fragmenting::set_fragmenting;

/// One UDP socket.
#[derive(Debug)]
pub(crate) struct FamilySocket {
    pub(crate) socket: Socket,
    pub(crate) local: SocketAddr,
    /// The index of the interface that the socket is restricted to.
    pub(crate) interface: Option<u32>,
    /// Replaced as a whole to try segmentation again, because quinn-udp disables it permanently
    /// after a refusal.
    state: ArcSwap<UdpSocketState>,
    /// Whether the kernel supports segmentation.
    has_segmentation: bool,
    /// Serialises changes to the socket's options.
    changing: Mutex<()>,
}

impl FamilySocket {
    /// Takes over a socket that is bound to `local`.
    pub(crate) fn new(socket: Socket, local: SocketAddr) -> io::Result<Self> {
        let state = UdpSocketState::new(UdpSockRef::from(&socket))?;
        // quinn-udp forbids fragmentation, which would lose datagrams that are too long for a path
        // of unknown MTU.
        set_fragmenting(&socket, local, Fragmenting::WhereKnown)?;
        let has_segmentation = state.max_gso_segments() > 1;
        Ok(Self {
            socket,
            local,
            interface: None,
            state: ArcSwap::from_pointee(state),
            has_segmentation,
            changing: Mutex::default(),
        })
    }

    /// Restricts the socket to the interface with this index. That needs no privilege since Linux
    /// 5.7.
    pub(crate) fn pin(&mut self, index: u32) -> io::Result<()> {
        self.interface = Some(index);
        // Linux has one option for both families.
        self.socket.bind_device_by_index_v4(NonZeroU32::new(index))
    }

    /// Sends one datagram, or several of `segment_size` bytes. The kernel must accept `remote` as a
    /// destination.
    pub(crate) fn send(
        &self,
        remote: SocketAddr,
        contents: &[u8],
        segment_size: Option<usize>,
    ) -> io::Result<()> {
        let transmit = Transmit {
            destination: remote,
            ecn: None,
            contents,
            segment_size,
            src_ip: None,
        };
        self.state
            .load()
            .try_send(UdpSockRef::from(&self.socket), &transmit)
    }

    /// Sends datagrams of `segment_size` bytes one by one, with this treatment if they are too
    /// long.
    pub(crate) fn send_as(
        &self,
        fragmenting: Fragmenting,
        remote: SocketAddr,
        contents: &[u8],
        segment_size: usize,
    ) -> io::Result<()> {
        self.with_fragmenting(fragmenting, || {
            contents
                .chunks(segment_size.max(1))
                .try_for_each(|datagram| self.send(remote, datagram, None))
        })
    }

    /// Sends one datagram, which the router that is `ttl` hops away drops. The TTL is passed with
    /// the datagram, because the socket option would affect other threads that are sending at the
    /// same time.
    pub(crate) fn send_with_ttl(
        &self,
        remote: SocketAddr,
        bytes: &[u8],
        ttl: u8,
    ) -> io::Result<()> {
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
        let _changing = lock(&self.changing);
        let result = set_fragmenting(&self.socket, self.local, fragmenting).and_then(|()| act());
        set_fragmenting(&self.socket, self.local, Fragmenting::WhereKnown)?;
        result
    }

    /// The maximum number of segments in one system call.
    pub(crate) fn segments_max(&self) -> usize {
        self.state.load().max_gso_segments()
    }

    /// Tries segmentation again if it was refused. An interface whose MTU has shrunk refuses long
    /// segments with the same error as one that does not support segmentation.
    pub(crate) fn retry_segmentation(&self) {
        if !self.has_segmentation || self.segments_max() > 1 {
            return;
        }
        let renewed = self.with_fragmenting(Fragmenting::WhereKnown, || {
            self.state
                .store(Arc::new(UdpSocketState::new(UdpSockRef::from(
                    &self.socket,
                ))?));
            Ok(())
        });
        if let Err(error) = renewed {
            tracing::debug!(%error, "cannot enable segmentation again");
        }
    }

    /// Receives one batch. Returns the number of segment batches, or 0 if the socket is empty.
    pub(crate) fn receive_batch(&self, buffers: &mut ReceiveBuffers) -> io::Result<usize> {
        let mut parts = buffers.bytes.as_chunks_mut::<RECEIVE_SIZE>().0.iter_mut();
        let mut slices: [_; SEGMENT_BATCHES_MAX] = std::array::from_fn(|_| {
            IoSliceMut::new(parts.next().expect("SEGMENT_BATCHES_MAX buffers were made"))
        });
        match self.state.load().recv(
            UdpSockRef::from(&self.socket),
            &mut slices,
            &mut buffers.meta,
        ) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            received => received,
        }
    }
}
