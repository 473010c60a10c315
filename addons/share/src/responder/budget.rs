//! The budget for an owner's negotiated attempts. Each subscriber can use only a part of it, unless
//! the owner is idle. The parts shrink with the number of subscribers, so they never add up to all.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sdk::TokenBucket;

use crate::limits::{
    NEGOTIATING_SOURCES, NEGOTIATION_RATE, NEGOTIATION_RESERVE, NEGOTIATION_SECOND_COST,
    SOURCE_NEGOTIATION_RATE, SURVEY_COST,
};

/// Counts datagrams, because each may cost our NAT a mapping.
#[derive(Default, Clone)]
pub(super) struct Budget {
    total: TokenBucket,
    /// The buckets that are not full. Each new one costs a survey, so `total` bounds their number.
    subscribers: BTreeMap<IpAddr, Subscriber>,
}

#[derive(Default, Clone, Copy)]
struct Subscriber {
    probes: TokenBucket,
    /// Binds even an idle owner's subscribers, because others cannot make an offer during an
    /// attempt.
    time: TokenBucket,
}

impl Budget {
    /// Charges a survey if both the owner and the subscriber can afford it. Returns whether they
    /// can.
    pub(super) fn take_survey(&mut self, subscriber: IpAddr, now: Instant) -> bool {
        self.subscribers
            .retain(|_, used| !(used.probes.is_full(now) && used.time.is_full(now)));
        let mut used = self
            .subscribers
            .get(&subscriber)
            .copied()
            .unwrap_or_default();
        let has_probes = used.probes.take(SOURCE_NEGOTIATION_RATE, SURVEY_COST, now)
            || self.total.has(NEGOTIATION_RATE, NEGOTIATION_RESERVE, now);
        let is_allowed = has_probes
            && used.time.has(SOURCE_NEGOTIATION_RATE, 0, now)
            && self.total.take(NEGOTIATION_RATE, SURVEY_COST, now);
        if is_allowed {
            self.subscribers.insert(subscriber, used);
        }
        is_allowed
    }

    /// Charges an attempt that has ended. A slow one costs its subscriber the time for which others
    /// had to wait.
    pub(super) fn charge_attempt(
        &mut self,
        subscriber: IpAddr,
        probes: u64,
        lasted: Duration,
        now: Instant,
    ) {
        let rivals = NEGOTIATING_SOURCES.max(self.subscribers.len() as u64);
        let weighted = |cost| cost * rivals / NEGOTIATING_SOURCES;
        let used = self.subscribers.entry(subscriber).or_default();
        let cost = weighted((lasted * NEGOTIATION_SECOND_COST as u32).as_secs());
        used.time.charge(SOURCE_NEGOTIATION_RATE, cost, now);
        // The debt must not grow while the subscriber uses the budget of an idle owner.
        if used.probes.has(SOURCE_NEGOTIATION_RATE, 0, now) {
            used.probes
                .charge(SOURCE_NEGOTIATION_RATE, weighted(probes), now);
        }
        self.total.charge(NEGOTIATION_RATE, probes, now);
    }
}
