//! A node's use of the DHT: enters it, keeps trying while it does not answer, and translates the
//! node's requests into operations of a light [`Client`].
//!
//! The session shares the node's own UDP socket. Its queries therefore keep the NAT's mapping of
//! that socket open, and the responses report its public address.

mod messages;

pub use messages::{Event, Request, State};

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use ed25519_dalek::SigningKey;
use wire::Candidate;
use wire::rendezvous::VALUE_LENGTH_MAX;

use crate::limits::{
    CONTACTS_MAX, ENTRY_RETRY_MIN, ENTRY_RETRY_ROUTINE, ENTRY_RETRY_URGENT, OPERATIONS_MAX,
    PING_INTERVAL_POLLING, STATE_INTERVAL,
};
use crate::ping::Ping;
use crate::slot::Slot;
use crate::{Client, Effort, Id, Item, Operation};

/// How much the node depends on the DHT at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// It searches for a peer.
    Urgent,
    /// It only publishes its own addresses.
    Routine,
    /// The machine has no network, or saves traffic. Requests are still carried out.
    Offline,
    /// The route to the internet must not be used, so the session sends nothing.
    Forbidden,
}

/// The next thing that the caller must do.
pub enum Output {
    /// Send a datagram.
    Send {
        to: SocketAddrV4,
        /// The UDP payload.
        datagram: Vec<u8>,
    },
    /// Resolve the names of the bootstrap hosts. Pass each result to [`Session::handle_bootstrap`]
    /// as it arrives, so that a slow name delays nothing.
    Resolve,
    /// Pass this to the node.
    Event(Event),
    /// Poll again at this time, or after the next input.
    Wait(Option<Instant>),
}

/// After each input, call [`Session::poll_output`] until it returns [`Output::Wait`].
pub struct Session {
    client: Client,
    requests: BTreeMap<Operation, Request>,
    outputs: VecDeque<Output>,
    need: Need,
    /// The latest address that a node has reported against the majority.
    dissent: Option<Ipv4Addr>,
    /// When a ping is needed although a slot is polled.
    next_ping: Instant,
    /// When we last tried to enter, and the pause after that; `None` if an attempt is due.
    attempt: Option<(Instant, Duration)>,
    /// The state that we have reported last, and when.
    reported: (State, Instant),
}

impl Session {
    /// Starts to enter the DHT, also through the contacts of an earlier session. The seed must be
    /// secret.
    #[must_use]
    pub fn new(seed: [u8; 32], contacts: &[SocketAddrV4], now: Instant) -> Self {
        let mut client = Client::with_effort(seed, Effort::Light);
        client.add_hints(contacts);
        Self {
            client,
            requests: BTreeMap::new(),
            outputs: VecDeque::new(),
            need: Need::Urgent,
            dissent: None,
            next_ping: now,
            attempt: None,
            reported: (State::default(), now),
        }
    }

    /// Sets how much the node depends on the DHT, which is [`Need::Urgent`] at first.
    pub fn set_need(&mut self, need: Need) {
        if need == Need::Forbidden {
            self.client.rpc.table.handle_silence();
            self.attempt = None;
        }
        self.need = need;
    }

    /// Adds the addresses of a bootstrap host.
    pub fn handle_bootstrap(&mut self, nodes: &[SocketAddrV4], now: Instant) {
        let is_new = |node: &SocketAddrV4| !self.client.rpc.table.is_bootstrap(*node);
        let is_needed = !self.is_entered() && nodes.iter().any(is_new);
        self.client.add_nodes(nodes);
        if is_needed {
            self.start(Request::Ping, now);
        }
    }

    /// Handles a request. Its results arrive as events.
    pub fn handle_request(&mut self, request: Request, now: Instant) {
        match request {
            Request::Listen { seed, interval } => self.listen(seed, interval, now),
            Request::Write {
                seed,
                value,
                sequence,
                tag,
            } => {
                if let Some(slot) = self.slot(&seed)
                    && let Some(sequence) = checked_sequence(&value, sequence)
                {
                    slot.write(value, sequence, tag, now);
                }
            }
            Request::Refresh => self.refresh(now),
            Request::Ping => self.ping(now),
            Request::Put { .. }
            | Request::Get { .. }
            | Request::Announce { .. }
            | Request::Lookup { .. }
            | Request::Confirm { .. } => self.start(request, now),
        }
    }

    /// Handles a datagram. Anything but the response to a pending query is ignored.
    pub fn handle_datagram(&mut self, from: SocketAddrV4, datagram: &[u8], now: Instant) {
        let Some(address) = self.client.receive(from, datagram, now) else {
            return;
        };
        let ip = Some(*address.ip());
        if ip == self.client.rpc.table.usual_ip() {
            self.emit(Event::Observed {
                node: from,
                address,
            });
        } else if ip != std::mem::replace(&mut self.dissent, ip) {
            // The node lies, or our router has a new address.
            let operation = self.client.start(Ping::all_voters());
            self.requests.insert(operation, Request::Ping);
        }
    }

    /// Runs the timers and returns the next output.
    pub fn poll_output(&mut self, now: Instant) -> Output {
        loop {
            if let Some(output) = self.outputs.pop_front() {
                return output;
            }
            match self.client.poll_output(now) {
                crate::Output::Send { .. } if self.need == Need::Forbidden => {}
                crate::Output::Send { to, datagram } => return Output::Send { to, datagram },
                crate::Output::Event(operation, event) => self.handle_event(operation, event),
                // The node counts the reports itself, together with those of its peers.
                crate::Output::Reflexive(_) => {}
                crate::Output::Wait(deadline) => {
                    self.report_state(now);
                    let attempt = self.next_attempt(now);
                    if attempt.is_some_and(|due| due <= now) {
                        self.enter(now);
                    } else if self.outputs.is_empty() {
                        return Output::Wait(deadline.into_iter().chain(attempt).min());
                    }
                }
            }
        }
    }

    /// Polls report our address too, and keep our NAT's mapping open.
    fn ping(&mut self, now: Instant) {
        let is_slot = |request: &Request| matches!(request, Request::Listen { .. });
        if now >= self.next_ping || !self.requests.values().any(is_slot) {
            self.next_ping = now + PING_INTERVAL_POLLING;
            self.start(Request::Ping, now);
        }
    }

    fn listen(&mut self, seed: [u8; 32], interval: Option<Duration>, now: Instant) {
        match (self.operation_of_slot(&seed), interval) {
            (None, _) => self.start(Request::Listen { seed, interval }, now),
            (Some(operation), None) => {
                self.client.cancel(operation);
                self.requests.remove(&operation);
            }
            (Some(_), Some(interval)) => {
                if let Some(slot) = self.slot(&seed) {
                    slot.set_interval(interval);
                }
            }
        }
    }

    fn operation_of_slot(&self, seed: &[u8; 32]) -> Option<Operation> {
        self.requests.iter().find_map(|(operation, request)| {
            matches!(request, Request::Listen { seed: own, .. } if own == seed)
                .then_some(*operation)
        })
    }

    fn slot(&mut self, seed: &[u8; 32]) -> Option<&mut Slot> {
        self.client.task_mut(self.operation_of_slot(seed)?)
    }

    /// Starts the operation of a request. If that is not possible, the request fails at once.
    fn start(&mut self, request: Request, now: Instant) {
        // The node asks again for everything but a slot, and it listens to only a few.
        let has_room =
            self.requests.len() < OPERATIONS_MAX || matches!(request, Request::Listen { .. });
        match has_room
            .then(|| self.operation_for(&request, now))
            .flatten()
        {
            Some(operation) => _ = self.requests.insert(operation, request),
            None => self.finish(&request, 0),
        }
    }

    fn operation_for(&mut self, request: &Request, now: Instant) -> Option<Operation> {
        Some(match request {
            Request::Put {
                seed,
                value,
                sequence,
            } => {
                let sequence = checked_sequence(value, *sequence)?;
                let key = SigningKey::from_bytes(seed);
                self.client
                    .put(Item::sign(&key, b"", sequence, value.clone()))
            }
            Request::Get { seed } => {
                let key = SigningKey::from_bytes(seed).verifying_key();
                self.client.get_versions(key.as_bytes())
            }
            Request::Announce { info_hash, port } => {
                self.client.announce_peer(Id(*info_hash), *port)
            }
            Request::Lookup { info_hash } => self.client.get_peers(Id(*info_hash)),
            Request::Listen { seed, interval } => {
                let key = SigningKey::from_bytes(seed);
                self.client.start(Slot::new(key, (*interval)?, now))
            }
            Request::Confirm { seed, tag } => {
                let confirmation = self.slot(seed)?.confirmation(*tag);
                self.client.start(confirmation)
            }
            Request::Ping => self.client.start(Ping::default()),
            Request::Write { .. } | Request::Refresh => return None,
        })
    }

    /// Repeats all unfinished requests, whose responses may go to our former address.
    fn refresh(&mut self, now: Instant) {
        self.client.rpc.change_identity();
        for (operation, request) in std::mem::take(&mut self.requests) {
            if let Some(slot) = self.client.task_mut::<Slot>(operation) {
                slot.restart(now);
                self.requests.insert(operation, request);
            } else {
                self.client.cancel(operation);
                if request != Request::Ping {
                    self.start(request, now);
                }
            }
        }
        self.attempt = None;
    }

    fn handle_event(&mut self, operation: Operation, event: crate::Event) {
        match (event, self.requests.get(&operation)) {
            (
                crate::Event::Item(item),
                Some(&Request::Get { seed } | &Request::Listen { seed, .. }),
            ) if item.sequence >= 0 && item.value.len() <= VALUE_LENGTH_MAX => {
                let bytes = item.value;
                self.emit(Event::Value { seed, bytes });
            }
            (crate::Event::Peers(peers), Some(&Request::Confirm { tag, .. })) => {
                for peer in peers {
                    let ip = *peer.ip();
                    self.emit(Event::Confirmed { tag, ip });
                }
            }
            (crate::Event::Peers(peers), _) => {
                let candidates = peers.into_iter().filter_map(|it| Candidate::new(it.into()));
                self.emit(Event::Peers(candidates.collect()));
            }
            (crate::Event::Done { stored }, _) => {
                if let Some(request) = self.requests.remove(&operation) {
                    self.finish(&request, stored);
                }
            }
            (crate::Event::Item(_) | crate::Event::Visitor(_), _) => {}
        }
    }

    /// Reports the end of a request. `stored` is the number of nodes that have accepted a write.
    fn finish(&mut self, request: &Request, stored: usize) {
        if let Request::Put { seed, .. } = *request {
            let nodes = stored as u32;
            self.emit(Event::Put { seed, nodes });
        } else if let Request::Get { seed } = *request {
            self.emit(Event::Got { seed });
        }
    }

    fn emit(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn is_entered(&self) -> bool {
        !self.client.rpc.table.alive.is_empty()
    }

    /// When to try to enter the DHT: at a start, in a new network, and while no node answers.
    fn next_attempt(&self, now: Instant) -> Option<Instant> {
        match (self.attempt, self.need) {
            (_, Need::Forbidden) => None,
            (None, _) => Some(now),
            (Some(_), _) if self.is_entered() => None,
            (Some(_), Need::Offline) => None,
            (Some((at, pause)), Need::Urgent) => Some(at + pause.min(ENTRY_RETRY_URGENT)),
            (Some((at, pause)), Need::Routine) => Some(at + pause),
        }
    }

    fn enter(&mut self, now: Instant) {
        let pause = self.attempt.map_or(ENTRY_RETRY_MIN, |(_, last)| last * 2);
        self.attempt = Some((now, pause.min(ENTRY_RETRY_ROUTINE)));
        // A machine may boot before its network is up, and bootstrap hosts move.
        self.outputs.push_back(Output::Resolve);
        self.start(Request::Ping, now);
    }

    fn report_state(&mut self, now: Instant) {
        let table = &self.client.rpc.table;
        let (last, at) = &self.reported;
        let nodes = table.alive.len() as u32;
        let has_changed = self.is_entered() != last.is_entered;
        if !has_changed && nodes <= last.nodes && now < *at + STATE_INTERVAL {
            return;
        }

        // Bootstrap nodes come last: they are busy, and the next session knows them anyway.
        let mut contacts: Vec<_> = table.alive.iter().rev().copied().collect();
        contacts.sort_by_key(|contact| table.is_bootstrap(*contact));
        contacts.truncate(CONTACTS_MAX);
        let state = State {
            is_entered: self.is_entered(),
            nodes,
            contacts,
        };

        if has_changed && !state.is_entered {
            self.attempt = self.attempt.map(|_| (now, ENTRY_RETRY_MIN));
        }
        if state != *last {
            self.emit(Event::State(state.clone()));
        }
        self.reported = (state, now);
    }
}

/// The sequence of an item with this value; `None` if nodes would reject either.
fn checked_sequence(value: &[u8], sequence: u64) -> Option<i64> {
    let fits = value.len() <= VALUE_LENGTH_MAX;
    fits.then(|| i64::try_from(sequence).ok())?
}
