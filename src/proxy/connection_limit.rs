//! Limits the connections or UDP clients of one service and of the whole node.

use std::net::IpAddr;
use std::sync::Mutex;

use wire::limiter::{self, Quota};

use super::limits::ClientLimits;
use crate::sync::lock;

/// A quota per source address that the proxy's thread shares with the control thread.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    quota: Mutex<Quota<IpAddr>>,
    /// The total, if a source may take only half of what the others leave of it.
    shared: Option<usize>,
}

/// The permits of the service and of the node.
pub(super) type Permit = [limiter::Permit; 2];

impl ConnectionLimit {
    /// The limit of the node.
    pub(super) fn new(
        &ClientLimits {
            total, per_source, ..
        }: &ClientLimits,
    ) -> Self {
        let quota = Mutex::new(Quota::with_total(per_source.unwrap_or(total), total));
        Self {
            quota,
            shared: per_source.is_none().then_some(total),
        }
    }

    /// A limit that a single source may use up.
    pub(super) fn total(total_max: usize) -> Self {
        Self {
            quota: Mutex::new(Quota::with_total(total_max, total_max)),
            shared: None,
        }
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        lock(&self.quota).taken()
    }

    /// Takes a permit that counts against both this limit and `outer`.
    pub(super) fn take_within(&self, outer: &Self, source: IpAddr) -> Option<Permit> {
        Some([self.take(source)?, outer.take(source)?])
    }

    fn take(&self, source: IpAddr) -> Option<limiter::Permit> {
        let quota = lock(&self.quota);
        if self
            .shared
            .is_some_and(|total| quota.taken_by(&source) + quota.taken() >= total)
        {
            return None;
        }
        quota.acquire(source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_source_leaves_half_of_the_rest() {
        let node = ConnectionLimit::new(&ClientLimits {
            total: 16,
            per_service: 16,
            per_source: None,
        });
        let take_all =
            |last| std::iter::from_fn(|| node.take([10, 77, 0, last].into())).collect::<Vec<_>>();
        let permits = [1, 2, 3, 4].map(take_all);
        assert_eq!(permits.each_ref().map(Vec::len), [8, 4, 2, 1]);
    }

    #[test]
    fn connections_are_limited_per_node_service_and_source() {
        let node = ConnectionLimit::new(&ClientLimits {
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
