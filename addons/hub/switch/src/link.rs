//! Handles the messages of other hubs, which may be hostile. A hub may use only the names of its own
//! programs. It cannot create a channel here: only a local program can.

use std::time::Instant;

use hub_engine::Action;

use crate::channel::{Party, invite};
use crate::message::{Address, Event, Message, Names};
use crate::{Switch, frame, topic};

impl Switch {
    pub(crate) fn handle_link(&mut self, node: &str, bytes: &[u8], now: Instant) {
        match Message::parse(bytes) {
            Some(Message::Names(names)) => {
                self.directory.claims.insert(node.into(), names);
                self.apply_names(node);
            }
            Some(Message::Broadcast { source, channel, payload }) => {
                self.handle_broadcast(node, source, channel, payload)
            }
            Some(Message::Channel { address, is_granted, event }) => {
                self.handle_event(node, &address, is_granted, event, now)
            }
            None => self.ports.count("dropped_malformed"),
        }
    }

    /// Sends the local names to all hubs, which then repeat the handshakes of their channels.
    pub(crate) fn advertise(&mut self) {
        let message = Message::Names(self.local_names().clone());
        for node in self.ports.links.keys().cloned().collect::<Vec<_>>() {
            self.ports.send_message(&node, &message);
        }
        self.apply_names(&self.ports.node.clone());
    }

    pub(crate) fn local_names(&mut self) -> &mut Names {
        self.directory.claims.entry(self.ports.node.clone()).or_default()
    }

    /// Refreshes the channels to a node, and those whose other end has moved.
    fn apply_names(&mut self, node: &str) {
        self.directory.update();
        for (address, channel) in &mut self.channels {
            let current = self.directory.resolve(&address.remote).map(|(_, node)| node.as_str());
            if current == Some(node) || current != channel.node.as_deref() {
                channel.refresh(&self.directory, &mut self.ports);
            }
        }
    }

    fn handle_broadcast(&mut self, node: &str, source: &str, channel: &str, payload: &[u8]) {
        let Some(sender) = self.directory.program_at(node, source) else {
            return self.ports.count("dropped_foreign_name");
        };
        let topic = topic(channel);
        if !self.ports.hub_may(node, Action::Publish, &topic) {
            return self.ports.count("dropped_by_policy");
        }
        let listens = |name: &&String| {
            *name != sender && self.ports.program_may(name, Action::Subscribe, &topic) == Some(true)
        };
        for program in self.ports.programs.keys().filter(listens).cloned().collect::<Vec<_>>() {
            if self.ports.program_has_room(&program) {
                self.ports.send_frame(&program, |id| frame::broadcast(id, source, channel, payload));
            } else {
                self.ports.count("dropped_broadcasts");
            }
        }
    }

    fn handle_event(&mut self, node: &str, address: &Address, is_granted: bool, event: Event, now: Instant) {
        let Some(peer) = self.directory.program_at(node, &address.remote) else {
            return self.ports.count("dropped_foreign_name");
        };
        if let Some(channel) = self.channels.get_mut(address) {
            return channel.handle_event(
                event,
                Party { program: peer.clone(), is_granted },
                &mut self.ports,
                now,
            );
        }
        let Some(program) = self.directory.program_at(&self.ports.node, &address.local) else { return };
        let is_allowed = (is_granted && self.ports.hub_may(node, Action::Channel, program))
            || self.ports.program_may(program, Action::Channel, peer) == Some(true);
        if !is_allowed {
            self.ports.count("refused_by_policy");
        } else if matches!(event, Event::Open { .. } | Event::Data { previous: 0, .. }) {
            invite(address, program, &mut self.ports);
        }
    }
}
