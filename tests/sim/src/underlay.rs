//! The underlay: the network segments of machines and routers, and the route of a datagram between
//! them.
//!
//! ```text
//! depart:  the sender's realm ─▶ does it have the destination? ─no─▶ out through the realm's router ─▶ outer realm …
//! arrive:  a realm ─▶ the machine with that address, or a router ─▶ in through the router ─▶ inner realm …
//! ```
//!
//! This module decides where a datagram goes and which addresses it has, but not whether or when it
//! arrives. `network` does that.

mod index;

use crate::machine::Machine;
use crate::nat::{Behaviour, Kind, Nat};
use index::Index;
use node::SocketId;
use std::cell::OnceCell;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Instant;

/// Default TTL of datagrams.
const TTL: u8 = 64;
/// Number of routers between any two networks of the internet: too many for a datagram that only
/// opens the sender's own NAT with a low TTL.
const INTERNET_HOPS: u8 = 4;

/// A network segment, in which machines and routers reach each other directly: the internet, or the
/// network behind a router.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Realm(usize);

impl Realm {
    /// The segment of all public addresses.
    pub const INTERNET: Self = Self(0);

    fn router(self) -> Option<usize> {
        self.0.checked_sub(1)
    }

    fn behind(router: usize) -> Self {
        Self(router + 1)
    }
}

/// A NAT or firewall, and the segment on its outer side.
struct Router {
    nat: Nat,
    /// IPv6 is not translated, but filtered.
    ipv6_firewall: Nat,
    outer: Realm,
}

impl Router {
    fn nat_for(&mut self, address: SocketAddr) -> &mut Nat {
        if address.is_ipv4() {
            &mut self.nat
        } else {
            &mut self.ipv6_firewall
        }
    }
}

/// The owner of an address within a segment. If several have it, the least one gets the datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Machine(usize),
    Router(usize),
}

/// A datagram in transit between two segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Transit {
    /// The segment that it enters.
    pub(crate) realm: Realm,
    /// Its source address as seen in that segment.
    pub(crate) from: SocketAddr,
    /// Its destination.
    pub(crate) to: SocketAddr,
    ttl: u8,
}

/// All routers.
#[derive(Default)]
pub(crate) struct Underlay {
    routers: Vec<Router>,
    index: OnceCell<Index>,
}

impl Underlay {
    /// Adds a router to a segment and returns the new segment behind it.
    pub(crate) fn add_router(&mut self, nat: Nat, outer: Realm) -> Realm {
        self.handle_change();
        self.routers.push(Router {
            nat,
            ipv6_firewall: Nat::new(Kind::Firewall, Ipv6Addr::UNSPECIFIED.into(), 0),
            outer,
        });
        Realm::behind(self.routers.len() - 1)
    }

    /// Call this when a machine is added, or changes its segment or its addresses.
    pub(crate) fn handle_change(&mut self) {
        self.index.take();
    }

    /// The router in front of a segment.
    pub(crate) fn nat(&self, realm: Realm) -> Option<&Nat> {
        Some(&self.routers.get(realm.router()?)?.nat)
    }

    pub(crate) fn nat_mut(&mut self, realm: Realm) -> Option<&mut Nat> {
        self.handle_change();
        Some(&mut self.routers.get_mut(realm.router()?)?.nat)
    }

    /// Forwards a datagram out of the sender's segment until it reaches one that contains the
    /// destination, or the internet. Returns `None` if a router drops the datagram. Routers on the
    /// way update their flows.
    pub(crate) fn depart(
        &mut self,
        machines: &[Machine],
        sender: usize,
        from: SocketAddr,
        to: SocketAddr,
        ttl: Option<u8>,
        now: Instant,
    ) -> Option<Transit> {
        let mut at = Transit {
            realm: machines[sender].realm,
            from,
            to,
            ttl: ttl.unwrap_or(TTL),
        };
        while at.realm != Realm::INTERNET && self.holder(machines, at.realm, to.ip()).is_none() {
            let router = self.routers.get_mut(at.realm.router()?)?;
            at.pass(1)?;
            let Behaviour { hairpins, .. } = *router.nat.behaviour();
            if router.nat.wan() == Some(to.ip()) && !hairpins {
                return None;
            }
            at.from = router.nat_for(to).outbound(at.from, to, now)?;
            at.realm = router.outer;
        }
        if at.realm == Realm::INTERNET {
            at.pass(INTERNET_HOPS)?;
        }
        Some(at)
    }

    /// Forwards a datagram into a segment, and returns the machine and the socket that receive it.
    /// Routers on the way update their flows.
    pub(crate) fn arrive(
        &mut self,
        machines: &[Machine],
        mut at: Transit,
        now: Instant,
    ) -> Option<(usize, SocketId)> {
        loop {
            match self.holder(machines, at.realm, at.to.ip())? {
                Holder::Machine(machine) => {
                    return Some((machine, machines[machine].socket_at(at.to)?));
                }
                Holder::Router(router) => {
                    at.to = self.routers[router]
                        .nat_for(at.to)
                        .inbound(at.to, at.from, now)?;
                    at.realm = Realm::behind(router);
                    at.pass(1)?;
                }
            }
        }
    }

    /// Machines that may receive a datagram: the owner of the address, or all machines behind the
    /// router that owns it.
    pub(crate) fn receivers(&self, machines: &[Machine], at: &Transit) -> Vec<usize> {
        match self.holder(machines, at.realm, at.to.ip()) {
            Some(Holder::Machine(machine)) => machines[machine]
                .socket_at(at.to)
                .map(|_| machine)
                .into_iter()
                .collect(),
            Some(Holder::Router(router)) => self.index(machines).machines_behind(router).to_vec(),
            None => vec![],
        }
    }

    fn holder(&self, machines: &[Machine], realm: Realm, ip: IpAddr) -> Option<Holder> {
        self.index(machines).holder(realm, ip)
    }

    fn index(&self, machines: &[Machine]) -> &Index {
        self.index
            .get_or_init(|| Index::new(machines, &self.routers))
    }
}

impl Transit {
    /// A datagram from a host on the internet that is no machine.
    pub(crate) fn on_internet(from: SocketAddr, to: SocketAddr) -> Self {
        Self {
            realm: Realm::INTERNET,
            from,
            to,
            ttl: TTL - INTERNET_HOPS,
        }
    }

    /// Passes `hops` routers. Returns `None` if the TTL expires.
    fn pass(&mut self, hops: u8) -> Option<()> {
        self.ttl = self.ttl.checked_sub(hops).filter(|left| *left > 0)?;
        Some(())
    }
}

#[cfg(test)]
mod tests;
