//! Header fields that segmentation and coalescing rewrite, and the TCP flags that matter to both
//! (RFC 9293, RFC 3168).

use wire::checksum::Sum;
use wire::packet::{IPV6_HEADER_LENGTH, Packet};
use wire::transport::{Transport, TransportKind};

pub(super) const FIN: u8 = 0x01;
pub(super) const SYN: u8 = 0x02;
pub(super) const RST: u8 = 0x04;
pub(super) const PSH: u8 = 0x08;
pub(super) const URG: u8 = 0x20;
pub(super) const CWR: u8 = 0x80;

/// Writes the length of a packet into its headers, and updates the IPv4 checksum.
pub(super) fn set_length(
    headers: &mut [u8],
    packet: &Packet,
    transport: &Transport,
    length: usize,
) {
    let (ip, behind) = headers.split_at_mut(transport.start);
    if packet.source.is_ipv4() {
        put(ip, 2, length);
        sum_ipv4(ip);
    } else {
        put(ip, 4, length - IPV6_HEADER_LENGTH);
    }
    if transport.kind == TransportKind::Udp {
        put(behind, 4, length - transport.start);
    }
}

/// Computes the checksum of an IPv4 header.
pub fn sum_ipv4(ip: &mut [u8]) {
    put(ip, 10, 0);
    let sum = Sum::default().with(ip).checksum();
    ip[10..12].copy_from_slice(&sum);
}

/// Writes a big-endian 16-bit number. Packet lengths always fit.
pub(super) fn put(bytes: &mut [u8], at: usize, number: usize) {
    bytes[at..at + 2].copy_from_slice(&(number as u16).to_be_bytes());
}
