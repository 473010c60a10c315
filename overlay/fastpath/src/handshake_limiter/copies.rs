//! Counts the copies of each handshake message in the current second, by its MAC, and remembers
//! processed initiations.
//!
//! The table has a fixed size, and workers share it without a lock. Because of that, two workers
//! may each admit one copy too many. If a message is evicted from the table, its count starts
//! again, and the Node has to process one more copy.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use wire::mac::MAC_LENGTH;

use crate::limits::COPIES_REMEMBERED;

/// Slots in which one message may be stored.
const WAYS: usize = 8;
/// The lowest 8 bits of an entry are a count, the next 16 the number of its second, and the others
/// are from the MAC.
const COUNT: u64 = 0xff;
const SECOND_SHIFT: u32 = 8;
const TAG: u64 = !0 << 24;
/// The count of a processed message. It does not depend on the second.
const PROCESSED: u64 = COUNT;

pub(super) struct Copies(Box<[AtomicU64]>);

impl Default for Copies {
    fn default() -> Self {
        Self((0..COPIES_REMEMBERED).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Copies {
    /// Number of copies in this second.
    pub(super) fn of(&self, mac: &[u8; MAC_LENGTH], second: u32) -> u64 {
        self.find(mac)
            .map_or(0, |entry| count_of(entry.load(Relaxed), second))
    }

    pub(super) fn is_processed(&self, mac: &[u8; MAC_LENGTH]) -> bool {
        self.find(mac)
            .is_some_and(|entry| entry.load(Relaxed) & COUNT == PROCESSED)
    }

    /// Counts one more copy, and returns the new count.
    pub(super) fn note(&self, mac: &[u8; MAC_LENGTH], second: u32) -> u64 {
        let count = (self.of(mac, second) + 1).min(PROCESSED - 1);
        self.set(mac, second, count);
        count
    }

    pub(super) fn note_processed(&self, mac: &[u8; MAC_LENGTH], second: u32) {
        self.set(mac, second, PROCESSED);
    }

    fn set(&self, mac: &[u8; MAC_LENGTH], second: u32, count: u64) {
        let free = || {
            self.bucket(mac)
                .iter()
                .find(|entry| count_of(entry.load(Relaxed), second) == 0)
        };
        // If no slot is free, any other is overwritten. The MAC is as good as random.
        let any = || &self.bucket(mac)[usize::from(mac[MAC_LENGTH - 1]) % WAYS];
        let entry = tag(mac) | u64::from(second as u16) << SECOND_SHIFT | count;
        self.find(mac)
            .or_else(free)
            .unwrap_or_else(any)
            .store(entry, Relaxed);
    }

    fn find(&self, mac: &[u8; MAC_LENGTH]) -> Option<&AtomicU64> {
        self.bucket(mac)
            .iter()
            .find(|entry| entry.load(Relaxed) & TAG == tag(mac))
    }

    fn bucket(&self, mac: &[u8; MAC_LENGTH]) -> &[AtomicU64] {
        let group = usize::from(u16::from_le_bytes([mac[8], mac[9]])) % (self.0.len() / WAYS);
        &self.0[group * WAYS..][..WAYS]
    }
}

/// The count of an entry, or 0 if it is from another second.
fn count_of(entry: u64, second: u32) -> u64 {
    let is_current = (entry >> SECOND_SHIFT) as u16 == second as u16;
    let count = entry & COUNT;
    if is_current || count == PROCESSED {
        count
    } else {
        0
    }
}

fn tag(mac: &[u8; MAC_LENGTH]) -> u64 {
    u64::from_le_bytes(*mac.first_chunk().expect("a MAC has 16 bytes")) & TAG
}
