//! Counters of proxied services.

use std::sync::atomic::{AtomicU64, Ordering};

/// The counters of one proxied service since it was created, or of all since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counted {
    /// Connections and UDP clients that reached their target.
    pub passed: u64,
    /// Connections and UDP clients that were rejected, or dropped to make room for another.
    pub refused: u64,
    /// Connections and UDP clients whose target could not be reached.
    pub unreached: u64,
}

/// The counters. One thread writes them, any thread may read them.
#[derive(Debug, Default)]
pub(super) struct Counters {
    passed: AtomicU64,
    refused: AtomicU64,
    unreached: AtomicU64,
}

impl Counters {
    pub(super) fn passed(&self) {
        self.passed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn unreached(&self) {
        self.unreached.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn counted(&self) -> Counted {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counted { passed: of(&self.passed), refused: of(&self.refused), unreached: of(&self.unreached) }
    }
}
