//! Broadcast and multicast packets. Unicast packets never get here.
//!
//! ```text
//! sender     outbound ─▶ Node::handle_broadcast ─▶ outbound_copy, once for each peer
//! receiver   inbound ─▶ the host's TUN, and nowhere else
//! ```
//!
//! Both ends require that the source is the sending node's own address. So a packet that was
//! forwarded from a subnet, a guest or another mesh never enters, and a copy that a host forwards
//! never enters again: there can be no loop.

use super::{Inbound, Opened, Outbound, SegmentBatch, SegmentBatches, SlowInput};
use crate::drops::DropReason;
use crate::inbound::Sender;
use crate::limits::{BROADCASTS_ACCEPTED_PER_SECOND, BROADCASTS_PER_SECOND};
use crate::outbound::{PeerRoute, seal_pieces};
use crate::segmenter::Segmenter;
use crate::session::PlaintextKind;
use crate::tables::{Port, Tables};
use nat::Remote;
use std::ops::Range;
use wire::offload::Offload;
use wire::packet::Packet;
use wire::packet::protocol::{ICMP, ICMPV6, UDP};

/// UDP ports that never cross: DHCP (RFC 2131) and DHCPv6 (RFC 8415), with which a member could
/// configure the others, and our own discovery on local networks.
const LOCAL_PORTS: [u16; 5] = [67, 68, 546, 547, 41_819];
/// The type of an echo request in ICMP (RFC 792) and in ICMPv6 (RFC 4443).
const ECHO_REQUEST: u8 = 8;
const ECHO_REQUEST_V6: u8 = 128;

/// Decides whether the Node gets a packet that is addressed to a group.
#[cold]
pub(super) fn outbound(tables: &Tables, from: Port, offload: Offload, bytes: &[u8]) -> Outbound {
    let Ok(packet) = Packet::parse(bytes) else {
        return Outbound::Drop(DropReason::MalformedPacket);
    };
    let is_own = from == Port::Host && tables.routes.own.contains(&packet.source);
    if tables.routes.broadcast_peers.is_empty() || !is_own || !may_cross(&packet, bytes) {
        return Outbound::Drop(DropReason::Multicast);
    }
    let segments = Segmenter::of(offload, packet, bytes).map_or(1, |split| split.count());
    if !(0..segments).all(|_| {
        tables
            .handshake_limiter
            .take_share("own broadcasts", BROADCASTS_PER_SECOND)
    }) {
        return Outbound::Drop(DropReason::BroadcastBudget);
    }
    Outbound::Broadcast
}

/// Encrypts a packet of `Output::Broadcast` for the peer at a position. It is sent whole
/// even if the path is too narrow, because no ICMP error could make its sender shorten it.
///
/// # Errors
/// The reason to count, if the peer has gone since the Node chose it.
pub fn outbound_copy(
    tables: &Tables,
    position: usize,
    packet: &[u8],
    batches: &mut SegmentBatches,
    send: &mut impl FnMut(&SegmentBatch),
) -> Result<(), DropReason> {
    if !tables.routes.broadcast_peers.contains_key(&position) {
        return Err(DropReason::PeerOffline);
    }
    let way = tables
        .peer(position)
        .and_then(PeerRoute::to)
        .ok_or(DropReason::PeerOffline)?;

    let write = |_, into: &mut [u8]| into.copy_from_slice(packet);
    seal_pieces(
        &way,
        PlaintextKind::Data,
        1,
        |_| packet.len(),
        write,
        batches,
        send,
    )
    .map_err(|_| DropReason::NoSession)?;

    way.shared.count_sent(1, packet.len() as u64);
    Ok(())
}

/// Processes a peer's packet to a group, which has passed the source check. A rejected one gets no
/// answer (RFC 1122 section 3.2.2).
#[cold]
pub(super) fn inbound(
    tables: &Tables,
    sender: Sender<'_>,
    buffer: &[u8],
    range: Range<usize>,
    has_notice: bool,
    remote: Remote,
) -> Inbound {
    let Some(opened) = Opened::at(range, buffer, Port::Host) else {
        return Inbound::Drop(DropReason::MalformedPacket);
    };
    let notice = SlowInput::Notice {
        session: sender.session.local_index,
    };
    match admit(
        tables,
        sender,
        &opened.packet,
        &buffer[opened.range.clone()],
    ) {
        // The Node counts the seconds of the rate limit, so it must not sleep while the budget is
        // in use.
        Ok(()) => Inbound::Packet(opened, Some((notice, remote))),
        Err(_) if has_notice => Inbound::Slow(notice, remote),
        Err(reason) => Inbound::Drop(reason),
    }
}

/// Judges a packet as if it were addressed to this node, and counts it.
fn admit(
    tables: &Tables,
    Sender { session, peer }: Sender<'_>,
    packet: &Packet,
    bytes: &[u8],
) -> Result<(), DropReason> {
    let addresses = tables
        .routes
        .broadcast_peers
        .get(&session.peer)
        .ok_or(DropReason::Multicast)?;
    // Only the peer's own address may be the source, which rules out loops.
    if addresses.of(packet.source) != packet.source || !may_cross(packet, bytes) {
        return Err(DropReason::Multicast);
    }

    // The filters know no groups, so they judge a copy that has our address as its destination.
    let own = tables
        .routes
        .own
        .iter()
        .find(|own| own.is_ipv4() == packet.source.is_ipv4());
    let mut copy = *packet;
    copy.destination = *own.ok_or(DropReason::Destination)?;

    if peer
        .filter
        .as_ref()
        .is_some_and(|filter| !filter.accepts(&copy, bytes, |_| false))
    {
        return Err(DropReason::Policy);
    }
    if tables
        .inbound_filter
        .as_ref()
        .is_some_and(|filter| !filter.accepts(&copy, bytes))
    {
        return Err(DropReason::InboundFilter);
    }

    // The budget comes last, so that rejected packets do not use it up.
    if !tables.handshake_limiter.take_share(
        ("broadcasts of", session.peer),
        BROADCASTS_ACCEPTED_PER_SECOND,
    ) {
        return Err(DropReason::BroadcastBudget);
    }

    peer.shared.count_received(bytes.len());
    Ok(())
}

/// Only UDP and pings cross. IGMP, MLD, neighbour discovery, router advertisements and routing
/// protocols describe a link that does not exist.
fn may_cross(packet: &Packet, bytes: &[u8]) -> bool {
    let payload = bytes
        .get(packet.payload_offset..packet.length)
        .unwrap_or_default();
    match (packet.protocol, payload) {
        // The receiver discards it unless the first fragment has crossed too.
        (UDP, _) if packet.later_fragment => true,
        (UDP, [_, _, high, low, ..]) => !LOCAL_PORTS.contains(&u16::from_be_bytes([*high, *low])),
        (ICMP, [ECHO_REQUEST, ..]) | (ICMPV6, [ECHO_REQUEST_V6, ..]) => !packet.is_fragment,
        _ => false,
    }
}
