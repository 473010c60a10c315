//! ICMP (RFC 792) and ICMPv6 (RFC 4443): pings, closed ports, and errors about our own packets.

use std::io::ErrorKind;
use std::net::SocketAddr;

use wire::checksum::Sum;
use wire::packet::{Packet, protocol};

use super::Ends;
use super::ip::Header;

/// Bytes before the body of a message.
const HEADER_LENGTH: usize = 8;
/// Bytes that an error quotes of a packet. The error then fits every link.
const QUOTE_LENGTH_MAX: usize = 512;
/// Reports of a smaller MTU count as this one: the least of IPv6, and of the mesh.
const MTU_MIN: u16 = 1280;

/// A received message that matters.
pub(super) enum Message {
    /// A ping.
    Echo,
    /// An error about a packet of ours.
    Error {
        protocol: u8,
        ends: Ends,
        error: Error,
    },
}

/// What went wrong with a packet.
#[derive(Debug, Clone, Copy)]
pub(super) enum Error {
    /// It cannot be delivered.
    Unreachable(ErrorKind),
    /// It exceeds this MTU, in bytes.
    TooBig(u16),
}

pub(super) fn parse(packet: &Packet, bytes: &[u8]) -> Option<Message> {
    let message = &bytes[packet.payload_offset..packet.length];
    let (&[kind, code, .., mtu_high, mtu_low], quote) =
        message.split_first_chunk::<HEADER_LENGTH>()?;

    let error = match (packet.protocol, kind, code) {
        (protocol::ICMP, 8, 0) | (protocol::ICMPV6, 128, 0) => return Some(Message::Echo),
        (protocol::ICMP, 3, 4) | (protocol::ICMPV6, 2, _) => {
            Error::TooBig(u16::from_be_bytes([mtu_high, mtu_low]).max(MTU_MIN))
        }
        (protocol::ICMP, 3, 3) | (protocol::ICMPV6, 1, 4) => {
            Error::Unreachable(ErrorKind::ConnectionRefused)
        }
        (protocol::ICMP, 3, 13) | (protocol::ICMPV6, 1, 1) => {
            Error::Unreachable(ErrorKind::PermissionDenied)
        }
        (protocol::ICMP, 3, _) | (protocol::ICMPV6, 1, _) => {
            Error::Unreachable(ErrorKind::HostUnreachable)
        }
        _ => return None,
    };

    // The error quotes a packet of ours, whose payload begins with the two ports.
    let quoted = Packet::parse_quote(quote).filter(|quoted| quoted.source == packet.destination)?;
    let &[a, b, c, d] = quote.get(quoted.payload_offset..)?.first_chunk()?;
    let ends = Ends {
        local: SocketAddr::new(quoted.source, u16::from_be_bytes([a, b])),
        remote: SocketAddr::new(quoted.destination, u16::from_be_bytes([c, d])),
    };
    Some(Message::Error {
        protocol: quoted.protocol,
        ends,
        error,
    })
}

/// The reply to a [`Message::Echo`], in fragments for this MTU.
pub(super) fn echo_reply(packet: &Packet, bytes: &[u8], mtu: u16) -> Vec<Vec<u8>> {
    let kind = if packet.source.is_ipv4() { 0 } else { 129 };
    answer(
        packet,
        [kind, 0],
        &bytes[packet.payload_offset + 4..packet.length],
        mtu,
    )
}

/// The error for a datagram that no socket receives.
pub(super) fn port_unreachable(packet: &Packet, bytes: &[u8]) -> Option<Vec<u8>> {
    let kind = if packet.source.is_ipv4() {
        [3, 3]
    } else {
        [1, 4]
    };
    let body = [&[0; 4], &bytes[..packet.length.min(QUOTE_LENGTH_MAX)]].concat();
    answer(packet, kind, &body, MTU_MIN).pop()
}

/// `body` is everything after the checksum.
fn answer(packet: &Packet, kind_and_code: [u8; 2], body: &[u8], mtu: u16) -> Vec<Vec<u8>> {
    let mut message = [&kind_and_code, &[0; 2], body].concat();
    let (protocol, pseudo_header) = match packet.source.is_ipv4() {
        true => (protocol::ICMP, Sum::default()),
        false => {
            let sum = Sum::of_pseudo_header(
                packet.destination,
                packet.source,
                protocol::ICMPV6,
                message.len(),
            );
            (protocol::ICMPV6, sum)
        }
    };
    let checksum = pseudo_header.with(&message).checksum();
    message[2..4].copy_from_slice(&checksum);
    Header::new(packet.destination, packet.source, protocol).write_all(&message, mtu)
}
