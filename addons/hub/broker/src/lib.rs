//! An MQTT broker that shares its topics with the brokers of other hubs. `addons/hub/reference.md`
//! states its guarantees.
//!
//! A message takes this path:
//!
//! 1. `client` reads a PUBLISH, which `packet` parses.
//! 2. `message` finds its subscribers in the index of `filter`; `shared` selects one member of each
//!    group.
//! 3. It waits in the queue of each `session` and `peer`, which `backlog` limits.
//! 4. `reply` writes it to a client. Or it travels on a `link` to another hub, which continues at
//!    step 2.
//!
//! Only retained messages travel via a third hub (`replication`). A message is on disk before it is
//! acknowledged (`store`), and `loss` reports each one that is given up. Grants are checked
//! whenever a message arrives or leaves.

mod absence;
mod administration;
mod backlog;
mod client;
mod clock;
mod context;
mod delivery;
mod eviction;
mod filter;
mod frame;
mod limits;
mod link;
mod login;
mod loss;
mod message;
mod packet;
mod peer;
mod queue;
mod replication;
mod reply;
mod retained;
mod session;
mod shared;
mod store;
mod subscription;
mod system;
mod will;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hub_engine::{Action, Bytes, ConnectionId, Engine, Grants, Identity, Output, Start, covers};
use serde::{Deserialize, Serialize};

pub use crate::administration::SessionSummary;
use crate::client::{Client, Owner};
use crate::clock::Clock;
use crate::context::{Context, Receiver};
use crate::filter::{Index, Subscribers};
pub use crate::filter::{is_filter, is_topic};
use crate::frame::{Frame, Outcome};
use crate::limits::Time;
pub use crate::login::{Login, NotMqtt};
use crate::packet::Reason;
use crate::peer::{Peer, PeerId};
use crate::retained::Retained;
use crate::session::{Session, SessionId};
use crate::subscription::Request;
use crate::system::System;

/// The broker of one hub.
pub struct Broker {
    /// The start time, on the monotonic clock and as a [`Time`].
    started: (Instant, Time),
    seed: u64,
    context: Context,
    clients: BTreeMap<ConnectionId, Client>,
    owners: BTreeMap<String, Owner>,
    /// For each device that has logged in, see [`Broker::set_fingerprint`].
    fingerprints: BTreeMap<String, u32>,
    sessions: BTreeMap<SessionId, Session>,
    peers: BTreeMap<PeerId, Peer>,
    index: Index,
    requests: VecDeque<Request>,
    /// The number of filters in `requests`.
    requested_filters: usize,
    retained: Retained,
    system: System,
    /// Whether waiting jobs may have a connected member now.
    have_groups_changed: bool,
}

/// The limits that the operator chooses, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The size of a packet from a client, up to [`hub_engine::PACKET_MAX`].
    pub size_limit: usize,
    /// The size of the messages in all queues.
    pub disk_limit: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            size_limit: limits::SIZE_LIMIT_DEFAULT,
            disk_limit: limits::DISK_LIMIT_DEFAULT,
        }
    }
}

/// A topic with a retained message, or a filter with subscribers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSummary {
    /// The topic or filter.
    pub name: String,
    /// The size of the retained payload.
    pub retained_bytes: Option<usize>,
    /// The subscriptions in the mesh with exactly this filter.
    pub subscribers: usize,
}

impl Broker {
    /// Starts a broker with the retained messages, persistent sessions and queues of its last run.
    #[must_use]
    pub fn new(start: Start, settings: Settings, now: Instant) -> Self {
        let (clock, time) = Clock::start(
            store::readings(&start.stored),
            start.unix.as_micros() as Time,
        );
        let mut broker = Self {
            started: (now, time),
            seed: start.seed,
            context: Context::default(),
            clients: BTreeMap::new(),
            owners: BTreeMap::new(),
            fingerprints: BTreeMap::new(),
            sessions: BTreeMap::new(),
            peers: BTreeMap::new(),
            index: Index::default(),
            requests: VecDeque::new(),
            requested_filters: 0,
            retained: Retained::new(start.node),
            system: System::default(),
            have_groups_changed: false,
        };
        broker.context.settings = settings;
        broker.context.clock = clock;
        broker.set_clock(now);
        broker.restore(start.stored);
        broker
    }

    /// The retained topics at this hub and the filters in the mesh, sorted by name. It lists those
    /// that `filter` covers and that `grants` allow subscribing to.
    #[must_use]
    pub fn topics(&self, filter: &str, grants: &Grants) -> Vec<TopicSummary> {
        let is_listed = |name: &str| covers(filter, name) && grants.allows(Action::Subscribe, name);
        let filters = self
            .index
            .iter()
            .filter(|(name, _)| is_listed(filter::pattern(name)));
        let mut names: BTreeMap<_, _> = filters.map(|(name, _)| (name, None)).collect();
        let retained = self
            .retained
            .iter()
            .filter(|entry| entry.is_current(self.context.now));
        let messages = retained
            .map(|entry| &entry.message)
            .filter(|message| is_listed(&message.topic));
        names.extend(messages.map(|message| (&message.topic, Some(message.payload.len()))));
        let count = |subscribers: &Subscribers| {
            let reachable = subscribers
                .peers
                .iter()
                .filter(|(id, _)| self.peers[id].link.is_some());
            subscribers.sessions.len()
                + reachable
                    .map(|(_, interest)| usize::from(interest.sessions))
                    .sum::<usize>()
        };
        let summaries = names
            .into_iter()
            .map(|(name, retained_bytes)| TopicSummary {
                name: name.clone(),
                retained_bytes,
                subscribers: self.index.get(name).map_or(0, count),
            });
        summaries
            .filter(|topic| topic.retained_bytes.is_some() || topic.subscribers > 0)
            .collect()
    }

    fn set_clock(&mut self, now: Instant) {
        self.context.now =
            self.started.1 + now.saturating_duration_since(self.started.0).as_micros() as Time;
    }

    /// Handles all deadlines that have passed, and sets the timer for the next one.
    fn expire(&mut self) {
        let context = &mut self.context;
        context.deadline = None;
        self.retained.start_round(context);
        let silent = self
            .clients
            .iter_mut()
            .filter_map(|(id, client)| client.is_timed_out(context).then_some(*id));
        for id in silent.collect::<Vec<_>>() {
            self.close_client(id, Reason::KeepAliveTimeout);
        }
        self.resume_restored_wills();
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            let (session, context) = self.session(id);
            session.backlog.handle_timeout(context);
            self.expire_session(id);
        }
        for id in self.peers.keys().copied().collect::<Vec<_>>() {
            let (peer, context) = self.peer(id);
            peer.handle_timeout(context);
            self.greet_if_due(id);
            self.expire_wills(id);
            self.expire_peer(id);
        }
        self.record_uptime();
        self.update_system();
        self.answer_requests();
    }

    /// Moves messages from queues to outputs. All messages of one input share a write to each
    /// connection.
    fn flush(&mut self) {
        self.make_room_for_queues();
        if std::mem::take(&mut self.have_groups_changed) {
            self.rebalance();
        }
        if std::mem::take(&mut self.context.clock.has_jumped) {
            let current = self.peers.values().filter(|peer| peer.is_greeted());
            current.for_each(|peer| peer.send(&Frame::Heartbeat, &mut self.context));
        }
        while let Some(receiver) = self.context.ready.pop_first() {
            match receiver {
                Receiver::Peer(id) => self.flush_link(id),
                Receiver::Session(id) => {
                    let Some(session) = self.sessions.get_mut(&id) else {
                        continue;
                    };
                    for ticket in session.flush(&self.retained, &mut self.context) {
                        self.settle(Some(ticket), Outcome::Finished);
                    }
                }
            }
        }
        self.context.flush();
    }

    fn receiver(&self, id: ConnectionId) -> Option<Receiver> {
        self.context.sockets.get(&id)?.receiver
    }

    fn session(&mut self, id: SessionId) -> (&mut Session, &mut Context) {
        let session = self.sessions.get_mut(&id);
        (
            session.expect("a session outlives its client and its subscriptions"),
            &mut self.context,
        )
    }

    fn peer(&mut self, id: PeerId) -> (&mut Peer, &mut Context) {
        (
            self.peers
                .get_mut(&id)
                .expect("a peer outlives its link and its filters"),
            &mut self.context,
        )
    }
}

impl Engine for Broker {
    fn handle_open(&mut self, id: ConnectionId, remote: Identity, grants: Grants, now: Instant) {
        self.set_clock(now);
        self.context.sockets.entry(id).or_default();
        match remote {
            Identity::Hub(node) => self.open_link(id, node, grants),
            Identity::Program(owner) => {
                self.clients
                    .insert(id, Client::new(id, owner, grants, &mut self.context));
            }
        }
    }

    fn handle_message(&mut self, id: ConnectionId, message: Bytes, now: Instant) {
        self.set_clock(now);
        self.context.source = Some(id);
        match self.receiver(id) {
            Some(Receiver::Peer(peer)) => self.read_link(peer, &message),
            Some(Receiver::Session(_)) | None => self.read_client(id, &message),
        }
        self.context.source = None;
    }

    fn handle_sent(&mut self, id: ConnectionId, bytes: usize, now: Instant) {
        self.set_clock(now);
        if let Some(socket) = self.context.sockets.get_mut(&id) {
            socket.unsent = socket.unsent.saturating_sub(bytes);
            self.context.ready.extend(socket.receiver);
            if !matches!(socket.receiver, Some(Receiver::Peer(_))) {
                self.context.sent.bytes += bytes as u64;
            }
        }
    }

    fn handle_grants(&mut self, id: ConnectionId, grants: Grants, now: Instant) {
        self.set_clock(now);
        match self.receiver(id) {
            Some(Receiver::Peer(id)) if self.peers[&id].record.grants == grants => {}
            Some(Receiver::Peer(id)) => self.greet(id, grants),
            Some(Receiver::Session(id)) => {
                let (session, context) = self.session(id);
                session.record.grants = grants;
                session.store_record(context);
            }
            None => drop(
                self.clients
                    .entry(id)
                    .and_modify(|client| client.grants = grants),
            ),
        }
    }

    fn handle_close(&mut self, id: ConnectionId, now: Instant) {
        self.set_clock(now);
        match self.receiver(id) {
            Some(Receiver::Peer(peer)) => self.close_link(peer),
            Some(Receiver::Session(_)) | None => self.close_client(id, Reason::NormalDisconnection),
        }
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.set_clock(now);
        self.expire();
    }

    fn set_wall_clock(&mut self, unix: Duration, now: Instant) {
        self.set_clock(now);
        self.context
            .clock
            .set_wall(unix.as_micros() as Time, self.context.now);
    }

    fn handle_commit_start(&mut self) {
        self.context.queued_at_commit = self.context.queued;
    }

    fn set_disk_room(&mut self, bytes: usize) {
        self.context.disk_room = Some(self.context.queued_at_commit.saturating_add(bytes));
    }

    fn poll_output(&mut self, _: Instant) -> Output {
        if self.context.outputs.is_empty() {
            self.flush();
        }
        let (instant, time) = self.started;
        let to_instant = |at| instant.checked_add(Duration::from_micros(at - time));
        let wait = || Output::Wait(self.context.deadline.and_then(to_instant));
        self.context.outputs.pop_front().unwrap_or_else(wait)
    }

    fn statistics(&self) -> BTreeMap<&'static str, u64> {
        let gauges = [
            ("clients", self.clients.len()),
            ("sessions", self.sessions.len()),
            ("subscriptions", self.subscriptions()),
            (
                "retained",
                self.retained
                    .iter()
                    .filter(|entry| entry.is_current(self.context.now))
                    .count(),
            ),
            ("queued_bytes", self.context.queued),
        ];
        let mut statistics = self.context.counters.clone();
        statistics.extend(gauges.map(|(name, value)| (name, value as u64)));
        statistics
    }
}
