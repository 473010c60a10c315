//! Lets the lists that grow with the ledger waste little memory. By themselves, they would double.

use std::hash::{BuildHasherDefault, DefaultHasher};

use crate::limits::GROWTH_DIVISOR;

/// A hash map in the order of insertion. Its key is fixed, so that behaviour is reproducible.
pub(crate) type NumberedMap<K, V> = indexmap::IndexMap<K, V, BuildHasherDefault<DefaultHasher>>;

/// A collection that grows in small steps.
pub(crate) trait Grow {
    /// Makes room for so many more items.
    fn grow_for(&mut self, count: usize);
}

impl<T> Grow for Vec<T> {
    fn grow_for(&mut self, count: usize) {
        if self.len() + count > self.capacity() {
            self.reserve_exact(count + self.len() / GROWTH_DIVISOR);
        }
    }
}

impl<K, V> Grow for NumberedMap<K, V> {
    fn grow_for(&mut self, count: usize) {
        if self.len() + count > self.capacity() {
            self.reserve_exact(count + self.len() / GROWTH_DIVISOR);
        }
    }
}
