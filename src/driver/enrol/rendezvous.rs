//! Enrolment via the DHT: a joiner's DHT client, and the sockets on which it meets the issuer.
//!
//! Both start if the issuer has not answered for a moment. The sockets are new, because earlier
//! datagrams to the invite's addresses may have made the issuer's NAT block the old ones. If the
//! issuer answers on the new sockets, the node keeps them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use overlay::{DhtRequest, Joiner, Remote, RendezvousParams, SocketId};
use wire::Candidate;

use super::receive_udp;
use crate::discovery::dht::{self, Dht};
use crate::sync::or_pending;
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
    /// `None` if the DHT is not used or is already running.
    params: Option<DhtParams>,
    begin_at: Instant,
    dht: Option<Dht>,
    fresh: Option<Udp>,
}

impl Rendezvous {
    pub(super) fn new(params: Option<DhtParams>, begin_at: Instant) -> Self {
        Self {
            params,
            begin_at,
            dht: None,
            fresh: None,
        }
    }

    /// Sends a UDP datagram from the new sockets if `remote` names them, otherwise from `udp`.
    pub(super) fn send(&self, udp: &Udp, remote: Remote, bytes: &[u8]) {
        let Remote::Udp { socket, address } = remote else {
            return;
        };

        let sender = match &self.fresh {
            Some(fresh) if socket == FRESH => fresh,
            Some(_) | None => udp,
        };
        // An invite has several addresses, and some may be unreachable from here.
        if let Err(error) = sender.send(address, bytes) {
            tracing::debug!(%address, %error, "cannot reach a possible address of the issuer");
        }
    }

    /// Passes a request to the DHT client.
    pub(super) fn ask(&self, request: DhtRequest) {
        if let Some(dht) = &self.dht {
            dht.command(request);
        }
    }

    /// When to begin; `None` if the DHT is not used or is already running.
    pub(super) fn begin_at(&self) -> Option<Instant> {
        self.params.as_ref().map(|_| self.begin_at)
    }

    /// Begins if it is time. Returns whether it has begun with this call.
    pub(super) fn begin_if_due(&mut self, joiner: &mut Joiner, udp: &Udp, now: Instant) -> bool {
        let Some(params) = self.params.take_if(|_| now >= self.begin_at) else {
            return false;
        };

        // Earlier datagrams may have made the issuer's NAT block the main socket, so prefer new
        // sockets.
        self.fresh = params
            .may_move
            .then(|| params.underlay.bind(0).ok())
            .flatten();
        let (socket, port) = match &self.fresh {
            Some(fresh) => (FRESH, fresh.port()),
            None => (SocketId::MAIN, udp.port()),
        };

        let public = params
            .local
            .iter()
            .filter(|ip| !wire::address::is_private(**ip));
        let local = public
            .filter_map(|ip| Candidate::new((*ip, port).into()))
            .collect();
        joiner.handle_rendezvous(
            RendezvousParams {
                socket,
                local,
                unix_s: clock::unix_s(),
            },
            clock::now(),
        );

        self.dht = Some(Dht::start(params.settings));
        true
    }

    /// Waits for an event of the DHT client, or for a datagram at the new sockets (`None`).
    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<Option<dht::Event>> {
        tokio::select! {
            event = or_pending(self.dht.as_mut().map(Dht::next)) => Ok(Some(event)),
            readable = or_pending(self.fresh.as_ref().map(Udp::readable)) => readable.map(|()| None),
        }
    }

    /// Passes the datagrams that wait at the new sockets to the joiner.
    pub(super) fn receive(&self, joiner: &mut Joiner, buffers: &mut ReceiveBuffers) {
        if let Some(fresh) = &self.fresh {
            receive_udp(joiner, fresh, FRESH, buffers);
        }
    }

    /// The new sockets, if the issuer answered on them.
    pub(super) fn into_sockets(self, joiner: &Joiner) -> Option<Udp> {
        if joiner.socket() == FRESH {
            self.fresh
        } else {
            None
        }
    }
}
