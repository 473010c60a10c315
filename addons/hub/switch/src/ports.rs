//! The switch's connections, its queue of outputs and its counters.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use hub_engine::{Action, Bytes, ConnectionId, Grants, Identity, NodeId, Output, Report, encode};

use crate::frame;
use crate::limits::{UNSENT_CONGESTED, UNSENT_MAX};
use crate::link::{Message, digest};
use crate::resend::Probes;
use crate::stall::Stalls;

#[derive(Default)]
pub(crate) struct Ports {
    pub(crate) node: NodeId,
    pub(crate) seed: u64,
    pub(crate) connections: BTreeMap<ConnectionId, Connection>,
    /// The programs that have completed the handshake.
    pub(crate) programs: BTreeMap<String, Program>,
    pub(crate) links: BTreeMap<NodeId, ConnectionId>,
    /// Messages to this hub. Channels within one machine use the same code as all others.
    pub(crate) loopback: VecDeque<Bytes>,
    /// Connections to close because they do not read.
    pub(crate) overflowed: BTreeSet<ConnectionId>,
    pub(crate) outputs: VecDeque<Output>,
    pub(crate) counters: BTreeMap<&'static str, u64>,
    /// The size of all channels' queues.
    pub(crate) queued_bytes: usize,
    pub(crate) serial: u64,
}

pub(crate) struct Connection {
    pub(crate) identity: Identity,
    pub(crate) grants: Grants,
    pub(crate) unsent: usize,
    /// Set when too many bytes are unsent, and cleared when none are.
    pub(crate) is_congested: bool,
}

pub(crate) struct Program {
    pub(crate) id: ConnectionId,
    pub(crate) connected: Instant,
    pub(crate) probes: Probes,
    pub(crate) stalls: Stalls,
}

impl Ports {
    pub(crate) fn send(&mut self, id: ConnectionId, message: Bytes) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        if connection.unsent >= UNSENT_MAX {
            self.overflowed.insert(id);
        } else {
            connection.unsent += message.len();
            connection.is_congested |= connection.unsent >= UNSENT_CONGESTED;
            self.outputs.push_back(Output::Send(id, message));
        }
    }

    /// Sends the frame that `build` makes from an unused packet ID.
    pub(crate) fn send_frame(&mut self, program: &str, build: impl FnOnce(&str) -> Bytes) {
        let Some(id) = self.programs.get(program).map(|program| program.id) else {
            return;
        };
        let frame = build(&format!("{:x}", self.random()));
        self.send(id, frame);
    }

    pub(crate) fn send_message(&mut self, node: &str, message: &Message) {
        if node == self.node {
            self.loopback.push_back(encode(message));
        } else if let Some(id) = self.links.get(node) {
            self.send(*id, encode(message));
        }
    }

    pub(crate) fn report(&mut self, text: String, detail: String, is_problem: bool) {
        self.outputs
            .push_back(Output::Report(Report::new(text, detail, is_problem)));
    }

    /// Sends a probe whose ID contains the current time.
    pub(crate) fn probe(&mut self, name: &str, now: Instant) -> Option<Probes> {
        let program = self.programs.get_mut(name)?;
        program.probes.latest = now.max(program.probes.latest + Duration::from_nanos(1));
        let probes = program.probes;
        let nanos = (program.probes.latest - program.connected).as_nanos();
        self.send_frame(name, |id| frame::probe(&format!("{nanos}@{id}")));
        Some(probes)
    }

    /// Records the answer to a probe, and returns the time at which the probe was sent.
    pub(crate) fn record_echo(&mut self, name: &str, id: &str) -> Option<Instant> {
        let program = self.programs.get_mut(name)?;
        let sent = program
            .connected
            .checked_add(Duration::from_nanos(id.split_once('@')?.0.parse().ok()?))?;
        program.probes.answered = sent.min(program.probes.latest);
        Some(program.probes.answered)
    }

    pub(crate) fn has_room(&self, id: ConnectionId) -> bool {
        self.connections
            .get(&id)
            .is_some_and(|connection| !connection.is_congested)
    }

    pub(crate) fn program_has_room(&self, name: &str) -> bool {
        self.programs
            .get(name)
            .is_some_and(|program| self.has_room(program.id))
    }

    pub(crate) fn hub_has_room(&self, node: &str) -> bool {
        node == self.node || self.links.get(node).is_some_and(|id| self.has_room(*id))
    }

    /// Whether the policy allows a program an action. `None` if it is not connected.
    pub(crate) fn program_may(&self, program: &str, action: Action, name: &str) -> Option<bool> {
        Some(
            self.connections
                .get(&self.programs.get(program)?.id)?
                .grants
                .allows(action, name),
        )
    }

    /// Whether the policy allows a hub an action. Without a link there is nothing to restrict.
    pub(crate) fn hub_may(&self, node: &str, action: Action, name: &str) -> bool {
        let link = self.links.get(node).and_then(|id| self.connections.get(id));
        link.is_none_or(|link| link.grants.allows(action, name))
    }

    pub(crate) fn count(&mut self, counter: &'static str) {
        *self.counters.entry(counter).or_default() += 1;
    }

    /// A number that differs at each call and in each run. It is not secret.
    pub(crate) fn random(&mut self) -> u64 {
        self.serial += 1;
        digest(
            [self.serial, self.seed]
                .map(u64::to_le_bytes)
                .as_flattened(),
        )
    }
}
