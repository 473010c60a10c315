//! Packets that exceed the path MTU.

use super::*;
use nat::Mtu;
use wire::datagram::{Fragment, LABEL_LENGTH, WHOLE_LENGTH_MIN};
use wire::packet::Packet;
use wire::transport::Transport;

const MEASURED: Mtu = Mtu {
    length: 1300,
    is_measured: true,
    is_narrow: false,
};
const ASSUMED: Mtu = Mtu {
    length: 1300,
    is_measured: false,
    is_narrow: false,
};
const NARROW: Mtu = Mtu {
    length: 1280,
    is_measured: true,
    is_narrow: true,
};

/// Two machines whose path has this MTU in both directions.
struct Path {
    pair: Pair,
    mtu: Mtu,
}

impl Path {
    fn new(mtu: Mtu) -> Self {
        Self {
            pair: Pair::new(),
            mtu,
        }
    }

    fn tables(&self, at: usize) -> Tables {
        let mut tables = (*self.pair.tables(at)).clone();
        for row in tables.peers.iter_mut().flatten() {
            row.mtu = self.mtu;
            row.way
                .iter_mut()
                .for_each(|way| way.to.in_fragments = self.mtu.is_narrow);
        }
        tables
    }

    /// Sends a packet. Returns the result, and the packets that arrive at the other end, each with
    /// `is_checksum_offloaded`.
    fn cross(&self, offload: Offload, packet: &[u8]) -> (Outbound, Vec<(Vec<u8>, bool)>) {
        let mut batches = SegmentBatches::new();
        let mut out = vec![];
        let mut send = |segment_batch: &SegmentBatch| {
            assert_eq!(segment_batch.in_fragments(), self.mtu.is_narrow);
            for datagram in segment_batch.datagrams() {
                let mut bytes = datagram.to_vec();
                let from = self.pair.lab.remote(0);
                assert!(
                    !self.mtu.is_narrow || bytes.len() <= 1232 - LABEL_LENGTH,
                    "{}",
                    bytes.len()
                );
                let (opened, bytes) = match inbound(&self.tables(1), &mut bytes, from) {
                    Inbound::Packet(opened, None) => (opened, bytes),
                    Inbound::Fragment(Some(joined), None) => joined,
                    Inbound::Fragment(None, None) => continue,
                    other @ (Inbound::Packet(..)
                    | Inbound::Fragment(..)
                    | Inbound::Slow(..)
                    | Inbound::Forward(..)
                    | Inbound::Answer(_)
                    | Inbound::Shaped(..)
                    | Inbound::WireGuard
                    | Inbound::Drop(_)) => panic!("{other:?}"),
                };
                out.push((bytes[opened.range].to_vec(), opened.is_checksum_offloaded));
            }
        };
        let outcome = outbound(
            &self.tables(0),
            Port::Host,
            offload,
            &mut packet.to_vec(),
            &mut batches,
            &mut send,
        );
        batches.flush(&mut send);
        (outcome, out)
    }

    /// The same, but asserts that all packets fit the path.
    fn fits(&self, offload: Offload, packet: &[u8]) -> Vec<(Vec<u8>, bool)> {
        let (outcome, out) = self.cross(offload, packet);
        assert_eq!(outcome, Outbound::Sealed);
        let longest = out.iter().map(|(packet, _)| packet.len()).max().unwrap();
        assert!(
            longest <= self.mtu.whole().into() && longest + 8 > self.mtu.whole().into(),
            "{longest}"
        );
        out
    }
}

/// A TCP SYN with an MSS option.
pub(super) fn syn(source: IpAddr, destination: IpAddr, size: u16) -> Vec<u8> {
    let [high, low] = size.to_be_bytes();
    let mut bytes = tcp(source, destination, &[2, 4, high, low]);
    let at = if source.is_ipv4() { 20 } else { 40 };
    (bytes[at + 12], bytes[at + 13]) = (0x60, 0x02);
    summed(bytes)
}

pub(super) fn size_of(syn: &[u8]) -> u16 {
    u16::from_be_bytes(*syn.last_chunk().unwrap())
}

/// Turns a packet into one without a checksum, as the kernel delivers it: the field contains the
/// sum of the pseudo-header.
pub(super) fn partial(packet: &[u8]) -> Vec<u8> {
    let mut bytes = packet.to_vec();
    let parsed = Packet::parse(&bytes).unwrap();
    let transport = Transport::of(&parsed, &bytes).unwrap();
    let at = transport.start + transport.checksum_offset();
    bytes[at..at + 2].copy_from_slice(&transport.pseudo_header(&parsed).folded());
    bytes
}

/// The byte stream that TCP segments contain, in the order of their sequence numbers.
fn stream(segments: &[(Vec<u8>, bool)]) -> Vec<u8> {
    let mut stream = vec![];
    for (segment, _) in segments {
        let headers = if segment[0] >> 4 == 4 { 40 } else { 60 };
        let sequence = u32::from_be_bytes(segment[headers - 16..headers - 12].try_into().unwrap());
        assert_eq!(sequence as usize, 7 + stream.len());
        stream.extend(&segment[headers..]);
    }
    stream
}

#[test]
fn a_packet_above_the_measured_mtu_is_rejected_with_that_mtu() {
    let path = Path::new(MEASURED);
    for family in [0, 1] {
        let a = path.pair.a[family];
        let b = path.pair.b[family];
        let header = if family == 0 { 20 } else { 40 };
        let mut forbids = packet(a, b, &vec![7; 1300 - header]);
        if family == 0 {
            forbids[6] = 0x40;
        }
        assert_eq!(
            path.cross(Offload::NONE, &forbids).0,
            Outbound::Sealed,
            "a packet as long as the MTU must be sent"
        );
        let longer = [&forbids[..], &[0]].concat();
        let mut longer = longer;
        let at = if family == 0 { 2 } else { 4 };
        let length = (u16::from_be_bytes([longer[at], longer[at + 1]]) + 1).to_be_bytes();
        longer[at..at + 2].copy_from_slice(&length);
        assert_eq!(
            path.cross(Offload::NONE, &longer),
            (Outbound::TooBig(1300), vec![])
        );
        let assumed = Path::new(ASSUMED);
        let whole = assumed.cross(Offload::NONE, &longer);
        assert_eq!(
            whole,
            (Outbound::Sealed, vec![(longer, false)]),
            "an unmeasured path must not reject the packet"
        );
    }
}

#[test]
fn a_tcp_superpacket_is_segmented_to_the_path_mtu() {
    for mtu in [MEASURED, ASSUMED, NARROW] {
        let path = Path::new(mtu);
        for family in [0, 1] {
            let payload: Vec<u8> = (0..20_000).map(|n| (n % 249) as u8).collect();
            let whole = tcp(path.pair.a[family], path.pair.b[family], &payload);
            for size in [1380, 8900, 65_000] {
                let out = path.fits(left_out(&whole, Some(size)), &whole);
                assert!(
                    out.iter()
                        .all(|(_, is_checksum_offloaded)| *is_checksum_offloaded)
                );
                assert_eq!(stream(&out), payload);
            }
            let (_, shorter) = path.cross(left_out(&whole, Some(500)), &whole);
            assert_eq!(shorter.len(), 40, "segments that fit must keep their size");
        }
    }
}

#[test]
fn a_long_tcp_segment_is_split_and_its_source_learns_a_measured_mtu() {
    let assumed = Path::new(ASSUMED);
    let measured = Path::new(MEASURED);
    for family in [0, 1] {
        let payload: Vec<u8> = (0..8900).map(|n| (n % 249) as u8).collect();
        let mut whole = tcp(assumed.pair.a[family], assumed.pair.b[family], &payload);
        if family == 0 {
            whole[6] = 0x40;
            sum_ipv4(&mut whole[..20]);
        }
        let out = assumed.fits(Offload::NONE, &whole);
        assert_eq!(stream(&out), payload);
        assert_eq!(
            stream(&assumed.fits(left_out(&whole, None), &partial(&whole))),
            payload
        );
        assert_eq!(
            measured.cross(Offload::NONE, &whole),
            (Outbound::Split(1300), out)
        );
        // Segments with a wrong checksum, SYN, RST or URG must not be split.
        let at = whole.len() - 8900 - 20;
        for (position, value) in [
            (at + 16, whole[at + 16] ^ 1),
            (at + 13, 0x02),
            (at + 13, 0x14),
            (at + 13, 0x30),
        ] {
            let mut other = whole.clone();
            other[position] = value;
            let other = if position == at + 13 {
                summed(other)
            } else {
                other
            };
            assert_eq!(assumed.cross(Offload::NONE, &other).1.len(), 1, "{value:x}");
            assert_eq!(
                measured.cross(Offload::NONE, &other),
                (Outbound::TooBig(1300), vec![])
            );
        }
    }
}

#[test]
fn udp_superpackets_keep_their_segment_size() {
    for (mtu, expected) in [
        (MEASURED, (Outbound::TooBig(1300), 0)),
        (ASSUMED, (Outbound::Sealed, 2)),
    ] {
        let path = Path::new(mtu);
        let payload = [&[0, 9, 0, 80, 0x0f, 0xa8, 0, 0][..], &[5; 4000]].concat();
        let mut whole = packet(path.pair.a[0], path.pair.b[0], &payload);
        whole[9] = 17;
        let segments = |size| {
            Some(Segments {
                kind: SegmentKind::Udp,
                size,
                headers: 28,
            })
        };
        let checksum = Some(PartialChecksum {
            start: 20,
            offset: 6,
        });
        let outcome = path.cross(
            Offload {
                checksum,
                segments: segments(2000),
            },
            &whole,
        );
        assert_eq!((outcome.0, outcome.1.len()), expected);
        let outcome = path.cross(
            Offload {
                checksum,
                segments: segments(1000),
            },
            &whole,
        );
        assert_eq!((outcome.0, outcome.1.len()), (Outbound::Sealed, 4));
    }
}

#[test]
fn fragmentable_ipv4_is_checksummed_and_fragmented() {
    for mtu in [MEASURED, NARROW] {
        let path = Path::new(mtu);
        let payload: Vec<u8> = (0..5000).map(|n| (n % 249) as u8).collect();
        let whole = tcp(path.pair.a[0], path.pair.b[0], &payload);
        for (offload, packet) in [
            (Offload::NONE, whole.clone()),
            (left_out(&whole, None), partial(&whole)),
        ] {
            let out = path.fits(offload, &packet);
            assert_eq!(out.len(), if mtu.is_narrow { 5 } else { 4 });
            let mut joined = whole[..20].to_vec();
            for (fragment, is_checksum_offloaded) in out {
                assert!(!is_checksum_offloaded);
                let offset =
                    usize::from(u16::from_be_bytes([fragment[6], fragment[7]]) & 0x1fff) * 8;
                assert_eq!(offset + 20, joined.len());
                joined.extend(&fragment[20..]);
            }
            assert_eq!(
                joined, whole,
                "the reassembled packet must have a valid TCP checksum"
            );
        }
    }
}

#[test]
fn long_packets_cross_a_narrow_path_in_halves() {
    for narrow in [
        NARROW,
        Mtu {
            is_measured: false,
            ..NARROW
        },
    ] {
        let path = Path::new(narrow);
        for family in [0, 1] {
            let payload: Vec<u8> = (0..1280).map(|n| (n % 249) as u8).collect();
            for length in [1100, 1144, 1145, 1180, 1201, 1219, 1220] {
                let whole = tcp(path.pair.a[family], path.pair.b[family], &payload[..length]);
                if whole.len() > 1280 {
                    continue;
                }
                let wholes = [
                    (Offload::NONE, whole.clone()),
                    (left_out(&whole, None), partial(&whole)),
                ];
                for (number, (offload, packet)) in wholes.into_iter().enumerate() {
                    let (outcome, out) = path.cross(offload, &packet);
                    // A half cannot leave out its checksum.
                    let is_checksum_offloaded = number == 1 && packet.len() <= WHOLE_LENGTH_MIN;
                    let expected = if is_checksum_offloaded {
                        packet
                    } else {
                        whole.clone()
                    };
                    assert_eq!(
                        (outcome, out),
                        (Outbound::Sealed, vec![(expected, is_checksum_offloaded)]),
                        "{length}"
                    );
                }
            }
        }
    }
}

#[test]
fn each_udp_segment_crosses_a_narrow_path_in_halves() {
    let path = Path::new(NARROW);
    let payload = [&[0, 9, 0, 80, 0x0e, 0x7c, 0, 0][..], &[5; 3700]].concat();
    let mut whole = packet(path.pair.a[0], path.pair.b[0], &payload);
    whole[9] = 17;
    let segments = Some(Segments {
        kind: SegmentKind::Udp,
        size: 1252,
        headers: 28,
    });
    let checksum = Some(PartialChecksum {
        start: 20,
        offset: 6,
    });
    let (outcome, out) = path.cross(Offload { checksum, segments }, &whole);
    assert_eq!(outcome, Outbound::Sealed);
    let lengths: Vec<_> = out
        .iter()
        .map(|(packet, is_checksum_offloaded)| (packet.len(), *is_checksum_offloaded))
        .collect();
    assert_eq!(
        lengths,
        [(1280, false), (1280, false), (3700 - 2 * 1252 + 28, false)]
    );
    for (packet, _) in out {
        assert_eq!(summed(packet.clone()), packet);
    }
}

#[test]
fn oversized_and_spoofed_halves_are_dropped() {
    let path = Path::new(NARROW);
    let from = path.pair.lab.remote(0);
    let whole = packet(path.pair.a[0], path.pair.b[0], &[7; 2000]);
    let mut long = path.pair.sealed(
        PlaintextKind::Fragment(Fragment::First),
        &whole[..=WHOLE_LENGTH_MIN],
    );
    let outcome = inbound(&path.tables(1), &mut long, from);
    assert_eq!(outcome, Inbound::Drop(DropReason::MalformedPacket));
    // A packet from two halves is checked like any other.
    let spoofed = packet(path.pair.b[0], path.pair.b[0], &[7; 100]);
    let (first, second) = spoofed.split_at(60);
    let mut first = path
        .pair
        .sealed(PlaintextKind::Fragment(Fragment::First), first);
    assert_eq!(
        inbound(&path.tables(1), &mut first, from),
        Inbound::Fragment(None, None)
    );
    let mut second = path
        .pair
        .sealed(PlaintextKind::Fragment(Fragment::Second), second);
    assert_eq!(
        inbound(&path.tables(1), &mut second, from),
        Inbound::Drop(DropReason::SourceCheck)
    );
}

#[test]
fn the_mss_is_clamped_by_sender_and_receiver() {
    let path = Path::new(MEASURED);
    for (family, most) in [(0, 1260), (1, 1240)] {
        for (said, expected) in [(8900, most), (most, most), (600, 600)] {
            let whole = syn(path.pair.a[family], path.pair.b[family], said);
            let (outcome, out) = path.cross(Offload::NONE, &whole);
            assert_eq!(outcome, Outbound::Sealed);
            assert_eq!((size_of(&out[0].0), out[0].1), (expected, false));
            assert_eq!(
                summed(out[0].0.clone()),
                out[0].0,
                "clamping must update the checksum"
            );
            let (_, out) = path.cross(left_out(&whole, None), &partial(&whole));
            assert_eq!((size_of(&out[0].0), out[0].1), (expected, true));
            // The receiver lowers the MSS if the sender did not.
            for kind in [PlaintextKind::Data, PlaintextKind::ChecksumOffloaded] {
                let mut bytes = path.pair.sealed(kind, &whole);
                let from = path.pair.lab.remote(0);
                let Inbound::Packet(opened, _) = inbound(&path.tables(1), &mut bytes, from) else {
                    panic!()
                };
                let packet = bytes[opened.range].to_vec();
                assert_eq!(size_of(&packet), expected);
                assert!(
                    kind == PlaintextKind::ChecksumOffloaded || summed(packet.clone()) == packet
                );
            }
        }
        let whole = syn(path.pair.a[family], path.pair.b[family], 8900);
        let assumed = Path::new(ASSUMED).cross(Offload::NONE, &whole);
        assert_eq!(
            size_of(&assumed.1[0].0),
            8900,
            "an unmeasured path must not clamp the MSS"
        );
    }
}
