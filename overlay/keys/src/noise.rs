//! The two Noise handshakes, implemented with snow: IKpsk2 for sessions and XXpsk3 for enrolments.
//!
//! This module makes no decisions, and payloads are plain bytes. A message that does not verify
//! changes no state: snow restores its own, and callers keep theirs until they receive `Ok`.

use crate::random::Random;
use snow::{Builder, HandshakeState};
use wire::{InviteId, NetworkId, NoisePublicKey, enrolment, handshake};
use x25519_dalek::StaticSecret;
use zeroize::Zeroizing;

/// Maximum length of a Noise message, in bytes.
const MESSAGE_LENGTH_MAX: usize = wire::datagram::SLOW_LENGTH_MAX;

/// A Noise message did not verify, or arrived in the wrong order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a Noise message does not verify")]
pub struct NoiseError;

impl From<snow::Error> for NoiseError {
    fn from(_: snow::Error) -> Self {
        Self
    }
}

/// Raw keys of a finished handshake, one for each direction.
pub struct RawKeys {
    /// The key with which the initiator encrypts.
    pub outbound_of_initiator: Zeroizing<[u8; 32]>,
    /// The key with which the responder encrypts.
    pub outbound_of_responder: Zeroizing<[u8; 32]>,
}

/// A handshake in progress.
pub struct Handshake(Box<HandshakeState>);

/// The parameters of a handshake.
pub struct Noise<'a> {
    pattern: &'static str,
    prologue: Vec<u8>,
    secret: &'a StaticSecret,
    psk_location: u8,
    psk: Zeroizing<[u8; 32]>,
}

impl<'a> Noise<'a> {
    /// For a session.
    pub fn session(secret: &'a StaticSecret, network: &NetworkId, psk: [u8; 32]) -> Self {
        let prologue = handshake::prologue(network);
        Self {
            pattern: handshake::NOISE,
            prologue,
            secret,
            psk_location: 2,
            psk: psk.into(),
        }
    }

    /// For an enrolment. The pre-shared key is derived from the invite.
    pub fn enrolment(
        secret: &'a StaticSecret,
        network: &NetworkId,
        invite: &InviteId,
        psk: [u8; 32],
    ) -> Self {
        let prologue = enrolment::prologue(network, invite);
        Self {
            pattern: enrolment::NOISE,
            prologue,
            secret,
            psk_location: 3,
            psk: psk.into(),
        }
    }

    /// Only the initiator of a session knows the `responder` in advance.
    pub fn initiator(&self, responder: Option<&NoisePublicKey>, random: &mut Random) -> Handshake {
        self.build(random, |builder| match responder {
            Some(key) => builder.remote_public_key(&key.0)?.build_initiator(),
            None => builder.build_initiator(),
        })
    }

    /// Begins a handshake that another node has initiated.
    pub fn responder(&self, random: &mut Random) -> Handshake {
        self.build(random, |builder| builder.build_responder())
    }

    fn build(
        &self,
        random: &mut Random,
        finish: impl FnOnce(Builder<'_>) -> Result<HandshakeState, snow::Error>,
    ) -> Handshake {
        let params = self
            .pattern
            .parse()
            .expect("the patterns in wire are ones that snow knows");
        let secret = Zeroizing::new(self.secret.to_bytes());
        let state = Builder::with_resolver(params, random.resolver())
            .prologue(&self.prologue)
            .and_then(|b| b.local_private_key(&*secret))
            .and_then(|b| b.psk(self.psk_location, &self.psk))
            .and_then(finish)
            .expect("all keys have 32 bytes and none is given twice");
        Handshake(Box::new(state))
    }
}

impl Handshake {
    /// Encrypts the next message of the handshake.
    pub fn write(&mut self, payload: &[u8]) -> Result<Vec<u8>, NoiseError> {
        let mut message = vec![0; MESSAGE_LENGTH_MAX];
        let length = self.0.write_message(payload, &mut message)?;
        message.truncate(length);
        Ok(message)
    }

    /// Replaces the pre-shared key of a session handshake, which is used only for the second
    /// message.
    pub fn set_psk(&mut self, psk: &[u8; 32]) {
        self.0
            .set_psk(2, psk)
            .expect("a key has 32 bytes, and 2 is a place for one");
    }

    /// Replaces the pre-shared key of an enrolment, which is used only for the third message.
    pub fn set_enrolment_psk(&mut self, psk: &[u8; 32]) {
        self.0
            .set_psk(3, psk)
            .expect("a key has 32 bytes, and 3 is a place for one");
    }

    /// Decrypts the second message with this pre-shared key. If that fails, another key may be
    /// tried.
    pub fn read_under(&mut self, psk: &[u8; 32], message: &[u8]) -> Result<Vec<u8>, NoiseError> {
        self.set_psk(psk);
        self.read(message)
    }

    /// Decrypts the next message of the handshake, and returns its payload.
    pub fn read(&mut self, message: &[u8]) -> Result<Vec<u8>, NoiseError> {
        let mut payload = vec![0; MESSAGE_LENGTH_MAX];
        let length = self.0.read_message(message, &mut payload)?;
        payload.truncate(length);
        Ok(payload)
    }

    /// The other side's Noise key, after the message that contains it.
    pub fn remote(&self) -> Option<NoisePublicKey> {
        NoisePublicKey::try_from(self.0.get_remote_static()?).ok()
    }

    /// The transport keys, after the last message.
    pub fn finish(mut self) -> Result<RawKeys, NoiseError> {
        if !self.0.is_handshake_finished() {
            return Err(NoiseError);
        }
        let (first, second) = self.0.dangerously_get_raw_split();
        Ok(RawKeys {
            outbound_of_initiator: first.into(),
            outbound_of_responder: second.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handshake() -> (Handshake, Handshake) {
        let a = StaticSecret::from([1; 32]);
        let b = StaticSecret::from([2; 32]);
        let b_public = NoisePublicKey(x25519_dalek::PublicKey::from(&b).to_bytes());
        let network = NetworkId([3; 16]);
        let psk = [4; 32];
        let side = |secret| Noise::session(secret, &network, psk);
        let mut random = Random::new([5; 32]);
        (
            side(&a).initiator(Some(&b_public), &mut random),
            side(&b).responder(&mut random),
        )
    }

    #[test]
    fn garbage_before_the_true_response_changes_nothing() {
        let (mut initiator, mut responder) = handshake();
        let first = initiator.write(b"who I am").unwrap();
        let mut damaged = first.clone();
        *damaged.last_mut().unwrap() ^= 1;
        assert_eq!(responder.read(&damaged), Err(NoiseError));
        assert_eq!(responder.read(&first).unwrap(), b"who I am");
        let second = responder.write(b"and I").unwrap();
        for i in 0..second.len() {
            let mut damaged = second.clone();
            damaged[i] ^= 1;
            assert_eq!(initiator.read(&damaged), Err(NoiseError), "byte {i}");
            assert_eq!(initiator.read(&second[..i]), Err(NoiseError), "cut at {i}");
        }
        assert_eq!(initiator.read(&second).unwrap(), b"and I");
        let a = initiator.finish().unwrap();
        let b = responder.finish().unwrap();
        assert_eq!(a.outbound_of_initiator, b.outbound_of_initiator);
        assert_eq!(a.outbound_of_responder, b.outbound_of_responder);
        assert_ne!(a.outbound_of_initiator, a.outbound_of_responder);
    }

    #[test]
    fn an_incomplete_handshake_yields_no_keys() {
        let (mut initiator, _) = handshake();
        initiator.write(b"").unwrap();
        assert!(initiator.finish().is_err());
    }
}
