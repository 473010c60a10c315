//! One UDP socket of one address family. Each datagram takes one system call.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard};

use socket2::{SockRef, Socket};

use super::diversion;
use super::sockets::{ANY_INTERFACE, ignore_resets, send_through, set_fragmenting};
use crate::sync::lock;
use crate::udp::{Fragmenting, RECEIVE_SIZE, ReceiveBuffers, SEGMENT_BATCHES_MAX};

/// One UDP socket.
#[derive(Debug)]
pub(crate) struct FamilySocket {
    pub(crate) socket: Arc<UdpSocket>,
    pub(crate) local: SocketAddr,
    /// The index of the interface that the socket is restricted to.
    pub(crate) interface: Option<u32>,
    /// Held while sending. The TTL and the interface of a datagram are options of the whole socket,
    /// and would make a datagram of another thread get lost. There is only one worker, so it rarely
    /// waits.
    sending: Mutex<()>,
}

impl FamilySocket {
    /// Takes over a socket that is bound to `local`.
    pub(crate) fn new(socket: Socket, local: SocketAddr) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        ignore_resets(&socket);
        Ok(Self {
            socket: Arc::new(socket.into()),
            local,
            interface: None,
            sending: Mutex::default(),
        })
    }

    /// Restricts the socket to the interface with this index.
    pub(crate) fn pin(&mut self, index: u32) -> io::Result<()> {
        self.interface = Some(index);
        send_through(&self.socket, self.local, index)
    }

    /// Sends one datagram, or several of `segment_size` bytes.
    pub(crate) fn send(
        &self,
        remote: SocketAddr,
        contents: &[u8],
        segment_size: Option<usize>,
    ) -> io::Result<()> {
        let _sending = self.lock();
        match segment_size {
            Some(size) => contents
                .chunks(size)
                .try_for_each(|datagram| self.send_one(remote, datagram)),
            None => self.send_one(remote, contents),
        }
    }

    /// Sends datagrams of `segment_size` bytes, with this treatment if they are too long.
    pub(crate) fn send_as(
        &self,
        fragmenting: Fragmenting,
        remote: SocketAddr,
        contents: &[u8],
        segment_size: usize,
    ) -> io::Result<()> {
        let _sending = self.lock();
        set_fragmenting(&self.socket, self.local, fragmenting)?;
        let sent = contents
            .chunks(segment_size.max(1))
            .try_for_each(|datagram| self.send_one(remote, datagram));
        set_fragmenting(&self.socket, self.local, Fragmenting::WhereKnown)?;
        sent
    }

    /// Sends one datagram, which the router that is `ttl` hops away drops.
    pub(crate) fn send_with_ttl(
        &self,
        remote: SocketAddr,
        bytes: &[u8],
        ttl: u8,
    ) -> io::Result<()> {
        let _sending = self.lock();
        let socket = SockRef::from(&self.socket);
        let usual = if remote.is_ipv4() {
            socket.ttl_v4()
        } else {
            socket.unicast_hops_v6()
        }?;
        let set = |ttl| {
            if remote.is_ipv4() {
                socket.set_ttl_v4(ttl)
            } else {
                socket.set_unicast_hops_v6(ttl)
            }
        };
        set(ttl.into())?;
        let sent = self.send_one(remote, bytes);
        set(usual)?;
        sent
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        lock(&self.sending)
    }

    /// Sends past the routes of the mesh. The caller must hold the lock.
    fn send_one(&self, remote: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        let uplink = if self.interface.is_some() {
            None
        } else {
            diversion::uplink(remote.ip())?
        };
        let Some(index) = uplink else {
            return self.socket.send_to(datagram, remote).map(drop);
        };
        send_through(&self.socket, remote, index)?;
        let sent = self.socket.send_to(datagram, remote);
        send_through(&self.socket, remote, ANY_INTERFACE)?;
        sent.map(drop)
    }

    /// The maximum number of segments in one call of [`FamilySocket::send`].
    pub(crate) fn segments_max(&self) -> usize {
        usize::MAX
    }

    /// Does nothing, because the system never segments.
    pub(crate) fn retry_segmentation(&self) {}

    /// Receives one batch. Returns the number of datagrams, or 0 if the socket is empty.
    pub(crate) fn receive_batch(&self, buffers: &mut ReceiveBuffers) -> io::Result<usize> {
        let mut count = 0;
        for _ in 0..SEGMENT_BATCHES_MAX {
            match self
                .socket
                .recv_from(&mut buffers.bytes[count * RECEIVE_SIZE..][..RECEIVE_SIZE])
            {
                Ok((length, remote)) => {
                    let meta = &mut buffers.meta[count];
                    meta.addr = remote;
                    meta.len = length;
                    meta.stride = length;
                    count += 1;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // Windows reports ICMP errors about earlier datagrams here. The socket still works.
                Err(_) => {}
            }
        }
        Ok(count)
    }
}
