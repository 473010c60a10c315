//! A [`Device`] that exchanges IP packets with the program in which the node runs. It needs no privileges.
//!
//! Each packet is a vector of its own, so this device is slower than a TUN device.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::mpsc;
use wire::offload::{OFFLOAD_LENGTH, Offload};

use super::{Device, Offloads};
use crate::poll::{Readiness, Wake};

/// Packets that may wait in each direction. A TUN device queues 500.
const QUEUE_MAX: usize = 512;
/// Maximum length of an IP packet in bytes.
const PACKET_LENGTH_MAX: usize = 65_535;

/// Creates a device for a node, and the program's end of it. The node keeps running if the program drops its end.
///
/// # Errors
/// When the process has no free descriptors.
pub fn open() -> io::Result<(MemoryDevice, Packets)> {
    let wake = Arc::new(Wake::new()?);
    let (to_mesh, outbound) = mpsc::channel(QUEUE_MAX);
    let (inbound, from_mesh) = mpsc::channel(QUEUE_MAX);
    let device = MemoryDevice { outbound: Mutex::new(outbound), inbound, wake: wake.clone() };
    Ok((device, Packets { sender: PacketSender { to_mesh, wake }, from_mesh }))
}

/// The node's end.
#[derive(Debug)]
pub struct MemoryDevice {
    /// Only one worker locks it.
    outbound: Mutex<mpsc::Receiver<Vec<u8>>>,
    inbound: mpsc::Sender<Vec<u8>>,
    /// Set while `outbound` has packets.
    wake: Arc<Wake>,
}

/// The program's end.
#[derive(Debug)]
pub struct Packets {
    sender: PacketSender,
    from_mesh: mpsc::Receiver<Vec<u8>>,
}

/// Sends packets into the mesh. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct PacketSender {
    to_mesh: mpsc::Sender<Vec<u8>>,
    wake: Arc<Wake>,
}

impl Packets {
    /// Waits for an IPv4 or IPv6 packet from the mesh. Returns `None` after the node has stopped. Cancel-safe.
    ///
    /// The node drops further packets while 512 of them are waiting.
    pub async fn recv(&mut self) -> Option<Vec<u8>> {
        self.from_mesh.recv().await
    }

    /// The sender for the other direction.
    #[must_use]
    pub fn sender(&self) -> &PacketSender {
        &self.sender
    }
}

impl PacketSender {
    /// Sends an IPv4 or IPv6 packet, whose source must be one of the node's mesh addresses. Waits while the queue is
    /// full.
    ///
    /// # Errors
    /// `InvalidInput` if the packet has more than 65,535 bytes, and `BrokenPipe` after the node has stopped.
    pub async fn send(&self, packet: Vec<u8>) -> io::Result<()> {
        if packet.len() > PACKET_LENGTH_MAX {
            return Err(io::Error::new(ErrorKind::InvalidInput, "an IP packet has at most 65,535 bytes"));
        }
        let sent = self.to_mesh.send(packet).await;
        sent.map_err(|_| io::Error::new(ErrorKind::BrokenPipe, "the node has stopped"))?;
        self.wake.wake();
        Ok(())
    }
}

impl Device for MemoryDevice {
    const IS_MULTI_QUEUE: bool = false;

    /// No interface can have this name, so the node never mistakes one for its own.
    fn name(&self) -> &str {
        "in memory"
    }

    fn offloads(&self) -> Offloads {
        Offloads::None
    }

    fn another_queue(&self) -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }

    fn readiness(&self) -> Readiness<'_> {
        self.wake.readiness()
    }

    fn recv(&self, buffer: &mut [u8]) -> io::Result<(Offload, usize)> {
        let mut outbound = self.outbound.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(packet) = outbound.try_recv() else {
            self.wake.clear();
            // A packet may have arrived just before the wake was cleared.
            if !outbound.is_empty() {
                self.wake.wake();
            }
            return Err(ErrorKind::WouldBlock.into());
        };
        let space = buffer.get_mut(OFFLOAD_LENGTH..OFFLOAD_LENGTH + packet.len());
        space.ok_or(ErrorKind::InvalidInput)?.copy_from_slice(&packet);
        Ok((Offload::NONE, packet.len()))
    }

    fn send<'a>(&self, _: Offload, parts: impl Iterator<Item = &'a [u8]>) -> io::Result<usize> {
        let place = self.inbound.try_reserve().map_err(|_| ErrorKind::WouldBlock)?;
        let mut packet = Vec::new();
        parts.for_each(|part| packet.extend_from_slice(part));
        let length = packet.len();
        place.send(packet);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::once;
    use std::time::Duration;

    use super::*;
    use crate::poll::Poll;
    use crate::udp::Udp;

    #[tokio::test]
    async fn the_worker_is_woken_until_it_has_read_all_packets() {
        let (device, packets) = open().unwrap();
        let udp = Udp::bind(0).unwrap();
        let wake = Wake::new().unwrap();
        let mut poll = Poll::new(Some(device.readiness()), &udp, &wake).unwrap();
        let mut is_ready = || poll.wait(Some(Duration::ZERO)).unwrap().device;
        assert!(!is_ready());
        packets.sender().send(vec![1; 20]).await.unwrap();
        packets.sender().send(vec![2; 30]).await.unwrap();
        let mut buffer = [0; 100];
        for expected in [vec![1; 20], vec![2; 30]] {
            assert!(is_ready());
            let (_, length) = device.recv(&mut buffer).unwrap();
            assert_eq!(buffer[OFFLOAD_LENGTH..][..length], expected);
        }
        assert_eq!(device.recv(&mut buffer).unwrap_err().kind(), ErrorKind::WouldBlock);
        assert!(!is_ready());
    }

    #[tokio::test]
    async fn packets_are_dropped_while_the_program_does_not_read() {
        let (device, mut packets) = open().unwrap();
        for _ in 0..QUEUE_MAX {
            device.send(Offload::NONE, [&[1][..], &[2, 3]].into_iter()).unwrap();
        }
        assert!(device.send(Offload::NONE, once(&[4][..])).is_err());
        assert_eq!(packets.recv().await.unwrap(), [1, 2, 3]);
        device.send(Offload::NONE, once(&[4][..])).unwrap();
    }

    #[tokio::test]
    async fn the_program_notices_that_the_node_has_stopped() {
        let (device, mut packets) = open().unwrap();
        drop(device);
        assert_eq!(packets.recv().await, None);
        assert_eq!(packets.sender().send(vec![0; 20]).await.unwrap_err().kind(), ErrorKind::BrokenPipe);
    }

    #[tokio::test]
    async fn an_oversized_packet_is_rejected() {
        let (_device, packets) = open().unwrap();
        let sent = packets.sender().send(vec![0; PACKET_LENGTH_MAX + 1]).await;
        assert_eq!(sent.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}
