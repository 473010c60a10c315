//! Delivers messages from the other hub to the program. Nothing is queued here: a message that the
//! program cannot take stays at the sending hub, so a stuck channel never blocks a link.
//!
//! A message keeps its packet ID across restarts of both hubs. The package ignores an ID that it
//! has already seen.

use hub_engine::encode;

use super::{Channel, Phase};
use crate::frame;
use crate::link::{Event, Position, digest};
use crate::ports::Ports;

#[derive(Default)]
pub(super) struct Inbound {
    /// The number of the last message that was sent to the program.
    forwarded: u64,
    /// Whether the program has acknowledged a message. If so, all later messages are new to it.
    has_caught_up: bool,
}

impl Channel {
    pub(super) fn handle_data(
        &mut self,
        position: Position,
        previous: u64,
        payload: &[u8],
        ports: &mut Ports,
    ) {
        if position.epoch != self.record.delivered.epoch {
            self.inbound = Inbound::default();
            self.update(ports, |record| {
                record.delivered = Position {
                    number: 0,
                    ..position
                }
            });
        }
        if position.number <= self.record.delivered.number {
            return self.send(Event::Ack(self.record.delivered), ports);
        }
        let is_next = (previous..position.number)
            .contains(&self.inbound.forwarded.max(self.record.delivered.number));
        if !is_next || self.phase != Phase::Open || !ports.program_has_room(self.program()) {
            return;
        }
        self.inbound.forwarded = position.number;
        let id = format!("{}{}", self.id_prefix(), position.number);
        ports.send_frame(self.program(), |_| {
            frame::payload(&id, &self.address, &self.record.candidate, payload)
        });
        // Workers' messages and ignored messages are never acknowledged. The answer to the next
        // packet serves as their receipt.
        if self.belongs_to_worker() {
            ports.send_frame(self.program(), |unique| {
                frame::probe(&format!("{id}.{unique}"))
            });
        } else if !self.inbound.has_caught_up {
            ports.send_frame(self.program(), |unique| {
                frame::request(&format!("{id}.{unique}"), &self.address)
            });
        }
    }

    /// Handles the program's answer to the packet with this ID, which covers all earlier messages
    /// too.
    pub(crate) fn handle_receipt(&mut self, id: &str, ports: &mut Ports) {
        let Some(suffix) = id.strip_prefix(&self.id_prefix()) else {
            return;
        };
        let Some(Ok(number)) = suffix.split('.').next().map(str::parse::<u64>) else {
            return;
        };
        if number > self.inbound.forwarded {
            return;
        }
        self.inbound.has_caught_up |= !suffix.contains('.');
        if number > self.record.delivered.number {
            self.update(ports, |record| record.delivered.number = number);
            self.send(Event::Ack(self.record.delivered), ports);
        }
    }

    /// The prefix of packet IDs. It depends on the candidate, because a new channel acknowledges
    /// and discards the messages for its predecessor.
    fn id_prefix(&self) -> String {
        let identity = encode((
            &self.address,
            &self.record.candidate,
            self.record.delivered.epoch,
        ));
        format!("{:x}.", digest(&identity))
    }
}
