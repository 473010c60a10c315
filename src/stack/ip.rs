//! Writes IP packets.

use std::net::{IpAddr, Ipv6Addr};

use wire::checksum::Sum;

/// The next header of an IPv6 fragment.
const IPV6_FRAGMENT: u8 = 44;
/// Initial hop limit (RFC 1700).
const HOP_LIMIT: u8 = 64;
/// Bytes of the longest header that [`Header::write`] writes: that of an IPv6 fragment.
pub(super) const HEADER_LENGTH_MAX: usize = 48;

/// The fields that all fragments of a packet share. Both addresses belong to the same family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
    pub(super) protocol: u8,
    /// IPv4 uses the lower 16 bits.
    pub(super) identification: u32,
}

/// The place of a fragment in its packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    /// In bytes of the payload; a multiple of 8.
    pub(super) offset: usize,
    pub(super) is_last: bool,
}

impl Place {
    /// That of a packet that is not fragmented.
    pub(super) const WHOLE: Self = Self {
        offset: 0,
        is_last: true,
    };
}

impl Header {
    /// A header with a random identification (RFC 7739).
    pub(super) fn new(source: IpAddr, destination: IpAddr, protocol: u8) -> Self {
        let mut random = [0; 4];
        platform::entropy::fill(&mut random);
        Self {
            source,
            destination,
            protocol,
            identification: u32::from_ne_bytes(random),
        }
    }

    /// Bytes of the header of a whole packet.
    pub(super) fn length(&self) -> usize {
        if self.source.is_ipv4() { 20 } else { 40 }
    }

    /// A packet or a fragment, which must fit into 65,535 bytes. Routers may fragment it further
    /// (RFC 791, RFC 8200).
    pub(super) fn write(&self, place: Place, payload: &[u8]) -> Vec<u8> {
        let word = |value: usize| (value as u16).to_be_bytes();
        let more = usize::from(!place.is_last);
        let identification = self.identification.to_be_bytes();
        let mut bytes = Vec::with_capacity(HEADER_LENGTH_MAX + payload.len());

        if let (IpAddr::V4(source), IpAddr::V4(destination)) = (self.source, self.destination) {
            // Version 4, and a header of five 32-bit words.
            bytes.extend([0x45, 0]);
            bytes.extend(word(self.length() + payload.len()));
            bytes.extend(&identification[2..]);
            // Bit 13 is "more fragments", and the offset counts units of 8 bytes.
            bytes.extend(word((more << 13) | (place.offset / 8)));
            bytes.extend([HOP_LIMIT, self.protocol, 0, 0]);
            bytes.extend([source.octets(), destination.octets()].as_flattened());

            let checksum = Sum::default().with(&bytes).checksum();
            bytes[10..12].copy_from_slice(&checksum);
        } else {
            let is_whole = place == Place::WHOLE;
            // Version 6, without a traffic class or a flow label.
            bytes.extend([0x60, 0, 0, 0]);
            // The payload length includes the 8 bytes of a fragment header.
            bytes.extend(word(payload.len() + if is_whole { 0 } else { 8 }));
            bytes.extend([
                if is_whole {
                    self.protocol
                } else {
                    IPV6_FRAGMENT
                },
                HOP_LIMIT,
            ]);
            bytes.extend(
                [self.source, self.destination]
                    .map(|ip| as_ipv6(ip).octets())
                    .as_flattened(),
            );

            if !is_whole {
                bytes.extend([self.protocol, 0]);
                // The offset is a multiple of 8, so its lowest bit is free for "more fragments".
                bytes.extend(word(place.offset | more));
                bytes.extend(identification);
            }
        }

        bytes.extend(payload);
        bytes
    }

    /// The packet, in as many fragments as an MTU of `mtu` bytes needs.
    pub(super) fn write_all(&self, payload: &[u8], mtu: u16) -> Vec<Vec<u8>> {
        if self.length() + payload.len() <= mtu.into() {
            return vec![self.write(Place::WHOLE, payload)];
        }
        let size = (usize::from(mtu) - HEADER_LENGTH_MAX) / 8 * 8;
        let fragment = |(number, part): (usize, &[u8])| {
            let offset = number * size;
            self.write(
                Place {
                    offset,
                    is_last: offset + part.len() == payload.len(),
                },
                part,
            )
        };
        payload.chunks(size).enumerate().map(fragment).collect()
    }

    /// The header and the place of a fragment. `None` if it has IPv6 extension headers
    /// other than that of the fragment.
    pub(super) fn of_fragment(
        packet: &wire::packet::Packet,
        bytes: &[u8],
    ) -> Option<(Self, Place)> {
        let word = |at: usize| usize::from(u16::from_be_bytes([bytes[at], bytes[at + 1]]));
        let (identification, place) = if packet.source.is_ipv4() {
            (
                word(4),
                Place {
                    offset: (word(6) & 0x1fff) * 8,
                    is_last: word(6) & 0x2000 == 0,
                },
            )
        } else if bytes[6] == IPV6_FRAGMENT && packet.payload_offset == HEADER_LENGTH_MAX {
            (
                (word(44) << 16) | word(46),
                Place {
                    offset: word(42) & !7,
                    is_last: word(42) & 1 == 0,
                },
            )
        } else {
            return None;
        };

        let header = Self {
            source: packet.source,
            destination: packet.destination,
            protocol: packet.protocol,
            identification: identification as u32,
        };
        Some((header, place))
    }
}

fn as_ipv6(ip: IpAddr) -> Ipv6Addr {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    }
}
