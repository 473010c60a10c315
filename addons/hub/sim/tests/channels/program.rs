//! A model of a program of the webmesh package with one channel: its timeouts, its resends and its
//! memory of IDs. It panics wherever the package would break.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hub_engine::ConnectionId;

pub(crate) type Packet = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct Program {
    pub(crate) hub: usize,
    pub(crate) name: String,
    pub(crate) peer: String,
    pub(crate) candidate: String,
    pub(crate) connection: Option<ConnectionId>,
    /// The event loop is blocked until this time, in milliseconds.
    pub(crate) stalled_until: u64,
    pub(crate) unsent: VecDeque<String>,
    pub(crate) received: Vec<String>,
    pub(crate) broadcasts: Vec<String>,
    pub(crate) topology: BTreeSet<String>,
    pub(crate) output: Vec<Vec<u8>>,
    pub(crate) combined: Option<String>,
    seen: BTreeSet<String>,
    serial: u64,
    /// The ID, time and number of the current attempt to send.
    attempt: Option<(String, u64, u32)>,
}

impl Program {
    pub(crate) fn greet(&mut self) {
        self.output = vec![map(&[
            ("_tag", text("WSEdgeInit")),
            ("from", text(&self.name)),
        ])];
        self.emit("NetworkEdgeAdded", &[]);
    }

    pub(crate) fn handle(&mut self, mut frame: &[u8], now_ms: u64) {
        let mut packet = Packet::new();
        read(&mut frame, &mut packet);
        let Some(id) = packet
            .get("id")
            .filter(|id| self.seen.insert((*id).clone()))
        else {
            return;
        };
        let candidate = self.candidate.clone();
        let answer = [("reqId", id.as_str()), ("channelIdCandidate", &candidate)];
        match packet["_tag"].as_str() {
            "NetworkEdgeAdded" if self.combined.is_none() => {
                self.emit("ProxyChannelRequest", &answer)
            }
            "NetworkEdgeAdded" | "NetworkTopologyRequest" => {}
            "NetworkTopologyResponse" => drop(self.topology.insert(packet["nodeName"].clone())),
            "DirectChannelRequest" => self.emit("DirectChannelResponseNoTransferables", &answer),
            "BroadcastChannelPacket" => self.broadcasts.push(packet["payload"].clone()),
            _ if packet["source"] != self.peer => {}
            "ProxyChannelRequest" => self.emit("ProxyChannelResponseSuccess", &answer),
            "ProxyChannelResponseSuccess" => {
                let mut halves = [candidate.as_str(), &packet["channelIdCandidate"]];
                halves.sort_unstable();
                assert_eq!(
                    *self.combined.get_or_insert(halves.join("_")),
                    packet["combinedChannelId"]
                );
            }
            "ProxyChannelPayload" => {
                assert_eq!(self.combined.as_ref(), Some(&packet["combinedChannelId"]));
                self.received.push(packet["payload"].clone());
                self.emit("ProxyChannelPayloadAck", &answer);
            }
            "ProxyChannelPayloadAck" => {
                if self
                    .attempt
                    .take_if(|(id, at, _)| *id == packet["reqId"] && now_ms < *at + 100)
                    .is_some()
                {
                    self.unsent.pop_front();
                }
            }
            tag => panic!("unknown tag {tag}"),
        }
    }

    pub(crate) fn run_timers(&mut self, now_ms: u64) {
        let number = match self.attempt {
            Some((_, at, number)) if now_ms < at + 100 + (10 << number) => return,
            Some((_, _, number)) => number + 1,
            None => 0,
        };
        if let (Some(combined), Some(message)) =
            (self.combined.clone(), self.unsent.front().cloned())
        {
            self.emit(
                "ProxyChannelPayload",
                &[("combinedChannelId", &combined), ("payload", &message)],
            );
            self.attempt = Some((self.serial.to_string(), now_ms, number));
        }
    }

    /// Queues a packet. The fields replace the defaults.
    pub(crate) fn emit(&mut self, tag: &str, fields: &[(&str, &str)]) {
        self.serial += 1;
        let id = self.serial.to_string();
        let defaults = [
            ("_tag", tag),
            ("id", &id),
            ("source", &self.name),
            ("target", &self.peer),
            ("channelName", "c"),
        ];
        let fields: BTreeMap<_, _> = defaults
            .iter()
            .chain(fields)
            .map(|(name, value)| (*name, text(value)))
            .collect();
        let fields: Vec<_> = fields.into_iter().chain([("hops", vec![0x90])]).collect();
        self.output.push(map(&[
            ("_tag", text("WSEdgePayload")),
            ("payload", map(&fields)),
        ]));
    }
}

fn text(text: &str) -> Vec<u8> {
    [
        &[0xda],
        &(text.len() as u16).to_be_bytes()[..],
        text.as_bytes(),
    ]
    .concat()
}

fn map(fields: &[(&str, Vec<u8>)]) -> Vec<u8> {
    fields
        .iter()
        .fold(vec![0x80 + fields.len() as u8], |bytes, (name, value)| {
            [&bytes[..], &text(name), value].concat()
        })
}

/// Reads a value, and collects the strings of all nested maps.
fn read(input: &mut &[u8], packet: &mut Packet) -> Option<String> {
    let marker = *input.split_off_first().filter(|marker| **marker != 0)?;
    let length = usize::from(u16::from_be_bytes(
        input.split_off(..2)?.try_into().unwrap(),
    ));
    if marker == 0xda {
        return Some(String::from_utf8_lossy(input.split_off(..length).unwrap()).into());
    }
    for _ in 0..length {
        let first = read(input, packet);
        if marker == 0xde {
            let value = read(input, packet);
            packet.extend(first.zip(value));
        }
    }
    None
}
