//! Counts handshake messages per source prefix and second. The number of counters is fixed, and workers share them
//! without a lock.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};

use super::limits::{COUNTED_PREFIXES, PER_PREFIX_PER_SECOND};

pub(super) struct Budgets {
    counters: Box<[AtomicU32]>,
    /// Randomly keyed, so that an attacker cannot know which prefixes share a counter.
    hasher: RandomState,
}

impl Default for Budgets {
    fn default() -> Self {
        let counters = (0..COUNTED_PREFIXES).map(|_| AtomicU32::new(0)).collect();
        Self { counters, hasher: RandomState::new() }
    }
}

impl Budgets {
    /// Counts a message. Returns whether its prefix is still within the budget.
    pub(super) fn permits(&self, ip: IpAddr) -> bool {
        let prefix = match ip {
            IpAddr::V4(v4) => v4.to_bits().into(),
            IpAddr::V6(v6) => v6.to_bits() >> 64 << 64,
        };
        let at = self.hasher.hash_one(prefix) as usize % self.counters.len();
        let counter = &self.counters[at];
        // A race between workers can let a few more through. The counter cannot overflow.
        let count = counter.load(Ordering::Relaxed);
        if count < PER_PREFIX_PER_SECOND {
            counter.store(count + 1, Ordering::Relaxed);
        }
        count < PER_PREFIX_PER_SECOND
    }

    /// Resets all counters. Called once per second.
    pub(super) fn renew(&self) {
        self.counters.iter().for_each(|counter| counter.store(0, Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_above_its_budget_waits_until_the_next_second() {
        let budgets = Budgets::default();
        let taken = |ip: &str| (0..1000).filter(|_| budgets.permits(ip.parse().unwrap())).count();
        assert_eq!(taken("2001:db8::1"), PER_PREFIX_PER_SECOND as usize);
        assert_eq!(taken("2001:db8::2"), 0, "of the same /64");
        // Few of these prefixes share a counter with it or with each other.
        let others = (0..16).filter(|n| taken(&format!("198.51.100.{n}")) == PER_PREFIX_PER_SECOND as usize);
        assert!(others.count() >= 12);
        budgets.renew();
        assert_eq!(taken("2001:db8::2"), PER_PREFIX_PER_SECOND as usize);
    }
}
