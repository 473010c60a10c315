//! Limits the datagrams sent to addresses that a peer has only announced.
//!
//! A malicious member could announce a victim's addresses and leave; all other members would then
//! look for it there. A network that has never answered therefore receives a few datagrams at once,
//! then ever fewer, and finally none. Addresses at which the peer was reached are not limited.

use crate::limits::{
    UNVERIFIED_BURST, UNVERIFIED_BURST_ISOLATED, UNVERIFIED_NETWORKS_MAX, UNVERIFIED_PAUSE,
    UNVERIFIED_RENEW_AFTER, UNVERIFIED_TRIES_MAX,
};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Instant;
use wire::address::BlockSize;

/// Datagrams sent to the networks that a peer has announced.
#[derive(Debug, Default)]
pub(crate) struct UnverifiedAddressBudget {
    asked: VecDeque<ProbedNetwork>,
    renewed: Option<Instant>,
}

#[derive(Debug)]
struct ProbedNetwork {
    /// Limits apply to a whole [`BlockSize::SITE`], because a victim may have several addresses.
    network: IpAddr,
    datagrams: u32,
    last: Instant,
}

impl UnverifiedAddressBudget {
    /// Returns whether this number of datagrams may be sent to an address now, and counts them. A
    /// node without other peers has a higher limit, because no other node can help it find the
    /// peer.
    pub(crate) fn take(
        &mut self,
        ip: IpAddr,
        datagrams: u32,
        is_alone: bool,
        now: Instant,
    ) -> bool {
        let network = BlockSize::SITE.block_of(ip);
        let at_once = if is_alone {
            UNVERIFIED_BURST_ISOLATED
        } else {
            UNVERIFIED_BURST
        };

        let Some(asked) = self.asked.iter_mut().find(|asked| asked.network == network) else {
            self.asked.truncate(UNVERIFIED_NETWORKS_MAX - 1);
            self.asked.push_front(ProbedNetwork {
                network,
                datagrams,
                last: now,
            });
            return true;
        };

        // After the burst, the pause doubles with each datagram.
        if asked.datagrams >= at_once {
            let tries = asked.datagrams - at_once;
            if tries >= UNVERIFIED_TRIES_MAX || now < asked.last + UNVERIFIED_PAUSE * (1 << tries) {
                return false;
            }
        }

        asked.datagrams += datagrams;
        asked.last = now;
        true
    }

    /// The peer has just published a new address record. This resets the counters, at most once per
    /// [`UNVERIFIED_RENEW_AFTER`].
    pub(crate) fn renew(&mut self, now: Instant) {
        if self
            .renewed
            .is_none_or(|renewed| now >= renewed + UNVERIFIED_RENEW_AFTER)
        {
            self.renewed = Some(now);
            self.asked.clear();
        }
    }

    /// We have moved to another network, where addresses may answer that did not answer before.
    pub(crate) fn forget(&mut self) {
        self.asked.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Number of datagrams permitted to one network in each minute, with two requests a second.
    fn minutes(budget: &mut UnverifiedAddressBudget, is_alone: bool, count: u64) -> Vec<usize> {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let start = Instant::now();
        let mut minute = |minute: u64| {
            let at = |half: u64| {
                start + Duration::from_secs(minute * 60) + Duration::from_millis(half * 500)
            };
            let ip = |half: u64| IpAddr::from([192, 0, 2, half as u8]);
            (0..120)
                .filter(|half| budget.take(ip(*half), 1, is_alone, at(*half)))
                .count()
        };
        (0..count).map(&mut minute).collect()
    }

    #[test]
    fn a_silent_network_is_probed_five_times_a_minute_and_finally_abandoned() {
        let all = minutes(&mut UnverifiedAddressBudget::default(), false, 24 * 60);
        assert_eq!(all[0], 5);
        assert!(all[1..].iter().all(|count| *count <= 1));
        assert_eq!(
            all.iter().sum::<usize>() as u32,
            UNVERIFIED_BURST + UNVERIFIED_TRIES_MAX
        );
        assert_eq!(all[12 * 60..].iter().sum::<usize>(), 0);
        assert!(minutes(&mut UnverifiedAddressBudget::default(), true, 1)[0] <= 40);
    }

    #[test]
    fn a_peers_own_announcement_counts_once_a_minute() {
        let mut budget = UnverifiedAddressBudget::default();
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let start = Instant::now();
        let ip = IpAddr::from([192, 0, 2, 1]);
        let mut sent = 0;
        for second in 0..60 {
            let now = start + Duration::from_secs(second);
            budget.renew(now);
            sent += (0..10).filter(|_| budget.take(ip, 1, false, now)).count();
        }
        assert_eq!(sent, 5);
    }
}
