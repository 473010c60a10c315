//! Limits the connections of each user or machine.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// The same maximum for each key.
#[derive(Debug)]
pub struct Quota<K> {
    maximum: usize,
    /// All permits of a key share one allocation, so its reference count is their number.
    permits: RefCell<BTreeMap<K, Weak<()>>>,
}

/// Counts against a [`Quota`] until it is dropped.
#[derive(Debug)]
pub struct Permit {
    _counted: Rc<()>,
}

impl<K: Ord> Quota<K> {
    /// Allows `maximum` permits for each key at a time.
    #[must_use]
    pub fn new(maximum: usize) -> Self {
        Self { maximum, permits: RefCell::default() }
    }

    /// A permit, unless `key` has its maximum.
    pub fn acquire(&self, key: K) -> Option<Permit> {
        let mut permits = self.permits.borrow_mut();
        permits.retain(|_, shared| shared.strong_count() > 0);
        let shared = permits.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        permits.insert(key, Rc::downgrade(&shared));
        (Rc::strong_count(&shared) <= self.maximum).then_some(Permit { _counted: shared })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_maximum() {
        let quota = Quota::new(2);
        let (first, _second) = (quota.acquire("a").unwrap(), quota.acquire("a").unwrap());
        assert!(quota.acquire("a").is_none() && quota.acquire("b").is_some());
        drop(first);
        assert!(quota.acquire("a").is_some());
    }
}
