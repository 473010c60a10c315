//! Limits the connections and UDP clients of a node, of a proxied service, and of a source.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit for all proxied services together, and for each source.
#[derive(Debug)]
pub(super) struct TotalLimit {
    all: Arc<Semaphore>,
    size: usize,
    per_source_max: usize,
    sources: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// The limit for one proxied service.
#[derive(Debug)]
pub(super) struct ConnectionLimit {
    own: Arc<Semaphore>,
    size: usize,
}

/// A permit. Dropping it releases the permit.
#[derive(Debug)]
pub(super) struct Permit {
    _of_all: OwnedSemaphorePermit,
    _of_service: OwnedSemaphorePermit,
    source: IpAddr,
    sources: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

impl TotalLimit {
    pub(super) fn new(size: usize, per_source_max: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(size)), size, per_source_max, sources: Arc::default() }
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        self.size - self.all.available_permits()
    }
}

impl ConnectionLimit {
    pub(super) fn new(size: usize) -> Self {
        Self { own: Arc::new(Semaphore::new(size)), size }
    }

    /// Number of permits in use.
    pub(super) fn taken(&self) -> usize {
        self.size - self.own.available_permits()
    }

    /// Takes a permit for `source`, or returns `None` if a limit is reached.
    pub(super) fn take(&self, room: &TotalLimit, source: IpAddr) -> Option<Permit> {
        let of_all = room.all.clone().try_acquire_owned().ok()?;
        let of_service = self.own.clone().try_acquire_owned().ok()?;
        let mut sources = room.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let count = sources.entry(source).or_default();
        if *count >= room.per_source_max {
            return None;
        }
        *count += 1;
        Some(Permit { _of_all: of_all, _of_service: of_service, source, sources: room.sources.clone() })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = sources.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                sources.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_per_node_service_and_source() {
        let room = TotalLimit::new(4, 2);
        let proxied_services = [ConnectionLimit::new(3), ConnectionLimit::new(3)];
        let [a, b, c, d] = [1, 2, 3, 4].map(|last| IpAddr::from([10, 77, 0, last]));
        let first = proxied_services[0].take(&room, a).unwrap();
        let _second = proxied_services[0].take(&room, a).unwrap();
        assert!(
            proxied_services[0].take(&room, a).is_none() && proxied_services[1].take(&room, a).is_none(),
            "of a source"
        );
        let third = proxied_services[0].take(&room, b).unwrap();
        assert!(proxied_services[0].take(&room, c).is_none(), "of a front");
        let _fourth = proxied_services[1].take(&room, c).unwrap();
        assert!(proxied_services[1].take(&room, d).is_none(), "of a node");
        assert_eq!((room.taken(), proxied_services[0].taken(), proxied_services[1].taken()), (4, 3, 1));
        drop(third);
        assert!(proxied_services[1].take(&room, d).is_some());
        drop(first);
        assert!(proxied_services[0].take(&room, a).is_some(), "a place is given back");
        drop(proxied_services);
        assert!(!room.sources.lock().unwrap().contains_key(&d), "nothing is kept of who has gone");
    }
}
