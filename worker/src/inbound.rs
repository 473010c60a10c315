//! From the network to the ports: decrypts a batch, joins consecutive segments, and writes them
//! before it reads the next batch.

use fastpath::{Coalescer, Inbound, inbound};
use node::stun::looks_like_stun;
use node::{DropReason, Port, Remote, SocketId, Tables};
use std::ops::Range;
use wire::datagram::is_measure;
use wire::offload::Offload;

use super::{Buffers, Lane, ToNode, Worker};
use crate::limits::{READ_BYTES_MAX, READS_MAX};
use crate::stun;
use platform::clock;
use platform::device::Offloads;
use platform::sync::lock;
use platform::udp::{Family, SEGMENT_BATCHES_MAX};

/// Consecutive datagrams of a batch to forward to the same remote in one system call.
struct Forwarded {
    to: Remote,
    range: Range<usize>,
    segment: usize,
}

impl Forwarded {
    /// Whether this datagram can be sent in the same system call.
    fn can_append(&self, to: Remote, datagram: &Range<usize>) -> bool {
        self.to == to
            && self.range.end == datagram.start
            && datagram.len() <= self.segment
            && self.range.len().is_multiple_of(self.segment.max(1))
    }
}

impl Worker {
    pub(super) fn drain_udp(
        &self,
        tables: &Tables,
        socket: SocketId,
        family: Family,
        buffers: &mut Buffers,
    ) {
        for _ in 0..READS_MAX / SEGMENT_BATCHES_MAX {
            let received = match &self.lane {
                Lane::First(_) => {
                    self.shared
                        .udp
                        .receive_batch(socket, family, &mut buffers.received)
                }
                Lane::Further { lane, .. } => lane.receive_batch(family, &mut buffers.received),
            };
            // An error is an ICMP report about a datagram that we sent. The socket still works.
            let count = received.unwrap_or(0);
            (0..count)
                .for_each(|position| self.take_segment_batch(tables, socket, position, buffers));
            self.write_merged(&mut buffers.coalescer, buffers.received.bytes());
            if count < SEGMENT_BATCHES_MAX || buffers.load.received_bytes >= READ_BYTES_MAX {
                return;
            }
        }
        buffers.load.has_backlog = true;
    }

    fn take_segment_batch(
        &self,
        tables: &Tables,
        socket: SocketId,
        position: usize,
        buffers: &mut Buffers,
    ) {
        let segment_batch = buffers.received.segment_batch(position);
        let remote = Remote::Udp {
            socket,
            address: segment_batch.remote,
        };
        buffers.load.received_bytes += segment_batch.range.len();

        let mut forwarded: Option<Forwarded> = None;
        for datagram in segment_batch.datagrams() {
            let to = self.take_datagram(tables, datagram.clone(), remote, buffers);
            if let (Some(some), Some(to)) = (&mut forwarded, to)
                && some.can_append(to, &datagram)
            {
                some.range.end = datagram.end;
                continue;
            }

            self.forward(forwarded.take(), buffers);
            forwarded = to.map(|to| Forwarded {
                to,
                segment: datagram.len(),
                range: datagram,
            });
        }
        self.forward(forwarded, buffers);
    }

    /// Handles a datagram. Returns the remote to forward it to, if it must be forwarded.
    fn take_datagram(
        &self,
        tables: &Tables,
        range: Range<usize>,
        remote: Remote,
        buffers: &mut Buffers,
    ) -> Option<Remote> {
        let datagram = &mut buffers.received.bytes()[range.clone()];
        if looks_like_stun(datagram) && !tables.expects_stun(datagram) {
            self.take_stun(datagram, remote);
            buffers.load.other_datagrams += 1;
            return None;
        }

        let mut verdict = inbound(tables, datagram, remote);
        // The session may have been created while this batch was read. The latest tables contain
        // it, because the Node publishes them before it replies.
        if let Inbound::Drop(DropReason::NoSession) = verdict {
            verdict = inbound(&self.shared.tables.load(), datagram, remote);
        }

        buffers.load.other_datagrams += u32::from(!matches!(
            verdict,
            Inbound::Packet(..) | Inbound::Shaped(..) | Inbound::Forward(..)
        ));

        let Buffers {
            received,
            coalescer,
            sending,
            shaping,
            ..
        } = buffers;
        let notify = |(input, remote)| self.notify_node(ToNode::Slow(input, remote));
        match verdict {
            Inbound::Packet(mut opened, notice) => {
                opened.range = range.start + opened.range.start..range.start + opened.range.end;
                self.deliver_opened(tables, &opened, received.bytes(), coalescer, sending);
                notice.into_iter().for_each(notify);
            }
            Inbound::Fragment(packet, notice) => {
                if let Some((opened, mut bytes)) = packet {
                    // Write the earlier packets first, to preserve their order.
                    self.write_merged(coalescer, received.bytes());
                    self.deliver_opened(tables, &opened, &mut bytes, coalescer, sending);
                    self.write_merged(coalescer, &mut bytes);
                }
                notice.into_iter().for_each(notify);
            }
            Inbound::Shaped(arrival, notice) => {
                shaping.arrivals.push(*arrival);
                notice.into_iter().for_each(notify);
            }
            Inbound::Slow(input, remote) => notify((input, remote)),
            Inbound::Forward(to, notice) => {
                notice
                    .into_iter()
                    .for_each(|notice| notify((notice, remote)));
                return Some(to);
            }
            Inbound::Answer(bytes) => self.shared.send(remote, &bytes),
            Inbound::WireGuard => self.take_wireguard(tables, range, remote, buffers),
            Inbound::Drop(DropReason::Unknown) => {
                self.take_unknown(&received.bytes()[range], remote)
            }
            Inbound::Drop(reason) => self.shared.drops.count(reason),
        }
        None
    }

    fn forward(&self, forwarded: Option<Forwarded>, buffers: &mut Buffers) {
        let Some(Forwarded { to, range, segment }) = forwarded else {
            return;
        };
        let bytes = &buffers.received.bytes()[range];
        if is_measure(bytes, segment) {
            // An MTU probe must not be fragmented. Otherwise it would arrive, and the sender would
            // overestimate the path's MTU.
            self.shared.send_whole(to, bytes);
        } else {
            self.shared.send_segments(to, bytes, segment);
        }
    }

    /// Answers STUN requests, and passes possible answers to our own requests to the Node. Only
    /// such datagrams cost a clock read and a lock.
    fn take_stun(&self, datagram: &[u8], remote: Remote) {
        let Some(from) = remote.address() else { return };
        let answer = stun::answer(
            datagram,
            from,
            &mut lock(&self.shared.stun_budget),
            clock::now(),
        );
        if let Some(answer) = answer {
            self.shared.send(remote, &answer);
        } else if self.shared.asks_stun && stun::response_transaction(datagram).is_some() {
            self.notify_node(ToNode::Stun(from, datagram.to_vec()));
        } else {
            self.shared.drops.count(DropReason::Unknown);
        }
    }

    /// Passes a datagram of no known type to the DHT client, if that waits for it.
    fn take_unknown(&self, datagram: &[u8], remote: Remote) {
        match remote.address() {
            Some(from) if self.shared.dht_responses.take(datagram) => {
                self.notify_node(ToNode::Dht(from, datagram.to_vec()));
            }
            Some(_) | None => self.shared.drops.count(DropReason::Unknown),
        }
    }

    /// Writes the joined packets to their devices.
    pub(super) fn write_merged(&self, coalescer: &mut Coalescer, bytes: &mut [u8]) {
        coalescer.finish(bytes);
        for written in coalescer.written() {
            let offload = written.offload();
            let parts = written.parts().map(|range| &bytes[range]);
            match written.port() {
                Port::Host => self.write(offload, parts),
                port @ (Port::Guest(_) | Port::Vwire(_)) => self.write_vwire(port, offload, parts),
            }
        }
        coalescer.clear();
    }

    /// Writes a packet to the host's device. Completes the checksum first if the device does not.
    pub(super) fn write<'a>(&self, offload: Offload, mut parts: impl Iterator<Item = &'a [u8]>) {
        let written = if offload != Offload::NONE && self.device.offloads() == Offloads::None {
            let mut packet = parts.flatten().copied().collect::<Vec<u8>>();
            fastpath::complete(offload, &mut packet);
            self.device
                .send(Offload::NONE, &mut std::iter::once(&packet[..]))
        } else {
            self.device.send(offload, &mut parts)
        };
        if written.is_err() {
            self.shared.drops.count(DropReason::SendError);
        }
    }
}
