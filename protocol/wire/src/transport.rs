//! Finds the TCP (RFC 9293) or UDP (RFC 768) header in a packet, and computes its checksum.
//!
//! Nodes may omit the checksum between them, because the authentication tag of the datagram
//! protects more than the checksum does. The checksum field is then undefined, and the receiver
//! completes the checksum or lets its kernel do it.

use crate::checksum::Sum;
use crate::offload::{PartialChecksum, SegmentKind};
use crate::packet::{Packet, protocol};

/// Length of a TCP header without options in bytes.
pub(crate) const TCP_LENGTH: usize = 20;
/// Length of a UDP header in bytes.
const UDP_LENGTH: usize = 8;

/// Bits in byte 13 of a TCP header.
pub mod tcp_flag {
    /// Ends the sender's direction of a connection.
    pub const FIN: u8 = 0x01;
    /// Opens a connection.
    pub const SYN: u8 = 0x02;
    /// Aborts a connection.
    pub const RST: u8 = 0x04;
    /// The segment acknowledges an earlier one.
    pub const ACK: u8 = 0x10;
}

/// The transport protocols whose checksums this crate can compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransportKind {
    Tcp,
    Udp,
}

/// The position of a complete TCP or UDP header in a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transport {
    /// The transport protocol.
    pub kind: TransportKind,
    /// Offset of the transport header in the packet.
    pub start: usize,
    /// Offset of the payload: the length of all headers.
    pub headers: usize,
}

impl Transport {
    /// Finds the header in a packet that was parsed from `bytes`. Returns `None` for a fragment,
    /// for other protocols, and if the header is truncated or states an impossible length.
    #[must_use]
    pub fn of(packet: &Packet, bytes: &[u8]) -> Option<Self> {
        if packet.is_fragment {
            return None;
        }

        let header = bytes.get(packet.payload_offset..packet.length)?;
        let (kind, length) = match packet.protocol {
            protocol::TCP => (TransportKind::Tcp, usize::from(*header.get(12)? >> 4) * 4),
            protocol::UDP => {
                let stated = u16::from_be_bytes([*header.get(4)?, *header.get(5)?]);
                let is_whole = usize::from(stated) == header.len();
                (TransportKind::Udp, if is_whole { UDP_LENGTH } else { 0 })
            }
            _ => return None,
        };

        let least = match kind {
            TransportKind::Tcp => TCP_LENGTH,
            TransportKind::Udp => UDP_LENGTH,
        };
        let fits = (least..=header.len()).contains(&length);
        fits.then_some(Self {
            kind,
            start: packet.payload_offset,
            headers: packet.payload_offset + length,
        })
    }

    /// Offset of the checksum in the transport header.
    #[must_use]
    pub fn checksum_offset(&self) -> usize {
        match self.kind {
            TransportKind::Tcp => 16,
            TransportKind::Udp => 6,
        }
    }

    /// Where the kernel must put the checksum. Headers end within the first 64 KiB.
    #[must_use]
    pub fn partial_checksum(&self) -> PartialChecksum {
        PartialChecksum {
            start: self.start as u16,
            offset: self.checksum_offset() as u16,
        }
    }

    /// How a superpacket with this header is segmented.
    #[must_use]
    pub fn segment_kind(&self, packet: &Packet) -> SegmentKind {
        match (self.kind, packet.source.is_ipv4()) {
            (TransportKind::Tcp, true) => SegmentKind::Tcp4,
            (TransportKind::Tcp, false) => SegmentKind::Tcp6,
            (TransportKind::Udp, _) => SegmentKind::Udp,
        }
    }

    /// The sum of the pseudo-header of a packet with this header.
    #[must_use]
    pub fn pseudo_header(&self, packet: &Packet) -> Sum {
        let length = packet.length - self.start;
        Sum::of_pseudo_header(packet.source, packet.destination, packet.protocol, length)
    }

    /// Computes the checksum of the packet at the start of `bytes` and writes it.
    pub fn complete(&self, packet: &Packet, bytes: &mut [u8]) {
        let at = self.start + self.checksum_offset();
        bytes[at..at + 2].copy_from_slice(&[0, 0]);
        let sum = self
            .pseudo_header(packet)
            .with(&bytes[self.start..packet.length])
            .checksum();
        // In UDP, zero means that there is no checksum. Its complement is equivalent.
        let sum = if self.kind == TransportKind::Udp && sum == [0, 0] {
            [0xff, 0xff]
        } else {
            sum
        };
        bytes[at..at + 2].copy_from_slice(&sum);
    }

    /// Whether the packet at the start of `bytes` has a checksum and the checksum is correct.
    #[must_use]
    pub fn verifies(&self, packet: &Packet, bytes: &[u8]) -> bool {
        let at = self.start + self.checksum_offset();
        let is_there = self.kind == TransportKind::Tcp || bytes[at..at + 2] != [0, 0];
        is_there
            && self
                .pseudo_header(packet)
                .with(&bytes[self.start..packet.length])
                .checksum()
                == [0, 0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A UDP packet from 10.0.0.1 to 10.0.0.2 without a checksum.
    fn udp(payload: &[u8]) -> Vec<u8> {
        let length = 28 + payload.len() as u8;
        let head = [
            0x45, 0, 0, length, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2,
        ];
        [&head[..], &[0, 7, 0, 9, 0, length - 20, 0, 0], payload].concat()
    }

    fn tcp(payload: &[u8], words: u8) -> Vec<u8> {
        let length = 40 + payload.len() as u8;
        let head = [
            0x45, 0, 0, length, 0, 0, 0, 0, 64, 6, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2,
        ];
        let tcp = [
            0,
            7,
            0,
            9,
            0,
            0,
            0,
            1,
            0,
            0,
            0,
            2,
            words << 4,
            0x10,
            1,
            0,
            0,
            0,
            0,
            0,
        ];
        [&head[..], &tcp, payload].concat()
    }

    fn parsed(bytes: &[u8]) -> (Packet, Option<Transport>) {
        let packet = Packet::parse(bytes).unwrap();
        (packet, Transport::of(&packet, bytes))
    }

    #[test]
    fn a_checksum_that_was_completed_verifies_and_a_changed_byte_does_not() {
        for mut bytes in [udp(b"hello"), tcp(b"hell", 5), tcp(b"", 5), udp(b"")] {
            let (packet, transport) = parsed(&bytes);
            let transport = transport.unwrap();
            assert!(!transport.verifies(&packet, &bytes));
            transport.complete(&packet, &mut bytes);
            assert!(transport.verifies(&packet, &bytes), "{bytes:?}");
            for at in 20..bytes.len() {
                let mut other = bytes.clone();
                other[at] ^= 0x10;
                assert!(!transport.verifies(&packet, &other), "{at}");
            }
        }
    }

    #[test]
    fn a_udp_checksum_is_never_zero() {
        // The payload is chosen so that all words add up to 0xffff and the checksum would be zero.
        let mut bytes = udp(&[0, 0]);
        let (packet, transport) = parsed(&bytes);
        let transport = transport.unwrap();
        let rest = transport
            .pseudo_header(&packet)
            .with(&bytes[20..])
            .checksum();
        bytes[28..30].copy_from_slice(&rest);
        transport.complete(&packet, &mut bytes);
        assert_eq!(bytes[26..28], [0xff, 0xff]);
        assert!(transport.verifies(&packet, &bytes));
    }

    #[test]
    fn rejects_truncated_and_inconsistent_headers() {
        assert_eq!(
            parsed(&udp(b"x")).1.map(|t| (t.start, t.headers)),
            Some((20, 28))
        );
        assert_eq!(
            parsed(&tcp(&[0; 12], 8)).1.map(|t| (t.start, t.headers)),
            Some((20, 52))
        );
        assert_eq!(
            parsed(&tcp(b"", 6)).1,
            None,
            "a header longer than the packet must be rejected"
        );
        assert_eq!(
            parsed(&tcp(b"", 4)).1,
            None,
            "a header below the minimum length must be rejected"
        );
        let mut lies = udp(b"x");
        lies[25] += 1;
        assert_eq!(parsed(&lies).1, None);
        let mut fragment = tcp(b"x", 5);
        fragment[6] = 0x20;
        assert_eq!(parsed(&fragment).1, None);
        let mut other = tcp(b"x", 5);
        other[9] = 50;
        assert_eq!(parsed(&other).1, None);
    }
}
