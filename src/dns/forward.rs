//! Forwards queries for other names to the host's own resolvers, for clients that have no other
//! resolver than this node.
//!
//! Nothing is forwarded unless the daemon permits a source with [`Forwarding::permit`]. The source
//! address decides:
//!
//! | source | our own names | other names |
//! |---|---|---|
//! | this machine: loopback, or an address that we listen on | answered | refused, with the two exceptions below |
//! | another mesh address | answered | refused |
//! | a permitted source, in the mesh or not | answered | forwarded, unless the name must stay here ([`foreign`]) |
//! | a container on this machine | answered | forwarded |
//! | any other source | no response | no response |
//!
//! This machine's own queries are refused, even if a permitted prefix such as `0.0.0.0/0` contains
//! its address, to prevent loops: the host's resolver may use us as its server, and it sends its
//! queries from this machine. The exceptions:
//!
//! * While the host sends us queries for all names ([`Forwarding::serve_host`]), they are
//!   forwarded. If another server on this machine sends such a query back to us, we refuse it.
//! * While an exit is in use ([`Forwarding::set_exit_servers`]), all forwarded queries go to the
//!   exit, including this machine's own. The exit uses its host's resolvers, which do not use us.
//!
//! Our own addresses are never upstreams. Other networks' nodes on this machine only get the host's
//! own queries.
//!
//! Some names must not leave this machine ([`foreign`]): they only have a meaning in the mesh or on
//! one machine, and would reveal internal names to outsiders.
//!
//! Queries and responses pass unchanged except for their id. Each query has its own socket and id
//! (RFC 5452). A response is accepted only from the upstream that was queried, with the same id and
//! question.
//!
//! This module must never cache a response, or query any server other than the host's resolvers,
//! the exit, or a name server that admins have entered and the owner accepts.

mod exchange;
mod foreign;
#[cfg(test)]
mod tests;
mod upstreams;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use ipnet::IpNet;
use platform::{clock, resolver};

use super::counters::Counters;
use super::limits::UPSTREAM_TIMEOUT;
use super::message::{HEADER_LENGTH, Request};
use super::rules::{self, Rules};
use super::split::SplitDomains;
use super::view::DnsView;
use crate::net::Network;
use exchange::exchange;
use upstreams::SettingsCache;

pub(super) use exchange::{fits, is_upstream_failure};
pub(super) use foreign::may_leave;

/// Which sources we forward for, and to which upstreams. Clones share their state, which survives a
/// restart of the server.
#[derive(Debug, Clone)]
pub(crate) struct Forwarding(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    permitted: ArcSwap<Vec<IpNet>>,
    /// Permitted guests whose queries go only to the name servers of single domains.
    offline: ArcSwap<Vec<IpAddr>>,
    /// The prefixes of this machine's containers.
    containers: ArcSwap<Vec<IpNet>>,
    /// The addresses that we listen on.
    own: ArcSwap<BTreeSet<IpAddr>>,
    /// The DNS servers of the exit, while one is in use.
    exit: ArcSwapOption<Vec<SocketAddr>>,
    /// The domains of a split tunnel.
    split: ArcSwapOption<SplitDomains>,
    /// The admins' entries that apply.
    rules: ArcSwap<Rules>,
    /// The addresses of this machine's replicas.
    replicas: ArcSwap<BTreeSet<IpAddr>>,
    /// The names that only they see.
    dns_view: ArcSwap<DnsView>,
    /// Whether this machine sends us its queries for all names.
    serves_host: AtomicBool,
    /// Whether the firewall keeps this machine's queries for mesh names from other servers.
    confines_names: AtomicBool,
    /// Servers that replace the host's, for tests, whose resolvers have no port 53.
    fixed_upstreams: Option<Vec<SocketAddr>>,
    timeout: Duration,
    network: Network,
}

impl Forwarding {
    /// Forwards to the host's resolvers, and reaches all servers through `network`. No source is
    /// permitted yet.
    pub(crate) fn through(network: Network) -> Self {
        Self::new(network, None, UPSTREAM_TIMEOUT)
    }

    fn new(network: Network, fixed_upstreams: Option<Vec<SocketAddr>>, timeout: Duration) -> Self {
        Self(Arc::new(Inner {
            permitted: ArcSwap::default(),
            offline: ArcSwap::default(),
            containers: ArcSwap::default(),
            own: ArcSwap::default(),
            exit: ArcSwapOption::empty(),
            split: ArcSwapOption::empty(),
            rules: ArcSwap::default(),
            replicas: ArcSwap::default(),
            dns_view: ArcSwap::default(),
            serves_host: AtomicBool::new(false),
            confines_names: AtomicBool::new(false),
            fixed_upstreams,
            timeout,
            network,
        }))
    }

    /// Replaces the permitted prefixes. They never include the addresses that we listen on, and
    /// include loopback addresses only if the prefix itself is a loopback one.
    pub(crate) fn permit(&self, prefixes: &[IpNet]) {
        self.0.permitted.store(Arc::new(prefixes.to_vec()));
    }

    /// Replaces the guests that must not reach the internet, not even with a query.
    pub(crate) fn set_offline(&self, guests: Vec<IpAddr>) {
        self.0.offline.store(Arc::new(guests));
    }

    pub(super) fn is_offline(&self, source: IpAddr) -> bool {
        self.0.offline.load().contains(&source)
    }

    /// Replaces the prefixes of this machine's containers.
    pub(crate) fn serve_containers(&self, prefixes: Vec<IpNet>) {
        self.0.containers.store(Arc::new(prefixes));
    }

    /// Forwards all queries to the exit's DNS servers at these addresses, including this machine's
    /// own. `None` ends this.
    pub(crate) fn set_exit_servers(&self, exit: Option<Vec<SocketAddr>>) {
        self.0.exit.store(exit.map(Arc::new));
    }

    /// Replaces the domains of a split tunnel.
    pub(crate) fn set_split(&self, domains: Option<SplitDomains>) {
        self.0.split.store(domains.map(Arc::new));
    }

    /// Sets the servers for those domains, if only they use the exit.
    pub(crate) fn set_split_servers(&self, servers: Vec<SocketAddr>) {
        if let Some(split) = self.split() {
            split.set_exit_servers(servers);
        }
    }

    pub(super) fn split(&self) -> Option<Arc<SplitDomains>> {
        self.0.split.load_full()
    }

    /// Sets whether to forward this machine's own queries, for any name, to the servers that it
    /// used before us.
    pub(crate) fn serve_host(&self, serves_host: bool) {
        self.0.serves_host.store(serves_host, Relaxed);
    }

    /// Sets whether the firewall keeps this machine's queries for mesh names from other servers.
    pub(crate) fn set_confines_names(&self, confines_names: bool) {
        self.0.confines_names.store(confines_names, Relaxed);
    }

    pub(super) fn confines_names(&self) -> bool {
        self.0.confines_names.load(Relaxed)
    }

    /// Replaces the admins' entries.
    pub(crate) fn set_rules(&self, rules: Rules) {
        self.0.rules.store(Arc::new(rules));
    }

    /// Whether one of the admins' entries applies to a name.
    pub(crate) fn has_entry_for(&self, name: &str) -> bool {
        rules::parse(name).is_some_and(|name| self.rules().applies_to(&name))
    }

    pub(super) fn rules(&self) -> Arc<Rules> {
        self.0.rules.load_full()
    }

    /// Replaces the addresses of this machine's replicas.
    pub(crate) fn set_replicas(&self, addresses: BTreeSet<IpAddr>) {
        self.0.replicas.store(Arc::new(addresses));
    }

    pub(super) fn is_replica(&self, source: IpAddr) -> bool {
        self.0.replicas.load().contains(&source)
    }

    /// Replaces the names that only replicas see.
    pub(crate) fn set_dns_view(&self, names: DnsView) {
        self.0.dns_view.store(Arc::new(names));
    }

    /// These names, if the source may see them.
    pub(super) fn dns_view(&self, source: IpAddr) -> Option<Arc<DnsView>> {
        self.is_replica(source).then(|| self.0.dns_view.load_full())
    }

    /// Whether all forwarded queries go to the exit.
    pub(crate) fn uses_exit(&self) -> bool {
        self.0.exit.load().is_some()
    }

    /// Whether a source is this machine, and it sends us its queries for all names.
    pub(super) fn is_served_host(&self, source: IpAddr) -> bool {
        self.0.serves_host.load(Relaxed) && self.is_host(source)
    }

    /// Whether a source is this machine.
    pub(super) fn is_host(&self, source: IpAddr) -> bool {
        source.is_loopback() || self.0.own.load().contains(&source)
    }

    /// Whether a source is a container on this machine.
    pub(super) fn is_container(&self, source: IpAddr) -> bool {
        self.0
            .containers
            .load()
            .iter()
            .any(|prefix| prefix.contains(&source))
            && !self.is_host(source)
    }

    /// Sets the addresses that we listen on.
    pub(super) fn set_own(&self, addresses: impl Iterator<Item = SocketAddr>) {
        self.0
            .own
            .store(Arc::new(addresses.map(|address| address.ip()).collect()));
    }

    /// Whether to forward queries of this source.
    pub(super) fn is_permitted(&self, source: IpAddr) -> bool {
        let uses_exit = self.is_host(source) && self.uses_exit();
        uses_exit
            || self.is_served_host(source)
            || self.is_listed(source)
            || self.is_container(source)
    }

    /// Whether a source is in a permitted prefix: a guest, or a member that may use this machine as
    /// its exit.
    pub(super) fn is_listed(&self, source: IpAddr) -> bool {
        let holds = |prefix: &IpNet| {
            prefix.contains(&source) && (!source.is_loopback() || prefix.network().is_loopback())
        };
        self.0.permitted.load().iter().any(holds) && !self.0.own.load().contains(&source)
    }
}

impl Default for Forwarding {
    /// Forwards to the host's resolvers. No source is permitted yet.
    fn default() -> Self {
        Self::through(Network::System)
    }
}

/// Forwards queries, on the server's thread.
#[derive(Debug)]
pub(super) struct Forwarder {
    pub(super) forwarding: Forwarding,
    settings: RefCell<SettingsCache>,
    /// Questions that we have sent to another server on this machine and that are not answered yet.
    sent_locally: RefCell<BTreeSet<Vec<u8>>>,
}

/// The servers for one query, in order.
#[derive(Debug)]
pub(super) struct Upstreams {
    pub(super) servers: Vec<SocketAddr>,
    /// The time for each of them.
    pub(super) timeout: Duration,
}

/// Marks a question as sent to another server on this machine. Dropping it removes the mark.
struct LoopGuard<'a>(&'a Forwarder, Vec<u8>);

impl Drop for LoopGuard<'_> {
    fn drop(&mut self) {
        self.0.sent_locally.borrow_mut().remove(&self.1);
    }
}

impl Forwarder {
    pub(super) fn new(forwarding: Forwarding) -> Self {
        Self {
            forwarding,
            settings: RefCell::default(),
            sent_locally: RefCell::default(),
        }
    }

    /// Whether we have just sent this question to another server on this machine, which now sends
    /// it back to us.
    pub(super) fn is_forwarding_loop(&self, request: &Request) -> bool {
        self.sent_locally.borrow().contains(&key_of(request))
    }

    /// How the host's programs resolve names.
    pub(super) fn settings(&self) -> Rc<resolver::Settings> {
        self.settings
            .borrow_mut()
            .at(resolver::settings, clock::now())
    }

    /// The exit's servers or the host's, for a query of `source`.
    pub(super) fn upstreams(&self, source: IpAddr) -> Upstreams {
        let Inner {
            own,
            exit,
            fixed_upstreams,
            ..
        } = &*self.forwarding.0;
        let servers = match (exit.load_full(), fixed_upstreams) {
            (Some(exit), _) => exit.to_vec(),
            (None, Some(fixed)) => fixed.clone(),
            (None, None) if self.forwarding.is_served_host(source) => {
                upstreams::after_ours(&self.settings().servers, &own.load())
            }
            (None, None) => upstreams::except_nodes(&self.settings().servers, &own.load()),
        };
        self.with_timeout(servers)
    }

    /// Like [`Self::upstreams`], but past a stub resolver on this machine, for a name that the stub
    /// would send back to us.
    pub(super) fn upstreams_past_stub(&self, source: IpAddr) -> Upstreams {
        let Inner {
            own,
            fixed_upstreams,
            ..
        } = &*self.forwarding.0;
        match &self.settings().behind_stub {
            Some(servers) if fixed_upstreams.is_none() && !self.forwarding.uses_exit() => {
                self.with_timeout(upstreams::except_nodes(servers, &own.load()))
            }
            _ => self.upstreams(source),
        }
    }

    /// These servers, with the usual timeout.
    pub(super) fn with_timeout(&self, servers: Vec<SocketAddr>) -> Upstreams {
        Upstreams {
            servers,
            timeout: self.forwarding.0.timeout,
        }
    }

    /// Tries the upstreams in turn until one returns something other than an error. Returns the
    /// last response.
    pub(super) async fn forward(
        &self,
        request: &Request,
        upstreams: &Upstreams,
        counters: &Mutex<Counters>,
    ) -> Option<Vec<u8>> {
        let mut last = None;
        for upstream in upstreams.servers.iter().copied() {
            let may_return = upstream.ip().is_loopback() && !upstreams::is_node(upstream.ip());
            let _loop_guard = may_return.then(|| {
                self.sent_locally.borrow_mut().insert(key_of(request));
                LoopGuard(self, key_of(request))
            });
            let exchange = exchange(&self.forwarding.0.network, upstream, request, counters);
            match tokio::time::timeout(upstreams.timeout, exchange).await {
                Ok(Ok(response)) if !is_upstream_failure(&response) => return Some(response),
                Ok(Ok(response)) => last = Some(response),
                Ok(Err(error)) => tracing::debug!(%upstream, %error, "cannot query an upstream"),
                Err(_) => tracing::debug!(%upstream, "an upstream does not respond"),
            }
        }
        last
    }
}

/// The name in lower case, the type and the class.
fn key_of(request: &Request) -> Vec<u8> {
    request.bytes[HEADER_LENGTH..request.question_end].to_ascii_lowercase()
}
