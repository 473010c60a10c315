//! A model of BitTorrent's DHT, which is worse than the real one is likely to be.
//!
//! `population` derives millions of nodes and their routing tables from the seed, and `server`
//! answers for those that are queried. This module adds the way there and back, and the bootstrap
//! hosts.

mod population;
mod server;

use crate::random::Random;
use population::{Kind, Population};
use server::Server;
use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

/// Lost datagrams per thousand, in each direction.
const LOSS: u32 = 50;
/// The time in which the name of a bootstrap host is resolved.
const RESOLUTION: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(300));
/// The same for the one whose name server is slow.
const SLOW_RESOLUTION: Duration = Duration::from_secs(20);

/// All nodes of the DHT.
pub(crate) struct Mainline {
    population: Population,
    servers: BTreeMap<SocketAddrV4, Server>,
    /// One is dead, and the first has a slow name.
    routers: [SocketAddrV4; 4],
    random: Random,
}

impl Mainline {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut population = Population::new(random.u64());
        let kinds = [
            Kind::Router { referrals: 8 },
            Kind::Dead,
            Kind::Router { referrals: 3 },
            Kind::Router { referrals: 8 },
        ];
        Self {
            routers: kinds.map(|kind| population.add_router(kind, random.u64())),
            population,
            servers: BTreeMap::new(),
            random,
        }
    }

    /// The address of each bootstrap host, and how long it takes to resolve its name.
    pub(crate) fn resolve(&mut self) -> [(SocketAddrV4, Duration); 4] {
        let (least, most) = RESOLUTION;
        let mut hosts = self
            .routers
            .map(|it| (it, self.random.duration(least, most)));
        hosts[0].1 = SLOW_RESOLUTION;
        hosts
    }

    /// The delay of a datagram to or from a node; `None` if it is lost or there is no such node.
    pub(crate) fn delay(&mut self, node: SocketAddrV4, at: Duration) -> Option<Duration> {
        let delay = self.population.at(node, at)?.delay;
        (!self.random.per_mille(LOSS)).then_some(delay)
    }

    /// The response of a node to a datagram.
    pub(crate) fn respond(
        &mut self,
        from: SocketAddrV4,
        to: SocketAddrV4,
        query: &[u8],
        at: Duration,
    ) -> Option<Vec<u8>> {
        let node = self.population.at(to, at)?;
        let server = self.servers.entry(to).or_default();
        server.respond(&node, from, query, &mut self.population, at)
    }
}

#[cfg(test)]
mod tests;
