//! From a device to the network: reads packets, encrypts them, and sends them in batches.

use std::io;
use std::io::ErrorKind::{Interrupted, InvalidInput, WouldBlock};
use std::sync::atomic::Ordering::Relaxed;

use fastpath::SegmentBatch;
use node::{DropReason, Remote};
use wire::offload::{OFFLOAD_LENGTH, Offload};

use super::{Buffers, Sending, Shared, ToNode, Worker};
use crate::limits::{READ_BYTES_MAX, READS_MAX};
use platform::udp::SendMode;

impl Shared {
    /// Sends datagrams of equal length, the last of which may be shorter. Failures are counted.
    pub(super) fn send_segments(&self, to: Remote, bytes: &[u8], segment: usize) -> SendMode {
        let datagrams = || bytes.chunks(segment.max(1));
        match to {
            Remote::Udp { socket, address } => self
                .udp
                .send_segments(socket, address, bytes, segment)
                .unwrap_or_else(|_| {
                    datagrams().for_each(|_| self.drops.count(DropReason::SendError));
                    SendMode::Whole
                }),
            Remote::Stream(_) | Remote::Circuit(_) => {
                datagrams().for_each(|datagram| self.send(to, datagram));
                SendMode::Whole
            }
        }
    }
}

impl Worker {
    /// Passes the packets of a device to `send`. Fails if the device is gone.
    pub(super) fn drain(
        &self,
        Buffers {
            packet,
            sending,
            load,
            ..
        }: &mut Buffers,
        read: impl Fn(&mut [u8]) -> io::Result<(Offload, usize)>,
        send: impl Fn(Offload, &mut [u8], &mut Sending),
    ) -> io::Result<()> {
        for number in 0..READS_MAX {
            let (offload, length) = match read(packet) {
                Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => return Ok(()),
                // The kernel could not describe this packet in an offload header.
                Err(error) if error.kind() == InvalidInput => {
                    self.shared.drops.count(DropReason::MalformedPacket);
                    continue;
                }
                read => read?,
            };

            send(offload, &mut packet[OFFLOAD_LENGTH..][..length], sending);
            // A single packet must not wait for the read that finds the device empty.
            if number == 0 && !load.is_busy {
                self.flush(sending);
            }

            (load.unanswered, load.read_bytes) = (load.unanswered + 1, load.read_bytes + length);
            if load.read_bytes >= READ_BYTES_MAX {
                break;
            }
        }

        load.has_backlog = true;
        Ok(())
    }

    /// Sends all batches.
    pub(super) fn flush(&self, sending: &mut Sending) {
        sending
            .batches
            .flush(&mut |batch| self.send_segment_batch(batch));
    }

    /// Sends a batch. If it was too long for the path, notifies the Node, but not again until the
    /// Node has handled the notification.
    pub(super) fn send_segment_batch(&self, batch: &SegmentBatch) {
        let (bytes, segment) = batch.segments();
        if let Remote::Udp { socket, address } = batch.remote()
            && batch.in_fragments()
            && address.is_ipv4()
        {
            if self
                .shared
                .udp
                .send_in_fragments(socket, address, bytes, segment)
                .is_err()
            {
                batch
                    .datagrams()
                    .for_each(|_| self.shared.drops.count(DropReason::SendError));
            }
        } else if self.shared.send_segments(batch.remote(), bytes, segment) == SendMode::InFragments
            && !self.shared.too_long_reported.swap(true, Relaxed)
        {
            self.notify_node(ToNode::TooLong(batch.remote()));
        }
    }
}
