//! Limits how many connections, calls or queries are active at the same time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The same maximum for each key, and optionally one for all keys together.
///
/// Only one thread at a time can acquire permits. Any thread can drop them.
#[derive(Debug)]
pub struct Quota<K> {
    per_key_max: usize,
    total_max: usize,
    /// Each permit holds a clone of its key's entry and of `total`, so the reference counts are the numbers of permits.
    keys: RefCell<BTreeMap<K, Arc<()>>>,
    total: Arc<()>,
}

/// Counts against a [`Quota`] until it is dropped.
#[derive(Debug)]
pub struct Permit {
    _counted: [Arc<()>; 2],
}

impl<K: Ord> Quota<K> {
    /// Allows `per_key_max` permits for each key at a time.
    #[must_use]
    pub fn new(per_key_max: usize) -> Self {
        Self::with_total(per_key_max, usize::MAX)
    }

    /// Allows `per_key_max` permits for each key, and `total_max` for all keys together.
    #[must_use]
    pub fn with_total(per_key_max: usize, total_max: usize) -> Self {
        Self { per_key_max, total_max, keys: RefCell::default(), total: Arc::default() }
    }

    /// A permit, unless a maximum is reached.
    pub fn acquire(&self, key: K) -> Option<Permit> {
        if self.taken() >= self.total_max || self.taken_by(&key) >= self.per_key_max {
            return None;
        }
        let mut keys = self.keys.borrow_mut();
        // At least half of the entries are unused then, so the cost per permit is constant.
        if keys.len() > 2 * self.taken() {
            keys.retain(|_, entry| permits(entry) > 0);
        }
        Some(Permit { _counted: [Arc::clone(keys.entry(key).or_default()), Arc::clone(&self.total)] })
    }

    /// The number of permits in use.
    #[must_use]
    pub fn taken(&self) -> usize {
        permits(&self.total)
    }

    /// The number of permits that a key has in use.
    #[must_use]
    pub fn taken_by(&self, key: &K) -> usize {
        self.keys.borrow().get(key).map_or(0, permits)
    }
}

fn permits(counted: &Arc<()>) -> usize {
    Arc::strong_count(counted) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_maximum() {
        let quota = Quota::new(2);
        let first = quota.acquire("a").unwrap();
        let _second = quota.acquire("a").unwrap();
        assert!(quota.acquire("a").is_none() && quota.acquire("b").is_some());
        drop(first);
        assert!(quota.acquire("a").is_some());
    }

    #[test]
    fn the_total_limits_all_keys_together() {
        let quota = Quota::with_total(2, 3);
        let mut held: Vec<_> =
            ["a", "a", "a", "b", "c"].iter().filter_map(|key| quota.acquire(*key)).collect();
        assert_eq!((quota.taken(), quota.taken_by(&"a"), quota.taken_by(&"c")), (3, 2, 0));
        held.pop();
        assert!(quota.acquire("c").is_some());
    }

    #[test]
    fn keys_without_permits_are_forgotten() {
        let quota = Quota::new(1);
        let _held = quota.acquire(0).unwrap();
        for key in 1..1000 {
            drop(quota.acquire(key).unwrap());
            assert!(quota.keys.borrow().len() <= 3);
        }
        assert!(quota.acquire(0).is_none());
    }
}
