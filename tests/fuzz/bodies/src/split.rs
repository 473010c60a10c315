//! Fuzzes the splitting of a superpacket. The parts are valid packets, and together they contain
//! the original payload.

use crate::plain::{CWR, FIN, PSH, is_header_right, parsed, word};
use fastpath::Segmenter;
use wire::offload::{OFFLOAD_LENGTH, Offload};
use wire::transport::{Transport, TransportKind};

/// Takes input as a TUN device delivers it: the offload header and a packet. Returns true if the
/// packet is a superpacket that gets split.
pub(crate) fn split(bytes: &[u8]) -> bool {
    let Some((header, bytes)) = bytes.split_first_chunk::<OFFLOAD_LENGTH>() else {
        return false;
    };
    let Ok(offload) = Offload::parse(header) else {
        return false;
    };
    let Some((packet, transport)) = parsed(bytes) else {
        return false;
    };
    let Some(split) = Segmenter::of(offload, packet, bytes) else {
        return false;
    };
    let transport = transport.expect("only TCP and UDP are segmented");
    let segments = offload
        .segments
        .expect("only packets with segmentation offload are segmented");
    assert_eq!(segments.kind, transport.segment_kind(&packet));
    let mut payload: Vec<u8> = Vec::new();
    for number in 0..split.count() {
        let mut part = vec![0xee; split.length(number)];
        split.write(number, bytes, &mut part);
        let is_last = number + 1 == split.count();
        check_headers(bytes, &part, &transport, number, payload.len(), is_last);
        let own = &part[transport.headers..];
        assert!(if is_last {
            own.len() <= usize::from(segments.size)
        } else {
            own.len() == usize::from(segments.size)
        });
        assert!(!own.is_empty(), "no segment may be empty");
        payload.extend(own);
    }
    assert!(
        payload == bytes[transport.headers..],
        "the segments must reassemble to the input"
    );
    true
}

/// Checks all headers of a part except the transport checksum, which is left out.
fn check_headers(
    whole: &[u8],
    part: &[u8],
    transport: &Transport,
    number: usize,
    behind: usize,
    is_last: bool,
) {
    let (packet, own) = parsed(part).expect("a segment is a valid packet");
    assert_eq!(
        (packet.length, own),
        (part.len(), Some(*transport)),
        "a segment must have the transport header of the superpacket"
    );
    assert!(is_header_right(part), "the header checksum must be valid");
    let mut expected = whole[..transport.headers].to_vec();
    let mut actual = part[..transport.headers].to_vec();
    let start = transport.start;
    if part[0] >> 4 == 4 {
        let identification = word(whole, 4).wrapping_add(
            u16::try_from(number).expect("the number of segments in 64 KiB fits in a u16"),
        );
        assert_eq!(word(part, 4), identification);
        blank(&mut expected, &mut actual, &[2, 4, 10]);
    } else {
        blank(&mut expected, &mut actual, &[4]);
    }
    match transport.kind {
        TransportKind::Udp => blank(&mut expected, &mut actual, &[start + 4, start + 6]),
        TransportKind::Tcp => {
            let sequence =
                |bytes: &[u8]| u32::from_be_bytes([4, 5, 6, 7].map(|at| bytes[start + at]));
            let behind = u32::try_from(behind).expect("a superpacket's length fits in a u16");
            assert_eq!(sequence(part), sequence(whole).wrapping_add(behind));
            let mut flags = whole[start + 13];
            flags &= if number == 0 { 0xff } else { !CWR };
            flags &= if is_last { 0xff } else { !(FIN | PSH) };
            assert_eq!(part[start + 13], flags);
            (expected[start + 13], actual[start + 13]) = (0, 0);
            blank(
                &mut expected,
                &mut actual,
                &[start + 4, start + 6, start + 16],
            );
        }
    }
    assert_eq!(
        actual, expected,
        "all other header fields must be unchanged"
    );
}

/// Sets 16-bit fields to zero in both headers, to exclude them from the comparison.
fn blank(one: &mut [u8], other: &mut [u8], fields: &[usize]) {
    for &at in fields {
        one[at..at + 2].fill(0);
        other[at..at + 2].fill(0);
    }
}
