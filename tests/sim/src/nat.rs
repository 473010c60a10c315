//! A NAT or firewall in the terms of RFC 4787: it translates the addresses of outbound datagrams
//! and filters inbound ones.
//!
//! ```text
//! outbound: is there a flow to the remote socket? ─no─▶ choose a port as the mapping behaviour says ─▶ new flow
//! inbound:  is there a flow from the remote socket? ─no─▶ does the filtering behaviour admit it? ─▶ new flow
//! ```
//!
//! As in Linux, each flow connects an inner and a remote socket, and the live flows of one inner
//! socket share a mapping. The NAT never inspects the content of datagrams, and does not know
//! routes or hop counts.

mod flows;
mod kind;
#[cfg(test)]
mod tests;

pub use kind::{Behaviour, Kind, REPLIED_LIFETIME, UNREPLIED_LIFETIME};

use crate::random::Random;
use flows::{Flows, Remotes, Way};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Instant;
use wire::{Dependence, Ports};

/// Lowest port that a NAT chooses by itself.
const PORT_MIN: u16 = 1024;
/// Lowest port of NATs that permanently assign a port to each inner socket, as in `netns-tests`.
const FIXED_FIRST: u16 = 20_000;
/// Number of these ports.
const FIXED_COUNT: u64 = 30_000;
/// Number of random ports to try before searching sequentially, as in Linux.
const RANDOM_TRIES: usize = 128;
/// Maximum number of unsolicited datagrams that a NAT remembers. Further ones are ignored.
const UNSOLICITED_MAX: usize = 4096;

/// A NAT or firewall with its state.
#[derive(Debug)]
pub struct Nat {
    behaviour: Behaviour,
    /// Its outer address.
    wan: IpAddr,
    flows: Flows,
    /// Unsolicited datagrams that the router accepted for itself: destination, source and expiry.
    unsolicited: BTreeMap<(SocketAddr, SocketAddr), Instant>,
    /// The key of the hash that selects fixed ports.
    key: u64,
    /// The next port of a NAT with sequential ports.
    next: u16,
    random: Random,
}

impl Nat {
    /// Creates a NAT with empty state. A firewall ignores `wan`.
    #[must_use]
    pub fn new(behaviour: impl Into<Behaviour>, wan: IpAddr, seed: u64) -> Self {
        let behaviour = behaviour.into();
        let mut random = Random::new(seed);
        Self {
            behaviour,
            wan,
            flows: Flows::new(behaviour.unreplied_lifetime, behaviour.replied_lifetime),
            unsolicited: BTreeMap::new(),
            key: random.u64(),
            next: FIXED_FIRST + random.below(FIXED_COUNT as usize) as u16,
            random,
        }
    }

    /// The configured behaviour.
    #[must_use]
    pub fn behaviour(&self) -> &Behaviour {
        &self.behaviour
    }

    /// The outer address; `None` without translation.
    #[must_use]
    pub fn wan(&self) -> Option<IpAddr> {
        self.behaviour.profile.translates.then_some(self.wan)
    }

    /// Number of flows, including expired ones that have not been removed yet.
    #[must_use]
    pub fn flows(&self) -> usize {
        self.flows.count()
    }

    /// Removes all state, as a restart does.
    pub fn restart(&mut self) {
        self.flows.clear();
        self.unsolicited.clear();
    }

    /// Changes the outer address, which removes all flows.
    pub fn readdress(&mut self, wan: IpAddr) {
        self.restart();
        self.wan = wan;
    }

    /// Returns the outer source of a datagram from the socket `inner`; `None` if there is no room
    /// for a flow or no free port.
    pub fn outbound(
        &mut self,
        inner: SocketAddr,
        to: SocketAddr,
        now: Instant,
    ) -> Option<SocketAddr> {
        if let Some(flow) = self.flows.between(inner, to, now) {
            self.flows.refresh(inner, to, Way::Out, now);
            return Some(flow.outer);
        }
        let (outer, is_displaced) = self.map(inner, to, now)?;
        self.flows
            .begin(inner, to, outer, is_displaced, Way::Out, now)
            .then_some(outer)
    }

    /// Returns the inner socket that receives a datagram, or `None` if the datagram is dropped.
    /// `to` is an outer address or, without translation, the address of a machine behind this
    /// router.
    pub fn inbound(
        &mut self,
        to: SocketAddr,
        from: SocketAddr,
        now: Instant,
    ) -> Option<SocketAddr> {
        let owner = self.flows.owners(to, Remotes::One(from), now).next();
        if let Some(inner) = owner {
            self.flows.refresh(inner, from, Way::In, now);
            return Some(inner);
        }
        let admitted = match self.behaviour.profile.filtering {
            Dependence::EndpointIndependent => Some(Remotes::All),
            Dependence::AddressDependent => Some(Remotes::Of(from.ip())),
            Dependence::AddressAndPortDependent | Dependence::Unknown => None,
        };
        let inner = admitted.and_then(|remotes| self.flows.owners(to, remotes, now).next());
        let Some(inner) = inner else {
            self.knock(to, from, now);
            return None;
        };
        // Replies to this datagram leave from the port at which it arrived, even if the inner
        // socket has used another port before. Linux instead changes the source of this datagram to
        // separate the flows, which looks the same from outside.
        self.flows.begin(inner, from, to, false, Way::In, now);
        Some(inner)
    }

    /// Drops an unsolicited datagram. If the router accepts it for itself, it remembers a flow that
    /// occupies the port.
    fn knock(&mut self, to: SocketAddr, from: SocketAddr, now: Instant) {
        if !self.behaviour.accepts_unsolicited {
            return;
        }
        if self.unsolicited.len() >= UNSOLICITED_MAX {
            self.unsolicited.retain(|_, until| *until > now);
        }
        if self.unsolicited.len() < UNSOLICITED_MAX {
            self.unsolicited
                .insert((to, from), now + self.behaviour.unreplied_lifetime);
        }
    }

    /// Returns the outer address of a new flow, and whether it differs from that of the mapping.
    fn map(
        &mut self,
        inner: SocketAddr,
        to: SocketAddr,
        now: Instant,
    ) -> Option<(SocketAddr, bool)> {
        if self.wan().is_none() {
            return Some((inner, false));
        }
        let shared_by = match self.behaviour.profile.mapping {
            Dependence::EndpointIndependent => Some(Remotes::All),
            Dependence::AddressDependent => Some(Remotes::Of(to.ip())),
            Dependence::AddressAndPortDependent | Dependence::Unknown => None,
        };
        let shared = |is_displaced| self.flows.outer_of(inner, shared_by?, is_displaced, now);
        let displaced = self
            .behaviour
            .reuses_displaced
            .then(|| shared(true))
            .flatten();
        let outer = match displaced.or_else(|| shared(false)) {
            Some(outer) => outer,
            None => {
                let port = self.choose(inner, to, now)?;
                self.outer(port)
            }
        };
        if self
            .unsolicited
            .get(&(outer, to))
            .is_some_and(|until| *until > now)
        {
            let port = self.random_port(PORT_MIN..=u16::MAX, inner, to, now)?;
            return Some((self.outer(port), true));
        }
        Some((outer, displaced.is_some()))
    }

    fn outer(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.wan, port)
    }

    /// Chooses a port for a new mapping.
    fn choose(&mut self, inner: SocketAddr, to: SocketAddr, now: Instant) -> Option<u16> {
        let all = PORT_MIN..=u16::MAX;
        let wish = match self.behaviour.profile.ports {
            Ports::Preserved => inner.port(),
            Ports::Fixed => self.fixed_port(inner, to),
            Ports::Sequential { step } => return self.next_port(step, inner, to, now),
            Ports::Block { first, last } => return self.random_port(first..=last, inner, to, now),
            Ports::Random | Ports::Unknown => return self.random_port(all, inner, to, now),
        };
        if self.is_free(wish, inner, to, now) {
            Some(wish)
        } else {
            self.random_port(all, inner, to, now)
        }
    }

    fn fixed_port(&self, inner: SocketAddr, to: SocketAddr) -> u16 {
        let is_per_address = self.behaviour.profile.mapping == Dependence::AddressDependent;
        let remote = is_per_address.then(|| to.ip());
        FIXED_FIRST + (scatter(self.key, &format!("{inner} {remote:?}")) % FIXED_COUNT) as u16
    }

    fn next_port(
        &mut self,
        step: i16,
        inner: SocketAddr,
        to: SocketAddr,
        now: Instant,
    ) -> Option<u16> {
        for _ in 0..=u16::MAX {
            let port = self.next;
            let next = port.wrapping_add_signed(step);
            self.next = if next < PORT_MIN { FIXED_FIRST } else { next };
            if self.is_free(port, inner, to, now) {
                return Some(port);
            }
        }
        None
    }

    fn random_port(
        &mut self,
        ports: RangeInclusive<u16>,
        inner: SocketAddr,
        to: SocketAddr,
        now: Instant,
    ) -> Option<u16> {
        let first = *ports.start();
        let count = ports.len();
        for _ in 0..RANDOM_TRIES {
            let port = first + self.random.below(count) as u16;
            if self.is_free(port, inner, to, now) {
                return Some(port);
            }
        }
        ports
            .into_iter()
            .find(|port| self.is_free(*port, inner, to, now))
    }

    /// Whether an inner socket may use this outer port. If both mapping and filtering depend on the
    /// remote socket, several inner sockets can share a port.
    fn is_free(&self, port: u16, inner: SocketAddr, to: SocketAddr, now: Instant) -> bool {
        let profile = &self.behaviour.profile;
        let is_shared = profile.mapping == Dependence::AddressAndPortDependent
            && profile.filtering == Dependence::AddressAndPortDependent;
        let others = if is_shared {
            Remotes::One(to)
        } else {
            Remotes::All
        };
        self.flows
            .owners(self.outer(port), others, now)
            .all(|owner| owner == inner)
    }
}

/// FNV-1a with a key and a final mix: the port is constant, but hard to predict.
fn scatter(key: u64, text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = text.bytes().fold(key ^ 0xcbf2_9ce4_8422_2325, step);
    (hash ^ (hash >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 16
}
