//! Handles the frames of local programs.

use std::time::Instant;

use hub_engine::{Action, ConnectionId};

use crate::channel::Channel;
use crate::frame::{self, Frame, Packet, Reply};
use crate::limits::{CHANNELS_MAX, EXPIRY_INTERVAL, PROBE_INTERVAL};
use crate::link::{Address, Message};
use crate::ports::Program;
use crate::resend::Probes;
use crate::stall::{self, Stalls};
use crate::{Switch, topic};

impl Switch {
    pub(crate) fn handle_frame(
        &mut self,
        id: ConnectionId,
        program: &str,
        frame: Frame,
        now: Instant,
    ) {
        let is_admitted = self
            .ports
            .programs
            .get(program)
            .is_some_and(|admitted| admitted.id == id);
        match frame {
            Frame::Init(name) if !is_admitted => self.admit(id, program, name, now),
            _ if !is_admitted => self.ports.count("dropped_malformed"),
            Frame::Init(_) => self.ports.count("dropped_malformed"),
            Frame::EdgeAdded => {
                // The first packet recovers requests from before the edge existed. The second one
                // finds workers.
                self.ports.send_frame(program, frame::edge_added);
                self.ports.send_frame(program, frame::topology_request);
            }
            Frame::Echo(probe) => self.handle_echo(program, probe, now),
            Frame::TopologyRequest(source, reply) => {
                for (name, edges) in self
                    .directory
                    .topology(&self.ports.node, self.ports.links.keys())
                {
                    let response =
                        |id: &str| frame::topology_response(id, &reply, source, &name, &edges);
                    self.ports.send_frame(program, response);
                }
            }
            Frame::TopologyResponse(name) => {
                if self.learn(program, name) {
                    let channels = self
                        .channels
                        .iter_mut()
                        .filter(|(address, _)| address.local == name);
                    channels.for_each(|(_, channel)| channel.handle_presence(&mut self.ports));
                }
            }
            Frame::Broadcast {
                source,
                channel,
                payload,
            } => self.broadcast(program, source, channel, payload),
            Frame::Direct(address) => stall::refuse_direct(&address, &mut self.ports),
            Frame::Channel(address, packet, reply) => {
                self.handle_packet(program, &address, packet, &reply, now)
            }
        }
    }

    fn admit(&mut self, id: ConnectionId, program: &str, name: &str, now: Instant) {
        // The package reconnects, without a pause, only after it has received this answer.
        // Reconnecting would not fix a wrong name.
        if name != program {
            self.ports.count("refused_wrong_name");
            return self.close(id, now);
        }
        self.ports.send(id, frame::init(name));
        if self.is_connected(name) || self.directory.owners.get(name) != Some(&self.ports.node) {
            self.ports.count("refused_name_taken");
            return self.close(id, now);
        }
        let probes = Probes {
            latest: now,
            answered: now,
        };
        self.ports.programs.insert(
            name.into(),
            Program {
                id,
                connected: now,
                probes,
                stalls: Stalls::new(now),
            },
        );
        self.learn(program, name);
        self.refresh(|channel| channel.program() == program);
    }

    /// Returns whether the program may use a name. A free name is assigned to the program.
    fn learn(&mut self, program: &str, name: &str) -> bool {
        if self.directory.claim(&self.ports.node, program, name) {
            self.remove_channels(|address, channel| {
                address.local == name && channel.program() != program
            });
            self.advertise();
        }
        let is_own = self
            .directory
            .resolve(name)
            .is_some_and(|(holder, _)| holder == program);
        if !is_own {
            self.ports.count("dropped_foreign_name");
        }
        is_own
    }

    fn handle_echo(&mut self, program: &str, probe: &str, now: Instant) {
        let answered = self.ports.record_echo(program, probe);
        for channel in self
            .channels
            .values_mut()
            .filter(|channel| channel.program() == program)
        {
            match answered {
                Some(answered) => {
                    channel.forget_recent(&mut self.ports, |recent| recent.settle(answered, now))
                }
                None => channel.handle_receipt(probe, &mut self.ports),
            }
        }
        self.probe_at.get_or_insert(now + PROBE_INTERVAL);
    }

    /// Probes the programs that may still resend. Each answer schedules the next round.
    pub(crate) fn probe(&mut self, now: Instant) {
        for channel in self
            .channels
            .values()
            .filter(|channel| channel.needs_probes())
        {
            let program = self.ports.programs.get(channel.program());
            if program.is_some_and(|program| program.probes.answered == program.probes.latest) {
                self.ports.probe(channel.program(), now);
            }
        }
    }

    fn broadcast(&mut self, program: &str, source: &str, channel: &str, payload: &[u8]) {
        let topic = topic(channel);
        if self.ports.program_may(program, Action::Publish, &topic) != Some(true) {
            return self.ports.count("dropped_by_policy");
        }
        if !self.learn(program, source) {
            return;
        }
        for (node, names) in &self.directory.claims {
            if names.is_empty() || !self.ports.hub_may(node, Action::Subscribe, &topic) {
                continue;
            }
            if self.ports.hub_has_room(node) {
                self.ports.send_message(
                    node,
                    &Message::Broadcast {
                        source,
                        channel,
                        payload: payload.into(),
                    },
                );
            } else {
                self.ports.count("dropped_broadcasts");
            }
        }
    }

    fn handle_packet(
        &mut self,
        program: &str,
        address: &Address,
        packet: Packet,
        reply: &Reply,
        now: Instant,
    ) {
        if reply.is_returned || !self.learn(program, &address.local) {
            return;
        }
        self.ports
            .programs
            .get_mut(program)
            .into_iter()
            .for_each(|program| program.stalls.handle_packet(address));
        if !self.channels.contains_key(address) && self.make_room(program) {
            let mut channel = Channel::new(address.clone(), program, self.ports.random(), now);
            channel.refresh(&self.directory, &mut self.ports);
            self.channels.insert(address.clone(), channel);
            self.expire_at.get_or_insert(now + EXPIRY_INTERVAL);
        }
        match self.channels.get_mut(address) {
            Some(channel) => channel.handle_packet(packet, reply, &mut self.ports, now),
            None => self.ports.count("refused_channels"),
        }
    }

    /// Returns whether the program can have another channel, if necessary in place of an idle one.
    fn make_room(&mut self, program: &str) -> bool {
        let channels = self
            .channels
            .iter()
            .filter(|(_, channel)| channel.program() == program);
        if channels.clone().count() < CHANNELS_MAX {
            return true;
        }
        let idle = channels
            .filter(|(_, channel)| channel.queued() == 0)
            .min_by_key(|(_, channel)| channel.used);
        let Some(idle) = idle.map(|(address, _)| address.clone()) else {
            return false;
        };
        self.remove_channels(|address, _| *address == idle);
        true
    }
}
