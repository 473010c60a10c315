//! Fuzzes the hub's broker: MQTT from clients, and CBOR messages from other hubs.

use std::time::{Duration, Instant};

use hub_broker::{Broker, Login, Settings};
use hub_engine::{Action, Bytes, ConnectionId, Engine, Grants, Identity, Output, Start};

use crate::corpus::Seed;
use crate::steps::{join, split};

/// The kinds of steps: a message on one of two connections, a pause, a restart, and the end of the
/// first connection.
const FIRST: u8 = 0;
const SECOND: u8 = 1;
const WAIT: u8 = 2;
const RESTART: u8 = 3;
const CLOSE: u8 = 4;

/// Two clients, which may use the topics below `a`.
pub(crate) fn mqtt(bytes: &[u8]) -> bool {
    let _any_result = Login::parse(bytes.get(1..).unwrap_or_default());
    run(bytes, |_| Identity::Program("fuzzer".into()))
}

/// Two other hubs, with the same grants.
pub(crate) fn link(bytes: &[u8]) -> bool {
    run(bytes, |number| Identity::Hub(format!("hub{number}")))
}

/// Whatever the two send, an honest client stays connected, and gets only valid packets of the
/// permitted topics.
fn run(bytes: &[u8], identity: fn(usize) -> Identity) -> bool {
    let mut hub = Hub::new(identity);
    let mut is_valid = !bytes.is_empty();
    for (kind, message) in split(bytes) {
        match kind % 5 {
            WAIT => {
                hub.now += Duration::from_millis(1 << (message.len() % 36));
                hub.broker.handle_timeout(hub.now);
            }
            RESTART => hub.restart(),
            CLOSE => hub.connections[0]
                .take()
                .into_iter()
                .for_each(|id| hub.broker.handle_close(id, hub.now)),
            from => hub.send(from.into(), message),
        }
        hub.drain();
        is_valid &= !hub.broker.statistics().contains_key("protocol_errors");
    }
    for owner in ["fuzzer", "honest"] {
        hub.broker.remove_owner(owner, hub.now);
    }
    ["hub0", "hub1"]
        .iter()
        .for_each(|node| hub.broker.remove_hub(node, hub.now));
    assert_eq!(
        hub.broker.statistics()["queued_bytes"],
        0,
        "a queue has outlived its receiver"
    );
    is_valid
}

/// The honest client. The fuzzer's connections get the following numbers.
const HONEST: ConnectionId = ConnectionId(0);

struct Hub {
    broker: Broker,
    start: Start,
    now: Instant,
    identity: fn(usize) -> Identity,
    connections: [Option<ConnectionId>; 2],
    last_id: u64,
}

impl Hub {
    fn new(identity: fn(usize) -> Identity) -> Self {
        let now = Instant::now();
        let start = Start {
            node: "here".into(),
            seed: 1,
            unix: Duration::from_secs(1),
            stored: [].into(),
        };
        let broker = Broker::new(start.clone(), Settings::default(), now);
        let mut hub = Self {
            broker,
            start,
            now,
            identity,
            connections: [None; 2],
            last_id: 0,
        };
        hub.connect_honest();
        hub
    }

    fn restart(&mut self) {
        self.start.seed += 1;
        self.broker = Broker::new(self.start.clone(), Settings::default(), self.now);
        self.connections = [None; 2];
        self.connect_honest();
    }

    /// It has a persistent session and a will, and subscribes to everything and to a group.
    fn connect_honest(&mut self) {
        self.broker.handle_open(
            HONEST,
            Identity::Program("honest".into()),
            Grants::all(),
            self.now,
        );
        let packets = [
            packet(0x10, b"\0\x04MQTT\x04\x0c\0\0\0\x01h\0\x01a\0\x01x"),
            packet(0x82, b"\0\x01\0\x01#\x02\0\x0a$share/g/a\x01"),
            packet(0x33, b"\0\x03a/h\0\x01x"),
        ];
        self.broker
            .handle_message(HONEST, packets.concat().into(), self.now);
        self.drain();
    }

    fn send(&mut self, from: usize, message: &[u8]) {
        let id = *self.connections[from].get_or_insert_with(|| {
            self.last_id += 1;
            let grants = Grants(
                [Action::Publish, Action::Subscribe]
                    .map(|action| (action, "a/#".into()))
                    .into(),
            );
            self.broker.handle_open(
                ConnectionId(self.last_id),
                (self.identity)(from),
                grants,
                self.now,
            );
            ConnectionId(self.last_id)
        });
        self.broker
            .handle_message(id, Bytes::copy_from_slice(message), self.now);
    }

    fn drain(&mut self) {
        loop {
            match self.broker.poll_output(self.now) {
                Output::Send(id, message) => {
                    if id != HONEST && matches!((self.identity)(0), Identity::Hub(_)) {
                        check_cbor(&message);
                    } else {
                        check_packets(&message);
                    }
                    self.broker.handle_sent(id, message.len(), self.now);
                }
                Output::Close(id) => {
                    assert_ne!(id, HONEST, "the honest client was disconnected");
                    self.connections
                        .iter_mut()
                        .for_each(|open| *open = open.filter(|open| *open != id));
                }
                Output::Store {
                    key,
                    value: Some(value),
                } => drop(self.start.stored.insert(key, value)),
                Output::Store { key, value: None } => drop(self.start.stored.remove(&key)),
                Output::Report(report) => {
                    assert!(
                        !(report.text + &report.detail).contains('\n'),
                        "input has forged a line of the log"
                    );
                }
                Output::Pause(_) | Output::Resume(_) | Output::Sync => {}
                Output::Wait(_) => return,
            }
        }
    }
}

fn check_cbor(message: &[u8]) {
    let mut decoder = minicbor::Decoder::new(message);
    while decoder.position() < message.len() {
        assert!(
            decoder.skip().is_ok(),
            "another hub cannot decode {message:02x?}"
        );
    }
}

/// Checks that a message consists of whole packets, and that each PUBLISH has a permitted topic.
fn check_packets(mut stream: &[u8]) {
    while let [header, rest @ ..] = stream {
        let (length, rest) = rest.split_at(1 + rest.iter().take_while(|byte| **byte > 127).count());
        let (body, rest) = rest.split_at(
            length
                .iter()
                .rfold(0, |sum, byte| sum * 128 + usize::from(byte & 127)),
        );
        stream = rest;
        if header >> 4 == 3 {
            let topic = &body[2..][..u16::from_be_bytes([body[0], body[1]]).into()];
            let topic = str::from_utf8(topic).expect("a topic is UTF-8");
            assert!(
                hub_broker::is_topic(topic) && hub_engine::covers("a/#", topic),
                "{topic:?} has leaked"
            );
        }
    }
}

pub(crate) fn seeds() -> Vec<Seed> {
    [mqtt_seeds(), link_seeds()].concat()
}

fn mqtt_seeds() -> Vec<Seed> {
    let v5 = [
        (FIRST, packet(0x10, b"\0\x04MQTT\x05\x2c\0\x09\x08\x21\0\x05\x11\0\0\0\x09\0\x01c\x05\x18\0\0\0\x01\0\x01a\0\x01x")),
        (FIRST, packet(0x82, b"\0\x01\x02\x0b\x01\0\x03a/#\x02\0\x0a$share/g/a\x01")),
        (FIRST, packet(0x35, b"\0\x01a\0\x01\x0f\x23\0\x01\x02\0\0\0\x09\x26\0\x01k\0\x01vx")),
        (FIRST, packet(0x62, b"\0\x01")),
        (FIRST, packet(0xa2, b"\0\x02\0\0\x03a/#")),
        (FIRST, packet(0xe0, b"\x04\0")),
        (WAIT, vec![0; 14]),
    ];
    let connect = packet(0x10, b"\0\x04MQTT\x04\xc0\0\0\0\x01c\0\x01u\0\x01p");
    let v4 = [
        (FIRST, connect.clone()),
        (FIRST, packet(0x82, b"\0\x01\0\x01a\x02")),
        (SECOND, packet(0x10, b"\0\x06MQIsdp\x83\x02\0\0\0\x01b")),
        (SECOND, packet(0x34, b"\0\x01a\0\x01x")),
        (FIRST, packet(0x50, b"\0\x01")),
        (RESTART, vec![]),
        (FIRST, connect),
        (
            FIRST,
            [
                packet(0x70, b"\0\x01"),
                packet(0x40, b"\0\x09"),
                packet(0xc0, b""),
            ]
            .concat(),
        ),
        (CLOSE, vec![]),
    ];
    let no_connect = [(FIRST, packet(0xc0, b""))];
    vec![
        ("mqtt", "version-5", join(&v5)),
        ("mqtt", "version-3", join(&v4)),
        ("mqtt", "refused-ping", join(&no_connect)),
    ]
}

fn link_seeds() -> Vec<Seed> {
    // The topic `a`, retained with QoS 1; the same as the will with the number 7.
    let message = b"\x85\x61a\x41x\x40\x01\xf5";
    let will = b"\x87\x61a\x41x\x40\x01\xf5\xf6\x07";
    let frame = |from, frame: &[u8]| (from, [b"\x1a\0\x20\0\0", frame].concat());
    let item = |from, number: u8, parts: &[&[u8]]| {
        frame(
            from,
            &[&[0x82, 3, 0x82, number], &parts.concat()[..]].concat(),
        )
    };
    let filters =
        b"\x82\x01\x82\x63a/#\x83\x01\0\x18\x3c\x82\x01\x82\x6a$share/g/a\x82\x01\x01\x82\x02\x81\x01";
    let hello = |from| frame(from, &[b"\x82\0\x82\x01\x01", &filters[..]].concat());
    let current = [
        hello(FIRST),
        hello(SECOND),
        item(FIRST, 1, &[b"\x82\0\x82", message, b"\x1a\0\x20\0\0"]),
        item(FIRST, 2, &[b"\x82\x03\x83", message, b"\x6a$share/g/a\xf5"]),
        item(FIRST, 3, &[b"\x82\x04\x82\x01\x01"]),
        item(SECOND, 1, &[b"\x82\x05\x82\x63a/b\x82\x01\x01"]),
        item(SECOND, 2, &[b"\x82\x06\x82", message, b"\x83\x64hub9\x1a\0\x30\0\0\xf5"]),
        item(SECOND, 3, &[b"\x82\x02\x81\x09"]),
        frame(
            SECOND,
            b"\x82\x06\x81\x63a/h\x82\x07\x80\x82\x05\x80\x82\x04\x81\x1b\x7f\xff\xff\xff\xff\xff\xff\xff",
        ),
        (WAIT, vec![0; 14]),
        (RESTART, vec![]),
    ];
    let wills = [
        hello(FIRST),
        item(FIRST, 1, &[b"\x82\x07\x81\x82", will, b"\0"]),
        item(FIRST, 2, &[b"\x82\x09\x81\x81\x07"]),
        (CLOSE, vec![]),
        (WAIT, vec![0; 20]),
        (RESTART, vec![]),
        hello(FIRST),
        item(FIRST, 3, &[b"\x82\0\x81", will]),
        item(FIRST, 4, &[b"\x82\x08\x81\x07"]),
    ];
    vec![
        ("hub_link", "current", join(&current)),
        ("hub_link", "wills", join(&wills)),
        (
            "hub_link",
            "refused-variant",
            join(&[frame(FIRST, b"\x82\x17\x80")]),
        ),
    ]
}

/// A packet of less than 128 bytes.
fn packet(header: u8, body: &[u8]) -> Vec<u8> {
    [&[header, body.len() as u8], body].concat()
}
