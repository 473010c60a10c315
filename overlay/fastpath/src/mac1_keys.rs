//! The keys with which workers verify that a handshake message comes from a member, under the
//! current and previous network secrets.
//!
//! An unauthenticated message costs one HMAC, however many secrets there are: its header identifies
//! the epoch, which selects the key. A revoked node still has previous secrets, so its messages
//! pass this check. Their number is limited, so that a flood of them leaves room for handshakes
//! under the latest secret.

use crate::drops::DropReason;
use crate::limits::EARLIER_HANDED_OVER_MAX;
use keys::Secrets;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use wire::NoisePublicKey;
use wire::mac::MacKeys;

/// The current keys, and a counter for messages under previous secrets.
#[derive(Clone)]
pub struct Mac1Keys {
    /// In the order of [`Secrets::all`].
    keys: Vec<MacKeys>,
    handed_over: Arc<AtomicU32>,
}

impl Mac1Keys {
    /// Derives the keys of the node with this public key from the network's secrets.
    pub fn new(secrets: &Secrets, own: &NoisePublicKey) -> Self {
        let keys = secrets
            .all()
            .map(|secret| MacKeys::of_receiver(secret, own))
            .collect();
        Self {
            keys,
            handed_over: Arc::default(),
        }
    }

    /// Verifies that a message with this epoch mark comes from a member, and that the limit allows
    /// it.
    pub fn admit(&self, mark: u8, passes: impl Fn(&MacKeys) -> bool) -> Result<(), DropReason> {
        let place = self
            .keys
            .iter()
            .position(|keys| keys.mark() == mark && passes(keys));
        match place {
            None => Err(DropReason::BadMac1),
            Some(0) => Ok(()),
            Some(_) if self.handed_over.fetch_add(1, Relaxed) < EARLIER_HANDED_OVER_MAX => Ok(()),
            Some(_) => Err(DropReason::HandshakeFlood),
        }
    }

    /// Index in [`Secrets::all`] of the secret that authenticates a message. Marks repeat every 256
    /// epochs, and when two disconnected admins create the same epoch. Only then is the MAC
    /// verified again.
    pub fn place(&self, mark: u8, passes: impl Fn(&MacKeys) -> bool) -> Option<usize> {
        let mut bearing = self
            .keys
            .iter()
            .enumerate()
            .filter(|(_, keys)| keys.mark() == mark);
        let (first, keys) = bearing.next()?;
        let mut others = bearing.peekable();
        if others.peek().is_none() || passes(keys) {
            return Some(first);
        }
        others
            .find(|(_, keys)| passes(keys))
            .map(|(place, _)| place)
    }

    /// The keys at an index.
    pub(crate) fn keys(&self, place: usize) -> Option<&MacKeys> {
        self.keys.get(place)
    }

    /// Resets the counter, each time the Node runs.
    pub fn make_room(&self) {
        self.handed_over.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::NetworkSecret;
    use wire::datagram::{Datagram, write_initiation};

    const OWN: NoisePublicKey = NoisePublicKey([1; 32]);

    fn secret(epoch: u32, byte: u8) -> NetworkSecret {
        NetworkSecret::new(epoch, [byte; 32])
    }

    /// Contains the latest secret, another admin's secret of the same epoch, and the first secret.
    fn mac1_keys() -> Mac1Keys {
        let mut secrets = Secrets::new(secret(1, 1));
        secrets.replace(secret(2, 2), 0);
        secrets.replace(secret(2, 3), 0);
        Mac1Keys::new(&secrets, &OWN)
    }

    fn judge(
        mac1_keys: &Mac1Keys,
        secret: &NetworkSecret,
    ) -> (Result<(), DropReason>, Option<usize>) {
        let bytes = write_initiation(1, b"", &MacKeys::of_receiver(secret, &OWN), None);
        let Some(Datagram::Initiation(initiation)) = Datagram::parse(&bytes) else {
            panic!()
        };
        let macs = initiation.macs;
        let passes = |keys: &MacKeys| macs.passes(keys);
        (
            mac1_keys.admit(macs.mark, passes),
            mac1_keys.place(macs.mark, passes),
        )
    }

    #[test]
    fn mac1_identifies_known_secrets_and_rejects_others() {
        let mac1_keys = mac1_keys();
        assert_eq!(judge(&mac1_keys, &secret(2, 3)), (Ok(()), Some(0)));
        assert_eq!(judge(&mac1_keys, &secret(2, 2)), (Ok(()), Some(1)));
        assert_eq!(judge(&mac1_keys, &secret(1, 1)), (Ok(()), Some(2)));
        assert_eq!(
            judge(&mac1_keys, &secret(2, 9)),
            (Err(DropReason::BadMac1), None)
        );
        assert_eq!(
            judge(&mac1_keys, &secret(3, 3)),
            (Err(DropReason::BadMac1), None)
        );
    }

    #[test]
    fn at_most_one_key_is_tried_for_a_non_member() {
        let mut secrets = Secrets::new(secret(1, 1));
        (2..=17).for_each(|epoch| secrets.replace(secret(epoch, epoch as u8), 0));
        let mac1_keys = Mac1Keys::new(&secrets, &OWN);
        for mark in 0..=255 {
            let tried = std::cell::Cell::new(0);
            let refuse = |_: &MacKeys| {
                tried.set(tried.get() + 1);
                false
            };
            assert_eq!(mac1_keys.admit(mark, refuse), Err(DropReason::BadMac1));
            assert_eq!(tried.get(), usize::from((1..=17).contains(&mark)), "{mark}");
        }
    }

    #[test]
    fn a_flood_under_an_earlier_secret_does_not_block_the_latest() {
        let mac1_keys = mac1_keys();
        for _ in 0..EARLIER_HANDED_OVER_MAX {
            assert_eq!(judge(&mac1_keys, &secret(1, 1)).0, Ok(()));
        }
        assert_eq!(
            judge(&mac1_keys, &secret(1, 1)).0,
            Err(DropReason::HandshakeFlood)
        );
        assert_eq!(judge(&mac1_keys, &secret(2, 3)).0, Ok(()));
        mac1_keys.make_room();
        assert_eq!(judge(&mac1_keys, &secret(1, 1)).0, Ok(()));
    }
}
