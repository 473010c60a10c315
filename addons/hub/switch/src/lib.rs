//! A switch for the channels of the npm package `@livestore/webmesh`, without I/O.
//!
//! The package expects answers within 100 ms and breaks on an outdated channel ID, so its protocol
//! ends at the local hub. Each program has a channel with its hub, which acts as the peer. Hubs
//! exchange numbered messages:
//!
//! 1. `frame` parses a program's packet, and `program` checks its source.
//! 2. `resend` filters the package's retries. `channel::outbound` stores the message and
//!    acknowledges it.
//! 3. `link` checks the message at the other hub, and `channel::inbound` sends it to the program
//!    there.
//! 4. That program's acknowledgement deletes the stored message.
//!
//! Must never: acknowledge a message without storing it, or send a program bytes that it cannot
//! decode.

mod channel;
mod directory;
mod frame;
mod limits;
mod link;
mod msgpack;
mod ports;
mod program;
mod resend;
mod stall;

use std::collections::BTreeMap;
use std::time::Instant;

use hub_engine::{
    Bytes, ConnectionId, Engine, Grants, Identity, MESSAGE_MAX, NodeId, Output, Start,
};

use crate::channel::Channel;
use crate::directory::Directory;
use crate::frame::Frame;
use crate::limits::EXPIRY_INTERVAL;
use crate::link::{Address, Message};
use crate::ports::{Connection, Ports};

/// The channels of one hub.
pub struct Switch {
    ports: Ports,
    directory: Directory,
    channels: BTreeMap<Address, Channel>,
    probe_at: Option<Instant>,
    expire_at: Option<Instant>,
}

impl Switch {
    /// Creates a switch with the channels and undelivered messages of earlier runs.
    #[must_use]
    pub fn new(start: Start, now: Instant) -> Self {
        let mut ports = Ports {
            node: start.node,
            seed: start.seed,
            ..Ports::default()
        };
        let channels = Channel::restore(start.stored, &mut ports, now);
        let expire_at = (!channels.is_empty()).then_some(now + EXPIRY_INTERVAL);
        Self {
            ports,
            directory: Directory::default(),
            channels,
            probe_at: None,
            expire_at,
        }
    }

    /// Sets the registered names and the node that owns each. Call it before the first connection
    /// and after each change. A program whose name this node no longer owns loses its connection
    /// and its channels.
    pub fn handle_owners(&mut self, owners: BTreeMap<String, NodeId>, now: Instant) {
        if owners == self.directory.owners {
            return;
        }
        let before = std::mem::replace(&mut self.directory.owners, owners.clone());
        let own = self.ports.node.clone();
        let is_lost = |name: &str| {
            owners
                .get(name)
                .map_or(before.contains_key(name), |node| *node != own)
        };
        self.remove_channels(|address, channel| {
            is_lost(channel.program())
                || (address.local != channel.program() && owners.contains_key(&address.local))
        });
        let lost = self.ports.programs.iter().filter(|(name, _)| is_lost(name));
        for id in lost.map(|(_, program)| program.id).collect::<Vec<_>>() {
            self.close(id, now);
        }
        self.local_names()
            .retain(|name, program| name == program || !owners.contains_key(name));
        self.directory.claims.retain(|node, _| {
            self.ports.links.contains_key(node) || owners.values().any(|owner| owner == node)
        });
        self.advertise();
        self.refresh(|_| true);
    }

    /// Whether a program with this name is connected to this hub.
    #[must_use]
    pub fn is_connected(&self, name: &str) -> bool {
        self.ports.programs.contains_key(name)
    }

    fn refresh(&mut self, is_affected: impl Fn(&Channel) -> bool) {
        for channel in self
            .channels
            .values_mut()
            .filter(|channel| is_affected(channel))
        {
            channel.refresh(&self.directory, &mut self.ports);
        }
    }

    /// Repeats the handshakes of a connection's channels, from both ends.
    fn resynchronise(&mut self, identity: &Identity) {
        match identity {
            Identity::Hub(node) => {
                let names = Message::Names(self.local_names().clone());
                self.ports.send_message(node, &names);
                self.refresh(|channel| channel.node.as_ref() == Some(node));
            }
            Identity::Program(name) => {
                self.refresh(|channel| channel.program() == name);
                self.advertise();
            }
        }
    }

    fn remove_channels(&mut self, is_over: impl Fn(&Address, &Channel) -> bool) {
        for (_, channel) in self
            .channels
            .extract_if(.., |address, channel| is_over(address, channel))
        {
            channel.remove(&mut self.ports);
        }
    }

    fn close(&mut self, id: ConnectionId, now: Instant) {
        self.ports.outputs.push_back(Output::Close(id));
        self.handle_close(id, now);
    }
}

impl Engine for Switch {
    fn handle_open(&mut self, id: ConnectionId, identity: Identity, grants: Grants, _: Instant) {
        let connection = Connection {
            identity: identity.clone(),
            grants,
            unsent: 0,
            is_congested: false,
        };
        self.ports.connections.insert(id, connection);
        if let Identity::Hub(node) = &identity {
            self.ports.links.insert(node.clone(), id);
            self.resynchronise(&identity);
        }
    }

    fn handle_message(&mut self, id: ConnectionId, message: Bytes, now: Instant) {
        let Some(connection) = self.ports.connections.get(&id) else {
            return;
        };
        match connection.identity.clone() {
            Identity::Hub(node) => self.handle_link(&node, &message, now),
            Identity::Program(name) => match Frame::parse(&message) {
                Some(frame) if message.len() <= MESSAGE_MAX => {
                    self.handle_frame(id, &name, frame, now)
                }
                _ => self.ports.count("dropped_malformed"),
            },
        }
    }

    fn handle_sent(&mut self, id: ConnectionId, bytes: usize, _: Instant) {
        let Some(connection) = self.ports.connections.get_mut(&id) else {
            return;
        };
        connection.unsent = connection.unsent.saturating_sub(bytes);
        if connection.unsent > 0 || !std::mem::take(&mut connection.is_congested) {
            return;
        }
        match connection.identity.clone() {
            Identity::Hub(_) => {
                // Start at a random channel, so that busy channels cannot starve the later ones.
                let first = self.ports.random() as usize % self.channels.len().max(1);
                for skipped in [first, 0] {
                    let channels = self.channels.values_mut().skip(skipped);
                    channels.for_each(|channel| channel.transmit(&mut self.ports));
                }
            }
            program @ Identity::Program(_) => self.resynchronise(&program),
        }
    }

    fn handle_grants(&mut self, id: ConnectionId, grants: Grants, _: Instant) {
        let Some(connection) = self.ports.connections.get_mut(&id) else {
            return;
        };
        if connection.grants != grants {
            connection.grants = grants;
            let identity = connection.identity.clone();
            self.resynchronise(&identity);
        }
    }

    fn handle_close(&mut self, id: ConnectionId, now: Instant) {
        let Some(connection) = self.ports.connections.remove(&id) else {
            return;
        };
        self.ports.links.retain(|_, link| *link != id);
        if let Identity::Program(name) = connection.identity
            && self
                .ports
                .programs
                .get(&name)
                .is_some_and(|program| program.id == id)
        {
            self.ports.programs.remove(&name);
            let channels = self
                .channels
                .values_mut()
                .filter(|channel| channel.program() == name);
            channels.for_each(|channel| channel.handle_disconnect(now));
            self.local_names().retain(|_, program| *program != name);
            self.advertise();
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.probe_at.take_if(|at| *at <= now).is_some() {
            self.probe(now);
        }
        self.report_stalls(now);
        if self.expire_at.is_some_and(|at| at <= now) {
            self.remove_channels(|_, channel| channel.is_expired(now));
            self.expire_at = (!self.channels.is_empty()).then_some(now + EXPIRY_INTERVAL);
        }
    }

    fn poll_output(&mut self, now: Instant) -> Output {
        loop {
            if let Some(id) = self.ports.overflowed.pop_first() {
                self.ports.count("closed_not_reading");
                self.close(id, now);
            } else if let Some(output) = self.ports.outputs.pop_front() {
                return output;
            } else if let Some(message) = self.ports.loopback.pop_front() {
                self.handle_link(&self.ports.node.clone(), &message, now);
            } else {
                let stalls = self
                    .ports
                    .programs
                    .values()
                    .filter_map(|program| program.stalls.check_at);
                return Output::Wait(stalls.chain(self.probe_at).chain(self.expire_at).min());
            }
        }
    }

    fn statistics(&self) -> BTreeMap<&'static str, u64> {
        let gauges = [
            ("programs", self.ports.programs.len()),
            ("channels", self.channels.len()),
            (
                "queued_messages",
                self.channels.values().map(Channel::queued).sum(),
            ),
            ("queued_bytes", self.ports.queued_bytes),
        ];
        let mut statistics = self.ports.counters.clone();
        statistics.extend(gauges.map(|(name, value)| (name, value as u64)));
        statistics
    }
}

/// The topic under which the access policy governs a broadcast channel.
fn topic(channel: &str) -> String {
    format!("webmesh/{channel}")
}
