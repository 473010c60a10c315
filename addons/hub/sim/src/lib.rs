//! Runs one [`Engine`] of several hubs in virtual time, with delay, partitions and crashes.
//!
//! Links behave like TCP: messages arrive in order, and those in flight are lost when a link fails. Tests act as the
//! programs. A seed always gives the same result.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hub_engine::{Bytes, ConnectionId, Engine, Grants, Identity, NodeId, Output, Start};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// The wall clock at the start of a simulation.
const UNIX: Duration = Duration::from_secs(1_800_000_000);

/// Hubs, numbered from 0, with their links and programs.
pub struct Mesh<E> {
    /// The one-way delay of links. Each message takes up to 50% longer.
    pub delay: Duration,
    hubs: Vec<Hub<E>>,
    ends: BTreeMap<ConnectionId, End>,
    create: Box<dyn Fn(Start, Instant) -> E>,
    random: ChaCha8Rng,
    start: Instant,
    now: Instant,
    link_bytes: usize,
}

struct Hub<E> {
    engine: E,
    stored: BTreeMap<Bytes, Bytes>,
    grants: Grants,
    deadline: Option<Instant>,
}

/// A hub's end of a connection.
#[derive(Default)]
struct End {
    hub: usize,
    /// The other end of a link; `None` for a program.
    other: Option<ConnectionId>,
    /// Messages for the hub, with their time of arrival.
    inbound: VecDeque<(Instant, Bytes)>,
    /// Messages that the program has not read.
    outbound: Vec<Bytes>,
    is_paused: bool,
    is_closed: bool,
}

/// The node ID of a hub.
#[must_use]
pub fn node(hub: usize) -> NodeId {
    format!("node{hub}")
}

impl<E: Engine> Mesh<E> {
    /// Starts `count` hubs that may do everything, and links all of them. `create` also runs at each restart.
    pub fn new(
        count: usize,
        seed: u64,
        create: impl Fn(Start, Instant) -> E + 'static,
        now: Instant,
    ) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let hub = |hub| {
            let start =
                Start { node: node(hub), seed: random.next_u64(), unix: UNIX, stored: BTreeMap::new() };
            Hub { engine: create(start, now), stored: BTreeMap::new(), grants: Grants::all(), deadline: None }
        };
        let hubs = (0..count).map(hub).collect();
        let delay = Duration::from_millis(10);
        let ends = BTreeMap::new();
        let create = Box::new(create);
        let mut mesh = Self { delay, hubs, ends, create, random, start: now, now, link_bytes: 0 };
        mesh.heal();
        mesh
    }

    /// Lets time pass.
    pub fn run(&mut self, duration: Duration) {
        let until = self.now + duration;
        loop {
            let readable = self.ends.iter().filter(|(_, end)| !end.is_paused && !end.is_closed);
            let arrivals =
                readable.filter_map(|(id, end)| Some((end.inbound.front()?.0, end.hub, Some(*id))));
            let deadlines =
                self.hubs.iter().enumerate().filter_map(|(i, hub)| Some((hub.deadline?, i, None)));
            let Some((at, hub, id)) = arrivals.chain(deadlines).min().filter(|next| next.0 <= until) else {
                break;
            };
            self.now = self.now.max(at);
            match id {
                Some(id) => self.deliver(id),
                None => self.with(hub, E::handle_timeout),
            }
        }
        self.now = until;
    }

    /// Connects a program to a hub.
    pub fn connect(&mut self, hub: usize, name: &str, grants: Grants) -> ConnectionId {
        let id = self.add_end(hub);
        self.with(hub, |engine, now| engine.handle_open(id, Identity::Program(name.into()), grants, now));
        id
    }

    /// Sends a message from a program. The hub handles it at once, unless it has paused the connection.
    pub fn send(&mut self, id: ConnectionId, message: impl Into<Bytes>) {
        let now = self.now;
        self.end(id).inbound.push_back((now, message.into()));
        self.run(Duration::ZERO);
    }

    /// Reads the messages that wait for a program. A program that does not read counts as slow.
    pub fn receive(&mut self, id: ConnectionId) -> Vec<Bytes> {
        let messages = std::mem::take(&mut self.end(id).outbound);
        let bytes = messages.iter().map(Bytes::len).sum();
        self.with(self.ends[&id].hub, |engine, now| engine.handle_sent(id, bytes, now));
        messages
    }

    /// Closes a connection without warning.
    pub fn close(&mut self, id: ConnectionId) {
        for id in [id].into_iter().chain(self.ends[&id].other) {
            if !std::mem::replace(&mut self.end(id).is_closed, true) {
                self.with(self.ends[&id].hub, |engine, now| engine.handle_close(id, now));
            }
        }
    }

    /// Whether a connection is closed.
    #[must_use]
    pub fn is_closed(&self, id: ConnectionId) -> bool {
        self.ends[&id].is_closed
    }

    /// Whether the hub has stopped reading from a connection.
    #[must_use]
    pub fn is_paused(&self, id: ConnectionId) -> bool {
        self.ends[&id].is_paused
    }

    /// The end at `hub` of its link to `other`. Pass it to [`Mesh::send`] to forge a message from `other`.
    #[must_use]
    pub fn link(&self, hub: usize, other: usize) -> Option<ConnectionId> {
        let mut open = self.ends.iter().filter(|(_, end)| !end.is_closed && end.hub == hub);
        open.find(|(_, end)| end.other.is_some_and(|id| self.ends[&id].hub == other)).map(|(id, _)| *id)
    }

    /// Breaks the link between two hubs until [`Mesh::heal`].
    pub fn cut(&mut self, hub: usize, other: usize) {
        if let Some(id) = self.link(hub, other) {
            self.close(id);
        }
    }

    /// Opens all missing links.
    pub fn heal(&mut self) {
        for (a, b) in (0..self.hubs.len()).flat_map(|a| (0..a).map(move |b| (a, b))) {
            if self.link(a, b).is_some() {
                continue;
            }
            let at_a = self.add_end(a);
            let at_b = self.add_end(b);
            for (hub, id, other, other_id) in [(a, at_a, b, at_b), (b, at_b, a, at_a)] {
                self.end(id).other = Some(other_id);
                let grants = self.hubs[other].grants.clone();
                self.with(hub, |engine, now| engine.handle_open(id, Identity::Hub(node(other)), grants, now));
            }
        }
    }

    /// Kills a hub and starts it from its stored state. It has no links until [`Mesh::heal`].
    pub fn restart(&mut self, hub: usize) {
        let seed = self.random.next_u64();
        let unix = UNIX + (self.now - self.start);
        let start = Start { node: node(hub), seed, unix, stored: self.hubs[hub].stored.clone() };
        self.hubs[hub].engine = (self.create)(start, self.now);
        let ids: Vec<_> = self.ends.iter().filter(|(_, end)| end.hub == hub).map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.close(id));
        self.with(hub, |_, _| ());
    }

    /// Changes the grants that the other hubs apply to `hub`.
    pub fn set_grants(&mut self, hub: usize, grants: &Grants) {
        self.hubs[hub].grants = grants.clone();
        for other in 0..self.hubs.len() {
            if let Some(id) = self.link(other, hub) {
                self.with(other, |engine, now| engine.handle_grants(id, grants.clone(), now));
            }
        }
    }

    /// Calls an engine, then carries out its outputs.
    pub fn with<T>(&mut self, hub: usize, call: impl FnOnce(&mut E, Instant) -> T) -> T {
        let result = call(&mut self.hubs[hub].engine, self.now);
        loop {
            match self.hubs[hub].engine.poll_output(self.now) {
                Output::Send(id, message) => self.transmit(id, message),
                Output::Pause(id) => self.end(id).is_paused = true,
                Output::Resume(id) => self.end(id).is_paused = false,
                Output::Close(id) => self.close(id),
                Output::Store { key, value: Some(value) } => drop(self.hubs[hub].stored.insert(key, value)),
                Output::Store { key, value: None } => drop(self.hubs[hub].stored.remove(&key)),
                Output::Wait(deadline) => {
                    self.hubs[hub].deadline = deadline;
                    return result;
                }
            }
        }
    }

    /// The bytes that all links have carried.
    #[must_use]
    pub fn link_bytes(&self) -> usize {
        self.link_bytes
    }

    /// A random number below `bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        self.random.next_u32() as usize % bound
    }

    fn transmit(&mut self, id: ConnectionId, message: Bytes) {
        let Some(other) = self.ends[&id].other else { return self.end(id).outbound.push(message) };
        assert!(
            message.len() <= hub_engine::LINK_MESSAGE_MAX,
            "a link message must fit the limit, but has {} bytes",
            message.len()
        );
        self.link_bytes += message.len();
        let at = self.now + self.delay * (100 + self.below(50) as u32) / 100;
        self.end(other).inbound.push_back((at, message));
    }

    fn deliver(&mut self, id: ConnectionId) {
        let Some((_, message)) = self.end(id).inbound.pop_front() else { return };
        if let Some(other) = self.ends[&id].other {
            self.with(self.ends[&other].hub, |engine, now| engine.handle_sent(other, message.len(), now));
        }
        self.with(self.ends[&id].hub, |engine, now| engine.handle_message(id, message, now));
    }

    fn add_end(&mut self, hub: usize) -> ConnectionId {
        let id = ConnectionId(self.ends.len() as u64);
        self.ends.insert(id, End { hub, ..End::default() });
        id
    }

    fn end(&mut self, id: ConnectionId) -> &mut End {
        self.ends.get_mut(&id).expect("ends are never removed")
    }
}
