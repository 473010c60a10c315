//! A small MQTT 3.1.1 client that shares no code with the broker.

use std::time::{Duration, Instant};

use hub_broker::{Broker, Settings};
use hub_engine::{ConnectionId, Engine, Grants};

pub(crate) type Mesh = hub_sim::Mesh<Broker>;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const NOTHING: [&str; 0] = [];

#[expect(
    clippy::disallowed_methods,
    reason = "virtual time counts from any instant"
)]
pub(crate) fn beginning() -> Instant {
    Instant::now()
}

pub(crate) fn mesh(hubs: usize, seed: u64) -> Mesh {
    mesh_with(hubs, seed, Settings::default())
}

pub(crate) fn mesh_with(hubs: usize, seed: u64, settings: Settings) -> Mesh {
    let mut mesh = Mesh::new(
        hubs,
        seed,
        move |start, now| Broker::new(start, settings, now),
        beginning(),
    );
    mesh.run(5 * SECOND);
    mesh
}

/// The number of a hub's reports that contain these words.
pub(crate) fn reported(mesh: &Mesh, hub: usize, words: &str) -> usize {
    mesh.reports(hub)
        .iter()
        .filter(|report| report.text.contains(words))
        .map(|report| report.count as usize)
        .sum()
}

/// The retained messages that a new subscriber receives.
pub(crate) fn fetch(mesh: &mut Mesh, hub: usize) -> Vec<String> {
    let client = Client::clean(mesh, hub).subscribe(mesh, "#");
    mesh.run(2 * SECOND);
    let payloads = client.collect(mesh);
    mesh.close(client.0);
    payloads
}

pub(crate) fn counter(mesh: &mut Mesh, hub: usize, name: &str) -> u64 {
    mesh.with(hub, |broker, _| {
        broker.statistics().get(name).copied().unwrap_or(0)
    })
}

pub(crate) fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

pub(crate) fn packet(header: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let mut packet = vec![header];
    let mut length = body.len();
    while length > 127 {
        packet.push(length as u8 | 128);
        length >>= 7;
    }
    [packet, vec![length as u8], body].concat()
}

pub(crate) fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

#[derive(Clone, Copy)]
pub(crate) struct Client(pub ConnectionId);

impl Client {
    pub(crate) fn clean(mesh: &mut Mesh, hub: usize) -> Self {
        Self::connect(mesh, hub, "uid:0", "")
    }

    /// The session is persistent if it has a client ID.
    pub(crate) fn connect(mesh: &mut Mesh, hub: usize, owner: &str, client_id: &str) -> Self {
        let id = mesh.connect(hub, owner, Grants::all());
        mesh.send(
            id,
            packet(
                0x10,
                &[
                    b"\0\x04MQTT\x04",
                    &[2 * u8::from(client_id.is_empty()), 0, 0],
                    &text(client_id),
                ],
            ),
        );
        Self(id)
    }

    /// Sends a CONNECT with this body.
    pub(crate) fn open(mesh: &mut Mesh, hub: usize, parts: &[&[u8]]) -> Self {
        let id = mesh.connect(hub, "uid:0", Grants::all());
        mesh.send(id, packet(0x10, parts));
        Self(id)
    }

    /// A clean session with a will. `flags` has the will's QoS and retain flag, as in the header of
    /// a PUBLISH.
    pub(crate) fn with_will(
        mesh: &mut Mesh,
        hub: usize,
        topic: &str,
        payload: &str,
        flags: u8,
    ) -> Self {
        let flags = 0x06 | ((flags & 6) << 2) | ((flags & 1) << 5);
        Self::open(
            mesh,
            hub,
            &[
                b"\0\x04MQTT\x04",
                &[flags, 0, 0],
                &text(""),
                &text(topic),
                &text(payload),
            ],
        )
    }

    pub(crate) fn request(self, mesh: &mut Mesh, filter: &str) -> Self {
        mesh.send(self.0, packet(0x82, &[&[0, 1], &text(filter), &[2]]));
        self
    }

    pub(crate) fn subscribe(self, mesh: &mut Mesh, filter: &str) -> Self {
        self.request(mesh, filter);
        mesh.run(SECOND);
        self
    }

    pub(crate) fn publish(self, mesh: &mut Mesh, topic: &str, payload: &str, qos: u8) {
        let id: &[u8] = if qos > 0 { &[0, 1] } else { &[] };
        mesh.send(
            self.0,
            packet(0x30 | (qos << 1), &[&text(topic), id, payload.as_bytes()]),
        );
        if qos == 2 {
            mesh.send(self.0, packet(0x62, &[id]));
        }
    }

    pub(crate) fn retain(self, mesh: &mut Mesh, topic: &str, payload: &str) {
        mesh.send(
            self.0,
            packet(0x33, &[&text(topic), &[0, 1], payload.as_bytes()]),
        );
    }

    /// Reads packets without acknowledging them.
    pub(crate) fn packets(self, mesh: &mut Mesh) -> Vec<(u8, Vec<u8>)> {
        let bytes = mesh.receive(self.0).concat();
        let mut packets = vec![];
        let mut stream = &bytes[..];
        while let [header, rest @ ..] = stream {
            let (length, rest) =
                rest.split_at(1 + rest.iter().take_while(|byte| **byte > 127).count());
            let length = length
                .iter()
                .rfold(0, |length, byte| length * 128 + usize::from(byte & 127));
            packets.push((*header, rest[..length].to_vec()));
            stream = &rest[length..];
        }
        packets
    }

    /// Reads and acknowledges all messages that its hub has, and returns their payloads.
    pub(crate) fn read(self, mesh: &mut Mesh) -> Vec<String> {
        let mut payloads = vec![];
        while let packets = self.packets(mesh)
            && !packets.is_empty()
        {
            for (header, body) in packets {
                if header == 0x62 {
                    mesh.send(self.0, packet(0x70, &[&body]));
                } else if header >> 4 == 3 {
                    let qos = (header >> 1) & 3;
                    let (id, payload) =
                        body[2 + usize::from(body[1])..].split_at(if qos > 0 { 2 } else { 0 });
                    payloads.push(String::from_utf8_lossy(payload).into());
                    if qos > 0 {
                        mesh.send(self.0, packet(0x30 + 0x10 * qos, &[id]));
                    }
                }
            }
        }
        payloads
    }

    /// Reads for one second.
    pub(crate) fn collect(self, mesh: &mut Mesh) -> Vec<String> {
        let step = |_| {
            mesh.run(SECOND / 20);
            self.read(mesh)
        };
        (0..20).flat_map(step).collect()
    }
}
