//! Secrets that two nodes exchange with ML-KEM-768 (FIPS 203), in addition to the X25519 of every
//! handshake.
//!
//! They are part of the pre-shared key of later handshakes. An attacker who records all traffic now
//! and can break X25519 in the future still lacks them. They are never written to disk: after a
//! restart, the first session does without one, and another exchange follows.
//! `crate::secrecy` decides when they are exchanged and used.
//!
//! An attacker on the path can drop the exchange. It must gain nothing by that, so no packet is
//! sent in a session without a secret.

use crate::limits::{KEM_ANSWERS_MAX, KEM_ATTEMPTS_MAX, KEM_OVERDUE, KEM_RETRY};
use keys::Random;
use ml_kem::{
    Decapsulate, DecapsulationKey768, Encapsulate, EncapsulationKey768, KeyExport, TryKeyInit,
};
use std::time::Instant;
use wire::secret::shared_secret_id;
use zeroize::Zeroizing;

/// A secret shared with one peer.
struct SharedSecret {
    id: u32,
    key: Zeroizing<[u8; 32]>,
    /// Whether the peer has proved that it has the secret.
    is_shared: bool,
}

/// Our reply to an encapsulation key, stored in case it must be sent again.
struct Encapsulation {
    to: Vec<u8>,
    id: u32,
    ciphertext: Vec<u8>,
}

/// The secrets shared with one peer, and the current exchange.
#[derive(Default)]
pub(crate) struct Secrecy {
    /// At most two, the latest last: the one in use and its successor.
    agreed: Vec<SharedSecret>,
    /// Seed of our key pair, until the peer replies to its public key.
    seed: Option<Zeroizing<[u8; 64]>>,
    answer: Option<Encapsulation>,
    /// Counters of the current session: how often we sent our key, when we last did, and the number
    /// of keys to which we replied.
    asks: u32,
    asked: Option<Instant>,
    answers: u32,
    /// Since when all sessions have lacked a secret.
    missing_since: Option<Instant>,
}

impl Secrecy {
    /// Resets the counters for a new session.
    pub(crate) fn renew(&mut self) {
        (self.asks, self.asked, self.answers) = (0, None, 0);
    }

    /// Drops the messages of an unfinished exchange. The secrets remain.
    pub(crate) fn without_exchange(self) -> Self {
        Self {
            agreed: self.agreed,
            ..Self::default()
        }
    }

    /// Notes the session that encrypts from now on.
    pub(crate) fn note_session(&mut self, is_post_quantum: bool, now: Instant) {
        if is_post_quantum {
            self.missing_since = None;
        } else {
            self.missing_since.get_or_insert(now);
        }
    }

    /// Whether the exchange has failed for longer than ordinary loss explains.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.missing_since
            .is_some_and(|since| now >= since + KEM_OVERDUE)
    }

    /// When to send our key next, if an exchange may start at `begin`. `None` after the last
    /// attempt.
    pub(crate) fn next_ask(&self, begin: Instant) -> Option<Instant> {
        let again =
            |asked: Instant| begin.max(asked + KEM_RETRY * (1 << self.asks.saturating_sub(1)));
        (self.asks < KEM_ATTEMPTS_MAX).then(|| self.asked.map_or(begin, again))
    }

    /// Returns our encapsulation key and counts it as sent. The key stays the same until the peer
    /// replies.
    pub(crate) fn ask(&mut self, random: &mut Random, now: Instant) -> Vec<u8> {
        (self.asks, self.asked) = (self.asks + 1, Some(now));
        let seed = self
            .seed
            .get_or_insert_with(|| Zeroizing::new(random.bytes()));
        key_pair(seed).encapsulation_key().to_bytes().to_vec()
    }

    /// Creates a secret for a peer's encapsulation key. Returns its id, and the ciphertext from
    /// which the peer derives it. `None` if the key is invalid or exceeds the limit.
    pub(crate) fn answer(&mut self, key: &[u8], random: &mut Random) -> Option<(u32, Vec<u8>)> {
        if self.answer.as_ref().is_none_or(|answer| answer.to != key) {
            let encapsulation_key = EncapsulationKey768::new_from_slice(key).ok()?;
            if self.answers == KEM_ANSWERS_MAX {
                return None;
            }
            self.answers += 1;
            let (ciphertext, secret) =
                encapsulation_key.encapsulate_with_rng(&mut random.generator());
            let id = self.learn(Zeroizing::new(secret.into()), false);
            self.answer = Some(Encapsulation {
                to: key.to_vec(),
                id,
                ciphertext: ciphertext.to_vec(),
            });
        }
        self.answer
            .as_ref()
            .map(|answer| (answer.id, answer.ciphertext.clone()))
    }

    /// Processes the reply to our key. Returns whether there is a new secret. Only one ciphertext
    /// is accepted for each key.
    pub(crate) fn take_answer(&mut self, id: u32, ciphertext: &[u8]) -> bool {
        let Some(seed) = self.seed.take() else {
            return false;
        };
        let Ok(secret) = key_pair(&seed).decapsulate_slice(ciphertext) else {
            return false;
        };
        let key: Zeroizing<[u8; 32]> = Zeroizing::new(secret.into());
        // Decapsulating a ciphertext for another key also yields a secret, but one that the peer
        // does not have.
        shared_secret_id(&key) == id && self.learn(key, true) == id
    }

    fn learn(&mut self, key: Zeroizing<[u8; 32]>, is_shared: bool) -> u32 {
        let id = shared_secret_id(&key);
        // The new secret replaces any that the peer has not proved to have.
        self.agreed.retain(|agreed| agreed.is_shared);
        self.agreed.push(SharedSecret { id, key, is_shared });
        if self.agreed.len() > 2 {
            self.agreed.remove(0);
        }
        id
    }

    /// The secret that our next handshake names: the latest that the peer is known to have.
    pub(crate) fn latest(&self) -> Option<(u32, &[u8; 32])> {
        let agreed = self.agreed.iter().rfind(|agreed| agreed.is_shared)?;
        Some((agreed.id, &agreed.key))
    }

    /// Whether we have the secret with this id.
    pub(crate) fn has(&self, id: u32) -> bool {
        self.agreed.iter().any(|agreed| agreed.id == id)
    }

    /// The secret that a peer's handshake names, if we still have it.
    pub(crate) fn named(&mut self, id: u32) -> Option<&[u8; 32]> {
        let agreed = self.agreed.iter_mut().find(|agreed| agreed.id == id)?;
        if !std::mem::replace(&mut agreed.is_shared, true) {
            self.answer = None;
        }
        Some(&agreed.key)
    }

    /// Deletes a secret and the earlier ones. The peer has accepted a handshake without using it, so
    /// it has restarted, and only a clone could still have any of them.
    pub(crate) fn forget(&mut self, id: u32) {
        if let Some(position) = self.agreed.iter().position(|agreed| agreed.id == id) {
            self.agreed.drain(..=position);
        }
    }
}

fn key_pair(seed: &[u8; 64]) -> DecapsulationKey768 {
    DecapsulationKey768::from_seed((*seed).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keys::{Noise, NoiseError};
    use wire::{NetworkId, NetworkSecret, NoisePublicKey};
    use x25519_dalek::{PublicKey, StaticSecret};

    fn now() -> Instant {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        Instant::now()
    }

    #[test]
    fn both_have_the_secret_and_a_lost_answer_is_sent_again() {
        let mut a = Secrecy::default();
        let mut b = Secrecy::default();
        let mut random = Random::new([1; 32]);
        let key = a.ask(&mut random, now());
        let lost = b.answer(&key, &mut random).unwrap();
        assert!(b.latest().is_none(), "b cannot know yet that a has it");
        assert_eq!(a.ask(&mut random, now()), key);
        let (id, ciphertext) = b.answer(&key, &mut random).unwrap();
        assert_eq!((id, &ciphertext), (lost.0, &lost.1));
        assert!(a.take_answer(id, &ciphertext));
        assert!(
            !a.take_answer(id, &ciphertext),
            "a duplicate answer must be ignored"
        );
        let (named, secret) = a.latest().unwrap();
        assert_eq!((named, Some(secret)), (id, b.named(id)));
        assert_eq!(
            b.latest().unwrap().0,
            id,
            "b must use the secret once a has named it"
        );
    }

    #[test]
    fn the_secret_in_use_survives_unfinished_exchanges() {
        let mut a = Secrecy::default();
        let mut b = Secrecy::default();
        let mut random = Random::new([1; 32]);
        let (id, ciphertext) = b.answer(&a.ask(&mut random, now()), &mut random).unwrap();
        assert!(a.take_answer(id, &ciphertext) && b.named(id).is_some());
        for _ in 0..KEM_ANSWERS_MAX - 1 {
            assert!(
                b.answer(&Secrecy::default().ask(&mut random, now()), &mut random)
                    .is_some()
            );
        }
        assert!(b.named(id).is_some());
        let further = Secrecy::default().ask(&mut random, now());
        assert!(
            b.answer(&further, &mut random).is_none(),
            "key exchanges per session must be limited"
        );
        b.renew();
        assert!(b.answer(&further, &mut random).is_some());
    }

    #[test]
    fn an_invalid_key_or_a_mismatched_answer_yields_no_secret() {
        let mut a = Secrecy::default();
        let mut b = Secrecy::default();
        let mut random = Random::new([1; 32]);
        for key in [vec![], vec![0; 1183], vec![0xff; 1184], vec![0; 1185]] {
            assert!(b.answer(&key, &mut random).is_none(), "{} bytes", key.len());
        }
        let (id, ciphertext) = b
            .answer(&Secrecy::default().ask(&mut random, now()), &mut random)
            .unwrap();
        for ciphertext in [&ciphertext[..], &[], &ciphertext[1..]] {
            a.ask(&mut random, now());
            assert!(!a.take_answer(id, ciphertext));
        }
        assert!(a.latest().is_none());
    }

    /// The seed stands for the attacker's quantum computer: all secret X25519 keys of the handshake
    /// follow from it, including the ephemeral ones.
    #[test]
    fn all_x25519_keys_and_the_network_secret_do_not_reveal_the_session_keys() {
        let a = StaticSecret::from([1; 32]);
        let b = StaticSecret::from([2; 32]);
        let to = NoisePublicKey(PublicKey::from(&b).to_bytes());
        let network = NetworkId([3; 16]);
        let secret = NetworkSecret::new(1, [4; 32]);
        let psk = secret.psk();
        let side = |secret| Noise::session(secret, &network, psk);
        let handshake = |of_initiator: &[u8; 32], of_responder: &[u8; 32]| {
            let mut random = Random::new([5; 32]);
            let mut initiator = side(&a).initiator(Some(&to), &mut random);
            let mut responder = side(&b).responder(&mut random);
            responder.read(&initiator.write(b"").unwrap()).unwrap();
            responder.set_psk(of_responder);
            let response = responder.write(b"").unwrap();
            initiator.read_under(of_initiator, &response).map(|_| {
                let keys = initiator.finish().unwrap();
                assert_eq!(
                    keys.outbound_of_initiator,
                    responder.finish().unwrap().outbound_of_initiator
                );
                (response, keys.outbound_of_initiator)
            })
        };
        let hybrid = secret.hybrid_psk(&[6; 32]);
        let (recorded, keys) = handshake(&hybrid, &hybrid).unwrap();
        // Without the exchanged secret, the recorded response cannot be decrypted, and the derived
        // keys differ.
        for guess in [psk, *secret.hybrid_psk(&[7; 32])] {
            assert_eq!(handshake(&guess, &hybrid).unwrap_err(), NoiseError);
            let (response, derived) = handshake(&guess, &guess).unwrap();
            assert_eq!(
                response[..32],
                recorded[..32],
                "the handshakes must differ only in the secret"
            );
            assert_ne!(derived, keys);
        }
    }
}
