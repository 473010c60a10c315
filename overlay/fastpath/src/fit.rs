//! Decides how a packet that may exceed the path MTU is sent: whole, segmented, fragmented, or not
//! at all.
//!
//! | packet longer than the path MTU | MTU not yet measured | MTU measured |
//! |---|---|---|
//! | TCP superpacket | shorter segments | shorter segments |
//! | single TCP segment | shorter segments | shorter segments and an ICMP error; rejected towards guests and wires |
//! | IPv4 without "don't fragment" | sent whole | IPv4 fragments |
//! | anything else | sent whole | rejected |
//!
//! TCP is a byte stream, so other segment boundaries do no harm. If a packet is sent whole although
//! its datagram is too long, the host or a router fragments the datagram where it can. On a narrow
//! path, the packet is split into two datagrams instead ([`needs_two_datagrams`]).

use super::Outbound;
use crate::drops::DropReason;
use crate::fragment::Fragments;
use crate::header::{RST, SYN, URG};
use crate::outbound::{complete, leave_checksum_out};
use crate::segmenter::Segmenter;
use crate::session::PlaintextKind;
use nat::Mtu;
use wire::datagram::WHOLE_LENGTH_MIN;
use wire::offload::Offload;
use wire::packet::Packet;
use wire::transport::{Transport, TransportKind};

/// The form in which a packet is sent.
pub(super) enum Form {
    /// Unchanged.
    Whole(PlaintextKind),
    /// As TCP or UDP segments.
    Segments(Segmenter),
    /// As IPv4 fragments.
    Fragments(Fragments),
}

/// The room for an IP packet on a path, in bytes.
#[derive(Clone, Copy)]
pub(super) struct PacketLimits {
    /// The longest packet, which may need two datagrams.
    pub(super) length: u16,
    /// The longest packet in one datagram.
    pub(super) whole: u16,
    pub(super) is_measured: bool,
}

impl From<Mtu> for PacketLimits {
    fn from(mtu: Mtu) -> Self {
        Self {
            length: mtu.length,
            whole: mtu.whole(),
            is_measured: mtu.is_measured,
        }
    }
}

pub(super) const MALFORMED: Outbound = Outbound::Drop(DropReason::MalformedPacket);

/// Chooses the form in which a packet or superpacket fits the path.
pub(super) fn fit(
    offload: Offload,
    parsed: Packet,
    packet: &mut [u8],
    mtu: PacketLimits,
) -> Result<Form, Outbound> {
    let longest = usize::from(mtu.length);
    let whole = usize::from(mtu.whole);
    if offload.segments.is_some() {
        let split = Segmenter::of(offload, parsed, packet).ok_or(MALFORMED)?;
        return if split.longest() <= whole {
            Ok(Form::Segments(split))
        } else {
            fit_split(split, mtu)
        };
    }
    if packet.len() > longest {
        return fit_long(offload, parsed, packet, mtu);
    }
    leave_checksum_out(offload, &parsed, packet)
        .map(Form::Whole)
        .ok_or(MALFORMED)
}

/// Whether a packet of this length is split into two datagrams.
pub(super) fn needs_two_datagrams(length: usize, mtu: Mtu) -> bool {
    mtu.is_narrow && (WHOLE_LENGTH_MIN + 1..=2 * WHOLE_LENGTH_MIN).contains(&length)
}

fn fit_split(split: Segmenter, mtu: PacketLimits) -> Result<Form, Outbound> {
    match split.within(mtu.whole.into()) {
        Some(split) => Ok(Form::Segments(split)),
        None if mtu.is_measured && split.longest() > mtu.length.into() => {
            Err(Outbound::TooBig(mtu.length))
        }
        None => Ok(Form::Segments(split)),
    }
}

fn fit_long(
    offload: Offload,
    parsed: Packet,
    packet: &mut [u8],
    mtu: PacketLimits,
) -> Result<Form, Outbound> {
    if mtu.is_measured {
        let fragments =
            Fragments::of(&parsed, packet, mtu.whole.into()).ok_or(Outbound::TooBig(mtu.length))?;
        // The receiver reassembles the packet before it verifies the checksum, which covers all of
        // it.
        complete(offload, packet);
        return Ok(Form::Fragments(fragments));
    }
    if let Some(split) = split_segment(offload, parsed, packet, mtu.whole) {
        return Ok(Form::Segments(split));
    }
    leave_checksum_out(offload, &parsed, packet)
        .map(Form::Whole)
        .ok_or(MALFORMED)
}

/// Splits a single TCP segment into packets of at most `longest` bytes, if that is possible.
#[cold]
pub(super) fn split_segment(
    offload: Offload,
    parsed: Packet,
    packet: &[u8],
    longest: u16,
) -> Option<Segmenter> {
    let transport =
        Transport::of(&parsed, packet).filter(|it| may_be_split(offload, &parsed, it, packet))?;
    Segmenter::of_one(parsed, transport, longest.into())
}

/// Whether this TCP segment can be split without changing its meaning. If its checksum is wrong,
/// the receiver must still notice that.
fn may_be_split(offload: Offload, parsed: &Packet, transport: &Transport, packet: &[u8]) -> bool {
    let flags = || packet[transport.start + 13];
    let is_right = || match offload.checksum {
        Some(partial) => transport.partial_checksum() == partial,
        None => transport.verifies(parsed, packet),
    };
    transport.kind == TransportKind::Tcp && flags() & (SYN | RST | URG) == 0 && is_right()
}
