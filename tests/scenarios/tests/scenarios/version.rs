//! Messages from a node with a later version.

use crate::lab::{Flight, Lab};
use crate::revision::range;
use ed25519_dalek::Signer;
use fastpath::SlowInput;
use keys::{Noise, Random};
use node::DropReason;
use std::time::Duration;
use wire::Revisions;
use wire::control::Message;
use wire::datagram::{Datagram, write_initiation, write_response};
use wire::handshake::{HandshakeRefusal, InitiationPayload, ResponsePayload, Suite};
use wire::mac::MacKeys;

const SECOND: Duration = Duration::from_secs(1);

/// Passes a control message from the second machine's session to the first machine.
fn hear(lab: &mut Lab, message: Vec<u8>) {
    let session = lab.session(0, 1).unwrap().local_index;
    let from = lab.remote(1);
    lab.command(0, |node, now| {
        node.handle_slow(SlowInput::Control { session, message }, from, now)
    });
}

/// A packet each way still arrives.
fn talks(lab: &mut Lab) {
    lab.send(0, 1, b"to");
    lab.send(1, 0, b"fro");
    lab.run(SECOND);
    assert_eq!((lab.received(0).len(), lab.received(1).len()), (1, 1));
}

#[test]
fn unknown_message_kinds_are_ignored() {
    let mut lab = Lab::with(&["b"]);
    let handshakes = |lab: &Lab| lab.peer(0, 1).unwrap().last_handshake;
    let before = handshakes(&lab);
    // CBOR: the unknown kind 200 without fields and with two, and a ping with an extra field.
    let ping = wire::cbor::encode(&Message::Ping {
        token: 1,
        digest: 2,
        share: None,
    });
    let mut longer = ping.clone();
    longer[2] += 1;
    longer.push(0);
    for unknown in [
        vec![0x82, 0x18, 200, 0x80],
        vec![0x82, 0x18, 200, 0x82, 1, 2],
        longer,
    ] {
        hear(&mut lab, unknown);
    }
    assert_eq!(lab.drops(0, DropReason::Control), 3);
    talks(&mut lab);
    assert!(handshakes(&lab) >= before, "the session must be unchanged");
    hear(&mut lab, ping);
    assert_eq!(
        lab.drops(0, DropReason::Control),
        3,
        "a known message must be accepted"
    );
}

#[test]
fn unknown_record_kinds_are_not_stored() {
    let mut lab = Lab::with(&["b"]);
    let key = lab[1].identity.clone().signing.clone();
    let records = lab.view(0).held.records;
    let known = wire::record::Body {
        kind: wire::Kind::Service,
        owner: lab.id(1),
        name: "x".to_owned(),
        sequence: 1,
        not_before_s: crate::lab::UNIX_S,
        ttl_s: 60,
        labels: std::collections::BTreeMap::new(),
        payload: vec![].into(),
        revision: None,
    };
    let mut body = wire::cbor::encode(&known);
    assert_eq!(
        body[1],
        wire::Kind::Service as u8,
        "the kind is the first field"
    );
    // The highest kind that one byte holds.
    body[1] = 23;
    let signature = key
        .sign(&[b"hopmesh record 1 ", &body[..]].concat())
        .to_bytes();
    let length = u8::try_from(body.len()).unwrap();
    let bytes = [&[0x82, 0x58, length][..], &body, &[0x58, 64], &signature].concat();
    hear(
        &mut lab,
        wire::cbor::encode(&Message::Record {
            bytes: bytes.into(),
            age_s: None,
        }),
    );
    assert_eq!(
        (lab.drops(0, DropReason::Record), lab.view(0).held.records),
        (1, records)
    );
    talks(&mut lab);
}

#[test]
fn datagrams_of_another_version_get_no_answer() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(0);
    lab.restart(1);
    lab.run(SECOND);
    let is_initiation = |flight: &&Flight| {
        matches!(
            Datagram::parse(&flight.bytes),
            Some(Datagram::Initiation(_))
        )
    };
    let mut initiation = lab.sent().iter().rfind(is_initiation).unwrap().clone();
    lab.unpause(0);
    // The second byte is the version.
    initiation.bytes[1] = 2;
    let sent = lab.sent().len();
    let strange = lab.drops(0, DropReason::Unknown);
    lab.arrive(&initiation);
    assert_eq!(
        (lab.sent().len(), lab.drops(0, DropReason::Unknown)),
        (sent, strange + 1)
    );
    initiation.bytes[1] = 1;
    lab.arrive(&initiation);
    assert!(
        lab.sent().len() > sent,
        "the same datagram with our version must be answered"
    );
}

/// Sends the founder an initiation like that of a later version, and returns the response.
fn ask_as_later(lab: &mut Lab, revisions: Revisions) -> ResponsePayload {
    let identity = lab[1].identity.clone();
    let to = lab[0].identity.noise_key();
    let network = lab.network(1);
    let payload = InitiationPayload {
        timestamp: u64::from(u32::MAX) << 42,
        unix_s: 0,
        suites: vec![Suite::ChaCha20Poly1305],
        chain: network.chain.encode().into(),
        revisions,
        secret: Some(1),
        run: Some(1),
    };
    let mut payload = [
        &wire::cbor::encode(&payload)[..],
        &[0x82, 1, 0x61, b'x', 0xf6],
    ]
    .concat();
    payload[0] += 2;
    let secret = network.secrets.current();
    let id = network.chain.claims().network;
    let psk = secret.psk();
    let noise = Noise::session(&identity.noise, &id, psk);
    let mut handshake = noise.initiator(Some(&to), &mut Random::new([9; 32]));
    let message = handshake.write(&payload).unwrap();
    let bytes = write_initiation(7, &message, &MacKeys::of_receiver(secret, &to), None);
    let from = lab.remote(1);
    let to = lab.remote(0);
    let sent = lab.sent().len();
    lab.arrive(&Flight {
        from,
        to,
        bytes,
        ttl: None,
    });
    let answer =
        lab.sent()[sent..]
            .iter()
            .find_map(|flight| match Datagram::parse(&flight.bytes) {
                Some(Datagram::Response(response)) => Some(handshake.read(response.noise).unwrap()),
                _ => None,
            });
    ResponsePayload::decode(&answer.expect("the initiation must be answered")).unwrap()
}

#[test]
fn fields_that_a_later_version_adds_change_nothing() {
    let mut lab = Lab::with(&["b"]);
    let answer = ask_as_later(&mut lab, range(1, 10));
    let ResponsePayload::Accepted { revisions, .. } = answer else {
        panic!("{answer:?}")
    };
    assert_eq!(revisions, Revisions::OURS);
    assert_eq!(lab.peer(0, 1).unwrap().revisions, Some(range(1, 10)));
    let mut lab = Lab::with(&["b"]);
    let answer = ask_as_later(&mut lab, range(10, 11));
    let ResponsePayload::Refused {
        refusal: HandshakeRefusal::Revision,
        revisions,
        ..
    } = answer
    else {
        panic!("{answer:?}")
    };
    assert_eq!(revisions, Revisions::OURS);
}

#[test]
fn an_accepting_response_without_a_common_revision_creates_no_session() {
    for (revisions, is_taken) in [((2, 9), true), ((10, 11), false)] {
        let mut lab = Lab::with(&["b"]);
        lab.pause(1);
        lab.restart(0);
        let to = lab.remote(1);
        let initiation = lab
            .sent()
            .iter()
            .rfind(|flight| flight.to == to)
            .unwrap()
            .bytes
            .clone();
        let Some(Datagram::Initiation(initiation)) = Datagram::parse(&initiation) else {
            panic!()
        };
        let identity = lab[1].identity.clone();
        let network = lab.network(1);
        let secret = network.secrets.current();
        let id = network.chain.claims().network;
        let psk = secret.psk();
        let noise = Noise::session(&identity.noise, &id, psk);
        let mut handshake = noise.responder(&mut Random::new([9; 32]));
        handshake.read(initiation.noise).unwrap();
        let answer = ResponsePayload::Accepted {
            suite: Suite::ChaCha20Poly1305,
            observed: None,
            chain: network.chain.encode_without_root().into(),
            unix_s: crate::lab::UNIX_S,
            revisions: range(revisions.0, revisions.1),
        };
        let message = handshake.write(&wire::cbor::encode(&answer)).unwrap();
        let keys = MacKeys::of_receiver(secret, &lab[0].identity.noise_key());
        let bytes = write_response(7, initiation.sender, &message, &keys);
        let from = to;
        let to = lab.remote(0);
        lab.arrive(&Flight {
            from,
            to,
            bytes,
            ttl: None,
        });
        assert_eq!(lab.connected(0, 1), is_taken);
        assert_eq!(lab.drops(0, DropReason::Revision), u64::from(!is_taken));
        assert_eq!(
            lab.problems(0)
                .iter()
                .any(|p| p.contains("Upgrade Hopmesh on this")),
            !is_taken
        );
    }
}
