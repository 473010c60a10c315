//! The DNS server's thread: one task per address, and their shared state.

mod on_stack;
mod outside;
mod own;
mod resolve;
mod short_names;
mod tcp;
mod udp;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use hickory_proto::ProtoError;
use node::Zone;
use platform::sync::lock;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet, spawn_local};
use wire::limiter::{Permit, Quota};

use super::LookupRequest;
use super::authority::Authority;
use super::counters::Counters;
use super::domain::Domain;
use super::forward::{Forwarder, Forwarding};
use super::limits::{
    FORWARDS_MAX, FORWARDS_PER_SOURCE_MAX, LOOKUPS_MAX, OWN_QUERIES_MAX, TCP_CONNECTIONS_MAX,
    TCP_CONNECTIONS_PER_SOURCE,
};
use super::message::{Request, ResponseSummary, Transport, parse};
use super::resolver::Question;
use crate::stack;
use resolve::Step;

/// The addresses and their sockets. The map is replaced as a whole, so that a change never waits
/// for the thread.
pub(super) type Listening = BTreeMap<SocketAddr, Arc<Sockets>>;

/// The sockets of one address.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) port: u16,
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
}

/// Other work for the server's thread.
pub(super) enum Job {
    /// Answer a question of this process.
    Resolve(Question),
    /// Serve these sockets from now on.
    ServeStack(stack::UdpSocket, stack::TcpListener),
}

/// Serves until the sender of `listening` is dropped.
pub(super) async fn serve_all(
    server: Rc<Server>,
    mut listening: watch::Receiver<Listening>,
    mut jobs: mpsc::Receiver<Job>,
) {
    let mut tasks = JoinSet::new();
    let mut open = BTreeMap::new();
    loop {
        open_and_close(
            &server,
            &listening.borrow_and_update(),
            &mut open,
            &mut tasks,
        );
        tokio::select! {
            changed = listening.changed() => if changed.is_err() { return },
            Some(job) = jobs.recv() => match job {
                Job::Resolve(question) => drop(spawn_local(own::answer(server.clone(), question))),
                Job::ServeStack(udp, tcp) => drop(tasks.spawn_local(on_stack::serve(server.clone(), udp, tcp))),
            },
            Some(ended) = tasks.join_next() => if ended.is_err_and(|error| error.is_panic()) {
                tracing::error!("a query caused an internal error in the DNS server, which \
                    continues to run. Please report this");
            },
        }
    }
}

/// Runs one task per listening address and bound port. Stops tasks of removed sockets and restarts
/// failed ones.
fn open_and_close(
    server: &Rc<Server>,
    listening: &Listening,
    open: &mut BTreeMap<(SocketAddr, u16), AbortHandle>,
    tasks: &mut JoinSet<()>,
) {
    open.retain(|(address, port), task| {
        let stays = listening
            .get(address)
            .is_some_and(|sockets| sockets.port == *port)
            && !task.is_finished();
        if !stays {
            task.abort();
        }
        stays
    });
    for (address, sockets) in listening {
        let server = server.clone();
        let sockets = sockets.clone();
        open.entry((*address, sockets.port))
            .or_insert_with(|| tasks.spawn_local(serve(server, sockets)));
    }
}

async fn serve(server: Rc<Server>, sockets: Arc<Sockets>) {
    tokio::join!(
        udp::serve(&server, &sockets),
        tcp::serve(&server, &sockets.tcp)
    );
}

/// State that the tasks share.
pub(super) struct Server {
    domain: Arc<Domain>,
    /// The domain, as a search list has it.
    zone_name: String,
    zone: Arc<ArcSwap<Zone>>,
    /// Built from the latest zone on the first query that needs it.
    authority: RefCell<Rc<Authority>>,
    lookups: mpsc::Sender<LookupRequest>,
    forwarder: Forwarder,
    counters: Arc<Mutex<Counters>>,
    connections: Quota<IpAddr>,
    /// Queries that are being forwarded.
    forwards: Quota<IpAddr>,
    /// Queries that wait for information from other members.
    waiting: Quota<()>,
    /// Queries of this process that depend on others. They cannot be retried, so further ones wait
    /// for their turn.
    own_turns: Semaphore,
}

/// How a query is answered.
enum Response {
    /// Immediately. `true` if the response is in the buffer, `false` if the query gets none.
    Now(bool),
    /// With [`Server::respond_later`], which starts with this step.
    Later(Box<(Request, Step)>),
}

impl Server {
    pub(super) fn new(
        zone: Arc<ArcSwap<Zone>>,
        domain: Arc<Domain>,
        lookups: mpsc::Sender<LookupRequest>,
        forwarding: Forwarding,
        counters: Arc<Mutex<Counters>>,
    ) -> Self {
        Self {
            authority: RefCell::new(Rc::new(Authority::new(domain.clone(), zone.load_full()))),
            zone_name: domain.name(),
            domain,
            zone,
            lookups,
            forwarder: Forwarder::new(forwarding),
            counters,
            connections: Quota::with_total(TCP_CONNECTIONS_PER_SOURCE, TCP_CONNECTIONS_MAX),
            forwards: Quota::with_total(FORWARDS_PER_SOURCE_MAX, FORWARDS_MAX),
            waiting: Quota::new(LOOKUPS_MAX),
            own_turns: Semaphore::new(OWN_QUERIES_MAX),
        }
    }

    /// Whether a source may send queries. Counts it if not.
    fn authorize(&self, source: IpAddr) -> bool {
        let is_authorized =
            self.domain.may_ask(source) || self.forwarder.forwarding.is_permitted(source);
        if !is_authorized {
            lock(&self.counters).unauthorized += 1;
        }
        is_authorized
    }

    /// Writes the response to the message in `bytes` into `answer` if it is available immediately.
    fn respond(
        &self,
        source: IpAddr,
        transport: Transport,
        bytes: &[u8],
        answer: &mut Vec<u8>,
    ) -> Response {
        if !self.authorize(source) {
            return Response::Now(false);
        }
        lock(&self.counters).queries += 1;
        let request = match parse(bytes, transport) {
            Some(Ok(request)) => request,
            Some(Err(fault)) => return Response::Now(self.count(fault.respond(answer))),
            None => return Response::Now(false),
        };
        match self.first_step(source, &request, &self.authority()) {
            Step::Answer(found) => Response::Now(self.count(request.respond(found, answer))),
            Step::Fail(code) => Response::Now(self.count(request.respond_empty(code, answer))),
            step @ (Step::Members(_) | Step::ShortName(_) | Step::Alias(_) | Step::Forward(_)) => {
                Response::Later(Box::new((request, step)))
            }
        }
    }

    fn authority(&self) -> Rc<Authority> {
        let zone = self.zone.load();
        let mut authority = self.authority.borrow_mut();
        if !authority.is_of(&zone) {
            *authority = Rc::new(authority.for_zone(zone.clone()));
        }
        authority.clone()
    }

    /// Counts a response. Returns whether there is one.
    fn count(&self, response: Result<ResponseSummary, ProtoError>) -> bool {
        match &response {
            Ok(response) => lock(&self.counters).count_response(*response),
            // Responses are truncated to fit, so this is a bug of ours.
            Err(error) => tracing::warn!(%error, "a DNS answer cannot be encoded"),
        }
        response.is_ok()
    }
}
