//! Fuzzes the hub's switch: MessagePack frames from programs, and CBOR messages from other hubs.

use std::time::{Duration, Instant};

use hub_engine::{Bytes, ConnectionId, Engine, Grants, Identity, Output, Start};
use hub_switch::Switch;

use crate::corpus::Seed;
use crate::steps::{join, split};

/// The programs `a` and `b` are connected to our hub. The program `c` is at the other hub.
const A: u8 = 0;
const B: u8 = 1;
const HUB: u8 = 2;
const WAIT: u8 = 3;
const RESTART: u8 = 4;

/// Each step is a message from one of the three connections, a pause or a restart.
pub(crate) fn switch(bytes: &[u8]) -> bool {
    let mut now = Instant::now();
    let mut start = Start {
        node: "here".into(),
        seed: 1,
        unix: Duration::ZERO,
        stored: [].into(),
    };
    let mut switch = connect(&mut start, now);
    let mut is_valid = !bytes.is_empty();
    for (kind, message) in split(bytes) {
        match kind % 5 {
            WAIT => {
                now += Duration::from_millis(1 << (message.len() % 32));
                switch.handle_timeout(now);
            }
            RESTART => switch = connect(&mut start, now),
            from => switch.handle_message(
                ConnectionId(from.into()),
                Bytes::copy_from_slice(message),
                now,
            ),
        }
        drain(&mut switch, &mut start, now);
        is_valid &= !switch.statistics().contains_key("dropped_malformed");
    }
    is_valid
}

fn connect(start: &mut Start, now: Instant) -> Switch {
    start.seed += 1;
    let mut switch = Switch::new(start.clone(), now);
    let owners = [("a", "here"), ("b", "here"), ("c", "there")];
    switch.handle_owners(
        owners.map(|(name, node)| (name.into(), node.into())).into(),
        now,
    );
    switch.handle_open(
        ConnectionId(HUB.into()),
        Identity::Hub("there".into()),
        Grants::all(),
        now,
    );
    for (id, name) in [(A, "a"), (B, "b")] {
        let id = ConnectionId(id.into());
        switch.handle_open(id, Identity::Program(name.into()), Grants::all(), now);
        switch.handle_message(
            id,
            map(&[("_tag", text("WSEdgeInit")), ("from", text(name))]).into(),
            now,
        );
    }
    drain(&mut switch, start, now);
    switch
}

/// Checks that the receiver of each message can decode it.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other outputs carry no bytes"
)]
fn drain(switch: &mut Switch, start: &mut Start, now: Instant) {
    loop {
        match switch.poll_output(now) {
            Output::Send(id, message) => {
                if id.0 == u64::from(HUB) {
                    let mut decoder = minicbor::Decoder::new(&message);
                    assert!(
                        decoder.skip().is_ok() && decoder.position() == message.len(),
                        "{message:02x?}"
                    );
                } else {
                    assert_eq!(
                        skip(&message),
                        Some(&[][..]),
                        "a program cannot decode {message:02x?}"
                    );
                }
                switch.handle_sent(id, message.len(), now);
            }
            Output::Store {
                key,
                value: Some(value),
            } => drop(start.stored.insert(key, value)),
            Output::Store { key, value: None } => drop(start.stored.remove(&key)),
            Output::Wait(_) => return,
            _ => {}
        }
    }
}

/// The bytes after one value. This follows the table in MessagePack's specification, and shares no
/// code with the switch.
fn skip(mut rest: &[u8]) -> Option<&[u8]> {
    let mut values = 1_usize;
    while let Some(others) = values.checked_sub(1) {
        let marker = *rest.split_off_first()?;
        let mut number = |size: usize| {
            Some(
                rest.split_off(..size)?
                    .iter()
                    .fold(0, |sum, byte| sum * 256 + usize::from(*byte)),
            )
        };
        let (length, children) = match marker {
            0x00..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0..=0xff => (0, 0),
            0x80..=0x8f => (0, 2 * usize::from(marker & 15)),
            0x90..=0x9f => (0, usize::from(marker & 15)),
            0xa0..=0xbf => (usize::from(marker & 31), 0),
            0xc4 | 0xd9 => (number(1)?, 0),
            0xc5 | 0xda => (number(2)?, 0),
            0xc6 | 0xdb => (number(4)?, 0),
            0xcc | 0xd0 => (1, 0),
            0xcd | 0xd1 => (2, 0),
            0xca | 0xce | 0xd2 => (4, 0),
            0xcb | 0xcf | 0xd3 => (8, 0),
            0xdc => (0, number(2)?),
            0xdd => (0, number(4)?),
            0xde => (0, 2 * number(2)?),
            0xdf => (0, 2 * number(4)?),
            // Programs can decode only the extensions 0, which is `undefined`, and 255, which is a
            // date.
            0xd4 => number(1)
                .filter(|kind| [0, 255].contains(kind))
                .map(|_| (1, 0))?,
            0xd6 => number(1).filter(|kind| *kind == 255).map(|_| (4, 0))?,
            0xd7 => number(1).filter(|kind| *kind == 255).map(|_| (8, 0))?,
            0xc7 => number(2).filter(|head| *head == 0x0cff).map(|_| (12, 0))?,
            0xc1 | 0xc8 | 0xc9 | 0xd5 | 0xd8 => return None,
        };
        rest.split_off(..length)?;
        values = others + children;
    }
    Some(rest)
}

pub(crate) fn seeds() -> Vec<Seed> {
    let value = b"\x96\x01\xcb\0\0\0\0\0\0\0\0\xc4\x01x\xd4\0\0\xd6\xff\0\0\0\0\x81\xa1k\xc0";
    let request = |from, to| packet("ProxyChannelRequest", from, to, b"\xc0");
    let response = |from, to| packet("ProxyChannelResponseSuccess", from, to, b"\xc0");
    let send = |from, to| packet("ProxyChannelPayload", from, to, value);
    let plain = |tag| (A, packet(tag, "a", "-", value));
    let names = (HUB, b"\x82\x00\x81\xa1\x61c\x61c".to_vec());
    let event = |event: &[u8]| {
        (
            HUB,
            [b"\x82\x02\x83\x83\x61a\x61c\x61n\xf5", event].concat(),
        )
    };
    let local = [
        (A, request("a", "b")),
        (B, request("b", "a")),
        (A, response("a", "b")),
        (B, response("b", "a")),
        (A, send("a", "b")),
        (B, packet("ProxyChannelPayloadAck", "b", "a", b"\xc0")),
        (WAIT, vec![0; 7]),
    ];
    let remote = [
        names.clone(),
        (A, request("a", "c")),
        (A, response("a", "c")),
        event(b"\x82\x00\x81\xf4"),
        event(b"\x82\x01\x83\x82\x01\x01\x00\x42\x91\x01"),
        (A, send("a", "c")),
        event(b"\x82\x02\x81\x82\x01\x01"),
        (RESTART, vec![]),
    ];
    let broadcast = (HUB, b"\x82\x01\x83\x61c\x61n\x42\xa1x".to_vec());
    let topology = [
        "NetworkEdgeAdded",
        "NetworkTopologyRequest",
        "NetworkTopologyResponse",
    ]
    .map(plain);
    vec![
        ("switch", "local-channel", join(&local)),
        ("switch", "remote-channel", join(&remote)),
        (
            "switch",
            "broadcast",
            join(&[names, broadcast, plain("BroadcastChannelPacket")]),
        ),
        ("switch", "topology", join(&topology)),
        (
            "switch",
            "echo",
            join(&[plain("DirectChannelResponseNoTransferables")]),
        ),
        (
            "switch",
            "refused-extension",
            join(&[(A, packet("BroadcastChannelPacket", "a", "-", b"\xd4\x72\0"))]),
        ),
    ]
}

/// A frame with the fields of all kinds of packets.
fn packet(tag: &str, source: &str, target: &str, payload: &[u8]) -> Vec<u8> {
    let fields = [
        ("_tag", text(tag)),
        ("id", text("1")),
        ("reqId", text("1@1")),
        ("source", text(source)),
        ("target", text(target)),
        ("hops", [&[0x91], &text(source)[..]].concat()),
        ("nodeName", text("w")),
        ("channelName", text("n")),
        ("channelIdCandidate", text("x")),
        ("combinedChannelId", text("hopmesh_x")),
        ("payload", payload.to_vec()),
    ];
    map(&[("_tag", text("WSEdgePayload")), ("payload", map(&fields))])
}

fn map(fields: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let entries = fields
        .iter()
        .flat_map(|(name, value)| [text(name), value.clone()].concat());
    [0x80 + fields.len() as u8]
        .into_iter()
        .chain(entries)
        .collect()
}

fn text(text: &str) -> Vec<u8> {
    [&[0xd9, text.len() as u8], text.as_bytes()].concat()
}
