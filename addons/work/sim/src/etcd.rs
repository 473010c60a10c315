//! Locks with leases, and the requests in flight.

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;
use work_placement::limits::{LOCK_INTERVAL_MS, LOCK_TTL_MS};
use work_placement::{Lock, Slot};

/// The owner and the expiry of each lock, by `uid` and ordinal.
#[derive(Default)]
pub(crate) struct Etcd(BTreeMap<(u64, u32), (usize, u64)>);

/// The agent's side of one lock.
#[derive(Default)]
pub(crate) struct Session {
    pub(crate) lock: Lock,
    /// The start of an attempt that etcd has granted, and whose reply is on its way.
    granted: Option<u64>,
    due_ms: u64,
}

impl Etcd {
    pub(crate) fn acquire(&mut self, machine: usize, slot: &Slot, now_ms: u64) -> bool {
        let lock = self.0.entry((slot.uid, slot.ordinal)).or_default();
        if lock.0 == machine || lock.1 <= now_ms {
            *lock = (machine, now_ms + LOCK_TTL_MS);
        }
        lock.0 == machine
    }
}

impl Session {
    /// Requests arrive at once and replies late, which is the worst case for a fence.
    pub(crate) fn step(
        &mut self,
        acquire: impl FnOnce() -> bool,
        random: &mut ChaCha8Rng,
        now_ms: u64,
    ) {
        if now_ms < self.due_ms {
            return;
        }
        if let Some(sent_ms) = self.granted.take() {
            self.lock.confirm(sent_ms, LOCK_TTL_MS);
            self.due_ms = now_ms + LOCK_INTERVAL_MS;
        } else {
            self.granted = acquire().then_some(now_ms);
            self.due_ms = now_ms + random.next_u64() % 2000;
        }
    }
}
