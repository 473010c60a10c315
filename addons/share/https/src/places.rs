//! A limit that nobody can use up: when it is reached, a newcomer displaces the largest holder.
//!
//! With a fixed part for each address, a few addresses fill all parts. Here, an attacker needs as
//! many addresses as there are places.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use tokio_util::sync::CancellationToken;

/// A fixed number of places, which keys share equally when there are too few.
pub struct Places<K> {
    per_key_max: usize,
    total_max: usize,
    /// The places of each key, oldest first.
    holders: RefCell<BTreeMap<K, Vec<Weak<CancellationToken>>>>,
}

/// Occupies one of the [`Places`] until it is dropped or displaced.
pub struct Place(Rc<CancellationToken>);

impl<K: Ord> Places<K> {
    /// Allows `per_key_max` places for each key, and `total_max` for all keys together.
    #[must_use]
    pub fn new(per_key_max: usize, total_max: usize) -> Self {
        Self {
            per_key_max,
            total_max,
            holders: RefCell::default(),
        }
    }

    /// Takes a free place, or the newest one of a key that has at least two more than `key`.
    ///
    /// If another key takes this place later, `end` is cancelled, and the caller must close
    /// whatever the place stands for.
    pub fn take(&self, key: K, end: &CancellationToken) -> Option<Place> {
        let is_full = self.taken() >= self.total_max;
        let mut holders = self.holders.borrow_mut();
        let own = holders.get(&key).map_or(0, Vec::len);
        if own >= self.per_key_max {
            return None;
        }
        if is_full {
            let largest = holders.values_mut().max_by_key(|places| places.len());
            let displaced = largest.filter(|places| places.len() > own + 1)?.pop()?;
            displaced.upgrade()?.cancel();
        }

        let place = Rc::new(end.clone());
        holders.entry(key).or_default().push(Rc::downgrade(&place));
        Some(Place(place))
    }

    /// The number of occupied places. Forgets the others.
    pub fn taken(&self) -> usize {
        let mut holders = self.holders.borrow_mut();
        holders.retain(|_, places| {
            places.retain(|place| place.strong_count() > 0);
            !places.is_empty()
        });
        holders.values().map(Vec::len).sum()
    }
}

impl Place {
    /// The token that is cancelled when another key takes this place.
    #[must_use]
    pub fn end(&self) -> &CancellationToken {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newcomers_displace_the_largest_holder_until_all_have_equal_parts() {
        let places = Places::new(5, 6);
        let take_all = |key| {
            Vec::from_iter(std::iter::from_fn(|| {
                places.take(key, &CancellationToken::new())
            }))
        };
        let kept = |held: &Vec<Place>| held.iter().filter(|it| !it.end().is_cancelled()).count();
        let mut held = vec![take_all(0)];
        assert_eq!(kept(&held[0]), 5);
        held.extend([1, 2].map(take_all));
        assert_eq!(Vec::from_iter(held.iter().map(kept)), [2; 3]);
        assert!(!held[0][0].end().is_cancelled(), "the oldest place stays");

        held.extend((3..7).map(take_all));
        assert_eq!(Vec::from_iter(held.iter().map(kept)), [1, 1, 1, 1, 1, 1, 0]);
        held.clear();
        assert_eq!(places.taken(), 0);
    }
}
