//! Rendezvous points: slots in a public store through which two parties with a shared secret
//! exchange a few bytes.
//!
//! The store is a DHT. BEP 44 stores a value under an Ed25519 key, and BEP 5 stores addresses under
//! a 20-byte hash. These keys are derived from a secret and the day. An observer therefore
//! sees new, random keys every day and cannot link them to a network or node.
//!
//! This module only derives keys. Every holder of the secret can write to a slot, so values must be
//! signed by their sender.

use crate::address_record::SealKey;
use crate::secret::derive;
use crate::{NetworkSecret, NodeId};
use ed25519_dalek::SigningKey;
use zeroize::{Zeroize, ZeroizeOnDrop};

/// Period in seconds after which a network uses new slots.
pub const DAY_S: u64 = 86_400;
/// For how many seconds after midnight yesterday's keys are still looked up. Publishers change to
/// the new keys at midnight. One that was asleep, or whose clock is slow within the tolerance of
/// credentials, changes later.
pub const YESTERDAY_S: u64 = 2 * 3600;
/// For how many seconds before midnight tomorrow's keys are already looked up. A publisher's clock
/// may be fast within the tolerance of credentials.
pub const TOMORROW_S: u64 = 3600;
/// The fixed day number whose keys nodes use if their clocks may disagree on the date.
pub const UNDATED: u64 = u64::MAX;
/// Maximum length of a value in the DHT in bytes, before BEP 44 encodes it.
pub const VALUE_LENGTH_MAX: usize = 990;

/// The day number of a time in seconds since 1970.
#[must_use]
pub fn day(unix_s: u64) -> u64 {
    unix_s / DAY_S
}

/// The days whose keys to look up at a given time, today first: one day, or two around midnight.
#[must_use]
pub fn days(unix_s: u64) -> Vec<u64> {
    let today = day(unix_s);
    let mut days = vec![today];
    for other in [
        day(unix_s.saturating_sub(YESTERDAY_S)),
        day(unix_s.saturating_add(TOMORROW_S)),
    ] {
        if other != today {
            days.push(other);
        }
    }
    days
}

/// A slot for one value: the key under which it is stored, and the key with which it is sealed.
#[derive(Clone, Zeroize, ZeroizeOnDrop, derive_more::Debug)]
#[debug("Slot")]
pub struct Slot {
    seed: [u8; 32],
    seal: SealKey,
}

impl Slot {
    /// The slot for a member's address record on a given day.
    #[must_use]
    pub fn of_address_record(secret: &NetworkSecret, day: u64, node: &NodeId) -> Self {
        let label: [&[u8]; 3] = [b"hopmesh slot of hint ", &day.to_le_bytes(), &node.0];
        let mut slot = derive(secret.bytes(), &label.concat());
        let derived = Self {
            seed: derive(&slot, b"hopmesh slot seed"),
            seal: SealKey::derived(&slot, b"hopmesh slot seal"),
        };
        slot.zeroize();
        derived
    }

    /// The seed of the Ed25519 key under which BEP 44 stores the value. Every holder can write to
    /// the slot.
    #[must_use]
    pub fn seed(&self) -> &[u8; 32] {
        &self.seed
    }

    /// The Ed25519 public key, which is visible in the DHT.
    #[must_use]
    pub fn public_key(&self) -> [u8; 32] {
        SigningKey::from_bytes(&self.seed)
            .verifying_key()
            .to_bytes()
    }

    /// The key with which the value is sealed.
    #[must_use]
    pub fn seal_key(&self) -> &SealKey {
        &self.seal
    }
}

/// The BEP 5 info hash under which members announce their addresses on a given day.
#[must_use]
pub fn rendezvous(secret: &NetworkSecret, day: u64) -> [u8; 20] {
    let derived = derive(
        secret.bytes(),
        &[b"hopmesh rendezvous ", &day.to_le_bytes()[..]].concat(),
    );
    *derived
        .first_chunk()
        .expect("32 bytes contain the first 20")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn secret(byte: u8) -> NetworkSecret {
        NetworkSecret::new(1, [byte; 32])
    }

    #[test]
    fn every_slot_has_keys_of_its_own() {
        let a = NodeId([1; 32]);
        let b = NodeId([2; 32]);
        let slots = [
            Slot::of_address_record(&secret(3), 5, &a),
            Slot::of_address_record(&secret(3), 5, &b),
            Slot::of_address_record(&secret(3), 6, &a),
            Slot::of_address_record(&secret(4), 5, &a),
        ];
        let keys: BTreeSet<_> = slots
            .iter()
            .flat_map(|slot| [*slot.seed(), slot.public_key()])
            .collect();
        assert_eq!(keys.len(), 2 * slots.len());
        for (i, sealer) in slots.iter().enumerate() {
            let sealed = sealer.seal_key().seal([5; 12], b"text");
            for (j, opener) in slots.iter().enumerate() {
                let opened = opener.seal_key().open(&sealed);
                assert_eq!(opened, (i == j).then(|| b"text".to_vec()), "{i} {j}");
            }
        }
        assert_eq!(
            Slot::of_address_record(&secret(3), 5, &a).seed(),
            slots[0].seed(),
            "both sides must derive the same slot"
        );
        assert_eq!(format!("{:?}", slots[0]), "Slot");
    }

    #[test]
    fn the_rendezvous_depends_on_the_day_and_the_secret() {
        let all = [
            rendezvous(&secret(3), 5),
            rendezvous(&secret(3), 6),
            rendezvous(&secret(4), 5),
        ];
        assert_eq!(BTreeSet::from(all).len(), 3);
        assert_eq!(rendezvous(&secret(3), 5), all[0]);
    }

    #[test]
    fn both_days_are_looked_up_around_midnight() {
        let turn = 20_000 * DAY_S;
        assert_eq!(days(turn), [20_000, 19_999]);
        assert_eq!(days(turn + YESTERDAY_S - 1), [20_000, 19_999]);
        assert_eq!(days(turn + YESTERDAY_S), [20_000]);
        assert_eq!(days(turn + DAY_S / 2), [20_000]);
        assert_eq!(days(turn - TOMORROW_S - 1), [19_999]);
        assert_eq!(days(turn - TOMORROW_S), [19_999, 20_000]);
        assert_eq!(days(turn - 1), [19_999, 20_000]);
        assert_eq!((days(0), days(u64::MAX)), (vec![0], vec![u64::MAX / DAY_S]));
    }

    #[test]
    fn sealed_address_records_fit_into_a_slot() {
        const { assert!(crate::address_record::SEALED_ADDRESS_RECORD_LENGTH < VALUE_LENGTH_MAX) };
    }
}
