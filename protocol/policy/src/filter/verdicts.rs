//! A cache of flows that have passed the rules, so that further packets cost one hash, however many
//! rules there are.

use crate::limits::VERDICTS_MAX;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use wire::packet::Packet;
use wire::packet::protocol::{TCP, UDP};
use wire::transport::tcp_flag::ACK;

/// A direct-mapped set of 64-bit hashes. They are keyed, so a sender cannot aim at the hash of an
/// accepted flow.
pub(super) struct Verdicts {
    keys: [u64; 6],
    hashes: Box<[AtomicU64; VERDICTS_MAX]>,
}

impl Verdicts {
    pub(super) fn new(keys: [u64; 6]) -> Self {
        let slots = (0..VERDICTS_MAX).map(|slot| AtomicU64::new(empty(slot)));
        let hashes = Box::<[AtomicU64]>::from_iter(slots).try_into();
        Self {
            keys,
            hashes: hashes.expect("there is one hash for each slot"),
        }
    }

    #[inline]
    pub(super) fn contains(&self, packet: &Packet, bytes: &[u8]) -> bool {
        self.hash(packet, bytes)
            .is_some_and(|hash| self.slot(hash).load(Relaxed) == hash)
    }

    pub(super) fn insert(&self, packet: &Packet, bytes: &[u8]) {
        if let Some(hash) = self.hash(packet, bytes) {
            self.slot(hash).store(hash, Relaxed);
        }
    }

    pub(super) fn clear(&self) {
        self.hashes
            .iter()
            .enumerate()
            .for_each(|(slot, hash)| hash.store(empty(slot), Relaxed));
    }

    #[inline]
    fn slot(&self, hash: u64) -> &AtomicU64 {
        &self.hashes[hash as usize % VERDICTS_MAX]
    }

    /// Hashes addresses, protocol and ports. `None` if the verdict depends on more: only UDP and
    /// TCP segments with an acknowledgement are cached.
    #[inline]
    fn hash(&self, packet: &Packet, bytes: &[u8]) -> Option<u64> {
        if packet.is_fragment {
            return None;
        }

        let header = bytes.get(packet.payload_offset..)?;
        let ports = match packet.protocol {
            TCP if header.get(13)? & ACK != 0 => {
                u64::from(u32::from_ne_bytes(*header.first_chunk()?))
            }
            UDP => !u64::from(u32::from_ne_bytes(*header.first_chunk()?)),
            _ => return None,
        };

        let keys = &self.keys;
        let addresses = if packet.source.is_ipv4() {
            u64::from_ne_bytes(*bytes.first_chunk::<20>()?.last_chunk()?)
        } else {
            let (words, _) = bytes.first_chunk::<40>()?.as_chunks();
            let word = |at: usize| u64::from_ne_bytes(words[at]) ^ keys[at];
            mix(word(1), word(2)) ^ mix(word(3), word(4))
        };
        Some(mix(addresses ^ keys[0], ports ^ keys[5]))
    }
}

/// A value that no hash in this slot has.
fn empty(slot: usize) -> u64 {
    !(slot as u64)
}

/// The folded multiplication of wyhash.
#[inline]
fn mix(one: u64, other: u64) -> u64 {
    let product = u128::from(one) * u128::from(other);
    product as u64 ^ (product >> 64) as u64
}
