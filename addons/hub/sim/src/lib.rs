//! Runs one [`Engine`] of several hubs in virtual time, with delay, partitions, crashes and lost
//! writes.
//!
//! Links behave like TCP: messages arrive in order, and those in flight are lost when a link fails.
//! Tests act as the programs. The disk runs the hub's real group commits. A seed always gives the
//! same result.

mod hub;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hub_engine::{
    Bytes, Commits, ConnectionId, Engine, Grants, Identity, NodeId, Output, Report, Start,
};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::hub::Hub;

/// The wall clock at the start of a simulation.
pub const UNIX: Duration = Duration::from_secs(1_800_000_000);

/// Hubs, numbered from 0, with their links and programs.
pub struct Mesh<E> {
    /// The one-way delay of links. Each message takes up to 50% longer.
    pub delay: Duration,
    /// The longest time that a commit takes.
    pub disk_delay: Duration,
    hubs: Vec<Hub<E>>,
    ends: BTreeMap<ConnectionId, End>,
    create: Box<dyn Fn(Start, Instant) -> E>,
    random: ChaCha8Rng,
    start: Instant,
    now: Instant,
    link_bytes: usize,
}

/// The things that happen as time passes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Disk,
    Timeout,
    Arrival(ConnectionId),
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

#[must_use]
pub fn node(hub: usize) -> NodeId {
    format!("node{hub}")
}

impl<E: Engine> Mesh<E> {
    /// Starts `count` hubs that may do everything, and links all of them. `create` also runs at
    /// each restart.
    pub fn new(
        count: usize,
        seed: u64,
        create: impl Fn(Start, Instant) -> E + 'static,
        now: Instant,
    ) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let hub = |hub| {
            let start = Start {
                node: node(hub),
                seed: random.next_u64(),
                unix: UNIX,
                stored: BTreeMap::new(),
            };
            Hub::new(create(start, now))
        };
        let hubs = (0..count).map(hub).collect();
        let delay = Duration::from_millis(10);
        let ends = BTreeMap::new();
        let create = Box::new(create);
        let mut mesh = Self {
            delay,
            disk_delay: Duration::ZERO,
            hubs,
            ends,
            create,
            random,
            start: now,
            now,
            link_bytes: 0,
        };
        mesh.heal();
        mesh
    }

    /// Lets time pass.
    pub fn run(&mut self, duration: Duration) {
        let until = self.now + duration;
        loop {
            let readable = self
                .ends
                .iter()
                .filter(|(_, end)| !end.is_paused && !end.is_closed);
            let arrivals = readable.filter_map(|(id, end)| {
                Some((end.inbound.front()?.0, Event::Arrival(*id), end.hub))
            });
            let running = self.hubs.iter().enumerate().filter(|(_, hub)| !hub.is_off);
            let deadlines = running
                .clone()
                .filter_map(|(i, hub)| Some((hub.deadline?, Event::Timeout, i)));
            let disks =
                running.filter_map(|(i, hub)| Some((hub.disk_deadline(self.now)?, Event::Disk, i)));
            let next = arrivals.chain(deadlines).chain(disks).min();
            let Some((at, event, hub)) = next.filter(|next| next.0 <= until) else {
                break;
            };
            self.now = self.now.max(at);
            match event {
                Event::Disk => self.run_disk(hub),
                Event::Timeout => self.with(hub, E::handle_timeout),
                Event::Arrival(id) => self.deliver(id),
            }
        }
        self.now = until;
    }

    /// Connects a program to a hub.
    pub fn connect(&mut self, hub: usize, name: &str, grants: Grants) -> ConnectionId {
        let id = self.add_end(hub);
        self.with(hub, |engine, now| {
            engine.handle_open(id, Identity::Program(name.into()), grants, now)
        });
        id
    }

    /// Sends a message from a program. The hub handles it at once, unless it has paused the
    /// connection.
    pub fn send(&mut self, id: ConnectionId, message: impl Into<Bytes>) {
        let now = self.now;
        self.end(id).inbound.push_back((now, message.into()));
        self.run(Duration::ZERO);
    }

    /// Reads the messages that wait for a program. A program that does not read counts as slow.
    pub fn receive(&mut self, id: ConnectionId) -> Vec<Bytes> {
        let messages = std::mem::take(&mut self.end(id).outbound);
        let bytes = messages.iter().map(Bytes::len).sum();
        self.with(self.ends[&id].hub, |engine, now| {
            engine.handle_sent(id, bytes, now)
        });
        self.run(Duration::ZERO);
        messages
    }

    /// Closes a connection without warning.
    pub fn close(&mut self, id: ConnectionId) {
        for id in [id].into_iter().chain(self.ends[&id].other) {
            if !std::mem::replace(&mut self.end(id).is_closed, true) {
                self.with(self.ends[&id].hub, |engine, now| {
                    engine.handle_close(id, now)
                });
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

    /// The end at `hub` of its link to `other`. Pass it to [`Mesh::send`] to forge a message from
    /// `other`.
    #[must_use]
    pub fn link(&self, hub: usize, other: usize) -> Option<ConnectionId> {
        let mut open = self
            .ends
            .iter()
            .filter(|(_, end)| !end.is_closed && end.hub == hub);
        open.find(|(_, end)| end.other.is_some_and(|id| self.ends[&id].hub == other))
            .map(|(id, _)| *id)
    }

    /// Breaks the link between two hubs until [`Mesh::heal`].
    pub fn cut(&mut self, hub: usize, other: usize) {
        if let Some(id) = self.link(hub, other).or_else(|| self.link(other, hub)) {
            self.close(id);
        }
    }

    /// Opens all missing links between running hubs.
    pub fn heal(&mut self) {
        for (a, b) in (0..self.hubs.len()).flat_map(|a| (0..a).map(move |b| (a, b))) {
            self.join(a, b);
        }
    }

    /// Opens the link between two hubs, if it is missing and both run.
    pub fn join(&mut self, a: usize, b: usize) {
        let is_open = self.link(a, b).is_some() && self.link(b, a).is_some();
        if is_open || a == b || self.is_off(a) || self.is_off(b) {
            return;
        }
        self.cut(a, b);
        let at_a = self.add_end(a);
        let at_b = self.add_end(b);
        self.end(at_a).other = Some(at_b);
        self.end(at_b).other = Some(at_a);
        for (hub, id, other) in [(a, at_a, b), (b, at_b, a)] {
            let grants = self.hubs[other].grants.clone();
            self.with(hub, |engine, now| {
                engine.handle_open(id, Identity::Hub(node(other)), grants, now)
            });
        }
    }

    /// Stops a hub in an orderly way, and starts it again. It has no links until [`Mesh::heal`].
    pub fn restart(&mut self, hub: usize) {
        let state = &mut self.hubs[hub];
        let earlier = state.committing.take().map(|(_, changes)| changes);
        let last = state.commits.start(self.now);
        earlier
            .into_iter()
            .chain([last])
            .for_each(|changes| state.write(changes));
        self.crash(hub);
    }

    /// Like [`Mesh::restart`], but the hub loses the changes that it has not committed.
    pub fn crash(&mut self, hub: usize) {
        self.power_off(hub);
        (0..self.hubs.len()).for_each(|other| self.cut(hub, other));
        self.power_on(hub);
    }

    /// Cuts the power of a hub and of its programs. A commit that is under way may or may not reach
    /// the disk. The other hubs notice nothing.
    pub fn power_off(&mut self, hub: usize) {
        let is_written = self.below(2) == 0;
        let state = &mut self.hubs[hub];
        if let Some((_, changes)) = state.committing.take().filter(|_| is_written) {
            state.write(changes);
        }
        state.commits = Commits::default();
        state.is_off = true;
        self.ends
            .values_mut()
            .filter(|end| end.hub == hub)
            .for_each(|end| end.is_closed = true);
    }

    /// Starts a hub that is off, from the content of its disk.
    pub fn power_on(&mut self, hub: usize) {
        let seed = self.random.next_u64();
        let state = &mut self.hubs[hub];
        if std::mem::take(&mut state.is_off) {
            let unix = state.unix + (self.now - self.start);
            state.engine = (self.create)(
                Start {
                    node: node(hub),
                    seed,
                    unix,
                    stored: state.stored.clone(),
                },
                self.now,
            );
            self.with(hub, |_, _| ());
        }
    }

    /// Whether a hub is between [`Mesh::power_off`] and [`Mesh::power_on`].
    #[must_use]
    pub fn is_off(&self, hub: usize) -> bool {
        self.hubs[hub].is_off
    }

    /// The content of a hub's disk. Change it only while the hub is off.
    pub fn disk(&mut self, hub: usize) -> &mut BTreeMap<Bytes, Bytes> {
        &mut self.hubs[hub].stored
    }

    /// Makes a hub's wall clock run as if it had shown `unix` at the start, when the right time was
    /// [`UNIX`].
    pub fn set_clock(&mut self, hub: usize, unix: Duration) {
        self.hubs[hub].unix = unix;
        let unix = unix + (self.now - self.start);
        if !self.is_off(hub) {
            self.with(hub, |engine, now| engine.set_wall_clock(unix, now));
        }
    }

    /// All reports of a hub so far.
    #[must_use]
    pub fn reports(&self, hub: usize) -> &[Report] {
        &self.hubs[hub].reports
    }

    /// Changes the grants that the other hubs apply to `hub`.
    pub fn set_grants(&mut self, hub: usize, grants: &Grants) {
        self.hubs[hub].grants = grants.clone();
        for other in 0..self.hubs.len() {
            if let Some(id) = self.link(other, hub) {
                self.with(other, |engine, now| {
                    engine.handle_grants(id, grants.clone(), now)
                });
            }
        }
    }

    /// Calls an engine, then carries out its outputs.
    pub fn with<T>(&mut self, hub: usize, call: impl FnOnce(&mut E, Instant) -> T) -> T {
        let state = &mut self.hubs[hub];
        let result = call(&mut state.engine, self.now);
        let mut outputs = vec![];
        while !self.is_off(hub) {
            let state = &mut self.hubs[hub];
            match state.engine.poll_output(self.now) {
                output @ (Output::Send(..) | Output::Close(_)) => outputs.push(output),
                Output::Pause(id) => self.end(id).is_paused = true,
                Output::Resume(id) => self.end(id).is_paused = false,
                Output::Store { key, value } => state.commits.set(key, value, self.now),
                Output::Sync => state.commits.sync(),
                Output::Report(report) => state.reports.push(report),
                Output::Wait(deadline) => {
                    state.deadline = deadline;
                    state.commits.hold(&mut outputs);
                    break;
                }
            }
        }
        self.release(outputs);
        result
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

    /// Ends the commit that is under way, or else starts the next one.
    fn run_disk(&mut self, hub: usize) {
        let duration = self.disk_delay * self.below(101) as u32 / 100;
        let state = &mut self.hubs[hub];
        let Some((_, changes)) = state.committing.take() else {
            state.committing = Some((self.now + duration, state.commits.start(self.now)));
            return;
        };
        state.write(changes);
        let outputs = state.commits.finish();
        self.release(outputs);
    }

    fn release(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            if let Output::Send(id, message) = output {
                self.transmit(id, message);
            } else if let Output::Close(id) = output {
                self.close(id);
            }
        }
    }

    fn transmit(&mut self, id: ConnectionId, message: Bytes) {
        let Some(other) = self.ends[&id].other else {
            return self.end(id).outbound.push(message);
        };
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
        let Some((_, message)) = self.end(id).inbound.pop_front() else {
            return;
        };
        if let Some(other) = self.ends[&id].other {
            self.with(self.ends[&other].hub, |engine, now| {
                engine.handle_sent(other, message.len(), now)
            });
        }
        self.with(self.ends[&id].hub, |engine, now| {
            engine.handle_message(id, message, now)
        });
    }

    fn add_end(&mut self, hub: usize) -> ConnectionId {
        let id = ConnectionId(self.ends.len() as u64);
        self.ends.insert(
            id,
            End {
                hub,
                ..End::default()
            },
        );
        id
    }

    fn end(&mut self, id: ConnectionId) -> &mut End {
        self.ends.get_mut(&id).expect("ends are never removed")
    }
}
