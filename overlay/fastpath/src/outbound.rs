//! From a port to the network: packets become encrypted datagrams.

use super::{GUEST_MTU, Outbound, Queued};
use crate::broadcast;
use crate::drops::DropReason;
use crate::fit::{Form, fit, needs_two_datagrams, split_segment};
use crate::segment_batch::{Destination, SegmentBatch, SegmentBatches};
use crate::segmenter::Segmenter;
use crate::session::{PlaintextKind, Session};
use crate::tables::{PeerRow, PeerShared, Port, Tables};
use nat::Mtu;
use wire::checksum::Sum;
use wire::datagram::{
    Fragment, HEADER_LENGTH, OVERHEAD, ShapedContent, TAG_LENGTH, WHOLE_LENGTH_MIN,
};
use wire::icmp::Unreachable;
use wire::mss::{clamp_mss, is_syn};
use wire::offload::{Offload, PartialChecksum};
use wire::packet::{Forbidden, Packet};
use wire::transport::Transport;

/// The session and path to a peer.
pub(super) struct PeerRoute<'a> {
    pub(super) session: &'a Session,
    pub(super) to: Destination,
    pub(super) mtu: Mtu,
    pub(super) is_shaped: bool,
    pub(super) shared: &'a PeerShared,
}

impl<'a> PeerRoute<'a> {
    /// `None` if the peer has no session or no path.
    #[inline]
    pub(super) fn to(peer: &'a PeerRow) -> Option<Self> {
        let (to, is_shaped) = (peer.way?.to, !peer.shaped_paths.is_empty());
        Some(Self {
            session: peer.session.as_ref()?,
            to,
            mtu: peer.mtu,
            is_shaped,
            shared: &peer.shared,
        })
    }
}

/// Encrypts a packet, or all segments of a superpacket, into `batches`, and sends batches that are
/// full. `packet` itself changes only where a checksum must be computed or the MSS of a SYN is
/// lowered.
///
/// A packet's source must be behind the port through which it entered: `from`. An exit's own guests
/// have no exit budget: neither their upload nor their download counts.
pub fn outbound(
    tables: &Tables,
    from: Port,
    offload: Offload,
    packet: &mut [u8],
    batches: &mut SegmentBatches,
    send: &mut impl FnMut(&SegmentBatch),
) -> Outbound {
    let parsed = match admit(tables, from, packet) {
        Ok(parsed) => parsed,
        Err(DropReason::Multicast) => return broadcast::outbound(tables, from, offload, packet),
        Err(reason) => return Outbound::Drop(reason),
    };
    if let Port::Guest(_) = from
        && is_syn(&parsed, packet)
    {
        clamp_mss(&parsed, packet, GUEST_MTU, offload.checksum.is_none());
    }

    let way = match way(tables, from, &parsed, packet) {
        Ok(way) => way,
        Err(outcome) => return outcome,
    };
    let length = packet.len() as u64;
    if way.mtu.is_measured && is_syn(&parsed, packet) {
        clamp_mss(&parsed, packet, way.mtu.whole(), offload.checksum.is_none());
    }

    let (form, success) = match fit(offload, parsed, packet, way.mtu.into()) {
        Ok(form) => (form, Outbound::Sealed),
        // If we dropped a retransmission, Linux could wait for a doubled timeout despite the ICMP
        // error.
        Err(Outbound::TooBig(mtu))
            if let Some(split) = split_segment(offload, parsed, packet, way.mtu.whole()) =>
        {
            (Form::Segments(split), Outbound::Split(mtu))
        }
        Err(outcome) => return outcome,
    };

    if !tables.routes.shares.is_empty()
        && let Some(outcome) = take_share(tables, way.session.peer, &parsed, packet.len())
    {
        return outcome;
    }

    let outcome = match form {
        Form::Whole(kind) => {
            let write = |_, into: &mut [u8]| into.copy_from_slice(packet);
            seal_pieces(&way, kind, 1, |_| packet.len(), write, batches, send)
        }
        Form::Segments(split) => {
            let write = |number, into: &mut [u8]| split.write(number, packet, into);
            let length = |number| split.length(number);
            seal_pieces(
                &way,
                PlaintextKind::ChecksumOffloaded,
                split.count(),
                length,
                write,
                batches,
                send,
            )
        }
        Form::Fragments(fragments) => {
            let write = |number, into: &mut [u8]| fragments.write(number, packet, into);
            let length = |number| fragments.length(number);
            seal_pieces(
                &way,
                PlaintextKind::Data,
                fragments.count(),
                length,
                write,
                batches,
                send,
            )
        }
    };

    match outcome {
        Ok(count) => {
            way.shared.count_sent(count, length);
            success
        }
        Err(outcome) => outcome,
    }
}

/// Parses a packet and checks whether it may enter the mesh through this port.
fn admit(tables: &Tables, from: Port, packet: &[u8]) -> Result<Packet, DropReason> {
    let parsed = Packet::parse(packet).map_err(|_| DropReason::MalformedPacket)?;
    match parsed.forbidden() {
        None if Some(parsed.destination) == tables.routes.broadcast_address => {
            return Err(DropReason::Multicast);
        }
        None => {}
        Some(Forbidden::Multicast | Forbidden::Broadcast) => return Err(DropReason::Multicast),
        Some(
            Forbidden::Unspecified | Forbidden::Loopback | Forbidden::LinkLocal | Forbidden::Mapped,
        ) => {
            return Err(DropReason::MalformedPacket);
        }
    }
    if tables.routes.port(parsed.source) == Some(from) {
        Ok(parsed)
    } else {
        Err(DropReason::ForeignSource)
    }
}

/// Charges a packet from the internet to the exit budget of its receiver. `None` if the packet may
/// be sent. When the budget is exhausted, the first packet goes to the Node, which refills the
/// budget and returns the packet, so that a download can resume after a pause; the others are
/// dropped.
#[inline(never)]
fn take_share(
    tables: &Tables,
    receiver: usize,
    parsed: &Packet,
    length: usize,
) -> Option<Outbound> {
    let share = tables.routes.share(receiver)?;
    if !tables.routes.is_exit_traffic(parsed.source) || share.got.take(length) {
        return None;
    }
    let is_new = share.got.should_notify();
    Some(if is_new {
        Outbound::Stage(Some(receiver))
    } else {
        Outbound::Drop(DropReason::ExitBudget)
    })
}

/// Finds the peer that owns the packet's destination, and the path to it. Notes the flow if the
/// peer's replies are filtered.
#[inline(always)]
fn way<'a>(
    tables: &'a Tables,
    from: Port,
    parsed: &Packet,
    packet: &[u8],
) -> Result<PeerRoute<'a>, Outbound> {
    let destination = parsed.destination;
    // The kernel has already routed packets from the host, so they never return to it.
    if from != Port::Host && tables.routes.is_behind_host(destination) {
        return Err(deliver(tables, from, Port::Host, parsed, packet));
    }
    let Some(position) = tables.routes.next(destination) else {
        return Err(without_peer(tables, from, parsed, packet));
    };
    let row = tables
        .peer(position)
        .ok_or(Outbound::Stage(Some(position)))?;
    let way = PeerRoute::to(row).ok_or(Outbound::Stage(Some(position)))?;
    if let Some(filter) = &row.filter {
        filter.note_sent(parsed, packet);
    }
    if let Some(filter) = tables.inbound_filter_at(parsed.source) {
        filter.note_sent(parsed, packet);
    }
    Ok(way)
}

/// The outcome for a packet whose destination belongs to no peer.
#[inline(never)]
fn without_peer(tables: &Tables, from: Port, parsed: &Packet, packet: &[u8]) -> Outbound {
    if let Some(guest) = tables.routes.guests.get(&parsed.destination) {
        deliver(tables, from, Port::Guest(*guest), parsed, packet)
    } else if tables.routes.may_lack(parsed.destination) {
        Outbound::Stage(None)
    } else {
        Outbound::Unreachable(Unreachable::NoRoute, DropReason::NoRoute)
    }
}

/// Applies the access policy to a packet between two of our own ports.
#[inline(never)]
fn deliver(tables: &Tables, from: Port, to: Port, parsed: &Packet, packet: &[u8]) -> Outbound {
    if let Some(filter) = &tables.local_filter {
        if !filter.accepts(parsed, packet, |address| {
            tables.routes.port(address) == Some(from)
        }) {
            return Outbound::Unreachable(Unreachable::AdminProhibited, DropReason::Policy);
        }
        filter.note_sent(parsed, packet);
    }
    Outbound::Deliver(to)
}

/// Encrypts `count` packets, or keeps them for the shaper. For each of them, `length` returns the
/// length and `write` writes the content. Returns the number of packets.
pub(super) fn seal_pieces(
    way: &PeerRoute<'_>,
    kind: PlaintextKind,
    count: usize,
    length: impl Fn(usize) -> usize,
    write: impl Fn(usize, &mut [u8]),
    batches: &mut SegmentBatches,
    send: &mut impl FnMut(&SegmentBatch),
) -> Result<u64, Outbound> {
    if way.is_shaped {
        (0..count).for_each(|number| {
            queue(
                way,
                kind,
                length(number),
                &|into| write(number, into),
                batches,
            )
        });
        return Ok(count as u64);
    }

    // On a narrow path each packet gets two counters, because it may be sent as two halves.
    let step = if way.mtu.is_narrow { 2 } else { 1 };
    let counters = way.session.take_counters(count as u64 * step);
    let first = counters.map_err(|_| Outbound::Stage(Some(way.session.peer)))?;

    for number in 0..count {
        let counter = first + number as u64 * step;
        let length = length(number);
        if needs_two_datagrams(length, way.mtu) {
            seal_halves(
                way,
                kind,
                counter,
                length,
                |into| write(number, into),
                batches,
                send,
            )?;
            continue;
        }
        seal_slot(
            way,
            kind,
            counter,
            length,
            |into| write(number, into),
            batches,
            send,
        )?;
    }

    Ok(count as u64)
}

/// Keeps a copy of a packet for the shaper.
#[inline(never)]
fn queue(
    way: &PeerRoute<'_>,
    kind: PlaintextKind,
    length: usize,
    write: &dyn Fn(&mut [u8]),
    batches: &mut SegmentBatches,
) {
    let mut bytes = vec![0; length];
    write(&mut bytes);
    let content = if kind == PlaintextKind::ChecksumOffloaded {
        ShapedContent::ChecksumOffloaded
    } else {
        ShapedContent::Packet
    };
    let packet = shaper::Packet::new(bytes, 0, content);
    let queued = packet.map(|packet| Queued::new(way.session, packet));
    batches.queued.extend(queued);
}

/// Encrypts a packet as two halves, under a counter and the next one. Only whole packets can leave
/// out their checksum, so it is computed here.
#[cold]
fn seal_halves(
    way: &PeerRoute<'_>,
    kind: PlaintextKind,
    counter: u64,
    length: usize,
    write: impl FnOnce(&mut [u8]),
    batches: &mut SegmentBatches,
    send: &mut impl FnMut(&SegmentBatch),
) -> Result<(), Outbound> {
    let mut room = [0; 2 * WHOLE_LENGTH_MIN];
    let piece = &mut room[..length];
    write(piece);
    if kind == PlaintextKind::ChecksumOffloaded
        && let Ok(parsed) = Packet::parse(piece)
        && let Some(transport) = Transport::of(&parsed, piece)
    {
        transport.complete(&parsed, piece);
    }

    let (first, last) = piece.split_at(length.div_ceil(2));
    for (counter, half, bytes) in [
        (counter, Fragment::First, first),
        (counter + 1, Fragment::Second, last),
    ] {
        let write = |into: &mut [u8]| into.copy_from_slice(bytes);
        seal_slot(
            way,
            PlaintextKind::Fragment(half),
            counter,
            bytes.len(),
            write,
            batches,
            send,
        )?;
    }

    Ok(())
}

/// Encrypts one datagram into the batch for its destination. `write` writes the plaintext, which is
/// `length` bytes long.
#[inline]
fn seal_slot(
    way: &PeerRoute<'_>,
    kind: PlaintextKind,
    counter: u64,
    length: usize,
    write: impl FnOnce(&mut [u8]),
    batches: &mut SegmentBatches,
    send: &mut impl FnMut(&SegmentBatch),
) -> Result<(), Outbound> {
    let slot = batches.slot(way.to, length + OVERHEAD, send);
    let slot = slot.ok_or(Outbound::Drop(DropReason::MalformedPacket))?;
    let end = slot.len() - TAG_LENGTH;
    write(&mut slot[HEADER_LENGTH..end]);
    // This cannot fail with a counter that was taken and a slot that has room for header and tag.
    way.session
        .seal_under(counter, kind, slot)
        .map_err(|_| Outbound::Drop(DropReason::NoSession))
}

/// Leaves out a TCP or UDP checksum that has not been computed yet, and computes any other. `None`
/// if the checksum lies outside the packet.
pub(super) fn leave_checksum_out(
    offload: Offload,
    parsed: &Packet,
    packet: &mut [u8],
) -> Option<PlaintextKind> {
    let Some(partial) = offload.checksum else {
        return Some(PlaintextKind::Data);
    };
    let is_known = |transport: Transport| transport.partial_checksum() == partial;
    if Transport::of(parsed, packet).is_some_and(is_known) {
        return Some(PlaintextKind::ChecksumOffloaded);
    }
    complete_partial(partial, packet).map(|()| PlaintextKind::Data)
}

/// Computes the missing checksum of a whole packet, for a TUN without checksum offload. Does
/// nothing if the checksum lies outside the packet.
pub fn complete(offload: Offload, packet: &mut [u8]) {
    let _outside = offload
        .checksum
        .and_then(|partial| complete_partial(partial, packet));
}

/// Computes a checksum whose field contains the sum of the pseudo-header.
fn complete_partial(partial: PartialChecksum, packet: &mut [u8]) -> Option<()> {
    let covered = packet.get_mut(usize::from(partial.start)..)?;
    let sum = Sum::default().with(covered).checksum();
    let at = usize::from(partial.offset);
    covered.get_mut(at..at + 2)?.copy_from_slice(&sum);
    Some(())
}

/// Passes the packets in a buffer from the TUN to `each`, segmented and with checksums, for callers
/// that store them. Passes none if the buffer is malformed.
pub fn whole_packets(offload: Offload, packet: &mut [u8], mut each: impl FnMut(&[u8])) {
    let Ok(parsed) = Packet::parse(packet) else {
        return;
    };

    if offload.segments.is_none() {
        if offload
            .checksum
            .is_none_or(|partial| complete_partial(partial, packet).is_some())
        {
            each(packet);
        }
        return;
    }

    let Some(split) = Segmenter::of(offload, parsed, packet) else {
        return;
    };
    for number in 0..split.count() {
        let mut part = vec![0; split.length(number)];
        split.write(number, packet, &mut part);
        let Ok(parsed) = Packet::parse(&part) else {
            continue;
        };
        if let Some(transport) = Transport::of(&parsed, &part) {
            transport.complete(&parsed, &mut part);
        }
        each(&part);
    }
}
