//! The DNS server's thread: one task per address, and their shared state.

mod tcp;
mod udp;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use arc_swap::ArcSwap;
use overlay::Zone;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet, LocalSet};
use wire::limiter::{Permit, Quota};

use super::LookupRequest;
use super::authority::Authority;
use super::counters::Counters;
use super::domain::Domain;
use super::forward::{Foreign, Forwarder, Forwarding, foreign};
use super::limits::{
    FORWARDS_MAX, FORWARDS_PER_SOURCE_MAX, LOOKUP_TIMEOUT, LOOKUPS_MAX, TCP_CONNECTIONS_MAX,
    TCP_CONNECTIONS_PER_SOURCE,
};
use super::message::{ResponseSummary, Transport, respond, respond_nxdomain, respond_servfail, unknown};

/// The addresses and their sockets. The map is replaced as a whole, so that a change never waits for the thread.
pub(super) type Listening = BTreeMap<SocketAddr, Arc<Sockets>>;

/// The sockets of one address.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) port: u16,
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
}

/// State that the thread shares with [`super::Dns`].
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) domain: Arc<Domain>,
    pub(super) zone: Arc<ArcSwap<Zone>>,
    pub(super) lookups: mpsc::Sender<LookupRequest>,
    pub(super) forwarding: Forwarding,
    pub(super) counters: Counters,
}

/// Serves until the sender of `listening` is dropped.
pub(super) fn run(runtime: &Runtime, shared: Arc<Shared>, listening: watch::Receiver<Listening>) {
    LocalSet::new().block_on(runtime, serve_all(Rc::new(Server::new(shared)), listening));
}

async fn serve_all(server: Rc<Server>, mut listening: watch::Receiver<Listening>) {
    let mut tasks = JoinSet::new();
    let mut open: BTreeMap<SocketAddr, AbortHandle> = BTreeMap::new();
    loop {
        open_and_close(&server, &listening.borrow_and_update(), &mut open, &mut tasks);
        tokio::select! {
            changed = listening.changed() => if changed.is_err() { return },
            Some(ended) = tasks.join_next() => if ended.is_err_and(|error| error.is_panic()) {
                tracing::error!("a query caused an internal error in the DNS server, which continues to run. Please report this");
            },
        }
    }
}

/// Runs one task per listening address. Stops tasks of removed addresses and restarts failed ones.
fn open_and_close(
    server: &Rc<Server>,
    listening: &Listening,
    open: &mut BTreeMap<SocketAddr, AbortHandle>,
    tasks: &mut JoinSet<()>,
) {
    open.retain(|address, task| {
        let stays = listening.contains_key(address) && !task.is_finished();
        if !stays {
            task.abort();
        }
        stays
    });
    for (address, sockets) in listening {
        let server = server.clone();
        let sockets = sockets.clone();
        open.entry(*address).or_insert_with(|| tasks.spawn_local(serve(server, sockets)));
    }
}

async fn serve(server: Rc<Server>, sockets: Arc<Sockets>) {
    tokio::join!(udp::serve(&server, &sockets), tcp::serve(&server, &sockets.tcp));
}

/// State that the tasks share.
struct Server {
    shared: Arc<Shared>,
    /// Built from the latest zone on the first query that needs it.
    authority: RefCell<Rc<Authority>>,
    connections: Quota<IpAddr>,
    /// Queries that are being forwarded.
    forwards: Quota<IpAddr>,
    forwarder: Forwarder,
    /// Number of queries that wait for information from other members.
    waiting: Cell<usize>,
}

/// How a query is answered.
#[derive(Debug)]
enum Response {
    /// The response is in the buffer.
    Answer,
    /// The query gets no response.
    Nothing,
    /// The response depends on other servers or members.
    Later(Later),
}

/// The source that a deferred response depends on.
#[derive(Debug)]
enum Later {
    /// Other members, about a service that the zone does not know.
    Unknown(wire::Name),
    /// The host's resolvers, about a name outside our domain. The number is the end of the question section, in bytes
    /// from the start of the message. The permit is `None` if too many queries are being forwarded.
    Foreign(usize, Option<Permit>),
}

impl Server {
    fn new(shared: Arc<Shared>) -> Self {
        let authority = Authority::new(shared.domain.clone(), shared.zone.load_full());
        Self {
            authority: RefCell::new(Rc::new(authority)),
            connections: Quota::with_total(TCP_CONNECTIONS_PER_SOURCE, TCP_CONNECTIONS_MAX),
            forwards: Quota::with_total(FORWARDS_PER_SOURCE_MAX, FORWARDS_MAX),
            forwarder: Forwarder::new(shared.forwarding.clone()),
            waiting: Cell::new(0),
            shared,
        }
    }

    fn authority(&self) -> Rc<Authority> {
        let zone = self.shared.zone.load();
        let mut authority = self.authority.borrow_mut();
        if !authority.is_of(&zone) {
            *authority = Rc::new(Authority::new(self.shared.domain.clone(), zone.clone()));
        }
        authority.clone()
    }

    /// Writes the response to `request` into `answer` if it is available immediately.
    fn respond(
        &self,
        source: IpAddr,
        transport: Transport,
        request: &[u8],
        answer: &mut Vec<u8>,
    ) -> Response {
        let is_permitted = self.shared.forwarding.is_permitted(source);
        if !is_permitted && !self.shared.domain.may_ask(source) {
            self.shared.counters.stranger();
            return Response::Nothing;
        }
        self.shared.counters.question();
        let authority = self.authority();
        if let Some(name) = unknown(request, &authority) {
            return Response::Later(Later::Unknown(name));
        }
        let is_host = self.shared.forwarding.is_served_host(source);
        match is_permitted.then(|| foreign(request, &authority, is_host)).flatten() {
            Some(Foreign::Passes(end)) if is_host && self.forwarder.is_forwarding_loop(request, end) => {
                self.counted(respond(request, transport, &authority, answer))
            }
            Some(Foreign::Passes(end)) => Response::Later(Later::Foreign(end, self.forwards.acquire(source))),
            Some(Foreign::Stays) => self.counted(respond_nxdomain(request, answer)),
            None => self.counted(respond(request, transport, &authority, answer)),
        }
    }

    fn counted(&self, outcome: Option<ResponseSummary>) -> Response {
        if self.count(outcome) { Response::Answer } else { Response::Nothing }
    }

    /// Counts a response. Returns whether there is one.
    fn count(&self, outcome: Option<ResponseSummary>) -> bool {
        outcome.is_some_and(|outcome| {
            self.shared.counters.answered(outcome);
            true
        })
    }

    /// Waits for others, then writes the response to `request` into `answer`: SERVFAIL if they do not reply in time or
    /// too many queries are waiting. Returns whether there is a response.
    async fn respond_later(
        &self,
        later: Later,
        transport: Transport,
        request: &[u8],
        answer: &mut Vec<u8>,
    ) -> bool {
        let counters = &self.shared.counters;
        match later {
            Later::Unknown(name) => self.respond_known(name, transport, request, answer).await,
            Later::Foreign(_, None) => {
                counters.forward_refused();
                self.count(respond_servfail(request, answer))
            }
            Later::Foreign(end, Some(_permit)) => {
                self.forwarder.forward(request, end, transport, counters, answer).await
                    || self.count(respond_servfail(request, answer))
            }
        }
    }

    /// Asks other members about a service that the zone does not know. Returns whether there is a response.
    async fn respond_known(
        &self,
        name: wire::Name,
        transport: Transport,
        request: &[u8],
        answer: &mut Vec<u8>,
    ) -> bool {
        let found = match self.waiting.get() {
            waiting if waiting >= LOOKUPS_MAX => None,
            waiting => {
                self.waiting.set(waiting + 1);
                let _permit = Waiting(&self.waiting);
                self.ask(name).await
            }
        };
        let outcome = match found {
            Some(zone) => {
                let authority = Authority::new(self.shared.domain.clone(), zone);
                respond(request, transport, &authority, answer)
            }
            None => respond_servfail(request, answer),
        };
        self.count(outcome)
    }

    async fn ask(&self, name: wire::Name) -> Option<Arc<Zone>> {
        let (reply, answer) = oneshot::channel();
        self.shared.lookups.try_send(LookupRequest { name, reply }).ok()?;
        tokio::time::timeout(LOOKUP_TIMEOUT, answer).await.ok()?.ok()?
    }

    /// Accepts a connection unless its source is not allowed to send queries or there are too many connections.
    fn admit(&self, source: IpAddr) -> Option<Permit> {
        if !self.shared.domain.may_ask(source) && !self.shared.forwarding.is_permitted(source) {
            self.shared.counters.stranger();
            return None;
        }
        let permit = self.connections.acquire(source);
        if permit.is_none() {
            self.shared.counters.connection_refused();
        }
        permit
    }
}

/// A waiting query. Dropping it decrements the counter.
struct Waiting<'a>(&'a Cell<usize>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get().saturating_sub(1));
    }
}
