//! Limits how many connections, UDP clients or queries are active, in total and per source address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A limit for one kind of resource. Clones share their counts.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionLimit {
    counts: Arc<Mutex<Counts>>,
    total_max: usize,
    per_source_max: usize,
}

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    by_source: BTreeMap<IpAddr, usize>,
}

/// A permit for one connection, client or query. Dropping it releases the permit.
#[derive(Debug)]
pub(crate) struct Permit {
    limit: ConnectionLimit,
    source: IpAddr,
    /// The permit of the enclosing limit, which is released with this one.
    outer: Option<Box<Permit>>,
}

impl ConnectionLimit {
    pub(crate) fn new(total_max: usize, per_source_max: usize) -> Self {
        Self { counts: Arc::default(), total_max, per_source_max }
    }

    /// A limit that a single source may use up.
    pub(crate) fn total(total_max: usize) -> Self {
        Self::new(total_max, total_max)
    }

    /// Number of permits in use.
    pub(crate) fn taken(&self) -> usize {
        self.counts().total
    }

    /// Takes a permit for `source`, or returns `None` if the limit is reached.
    pub(crate) fn take(&self, source: IpAddr) -> Option<Permit> {
        let mut counts = self.counts();
        let of_source = counts.by_source.get(&source).copied().unwrap_or(0);
        if of_source >= self.per_source_max || counts.total >= self.total_max {
            return None;
        }
        counts.total += 1;
        counts.by_source.insert(source, of_source + 1);
        Some(Permit { limit: self.clone(), source, outer: None })
    }

    /// Takes a permit that counts against both this limit and `outer`.
    pub(crate) fn take_within(&self, outer: &Self, source: IpAddr) -> Option<Permit> {
        let mut permit = self.take(source)?;
        permit.outer = Some(Box::new(outer.take(source)?));
        Some(permit)
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.limit.counts();
        counts.total -= 1;
        if let Some(count) = counts.by_source.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                counts.by_source.remove(&self.source);
            }
        }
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
            "of a source"
        );
        let third = proxied_services[0].take_within(&node, b).unwrap();
        assert!(proxied_services[0].take_within(&node, c).is_none(), "of a service");
        let _fourth = proxied_services[1].take_within(&node, c).unwrap();
        assert!(proxied_services[1].take_within(&node, d).is_none(), "of a node");
        assert_eq!((node.taken(), proxied_services[0].taken(), proxied_services[1].taken()), (4, 3, 1));
        drop(third);
        assert!(proxied_services[1].take_within(&node, d).is_some());
        drop(first);
        assert!(proxied_services[0].take_within(&node, a).is_some(), "a place is given back");
        drop(proxied_services);
        assert!(!node.counts().by_source.contains_key(&d), "nothing is kept of who has gone");
    }
}
