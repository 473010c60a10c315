//! Carries datagrams between clients and simulated nodes, with delay and loss.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::node::{Conspiracy, Node, random_id};
use crate::{Client, Event, Operation, Output, is_public};

/// Bootstrap nodes of each client. They are drawn from all nodes, including the liars.
const BOOTSTRAP: usize = 6;

pub(super) struct Network {
    pub(super) start: Instant,
    pub(super) now: Instant,
    pub(super) sent: usize,
    pub(super) loss_percent: u32,
    pub(super) damage_percent: u32,
    pub(super) extra_delay: Duration,
    pub(super) conspiracy: Conspiracy,
    random: ChaCha12Rng,
    addresses: Vec<SocketAddrV4>,
    nodes: BTreeMap<SocketAddrV4, Node>,
    clients: BTreeMap<SocketAddrV4, Client>,
    /// The times at which clients are polled.
    agenda: BTreeMap<(Instant, SocketAddrV4), Vec<Datagram>>,
    events: VecDeque<(SocketAddrV4, Event)>,
}

type Datagram = (SocketAddrV4, Vec<u8>);

impl Network {
    #[expect(
        clippy::disallowed_methods,
        reason = "virtual time counts from any instant"
    )]
    pub(super) fn new(seed: u64, count: usize, liars: usize) -> Self {
        let mut random = ChaCha12Rng::seed_from_u64(seed);
        let now = Instant::now();
        let addresses: Vec<_> = (0..count).map(|_| address(&mut random)).collect();
        let all: Vec<_> = addresses
            .iter()
            .map(|node| (random_id(&mut random).bound_to(*node.ip()), *node))
            .collect();
        // Routing tables are filled in list order, so the liars must be scattered across the list.
        let mut lying = all.clone();
        lying.sort_by_cached_key(|_| random.next_u32());
        lying.truncate(liars);
        let nodes = (0..count).map(|number| {
            (
                addresses[number],
                Node::new(number, lying.contains(&all[number]), &all, &mut random),
            )
        });
        Self {
            start: now,
            now,
            sent: 0,
            loss_percent: 2,
            damage_percent: 0,
            extra_delay: Duration::ZERO,
            conspiracy: Conspiracy::new(&lying),
            nodes: nodes.collect(),
            random,
            addresses,
            clients: BTreeMap::new(),
            agenda: BTreeMap::new(),
            events: VecDeque::new(),
        }
    }

    /// Stops nodes. They stay in the routing tables.
    pub(super) fn kill(&mut self, percent: u32) {
        self.nodes
            .retain(|_, _| self.random.next_u32() % 100 >= percent);
    }

    /// Lets all stored items expire.
    pub(super) fn delete_items(&mut self) {
        self.nodes.values_mut().for_each(|node| node.items.clear());
    }

    /// Adds a client that knows nothing but its bootstrap nodes.
    pub(super) fn host(&mut self) -> SocketAddrV4 {
        let mut client = Client::new(std::array::from_fn(|_| self.random.next_u32() as u8));
        let mut bootstrap = BTreeSet::new();
        while bootstrap.len() < BOOTSTRAP {
            bootstrap
                .insert(self.addresses[self.random.next_u32() as usize % self.addresses.len()]);
        }
        client.add_nodes(&Vec::from_iter(bootstrap));
        let host = address(&mut self.random);
        self.clients.insert(host, client);
        host
    }

    pub(super) fn roam(&mut self, old: SocketAddrV4) -> SocketAddrV4 {
        let new = self.host();
        *self.client(new) = self.clients.remove(&old).unwrap();
        new
    }

    pub(super) fn client(&mut self, host: SocketAddrV4) -> &mut Client {
        self.agenda.entry((self.now, host)).or_default();
        self.clients.get_mut(&host).unwrap()
    }

    /// Runs one operation to its end.
    pub(super) fn finish(
        &mut self,
        host: SocketAddrV4,
        start: impl FnOnce(&mut Client) -> Operation,
    ) -> Vec<Event> {
        start(self.client(host));
        let mut events = Vec::new();
        let deadline = self.now + Duration::from_secs(120);
        while !matches!(events.last(), Some(Event::Done { .. })) {
            events.push(self.next_event(deadline).expect("the operation must end").1);
        }
        events
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.next_event(end).is_some() {}
        self.now = end;
    }

    pub(super) fn next_event(&mut self, deadline: Instant) -> Option<(SocketAddrV4, Event)> {
        while self.events.is_empty() {
            let next = self
                .agenda
                .first_entry()
                .filter(|next| next.key().0 <= deadline)?;
            let ((now, host), datagrams) = next.remove_entry();
            self.now = now;
            if let Some(client) = self.clients.get_mut(&host) {
                datagrams
                    .iter()
                    .for_each(|(from, datagram)| client.handle_datagram(*from, datagram, now));
                self.poll(host);
            }
        }
        self.events.pop_front()
    }

    fn poll(&mut self, host: SocketAddrV4) {
        loop {
            match self.clients.get_mut(&host).unwrap().poll_output(self.now) {
                Output::Send { to, datagram } => self.exchange(host, to, &datagram),
                Output::Event(_, event) => self.events.push_back((host, event)),
                Output::Reflexive(_) => {}
                Output::Wait(None) => return,
                Output::Wait(Some(until)) => {
                    self.agenda.entry((until, host)).or_default();
                    return;
                }
            }
        }
    }

    fn exchange(&mut self, host: SocketAddrV4, to: SocketAddrV4, query: &[u8]) {
        assert!(
            is_public(to),
            "a referral must not lead to the private address {to}"
        );
        self.sent += 1;
        let arrives = self.random.next_u32() % 100 >= self.loss_percent;
        let Some(node) = self.nodes.get_mut(&to).filter(|_| arrives) else {
            return;
        };
        let mut response = node.respond(
            host,
            query,
            &mut self.conspiracy,
            &mut self.random,
            self.now,
        );
        // Liars answer first.
        let delay = Duration::from_millis(if node.lies {
            10
        } else {
            20 + self.random.next_u64() % 100
        });
        if self.random.next_u32() % 100 < self.damage_percent {
            let at = self.random.next_u32() as usize % response.len();
            match self.random.next_u32() % 5 {
                0 => response.truncate(at),
                1 => drop(response.splice(at..at, [b'l'; 1000])),
                2 => drop(response.splice(at..at, *b"9223372036854775807:")),
                _ => response[at] = self.random.next_u32() as u8,
            }
        }
        self.agenda
            .entry((self.now + delay + self.extra_delay, host))
            .or_default()
            .push((to, response));
    }
}

fn address(random: &mut ChaCha12Rng) -> SocketAddrV4 {
    let mut addresses =
        std::iter::repeat_with(|| SocketAddrV4::new(Ipv4Addr::from_bits(random.next_u32()), 6881));
    addresses.find(|address| is_public(*address)).unwrap()
}
