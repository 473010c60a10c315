//! Limits the connections or UDP clients of one service and of the whole node.

use std::net::IpAddr;
use std::sync::Mutex;

use wire::limiter::{self, Quota};

use crate::sync::lock;

/// A quota per source address that the proxy's thread shares with the control thread.
#[derive(Debug)]
pub(super) struct ConnectionLimit(Mutex<Quota<IpAddr>>);

/// The permits of the service and of the node.
pub(super) type Permit = [limiter::Permit; 2];

impl ConnectionLimit {
    pub(super) fn new(total_max: usize, per_source_max: usize) -> Self {
        Self(Mutex::new(Quota::with_total(per_source_max, total_max)))
    }

    /// A limit that a single source may use up.
    pub(super) fn total(total_max: usize) -> Self {
        Self::new(total_max, total_max)
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        lock(&self.0).taken()
    }

    /// Takes a permit that counts against both this limit and `outer`.
    pub(super) fn take_within(&self, outer: &Self, source: IpAddr) -> Option<Permit> {
        let inner = lock(&self.0).acquire(source)?;
        Some([inner, lock(&outer.0).acquire(source)?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_per_node_service_and_source() {
        let node = ConnectionLimit::new(4, 2);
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
        assert!(proxied_services[0].take_within(&node, c).is_none(), "the limit per service must apply");
        let _fourth = proxied_services[1].take_within(&node, c).unwrap();
        assert!(proxied_services[1].take_within(&node, d).is_none(), "the limit per node must apply");
        assert_eq!((node.taken(), proxied_services[0].taken(), proxied_services[1].taken()), (4, 3, 1));
        drop(third);
        assert!(proxied_services[1].take_within(&node, d).is_some());
        drop(first);
        assert!(proxied_services[0].take_within(&node, a).is_some(), "a dropped permit must free its slot");
    }
}
