//! The fast path of virtual wires. The session and the wire's address decide where a frame goes;
//! its content never does.
//!
//! An IP wire fits packets to the path like the mesh. An Ethernet wire also carries longer frames,
//! in two halves, because the machines of a bridged LAN do not know its MTU.
//!
//! TCP is shaped like that of the mesh, in segments that leave room for a [`VwirePrefix`]. Other
//! packets may need that room, and shaping only the short ones would reorder them.

use super::{Inbound, Opened, Outbound, Queued, SegmentBatch, SegmentBatches, sum};
use crate::drops::DropReason;
use crate::fit::{Form, MALFORMED, PacketLimits, fit};
use crate::inbound::{notice, open};
use crate::outbound::{PeerRoute, complete};
use crate::session::PlaintextKind;
use crate::tables::{PeerRow, Port, Tables};
use crate::vwire_ends::{VwireEnd, VwireRoute};
use nat::{Mtu, Remote};
use std::ops::Range;
use wire::datagram::{
    Fragment, HEADER_LENGTH, OVERHEAD, Sealed, ShapedContent, VwireForm, VwireHeader, VwirePrefix,
    WHOLE_LENGTH_MIN,
};
use wire::frame::ip_packet;
use wire::mss::{clamp_mss, is_syn};
use wire::offload::Offload;
use wire::packet::{Packet, protocol};
use wire::transport::Transport;

/// The longest frame that two halves carry, in bytes.
const HALVED_MAX: usize = 2 * WHOLE_LENGTH_MIN;
const OFFLINE: Outbound = Outbound::Drop(DropReason::PeerOffline);

/// Like [`crate::outbound()`], for a packet or frame from the device of a wire. Nothing is staged:
/// the caller leaves frames in the device until [`crate::vwire_ends::VwirePath::is_ready`].
pub fn outbound_vwire(
    tables: &Tables,
    from: &VwireEnd,
    offload: Offload,
    frame: &mut [u8],
    batches: &mut SegmentBatches,
    send: &mut impl FnMut(&SegmentBatch),
) -> Outbound {
    let no_vwire = Outbound::Drop(DropReason::NoVwire);
    match tables.vwires.get(&from.peer) {
        None => no_vwire,
        // Both ends are on this node, so the frame needs no session.
        Some(VwireRoute::Local(ends)) => {
            let port = ends.port(from.address.opposite(), from.is_ethernet);
            port.map_or(no_vwire, |port| Outbound::Deliver(Port::Vwire(port)))
        }
        Some(VwireRoute::Peer(position)) => {
            let Some(way) = tables.peer(*position).and_then(PeerRoute::to) else {
                return OFFLINE;
            };
            Sealer {
                is_shaped: way.is_shaped,
                way,
                from,
                batches,
                send,
            }
            .frame(offload, frame)
            .err()
            .unwrap_or(Outbound::Sealed)
        }
    }
}

/// Encrypts the frames of one end.
struct Sealer<'a> {
    way: PeerRoute<'a>,
    /// Whether the frame may go through the shaper.
    is_shaped: bool,
    from: &'a VwireEnd,
    batches: &'a mut SegmentBatches,
    send: &'a mut dyn FnMut(&SegmentBatch),
}

impl Sealer<'_> {
    fn frame(&mut self, offload: Offload, frame: &mut [u8]) -> Result<(), Outbound> {
        let Some((link, parsed)) = ip_packet(frame, self.from.is_ethernet) else {
            return self.opaque(offload, frame);
        };

        // The offsets of the offload count from the start of the frame, but `fit` gets only the IP
        // packet. Each piece then gets its own copy of the link header.
        let offload = offload.shifted(-(link as i16));
        let mut room = room(self.way.mtu, link);
        let (link, packet) = frame.split_at_mut(link);
        if room.is_measured && is_syn(&parsed, packet) {
            clamp_mss(
                &parsed,
                packet,
                segment_max(room),
                offload.checksum.is_none(),
            );
        }

        self.is_shaped &= parsed.protocol == protocol::TCP;
        if self.is_shaped {
            room.whole = segment_max(room);
        }

        match fit(offload, parsed, packet, room)? {
            Form::Whole(kind) => {
                let form = if kind == PlaintextKind::Data {
                    VwireForm::Whole
                } else {
                    VwireForm::ChecksumOffloaded
                };
                self.pieces(
                    form,
                    link,
                    1,
                    |_| packet.len(),
                    |_, into| into.copy_from_slice(packet),
                )
            }
            Form::Segments(split) => {
                let write = |number, into: &mut [u8]| split.write(number, packet, into);
                self.pieces(
                    VwireForm::ChecksumOffloaded,
                    link,
                    split.count(),
                    |at| split.length(at),
                    write,
                )
            }
            Form::Fragments(fragments) => {
                let write = |number, into: &mut [u8]| fragments.write(number, packet, into);
                self.pieces(
                    VwireForm::Whole,
                    link,
                    fragments.count(),
                    |at| fragments.length(at),
                    write,
                )
            }
        }
    }

    /// Sends a frame that contains no ordinary IP packet.
    fn opaque(&mut self, offload: Offload, frame: &mut [u8]) -> Result<(), Outbound> {
        if offload.segments.is_some() || frame.is_empty() {
            return Err(MALFORMED);
        }
        if self.way.mtu.is_measured && frame.len() > HALVED_MAX.max(self.way.mtu.length.into()) {
            return Err(Outbound::Drop(DropReason::TooBig));
        }
        complete(offload, frame);
        self.is_shaped = false;
        self.pieces(
            VwireForm::Whole,
            &[],
            1,
            |_| frame.len(),
            |_, into| into.copy_from_slice(frame),
        )
    }

    /// Encrypts `count` packets, each behind a copy of `link`. The first is the longest.
    fn pieces(
        &mut self,
        form: VwireForm,
        link: &[u8],
        count: usize,
        length: impl Fn(usize) -> usize,
        write: impl Fn(usize, &mut [u8]),
    ) -> Result<(), Outbound> {
        let whole = usize::from(self.way.mtu.whole());
        if self.is_shaped && VwirePrefix::LENGTH + link.len() + length(0) <= whole {
            for number in 0..count {
                self.queue(form, link, length(number), &|into| write(number, into));
            }
            return Ok(());
        }

        // Two halves need consecutive counters. If the first packet needs two, every packet gets
        // two, and a packet that is sent whole skips one.
        let step = if link.len() + length(0) > whole { 2 } else { 1 };
        let first = self
            .way
            .session
            .take_counters(count as u64 * step)
            .map_err(|_| OFFLINE)?;

        let mut bytes = 0;
        for number in 0..count {
            let counter = first + number as u64 * step;
            let length = link.len() + length(number);
            let write = |into: &mut [u8]| {
                into[..link.len()].copy_from_slice(link);
                write(number, &mut into[link.len()..]);
            };
            if step == 2 && (whole + 1..=HALVED_MAX).contains(&length) {
                let frame = &mut [0; HALVED_MAX][..length];
                write(frame);
                // The header of a half cannot mark the checksum as left out.
                if form == VwireForm::ChecksumOffloaded {
                    sum(&mut frame[link.len()..]);
                }
                self.halves(counter, frame)?;
            } else {
                self.datagram(form, counter, length, write)?;
            }
            bytes += length as u64;
        }

        self.way.shared.count_sent(count as u64, bytes);
        Ok(())
    }

    /// Keeps a copy of a packet for the shaper.
    #[inline(never)]
    fn queue(&mut self, form: VwireForm, link: &[u8], length: usize, write: &dyn Fn(&mut [u8])) {
        let prefix = VwirePrefix {
            to: self.from.address.opposite(),
            is_ethernet: self.from.is_ethernet,
            is_checksum_offloaded: form == VwireForm::ChecksumOffloaded,
        };
        let start = VwirePrefix::LENGTH + link.len();
        let mut bytes = vec![0; start + length];
        bytes[..VwirePrefix::LENGTH].copy_from_slice(&prefix.encode());
        bytes[VwirePrefix::LENGTH..start].copy_from_slice(link);
        write(&mut bytes[start..]);

        self.way.shared.count_sent(1, (link.len() + length) as u64);
        let packet = shaper::Packet::new(bytes, start, ShapedContent::Vwire);
        let queued = packet.map(|packet| Queued::new(self.way.session, packet));
        self.batches.queued.extend(queued);
    }

    #[cold]
    fn halves(&mut self, counter: u64, frame: &[u8]) -> Result<(), Outbound> {
        let (first, last) = frame.split_at(frame.len().div_ceil(2));
        for (counter, half, bytes) in [
            (counter, Fragment::First, first),
            (counter + 1, Fragment::Second, last),
        ] {
            self.datagram(VwireForm::Half(half), counter, bytes.len(), |into| {
                into.copy_from_slice(bytes)
            })?;
        }
        Ok(())
    }

    fn datagram(
        &mut self,
        form: VwireForm,
        counter: u64,
        length: usize,
        write: impl FnOnce(&mut [u8]),
    ) -> Result<(), Outbound> {
        let slot = self
            .batches
            .slot(self.way.to, length + OVERHEAD, &mut self.send)
            .ok_or(MALFORMED)?;
        write(&mut slot[HEADER_LENGTH..][..length]);
        let sealed = Sealed {
            receiver: self.way.session.remote_index,
            counter,
        };
        let header = VwireHeader {
            sealed,
            to: self.from.address.opposite(),
            is_ethernet: self.from.is_ethernet,
            form,
        };
        self.way
            .session
            .seal_with_header(counter, header.encode(), slot)
            .map_err(|_| OFFLINE)
    }
}

/// The room for an IP packet behind a link header of this length.
fn room(mtu: Mtu, link: usize) -> PacketLimits {
    let length = if link == 0 {
        mtu.length
    } else {
        mtu.length.max(HALVED_MAX as u16)
    };
    PacketLimits {
        length: length - link as u16,
        whole: mtu.whole() - link as u16,
        is_measured: mtu.is_measured,
    }
}

/// The longest TCP packet that can be shaped.
fn segment_max(room: PacketLimits) -> u16 {
    room.whole - VwirePrefix::LENGTH as u16
}

/// Decrypts a wire's datagram in place. A peer reaches only the ends that were opened for it.
#[inline(never)]
pub(super) fn inbound_vwire(
    tables: &Tables,
    header: VwireHeader,
    datagram: &mut [u8],
    remote: Remote,
) -> Result<Inbound, DropReason> {
    let (sender, range) = open(tables, header.sealed, datagram)?;
    let prefix = VwirePrefix {
        to: header.to,
        is_ethernet: header.is_ethernet,
        is_checksum_offloaded: header.form == VwireForm::ChecksumOffloaded,
    };
    let port = port_of(sender.peer, prefix)?;

    let VwireForm::Half(half) = header.form else {
        return Ok(Inbound::Packet(
            admit(sender.peer, prefix, port, datagram, range)?,
            notice(sender, remote),
        ));
    };

    if range.len() > WHOLE_LENGTH_MIN {
        return Err(DropReason::MalformedPacket);
    }
    let joined = sender
        .session
        .join(Some(port), half, header.sealed.counter, &datagram[range])
        .map(|mut bytes| {
            let range = 0..bytes.len();
            admit(sender.peer, prefix, port, &mut bytes, range).map(|opened| (opened, bytes))
        });
    Ok(Inbound::Fragment(
        joined.transpose()?,
        notice(sender, remote),
    ))
}

/// Checks the payload of a shaped datagram, at this range of a buffer.
pub(super) fn admit_shaped(
    peer: &PeerRow,
    buffer: &mut [u8],
    payload: Range<usize>,
) -> Result<Opened, DropReason> {
    let prefix = VwirePrefix::parse(&buffer[payload.clone()]).ok_or(DropReason::MalformedPacket)?;
    let frame = payload.start + VwirePrefix::LENGTH..payload.end;
    admit(peer, prefix, port_of(peer, prefix)?, buffer, frame)
}

/// The port of the end that was opened for this peer.
#[inline]
fn port_of(peer: &PeerRow, prefix: VwirePrefix) -> Result<u32, DropReason> {
    let ends = peer.vwires.as_ref().ok_or(DropReason::NoVwire)?;
    ends.port(prefix.to, prefix.is_ethernet)
        .ok_or(DropReason::NoVwire)
}

/// Describes and counts a frame. In a SYN, lowers the MSS for the direction back to the peer.
#[inline]
fn admit(
    peer: &PeerRow,
    prefix: VwirePrefix,
    port: u32,
    buffer: &mut [u8],
    frame: Range<usize>,
) -> Result<Opened, DropReason> {
    let is_checksum_offloaded = prefix.is_checksum_offloaded;
    // A wire also carries frames without an IP packet, such as ARP.
    let (link, packet) = ip_packet(&buffer[frame.clone()], prefix.is_ethernet)
        .unwrap_or_else(|| (0, Packet::opaque(frame.len())));
    let range = frame.start + link..frame.end;
    let bytes = &mut buffer[range.clone()];

    let transport = Transport::of(&packet, bytes);
    // A checksum that was left out can only be completed in a TCP or UDP header.
    if bytes.is_empty() || (is_checksum_offloaded && transport.is_none()) {
        return Err(DropReason::MalformedPacket);
    }

    if peer.mtu.is_measured && is_syn(&packet, bytes) {
        clamp_mss(
            &packet,
            bytes,
            segment_max(room(peer.mtu, link)),
            !is_checksum_offloaded,
        );
    }

    peer.shared.count_received(frame.len());
    Ok(Opened {
        range,
        packet,
        transport,
        is_checksum_offloaded,
        port: Port::Vwire(port),
        link: link as u8,
    })
}
