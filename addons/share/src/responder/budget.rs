//! The budget for an owner's negotiated attempts. Each subscriber can use only a part of it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sdk::TokenBucket;

use crate::limits::{NEGOTIATION_RATE, NEGOTIATION_SECOND_COST, SOURCE_NEGOTIATION_RATE, SURVEY_COST};

/// Counts datagrams, because each may cost our NAT a mapping.
#[derive(Default)]
pub(super) struct Budget {
    total: TokenBucket,
    /// The buckets that are not full. Each new one costs a survey, so `total` bounds their number.
    subscribers: BTreeMap<IpAddr, TokenBucket>,
}

impl Budget {
    /// Charges a survey if both the owner and the subscriber can afford it. Returns whether they can.
    pub(super) fn take_survey(&mut self, subscriber: IpAddr, now: Instant) -> bool {
        self.subscribers.retain(|_, bucket| !bucket.is_full(now));
        let mut bucket = self.subscribers.get(&subscriber).copied().unwrap_or_default();
        let is_allowed = bucket.take(SOURCE_NEGOTIATION_RATE, SURVEY_COST, now)
            && self.total.take(NEGOTIATION_RATE, SURVEY_COST, now);
        if is_allowed {
            self.subscribers.insert(subscriber, bucket);
        }
        is_allowed
    }

    /// Charges an attempt that has ended. A slow one costs its subscriber the time for which others had to wait.
    pub(super) fn charge_attempt(&mut self, subscriber: IpAddr, probes: u64, lasted: Duration, now: Instant) {
        let cost = probes.max(lasted.as_secs() * NEGOTIATION_SECOND_COST);
        self.subscribers.entry(subscriber).or_default().charge(SOURCE_NEGOTIATION_RATE, cost, now);
        self.total.charge(NEGOTIATION_RATE, probes, now);
    }
}
