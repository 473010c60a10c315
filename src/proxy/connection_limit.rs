//! Limits the connections or UDP clients of one service and of the whole node.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use overlay::Routes;
use wire::limiter::{self, Quota};

use super::limits::ClientLimits;
use crate::sync::lock;

/// The limit of one service, which a single source may use up.
#[derive(Debug)]
pub(super) struct ConnectionLimit(Mutex<Quota<()>>);

/// The limit of the node. Each [`Sender`] may take only half of what the others leave.
#[derive(Debug)]
pub(super) struct NodeLimit {
    addresses: Mutex<Quota<IpAddr>>,
    senders: Mutex<Quota<Sender>>,
    total: usize,
    routes: ArcSwap<Routes>,
}

/// The party that answers for a source address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sender {
    /// The peer at this position. It can send from many addresses: those of its guests and subnets.
    Peer(usize),
    /// This machine, or one of its own guests.
    Local(IpAddr),
}

/// The permits of the service, the source address and its sender.
pub(super) type Permit = [limiter::Permit; 3];

impl ConnectionLimit {
    pub(super) fn total(total_max: usize) -> Self {
        Self(Mutex::new(Quota::new(total_max)))
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        lock(&self.0).taken()
    }

    /// Takes a permit that counts against both this limit and that of the node.
    pub(super) fn take_within(&self, node: &NodeLimit, source: IpAddr) -> Option<Permit> {
        let of_service = lock(&self.0).acquire(())?;
        let of_address = lock(&node.addresses).acquire(source)?;
        Some([of_service, of_address, node.take_share(source)?])
    }
}

impl NodeLimit {
    pub(super) fn new(limits: &ClientLimits) -> Self {
        let total = limits.total;
        Self {
            addresses: Mutex::new(Quota::with_total(limits.per_source.unwrap_or(total), total)),
            senders: Mutex::new(Quota::with_total(total, total)),
            total,
            routes: ArcSwap::default(),
        }
    }

    /// Replaces the owners of addresses.
    pub(super) fn set_routes(&self, routes: Arc<Routes>) {
        self.routes.store(routes);
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        lock(&self.senders).taken()
    }

    fn take_share(&self, source: IpAddr) -> Option<limiter::Permit> {
        let peer = self.routes.load().next(source);
        let sender = peer.map_or(Sender::Local(source), Sender::Peer);
        let senders = lock(&self.senders);
        if senders.taken_by(&sender) + senders.taken() >= self.total {
            return None;
        }
        senders.acquire(sender)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The permits that each of these sources gets, one after the other, if the peer at position 0
    /// has 10.77.1.0/24.
    fn taken_by_greedy<const N: usize>(sources: [[u8; 4]; N]) -> [usize; N] {
        let node = NodeLimit::new(&ClientLimits {
            total: 16,
            per_service: 16,
            per_source: None,
        });
        let mut routes = Routes::default();
        routes.table.insert("10.77.1.0/24".parse().unwrap(), 0);
        node.set_routes(routes.into());
        let service = ConnectionLimit::total(16);
        let take_all = |source: [u8; 4]| {
            std::iter::from_fn(|| service.take_within(&node, source.into())).collect::<Vec<_>>()
        };
        sources.map(take_all).each_ref().map(Vec::len)
    }

    #[test]
    fn each_greedy_source_leaves_half_of_the_rest() {
        let sources = [1, 2, 3, 4].map(|last| [10, 77, 0, last]);
        assert_eq!(taken_by_greedy(sources), [8, 4, 2, 1]);
    }

    #[test]
    fn a_member_gains_no_connections_with_more_addresses() {
        let sources = [[10, 77, 1, 1], [10, 77, 1, 2], [10, 77, 0, 1]];
        assert_eq!(taken_by_greedy(sources), [8, 0, 4]);
    }

    #[test]
    fn connections_are_limited_per_node_service_and_source() {
        let node = NodeLimit::new(&ClientLimits {
            total: 4,
            per_service: 3,
            per_source: Some(2),
        });
        let proxied_services = [ConnectionLimit::total(3), ConnectionLimit::total(3)];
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
