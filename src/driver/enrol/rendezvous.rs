//! Enrolment via the DHT: a joiner's DHT client, which starts if the issuer has not answered for a
//! moment, and the spare sockets of its hole punch.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use node::{DhtRequest, Joiner, Remote, RendezvousParams, SocketId};
use platform::clock;
use platform::udp::Udp;
use wire::Candidate;

use crate::discovery::dht::{self, Dht};
use crate::driver::outputs::{open_spares, sockets};
use crate::sync::or_pending;

/// The parameters of enrolment via the DHT.
pub(in crate::driver) struct DhtParams {
    /// Settings of the DHT client.
    pub(in crate::driver) settings: dht::Settings,
    /// The machine's own addresses.
    pub(in crate::driver) local: Vec<IpAddr>,
}

/// The state of enrolment via the DHT. Dropping it closes the spare sockets.
pub(super) struct Rendezvous<'a> {
    udp: &'a Udp,
    /// `None` if the DHT is not used or is already running.
    params: Option<DhtParams>,
    begin_at: Instant,
    dht: Option<Dht>,
    spares: BTreeSet<SocketId>,
}

impl<'a> Rendezvous<'a> {
    pub(super) fn new(udp: &'a Udp, params: Option<DhtParams>, begin_at: Instant) -> Self {
        Self {
            udp,
            params,
            begin_at,
            dht: None,
            spares: BTreeSet::new(),
        }
    }

    /// Whether the DHT may be used.
    pub(super) fn is_enabled(&self) -> bool {
        self.params.is_some() || self.dht.is_some()
    }

    /// Begins if it is time.
    pub(super) fn begin_if_due(&mut self, joiner: &mut Joiner, now: Instant) {
        let Some(params) = self.params.take_if(|_| now >= self.begin_at) else {
            return;
        };

        let sources = platform::mark::addresses_to_internet();
        let local = sources.into_iter().chain(params.local);
        let local = local.filter_map(|ip| Candidate::new((ip, self.udp.port()).into()));
        let rendezvous = RendezvousParams {
            local: local.collect(),
            unix_s: clock::unix_s(),
        };
        joiner.handle_rendezvous(rendezvous, now);
        self.dht = Some(Dht::new(params.settings));
    }

    /// Passes a request to the DHT client.
    pub(super) fn ask(&mut self, request: DhtRequest) {
        if let Some(dht) = &mut self.dht {
            dht.handle_request(request);
        }
    }

    /// Passes a datagram to the DHT client or to the joiner.
    pub(super) fn deliver(&mut self, joiner: &mut Joiner, remote: Remote, bytes: &[u8]) {
        match (&mut self.dht, remote.address()) {
            (Some(dht), Some(from)) if ::dht::is_krpc(bytes) => dht.handle_datagram(from, bytes),
            _ => joiner.handle_datagram(bytes, remote, clock::now()),
        }
    }

    /// Runs the DHT client until it has an event for the joiner. Returns whether it had one.
    pub(super) fn poll(&mut self, joiner: &mut Joiner) -> bool {
        let send = |to: SocketAddr, bytes: &[u8]| super::send(self.udp, to.into(), bytes, None);
        let event = self.dht.as_mut().and_then(|dht| dht.poll_event(send));
        event
            .map(|it| joiner.handle_dht(it, clock::now()))
            .is_some()
    }

    /// When the DHT client begins, if the joiner still needs it then, or when it has work.
    pub(super) fn deadline(&self, joiner: &Joiner) -> Option<Instant> {
        match &self.dht {
            Some(dht) => dht.deadline(),
            None => (self.params.is_some() && joiner.is_searching()).then_some(self.begin_at),
        }
    }

    /// Waits until the name of a bootstrap host is resolved. Cancel-safe.
    pub(super) async fn resolve(&mut self) {
        or_pending(self.dht.as_mut().map(Dht::resolve)).await;
    }

    pub(super) fn spares(&self) -> Vec<SocketId> {
        self.spares.iter().copied().collect()
    }

    pub(super) fn open_spares(&mut self, first: SocketId, count: u16) {
        open_spares(self.udp, first, count);
        self.spares.extend(sockets(first, count));
    }

    pub(super) fn close_spares(&mut self, first: SocketId, count: u16) {
        for socket in sockets(first, count) {
            self.spares.remove(&socket);
            self.udp.close_spare(socket);
        }
    }

    /// Leaves the socket of this path open, for the node.
    pub(super) fn keep(&mut self, path: Option<Remote>) {
        if let Some(Remote::Udp { socket, .. }) = path {
            self.spares.remove(&socket);
            self.udp.enlarge_spare(socket);
        }
    }
}

impl Drop for Rendezvous<'_> {
    fn drop(&mut self) {
        for socket in &self.spares {
            self.udp.close_spare(*socket);
        }
    }
}
