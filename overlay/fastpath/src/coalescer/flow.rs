//! Decides whether a packet continues a run: its headers must be equal, except for fields that
//! change from segment to segment.

use super::{Opened, Run};
use crate::header::{CWR, FIN, PSH, RST, SYN, URG};
use wire::checksum::Sum;
use wire::transport::{Transport, TransportKind};

/// Flags of the last packet that are copied to the superpacket.
pub(super) const SUPERPACKET_FLAGS: u8 = FIN | PSH;

/// Whether a packet with these flags must be the last of its run.
pub(super) fn ends_run(flags: u8) -> bool {
    flags & (FIN | SYN | RST | PSH | URG) != 0
}

/// Whether a packet with these flags is never joined with others.
pub(super) fn is_never_coalesced(flags: u8) -> bool {
    flags & (SYN | RST | URG | CWR) != 0
}

/// The TCP flags; 0 for UDP.
pub(super) fn tcp_flags(transport: &Transport, packet: &[u8]) -> u8 {
    match transport.kind {
        TransportKind::Tcp => packet[transport.start + 13],
        TransportKind::Udp => 0,
    }
}

/// Source and destination port.
pub(super) fn ports(transport: &Transport, packet: &[u8]) -> [u8; 4] {
    *packet[transport.start..]
        .first_chunk()
        .expect("a `Transport` describes a complete header")
}

/// How a packet relates to a run of its flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    /// It continues the run.
    Next {
        /// Increment of the IPv4 identification; `None` for IPv6.
        step: Option<u16>,
    },
    /// It does not continue the run.
    None,
}

/// Checks whether a packet continues a run.
pub(super) fn continuity(run: &Run, opened: &Opened, bytes: &[u8]) -> Continuity {
    let (Some(theirs), Some(ours)) = (run.transport, opened.transport) else {
        return Continuity::None;
    };
    if (theirs.start, theirs.headers) != (ours.start, ours.headers) {
        return Continuity::None;
    }

    let first = &bytes[run.first.clone()];
    let next = &bytes[opened.range.clone()];
    let (first_ip, first_transport) = first[..theirs.headers].split_at(theirs.start);
    let (next_ip, next_transport) = next[..ours.headers].split_at(ours.start);
    let continues = match theirs.kind {
        TransportKind::Tcp => tcp_continues_run(first_transport, next_transport, run.payload),
        TransportKind::Udp => true,
    };
    if !continues {
        return Continuity::None;
    }

    if opened.packet.source.is_ipv4() {
        match ipv4_step(first_ip, next_ip, run) {
            Some(step) => Continuity::Next { step: Some(step) },
            None => Continuity::None,
        }
    } else if first_ip[..4] == next_ip[..4] && first_ip[6..] == next_ip[6..] {
        Continuity::Next { step: None }
    } else {
        Continuity::None
    }
}

/// The increment of the IPv4 identification, which must be the same in the whole run: 1, or 0 if
/// fragmentation is forbidden. `None` if other fields differ, except for the length, or if a header
/// checksum is wrong.
fn ipv4_step(first: &[u8], next: &[u8], run: &Run) -> Option<u16> {
    const DONT_FRAGMENT: u8 = 0x40;
    let identification = |ip: &[u8]| u16::from_be_bytes([ip[4], ip[5]]);
    let is_right = |ip: &[u8]| Sum::default().with(ip).checksum() == [0, 0];
    // Everything except length, identification and checksum. Options are rare, and comparing them
    // costs a call.
    let is_same = first[..2] == next[..2]
        && first[6..10] == next[6..10]
        && first[12..20] == next[12..20]
        && (first.len() == 20 || first[20..] == next[20..]);
    let grown = identification(next).wrapping_sub(identification(first));
    let may_stay = first[6] & DONT_FRAGMENT != 0;
    let step = match grown {
        0 if may_stay => 0,
        grown if usize::from(grown) == run.count => 1,
        _ => return None,
    };
    let continues = run.step.is_none_or(|known| known == step);
    (is_same && continues && is_right(next) && (run.count > 1 || is_right(first))).then_some(step)
}

/// Whether a TCP header continues a run with this many bytes of payload: ports, acknowledgement
/// number, window, options and flags must be equal, except for FIN and PSH.
fn tcp_continues_run(first: &[u8], next: &[u8], payload: usize) -> bool {
    let sequence = |tcp: &[u8]| u32::from_be_bytes([tcp[4], tcp[5], tcp[6], tcp[7]]);
    let flags = |tcp: &[u8]| tcp[13] & !SUPERPACKET_FLAGS;
    sequence(next) == sequence(first).wrapping_add(payload as u32)
        && first[..4] == next[..4]
        && first[8..13] == next[8..13]
        && flags(first) == flags(next)
        && !is_never_coalesced(next[13])
        && first[14..16] == next[14..16]
        && first[18..] == next[18..]
}
