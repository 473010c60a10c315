//! Limits the number and the rate of streams, in total and per source. Free of I/O, except that a dropped [`Slot`]
//! frees its place.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Shared;
use super::limits::{
    ACCEPTED_MAX, ACCEPTED_PER_PREFIX_MAX, DIALLED_MAX, PREFIX_BURST, PREFIX_INTERVAL, PREFIXES_MAX,
    TOTAL_BURST, TOTAL_INTERVAL,
};

/// The source of a connection, for the limits: an IPv4 address, or the /64 prefix of an IPv6 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Prefix(IpAddr);

impl Prefix {
    fn of(ip: IpAddr) -> Self {
        Self(match ip.to_canonical() {
            IpAddr::V4(ip) => IpAddr::V4(ip),
            IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
        })
    }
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

/// A token bucket.
#[derive(Debug, Clone, Copy)]
struct Bucket {
    /// The time at which the bucket is full again. It may have passed.
    full_at: Instant,
}

impl Bucket {
    /// Takes one token, if there is one.
    fn take(full_at: Option<Self>, burst: u32, interval: Duration, now: Instant) -> Option<Self> {
        let full_at = full_at.map_or(now, |bucket| bucket.full_at.max(now)) + interval;
        (full_at <= now + interval * burst).then_some(Self { full_at })
    }
}

/// The counts and rates of all connections.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    accepted: BTreeMap<Prefix, usize>,
    dialled: usize,
    total: Option<Bucket>,
    prefixes: BTreeMap<Prefix, Bucket>,
}

impl Ledger {
    /// Admits a connection from `ip`, or rejects it. A rejected connection does not count against the limits.
    fn accept(&mut self, ip: IpAddr, now: Instant) -> Result<Prefix, AdmissionError> {
        let prefix = Prefix::of(ip);
        if self.prefixes.len() >= PREFIXES_MAX {
            self.prefixes.retain(|_, bucket| bucket.full_at > now);
        }
        let own = Bucket::take(self.prefixes.get(&prefix).copied(), PREFIX_BURST, PREFIX_INTERVAL, now)
            .ok_or(AdmissionError::PrefixTooFast)?;
        let from_there = self.accepted.get(&prefix).copied().unwrap_or(0);
        if from_there >= ACCEPTED_PER_PREFIX_MAX {
            return Err(AdmissionError::PrefixFull);
        }
        if self.counts().0 >= ACCEPTED_MAX {
            return Err(AdmissionError::Full);
        }
        self.total =
            Some(Bucket::take(self.total, TOTAL_BURST, TOTAL_INTERVAL, now).ok_or(AdmissionError::TooFast)?);
        self.prefixes.insert(prefix, own);
        self.accepted.insert(prefix, from_there + 1);
        Ok(prefix)
    }

    fn dial(&mut self) -> bool {
        let has_room = self.dialled < DIALLED_MAX;
        self.dialled += usize::from(has_room);
        has_room
    }

    /// Frees the place of an accepted connection, or of a dialled one if `prefix` is `None`.
    fn release(&mut self, prefix: Option<Prefix>) {
        let Some(prefix) = prefix else {
            self.dialled -= 1;
            return;
        };
        match self.accepted.get_mut(&prefix) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => _ = self.accepted.remove(&prefix),
        }
    }

    /// The numbers of accepted and of dialled connections.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.accepted.values().sum(), self.dialled)
    }
}

/// The place of one connection. Dropping it frees the place.
pub(super) struct Slot {
    shared: Arc<Shared>,
    prefix: Option<Prefix>,
}

impl Slot {
    /// Reserves a place for a connection that another node has dialled.
    pub(super) fn accepted(shared: &Arc<Shared>, ip: IpAddr, now: Instant) -> Result<Self, AdmissionError> {
        let prefix = shared.ledger().accept(ip, now)?;
        Ok(Self { shared: Arc::clone(shared), prefix: Some(prefix) })
    }

    /// Reserves a place for a connection that this node dials, if there is one.
    pub(super) fn dialled(shared: &Arc<Shared>) -> Option<Self> {
        let has_room = shared.ledger().dial();
        has_room.then(|| Self { shared: Arc::clone(shared), prefix: None })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.shared.ledger().release(self.prefix);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::clock;

    /// Long enough to refill every bucket.
    const PAUSE: Duration = Duration::from_secs(3600);

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn one_address_and_one_64_have_sixteen_places() {
        for (one, same, other) in [
            ("192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2"),
            ("2001:db8::1", "2001:db8::ffff:2:3:4", "2001:db8:0:1::1"),
        ] {
            let (mut ledger, now) = (Ledger::default(), clock::now());
            let prefixes: Vec<_> = (0..16).map(|_| ledger.accept(ip(one), now).unwrap()).collect();
            assert_eq!(ledger.accept(ip(same), now), Err(AdmissionError::PrefixFull));
            ledger.accept(ip(other), now).unwrap();
            ledger.release(Some(prefixes[0]));
            ledger.accept(ip(same), now).unwrap();
            assert_eq!(ledger.counts(), (17, 0));
        }
    }

    #[test]
    fn there_are_256_places_in_all() {
        let (mut ledger, mut now) = (Ledger::default(), clock::now());
        for i in 0..=255 {
            now += PAUSE;
            ledger.accept(ip(&format!("192.0.2.{i}")), now).unwrap();
        }
        now += PAUSE;
        assert_eq!(ledger.accept(ip("198.51.100.1"), now), Err(AdmissionError::Full));
        ledger.release(Some(Prefix::of(ip("192.0.2.7"))));
        ledger.accept(ip("198.51.100.1"), now).unwrap();
    }

    #[test]
    fn dialled_ones_have_places_of_their_own() {
        let mut ledger = Ledger::default();
        assert!((0..DIALLED_MAX).all(|_| ledger.dial()));
        assert!(!ledger.dial());
        assert_eq!(ledger.counts(), (0, DIALLED_MAX));
        ledger.release(None);
        assert!(ledger.dial());
    }

    #[test]
    fn only_the_source_that_reconnects_too_fast_is_rejected() {
        let (mut ledger, mut now) = (Ledger::default(), clock::now());
        let mut come_and_go = |from: &str, now| {
            let place = ledger.accept(ip(from), now)?;
            ledger.release(Some(place));
            Ok(())
        };
        for _ in 0..PREFIX_BURST {
            come_and_go("192.0.2.1", now).unwrap();
        }
        assert_eq!(come_and_go("192.0.2.1", now), Err(AdmissionError::PrefixTooFast));
        come_and_go("192.0.2.2", now).unwrap();
        now += PREFIX_INTERVAL;
        come_and_go("192.0.2.1", now).unwrap();
        assert_eq!(come_and_go("192.0.2.1", now), Err(AdmissionError::PrefixTooFast));
    }

    #[test]
    fn many_that_come_too_fast_are_refused_and_few_are_remembered() {
        let (mut ledger, mut now) = (Ledger::default(), clock::now());
        let mut accepted = 0;
        for i in 0..20_000_u32 {
            match ledger.accept(IpAddr::V4(i.into()), now) {
                Ok(prefix) => {
                    accepted += 1;
                    ledger.release(Some(prefix));
                }
                Err(refusal) => assert_eq!(refusal, AdmissionError::TooFast),
            }
            assert!(ledger.prefixes.len() <= PREFIXES_MAX);
            now += Duration::from_millis(5);
        }
        // The burst, then one connection every 50 ms for 100 s. The last interval is not complete.
        assert_eq!(accepted, TOTAL_BURST + 2000 - 1);
    }
}
