//! The lock of an exclusive slot: a key in etcd that expires with a lease.
//!
//! etcd starts a lease when it receives the request. The holder counts from the time it sent the
//! request, and subtracts a margin. So the holder's fence, the time at which its processes are
//! killed, comes before etcd frees the key.

use crate::limits::{FENCE_MARGIN_MS, LOCK_TTL_MS};

/// One machine's knowledge of a lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lock {
    fence_ms: u64,
}

impl Lock {
    /// Records that etcd has renewed the lease for `ttl_ms`, and that the key belongs to that
    /// lease. `sent_ms` is a time before the first byte of that attempt was sent. Failed attempts
    /// change nothing.
    pub fn confirm(&mut self, sent_ms: u64, ttl_ms: u64) {
        self.fence_ms = self
            .fence_ms
            .max(sent_ms + ttl_ms.min(LOCK_TTL_MS).saturating_sub(FENCE_MARGIN_MS));
    }

    /// The time until which the replica may run, or `None` if it must not run now.
    pub fn fence_ms(&self, now_ms: u64) -> Option<u64> {
        (now_ms < self.fence_ms).then_some(self.fence_ms)
    }
}
