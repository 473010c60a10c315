//! The body of the fuzz target `share` (`tests/fuzz`). It is here because the parsers are private.

use std::net::SocketAddr;
use std::time::Instant;

use ed25519_dalek::{Signer, SigningKey};
use nat::{PunchParams, SocketId, strategy_on};
use share_https::Secret;

use crate::limits::{ATTEMPT_SOCKETS, DOMAIN_BYTES_MAX};
use crate::link::Link;
use crate::location::{Location, Record};
use crate::message::{Kind, Message};
use crate::traversal::{Action, Actions, Attempt, Offer, Progress, Route};
use crate::web;

/// The number of probes that SECURITY.md promises for one attempt.
const PROBES_MAX: usize = 5700;

/// The first byte selects a format, and the rest is in it. Returns whether the rest is valid.
pub fn input(bytes: &[u8]) -> bool {
    match bytes {
        [b'm', rest @ ..] => datagram(rest),
        [b't', rest @ ..] => {
            str::from_utf8(rest).is_ok_and(|text| text.parse().map(check_link).is_ok())
        }
        [b'l', rest @ ..] => signed_link(rest),
        [b'r', rest @ ..] => record(rest),
        [b'o', rest @ ..] => offer(rest).is_some(),
        [b'p', length, rest @ ..] => rest
            .split_at_checked((*length).into())
            .and_then(attempt)
            .is_some(),
        [b'w', rest @ ..] => web_offer(rest),
        [b'd', rest @ ..] => str::from_utf8(rest).is_ok_and(domain),
        [b'b', rest @ ..] => share_https::fuzz::browser(rest),
        [b'g', rest @ ..] => share_https::fuzz::greeting(rest),
        _ => false,
    }
}

fn datagram(bytes: &[u8]) -> bool {
    let Some((message, payload)) = Message::decode(bytes) else {
        return false;
    };
    assert_eq!(
        message.encode(payload),
        bytes,
        "a message must have one encoding"
    );
    assert!(!dht::is_krpc(bytes), "a message must not look like KRPC");
    // A gateway relays messages inside messages.
    datagram(payload);
    true
}

fn offer(payload: &[u8]) -> Option<Offer> {
    let gateway = ([8, 8, 8, 8], 7890).into();
    let offer = Offer::decode(payload, gateway)?;
    for candidate in offer.side.public.iter().chain(&offer.side.candidates) {
        check_remote(candidate.socket_address());
    }
    assert_eq!(
        Offer::decode(&offer.encode(), gateway).as_ref(),
        Some(&offer)
    );
    Some(offer)
}

/// Runs the attempt that follows from two offers to its end.
fn attempt((ours, theirs): (&[u8], &[u8])) -> Option<()> {
    let ours = offer(ours)?.side;
    let Offer {
        attempt: seed,
        level,
        side: theirs,
        ..
    } = offer(theirs)?;
    let named = Vec::from_iter(
        theirs
            .public
            .iter()
            .chain(&theirs.candidates)
            .map(|it| it.socket_address().ip()),
    );
    let strategy = strategy_on(level, &ours, &theirs);
    let mut now = Instant::now();
    let params = PunchParams {
        ours,
        theirs,
        strategy,
        first_socket: SocketId(1),
        seed,
        start: now,
    };
    let mut attempt = Attempt::negotiated(params, Message::new(Kind::Punch, [0; 8], 0));
    let mut actions = Actions::new();
    while let Progress::Wait(deadline) = attempt.advance(&mut actions, now) {
        assert!(deadline > now, "a deadline must be in the future");
        now = deadline;
    }
    let probes = actions
        .iter()
        .filter(|action| matches!(action, Action::Send { .. }))
        .count();
    assert!(probes <= PROBES_MAX, "{strategy} has {probes} probes");
    for action in actions {
        if let Action::Send {
            route: Route::Direct { socket, address },
            ..
        } = action
        {
            assert!(
                socket.0 <= ATTEMPT_SOCKETS && named.contains(&address.ip()),
                "{address} from {socket:?}"
            );
        }
    }
    Some(())
}

fn web_offer(json: &[u8]) -> bool {
    let Ok(Ok(offer)) = serde_json::from_slice::<Result<web::Offer, String>>(json) else {
        return false;
    };
    // An owner prints the URL only if the domain is that of a valid record.
    let url = offer.url(Secret([9; 16]));
    assert!(
        !domain(&offer.domain) || url.bytes().all(|byte| byte.is_ascii_graphic()),
        "{url:?}"
    );
    true
}

fn domain(text: &str) -> bool {
    let Ok(domain) = web::domain(text) else {
        return false;
    };
    // It becomes a part of URLs, paths and a shell script.
    assert!(
        domain
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.')),
        "{domain:?}"
    );
    assert!(
        domain.len() <= DOMAIN_BYTES_MAX
            && !domain.starts_with(['.', '-'])
            && !domain.contains("..")
    );
    true
}

/// Anybody can sign a link, so the fields after the key are arbitrary.
fn signed_link(fields: &[u8]) -> bool {
    let key = SigningKey::from_bytes(&[7; 32]);
    let signed = [key.verifying_key().as_bytes(), fields].concat();
    let signature = key.sign(&[b"hopshare1", &signed[..]].concat());
    Link::decode(&[&signed[..], &signature.to_bytes()].concat())
        .map(check_link)
        .is_some()
}

fn check_link(link: Link) {
    let _may_have_expired = link.check_expiry();
    let text = link.to_string();
    assert!(
        text.bytes().all(|byte| byte.is_ascii_alphanumeric()),
        "a link must be one word"
    );
    // A link with many unknown entries can be too long to paste.
    assert!(
        text.parse::<Link>()
            .map_or(text.len() > crate::limits::LINK_DIGITS_MAX, |again| again
                == link)
    );
}

fn record(bytes: &[u8]) -> bool {
    let secret = [9; 16];
    assert_eq!(
        Record::open(&secret, bytes.to_vec()),
        None,
        "only a holder of the secret can seal a record"
    );
    let Some(mut location) = Location::decode(bytes) else {
        return false;
    };
    assert!(location.encode().len() <= bytes.len());
    let record = Record::Located(location.clone());
    assert_eq!(Record::open(&secret, record.seal(&secret)), Some(record));
    location.restrict();
    let addresses = [
        location.direct,
        location.reflexive,
        location.gateways,
        location.nodes,
    ]
    .concat();
    addresses.into_iter().for_each(check_remote);
    true
}

/// A stranger must not direct our datagrams to this machine or into its LAN.
fn check_remote(address: SocketAddr) {
    let ip = address.ip().to_canonical();
    assert!(
        !ip.is_loopback() && !ip.is_multicast() && !sdk::is_private(ip),
        "{ip} is not on the internet"
    );
}
