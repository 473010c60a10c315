//! Sessions: two transport keys, a send counter and a replay window.
//!
//! The Node and the workers share a [`Session`] through an `Arc`. All of its methods take `&self`,
//! and none locks or allocates, except for the one that joins halves of packets. A session does not
//! know its age: the Node removes expired sessions from the tables.

use crate::halves::Halves;
use crate::limits::REJECT_AFTER_COUNTER;
use crate::replay::ReplayWindow;
use keys::RawKeys;
use ring::aead::{Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use wire::datagram::{Fragment, HEADER_LENGTH, OVERHEAD, SHAPED_CLEAR_LENGTH, Sealed, TAG_LENGTH};
use wire::handshake::Suite;

/// Our role in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// We sent the first message.
    Initiator,
    /// We replied to it.
    Responder,
}

/// Type of the plaintext.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlaintextKind {
    /// An inner packet.
    Data,
    /// An inner packet without its TCP or UDP checksum.
    ChecksumOffloaded,
    /// One half of an inner packet.
    Fragment(Fragment),
    /// A control message.
    Control,
}

/// Why a datagram cannot be decrypted, or a packet cannot be encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// Too short for the header and the tag.
    #[error("too short")]
    Malformed,
    /// The tag is invalid.
    #[error("does not authenticate")]
    Forged,
    /// The counter was used before or is too old.
    #[error("replayed")]
    Replayed,
    /// The session has used all of its counters.
    #[error("session used up")]
    Exhausted,
}

/// The transport keys of one handshake.
pub struct Session {
    /// Index that the peer uses for this session in datagrams to us.
    pub local_index: u32,
    /// Index that we use for it in datagrams to the peer.
    pub remote_index: u32,
    /// Position of the peer in the tables.
    pub peer: usize,
    /// Our role in the handshake.
    pub role: Role,
    pub suite: Suite,
    outbound: LessSafeKey,
    inbound: LessSafeKey,
    counter: AtomicU64,
    window: ReplayWindow,
    confirmed: AtomicBool,
    halves: Halves,
}

impl Session {
    /// The session that a finished handshake yields.
    pub fn new(
        keys: &RawKeys,
        role: Role,
        suite: Suite,
        local_index: u32,
        remote_index: u32,
        peer: usize,
    ) -> Self {
        let first = transport_key(&keys.outbound_of_initiator, suite);
        let second = transport_key(&keys.outbound_of_responder, suite);
        let (outbound, inbound) = match role {
            Role::Initiator => (first, second),
            Role::Responder => (second, first),
        };
        Self {
            local_index,
            remote_index,
            peer,
            role,
            suite,
            outbound,
            inbound,
            counter: AtomicU64::new(0),
            window: ReplayWindow::default(),
            // The initiator has received a response, so the session is confirmed. The responder
            // waits for the first datagram.
            confirmed: AtomicBool::new(role == Role::Initiator),
            halves: Halves::default(),
        }
    }

    /// Encrypts in place. `buffer` consists of [`HEADER_LENGTH`] free bytes, the plaintext, and
    /// [`TAG_LENGTH`] free bytes. Afterwards, it contains the datagram.
    ///
    /// # Errors
    /// [`SessionError::Exhausted`] after 2^46 datagrams; [`SessionError::Malformed`] if `buffer` is
    /// too short.
    pub fn seal(&self, kind: PlaintextKind, buffer: &mut [u8]) -> Result<(), SessionError> {
        let counter = self.take_counters(1)?;
        self.seal_under(counter, kind, buffer)
    }

    /// Reserves counters for this many datagrams, and returns the first.
    ///
    /// # Errors
    /// [`SessionError::Exhausted`] after 2^46 counters.
    pub(crate) fn take_counters(&self, count: u64) -> Result<u64, SessionError> {
        let first = self.counter.fetch_add(count, Relaxed);
        let is_within = first < REJECT_AFTER_COUNTER && count <= REJECT_AFTER_COUNTER - first;
        if is_within {
            Ok(first)
        } else {
            Err(SessionError::Exhausted)
        }
    }

    /// Like [`Session::seal`], with a counter from [`Session::take_counters`].
    ///
    /// # Errors
    /// The same as for [`Session::seal`].
    pub(crate) fn seal_under(
        &self,
        counter: u64,
        kind: PlaintextKind,
        buffer: &mut [u8],
    ) -> Result<(), SessionError> {
        let sealed = Sealed {
            receiver: self.remote_index,
            counter,
        };
        let header = match kind {
            PlaintextKind::Data => sealed.data_header(),
            PlaintextKind::ChecksumOffloaded => sealed.checksum_offloaded_header(),
            PlaintextKind::Fragment(half) => sealed.fragment_header(half),
            PlaintextKind::Control => sealed.control_header(),
        };
        self.seal_with_header(counter, header, buffer)
    }

    /// Like [`Session::seal_under`], with an encoded header that contains the counter.
    #[inline]
    pub(crate) fn seal_with_header<const LENGTH: usize>(
        &self,
        counter: u64,
        header: [u8; LENGTH],
        buffer: &mut [u8],
    ) -> Result<(), SessionError> {
        if buffer.len() < OVERHEAD {
            return Err(SessionError::Malformed);
        }
        let (head, rest) = buffer.split_at_mut(LENGTH);
        head.copy_from_slice(&header);
        let (body, tag) = rest.split_at_mut(rest.len() - TAG_LENGTH);
        let made = self
            .outbound
            .seal_in_place_separate_tag(nonce(counter), Aad::from(header), body)
            .map_err(|_| SessionError::Exhausted)?;
        tag.copy_from_slice(made.as_ref());
        Ok(())
    }

    /// Decrypts a datagram in place, and returns the range of the plaintext. `sealed` is the parsed
    /// header.
    ///
    /// # Errors
    /// Any [`SessionError`] except `Exhausted`. A rejected datagram does not change the session.
    pub fn open(&self, sealed: Sealed, datagram: &mut [u8]) -> Result<Range<usize>, SessionError> {
        self.open_behind::<HEADER_LENGTH>(sealed, datagram)
    }

    /// Like [`Session::open`], for a shaped datagram.
    pub(crate) fn open_shaped(
        &self,
        sealed: Sealed,
        datagram: &mut [u8],
    ) -> Result<Range<usize>, SessionError> {
        self.open_behind::<SHAPED_CLEAR_LENGTH>(sealed, datagram)
    }

    /// Marks the counter of an earlier transmission as seen. Returns false if it was seen before,
    /// or is too old.
    pub(crate) fn accept(&self, counter: u64) -> bool {
        self.window.accept(counter)
    }

    /// Decrypts what follows a header of `LENGTH` bytes.
    #[inline(always)]
    fn open_behind<const LENGTH: usize>(
        &self,
        sealed: Sealed,
        datagram: &mut [u8],
    ) -> Result<Range<usize>, SessionError> {
        if datagram.len() < OVERHEAD || sealed.counter >= REJECT_AFTER_COUNTER {
            return Err(SessionError::Malformed);
        }
        let (header, body) = datagram.split_at_mut(LENGTH);
        let aad = Aad::from(&*header);
        let plaintext = self
            .inbound
            .open_in_place(nonce(sealed.counter), aad, body)
            .map_err(|_| SessionError::Forged)?
            .len();
        if !self.window.accept(sealed.counter) {
            return Err(SessionError::Replayed);
        }
        Ok(LENGTH..LENGTH + plaintext)
    }

    /// Adds one half of a packet that was decrypted with this counter. Returns the packet if the
    /// other half had already arrived for the same wire's port, or for the mesh.
    pub(crate) fn join(
        &self,
        port: Option<u32>,
        half: Fragment,
        counter: u64,
        bytes: &[u8],
    ) -> Option<Vec<u8>> {
        self.halves.join(port, half, counter, bytes)
    }

    /// Notes that the peer has used the session. Returns true the first time.
    pub fn confirm(&self) -> bool {
        !self.confirmed.load(Relaxed) && !self.confirmed.swap(true, Relaxed)
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Session({:08x} → {:08x}, {:?}, {:?})",
            self.local_index, self.remote_index, self.role, self.suite
        )
    }
}

fn transport_key(raw: &[u8; 32], suite: Suite) -> LessSafeKey {
    let algorithm = match suite {
        Suite::ChaCha20Poly1305 => &ring::aead::CHACHA20_POLY1305,
        Suite::Aes256Gcm => &ring::aead::AES_256_GCM,
    };
    let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, b"hopmesh transport");
    let key: UnboundKey = salt
        .extract(raw)
        .expand(&[suite.name().as_bytes()], algorithm)
        .expect("a cipher's key is within what HKDF expands to")
        .into();
    LessSafeKey::new(key)
}

fn nonce(counter: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn pair(suite: Suite) -> (Session, Session) {
        let keys = RawKeys {
            outbound_of_initiator: [1; 32].into(),
            outbound_of_responder: [2; 32].into(),
        };
        (
            Session::new(&keys, Role::Initiator, suite, 10, 20, 0),
            Session::new(&keys, Role::Responder, suite, 20, 10, 0),
        )
    }

    fn sealed(session: &Session, plaintext: &[u8]) -> Vec<u8> {
        let mut buffer = [&[0; HEADER_LENGTH], plaintext, &[0; TAG_LENGTH]].concat();
        session.seal(PlaintextKind::Data, &mut buffer).unwrap();
        buffer
    }

    fn open(session: &Session, datagram: &[u8]) -> Result<Vec<u8>, SessionError> {
        let mut buffer = datagram.to_vec();
        let sealed = Sealed::parse(&buffer).ok_or(SessionError::Malformed)?;
        session
            .open(sealed, &mut buffer)
            .map(|range| buffer[range].to_vec())
    }

    #[test]
    fn both_suites_round_trip_in_both_directions() {
        for suite in [Suite::ChaCha20Poly1305, Suite::Aes256Gcm] {
            let (a, b) = pair(suite);
            for length in [0, 1, 20, 1420, 65_000] {
                let plaintext = vec![7; length];
                let datagram = sealed(&a, &plaintext);
                assert_eq!(datagram.len(), length + OVERHEAD);
                assert_eq!(open(&b, &datagram), Ok(plaintext.clone()));
                assert_eq!(open(&a, &sealed(&b, &plaintext)), Ok(plaintext));
            }
        }
    }

    #[test]
    fn suites_have_different_keys() {
        let (a, _) = pair(Suite::ChaCha20Poly1305);
        let (_, b) = pair(Suite::Aes256Gcm);
        assert_eq!(open(&b, &sealed(&a, b"x")), Err(SessionError::Forged));
    }

    #[test]
    fn forged_bytes_do_not_move_the_window() {
        let (a, b) = pair(Suite::Aes256Gcm);
        let datagram = sealed(&a, b"hello");
        for i in 0..datagram.len() {
            let mut forged = datagram.clone();
            forged[i] ^= 0x80;
            assert!(open(&b, &forged).is_err(), "byte {i}");
        }
        assert_eq!(open(&b, &datagram), Ok(b"hello".to_vec()));
        assert_eq!(open(&b, &datagram), Err(SessionError::Replayed));
    }

    #[test]
    fn a_control_message_cannot_pass_for_a_packet() {
        let (a, b) = pair(Suite::Aes256Gcm);
        let mut buffer = [0; OVERHEAD + 4];
        a.seal(PlaintextKind::Control, &mut buffer).unwrap();
        buffer[0] = sealed(&a, b"")[0];
        assert_eq!(open(&b, &buffer), Err(SessionError::Forged));
    }

    #[test]
    fn a_session_ends_when_its_counter_is_exhausted() {
        let (a, b) = pair(Suite::Aes256Gcm);
        a.counter.store(REJECT_AFTER_COUNTER - 1, Relaxed);
        let last = sealed(&a, b"last");
        assert_eq!(open(&b, &last), Ok(b"last".to_vec()));
        assert_eq!(
            a.seal(PlaintextKind::Data, &mut [0; OVERHEAD]),
            Err(SessionError::Exhausted)
        );
        let mut beyond = [0; OVERHEAD];
        beyond[..HEADER_LENGTH].copy_from_slice(
            &Sealed {
                receiver: 20,
                counter: 1 << 46,
            }
            .data_header(),
        );
        assert_eq!(open(&b, &beyond), Err(SessionError::Malformed));
    }

    #[test]
    fn only_the_responder_waits_for_confirmation() {
        let (a, b) = pair(Suite::Aes256Gcm);
        assert!(!a.confirm());
        assert!(b.confirm());
        assert!(!b.confirm());
    }
}
