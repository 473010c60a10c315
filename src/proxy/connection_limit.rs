//! Limits the connections or UDP clients of one service and of the whole node.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use node::Routes;
use platform::sync::lock;
use wire::limiter::{self, Quota};

use super::limits::ClientLimits;

/// Permits of which no [`Sender`] can take the last ones.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    senders: Mutex<Quota<Sender>>,
    total: usize,
    /// How many permits a sender may hold for each one that is still free.
    held_per_free: usize,
}

/// The limit of the node. Each [`Sender`] may take only half of what the others leave.
#[derive(Debug)]
pub(super) struct NodeLimit {
    addresses: Mutex<Quota<IpAddr>>,
    shares: ConnectionLimit,
    routes: ArcSwap<Routes>,
}

/// The party that owns a source address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Sender {
    /// The peer at this position. It can send from many addresses: those of its guests and subnets.
    Peer(usize),
    /// This machine, or one of its own guests.
    Local(IpAddr),
}

/// The permits of the service, the source address and its sender.
pub(super) type Permit = [limiter::Permit; 3];

impl Sender {
    pub(crate) fn of(source: IpAddr, routes: &Routes) -> Self {
        routes.next(source).map_or(Self::Local(source), Self::Peer)
    }
}

impl ConnectionLimit {
    /// The limit of one service. Each [`Sender`] may take only two thirds of what the others leave,
    /// so that a subnet router can use its whole share of the node for one service.
    pub(super) fn of_service(limits: &ClientLimits) -> Self {
        Self::new(limits.per_service, 2)
    }

    fn new(total: usize, held_per_free: usize) -> Self {
        Self {
            senders: Mutex::new(Quota::with_total(total, total)),
            total,
            held_per_free,
        }
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        lock(&self.senders).taken()
    }

    /// Takes a permit that counts against both this limit and that of the node.
    pub(super) fn take_within(&self, node: &NodeLimit, source: IpAddr) -> Option<Permit> {
        let sender = Sender::of(source, &node.routes.load());
        let of_service = self.take(sender)?;
        let of_address = lock(&node.addresses).acquire(source)?;
        Some([of_service, of_address, node.shares.take(sender)?])
    }

    fn take(&self, sender: Sender) -> Option<limiter::Permit> {
        let senders = lock(&self.senders);
        let free = self.total - senders.taken();
        if senders.taken_by(&sender) >= self.held_per_free * free {
            return None;
        }
        senders.acquire(sender)
    }
}

impl NodeLimit {
    pub(super) fn new(limits: &ClientLimits) -> Self {
        let total = limits.total;
        Self {
            addresses: Mutex::new(Quota::with_total(limits.per_source.unwrap_or(total), total)),
            shares: ConnectionLimit::new(total, 1),
            routes: ArcSwap::default(),
        }
    }

    /// Replaces the owners of addresses.
    pub(super) fn set_routes(&self, routes: Arc<Routes>) {
        self.routes.store(routes);
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        self.shares.taken()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::limits::{ON_STACK, WITH_TUN};

    /// The permits for one service that each of these networks gets, one after the other, with all
    /// of its addresses. The peer at position 0 has 10.77.1.0/24, and the next one 10.77.2.0/24.
    fn taken_by_greedy<const N: usize>(limits: &ClientLimits, networks: [&str; N]) -> [usize; N] {
        let node = NodeLimit::new(limits);
        let mut routes = Routes::default();
        routes.table.insert("10.77.1.0/24".parse().unwrap(), 0);
        routes.table.insert("10.77.2.0/24".parse().unwrap(), 1);
        node.set_routes(routes.into());
        let service = &ConnectionLimit::of_service(limits);
        let node = &node;
        let take_all = |network: &str| {
            let sources = network.parse::<ipnet::IpNet>().unwrap().hosts();
            let take = |source| std::iter::from_fn(move || service.take_within(node, source));
            sources.flat_map(take).collect::<Vec<_>>()
        };
        networks.map(take_all).each_ref().map(Vec::len)
    }

    #[test]
    fn each_greedy_source_leaves_half_of_the_rest() {
        let limits = ClientLimits {
            total: 16,
            per_service: 16,
            per_source: None,
        };
        let sources = ["10.77.0.1/32", "10.77.0.2/32", "10.77.0.3/32"];
        assert_eq!(taken_by_greedy(&limits, sources), [8, 4, 2]);
    }

    #[test]
    fn a_member_gains_no_connections_with_more_addresses() {
        let networks = [
            "10.77.1.0/25",
            "10.77.1.128/25",
            "10.77.2.0/24",
            "10.77.0.1/32",
        ];
        for limits in [&WITH_TUN, &ON_STACK] {
            for limits in [&limits.connections, &limits.associations] {
                let [first, again, second, last] = taken_by_greedy(limits, networks);
                assert_eq!([first, again], [limits.total / 2, 0], "{limits:?}");
                assert!(second > 0 && last > 0, "the service is full: {limits:?}");
            }
        }
    }

    #[test]
    fn connections_are_limited_per_node_service_and_source() {
        let limits = ClientLimits {
            total: 4,
            per_service: 3,
            per_source: Some(2),
        };
        let node = NodeLimit::new(&limits);
        let proxied_services = [&limits; 2].map(ConnectionLimit::of_service);
        let [a, b, c, d] = [1, 2, 3, 4].map(|last| IpAddr::from([10, 77, 0, last]));
        let first = proxied_services[0].take_within(&node, a).unwrap();
        let _second = proxied_services[0].take_within(&node, a).unwrap();
        assert!(
            proxied_services[0].take_within(&node, a).is_none()
                && proxied_services[1].take_within(&node, a).is_none(),
            "the limit per source must apply"
        );
        let third = proxied_services[0].take_within(&node, b).unwrap();
        assert!(
            proxied_services[0].take_within(&node, c).is_none(),
            "the limit per service must apply"
        );
        let _fourth = proxied_services[1].take_within(&node, c).unwrap();
        assert!(
            proxied_services[1].take_within(&node, d).is_none(),
            "the limit per node must apply"
        );
        assert_eq!(
            (
                node.taken(),
                proxied_services[0].taken(),
                proxied_services[1].taken()
            ),
            (4, 3, 1)
        );
        drop(third);
        assert!(proxied_services[1].take_within(&node, d).is_some());
        drop(first);
        assert!(
            proxied_services[0].take_within(&node, a).is_some(),
            "a dropped permit must free its slot"
        );
    }
}
