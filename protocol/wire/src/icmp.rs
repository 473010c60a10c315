//! ICMP errors for packets that cannot be delivered (RFC 792, RFC 4443).
//!
//! An error tells an application immediately what it would otherwise learn from a timeout minutes
//! later. Each error is a complete packet to the source of the offending packet. This module
//! decides which packets may be answered. The caller must limit the rate (RFC 4443 section 2.4 f),
//! because only the caller has a clock.
//!
//! The reporter becomes the source address of the error. It must not be an address of the machine
//! that receives the error: Linux drops incoming IPv4 packets with a local source address. A node
//! that reports an error to its own machine can use the destination of the offending packet.

use crate::checksum::Sum;
use crate::packet::{Forbidden, IPV4_HEADER_LENGTH, IPV6_HEADER_LENGTH, Packet, protocol};
use std::net::IpAddr;

/// Length of the header of an ICMP error in bytes. It is the same for IPv4 and IPv6.
const ICMP_HEADER_LENGTH: usize = 8;
/// Maximum length of an ICMP error over IPv4 in bytes (RFC 1812 section 4.3.2.3).
const IPV4_ERROR_LENGTH_MAX: usize = 576;
/// Maximum length of an ICMPv6 error in bytes: the minimum MTU of IPv6 (RFC 4443 section 2.4 c).
const IPV6_ERROR_LENGTH_MAX: usize = 1280;
/// Initial hop limit of errors (RFC 1700).
const HOP_LIMIT: u8 = 64;

/// Why a packet cannot be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Unreachable {
    /// No node has this address.
    NoRoute,
    /// The node with this address is currently unreachable.
    HostUnreachable,
    /// A policy forbids the packet.
    AdminProhibited,
}

/// Type, code and second word of an ICMP error.
struct Error {
    kind: u8,
    code: u8,
    rest: [u8; 4],
}

/// Creates a destination-unreachable error for the packet at the start of `offending`.
///
/// Returns `None` if the RFCs forbid an answer or none is possible. That is the case if `offending`
/// does not parse, is an ICMP error or of an unknown ICMP type, is not the first fragment, has a
/// source address that does not identify a single host, or has a multicast or broadcast
/// destination. It is also the case if `reporter` belongs to the other address family.
#[must_use]
pub fn unreachable(offending: &[u8], reporter: IpAddr, reason: Unreachable) -> Option<Vec<u8>> {
    let (ipv4_code, ipv6_code) = match reason {
        Unreachable::NoRoute => (0, 0),
        Unreachable::HostUnreachable => (1, 3),
        Unreachable::AdminProhibited => (13, 1),
    };
    let ipv4 = Error {
        kind: 3,
        code: ipv4_code,
        rest: [0; 4],
    };
    let ipv6 = Error {
        kind: 1,
        code: ipv6_code,
        rest: [0; 4],
    };
    answer(offending, reporter, &ipv4, &ipv6)
}

/// Creates an error which reports that packets to this destination may have at most `mtu` bytes:
/// "fragmentation needed" for IPv4 (RFC 1191), whether or not the packet allows fragmentation, and
/// "packet too big" for IPv6.
///
/// Returns `None` in the same cases as [`unreachable()`].
#[must_use]
pub fn too_big(offending: &[u8], reporter: IpAddr, mtu: u16) -> Option<Vec<u8>> {
    let [high, low] = mtu.to_be_bytes();
    let ipv4 = Error {
        kind: 3,
        code: 4,
        rest: [0, 0, high, low],
    };
    let ipv6 = Error {
        kind: 2,
        code: 0,
        rest: [0, 0, high, low],
    };
    answer(offending, reporter, &ipv4, &ipv6)
}

fn answer(offending: &[u8], reporter: IpAddr, ipv4: &Error, ipv6: &Error) -> Option<Vec<u8>> {
    let packet = Packet::parse(offending).ok()?;
    let offending = &offending[..packet.length];
    if !may_answer(&packet, offending) {
        return None;
    }

    let (error, protocol, room) = match reporter {
        IpAddr::V4(_) => (
            ipv4,
            protocol::ICMP,
            IPV4_ERROR_LENGTH_MAX - IPV4_HEADER_LENGTH,
        ),
        IpAddr::V6(_) => (
            ipv6,
            protocol::ICMPV6,
            IPV6_ERROR_LENGTH_MAX - IPV6_HEADER_LENGTH,
        ),
    };
    let quoted = &offending[..offending.len().min(room - ICMP_HEADER_LENGTH)];
    let mut icmp = [&[error.kind, error.code, 0, 0], &error.rest, quoted].concat();

    // Only the checksum of ICMPv6 covers a pseudo-header.
    let pseudo_header = match reporter {
        IpAddr::V4(_) => Sum::default(),
        IpAddr::V6(_) => Sum::of_pseudo_header(reporter, packet.source, protocol, icmp.len()),
    };
    let checksum = pseudo_header.with(&icmp).checksum();
    icmp[2..4].copy_from_slice(&checksum);

    let header = ip_header(reporter, packet.source, protocol, icmp.len())?;
    Some([header, icmp].concat())
}

/// Applies RFC 1122 section 3.2.2 and RFC 4443 section 2.4 e. Later IPv6 fragments are not answered
/// either, because the first one was.
fn may_answer(packet: &Packet, offending: &[u8]) -> bool {
    let to_group = matches!(
        Forbidden::of(packet.destination),
        Some(Forbidden::Multicast | Forbidden::Broadcast | Forbidden::Unspecified)
    );
    let icmp_type = offending.get(packet.payload_offset);
    let harmless = match packet.protocol {
        protocol::ICMP => icmp_type.is_some_and(|kind| is_icmp_query(*kind)),
        protocol::ICMPV6 => icmp_type.is_some_and(|kind| is_icmpv6_information(*kind)),
        _ => true,
    };
    harmless && !packet.later_fragment && !to_group && Forbidden::of(packet.source).is_none()
}

/// Queries and their replies (RFC 1122 section 3.2.2). An unknown type may be an error.
fn is_icmp_query(kind: u8) -> bool {
    matches!(kind, 0 | 8..=10 | 13..=18)
}

/// Types from 128 on are informational. A redirect (RFC 4443 section 2.4 e.2) is not answered
/// either.
fn is_icmpv6_information(kind: u8) -> bool {
    const REDIRECT: u8 = 137;
    kind >= 128 && kind != REDIRECT
}

/// The IP header of a packet that a node creates itself. `None` if the addresses belong to
/// different families, or the payload is too long.
#[must_use]
pub fn ip_header(
    source: IpAddr,
    destination: IpAddr,
    protocol: u8,
    payload_length: usize,
) -> Option<Vec<u8>> {
    /// Precedence "internetwork control", as required by RFC 1812 section 4.3.2.5.
    const TYPE_OF_SERVICE: u8 = 0xc0;
    const DONT_FRAGMENT: u8 = 0x40;

    match (source, destination) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => {
            let [high, low] = u16::try_from(IPV4_HEADER_LENGTH + payload_length)
                .ok()?
                .to_be_bytes();
            let fields = [
                0x45,
                TYPE_OF_SERVICE,
                high,
                low,
                0,
                0,
                DONT_FRAGMENT,
                0,
                HOP_LIMIT,
                protocol,
                0,
                0,
            ];
            let mut bytes = [&fields[..], &source.octets(), &destination.octets()].concat();
            let checksum = Sum::default().with(&bytes).checksum();
            bytes[10..12].copy_from_slice(&checksum);
            Some(bytes)
        }
        (IpAddr::V6(source), IpAddr::V6(destination)) => {
            let [high, low] = u16::try_from(payload_length).ok()?.to_be_bytes();
            let fields = [0x60, 0, 0, 0, high, low, protocol, HOP_LIMIT];
            Some([&fields[..], &source.octets(), &destination.octets()].concat())
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => None,
    }
}

#[cfg(test)]
mod tests;
