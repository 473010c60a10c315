//! A client with a persistent session, which does its part of QoS 1 and 2 across reconnections
//! (MQTT 3.1.1, section 4.3).

use std::collections::{BTreeMap, BTreeSet};

use crate::topics::client::{Client, Mesh, packet, text};

const PUBLISH: u8 = 0x30;
const DUP: u8 = 0x08;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;

pub(super) struct Session {
    hub: usize,
    client: Client,
    /// The PUBLISH or PUBREL to repeat after reconnecting, by packet ID. IDs are not reused.
    unacknowledged: BTreeMap<u16, Vec<u8>>,
    last_id: u16,
    /// The IDs of received QoS 2 messages that wait for PUBREL.
    unreleased: BTreeSet<Vec<u8>>,
    /// Topics and payloads.
    received: Vec<(String, String)>,
}

impl Session {
    pub(super) fn new(mesh: &mut Mesh, hub: usize, filters: &[&str]) -> Self {
        let client = Client::connect(mesh, hub, "uid:0", "model");
        for filter in filters {
            client.request(mesh, filter);
        }
        let (unacknowledged, unreleased, received) = Default::default();
        Self {
            hub,
            client,
            unacknowledged,
            last_id: 0,
            unreleased,
            received,
        }
    }

    pub(super) fn publish(&mut self, mesh: &mut Mesh, topic: &str, payload: &str, qos: u8) {
        self.reconnect(mesh);
        self.last_id += 1;
        let mut publish = packet(
            PUBLISH | (qos << 1),
            &[
                &text(topic),
                &self.last_id.to_be_bytes(),
                payload.as_bytes(),
            ],
        );
        mesh.send(self.client.0, publish.clone());
        publish[0] |= DUP;
        self.unacknowledged.insert(self.last_id, publish);
    }

    /// Reads the packets that wait, and answers them.
    pub(super) fn exchange(&mut self, mesh: &mut Mesh) {
        self.reconnect(mesh);
        for (header, body) in self.client.packets(mesh) {
            if let Some(answer) = self.handle(header, &body) {
                mesh.send(self.client.0, answer);
            }
        }
    }

    pub(super) fn disconnect(&self, mesh: &mut Mesh) {
        mesh.close(self.client.0);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unacknowledged.is_empty() && self.unreleased.is_empty()
    }

    pub(super) fn received(&self, topic: &str) -> Vec<String> {
        self.received
            .iter()
            .filter(|(name, _)| name == topic)
            .map(|(_, payload)| payload.clone())
            .collect()
    }

    fn reconnect(&mut self, mesh: &mut Mesh) {
        if !mesh.is_closed(self.client.0) {
            return;
        }
        // Packets that left the hub before it failed may still arrive. The answers to them are
        // lost.
        if mesh.below(2) == 0 {
            self.client
                .packets(mesh)
                .iter()
                .for_each(|(header, body)| drop(self.handle(*header, body)));
        }
        self.client = Client::connect(mesh, self.hub, "uid:0", "model");
        self.unacknowledged
            .values()
            .for_each(|packet| mesh.send(self.client.0, packet.clone()));
    }

    fn handle(&mut self, header: u8, body: &[u8]) -> Option<Vec<u8>> {
        let id = u16::from_be_bytes([body[0], body[1]]);
        match header {
            PUBACK | PUBCOMP => self.unacknowledged.remove(&id).and(None),
            PUBREC => {
                self.unacknowledged.insert(id, packet(PUBREL, &[body]));
                Some(packet(PUBREL, &[body]))
            }
            PUBREL => {
                self.unreleased.remove(body);
                Some(packet(PUBCOMP, &[body]))
            }
            _ if header & 0xf0 == PUBLISH => self.handle_publish((header >> 1) & 3, body),
            _ => None,
        }
    }

    fn handle_publish(&mut self, qos: u8, body: &[u8]) -> Option<Vec<u8>> {
        let (topic, rest) = body[2..].split_at(body[1].into());
        let (id, payload) = rest.split_at(if qos > 0 { 2 } else { 0 });
        if qos < 2 || self.unreleased.insert(id.into()) {
            self.received.push((
                String::from_utf8_lossy(topic).into(),
                String::from_utf8_lossy(payload).into(),
            ));
        }
        (qos > 0).then(|| packet(if qos == 1 { PUBACK } else { PUBREC }, &[id]))
    }
}
