//! The flows of a NAT: which inner socket communicates with which remote socket, through which
//! port, and until when.
//!
//! This module makes no decisions: [`Nat`](super::Nat) selects ports and filters datagrams.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// Maximum number of flows of one NAT: the Linux default for a router with 256 MB, and enough for
/// several port-guessing attempts.
pub(super) const FLOWS_MAX: usize = 16_384;
/// Interval at which expired flows are removed. Until then, they are ignored.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A flow between an inner and a remote socket.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flow {
    /// The outer address, which the remote socket sees.
    pub(super) outer: SocketAddr,
    /// Whether the outer address differs from that of the inner socket's other flows, because an
    /// unsolicited datagram occupied it.
    pub(super) is_displaced: bool,
    last: Instant,
    sent: bool,
    received: bool,
}

/// Direction of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Out,
    In,
}

/// All flows of one NAT.
#[derive(Debug)]
pub(super) struct Flows {
    unreplied: Duration,
    replied: Duration,
    /// By inner and remote socket.
    flows: BTreeMap<(SocketAddr, SocketAddr), Flow>,
    /// The inner socket, by outer address and remote socket.
    owners: BTreeMap<(SocketAddr, SocketAddr), SocketAddr>,
    swept: Option<Instant>,
}

impl Flows {
    pub(super) fn new(unreplied: Duration, replied: Duration) -> Self {
        Self {
            unreplied,
            replied,
            flows: BTreeMap::new(),
            owners: BTreeMap::new(),
            swept: None,
        }
    }

    pub(super) fn clear(&mut self) {
        self.flows.clear();
        self.owners.clear();
    }

    pub(super) fn count(&self) -> usize {
        self.flows.len()
    }

    fn is_alive(&self, flow: &Flow, now: Instant) -> bool {
        let lifetime = if flow.sent && flow.received {
            self.replied
        } else {
            self.unreplied
        };
        now < flow.last + lifetime
    }

    /// Returns the live flow between two sockets.
    pub(super) fn between(
        &self,
        inner: SocketAddr,
        remote: SocketAddr,
        now: Instant,
    ) -> Option<Flow> {
        self.flows
            .get(&(inner, remote))
            .copied()
            .filter(|flow| self.is_alive(flow, now))
    }

    /// Returns the outer address that an inner socket uses towards some remote sockets, in the flows
    /// that are displaced or in the others.
    pub(super) fn outer_of(
        &self,
        inner: SocketAddr,
        to: Remotes,
        is_displaced: bool,
        now: Instant,
    ) -> Option<SocketAddr> {
        let (least, most) = to.bounds();
        let mut flows = self
            .flows
            .range((inner, least)..=(inner, most))
            .map(|(_, flow)| flow);
        flows
            .find(|flow| flow.is_displaced == is_displaced && self.is_alive(flow, now))
            .map(|flow| flow.outer)
    }

    /// Returns the inner sockets that some remote sockets see at an outer address.
    pub(super) fn owners(
        &self,
        outer: SocketAddr,
        seen_by: Remotes,
        now: Instant,
    ) -> impl Iterator<Item = SocketAddr> + '_ {
        let is_alive = move |(remote, inner): &(SocketAddr, SocketAddr)| {
            self.flows
                .get(&(*inner, *remote))
                .is_some_and(|flow| self.is_alive(flow, now))
        };
        let entries = self.owners.range(seen_by.range(outer));
        entries
            .map(|((_, remote), inner)| (*remote, *inner))
            .filter(is_alive)
            .map(|(_, inner)| inner)
    }

    /// Records a datagram of an existing flow.
    pub(super) fn refresh(
        &mut self,
        inner: SocketAddr,
        remote: SocketAddr,
        way: Way,
        now: Instant,
    ) {
        if let Some(flow) = self.flows.get_mut(&(inner, remote)) {
            flow.last = now;
            *(if way == Way::Out {
                &mut flow.sent
            } else {
                &mut flow.received
            }) = true;
        }
    }

    /// Starts a flow, replacing an earlier one between the two sockets. Returns `false` if there is
    /// no room. No other live flow may use `outer` towards the remote socket.
    pub(super) fn begin(
        &mut self,
        inner: SocketAddr,
        remote: SocketAddr,
        outer: SocketAddr,
        is_displaced: bool,
        way: Way,
        now: Instant,
    ) -> bool {
        self.sweep(now);
        if self.flows.len() >= FLOWS_MAX {
            return false;
        }
        let sent = way == Way::Out;
        let received = way == Way::In;
        let flow = Flow {
            outer,
            is_displaced,
            last: now,
            sent,
            received,
        };
        if let Some(ended) = self.flows.insert((inner, remote), flow) {
            self.owners.remove(&(ended.outer, remote));
        }
        if let Some(other) = self.owners.insert((outer, remote), inner)
            && other != inner
        {
            self.flows.remove(&(other, remote));
        }
        true
    }

    /// Removes expired flows if the interval has passed or there is no room.
    fn sweep(&mut self, now: Instant) {
        let is_due = self.swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL);
        if is_due || self.flows.len() >= FLOWS_MAX {
            self.swept = Some(now);
            let ended: Vec<_> = self
                .flows
                .iter()
                .filter(|(_, flow)| !self.is_alive(flow, now))
                .map(|(key, _)| *key)
                .collect();
            for key in ended {
                if let Some(flow) = self.flows.remove(&key) {
                    self.owners.remove(&(flow.outer, key.1));
                }
            }
        }
    }
}

/// A set of remote sockets.
#[derive(Debug, Clone, Copy)]
pub(super) enum Remotes {
    /// All remote sockets.
    All,
    /// All ports of one address.
    Of(IpAddr),
    /// One socket.
    One(SocketAddr),
}

impl Remotes {
    /// The lowest and the highest socket of the set, ordered by family, address and port.
    fn bounds(self) -> (SocketAddr, SocketAddr) {
        let highest =
            SocketAddrV6::new(Ipv6Addr::from_bits(u128::MAX), u16::MAX, u32::MAX, u32::MAX);
        match self {
            Self::All => (
                SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
                SocketAddr::V6(highest),
            ),
            Self::Of(ip) => (SocketAddr::new(ip, 0), SocketAddr::new(ip, u16::MAX)),
            Self::One(remote) => (remote, remote),
        }
    }

    fn range(self, outer: SocketAddr) -> RangeInclusive<(SocketAddr, SocketAddr)> {
        let (least, most) = self.bounds();
        (outer, least)..=(outer, most)
    }
}
