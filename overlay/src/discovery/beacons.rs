//! Beacons: our address record, sent to the multicast group of the local networks.

use super::own_address_record;
use crate::io::Io;
use crate::limits::{BEACON_INTERVAL, BEACON_INTERVAL_IDLE};
use crate::peers::Peers;
use crate::{Context, Reachability};
use std::time::{Duration, Instant};
use wire::address_record::SealKey;
use wire::datagram::{AddressRecordStage, write_address_record};

/// Delays between the first beacons after a start or a change of addresses: interfaces are not
/// ready at once.
const BEACON_BURST: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(6)];

/// The schedule of beacons.
#[derive(Default)]
pub(super) struct Beacons {
    /// Beacons since the start or the last change of addresses.
    count: usize,
    /// When to send the next beacon: the first time applies while a peer is missing and not yet
    /// absent, the second otherwise.
    next: Option<(Instant, Instant)>,
}

impl Beacons {
    pub(super) fn restart(&mut self, is_enabled: bool, now: Instant) {
        self.count = 0;
        self.next = is_enabled.then_some((now, now));
    }

    pub(super) fn handle_timeout(
        &mut self,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if self
            .deadline(&context.transport.peers, now)
            .is_none_or(|at| now < at)
        {
            return;
        }
        let address_record = own_address_record(true, reachability, context, now);
        // Without an address we cannot be dialled. When we get one, beacons start again.
        if !address_record.body().candidates.is_empty() {
            let key = SealKey::lan(context.secret_for_search(self.count));
            let sealed = address_record.seal(&key, context.random.bytes());
            let beacon = write_address_record(AddressRecordStage::Beacon, key.mark(), &sealed);
            context.transport.emit(Io::Beacon(beacon));
        }

        let burst = BEACON_BURST.get(self.count).copied();
        self.count += 1;
        let [soon, late] =
            [BEACON_INTERVAL, BEACON_INTERVAL_IDLE].map(|interval| burst.unwrap_or(interval));
        self.next = Some((
            now + context.random.jitter(soon),
            now + context.random.jitter(late),
        ));
    }

    pub(super) fn deadline(&self, peers: &Peers, now: Instant) -> Option<Instant> {
        self.next.map(|(soon, late)| {
            // A peer that returns sends beacons itself.
            if peers.missing().any(|peer| !peer.is_absent(now)) {
                soon
            } else {
                late
            }
        })
    }
}
