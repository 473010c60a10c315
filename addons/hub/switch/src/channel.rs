//! One end of a channel: its stored state, its permission and its handshake.
//!
//! 1. The program requests the channel, and its hub sends `Open` to the other hub.
//! 2. A hub that receives `Open` invites its program with a request of its own.
//! 3. A hub that has both the program's packet and the peer's `Open` responds to the program.
//!
//! The hub responds only to a packet that has just arrived. A late response would break a channel
//! that the program has recreated in the meantime.

mod inbound;
mod outbound;

use std::collections::BTreeMap;
use std::time::Instant;

use hub_engine::{Action, Bytes, NodeId, Output, encode};
use minicbor::{Decode, Encode};

use crate::directory::Directory;
use crate::frame::{self, Packet, Reply};
use crate::limits::{CHANNEL_LIFETIME, NUMBERS_PER_RUN};
use crate::link::{Address, Event, Message, Position};
use crate::ports::Ports;
use crate::resend::Recent;

pub(crate) struct Channel {
    address: Address,
    record: Record,
    phase: Phase,
    /// The node of the other end, if its name is known.
    pub(crate) node: Option<NodeId>,
    pub(crate) used: Instant,
    outbound: outbound::Outbound,
    inbound: inbound::Inbound,
}

/// The state that survives a restart, apart from messages.
#[derive(Clone, Default, PartialEq, Encode, Decode)]
struct Record {
    #[n(0)]
    own: Party,
    /// Known once the other end has opened the channel.
    #[n(1)]
    peer: Option<Party>,
    /// The program's half of the channel ID. It changes when the program creates the channel again.
    #[n(2)]
    candidate: String,
    /// Outbound messages of this run are numbered from here.
    #[n(3)]
    base: Position,
    /// The last inbound message that the program has acknowledged.
    #[n(4)]
    delivered: Position,
    /// The last known node of the other end.
    #[n(5)]
    node: Option<NodeId>,
}

/// The program at one end.
#[derive(Clone, Default, PartialEq, Encode, Decode)]
pub(crate) struct Party {
    #[n(0)]
    pub(crate) program: String,
    /// Whether the policy allows this program to open channels to the other program.
    #[n(1)]
    pub(crate) is_granted: bool,
}

/// The second half of a stored key, after the address. The record sorts first.
#[derive(Encode, Decode)]
enum Item {
    #[n(0)]
    Record,
    #[n(1)]
    Message(#[n(0)] u64),
    #[n(2)]
    Recent(#[n(0)] u64),
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    /// The program has not confirmed the channel on its current connection.
    Absent,
    /// The program waits for the peer or for permission.
    Waiting,
    Open,
}

impl Channel {
    pub(crate) fn new(address: Address, program: &str, epoch: u64, now: Instant) -> Self {
        let own = Party {
            program: program.into(),
            is_granted: false,
        };
        let record = Record {
            own,
            base: Position { epoch, number: 0 },
            ..Record::default()
        };
        let (outbound, inbound) = Default::default();
        Self {
            address,
            record,
            phase: Phase::Absent,
            node: None,
            used: now,
            outbound,
            inbound,
        }
    }

    /// Loads the channels of earlier runs, and deletes unreadable entries.
    pub(crate) fn restore(
        stored: BTreeMap<Bytes, Bytes>,
        ports: &mut Ports,
        now: Instant,
    ) -> BTreeMap<Address, Self> {
        let mut channels = BTreeMap::new();
        for (key, value) in stored {
            let restored =
                minicbor::decode(&key)
                    .ok()
                    .and_then(|(address, item): (Address, Item)| {
                        match item {
                            Item::Record => {
                                let record = minicbor::decode(&value).ok()?;
                                let mut channel = Self {
                                    record,
                                    ..Self::new(address.clone(), "", 0, now)
                                };
                                channel
                                    .update(ports, |record| record.base.number += NUMBERS_PER_RUN);
                                channels.insert(address, channel);
                            }
                            Item::Message(number) => channels
                                .get_mut(&address)?
                                .outbound
                                .push(number, value, ports),
                            Item::Recent(digest) => {
                                channels
                                    .get_mut(&address)?
                                    .outbound
                                    .recent
                                    .insert(digest, Recent::new(1, None, now));
                            }
                        }
                        Some(())
                    });
            if restored.is_none() {
                ports.outputs.push_back(Output::Store { key, value: None });
            }
        }
        channels
    }

    pub(crate) fn program(&self) -> &str {
        &self.record.own.program
    }

    /// Applies the current names and policy, and repeats the handshake with the other hub.
    pub(crate) fn refresh(&mut self, directory: &Directory, ports: &mut Ports) {
        self.node = None;
        let Some((program, node)) = directory.resolve(&self.address.remote) else {
            return;
        };
        self.node = Some(node.clone());
        let has_moved = self
            .record
            .node
            .as_ref()
            .is_some_and(|earlier| earlier != node);
        self.update(ports, |record| record.node = Some(node.clone()));
        if has_moved
            || self
                .record
                .peer
                .as_ref()
                .is_some_and(|peer| peer.program != *program)
        {
            // Another program or machine now has this name. It must not get the messages for the
            // earlier one.
            self.discard_queue(ports);
            self.update(ports, |record| {
                record.peer = None;
                record.own.is_granted = false;
            });
        }
        if let Some(is_granted) = ports.program_may(self.program(), Action::Channel, program) {
            self.update(ports, |record| record.own.is_granted = is_granted);
        }
        self.announce(false, ports);
    }

    pub(crate) fn handle_packet(
        &mut self,
        packet: Packet,
        reply: &Reply,
        ports: &mut Ports,
        now: Instant,
    ) {
        self.used = now;
        match packet {
            Packet::Request { candidate } => self.confirm(candidate, Some(reply), ports),
            Packet::Response { candidate } => {
                if self.phase != Phase::Open || candidate != self.record.candidate {
                    self.confirm(candidate, Some(reply), ports);
                }
                self.handle_receipt(reply.request, ports);
            }
            Packet::Payload { combined, payload }
                if combined == frame::combined(&self.record.candidate) =>
            {
                if self.phase == Phase::Absent {
                    self.confirm(&self.record.candidate.clone(), None, ports);
                }
                self.handle_payload(payload, reply, ports, now);
            }
            Packet::Payload { combined, .. } => {
                ports.count("dropped_outdated");
                // The hub has forgotten this channel. The program's next attempt succeeds.
                if let Some(candidate) =
                    frame::candidate(combined).filter(|_| self.phase == Phase::Absent)
                {
                    self.confirm(candidate, None, ports);
                }
            }
            Packet::Ack => self.handle_receipt(reply.request, ports),
        }
    }

    pub(crate) fn handle_event(
        &mut self,
        event: Event,
        peer: Party,
        ports: &mut Ports,
        now: Instant,
    ) {
        self.update(ports, |record| record.peer = Some(peer));
        if !self.is_allowed(ports) {
            return ports.count("refused_by_policy");
        }
        match event {
            Event::Open { is_reply } => {
                if self.phase != Phase::Open {
                    invite(&self.address, self.program(), ports);
                }
                if !is_reply {
                    self.announce(true, ports);
                }
                self.rewind(ports);
            }
            Event::Data {
                position,
                previous,
                payload,
            } => self.handle_data(position, previous, payload, ports),
            Event::Ack(position) => {
                self.used = now;
                self.handle_ack(position, ports);
            }
        }
    }

    /// Handles evidence that the local end exists. A worker cannot answer an invitation, so this
    /// stands in for its answer.
    pub(crate) fn handle_presence(&mut self, ports: &mut Ports) {
        if self.belongs_to_worker() && self.is_allowed(ports) {
            self.confirm(&self.record.candidate.clone(), None, ports);
        }
    }

    pub(crate) fn handle_disconnect(&mut self, now: Instant) {
        self.phase = Phase::Absent;
        self.outbound.interrupt(now);
    }

    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        now >= self.used + CHANNEL_LIFETIME && (self.phase == Phase::Absent || self.queued() > 0)
    }

    /// Deletes the stored state.
    pub(crate) fn remove(mut self, ports: &mut Ports) {
        self.discard_queue(ports);
        self.forget_recent(ports, |_| true);
        self.store(Item::Record, None, ports);
    }

    /// Handles evidence that the program has the channel.
    fn confirm(&mut self, candidate: &str, reply: Option<&Reply>, ports: &mut Ports) {
        if candidate != self.record.candidate {
            self.phase = Phase::Absent;
            self.forget_recent(ports, |_| true);
            self.outbound.sees_all_attempts = reply.is_some();
            self.update(ports, |record| record.candidate = candidate.into());
        }
        let phase = if self.is_allowed(ports) {
            Phase::Open
        } else {
            Phase::Waiting
        };
        if let (Phase::Open, Some(reply)) = (phase, reply) {
            ports.send_frame(self.program(), |id| {
                frame::response(id, &self.address, candidate, reply)
            });
        }
        if std::mem::replace(&mut self.phase, phase) != phase {
            self.inbound = inbound::Inbound::default();
            self.announce(false, ports);
        }
    }

    fn announce(&self, is_reply: bool, ports: &mut Ports) {
        if self.phase != Phase::Absent || self.queued() > 0 {
            self.send(Event::Open { is_reply }, ports);
        }
    }

    /// Whether both ends exist and one of them may open the channel.
    fn is_allowed(&self, ports: &Ports) -> bool {
        let is_credible = || {
            self.node
                .as_ref()
                .is_none_or(|node| ports.hub_may(node, Action::Channel, self.program()))
        };
        let Record { own, peer, .. } = &self.record;
        peer.as_ref()
            .is_some_and(|peer| own.is_granted || (peer.is_granted && is_credible()))
    }

    /// Whether the local end is a worker. The package drops a worker's responses and
    /// acknowledgements at the first hop.
    fn belongs_to_worker(&self) -> bool {
        self.address.local != self.program()
    }

    fn send(&self, event: Event, ports: &mut Ports) {
        let Some(node) = &self.node else { return };
        let Address {
            local,
            remote,
            name,
        } = self.address.clone();
        let address = Address {
            local: remote,
            remote: local,
            name,
        };
        ports.send_message(
            node,
            &Message::Channel {
                address,
                is_granted: self.record.own.is_granted,
                event,
            },
        );
    }

    fn update(&mut self, ports: &mut Ports, change: impl FnOnce(&mut Record)) {
        let before = self.record.clone();
        change(&mut self.record);
        if self.record != before {
            self.store(Item::Record, Some(encode(&self.record)), ports);
        }
    }

    fn store(&self, item: Item, value: Option<Bytes>, ports: &mut Ports) {
        // A digest that a crash brings back only causes a trial.
        let may_wait = matches!(item, Item::Recent(_)) && value.is_none();
        ports.outputs.push_back(Output::Store {
            key: encode((&self.address, item)),
            value,
        });
        ports.outputs.extend((!may_wait).then_some(Output::Sync));
    }
}

/// Asks a program for its end of a channel. The request also appears in its `listenForChannel`.
pub(crate) fn invite(address: &Address, program: &str, ports: &mut Ports) {
    if ports.program_has_room(program) {
        ports.send_frame(program, |id| frame::request(id, address));
        if address.local != program {
            ports.send_frame(program, frame::edge_added);
            ports.send_frame(program, frame::topology_request);
        }
    }
}
