//! The DNS server: serves the network's zone on the node's own addresses.
//!
//! ```text
//!   zone (arc-swap) ──▶ authority: name → entry → records ──▶ message: bytes ⇄ records ──▶ server: udp, tcp
//! ```
//!
//! The authority and the message codec are pure. The server runs on its own thread, so that a flood
//! of queries does not slow down the control thread. It answers names in our own [`Domain`], for
//! this machine and the mesh, and refuses all other names. Only for sources that the daemon has
//! permitted with [`Forwarding::permit`], it forwards other names to the host's own resolvers; the
//! table in `forward` has the details.
//!
//! | name, below `<network>.<suffix>` | records |
//! |---|---|
//! | `<node>` | A, AAAA |
//! | `<guest>`, `<guest>.<node>` | A, AAAA |
//! | `<service>` | A, AAAA, SRV, TXT of all healthy instances, the nearest first |
//! | `<service>.<node>`, `<node>.<service>` | the same, for the instance on that node |
//! | `v<version>.<service>` | the same, for that version, with hyphens for dots: `v1-4.web` |
//! | `<ordinal>.<service>`, `<replica>.<service>` | the same, for that replica of a set: `0.web`, `web-0.web` |
//! | `<any host name>.<service>` | same as `<service>` |
//! | `_<service>._tcp`, `_<type>._tcp` (`_udp`) | SRV; PTR to browse. `<type>` is an instance's label `type`, such as `http` |
//! | `<service> on <node>._<type>._tcp` | SRV, TXT; with a version `<service> <version> on <node>` |
//! | `_services._dns-sd._udp`, `b._dns-sd._udp`, `lb._dns-sd._udp` | PTR (RFC 6763) |
//! | `<name>.short-names` | CNAME to `<name>`: the host's search domain |
//! | reverse names of mesh addresses | PTR |
//!
//! A node may hold only some shards of the published services. The zone then knows which names it
//! cannot decide. The server asks the control thread about such a name and answers other queries in
//! the meantime.
//!
//! Admins can add records and name servers (`rules`). Their records only fill the names that the
//! zone leaves free.
//!
//! The replicas of this machine also see the records that a program has set for them (`view`).
//!
//! If names collide, a node hides a service, and both hide a guest. Below a service, a node hides a
//! version.
//!
//! hickory-proto encodes and decodes the messages; only this folder uses it. We do not use
//! hickory-server because its limits are not configurable: it accepts any number of TCP
//! connections, allocates memory for as many questions as a 12-byte header claims, and spawns a
//! task and logs a line at INFO for each query. Two short loops replace it.

mod authority;
mod counters;
mod domain;
mod forward;
#[doc(hidden)]
pub(crate) mod fuzz;
mod limits;
pub(crate) mod local_servers;
mod message;
mod resolver;
mod reverse;
mod rules;
mod server;
mod split;
#[cfg(test)]
mod tests;
mod view;
pub(crate) mod world;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use arc_swap::ArcSwap;
use node::Zone;
use problem::Problem;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::LocalSet;

use crate::error::CallError;
use crate::stack::Stack;
use platform::dns::{bind, bind_privileged, explain};
use platform::host::PortRedirect;
use platform::sync::lock;
use server::{Job, Listening, Server, Sockets};

pub use authority::is_answerable;
pub use counters::Counters;
pub(crate) use domain::{Domain, loopback_address};
pub(crate) use forward::Forwarding;
pub(crate) use limits::LOOKUPS_MAX;
pub(crate) use resolver::{Resolver, ShortNames};
pub(crate) use rules::{Rules, Servers};
pub(crate) use split::{RouteRequest, SplitDomains};
pub use view::{DnsView, ViewData};

/// A query for a service that the zone does not know.
#[derive(Debug)]
pub struct LookupRequest {
    /// The name.
    pub name: wire::Name,
    /// Receives a zone that covers the name, or an error if no member replied.
    pub reply: oneshot::Sender<Result<Arc<Zone>, CallError>>,
}

/// The running DNS server. Dropping it stops the server.
#[derive(Debug)]
pub(crate) struct Dns {
    listening: watch::Sender<Listening>,
    /// The addresses that are served on a userspace stack.
    on_stack: Vec<SocketAddr>,
    jobs: mpsc::Sender<Job>,
    problems: Vec<Problem>,
    forwarding: Forwarding,
    counters: Arc<Mutex<Counters>>,
    runtime: Handle,
    thread: JoinHandle<()>,
}

impl Dns {
    /// Starts a server for `domain` and the latest `zone`, without addresses. It sends a
    /// [`LookupRequest`] for services that the zone does not know, and forwards other names
    /// according to `forwarding`.
    ///
    /// # Errors
    /// If the runtime or the thread cannot be created.
    pub(crate) fn start(
        zone: Arc<ArcSwap<Zone>>,
        domain: Domain,
        lookups: mpsc::Sender<LookupRequest>,
        forwarding: Forwarding,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .build()?;
        let handle = runtime.handle().clone();

        let counters = Arc::<Mutex<Counters>>::default();
        let (listening, changes) = watch::channel(Listening::new());
        let (jobs, queue) = mpsc::channel(limits::JOBS_MAX);

        // The server has its own thread, so that a flood of queries cannot slow down the control
        // thread.
        let thread = std::thread::Builder::new().name("dns".to_owned()).spawn({
            let forwarding = forwarding.clone();
            let counters = counters.clone();
            move || {
                let server = Server::new(zone, Arc::new(domain), lookups, forwarding, counters);
                LocalSet::new()
                    .block_on(&runtime, server::serve_all(Rc::new(server), changes, queue));
            }
        })?;

        Ok(Self {
            listening,
            on_stack: vec![],
            jobs,
            problems: vec![],
            forwarding,
            counters,
            runtime: handle,
            thread,
        })
    }

    /// Serves exactly these addresses, over UDP and TCP. Addresses that stay are served without
    /// interruption. An address that cannot be bound is listed in [`Dns::problems`], and the next
    /// call tries it again.
    ///
    /// With `is_redirected`, the server binds other ports instead, and queries must be redirected
    /// as listed in [`Dns::port_redirects`].
    pub(crate) fn rebind(
        &mut self,
        addresses: impl IntoIterator<Item = SocketAddr>,
        is_redirected: bool,
    ) {
        self.problems.clear();
        let mut listening = Listening::new();
        for address in addresses.into_iter().collect::<BTreeSet<_>>() {
            let stays = |sockets: &&Arc<Sockets>| (sockets.port != address.port()) == is_redirected;
            let kept = self.listening.borrow().get(&address).filter(stays).cloned();
            match kept.map_or_else(
                || self.open(address, is_redirected),
                |sockets| Ok((address, sockets)),
            ) {
                Ok((address, sockets)) => drop(listening.insert(address, sockets)),
                Err(problem) => self.problems.push(problem),
            }
        }
        self.forwarding.set_own(listening.keys().copied());
        self.listening.send_replace(listening);
    }

    /// Like [`Dns::rebind`], for the addresses of a userspace stack. They all have this port.
    pub(crate) fn rebind_on_stack(
        &mut self,
        stack: &Stack,
        addresses: impl Iterator<Item = IpAddr>,
        port: u16,
    ) {
        self.problems.clear();
        if self.on_stack.is_empty() {
            let started = stack.bind(port).and_then(|udp| {
                let job = Job::ServeStack(udp, stack.listen(port)?);
                self.jobs
                    .try_send(job)
                    .map_err(|_| ErrorKind::ResourceBusy.into())
            });
            if let Err(error) = started {
                let cause = problem::ListenObstacle::Other {
                    reason: error.to_string(),
                };
                return self.problems.push(Problem::DnsCannotListen {
                    address: format!("port {port}"),
                    cause,
                });
            }
        }

        self.on_stack = addresses
            .map(|address| SocketAddr::new(address, port))
            .collect();
        self.forwarding.set_own(self.on_stack.iter().copied());
    }

    fn open(
        &self,
        address: SocketAddr,
        is_redirected: bool,
    ) -> Result<(SocketAddr, Arc<Sockets>), Problem> {
        let (udp, tcp) = if is_redirected {
            bind_privileged(address.ip())
        } else {
            bind(address)
        }?;
        let _entered = self.runtime.enter();
        let register = || {
            let bound = udp.local_addr()?;
            let udp = UdpSocket::from_std(udp)?;
            let tcp = TcpListener::from_std(tcp)?;
            let asked = if is_redirected { address } else { bound };
            Ok((
                asked,
                Arc::new(Sockets {
                    port: bound.port(),
                    udp,
                    tcp,
                }),
            ))
        };
        register().map_err(|error| explain(&error, address))
    }

    /// The redirects that queries need to reach us.
    #[must_use]
    pub(crate) fn port_redirects(&self) -> Vec<PortRedirect> {
        let listening = self.listening.borrow();
        let all = listening.iter().map(|(asked, sockets)| PortRedirect {
            asked: *asked,
            port: sockets.port,
        });
        all.filter(|redirect| redirect.port != redirect.asked.port())
            .collect()
    }

    /// The addresses at which names are answered.
    #[must_use]
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.listening
            .borrow()
            .keys()
            .chain(&self.on_stack)
            .copied()
            .collect()
    }

    /// The addresses that could not be bound.
    #[must_use]
    pub(crate) fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// The counters since the start.
    #[must_use]
    pub(crate) fn counters(&self) -> Counters {
        *lock(&self.counters)
    }

    /// Stops the server. Returns when its sockets are closed.
    pub(crate) fn shutdown(self) {
        let Self {
            listening, thread, ..
        } = self;
        drop(listening);
        if thread.join().is_err() {
            tracing::error!("the DNS server had crashed");
        }
    }
}
