//! Enrolment via the DHT: a joiner's DHT client, and the sockets on which it meets the issuer.
//!
//! Both start if the issuer has not answered for a moment. The sockets are new, because earlier datagrams to the
//! invite's addresses may have made the issuer's NAT block the old ones. If the issuer answers on the new sockets,
//! the node keeps them.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use overlay::{DhtRequest, Joiner, Remote, RendezvousParams, SocketId};
use wire::Candidate;

use super::{LOOK_INTERVAL, SLEEP_MIN};
use crate::discovery::dht::{self, Dht};
use crate::driver::discovery::dht_event;
use crate::driver::progress::Steps;
use platform::clock;
use platform::udp::{Family, ReceiveBuffers, Udp};

/// The joiner's id for the new sockets.
const FRESH: SocketId = SocketId(2);

/// The parameters of enrolment via the DHT.
pub(in crate::driver) struct DhtWay {
    /// Settings of the DHT client.
    pub(in crate::driver) settings: dht::Settings,
    /// The machine's own addresses.
    pub(in crate::driver) local: Vec<IpAddr>,
    /// Whether the node may change its UDP port.
    pub(in crate::driver) may_move: bool,
}

/// The state of enrolment via the DHT.
pub(super) struct Rendezvous {
    way: Option<DhtWay>,
    begin_at: Instant,
    running: Option<Running>,
}

struct Running {
    dht: Dht,
    fresh: Option<Udp>,
}

impl Rendezvous {
    pub(super) fn new(way: Option<DhtWay>, begin_at: Instant) -> Self {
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

    /// Starts when it is time and handles received messages. Returns how long the other sockets may sleep.
    pub(super) async fn take(
        &mut self,
        joiner: &mut Joiner,
        udp: &Udp,
        buffers: &mut ReceiveBuffers,
        steps: &mut Steps<'_>,
        timeout: Duration,
    ) -> Duration {
        let now = clock::now();
        if joiner.answered_by().is_none()
            && now >= self.begin_at
            && let Some(way) = self.way.take()
        {
            steps.asking_dht();
            self.running = Some(begin(way, joiner, udp));
        }
        let Some(Running { dht, fresh }) = &mut self.running else {
            let left = self.begin_at.saturating_duration_since(now).max(SLEEP_MIN);
            return if self.way.is_some() { timeout.min(left) } else { timeout };
        };
        if let Ok(event) = tokio::time::timeout(timeout.min(LOOK_INTERVAL), dht.next()).await
            && let Some(event) = dht_event(event)
        {
            joiner.handle_dht(event, clock::now());
        }
        for family in [Family::V4, Family::V6] {
            let take = |address: SocketAddr, datagram: &mut [u8]| {
                let remote = Remote::Udp { socket: FRESH, address };
                joiner.handle_datagram(datagram, remote, clock::now());
            };
            let _received = fresh.as_ref().map(|fresh| fresh.receive(SocketId::MAIN, family, buffers, take));
        }
        Duration::ZERO
    }

    /// The new sockets, if the issuer answered on them.
    pub(super) fn into_sockets(self, joiner: &Joiner) -> Option<Udp> {
        self.running.filter(|_| joiner.socket() == FRESH)?.fresh
    }
}

fn begin(way: DhtWay, joiner: &mut Joiner, udp: &Udp) -> Running {
    let fresh = way.may_move.then(|| Udp::bind(0).ok()).flatten();
    let (socket, port) = match &fresh {
        Some(fresh) => (FRESH, fresh.port()),
        None => (SocketId::MAIN, udp.port()),
    };
    let public = way.local.iter().filter(|ip| !overlay::is_private(**ip));
    let local = public.filter_map(|ip| Candidate::new((*ip, port).into())).collect();
    joiner.handle_rendezvous(RendezvousParams { socket, local, unix_s: clock::unix_s() }, clock::now());
    Running { dht: Dht::start(way.settings), fresh }
}
