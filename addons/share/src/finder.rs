//! Finds a path from a visitor to the owner, and another one when it fails.
//!
//! 1. Ping the public addresses and the LAN, ask the gateways for cookies, and send openers to the owner's NAT.
//! 2. Ask the owner to punch: through each gateway that has sent a cookie, and through the mailbox in the DHT.
//! 3. Take the first path with an answer. Replace a relayed path if a direct one answers.
//!
//! An answer proves only that the path works. The QUIC handshake authenticates the owner.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use share_dht::Event;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::limits::{
    LOOKUP_DELAY, LOOKUP_PAUSE, LOOKUP_PAUSE_MAX, PATH_PENALTY, PATH_TIMEOUT, PING_INTERVAL, PUNCH_TIMEOUT,
    SEARCH_BURST,
};
use crate::link::Link;
use crate::location::{Location, Record, may_refer};
use crate::message::{Kind, Message};
use crate::network::{Network, ipv4, mailbox};
use crate::shares::Refusal;
use crate::socket::is_alias;

/// A path on which the owner answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Path {
    /// An address, or the alias of a relayed path.
    pub(crate) address: SocketAddr,
    /// Changes when the agent restarts.
    pub(crate) run: u64,
}

pub(crate) struct Finder {
    pub(crate) network: Rc<Network>,
    pub(crate) link: Link,
    nonce: u64,
    is_restricted: bool,
    path: watch::Sender<Option<Path>>,
    search: RefCell<Search>,
}

struct Search {
    location: Location,
    /// The sequence of the record that the location is from.
    sequence: i64,
    /// The time of the last change of the path.
    changed: Instant,
    answered: Instant,
    /// The time at which our address was stored in the mailbox.
    announced: Option<Instant>,
    /// The paths with failed handshakes, and the ends of their penalties.
    avoided: BTreeMap<SocketAddr, Instant>,
}

impl Finder {
    pub(crate) fn new(network: Rc<Network>, link: Link) -> Self {
        let location = link.location.clone();
        let now = Instant::now();
        let avoided = BTreeMap::new();
        let search = Search { location, sequence: 0, changed: now, answered: now, announced: None, avoided };
        let nonce = u64::from_be_bytes(sdk::random());
        let path = watch::Sender::new(None);
        Self { network, link, nonce, is_restricted: false, path, search: search.into() }
    }

    /// Creates a finder for a link that the user has not chosen. The link's author must not direct datagrams
    /// into the user's LAN.
    pub(crate) fn restricted(network: Rc<Network>, mut link: Link) -> Self {
        link.location.restrict();
        Self { is_restricted: true, ..Self::new(network, link) }
    }

    /// Searches and checks paths. Returns if the DHT has the owner's statement that the share has ended.
    pub(crate) async fn run(&self) -> Refusal {
        let mut messages = self.network.socket.messages();
        let receive = async {
            loop {
                let (from, message, _) = messages.next().await;
                self.handle(from, message);
            }
        };
        tokio::select! {
            never = receive => never,
            never = self.keep_pinging() => never,
            () = self.use_dht() => Refusal::Stopped,
        }
    }

    /// Waits for a path other than `known`.
    pub(crate) async fn next_path(&self, known: Option<Path>) -> Path {
        let mut paths = self.path.subscribe();
        let found = paths.wait_for(|path| path.is_some() && *path != known).await;
        let path = found.ok().and_then(|path| *path);
        path.expect("the finder holds the sender, and the condition requires a path")
    }

    /// Gives up the path until it answers again, because the connection on it has ended.
    pub(crate) fn recheck(&self) {
        self.ping();
        self.switch(&mut self.search.borrow_mut(), None);
    }

    /// Avoids a path for a while, because the handshake has failed on it.
    pub(crate) fn reject(&self, path: Path) {
        let mut search = self.search.borrow_mut();
        let now = Instant::now();
        search.avoided.retain(|_, end| now < *end);
        search.avoided.insert(path.address, now + PATH_PENALTY);
        if *self.path.borrow() == Some(path) {
            self.switch(&mut search, None);
        }
    }

    async fn keep_pinging(&self) -> ! {
        loop {
            self.ping();
            sleep(PING_INTERVAL).await;
        }
    }

    fn ping(&self) {
        let mut search = self.search.borrow_mut();
        let socket = &self.network.socket;
        let ping = self.request(Kind::Ping);
        if self.path.borrow().is_some() && search.answered.elapsed() >= PATH_TIMEOUT {
            self.switch(&mut search, None);
        }
        if let Some(direct) = self.path.borrow().filter(|path| !is_alias(path.address)) {
            return socket.send(direct.address, &ping);
        }
        // Each cookie triggers a ping through its gateway.
        search.location.gateways.iter().for_each(|&gateway| socket.send(gateway, &self.request(Kind::Hello)));
        if !self.is_searching(&search) {
            return;
        }
        search.location.direct.iter().for_each(|&address| socket.send(address, &ping));
        socket.broadcast(search.location.port, &ping);
        for &address in &search.location.reflexive {
            // If our NAT has a port per destination, no punch arrives, but the owner's NAT may accept our ping.
            let is_symmetric = self.network.dht.with(|client| client.reflexive().is_none());
            if is_symmetric && search.announced.is_some_and(|time| time.elapsed() >= PUNCH_TIMEOUT) {
                socket.send(address, &ping);
            } else {
                socket.send_opener(address, &ping);
            }
        }
    }

    fn handle(&self, from: SocketAddr, message: Message) {
        let mut search = self.search.borrow_mut();
        let socket = &self.network.socket;
        let is_answer = (message.id, message.nonce) == (self.link.rendezvous, self.nonce);
        let is_searching = self.is_searching(&search);
        if message.kind == Kind::Punch && is_searching {
            // Other holders of the link can read the mailbox, and must not attract the connection.
            // An owner whose NAT has a port per destination publishes no address.
            let known = &search.location.reflexive;
            if known.is_empty() || known.iter().any(|owner| owner.ip() == from.ip()) {
                socket.send(from, &self.request(Kind::Ping));
            }
        } else if message.kind == Kind::Cookie && is_answer && search.location.gateways.contains(&from) {
            let request = self.request(if is_searching { Kind::Call } else { Kind::Ping });
            socket.send(socket.add_relayed(from, message), &request);
        } else if message.kind == Kind::Pong && is_answer {
            let is_introduction =
                socket.gateway(from).is_some_and(|gateway| may_refer(gateway, message.address));
            if is_searching && is_introduction && message.address.is_ipv4() {
                search.location.reflexive = vec![message.address];
                socket.send(message.address, &self.request(Kind::Ping));
            }
            self.consider(&mut search, Path { address: from, run: message.token });
        }
    }

    fn consider(&self, search: &mut Search, path: Path) {
        let current = *self.path.borrow();
        let now = Instant::now();
        let replaces =
            |old: Path| old.address == path.address || (is_alias(old.address) && !is_alias(path.address));
        if current.is_none_or(replaces) && search.avoided.get(&path.address).is_none_or(|end| *end <= now) {
            search.answered = now;
            if current != Some(path) {
                self.switch(search, Some(path));
            }
        }
    }

    fn switch(&self, search: &mut Search, path: Option<Path>) {
        tracing::debug!(?path, "the path has changed");
        search.changed = Instant::now();
        search.announced = None;
        self.path.send_replace(path);
    }

    fn is_searching(&self, search: &Search) -> bool {
        let is_recent = search.changed.elapsed() < SEARCH_BURST;
        self.path.borrow().is_none_or(|path| is_alias(path.address) && is_recent)
    }

    fn request(&self, kind: Kind) -> Vec<u8> {
        Message::new(kind, self.link.rendezvous, self.nonce).encode(&[])
    }

    /// Uses the DHT whenever there is no path. Returns if the share has ended.
    async fn use_dht(&self) {
        let location = &self.link.location;
        let mut paths = self.path.subscribe();
        if location.direct.iter().chain(&location.gateways).any(SocketAddr::is_ipv4) {
            sleep(LOOKUP_DELAY).await;
        }
        loop {
            drop(paths.wait_for(Option::is_none).await);
            self.network.dht.with(|client| client.add_hints(&ipv4(location.nodes.clone())));
            tokio::select! {
                () = self.follow_location() => return,
                never = self.keep_announcing() => never,
                _ = self.next_path(None) => {}
            }
        }
    }

    async fn follow_location(&self) {
        let Link { key, secret, .. } = &self.link;
        loop {
            let mut events = self.network.dht.start(|client| client.get(key, &Record::salt(secret)));
            while let Some(Event::Item(item)) = events.receiver.recv().await {
                let mut search = self.search.borrow_mut();
                let record = Record::open(secret, item.value).filter(|_| item.sequence > search.sequence);
                let mut location = match record {
                    Some(Record::Located(location)) => location,
                    Some(Record::Stopped) => return,
                    None => continue,
                };
                if self.is_restricted {
                    location.restrict();
                }
                // An agent that has just started does not know all its addresses and gateways yet.
                let old = std::mem::take(&mut search.location);
                if location.reflexive.is_empty() {
                    location.reflexive = old.reflexive;
                }
                if location.gateways.is_empty() {
                    location.gateways = old.gateways;
                }
                search.location = location;
                search.sequence = item.sequence;
                search.announced = None;
                drop(search);
                self.ping();
            }
            sleep(self.lookup_pause()).await;
        }
    }

    async fn keep_announcing(&self) -> ! {
        let dht = &self.network.dht;
        let mailbox = mailbox(&self.link.rendezvous);
        loop {
            let announce = dht.write(|client| client.announce(mailbox, sdk::unix_time().as_secs()));
            tokio::join!(announce, dht.bootstrap());
            self.search.borrow_mut().announced.get_or_insert_with(Instant::now);
            sleep(self.lookup_pause()).await;
        }
    }

    /// The pause between lookups. It grows while the owner is offline, which may last for days.
    fn lookup_pause(&self) -> Duration {
        (self.search.borrow().changed.elapsed() / 10).clamp(LOOKUP_PAUSE, LOOKUP_PAUSE_MAX)
    }
}
