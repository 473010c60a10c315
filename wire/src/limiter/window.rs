//! Counts per second. Unlike a token bucket, a count needs no clock for each event, so workers can share it.

use crate::address::BlockSize;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);

/// A count for one second, which starts with the first event after the previous second.
#[derive(Debug, Default)]
pub struct Window {
    end: Option<Instant>,
    count: u32,
}

impl Window {
    /// Adds `amount`, unless this second's count would then exceed `max`. Returns whether it did.
    pub fn take(&mut self, amount: u32, max: u32, now: Instant) -> bool {
        if start_second(&mut self.end, now) {
            self.count = 0;
        }
        let fits = amount <= max.saturating_sub(self.count);
        self.count += if fits { amount } else { 0 };
        fits
    }
}

/// Starts a new second if the current one has ended. Returns whether it did.
fn start_second(end: &mut Option<Instant>, now: Instant) -> bool {
    let has_ended = end.is_none_or(|end| now >= end);
    if has_ended {
        *end = Some(now + SECOND);
    }
    has_ended
}

/// A count that threads share. The caller numbers the seconds. A race can lose a few events.
///
/// The upper 32 bits hold the number of the second, so that no reset is needed.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds one, and returns the previous count of this second.
    #[inline]
    pub fn increment(&self, second: u32) -> u32 {
        if (self.0.load(Relaxed) >> 32) as u32 == second {
            self.0.fetch_add(1, Relaxed) as u32
        } else {
            self.0.store(u64::from(second) << 32 | 1, Relaxed);
            0
        }
    }

    fn count(&self, second: u32) -> u32 {
        let value = self.0.load(Relaxed);
        if (value >> 32) as u32 == second { value as u32 } else { 0 }
    }
}

/// A fixed number of counters for any number of keys. Keys whose hashes select the same counter share it.
#[derive(Debug)]
pub struct CounterTable(Box<[Counter]>);

impl CounterTable {
    /// Creates `length` counters, and at least one.
    #[must_use]
    pub fn new(length: usize) -> Self {
        Self((0..length.max(1)).map(|_| Counter::default()).collect())
    }

    /// The counter of a key. The `secret` keeps an attacker from choosing a key that shares a victim's counter.
    pub fn counter(&self, secret: impl Hash, key: impl Hash) -> &Counter {
        let mut hasher = DefaultHasher::new();
        (secret, key).hash(&mut hasher);
        &self.0[hasher.finish() as usize % self.0.len()]
    }
}

/// The limits of a [`PrefixLimiter`].
#[derive(Debug, Clone, Copy)]
pub struct PrefixLimits {
    /// The addresses that share a budget.
    pub block: BlockSize,
    /// Events per second for each block.
    pub per_block: u32,
    /// Events per second for all blocks together.
    pub total: u32,
    /// The length of the table. Blocks that share a counter also share its budget.
    pub counters: usize,
}

/// Limits the events per second of each block of addresses, and of all together. Its memory is fixed.
#[derive(Debug)]
pub struct PrefixLimiter {
    limits: PrefixLimits,
    secret: [u8; 32],
    blocks: CounterTable,
    total: Counter,
    second: AtomicU32,
    /// The end of the current second, for [`Self::take`].
    end: Option<Instant>,
}

impl PrefixLimiter {
    /// Creates a limiter with full budgets. The `secret` decides which blocks share a counter.
    #[must_use]
    pub fn new(limits: PrefixLimits, secret: [u8; 32]) -> Self {
        let blocks = CounterTable::new(limits.counters);
        Self { limits, secret, blocks, total: Counter::default(), second: AtomicU32::new(0), end: None }
    }

    /// Counts an event for `address`, unless a budget of this second is exhausted. Returns whether it did.
    pub fn take(&mut self, address: IpAddr, now: Instant) -> bool {
        if start_second(&mut self.end, now) {
            self.renew();
        }
        self.take_shared(address)
    }

    /// Like [`Self::take`], for threads that read no clock. One thread must call [`Self::renew`] every second.
    pub fn take_shared(&self, address: IpAddr) -> bool {
        let second = self.second.load(Relaxed);
        let block = self.blocks.counter(self.secret, self.limits.block.block_of(address));
        // A flood only reads, so the threads do not compete for a cache line.
        let fits =
            block.count(second) < self.limits.per_block && self.total.count(second) < self.limits.total;
        if fits {
            block.increment(second);
            self.total.increment(second);
        }
        fits
    }

    /// Starts the next second.
    pub fn renew(&self) {
        self.second.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests;
