//! A large network: as many nodes as fit into memory, each reduced to its HyParView and Plumtree
//! state machines.
//!
//! There are no keys, paths or packets. Sessions are established after a delay or not at all, and
//! messages arrive after a delay or not at all. Time is virtual and randomness is seeded. The
//! simulation shows that the network stays connected, that each record reaches all nodes, and how
//! much traffic that causes per node.

mod event;
mod graph;
mod link_conditions;
mod open;
mod sessions;

use crate::Random;
use crate::world::beginning;
use event::{EventKind, Events, Payload};
pub use link_conditions::{LinkConditions, Traffic};
pub use open::{COSTS, Costs, OpenNetwork, Tally};
use registry::{HyParView, HyParViewOutput, Plumtree, PlumtreeOutput};
use sessions::Sessions;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use wire::control::{HaveEntry, Message};
use wire::{NodeId, cbor, datagram};

/// Bytes of a datagram with one record: a member record with two candidates, and some reserve.
const RECORD_LENGTH: u64 = 500;
/// Total bytes of the initiation and the response.
const HANDSHAKE_LENGTH: u64 =
    (datagram::INITIATION_LENGTH + datagram::UNPROVED_REPLY_LENGTH_MAX) as u64;
/// Number of known members that a node suggests to its HyParView at a time.
const REMINDERS: u32 = 3;
/// Interval at which idle sessions are removed.
const SESSIONS_INTERVAL: Duration = Duration::from_secs(60);

/// A node in the simulation.
#[derive(Debug)]
struct Member {
    views: HyParView,
    broadcast: Plumtree,
    held: BTreeSet<u64>,
    /// When the node is polled next.
    timer: Option<Instant>,
}

/// The simulated network.
#[derive(Debug)]
pub struct LargeNetwork {
    now: Instant,
    random: Random,
    surroundings: LinkConditions,
    /// Members by number; `None` before a member joins and after it dies.
    members: Vec<Option<Box<Member>>>,
    sessions: Sessions,
    events: Events,
    traffic: Traffic,
    /// Whether members with even numbers and members with odd numbers cannot reach each other.
    is_cut: bool,
    /// Number of members that have joined, including dead ones.
    joined: u32,
    news_count: u64,
    /// When the latest record was published, and when a member last received it for the first time.
    spread: (Instant, Instant),
}

/// The node ID of a member: its number, after bytes that shuffle the order of IDs.
fn id(number: u32) -> NodeId {
    let mut bytes = [0x5a; 32];
    bytes[..8].copy_from_slice(
        &u64::from(number + 1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .to_be_bytes(),
    );
    bytes[28..].copy_from_slice(&number.to_be_bytes());
    NodeId(bytes)
}

fn number(id: &NodeId) -> u32 {
    let bytes: [u8; 4] = id.0[28..].try_into().expect("the slice has four bytes");
    u32::from_be_bytes(bytes)
}

impl LargeNetwork {
    /// Creates an empty network.
    #[must_use]
    pub fn new(surroundings: LinkConditions, seed: u64) -> Self {
        let now = beginning();
        let mut events = Events::default();
        events.push(now + SESSIONS_INTERVAL, EventKind::EndIdleSessions);
        Self {
            now,
            random: Random::new(seed),
            surroundings,
            members: Vec::new(),
            sessions: Sessions::default(),
            events,
            traffic: Traffic::default(),
            is_cut: false,
            joined: 0,
            news_count: 0,
            spread: (now, now),
        }
    }

    /// Adds `count` members, one after the other, over the duration `within`. Each knows some
    /// earlier members.
    pub fn join(&mut self, count: u32, within: Duration) {
        let first = self.members.len() as u32;
        for at in 0..count {
            self.members.push(None);
            self.events
                .push(self.now + within * at / count, EventKind::Join(first + at));
        }
        self.run(within);
    }

    /// Kills each member with a probability of `per_mille`. Dead members do not notify their peers.
    pub fn kill(&mut self, per_mille: u32) {
        for member in &mut self.members {
            if member.is_some() && self.random.per_mille(per_mille) {
                *member = None;
            }
        }
    }

    /// Starts or ends a partition between members with even numbers and members with odd numbers.
    pub fn cut(&mut self, is_cut: bool) {
        self.is_cut = is_cut;
    }

    /// Advances virtual time.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some((at, what)) = self.events.pop(end) {
            self.now = at;
            self.happen(what);
        }
        self.now = end;
    }

    /// Advances virtual time in steps of one second until `condition` returns true. Returns the
    /// time that this took, or `None` if it took longer than `longest`.
    pub fn run_until(
        &mut self,
        longest: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.now;
        while self.now - start <= longest {
            if condition(self) {
                return Some(self.now - start);
            }
            self.run(Duration::from_secs(1));
        }
        None
    }

    /// Publishes a record on a random member and returns the key of the record.
    pub fn publish(&mut self) -> u64 {
        let alive: Vec<u32> = (0..self.members.len() as u32)
            .filter(|at| self.is_alive(*at))
            .collect();
        let by = *self.random.one_of(&alive);
        self.news_count += 1;
        self.spread = (self.now, self.now);
        self.take_record(
            HaveEntry {
                key: self.news_count,
                sequence: 1,
            },
            None,
            by,
        );
        self.drain_outputs(by);
        self.news_count
    }

    /// Number of members that hold the record with the key `update`.
    #[must_use]
    pub fn reached(&self, update: u64) -> usize {
        self.members
            .iter()
            .flatten()
            .filter(|member| member.held.contains(&update))
            .count()
    }

    /// Time from the publication of the latest record until the last member received it.
    #[must_use]
    pub fn spread_time(&self) -> Duration {
        self.spread.1 - self.spread.0
    }

    /// Returns the traffic since the previous call.
    pub fn take_traffic(&mut self) -> Traffic {
        std::mem::take(&mut self.traffic)
    }

    /// Number of sessions.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    fn is_alive(&self, at: u32) -> bool {
        self.members[at as usize].is_some()
    }

    fn can_reach(&self, a: u32, b: u32) -> bool {
        let low = u64::from(a.min(b));
        let high = u64::from(a.max(b));
        let mixed = ((low << 32) | high)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(31);
        let drawn = mixed.wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32;
        let is_blocked = drawn % 1000 < self.surroundings.blocked_per_mille;
        let is_cut_off = self.is_cut && a % 2 != b % 2;
        self.is_alive(b) && !is_blocked && !is_cut_off
    }

    fn happen(&mut self, what: EventKind) {
        let now = self.now;
        match what {
            EventKind::Join(at) => self.begin(at),
            EventKind::Timer(at) => {
                let Some(member) = &mut self.members[at as usize] else {
                    return;
                };
                if member.timer.is_none_or(|timer| timer > now) {
                    return;
                }
                member.timer = None;
                self.drain_outputs(at);
            }
            EventKind::Arrival { from, to, payload } => self.arrive(from, to, payload),
            EventKind::Connected { by, to } if self.is_alive(by) && self.can_reach(by, to) => {
                if !self.sessions.use_one(by, to, now) {
                    self.sessions.insert(by, to, now);
                    self.traffic.handshakes += HANDSHAKE_LENGTH;
                    self.traffic.handshake_count += 1;
                }
                for (at, other) in [(to, by), (by, to)] {
                    if let Some(member) = &mut self.members[at as usize] {
                        member.views.handle_connected(id(other), now);
                        self.drain_outputs(at);
                    }
                }
            }
            EventKind::Connected { by, to } => self.give_up(by, to),
            EventKind::Unreachable { by, to } => {
                self.sessions.remove(by, to);
                if let Some(member) = &mut self.members[by as usize] {
                    member.views.handle_unreachable(&id(to), now);
                    self.drain_outputs(by);
                }
            }
            EventKind::EndIdleSessions => {
                self.sessions.end_idle(now);
                self.events
                    .push(now + SESSIONS_INTERVAL, EventKind::EndIdleSessions);
            }
        }
    }

    fn begin(&mut self, at: u32) {
        self.joined = at + 1;
        let views = HyParView::new(id(at), self.random.u64(), self.now);
        let member = Member {
            views,
            broadcast: Plumtree::default(),
            held: BTreeSet::new(),
            timer: None,
        };
        self.members[at as usize] = Some(Box::new(member));
        self.drain_outputs(at);
    }

    /// Suggests random members to a node, as if read from its records. Those name all members that
    /// ever joined, dead or alive.
    fn remind(&mut self, at: u32) {
        for _ in 0..REMINDERS {
            let other = id(self.random.below(self.joined as usize) as u32);
            if let Some(member) = &mut self.members[at as usize] {
                member.views.handle_known(other, self.now);
            }
        }
    }

    fn arrive(&mut self, from: u32, to: u32, payload: Payload) {
        let Some(member) = &mut self.members[to as usize] else {
            return;
        };
        match payload {
            Payload::View(message) => member.views.handle_message(id(from), &message, self.now),
            Payload::Gossip(message) => {
                let held = &member.held;
                member.broadcast.handle_message(
                    id(from),
                    &message,
                    |update| held.contains(&update.key),
                    self.now,
                );
            }
            Payload::Record(update) => self.take_record(update, Some(id(from)), to),
        }
        self.drain_outputs(to);
    }

    fn take_record(&mut self, update: HaveEntry, from: Option<NodeId>, at: u32) {
        let Some(member) = &mut self.members[at as usize] else {
            return;
        };
        if member.held.insert(update.key) {
            self.spread.1 = self.now;
            member.broadcast.handle_new_record(update, from, self.now);
        } else if let Some(from) = from {
            member.broadcast.handle_duplicate(&update, from);
        }
    }

    /// Carries out everything that a member requests, and schedules its next poll.
    fn drain_outputs(&mut self, at: u32) {
        let now = self.now;
        loop {
            let Some(member) = &mut self.members[at as usize] else {
                return;
            };
            match (member.views.poll_output(now), &mut member.broadcast) {
                (HyParViewOutput::Connect(to), _) => self.connect(at, number(&to)),
                (HyParViewOutput::Send(to, message), _) => {
                    self.send(at, number(&to), Payload::View(message))
                }
                (HyParViewOutput::NeedPeers, _) => self.remind(at),
                (HyParViewOutput::Joined(node), broadcast) => {
                    broadcast.handle_neighbour_joined(node)
                }
                (HyParViewOutput::Left(node), broadcast) => broadcast.handle_neighbour_left(&node),
                (HyParViewOutput::Wait(next), broadcast) => match broadcast.poll_output(now) {
                    PlumtreeOutput::SendRecord(to, update) => {
                        self.send(at, number(&to), Payload::Record(update))
                    }
                    PlumtreeOutput::Send(to, message) => {
                        self.send(at, number(&to), Payload::Gossip(message))
                    }
                    PlumtreeOutput::Wait(also) => {
                        let next = also.map_or(next, |also| also.min(next));
                        if member.timer.is_none_or(|timer| next < timer) {
                            member.timer = Some(next);
                            self.events.push(next, EventKind::Timer(at));
                        }
                        return;
                    }
                },
            }
        }
    }

    fn connect(&mut self, by: u32, to: u32) {
        if !self.can_reach(by, to) {
            return self.give_up(by, to);
        }
        let (least, most) = self.surroundings.connecting;
        let takes = if self.sessions.use_one(by, to, self.now) {
            Duration::ZERO
        } else {
            self.random.duration(least, most)
        };
        self.events
            .push(self.now + takes, EventKind::Connected { by, to });
    }

    /// Reports the other member as unreachable after a delay.
    fn give_up(&mut self, by: u32, to: u32) {
        let (least, most) = self.surroundings.giving_up;
        let at = self.now + self.random.duration(least, most);
        self.events.push(at, EventKind::Unreachable { by, to });
    }

    fn send(&mut self, from: u32, to: u32, payload: Payload) {
        if !self.sessions.use_one(from, to, self.now) {
            self.traffic.without_session += 1;
            return;
        }
        self.count(&payload);
        if !self.can_reach(from, to) {
            return self.give_up(from, to);
        }
        if !self.random.per_mille(self.surroundings.loss_per_mille) {
            let (least, most) = self.surroundings.delay;
            let at = self.now + self.random.duration(least, most);
            self.events
                .push(at, EventKind::Arrival { from, to, payload });
        }
    }

    fn count(&mut self, payload: &Payload) {
        let length = |message: Message| (cbor::encode(&message).len() + datagram::OVERHEAD) as u64;
        match payload {
            Payload::View(message) => self.traffic.views += length(Message::View(message.clone())),
            Payload::Gossip(message) => {
                self.traffic.gossip += length(Message::Gossip(message.clone()))
            }
            Payload::Record(_) => {
                self.traffic.records += RECORD_LENGTH;
                self.traffic.record_count += 1;
            }
        }
    }
}
