//! From the TUN to the network: reads all available packets, encrypts them, and sends them in batches before the
//! worker sleeps.

use std::sync::atomic::Ordering::Relaxed;

use overlay::fastpath::SegmentBatch;
use overlay::{DropReason, Port, Remote, Tables};
use wire::offload::OFFLOAD_LENGTH;

use super::{Buffers, Shared, ToNode, Worker};
use crate::io::udp::SendMode;

/// Maximum number of reads from the TUN before the UDP sockets get their turn.
pub(super) const READS_MAX: usize = 64;
/// Maximum number of bytes in these reads: a few milliseconds of bulk traffic.
pub(super) const READ_BYTES_MAX: usize = 1 << 20;

/// Whether the error means that there is nothing to read.
fn is_empty(error: &std::io::Error) -> bool {
    error.kind() == std::io::ErrorKind::WouldBlock
}

impl Shared {
    /// Sends a batch of segments.
    fn send_segment_batch(&self, segment_batch: &SegmentBatch) -> SendMode {
        let (bytes, segment) = segment_batch.segments();
        match segment_batch.remote() {
            Remote::Udp { socket, address } if segment_batch.in_fragments() && address.is_ipv4() => {
                if self.udp.send_in_fragments(socket, address, bytes, segment).is_err() {
                    segment_batch.datagrams().for_each(|_| self.drops.count(DropReason::SendError));
                }
                SendMode::Whole
            }
            to @ (Remote::Udp { .. } | Remote::Stream(_) | Remote::Circuit(_)) => {
                self.send_segments(to, bytes, segment)
            }
        }
    }

    /// Sends datagrams of equal length, the last of which may be shorter. Failures are counted.
    pub(super) fn send_segments(&self, to: Remote, bytes: &[u8], segment: usize) -> SendMode {
        let datagrams = || bytes.chunks(segment.max(1));
        match to {
            Remote::Udp { socket, address } => {
                self.udp.send_segments(socket, address, bytes, segment).unwrap_or_else(|_| {
                    datagrams().for_each(|_| self.drops.count(DropReason::SendError));
                    SendMode::Whole
                })
            }
            Remote::Stream(_) | Remote::Circuit(_) => {
                datagrams().for_each(|datagram| self.send(to, datagram));
                SendMode::Whole
            }
        }
    }
}

impl Worker {
    /// Reads packets from the TUN and sends them.
    ///
    /// # Errors
    /// When the interface is gone.
    pub(super) fn drain_tun(&self, tables: &Tables, buffers: &mut Buffers) -> anyhow::Result<()> {
        let (mut bytes, mut packets, mut has_yielded) = (0, 0, false);
        for _ in 0..READS_MAX {
            match self.tun.recv(&mut buffers.packet) {
                Ok((offload, length)) => {
                    let Buffers { packet, sending, .. } = &mut *buffers;
                    let packet = &mut packet[OFFLOAD_LENGTH..][..length];
                    self.send_packet(tables, Port::Host, offload, packet, sending);
                    (bytes, packets) = (bytes + length, packets + 1);
                }
                // After several packets, the sender may have more and be waiting for this core. Yield once, so that
                // one system call can send them all. If the core has nothing else to do, yielding takes less time
                // than a read.
                Err(error) if is_empty(&error) && packets > 1 && !has_yielded => {
                    has_yielded = true;
                    std::thread::yield_now();
                }
                Err(error) if is_empty(&error) => break,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    return Err(anyhow::anyhow!("the interface {} is gone: {error}", self.tun.name()));
                }
            }
            if bytes >= READ_BYTES_MAX {
                break;
            }
        }
        buffers
            .sending
            .batches
            .flush(&mut |segment_batch: &SegmentBatch| self.send_segment_batch(segment_batch));
        Ok(())
    }

    /// Sends a batch. If it was too long for the path, notifies the Node, but not again until the Node has handled
    /// the notification.
    pub(super) fn send_segment_batch(&self, segment_batch: &SegmentBatch) {
        if self.shared.send_segment_batch(segment_batch) == SendMode::InFragments
            && !self.shared.too_long_reported.swap(true, Relaxed)
        {
            self.notify_node(ToNode::TooLong(segment_batch.remote()));
        }
    }
}
