//! The node's access to BitTorrent's DHT: runs the sans-IO [`Session`] with the system's clock and
//! resolver. Its owner carries the datagrams, on the node's own UDP socket.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::{SocketAddr, SocketAddrV4};
use std::time::Instant;

use config::HostPort;
use dht::ROUTERS;
use dht::session::{Output, Session};
use node::{DhtEvent, DhtRequest};
use platform::{clock, entropy};
use tokio::task::JoinSet;

use super::seeds;

pub(crate) use dht::session::Need;

/// Settings of the client.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// DHT nodes for the bootstrap. `None` stands for BitTorrent's well-known ones.
    pub bootstrap: Option<Vec<HostPort>>,
    /// Remembered DHT nodes, also used for the bootstrap.
    pub contacts: Vec<SocketAddrV4>,
}

/// A client of the DHT. After each input, call [`Dht::poll_event`] until it returns `None`.
pub(crate) struct Dht {
    session: Session,
    /// The bootstrap hosts whose names are not being resolved.
    idle_hosts: BTreeSet<HostPort>,
    lookups: JoinSet<(HostPort, Vec<SocketAddr>)>,
    deadline: Option<Instant>,
}

impl Dht {
    pub(crate) fn new(settings: Settings) -> Self {
        let routers = || ROUTERS.iter().filter_map(|it| it.parse().ok()).collect();
        Self {
            session: Session::new(entropy::seed(), &settings.contacts, clock::now()),
            idle_hosts: BTreeSet::from_iter(settings.bootstrap.unwrap_or_else(routers)),
            lookups: JoinSet::new(),
            deadline: None,
        }
    }

    /// Sets how much the node depends on the DHT, which is [`Need::Urgent`] at first.
    pub(crate) fn set_need(&mut self, need: Need) {
        self.session.set_need(need);
    }

    pub(crate) fn handle_request(&mut self, request: DhtRequest) {
        self.session.handle_request(request, clock::now());
    }

    pub(crate) fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8]) {
        if let SocketAddr::V4(from) = from {
            self.session.handle_datagram(from, bytes, clock::now());
        }
    }

    /// Waits until the name of a bootstrap host is resolved, which is an input. Cancel-safe.
    pub(crate) async fn resolve(&mut self) {
        let Some(Ok((host, addresses))) = self.lookups.join_next().await else {
            return std::future::pending().await;
        };
        self.idle_hosts.insert(host);

        // The client does not support IPv6.
        let ipv4 = |address| match address {
            SocketAddr::V4(node) => Some(node),
            SocketAddr::V6(_) => None,
        };
        let nodes: Vec<_> = addresses.into_iter().filter_map(ipv4).collect();
        self.session.handle_bootstrap(&nodes, clock::now());
    }

    /// Sends the queries that are due, and returns the next event. It contains secret seeds, so it
    /// must not be logged. Must be called in a tokio runtime.
    pub(crate) fn poll_event(&mut self, send: impl Fn(SocketAddr, &[u8])) -> Option<DhtEvent> {
        loop {
            match self.session.poll_output(clock::now()) {
                Output::Send { to, datagram } => send(to.into(), &datagram),
                Output::Resolve => {
                    for host in std::mem::take(&mut self.idle_hosts) {
                        self.lookups.spawn(async move {
                            let addresses = seeds::lookup(&host).await.unwrap_or_default();
                            (host, addresses)
                        });
                    }
                }
                Output::Event(event) => return Some(event),
                Output::Wait(deadline) => {
                    self.deadline = deadline;
                    return None;
                }
            }
        }
    }

    /// When [`Dht::poll_event`] has work.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}
