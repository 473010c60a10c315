//! The body of the fuzz target `share` (`tests/fuzz`). It is here because the parsers are private.

use std::net::SocketAddr;

use ed25519_dalek::{Signer, SigningKey};

use crate::link::Link;
use crate::location::{Location, Record};
use crate::message::Message;
use crate::traversal::Offer;

/// The first byte selects a format, and the rest is in it. Returns whether the rest is valid.
pub fn input(bytes: &[u8]) -> bool {
    match bytes {
        [b'm', rest @ ..] => datagram(rest),
        [b't', rest @ ..] => str::from_utf8(rest).is_ok_and(|text| text.parse().map(check_link).is_ok()),
        [b'l', rest @ ..] => signed_link(rest),
        [b'r', rest @ ..] => record(rest),
        [b'o', rest @ ..] => offer(rest),
        _ => false,
    }
}

fn datagram(bytes: &[u8]) -> bool {
    let Some((message, payload)) = Message::decode(bytes) else { return false };
    assert_eq!(message.encode(payload), bytes, "a message must have one encoding");
    assert!(!share_dht::is_krpc(bytes), "a message must not look like KRPC");
    // A gateway relays messages inside messages.
    datagram(payload);
    true
}

fn offer(payload: &[u8]) -> bool {
    let gateway = ([8, 8, 8, 8], 7890).into();
    let Some(offer) = Offer::decode(payload, gateway) else { return false };
    for candidate in offer.side.public.iter().chain(&offer.side.candidates) {
        check_remote(candidate.socket_address());
    }
    assert_eq!(Offer::decode(&offer.encode(), gateway), Some(offer));
    true
}

/// Anybody can sign a link, so the fields after the key are arbitrary.
fn signed_link(fields: &[u8]) -> bool {
    let key = SigningKey::from_bytes(&[7; 32]);
    let signed = [key.verifying_key().as_bytes(), fields].concat();
    let signature = key.sign(&[b"hopshare1", &signed[..]].concat());
    Link::decode(&[&signed[..], &signature.to_bytes()].concat()).map(check_link).is_some()
}

fn check_link(link: Link) {
    let _may_have_expired = link.check_expiry();
    let text = link.to_string();
    assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric()), "a link must be one word");
    // A link with many unknown entries can be too long to paste.
    assert!(text.parse::<Link>().map_or(text.len() > crate::limits::LINK_DIGITS_MAX, |again| again == link));
}

fn record(bytes: &[u8]) -> bool {
    let secret = [9; 16];
    assert_eq!(Record::open(&secret, bytes.to_vec()), None, "only a holder of the secret can seal a record");
    let Some(mut location) = Location::decode(bytes) else { return false };
    assert!(location.encode().len() <= bytes.len());
    let record = Record::Located(location.clone());
    assert_eq!(Record::open(&secret, record.seal(&secret)), Some(record));
    location.restrict();
    let addresses = [location.direct, location.reflexive, location.gateways, location.nodes].concat();
    addresses.into_iter().for_each(check_remote);
    true
}

/// A stranger must not direct our datagrams to this machine or into its LAN.
fn check_remote(address: SocketAddr) {
    let ip = address.ip().to_canonical();
    assert!(!ip.is_loopback() && !ip.is_multicast() && !sdk::is_private(ip), "{ip} is not on the internet");
}
