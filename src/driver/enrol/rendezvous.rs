//! Enrolment via the DHT: a joiner's DHT client, and the sockets on which it meets the issuer.
//!
//! Both start if the issuer has not answered for a moment. The sockets are new, because earlier datagrams to the
//! invite's addresses may have made the issuer's NAT block the old ones. If the issuer answers on the new sockets,
//! the node keeps them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use overlay::{DhtEvent, DhtRequest, Joiner, Remote, RendezvousParams, SocketId};
use wire::Candidate;

use super::receive_udp;
use crate::discovery::dht::{self, Dht};
use crate::driver::discovery::dht_event;
use platform::clock;
use platform::udp::{ReceiveBuffers, Udp};
use platform::underlay::Underlay;

/// The joiner's id for the new sockets.
const FRESH: SocketId = SocketId(2);

/// The parameters of enrolment via the DHT.
pub(in crate::driver) struct DhtParams {
    /// Settings of the DHT client.
    pub(in crate::driver) settings: dht::Settings,
    /// Opens the new sockets.
    pub(in crate::driver) underlay: Arc<dyn Underlay>,
    /// The machine's own addresses.
    pub(in crate::driver) local: Vec<IpAddr>,
    /// Whether the node may change its UDP port.
    pub(in crate::driver) may_move: bool,
}

/// The state of enrolment via the DHT.
pub(super) struct Rendezvous {
    way: Option<DhtParams>,
    begin_at: Instant,
    running: Option<Running>,
}

struct Running {
    dht: Dht,
    fresh: Option<Udp>,
}

impl Rendezvous {
    pub(super) fn new(way: Option<DhtParams>, begin_at: Instant) -> Self {
        Self { way, begin_at, running: None }
    }

    /// Sends a UDP datagram from the new sockets if `remote` names them, otherwise from `udp`.
    pub(super) fn send(&self, udp: &Udp, remote: Remote, bytes: &[u8]) {
        let Remote::Udp { socket, address } = remote else { return };
        let fresh = self.running.as_ref().and_then(|running| running.fresh.as_ref());
        // An invite has several addresses, and some may be unreachable from here.
        if let Err(error) = fresh.filter(|_| socket == FRESH).unwrap_or(udp).send(address, bytes) {
            tracing::debug!(%address, %error, "cannot reach a possible address of the issuer");
        }
    }

    /// Passes a request to the DHT client.
    pub(super) fn ask(&self, request: DhtRequest) {
        if self.running.as_ref().is_some_and(|running| running.dht.command(request).is_err()) {
            tracing::debug!("the DHT client is overloaded");
        }
    }

    /// When to begin; `None` if the DHT is not used or is already running.
    pub(super) fn begin_at(&self) -> Option<Instant> {
        self.way.as_ref().map(|_| self.begin_at)
    }

    /// Begins if it is time. Returns whether it has begun with this call.
    pub(super) fn begin_if_due(&mut self, joiner: &mut Joiner, udp: &Udp, now: Instant) -> bool {
        let Some(way) = self.way.take_if(|_| now >= self.begin_at) else { return false };
        self.running = Some(begin(way, joiner, udp));
        true
    }

    /// Waits for an event of the DHT client or a datagram at the new sockets. Returns the event if the joiner needs it.
    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<Option<DhtEvent>> {
        match &mut self.running {
            None => std::future::pending().await,
            Some(Running { dht, fresh: None }) => Ok(dht_event(dht.next().await)),
            Some(Running { dht, fresh: Some(fresh) }) => tokio::select! {
                event = dht.next() => Ok(dht_event(event)),
                readable = fresh.readable() => readable.map(|()| None),
            },
        }
    }

    /// Passes the datagrams that wait at the new sockets to the joiner.
    pub(super) fn receive(&self, joiner: &mut Joiner, buffers: &mut ReceiveBuffers) {
        if let Some(Running { fresh: Some(fresh), .. }) = &self.running {
            receive_udp(joiner, fresh, FRESH, buffers);
        }
    }

    /// The new sockets, if the issuer answered on them.
    pub(super) fn into_sockets(self, joiner: &Joiner) -> Option<Udp> {
        self.running.filter(|_| joiner.socket() == FRESH)?.fresh
    }
}

fn begin(way: DhtParams, joiner: &mut Joiner, udp: &Udp) -> Running {
    let fresh = way.may_move.then(|| way.underlay.bind(0).ok()).flatten();
    let (socket, port) = match &fresh {
        Some(fresh) => (FRESH, fresh.port()),
        None => (SocketId::MAIN, udp.port()),
    };
    let public = way.local.iter().filter(|ip| !wire::address::is_private(**ip));
    let local = public.filter_map(|ip| Candidate::new((*ip, port).into())).collect();
    joiner.handle_rendezvous(RendezvousParams { socket, local, unix_s: clock::unix_s() }, clock::now());
    Running { dht: Dht::start(way.settings), fresh }
}
