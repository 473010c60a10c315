//! A token bucket, in the form of the generic cell rate algorithm: its only state is the time at which it is full.

use std::time::{Duration, Instant};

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
        Self { tokens: 1, period: interval, burst: burst as u64 }
    }

    /// This number of tokens per second, and at most `burst` at once.
    ///
    /// # Panics
    /// If `tokens` is 0.
    #[must_use]
    pub const fn per_second(tokens: u64, burst: u64) -> Self {
        assert!(tokens > 0);
        Self { tokens, period: Duration::from_secs(1), burst }
    }

    /// The time in which a bucket gains this number of tokens.
    fn time_for(self, tokens: u64) -> Duration {
        let nanos = self.period.as_nanos() * u128::from(tokens) / u128::from(self.tokens);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// A token bucket that starts full. Every call on one bucket must pass the same [`Rate`].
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
        self.full_at.map_or(Duration::ZERO, |full_at| full_at.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn start() -> Instant {
        #[expect(clippy::disallowed_methods, reason = "virtual time counts from any instant")]
        Instant::now()
    }

    #[test]
    fn allows_the_burst_and_then_the_rate() {
        let rate = Rate::every(SECOND / 4, 10);
        let now = start();
        let mut bucket = TokenBucket::default();
        let mut taken = |now| (0..100).filter(|_| bucket.take(rate, 1, now)).count();
        assert_eq!([now, now + SECOND, now + 3600 * SECOND].map(&mut taken), [10, 4, 10]);
    }

    #[test]
    fn an_overdraft_is_paid_off_first() {
        let rate = Rate::per_second(1000, 2000);
        let now = start();
        let mut bucket = TokenBucket::default();
        assert!(!bucket.take(rate, 2001, now) && bucket.is_full(now));
        bucket.charge(rate, 3000, now);
        assert!(!bucket.has(rate, 0, now));
        assert!(bucket.has(rate, 0, now + SECOND) && !bucket.has(rate, 1, now + SECOND));
        assert!(bucket.is_full(now + 3 * SECOND));
    }
}
