//! Parses the header fields of inner IP packets that routing needs.
//!
//! This code runs for every packet, so it reads each header byte once and allocates nothing. A
//! packet that [`Packet::parse`] accepts goes to its stated destination: fragments, IPv4 options
//! and IPv6 extension headers cannot redirect it. [`Packet::forbidden`] finds addresses that no
//! packet in a mesh may have. This module does not verify checksums; the kernels at both ends do.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Length of an IPv4 header without options in bytes (RFC 791).
pub(crate) const IPV4_HEADER_LENGTH: usize = 20;
/// Length of the fixed IPv6 header in bytes (RFC 8200).
pub const IPV6_HEADER_LENGTH: usize = 40;
/// Maximum number of IPv6 extension headers. Real packets have fewer; the limit bounds the work for
/// one packet.
const EXTENSION_HEADERS_MAX: usize = 8;
/// Number of bytes that are read of a quoted packet: enough for the headers of real packets.
const QUOTE_LENGTH_MAX: usize = 256;

/// IANA protocol numbers that this crate handles.
pub mod protocol {
    pub(crate) const HOP_BY_HOP: u8 = 0;
    /// ICMP (RFC 792).
    pub const ICMP: u8 = 1;
    /// TCP (RFC 9293).
    pub const TCP: u8 = 6;
    /// UDP (RFC 768).
    pub const UDP: u8 = 17;
    pub(crate) const ROUTING: u8 = 43;
    pub(crate) const FRAGMENT: u8 = 44;
    pub(crate) const AUTHENTICATION: u8 = 51;
    /// ICMPv6 (RFC 4443).
    pub const ICMPV6: u8 = 58;
    pub(crate) const NO_NEXT_HEADER: u8 = 59;
    pub(crate) const DESTINATION_OPTIONS: u8 = 60;
}

/// IPv4 options that redirect a packet away from its destination (RFC 791 section 3.1).
const LOOSE_SOURCE_ROUTE: u8 = 131;
const STRICT_SOURCE_ROUTE: u8 = 137;

/// Header fields of an IPv4 or IPv6 packet. Only this module creates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Packet {
    /// The claimed source address. It must be checked against the peer that sent the packet.
    pub source: IpAddr,
    /// The destination address.
    pub destination: IpAddr,
    /// Protocol of the payload (IANA number), after all IPv6 extension headers.
    pub protocol: u8,
    /// Length of header and payload in bytes. The rest of the buffer is padding.
    pub length: usize,
    /// Offset of the payload in bytes.
    pub payload_offset: usize,
    /// Whether the packet is a fragment.
    pub is_fragment: bool,
    /// Whether the packet is a fragment other than the first. Its payload does not start with a
    /// transport header.
    pub later_fragment: bool,
}

/// Why a packet is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum PacketError {
    /// The buffer is shorter than the header or than the length in the header.
    #[error("packet is truncated")]
    Truncated,
    /// The packet is neither IPv4 nor IPv6.
    #[error("not an IP packet (version {0})")]
    Version(u8),
    /// The lengths in the header contradict each other.
    #[error("packet contains impossible lengths")]
    Length,
    /// An IPv6 packet without a payload length: a jumbogram (RFC 2675).
    #[error("jumbograms are not supported")]
    Jumbogram,
    /// Malformed IPv4 options or IPv6 extension headers, or more than eight extension headers.
    #[error("packet has malformed options or extension headers")]
    Options,
    /// An IPv4 source route or an IPv6 routing header, which would send the packet on to another
    /// address.
    #[error("source-routed packets are not supported")]
    SourceRoute,
}

/// Types of addresses that are never valid as source or destination of a packet in a mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Forbidden {
    /// `0.0.0.0/8` ("this host on this network", RFC 1122) or `::`.
    #[error("unspecified address")]
    Unspecified,
    /// `127.0.0.0/8` or `::1`: would reach services that trust local connections.
    #[error("loopback address")]
    Loopback,
    /// `169.254.0.0/16` or `fe80::/10`: identifies a different machine on every link.
    #[error("link-local address")]
    LinkLocal,
    /// `224.0.0.0/4` or `ff00::/8`: a mesh has no multicast.
    #[error("multicast address")]
    Multicast,
    /// `255.255.255.255`.
    #[error("broadcast address")]
    Broadcast,
    /// An IPv4 address inside an IPv6 address (`::ffff:0:0/96`, `::/96`), which could bypass rules
    /// for IPv4.
    #[error("IPv4 address inside an IPv6 address")]
    Mapped,
}

impl Packet {
    /// Parses the header of the packet at the start of `bytes`.
    ///
    /// `bytes` may be longer than the packet, but not shorter; [`Packet::length`] is the end of the
    /// packet.
    ///
    /// # Errors
    /// [`PacketError`] if the packet is malformed, source-routed or a jumbogram.
    pub fn parse(bytes: &[u8]) -> Result<Self, PacketError> {
        match bytes.first().map(|first| first >> 4) {
            Some(4) => parse_ipv4(bytes),
            Some(6) => parse_ipv6(bytes),
            Some(version) => Err(PacketError::Version(version)),
            None => Err(PacketError::Truncated),
        }
    }

    /// Stands for `length` bytes of unknown content on a virtual wire. It has no addresses and no
    /// payload.
    #[must_use]
    pub fn opaque(length: usize) -> Self {
        let none = Ipv6Addr::UNSPECIFIED.into();
        let protocol = protocol::NO_NEXT_HEADER;
        Self {
            source: none,
            destination: none,
            protocol,
            length,
            payload_offset: length,
            is_fragment: false,
            later_fragment: false,
        }
    }

    /// Parses the beginning of a packet that an ICMP error quotes. [`Packet::length`] is the length
    /// of the quote.
    #[must_use]
    pub fn parse_quote(quote: &[u8]) -> Option<Self> {
        let mut copy = [0; QUOTE_LENGTH_MAX];
        let length = quote.len().min(QUOTE_LENGTH_MAX);
        copy[..length].copy_from_slice(&quote[..length]);
        let (at, stated) = if copy[0] >> 4 == 4 {
            (2, length)
        } else {
            (4, length.checked_sub(IPV6_HEADER_LENGTH)?)
        };
        copy[at..at + 2].copy_from_slice(&(stated as u16).to_be_bytes());
        Self::parse(&copy[..length]).ok()
    }

    /// Why this packet must be dropped, whatever the routes are. The destination is checked first,
    /// then the source.
    #[must_use]
    pub fn forbidden(&self) -> Option<Forbidden> {
        Forbidden::of(self.destination).or_else(|| Forbidden::of(self.source))
    }
}

impl Forbidden {
    /// The type of a forbidden address; `None` for addresses that a node may have.
    #[must_use]
    pub fn of(address: IpAddr) -> Option<Self> {
        match address {
            IpAddr::V4(address) => Self::of_ipv4(address),
            IpAddr::V6(address) => Self::of_ipv6(address),
        }
    }

    fn of_ipv4(address: Ipv4Addr) -> Option<Self> {
        match address.octets() {
            [0, ..] => Some(Self::Unspecified),
            [127, ..] => Some(Self::Loopback),
            [169, 254, ..] => Some(Self::LinkLocal),
            [224..=239, ..] => Some(Self::Multicast),
            [255, 255, 255, 255] => Some(Self::Broadcast),
            _ => None,
        }
    }

    fn of_ipv6(address: Ipv6Addr) -> Option<Self> {
        match address.segments() {
            [0, 0, 0, 0, 0, 0, 0, 0] => Some(Self::Unspecified),
            [0, 0, 0, 0, 0, 0, 0, 1] => Some(Self::Loopback),
            [0, 0, 0, 0, 0, 0 | 0xffff, ..] => Some(Self::Mapped),
            [0xfe80..=0xfebf, ..] => Some(Self::LinkLocal),
            [0xff00..=0xffff, ..] => Some(Self::Multicast),
            _ => None,
        }
    }
}

fn parse_ipv4(bytes: &[u8]) -> Result<Packet, PacketError> {
    let header: &[u8; IPV4_HEADER_LENGTH] = bytes.first_chunk().ok_or(PacketError::Truncated)?;
    let header_length = usize::from(header[0] & 0x0f) * 4;
    let length = usize::from(be16(header, 2));
    if header_length < IPV4_HEADER_LENGTH || length < header_length {
        return Err(PacketError::Length);
    }
    if bytes.len() < length {
        return Err(PacketError::Truncated);
    }
    check_options(&bytes[IPV4_HEADER_LENGTH..header_length])?;
    let address =
        |at: usize| IpAddr::from([header[at], header[at + 1], header[at + 2], header[at + 3]]);
    Ok(Packet {
        source: address(12),
        destination: address(16),
        protocol: header[9],
        length,
        payload_offset: header_length,
        is_fragment: be16(header, 6) & 0x3fff != 0,
        later_fragment: be16(header, 6) & 0x1fff != 0,
    })
}

/// Rejects an IPv4 header with a source route or malformed options.
fn check_options(mut options: &[u8]) -> Result<(), PacketError> {
    const END: u8 = 0;
    const NO_OPERATION: u8 = 1;

    while let [kind, rest @ ..] = options {
        options = match *kind {
            END => return Ok(()),
            NO_OPERATION => rest,
            LOOSE_SOURCE_ROUTE | STRICT_SOURCE_ROUTE => return Err(PacketError::SourceRoute),
            _ => {
                let length = usize::from(*rest.first().ok_or(PacketError::Options)?);
                // The length includes the bytes for the kind and the length.
                if length < 2 {
                    return Err(PacketError::Options);
                }
                options.get(length..).ok_or(PacketError::Options)?
            }
        };
    }
    Ok(())
}

fn parse_ipv6(bytes: &[u8]) -> Result<Packet, PacketError> {
    let header: &[u8; IPV6_HEADER_LENGTH] = bytes.first_chunk().ok_or(PacketError::Truncated)?;
    let payload_length = usize::from(be16(header, 4));
    if payload_length == 0 && header[6] != protocol::NO_NEXT_HEADER {
        return Err(PacketError::Jumbogram);
    }
    let length = IPV6_HEADER_LENGTH + payload_length;
    let packet = bytes.get(..length).ok_or(PacketError::Truncated)?;
    let payload = walk_extensions(packet, header[6])?;
    let address = |at: usize| {
        let octets: [u8; 16] = std::array::from_fn(|i| header[at + i]);
        IpAddr::from(octets)
    };
    Ok(Packet {
        source: address(8),
        destination: address(24),
        protocol: payload.protocol,
        length,
        payload_offset: payload.offset,
        is_fragment: payload.is_fragment,
        later_fragment: payload.later_fragment,
    })
}

/// The payload after the extension headers of an IPv6 packet.
struct Payload {
    protocol: u8,
    offset: usize,
    is_fragment: bool,
    later_fragment: bool,
}

/// Skips the chain of extension headers (RFC 8200 section 4) that starts with `next`.
///
/// The first fragment must contain the whole chain (RFC 7112), so a fragment cannot hide a header.
fn walk_extensions(packet: &[u8], mut next: u8) -> Result<Payload, PacketError> {
    let mut offset = IPV6_HEADER_LENGTH;
    let mut is_fragment = false;
    for _ in 0..=EXTENSION_HEADERS_MAX {
        match next {
            protocol::ROUTING => return Err(PacketError::SourceRoute),
            protocol::HOP_BY_HOP
            | protocol::DESTINATION_OPTIONS
            | protocol::FRAGMENT
            | protocol::AUTHENTICATION => {}
            _ => {
                return Ok(Payload {
                    protocol: next,
                    offset,
                    is_fragment,
                    later_fragment: false,
                });
            }
        }

        let header: &[u8; 8] = packet
            .get(offset..)
            .and_then(<[u8]>::first_chunk)
            .ok_or(PacketError::Options)?;
        // The length field counts units of 8 bytes after the first. In the authentication header,
        // it counts units of 4 bytes after the first two (RFC 4302 section 2.2).
        offset += match next {
            protocol::FRAGMENT => 8,
            protocol::AUTHENTICATION => (usize::from(header[1]) + 2) * 4,
            _ => (usize::from(header[1]) + 1) * 8,
        };
        if offset > packet.len() {
            return Err(PacketError::Options);
        }

        is_fragment |= next == protocol::FRAGMENT;
        // The upper 13 bits are the fragment's offset.
        let later_fragment = next == protocol::FRAGMENT && be16(header, 2) & 0xfff8 != 0;
        next = header[0];
        // A later fragment contains no further headers. If it names a routing header, the next
        // iteration rejects it.
        if later_fragment && next != protocol::ROUTING {
            return Ok(Payload {
                protocol: next,
                offset,
                is_fragment,
                later_fragment,
            });
        }
    }
    Err(PacketError::Options)
}

/// Reads a big-endian 16-bit integer.
fn be16(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

#[cfg(test)]
mod tests;
