//! Limits how often a node forwards new records of one owner. A member that signs new versions
//! without pause then only loads its own neighbours.
//!
//! Records over the limit are stored all the same. Anti-entropy replicates them, and only their
//! latest versions.

use crate::limits::{GOSSIP_BURST, GOSSIP_INTERVAL, RATE_LIMIT_OWNERS_MAX, RATE_LIMIT_PRUNING};
use std::collections::BTreeMap;
use std::time::Instant;
use wire::NodeId;
use wire::limiter::{Rate, TokenBucket};

/// The remaining allowance of each owner.
#[derive(Debug, Default)]
pub struct RateLimiter {
    /// The owners below their full allowance.
    buckets: BTreeMap<NodeId, TokenBucket>,
    next_pruning: Option<Instant>,
}

impl RateLimiter {
    /// Takes a record that counts `weight` times from the owner's allowance. Returns whether it may
    /// be forwarded.
    pub fn take(&mut self, owner: NodeId, weight: u32, now: Instant) -> bool {
        self.prune(now);
        if !self.buckets.contains_key(&owner) && self.buckets.len() >= RATE_LIMIT_OWNERS_MAX {
            return false;
        }
        let rate = Rate::every(GOSSIP_INTERVAL, GOSSIP_BURST);
        self.buckets
            .entry(owner)
            .or_default()
            .take(rate, weight.into(), now)
    }

    /// Removes owners with a full allowance.
    fn prune(&mut self, now: Instant) {
        if self.next_pruning.is_none_or(|at| at <= now) {
            self.buckets.retain(|_, bucket| !bucket.is_full(now));
            self.next_pruning = Some(now + RATE_LIMIT_PRUNING);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn node(n: u32) -> NodeId {
        let mut id = [0; 32];
        id[..4].copy_from_slice(&n.to_be_bytes());
        NodeId(id)
    }

    fn start() -> Instant {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        Instant::now()
    }

    #[test]
    fn each_owner_gets_a_burst_and_then_a_steady_rate() {
        let mut rate_limiter = RateLimiter::default();
        let now = start();
        let mut taken = |owner, now| {
            (0..10_000)
                .filter(|_| rate_limiter.take(node(owner), 1, now))
                .count()
        };
        assert_eq!(taken(1, now), GOSSIP_BURST as usize);
        assert_eq!(
            taken(2, now),
            GOSSIP_BURST as usize,
            "another owner must have its own budget"
        );
        assert_eq!(taken(1, now + Duration::from_secs(1)), 20);
        assert_eq!(taken(1, now + Duration::from_secs(3)), 40);
        assert_eq!(
            taken(1, now + Duration::from_secs(3600)),
            GOSSIP_BURST as usize,
            "waiting must not raise the budget above the burst"
        );
    }

    #[test]
    fn tracked_owners_are_bounded_and_idle_ones_are_pruned() {
        let mut rate_limiter = RateLimiter::default();
        let now = start();
        let most = RATE_LIMIT_OWNERS_MAX as u32;
        assert_eq!(
            (0..most + 5)
                .filter(|n| rate_limiter.take(node(*n), 1, now))
                .count(),
            RATE_LIMIT_OWNERS_MAX
        );
        assert!(rate_limiter.take(node(most), 1, now + RATE_LIMIT_PRUNING));
        assert_eq!(rate_limiter.buckets.len(), 1);
    }
}
