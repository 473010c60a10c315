//! UDP sockets (RFC 768).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc};
use wire::checksum::Sum;
use wire::packet::protocol;

use super::ip::Header;
use super::limits::{INBOX_LENGTH_MAX, cost};
use super::ports::Binding;
use super::{Ends, Stack, stopped};

/// Bytes of a UDP header.
const HEADER_LENGTH: usize = 8;

/// The stack's end of a socket.
pub(super) struct Inbox {
    datagrams: mpsc::UnboundedSender<Datagram>,
    /// Bounds `datagrams`, in bytes.
    room: Arc<Semaphore>,
}

#[derive(Debug)]
struct Datagram {
    payload: Vec<u8>,
    ends: Ends,
    _room: OwnedSemaphorePermit,
}

impl Inbox {
    /// Returns false if the socket is full.
    pub(super) fn deliver(&self, ends: Ends, payload: &[u8]) -> bool {
        let Ok(room) = self.room.clone().try_acquire_many_owned(cost(payload)) else {
            return false;
        };
        self.datagrams
            .send(Datagram {
                payload: payload.to_vec(),
                ends,
                _room: room,
            })
            .is_ok()
    }
}

/// A UDP socket in the mesh. Dropping it frees its port.
///
/// Receiving is cancel-safe, and cuts off a datagram that is longer than the buffer. All methods
/// fail with `NotConnected` after the node has stopped.
#[derive(Debug)]
pub struct UdpSocket {
    stack: Stack,
    binding: Binding,
    datagrams: Mutex<mpsc::UnboundedReceiver<Datagram>>,
}

impl UdpSocket {
    pub(super) fn bind(stack: &Stack, binding: Binding) -> io::Result<Self> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let inbox = Inbox {
            datagrams: sender,
            room: Arc::new(Semaphore::new(INBOX_LENGTH_MAX)),
        };
        let mut state = stack.lock();
        state.require_running()?;
        let binding = state.udp.bind(binding, inbox)?;
        Ok(Self {
            stack: stack.clone(),
            binding,
            datagrams: Mutex::new(receiver),
        })
    }

    /// The port that it is bound to.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.binding.port()
    }

    /// Receives a datagram. Returns its length in bytes, and its sender.
    pub async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (length, from, _) = self.recv_between(buffer).await?;
        Ok((length, from))
    }

    /// Like [`UdpSocket::recv_from`], and also returns the address to which the datagram was sent.
    pub async fn recv_between(
        &self,
        buffer: &mut [u8],
    ) -> io::Result<(usize, SocketAddr, SocketAddr)> {
        let Datagram { payload, ends, .. } = self
            .datagrams
            .lock()
            .await
            .recv()
            .await
            .ok_or_else(stopped)?;
        let length = payload.len().min(buffer.len());
        buffer[..length].copy_from_slice(&payload[..length]);
        Ok((length, ends.remote, ends.local))
    }

    /// Sends a datagram, and returns its length in bytes. Waits while the node is busy.
    ///
    /// # Errors
    /// `InvalidInput` if it does not fit into an IP packet of 65,535 bytes.
    pub async fn send_to(&self, payload: &[u8], to: SocketAddr) -> io::Result<usize> {
        let to = SocketAddr::new(to.ip().to_canonical(), to.port());
        let source = self.stack.lock().settings.source(to.ip())?;
        self.send_between(payload, SocketAddr::new(source, self.port()), to)
            .await
    }

    /// Like [`UdpSocket::send_to`], from an address at which this socket receives.
    pub async fn send_between(
        &self,
        payload: &[u8],
        from: SocketAddr,
        to: SocketAddr,
    ) -> io::Result<usize> {
        let header = Header::new(from.ip(), to.ip(), protocol::UDP);
        let length = HEADER_LENGTH + payload.len();
        if header.length() + length > u16::MAX.into() {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "the datagram is too long for UDP",
            ));
        }
        if from.is_ipv4() != to.is_ipv4() {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "the addresses belong to different families",
            ));
        }
        let fields = [from.port(), to.port(), length as u16, 0].map(u16::to_be_bytes);
        let mut datagram = [fields.as_flattened(), payload].concat();
        let checksum = Sum::of_pseudo_header(from.ip(), to.ip(), protocol::UDP, length)
            .with(&datagram)
            .checksum();
        // Zero means that there is no checksum.
        datagram[6..8].copy_from_slice(&if checksum == [0; 2] {
            [0xff; 2]
        } else {
            checksum
        });

        let packets = header.write_all(&datagram, self.mtu(to));
        let total = packets.iter().map(|packet| cost(packet)).sum();
        let room = self
            .stack
            .0
            .queue_room
            .clone()
            .acquire_many_owned(total)
            .await;
        let mut room = room.map_err(|_| stopped())?;
        let with_room = packets.into_iter().filter_map(|packet| {
            let share = room.split(cost(&packet) as usize)?;
            Some((packet, share))
        });
        self.stack.change(|state| state.queued.extend(with_room));
        Ok(payload.len())
    }

    /// Only the sender may fragment IPv6.
    fn mtu(&self, to: SocketAddr) -> u16 {
        let settings = &self.stack.lock().settings;
        if to.is_ipv6() {
            settings.reported_mtu.unwrap_or(settings.mtu)
        } else {
            settings.mtu
        }
    }
}

impl Drop for UdpSocket {
    fn drop(&mut self) {
        self.stack.lock().udp.0.remove(&self.binding);
    }
}
