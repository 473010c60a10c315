//! Limits on the work that other machines can cause. Each crate keeps its own numbers, with their
//! reasons, in its `limits.rs`.
//!
//! | limit | type |
//! |---|---|
//! | a rate with a burst | [`TokenBucket`] |
//! | a number per second | [`Window`]; [`Counter`] if threads share it |
//! | a number per second for each source address, and in total | [`PrefixLimiter`] |
//! | a number at the same time, for each key and in total | [`Quota`] |
//!
//! None of them reads a clock or takes a lock, and none allocates for a request that it rejects.

use crate::address::BlockSize;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);

/// The speed at which a [`TokenBucket`] fills, and its size.
#[derive(Debug, Clone, Copy)]
pub struct Rate {
    tokens: u64,
    period: Duration,
    burst: u64,
}

impl Rate {
    /// One token per `interval`, and at most `burst` at once.
    #[must_use]
    pub const fn every(interval: Duration, burst: u32) -> Self {
        Self {
            tokens: 1,
            period: interval,
            burst: burst as u64,
        }
    }

    /// This number of tokens per second, and at most `burst` at once.
    ///
    /// # Panics
    /// If `tokens` is 0.
    #[must_use]
    pub const fn per_second(tokens: u64, burst: u64) -> Self {
        assert!(tokens > 0);
        Self {
            tokens,
            period: SECOND,
            burst,
        }
    }

    /// The time in which a bucket gains this number of tokens.
    fn time_for(self, tokens: u64) -> Duration {
        let nanos = self.period.as_nanos() * u128::from(tokens) / u128::from(self.tokens);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A token bucket that starts full. Every call on one bucket must pass the same [`Rate`].
///
/// It uses the generic cell rate algorithm: its only state is the time at which it is full.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenBucket {
    full_at: Option<Instant>,
}

impl TokenBucket {
    /// Takes the tokens if the bucket has them all. Returns whether it did.
    pub fn take(&mut self, rate: Rate, tokens: u64, now: Instant) -> bool {
        let has_tokens = self.has(rate, tokens, now);
        if has_tokens {
            self.charge(rate, tokens, now);
        }
        has_tokens
    }

    /// Whether the bucket has this number of tokens. With 0, whether it is not overdrawn.
    #[must_use]
    pub fn has(&self, rate: Rate, tokens: u64, now: Instant) -> bool {
        self.time_to_fill(now) + rate.time_for(tokens) <= rate.time_for(rate.burst)
    }

    /// Takes the tokens, even if that overdraws the bucket.
    pub fn charge(&mut self, rate: Rate, tokens: u64, now: Instant) {
        self.full_at = Some(now + self.time_to_fill(now) + rate.time_for(tokens));
    }

    /// Whether the bucket is full, like a new one, so that a table can forget it.
    #[must_use]
    pub fn is_full(&self, now: Instant) -> bool {
        self.time_to_fill(now).is_zero()
    }

    fn time_to_fill(&self, now: Instant) -> Duration {
        self.full_at.map_or(Duration::ZERO, |full_at| {
            full_at.saturating_duration_since(now)
        })
    }
}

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

/// A count that threads share. The caller numbers the seconds, so an event needs no clock. A race
/// can lose a few events.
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
        if (value >> 32) as u32 == second {
            value as u32
        } else {
            0
        }
    }
}

/// A fixed number of counters for any number of keys. Keys whose hashes select the same counter
/// share it.
#[derive(Debug)]
pub struct CounterTable(Box<[Counter]>);

impl CounterTable {
    /// Creates `length` counters, and at least one.
    #[must_use]
    pub fn new(length: usize) -> Self {
        Self((0..length.max(1)).map(|_| Counter::default()).collect())
    }

    /// The counter of a key. The `secret` keeps an attacker from choosing a key that shares a
    /// victim's counter.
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

/// Limits the events per second of each block of addresses, and of all together. Its memory is
/// fixed.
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
        Self {
            limits,
            secret,
            blocks,
            total: Counter::default(),
            second: AtomicU32::new(0),
            end: None,
        }
    }

    /// Counts an event for `address`, unless a budget of this second is exhausted. Returns whether
    /// it did.
    pub fn take(&mut self, address: IpAddr, now: Instant) -> bool {
        if start_second(&mut self.end, now) {
            self.renew();
        }
        self.take_shared(address)
    }

    /// Like [`Self::take`], for threads that read no clock. One thread must call [`Self::renew`]
    /// every second.
    pub fn take_shared(&self, address: IpAddr) -> bool {
        let second = self.second.load(Relaxed);
        let block = self
            .blocks
            .counter(self.secret, self.limits.block.block_of(address));
        // A flood only reads, so the threads do not compete for a cache line.
        let fits = block.count(second) < self.limits.per_block
            && self.total.count(second) < self.limits.total;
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

/// Limits how many things are active at the same time: for each key, and optionally for all keys
/// together.
///
/// Only one thread at a time can acquire permits. Any thread can drop them.
#[derive(Debug)]
pub struct Quota<K> {
    per_key_max: usize,
    total_max: usize,
    /// Each permit holds a clone of its key's entry and of `total`, so the reference counts are the
    /// numbers of permits.
    keys: RefCell<BTreeMap<K, Arc<()>>>,
    total: Arc<()>,
}

/// Counts against a [`Quota`] until it is dropped.
#[derive(Debug)]
pub struct Permit {
    _references: [Arc<()>; 2],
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
        Self {
            per_key_max,
            total_max,
            keys: RefCell::default(),
            total: Arc::default(),
        }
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
        Some(Permit {
            _references: [
                Arc::clone(keys.entry(key).or_default()),
                Arc::clone(&self.total),
            ],
        })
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

fn permits(references: &Arc<()>) -> usize {
    Arc::strong_count(references) - 1
}

#[cfg(test)]
mod tests;
