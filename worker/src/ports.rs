//! Packets between the ports of this machine and the mesh: the host's device, the tunnels of
//! guests, and wires.

use std::net::IpAddr;
use std::ops::Range;

use fastpath::{
    Coalescer, Opened, Outbound, SegmentBatch, for_guest, outbound, outbound_copy, sum,
    whole_packets,
};
use node::{DropReason, Port, Remote, Tables};
use wire::icmp::{self, Unreachable};
use wire::offload::Offload;
use wire::packet::Packet;
use wire::reset::tcp_reset;

use super::{Buffers, Sending, ToNode, Worker};
use platform::clock;
use platform::sync::lock;

impl Worker {
    /// Sends a packet that entered through a port to its peer, or to another port.
    pub(super) fn send_packet(
        &self,
        tables: &Tables,
        from: Port,
        offload: Offload,
        packet: &mut [u8],
        sending: &mut Sending,
    ) {
        let mut send = |segment_batch: &SegmentBatch| self.send_segment_batch(segment_batch);
        let outcome = outbound(
            tables,
            from,
            offload,
            packet,
            &mut sending.batches,
            &mut send,
        );
        self.finish_outbound(tables, outcome, offload, packet, sending);
    }

    /// Sends a packet from the port behind which its source is.
    pub(super) fn send_own(&self, tables: &Tables, packet: &mut [u8], sending: &mut Sending) {
        let Ok(Packet { source, .. }) = Packet::parse(packet) else {
            return;
        };
        let from = tables.port(source).unwrap_or(Port::Host);
        self.send_packet(tables, from, Offload::NONE, packet, sending);
    }

    /// Sends a copy of a broadcast to each peer at these positions.
    pub(super) fn send_copies(&self, packet: &[u8], peers: &[usize], sending: &mut Sending) {
        // The tables of this round may be older than the sessions that the Node has chosen.
        let tables = self.shared.tables.load();
        let mut send = |segment_batch: &SegmentBatch| self.send_segment_batch(segment_batch);
        for position in peers {
            if let Err(reason) =
                outbound_copy(&tables, *position, packet, &mut sending.batches, &mut send)
            {
                self.shared.drops.count(reason);
            }
        }
    }

    /// Finishes the processing of a packet after [`outbound`].
    fn finish_outbound(
        &self,
        tables: &Tables,
        outcome: Outbound,
        offload: Offload,
        packet: &mut [u8],
        sending: &mut Sending,
    ) {
        match outcome {
            Outbound::Sealed => {}
            Outbound::Deliver(port) => self.deliver(tables, port, offload, packet, sending),
            Outbound::Stage(position) => whole_packets(offload, packet, |packet| {
                self.notify_node(ToNode::Packet(position, packet.to_vec()));
            }),
            Outbound::Broadcast => whole_packets(offload, packet, |packet| {
                self.notify_node(ToNode::Broadcast(packet.to_vec()));
            }),
            Outbound::Unreachable(reason, drop) => {
                self.shared.drops.count(drop);
                self.refuse(tables, packet, reason, sending);
            }
            Outbound::TooBig(mtu) => {
                self.shared.drops.count(DropReason::TooBig);
                self.report_mtu(tables, packet, mtu, sending);
            }
            Outbound::Split(mtu) => self.report_mtu(tables, packet, mtu, sending),
            Outbound::Drop(reason) => self.shared.drops.count(reason),
        }
    }

    /// Reports the path MTU to the source of a packet.
    fn report_mtu(&self, tables: &Tables, packet: &[u8], mtu: u16, sending: &mut Sending) {
        let report = Packet::parse(packet)
            .ok()
            .and_then(|p| icmp::too_big(packet, p.destination, mtu));
        self.report(tables, report, sending);
    }

    /// Delivers a packet through a port.
    fn deliver(
        &self,
        tables: &Tables,
        port: Port,
        offload: Offload,
        packet: &mut [u8],
        sending: &mut Sending,
    ) {
        if port == Port::Host {
            return self.write(offload, std::iter::once(&*packet));
        }
        let Some(guest) = self.tunnel_of(port) else {
            return self.write_vwire(port, offload, std::iter::once(&*packet));
        };
        let Sending {
            batches,
            guest: scratch,
        } = sending;
        let mut send = |remote: Remote, bytes: &[u8]| {
            batches.carry(remote, bytes, &mut |batch| self.send_segment_batch(batch));
        };
        let sealed = for_guest(offload, packet, |packet| {
            self.shared.guests.send(guest, packet, scratch, &mut send);
        });
        if let Err(outcome) = sealed {
            self.finish_outbound(tables, outcome, offload, packet, sending);
        }
    }

    /// Delivers a decrypted packet of a peer. Packets for a device are joined first, so the caller
    /// must write them before it reuses the buffer.
    pub(super) fn deliver_opened(
        &self,
        tables: &Tables,
        opened: &Opened,
        buffer: &mut [u8],
        coalescer: &mut Coalescer,
        sending: &mut Sending,
    ) {
        if self.tunnel_of(opened.port).is_none() {
            return coalescer.push(opened, buffer);
        }
        let packet = &mut buffer[opened.range.clone()];
        if opened.is_checksum_offloaded {
            sum(packet);
        }
        self.deliver(tables, opened.port, Offload::NONE, packet, sending);
    }

    /// The position of the `WireGuard` guest behind a port; `None` if the port is a device.
    #[inline]
    fn tunnel_of(&self, port: Port) -> Option<u32> {
        let Port::Guest(guest) = port else {
            return None;
        };
        self.shared
            .devices
            .with(port, |_| ())
            .is_none()
            .then_some(guest)
    }

    /// Handles a `WireGuard` message at this range of the received batch.
    pub(super) fn take_wireguard(
        &self,
        tables: &Tables,
        range: Range<usize>,
        remote: Remote,
        buffers: &mut Buffers,
    ) {
        let Buffers {
            received,
            coalescer,
            sending,
            ..
        } = buffers;
        let Sending {
            batches,
            guest: scratch,
        } = sending;

        let bytes = received.bytes();
        let mut send_batch = |segment_batch: &SegmentBatch| self.send_segment_batch(segment_batch);
        let mut send = |remote: Remote, bytes: &[u8]| batches.carry(remote, bytes, &mut send_batch);
        let taken = self
            .shared
            .guests
            .take(&bytes[range.clone()], remote, scratch, &mut send);
        let Some((guest, length)) = taken else { return };

        // The packet is shorter than its datagram, and takes its place in the batch.
        let range = range.start..range.start + length;
        let packet = &mut bytes[range.clone()];
        packet.copy_from_slice(scratch.opened(length));

        let outcome = outbound(
            tables,
            Port::Guest(guest),
            Offload::NONE,
            packet,
            batches,
            &mut send_batch,
        );
        if outcome != Outbound::Deliver(Port::Host) {
            self.finish_outbound(tables, outcome, Offload::NONE, packet, sending);
        } else if let Some(opened) = Opened::at(range, bytes, Port::Host) {
            coalescer.push(&opened, bytes);
        }
    }

    /// Reports to the sender of a packet that it cannot be delivered. The report has the packet's
    /// destination as its source: Linux ignores an ICMP error that arrives from outside with one of
    /// the machine's own addresses as its source.
    pub(super) fn refuse(
        &self,
        tables: &Tables,
        packet: &[u8],
        reason: Unreachable,
        sending: &mut Sending,
    ) {
        let Ok(Packet {
            source,
            destination,
            ..
        }) = Packet::parse(packet)
        else {
            return;
        };

        let is_rejected = reason == Unreachable::AdminProhibited;
        // The fast path has already limited the rejections of peers.
        if is_rejected
            && matches!(tables.port(source), Some(Port::Guest(_)))
            && !self.may_report(source)
        {
            return;
        }

        let reset = is_rejected.then(|| tcp_reset(packet)).flatten();
        self.report(
            tables,
            reset.or_else(|| icmp::unreachable(packet, destination, reason)),
            sending,
        );
    }

    /// Sends an ICMP report to a sender behind one of our ports, or to another member. There are no
    /// reports about reports, so this does not repeat.
    fn report(&self, tables: &Tables, report: Option<Vec<u8>>, sending: &mut Sending) {
        let Some(mut report) = report else { return };
        let Ok(Packet { destination, .. }) = Packet::parse(&report) else {
            return;
        };
        let port = tables.port(destination);
        if port == Some(Port::Host)
            && !tables.own_addresses().contains(&destination)
            && !self.may_report(destination)
        {
            return;
        }
        match port {
            Some(port) => self.deliver(tables, port, Offload::NONE, &mut report, sending),
            None => self.send_own(tables, &mut report, sending),
        }
    }

    fn may_report(&self, to: IpAddr) -> bool {
        lock(&self.shared.report_budget).take(to, clock::now())
    }
}
