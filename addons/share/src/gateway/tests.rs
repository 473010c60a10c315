use std::time::Duration;

use ed25519_dalek::{Signer, SigningKey};

use super::*;
use crate::shares::RendezvousKey;

const KEY: RendezvousKey = RendezvousKey([1; 32]);
const GATEWAY: SocketAddr = host(1);
const OWNER: SocketAddr = host(2);
const VISITOR: SocketAddr = host(3);
const OTHER: SocketAddr = host(4);

const fn host(number: u8) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, number)), 1)
}

/// A gateway with a registered owner, and the header of a visitor.
fn gateway(now: Instant) -> (Gateway, Message) {
    let mut gateway = Gateway {
        address: Some(GATEWAY),
        ..Gateway::new(now)
    };
    let record = api::Record {
        name: OWNER_RECORD.into(),
        value: KEY.public().into(),
        ..Default::default()
    };
    gateway.handle_records(&[(Default::default(), record)].into());
    assert!(register(&mut gateway, KEY, GATEWAY, OWNER, now));
    let header = Message {
        kind: Kind::Forward,
        ..cookie(&mut gateway, VISITOR, now)
    };
    (gateway, header)
}

fn cookie(gateway: &mut Gateway, from: SocketAddr, now: Instant) -> Message {
    let hello = Message::new(Kind::Hello, KEY.id(), 7);
    let (to, answer) = gateway.handle(from, hello, &[], now).unwrap();
    assert_eq!((to, answer.len()), (from, hello.encode(&[]).len()));
    Message::decode(&answer).unwrap().0
}

fn register(
    gateway: &mut Gateway,
    signer: RendezvousKey,
    at: SocketAddr,
    from: SocketAddr,
    now: Instant,
) -> bool {
    let request = Message {
        kind: Kind::Register,
        address: at,
        ..cookie(gateway, OWNER, now)
    };
    let signature = SigningKey::from_bytes(&signer.0)
        .sign(&request.encode(&[]))
        .to_bytes();
    let mut payloads = [KEY, signer]
        .into_iter()
        .map(|key| [&key.public()[..], &signature].concat());
    payloads.any(|payload| gateway.handle(from, request, &payload, now).is_some())
}

#[test]
fn registration_needs_a_members_key_and_cannot_be_replayed() {
    let now = Instant::now();
    let (mut gateway, _) = gateway(now);
    assert!(!register(
        &mut gateway,
        RendezvousKey([2; 32]),
        GATEWAY,
        OWNER,
        now
    ));
    assert!(
        !register(&mut gateway, KEY, GATEWAY, OTHER, now),
        "a replay from another address must fail"
    );
    assert!(
        !register(&mut gateway, KEY, OTHER, OWNER, now),
        "a registration for another gateway must fail"
    );
}

#[test]
fn relays_only_between_a_member_and_a_visitor_with_a_cookie() {
    let now = Instant::now();
    let (mut gateway, header) = gateway(now);
    let mut relay = |from, header| gateway.handle(from, header, b"data", now).map(|(to, _)| to);
    assert_eq!(
        [VISITOR, OWNER, OTHER].map(|from| relay(from, header)),
        [Some(OWNER), Some(VISITOR), None]
    );
    assert_eq!(
        [OWNER, OTHER].map(|from| relay(
            from,
            Message {
                address: OTHER,
                ..header
            }
        )),
        [None; 2]
    );
    gateway.handle_records(&Records::new());
    assert_eq!(
        gateway.handle(VISITOR, header, b"data", now),
        None,
        "the gateway must not relay to a former member"
    );
}

#[test]
fn relaying_is_limited_in_rate_and_time() {
    let now = Instant::now();
    let (mut gateway, header) = gateway(now);
    let sent = (0..10_000).filter_map(|_| gateway.handle(OWNER, header, &[0; 957], now));
    assert_eq!(
        sent.map(|(_, datagram)| datagram.len()).sum::<usize>(),
        RELAY_RATE as usize
    );
    for (periods, is_relayed) in [(1, true), (2, false)] {
        let later = now + Duration::from_secs(periods * COOKIE_PERIOD_S);
        assert!(register(&mut gateway, KEY, GATEWAY, OWNER, later));
        assert_eq!(
            gateway.handle(OWNER, header, b"data", later).is_some(),
            is_relayed
        );
    }
}

#[test]
fn only_a_padded_hello_learns_the_other_port_which_gives_no_cookie() {
    let now = Instant::now();
    let (mut gateway, header) = gateway(now);
    gateway.other_port = OTHER_PORT;
    let hello = Message::new(Kind::Hello, KEY.id(), 7);
    for (padding, payload) in [
        (&[][..], &[][..]),
        (&[0], &[]),
        (&[0; 9], &OTHER_PORT.to_be_bytes()),
    ] {
        let (_, answer) = gateway.handle(VISITOR, hello, padding, now).unwrap();
        assert_eq!(Message::decode(&answer).unwrap().1, payload);
    }
    let reflect = |message: Message| gateway.reflect(VISITOR, &message.encode(&[]));
    assert_eq!(
        reflect(hello),
        Some(
            Message {
                kind: Kind::Cookie,
                address: VISITOR,
                ..hello
            }
            .encode(&[])
        )
    );
    assert_eq!(
        [
            header,
            Message {
                id: [0; 8],
                ..hello
            }
        ]
        .map(reflect),
        [None, None]
    );
}

#[test]
fn the_registrations_of_one_subscriber_share_a_rate() {
    let now = Instant::now();
    let (mut gateway, header) = gateway(now);
    let mut sent = 0;
    for _ in 0..3 {
        // Each further key of the member would bring a new budget.
        gateway
            .owners
            .values_mut()
            .for_each(|owner| owner.budget = TokenBucket::default());
        sent += 1000
            * (0..6000)
                .filter_map(|_| gateway.handle(OWNER, header, &[0; 957], now))
                .count();
    }
    assert_eq!(sent, RELAY_RATE_SOURCE as usize);
}

#[test]
fn a_member_that_changes_its_keys_leaves_no_registration_behind() {
    let (mut gateway, _) = gateway(Instant::now());
    gateway.handle_records(&Records::new());
    assert!(gateway.owners.is_empty());
}
