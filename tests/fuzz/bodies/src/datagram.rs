//! Fuzzes datagrams. Parsing covers the whole datagram, and writing it again gives the same bytes
//! except for the MACs.

use wire::datagram::{
    Datagram, ENROLMENT_FIRST_LENGTH, HEADER_LENGTH, HandshakeMacs, INITIATION_LENGTH,
    LABEL_LENGTH, OVERHEAD, Report, SLOW_LENGTH_MAX, Sealed, ShapedHeader, write_address_record,
    write_cookie_reply, write_enrolment, write_initiation, write_label, write_response,
};
use wire::mac::{MAC_LENGTH, MacKeys};
use wire::{NetworkSecret, NoisePublicKey};

pub(crate) fn datagram(bytes: &[u8]) -> bool {
    let parsed = Datagram::parse(bytes);
    let is_data = is_data(parsed.as_ref());
    let Some(parsed) = parsed else { return false };
    let keys = |mark: u8| {
        MacKeys::of_receiver(
            &NetworkSecret::new(mark.into(), [1; 32]),
            &NoisePublicKey([2; 32]),
        )
    };
    match parsed {
        Datagram::Data(sealed) => check_sealed(bytes, sealed, sealed.data_header()),
        Datagram::ChecksumOffloaded(sealed) => {
            check_sealed(bytes, sealed, sealed.checksum_offloaded_header())
        }
        Datagram::Fragment(sealed, half) => {
            check_sealed(bytes, sealed, sealed.fragment_header(half))
        }
        Datagram::Vwire(header) => {
            let (written, frame) = bytes.split_at(HEADER_LENGTH);
            assert_eq!(header.encode(), written);
            let _any = wire::frame::too_big(frame, header.is_ethernet, 1280);
        }
        Datagram::Shaped(sealed) => check_shaped(bytes, sealed),
        Datagram::Control(sealed) => check_sealed(bytes, sealed, sealed.control_header()),
        Datagram::Initiation(initiation) => {
            assert_eq!(bytes.len(), INITIATION_LENGTH);
            let written = write_initiation(
                initiation.sender,
                initiation.noise,
                &keys(initiation.macs.mark),
                None,
            );
            check_macs(
                bytes,
                &written,
                &initiation.macs,
                &keys(initiation.macs.mark),
            );
        }
        Datagram::Response(response) => {
            let written = write_response(
                response.sender,
                response.receiver,
                response.noise,
                &keys(response.macs.mark),
            );
            check_macs(bytes, &written, &response.macs, &keys(response.macs.mark));
        }
        Datagram::CookieReply(reply) => assert_eq!(write_cookie_reply(&reply), bytes),
        Datagram::Labelled(labelled) => {
            let (header, inner) = bytes
                .split_first_chunk()
                .expect("a label is followed by a datagram");
            let mut written = [0; LABEL_LENGTH];
            write_label(&mut written, labelled.label);
            assert_eq!(header, &written);
            let inner = Datagram::parse(inner);
            assert!(
                !matches!(inner, Some(Datagram::Labelled(_) | Datagram::Enrolment(_))),
                "a label must not wrap another label or an enrolment"
            );
        }
        Datagram::Enrolment(message) => {
            let written = write_enrolment(
                message.stage,
                &message.invite,
                message.conversation,
                message.body,
                &[3; 32],
            );
            let (covered, mac) = bytes.split_at(bytes.len() - MAC_LENGTH);
            assert_eq!((message.covered, &message.mac[..]), (covered, mac));
            let length = HEADER_LENGTH + 10 + message.body.len();
            assert_eq!(covered[..length], written[..length]);
            assert!(
                covered[length..].iter().all(|byte| *byte == 0),
                "the padding must be zero"
            );
            assert!(message.stage != 1 || written.len() == ENROLMENT_FIRST_LENGTH || length > 496);
        }
        Datagram::WireGuard => {
            assert!(matches!(bytes, [1..=4, 0, 0, 0, ..]) && bytes.len() >= OVERHEAD);
            return true;
        }
        Datagram::AddressRecord(message) => {
            assert_eq!(
                write_address_record(message.stage, message.mark, message.sealed),
                bytes
            );
            assert_eq!(message.nonce()[..], bytes[4..16]);
        }
    }
    let is_sealed = is_data || matches!(parsed, Datagram::Control(_) | Datagram::Labelled(_));
    assert!(is_sealed || bytes.len() <= SLOW_LENGTH_MAX);
    true
}

fn check_sealed(bytes: &[u8], sealed: Sealed, header: [u8; HEADER_LENGTH]) {
    assert!(bytes.len() >= OVERHEAD);
    assert_eq!(bytes[..HEADER_LENGTH], header);
    assert_eq!(Sealed::parse(bytes), Some(sealed));
}

fn is_data(parsed: Option<&Datagram<'_>>) -> bool {
    matches!(
        parsed,
        Some(
            Datagram::Data(_)
                | Datagram::ChecksumOffloaded(_)
                | Datagram::Fragment(..)
                | Datagram::Vwire(_)
                | Datagram::Shaped(_)
        )
    )
}

/// Also parses the rest as if it were decrypted.
fn check_shaped(bytes: &[u8], sealed: Sealed) {
    let (clear, plaintext) = bytes
        .split_first_chunk()
        .expect("a shaped datagram has a header");
    assert_eq!(sealed.shaped_header(), Some(*clear));
    assert!(
        ShapedHeader::parse(plaintext).is_none_or(|header| plaintext.starts_with(&header.encode()))
    );
    let report = &bytes[HEADER_LENGTH..];
    assert!(Report::parse(report).is_none_or(|parsed| parsed.encode() == report));
}

fn check_macs(bytes: &[u8], written: &[u8], macs: &HandshakeMacs<'_>, keys: &MacKeys) {
    let covered = bytes.len() - 2 * MAC_LENGTH;
    assert_eq!(macs.covered, &bytes[..covered]);
    assert_eq!(bytes[..covered], written[..covered]);
    assert_eq!([macs.mac1, macs.mac2].concat(), bytes[covered..]);
    assert_eq!(
        macs.passes(keys),
        bytes[covered..][..MAC_LENGTH] == written[covered..][..MAC_LENGTH]
    );
}
