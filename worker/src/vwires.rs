//! Reads and writes the devices of wires.

use std::iter::once;

use fastpath::{Outbound, SegmentBatch, outbound_vwire};
use node::{DropReason, Port, Tables, VwireEnd};
use wire::offload::{OFFLOAD_LENGTH, Offload};

use super::vwire_devices::{Attached, Target};
use super::{Buffers, PAUSE, Sending, ToNode, Worker};

impl Worker {
    /// Reads packets from some ready devices and sends them.
    pub(super) fn drain_vwires(&self, buffers: &mut Buffers) {
        let ready = self.shared.devices.ready(self.lane.number());
        // A device becomes ready after the tables with its session are published, possibly during
        // this round.
        let tables = self.shared.tables.load();
        buffers.load.read_bytes = 0;
        for port in ready {
            self.shared.devices.with(Port::Vwire(port), |from| {
                self.drain_vwire(&tables, from, buffers)
            });
        }
    }

    fn drain_vwire(&self, tables: &Tables, from: &Attached, buffers: &mut Buffers) {
        let send = |offload, frame: &mut [u8], sending: &mut Sending| {
            from.counters.tx.count(frame.len());
            match &from.target {
                Target::Remote(end) | Target::Local(end) => {
                    self.send_frame(tables, (from.port, end), offload, frame, sending)
                }
                Target::Guest(guest) => {
                    self.send_of_guest(tables, (*guest, from.internet()), offload, frame, sending)
                }
            }
        };

        if self
            .drain(buffers, |buffer| from.device.recv(buffer), send)
            .is_err()
        {
            self.report_deleted(from);
        }

        // Replies from this machine do not arrive as datagrams, so a request-response exchange
        // would look like a stream.
        if !matches!(from.target, Target::Remote(_)) {
            buffers.load.unanswered = 0;
        }
    }

    /// If the queue to the Node is full, the device stays ready, and the next round tries again.
    fn report_deleted(&self, device: &Attached) {
        let Ok(place) = self.to_node.try_reserve() else {
            return std::thread::sleep(PAUSE);
        };
        self.shared.devices.stop_reading(device);
        place.send(ToNode::DeviceGone(device.port));
    }

    fn send_frame(
        &self,
        tables: &Tables,
        (port, end): (u32, &VwireEnd),
        offload: Offload,
        frame: &mut [u8],
        sending: &mut Sending,
    ) {
        let mut send = |batch: &SegmentBatch| self.send_segment_batch(batch);
        match outbound_vwire(tables, end, offload, frame, &mut sending.batches, &mut send) {
            Outbound::Sealed => {}
            Outbound::Deliver(to) => self.write_vwire(to, offload, once(&*frame)),
            Outbound::TooBig(mtu) | Outbound::Split(mtu) => {
                self.shared.drops.count(DropReason::TooBig);
                if let Some(report) = wire::frame::too_big(frame, end.is_ethernet, mtu) {
                    self.write_vwire(Port::Vwire(port), Offload::NONE, once(&report[..]));
                }
            }
            Outbound::Broadcast => self.shared.drops.count(DropReason::Multicast),
            Outbound::Stage(_) => self.shared.drops.count(DropReason::PeerOffline),
            Outbound::Unreachable(_, reason) | Outbound::Drop(reason) => {
                self.shared.drops.count(reason)
            }
        }
    }

    /// Writes a packet or frame to the device of a wire.
    pub(super) fn write_vwire<'a>(
        &self,
        port: Port,
        offload: Offload,
        parts: impl Iterator<Item = &'a [u8]>,
    ) {
        let written = self.shared.devices.with(port, |to| {
            self.shared.devices.follow(to, self.lane.number());
            to.device
                .send(offload, parts)
                .map(|length| to.counters.rx.count(length.saturating_sub(OFFLOAD_LENGTH)))
        });
        match written {
            Some(Ok(())) => {}
            Some(Err(_)) => self.shared.drops.count(DropReason::SendError),
            None => self.shared.drops.count(DropReason::NoVwire),
        }
    }
}
