//! TCP resets for connections that the access policy no longer allows.
//!
//! An established connection treats ICMP errors as temporary (RFC 5461), so only a reset ends it.

use crate::icmp::ip_header;
use crate::packet::Packet;
use crate::transport::{Transport, TransportKind, tcp_flag};

/// Length of a TCP header without options, in 32-bit words.
const HEADER_WORDS: u8 = 5;

/// The reset that answers the segment at the start of `offending` (RFC 9293 section 3.10.7.1).
/// `None` unless that is a TCP segment with an acknowledgement and without a reset.
#[must_use]
pub fn tcp_reset(offending: &[u8]) -> Option<Vec<u8>> {
    let packet = Packet::parse(offending).ok()?;
    let transport =
        Transport::of(&packet, offending).filter(|found| found.kind == TransportKind::Tcp)?;
    let header = &offending[transport.start..transport.headers];
    if header[13] & (tcp_flag::ACK | tcp_flag::RST) != tcp_flag::ACK {
        return None;
    }

    let source_port = &header[..2];
    let destination_port = &header[2..4];
    let acknowledged = &header[8..12];
    let control = [HEADER_WORDS << 4, tcp_flag::RST];
    // The ports are swapped, and the sequence number is the one that the sender has acknowledged.
    // Acknowledgement, window, checksum and urgent pointer are zero.
    let segment = [
        destination_port,
        source_port,
        acknowledged,
        &[0; 4],
        &control,
        &[0; 6],
    ]
    .concat();

    let mut bytes = ip_header(
        packet.destination,
        packet.source,
        packet.protocol,
        segment.len(),
    )?;
    bytes.extend(segment);

    // The checksum covers the IP addresses, so it is computed last.
    let reset = Packet::parse(&bytes).ok()?;
    Transport::of(&reset, &bytes)?.complete(&reset, &mut bytes);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_segments_of_established_connections_are_reset() {
        for ends in [["10.7.0.1", "10.7.0.2"], ["fd00::1", "fd00::2"]] {
            let [client, server] = ends.map(|address| address.parse().unwrap());
            let segment = |flags: u8| {
                let header = [
                    200, 1, 0, 22, 1, 2, 3, 4, 5, 6, 7, 8, 0x50, flags, 9, 9, 0, 0, 0, 0,
                ];
                [ip_header(client, server, 6, 20).unwrap(), header.to_vec()].concat()
            };
            let bytes = tcp_reset(&segment(tcp_flag::ACK)).unwrap();
            let reset = Packet::parse(&bytes).unwrap();
            assert_eq!((reset.source, reset.destination), (server, client));
            assert_eq!(
                bytes[reset.payload_offset..][..8],
                [0, 22, 200, 1, 5, 6, 7, 8]
            );
            assert!(
                Transport::of(&reset, &bytes)
                    .unwrap()
                    .verifies(&reset, &bytes)
            );
            assert_eq!(tcp_reset(&segment(tcp_flag::SYN)), None);
            assert_eq!(tcp_reset(&segment(tcp_flag::RST | tcp_flag::ACK)), None);
        }
    }
}
