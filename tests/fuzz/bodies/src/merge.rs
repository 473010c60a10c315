//! Fuzzes the joining of packets. The joined packets are split again as the kernel would do it. The
//! result must be the original packets, byte for byte, in the order of each flow.
//!
//! An input is a batch of packets. In front of each packet are a byte with the flags below and the
//! length of the packet. The flags let the test compute checksums, which a fuzzer cannot guess.

use crate::plain::{
    cut, is_header_right, is_transport_right, parsed, put, sum_header, sum_transport, word,
};
use fastpath::{Coalescer, Joins, Opened, RUN_MAX};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use wire::transport::{Transport, TransportKind};

/// The sender left out the transport checksum.
pub(crate) const CHECKSUM_OFFLOADED: u8 = 1;
/// The test computes the checksum of the IPv4 header.
pub(crate) const HEADER: u8 = 2;
/// The test computes the transport checksum.
pub(crate) const TRANSPORT: u8 = 4;
/// The packet is the successor of the previous one. The data are changes to it: pairs of an offset
/// and a byte to XOR there.
pub(crate) const NEXT: u8 = 8;

/// More than several runs of the maximum length.
const PACKETS_MAX: usize = 3 * RUN_MAX;

/// A packet as it was decrypted.
#[derive(Debug, Clone)]
struct Given {
    bytes: Vec<u8>,
    is_checksum_offloaded: bool,
}

/// A packet as it was split from the written data.
struct Taken {
    bytes: Vec<u8>,
    /// The IPv4 identification of the first packet in its run, if the packet was joined with
    /// others.
    joined: Option<u16>,
}

/// The addresses, protocol and ports of a flow. The packets of one flow stay in order.
type Flow = (IpAddr, IpAddr, u8, Option<[u8; 4]>);

/// Returns true if packets were joined.
pub(crate) fn merge(bytes: &[u8]) -> bool {
    let segment_batch = segment_batch(bytes);
    let joined =
        [Joins::Nothing, Joins::Tcp, Joins::TcpAndUdp].map(|joins| check(&segment_batch, joins));
    assert!(!joined[0], "packets must not be coalesced without offloads");
    joined[2]
}

/// Reads the packets of an input. It skips invalid packets, as a node would drop them.
fn segment_batch(mut bytes: &[u8]) -> Vec<Given> {
    let mut all: Vec<Given> = Vec::new();
    while let [flags, low, high, rest @ ..] = bytes {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (own, rest) = rest.split_at(length);
        bytes = rest;
        let mut packet = match all.last().filter(|_| flags & NEXT != 0) {
            None => own.to_vec(),
            Some(last) => changed(next(&last.bytes), own),
        };
        let Some((parsed_packet, transport)) = parsed(&packet) else {
            continue;
        };
        packet.truncate(parsed_packet.length);
        if flags & HEADER != 0 {
            sum_header(&mut packet);
        }
        if let Some(transport) = transport.filter(|_| flags & TRANSPORT != 0) {
            sum_transport(&mut packet, &transport);
        }
        // Only packets with a known transport can leave out their checksum. A node drops others
        // that claim to.
        let is_checksum_offloaded = flags & CHECKSUM_OFFLOADED != 0 && transport.is_some();
        all.push(Given {
            bytes: packet,
            is_checksum_offloaded,
        });
        if all.len() == PACKETS_MAX {
            break;
        }
    }
    all
}

/// The next packet that the sender would send, with the same payload.
fn next(last: &[u8]) -> Vec<u8> {
    let mut next = last.to_vec();
    let Some((_, Some(transport))) = parsed(last) else {
        return next;
    };
    if next[0] >> 4 == 4 {
        put(&mut next, 4, word(last, 4).wrapping_add(1));
    }
    if transport.kind == TransportKind::Tcp {
        let at = transport.start + 4;
        let sequence = u32::from_be_bytes([0, 1, 2, 3].map(|offset| last[at + offset]));
        let behind =
            u32::try_from(last.len() - transport.headers).expect("a packet's length fits in a u16");
        next[at..at + 4].copy_from_slice(&sequence.wrapping_add(behind).to_be_bytes());
    }
    next
}

fn changed(mut packet: Vec<u8>, changes: &[u8]) -> Vec<u8> {
    for &[at, bits] in changes.as_chunks().0 {
        let at = usize::from(at) % packet.len();
        packet[at] ^= bits;
    }
    packet
}

/// Joins the packets, splits them again and compares. Returns true if packets were joined.
fn check(segment_batch: &[Given], joins: Joins) -> bool {
    let mut given: BTreeMap<Flow, Vec<&Given>> = BTreeMap::new();
    for packet in segment_batch {
        given.entry(flow(&packet.bytes)).or_default().push(packet);
    }
    let mut taken: BTreeMap<Flow, Vec<Taken>> = BTreeMap::new();
    for packet in coalesce_and_segment(segment_batch, joins) {
        taken.entry(flow(&packet.bytes)).or_default().push(packet);
    }
    assert!(
        given.keys().eq(taken.keys()),
        "input and output must have the same flows"
    );
    let mut has_joined = false;
    for (given, taken) in given.values().zip(taken.values()) {
        assert_eq!(
            given.len(),
            taken.len(),
            "no packet may be lost or duplicated"
        );
        for (given, taken) in given.iter().zip(taken) {
            compare(given, taken);
            has_joined |= taken.joined.is_some();
        }
    }
    has_joined
}

fn flow(bytes: &[u8]) -> Flow {
    let (packet, transport) = parsed(bytes).expect("the input contains only valid packets");
    let ports = transport.map(|transport| [0, 1, 2, 3].map(|at| bytes[transport.start + at]));
    (packet.source, packet.destination, packet.protocol, ports)
}

/// Joins the packets of a batch and splits the written data again. The result is in the order of
/// writing.
fn coalesce_and_segment(segment_batch: &[Given], joins: Joins) -> Vec<Taken> {
    let mut bytes = Vec::new();
    let mut all = Vec::new();
    for given in segment_batch {
        // In a batch, there are tags and headers between two packets.
        bytes.extend([0xee; 16]);
        let range = bytes.len()..bytes.len() + given.bytes.len();
        bytes.extend(&given.bytes);
        let (packet, transport) =
            parsed(&given.bytes).expect("the input contains only valid packets");
        all.push(Opened {
            range,
            packet,
            transport,
            is_checksum_offloaded: given.is_checksum_offloaded,
            port: node::Port::Host,
            link: 0,
        });
    }
    let mut coalescer = Coalescer::with_room_for(0, joins);
    all.iter().for_each(|opened| coalescer.push(opened, &bytes));
    coalescer.finish(&mut bytes);
    let mut taken = Vec::new();
    for written in coalescer.written() {
        let parts: Vec<Range<usize>> = written.parts().collect();
        assert!(parts.len() == written.count() && parts.len() <= RUN_MAX);
        let whole: Vec<u8> = parts
            .into_iter()
            .flat_map(|range| bytes[range].to_vec())
            .collect();
        let packets = cut(written.offload(), &whole);
        assert_eq!(packets.len(), written.count());
        let first = if whole[0] >> 4 == 4 {
            word(&whole, 4)
        } else {
            0
        };
        let joined = (written.count() > 1).then_some(first);
        taken.extend(packets.into_iter().map(|bytes| Taken { bytes, joined }));
    }
    taken
}

fn compare(given: &Given, taken: &Taken) {
    let (_, transport) = parsed(&given.bytes).expect("the input contains only valid packets");
    let mut expected = given.bytes.clone();
    let mut actual = taken.bytes.clone();
    match (transport, taken.joined) {
        (Some(transport), Some(first)) => {
            assert!(
                is_header_right(&expected),
                "coalescing must not hide an invalid header"
            );
            let is_right = given.is_checksum_offloaded || is_transport_right(&expected, &transport);
            assert!(is_right, "coalescing must not hide an invalid checksum");
            same_identification(&expected, &mut actual, first);
            canonical(&mut expected, &transport);
            canonical(&mut actual, &transport);
        }
        (Some(transport), None) if given.is_checksum_offloaded => {
            sum_transport(&mut expected, &transport)
        }
        (_, None) => {}
        (None, Some(_)) => panic!("only TCP and UDP may be coalesced"),
    }
    assert!(
        actual == expected,
        "{actual:02x?} must equal {expected:02x?}"
    );
}

/// If fragmentation is forbidden, the identification has no meaning (RFC 6864). So packets that all
/// have the first one's identification are equal to packets with increasing ones.
fn same_identification(expected: &[u8], actual: &mut [u8], first: u16) {
    const DONT_FRAGMENT: u8 = 0x40;
    if expected[0] >> 4 == 4 && expected[6] & DONT_FRAGMENT != 0 && word(expected, 4) == first {
        put(actual, 4, first);
    }
}

/// Computes the checksums again. In one's complement, 0 and 0xffff are equal, so a correct checksum
/// can have two forms.
fn canonical(bytes: &mut [u8], transport: &Transport) {
    sum_header(bytes);
    sum_transport(bytes, transport);
}
