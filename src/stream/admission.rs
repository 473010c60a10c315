//! Limits the number and the rate of streams, in total and per source: an IPv4 address or an IPv6
//! /64.
//!
//! The clients of a reverse proxy count under their own addresses. If the proxy does not name them,
//! only the totals apply.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use wire::address::BlockSize;
use wire::limiter::{Permit, Quota, Rate, TokenBucket};

use super::limits::{
    ACCEPTED_MAX, ACCEPTED_PER_PREFIX_MAX, DIALLED_MAX, FORWARDED_INTERVAL, PREFIX_BURST,
    PREFIX_INTERVAL, PREFIXES_MAX, TOTAL_BURST, TOTAL_INTERVAL,
};

const PREFIX_RATE: Rate = Rate::every(PREFIX_INTERVAL, PREFIX_BURST);
const TOTAL_RATE: Rate = Rate::every(TOTAL_INTERVAL, TOTAL_BURST);
const FORWARDED_RATE: Rate = Rate::every(FORWARDED_INTERVAL, ACCEPTED_MAX as u32);

/// The connections that share a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Prefix(IpAddr),
    /// One connection of a reverse proxy, from an unknown client.
    Unnamed(SocketAddr),
}

/// The reason why a connection is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdmissionError {
    /// There are already [`ACCEPTED_MAX`] connections.
    Full,
    /// There are already [`ACCEPTED_PER_PREFIX_MAX`] connections from this source.
    PrefixFull,
    /// Connections arrive too fast.
    TooFast,
    /// Connections from this source arrive too fast.
    PrefixTooFast,
}

/// The counts and rates of all connections.
#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    accepted: Quota<Source>,
    /// Connections of reverse proxies whose request has not arrived yet.
    forwarded: Quota<()>,
    forwarded_rate: TokenBucket,
    dialled: Quota<()>,
    total: TokenBucket,
    prefixes: BTreeMap<Source, TokenBucket>,
}

impl Default for ConnectionLimiter {
    fn default() -> Self {
        Self {
            accepted: Quota::with_total(ACCEPTED_PER_PREFIX_MAX, ACCEPTED_MAX),
            forwarded: Quota::new(ACCEPTED_MAX),
            forwarded_rate: TokenBucket::default(),
            dialled: Quota::new(DIALLED_MAX),
            total: TokenBucket::default(),
            prefixes: BTreeMap::new(),
        }
    }
}

impl ConnectionLimiter {
    /// Admits a connection from `ip`, or rejects it. A rejected connection does not count against
    /// the limits.
    pub(super) fn accept(&mut self, ip: IpAddr, now: Instant) -> Result<Permit, AdmissionError> {
        self.admit(Source::Prefix(BlockSize::HOST.block_of(ip)), now)
    }

    /// Admits a connection from a reverse proxy until its request has arrived, or rejects it.
    pub(super) fn accept_proxy(&mut self, now: Instant) -> Result<Permit, AdmissionError> {
        if !self.forwarded_rate.take(FORWARDED_RATE, 1, now) {
            return Err(AdmissionError::TooFast);
        }
        self.forwarded.acquire(()).ok_or(AdmissionError::Full)
    }

    /// Admits the request that the reverse proxy at `proxy` has forwarded, or rejects it.
    pub(super) fn accept_forwarded(
        &mut self,
        proxy: SocketAddr,
        client: Option<IpAddr>,
        now: Instant,
    ) -> Result<Permit, AdmissionError> {
        match client {
            Some(client) => self.accept(client, now),
            None => self.admit(Source::Unnamed(proxy), now),
        }
    }

    fn admit(&mut self, prefix: Source, now: Instant) -> Result<Permit, AdmissionError> {
        if self.prefixes.len() >= PREFIXES_MAX {
            self.prefixes.retain(|_, bucket| !bucket.is_full(now));
        }
        let mut bucket = self.prefixes.get(&prefix).copied().unwrap_or_default();
        if !bucket.take(PREFIX_RATE, 1, now) {
            return Err(AdmissionError::PrefixTooFast);
        }
        if self.accepted.taken_by(&prefix) >= ACCEPTED_PER_PREFIX_MAX {
            return Err(AdmissionError::PrefixFull);
        }
        if !self.total.has(TOTAL_RATE, 1, now) {
            return Err(AdmissionError::TooFast);
        }
        let permit = self.accepted.acquire(prefix).ok_or(AdmissionError::Full)?;
        self.total.charge(TOTAL_RATE, 1, now);
        self.prefixes.insert(prefix, bucket);
        Ok(permit)
    }

    /// A permit for a connection that this node dials, unless there are [`DIALLED_MAX`] already.
    pub(super) fn dial(&self) -> Option<Permit> {
        self.dialled.acquire(())
    }

    /// The numbers of accepted and of dialled connections.
    #[cfg(test)]
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.accepted.taken(), self.dialled.taken())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::clock;
    use std::time::Duration;

    /// Long enough to refill every bucket.
    const PAUSE: Duration = Duration::from_secs(3600);

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn one_address_or_ipv6_prefix_gets_sixteen_connections() {
        for (one, same, other) in [
            ("192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2"),
            ("2001:db8::1", "2001:db8::ffff:2:3:4", "2001:db8:0:1::1"),
        ] {
            let mut limiter = ConnectionLimiter::default();
            let now = clock::now();
            let mut permits: Vec<_> = (0..16)
                .map(|_| limiter.accept(ip(one), now).unwrap())
                .collect();
            assert_eq!(
                limiter.accept(ip(same), now).err(),
                Some(AdmissionError::PrefixFull)
            );
            let _other = limiter.accept(ip(other), now).unwrap();
            permits.pop();
            let _same = limiter.accept(ip(same), now).unwrap();
            assert_eq!(limiter.counts(), (17, 0));
        }
    }

    #[test]
    fn clients_of_a_reverse_proxy_do_not_share_its_limit() {
        let mut limiter = ConnectionLimiter::default();
        let now = clock::now();
        let mut forward =
            |port, client| limiter.accept_forwarded((ip("127.0.0.1"), port).into(), client, now);
        let _unnamed: Vec<_> = (0..40).map(|port| forward(port, None).unwrap()).collect();
        let attacker = Some(ip("192.0.2.1"));
        let _attackers: Vec<_> = (40..56)
            .map(|port| forward(port, attacker).unwrap())
            .collect();
        assert_eq!(
            forward(56, attacker).err(),
            Some(AdmissionError::PrefixFull)
        );
        forward(57, Some(ip("192.0.2.2"))).unwrap();
    }

    #[test]
    fn accepts_at_most_256_connections() {
        let mut limiter = ConnectionLimiter::default();
        let mut now = clock::now();
        let mut permits = vec![];
        for i in 0..=255 {
            now += PAUSE;
            permits.push(limiter.accept(ip(&format!("192.0.2.{i}")), now).unwrap());
        }
        now += PAUSE;
        assert_eq!(
            limiter.accept(ip("198.51.100.1"), now).err(),
            Some(AdmissionError::Full)
        );
        permits.pop();
        limiter.accept(ip("198.51.100.1"), now).unwrap();
    }

    #[test]
    fn dialled_connections_have_a_separate_limit() {
        let limiter = ConnectionLimiter::default();
        let mut permits: Vec<_> = (0..DIALLED_MAX).map(|_| limiter.dial().unwrap()).collect();
        assert!(limiter.dial().is_none());
        assert_eq!(limiter.counts(), (0, DIALLED_MAX));
        permits.pop();
        assert!(limiter.dial().is_some());
    }

    #[test]
    fn only_the_source_that_reconnects_too_fast_is_rejected() {
        let mut limiter = ConnectionLimiter::default();
        let mut now = clock::now();
        let mut come_and_go = |from: &str, now| limiter.accept(ip(from), now).map(drop);
        for _ in 0..PREFIX_BURST {
            come_and_go("192.0.2.1", now).unwrap();
        }
        assert_eq!(
            come_and_go("192.0.2.1", now),
            Err(AdmissionError::PrefixTooFast)
        );
        come_and_go("192.0.2.2", now).unwrap();
        now += PREFIX_INTERVAL;
        come_and_go("192.0.2.1", now).unwrap();
        assert_eq!(
            come_and_go("192.0.2.1", now),
            Err(AdmissionError::PrefixTooFast)
        );
    }

    #[test]
    fn the_total_accept_rate_and_the_tracked_prefixes_are_limited() {
        let mut limiter = ConnectionLimiter::default();
        let mut now = clock::now();
        let mut accepted = 0;
        for i in 0..20_000_u32 {
            match limiter.accept(IpAddr::V4(i.into()), now) {
                Ok(_permit) => accepted += 1,
                Err(refusal) => assert_eq!(refusal, AdmissionError::TooFast),
            }
            assert!(limiter.prefixes.len() <= PREFIXES_MAX);
            now += Duration::from_millis(5);
        }
        // The burst, then one connection every 50 ms for 100 s. The last interval is not complete.
        assert_eq!(accepted, TOTAL_BURST + 2000 - 1);
    }
}
