//! Joins packets that were sent in two halves, because the path is too narrow for one datagram
//! (`nat::Mtu::whole`).

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use wire::datagram::Fragment;

/// Halves of one session that wait for their other half; the oldest is dropped first. Both are sent
/// one after the other, so a half only waits if datagrams were reordered or lost. This limits the
/// memory to some 20 KB per session, and only members can use it.
const WAITING_MAX: usize = 16;

/// A half that waits for the other one.
struct Waiting {
    /// The port of its wire; `None` for the mesh.
    port: Option<u32>,
    /// Counter of the first half.
    first: u64,
    half: Fragment,
    bytes: Vec<u8>,
}

/// The waiting halves of one session. The lock is only taken for halves, so other packets do not
/// pay for it.
#[derive(Default)]
pub(crate) struct Halves(Mutex<VecDeque<Waiting>>);

impl Halves {
    /// Adds a half that was decrypted with this counter, and returns the packet if the other half
    /// was waiting. Each counter may be used only once.
    pub(crate) fn join(
        &self,
        port: Option<u32>,
        half: Fragment,
        counter: u64,
        bytes: &[u8],
    ) -> Option<Vec<u8>> {
        let first = match half {
            Fragment::First => counter,
            Fragment::Second => counter.checked_sub(1)?,
        };

        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let other = waiting
            .iter()
            .position(|other| (other.port, other.first) == (port, first) && other.half != half);
        if let Some(other) = other.and_then(|position| waiting.remove(position)) {
            return Some(match half {
                Fragment::First => [bytes, &other.bytes].concat(),
                Fragment::Second => [&other.bytes, bytes].concat(),
            });
        }

        if waiting.len() == WAITING_MAX {
            waiting.pop_front();
        }
        waiting.push_back(Waiting {
            port,
            first,
            half,
            bytes: bytes.to_vec(),
        });
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_are_joined_in_any_order() {
        let halves = Halves::default();
        assert_eq!(halves.join(None, Fragment::First, 7, b"ab"), None);
        assert_eq!(halves.join(None, Fragment::Second, 20, b"z"), None);
        assert_eq!(
            halves.join(None, Fragment::Second, 8, b"c"),
            Some(b"abc".to_vec())
        );
        assert_eq!(
            halves.join(None, Fragment::First, 19, b"xy"),
            Some(b"xyz".to_vec())
        );
        assert!(halves.0.lock().unwrap().is_empty());
    }

    #[test]
    fn halves_of_different_packets_are_not_joined() {
        let halves = Halves::default();
        assert_eq!(halves.join(None, Fragment::First, 7, b"a"), None);
        for (half, counter) in [
            (Fragment::Second, 7),
            (Fragment::First, 8),
            (Fragment::Second, 9 + 1),
            (Fragment::Second, 0),
        ] {
            assert_eq!(
                halves.join(None, half, counter, b"b"),
                None,
                "{half:?} {counter}"
            );
        }
    }

    #[test]
    fn the_oldest_waiting_half_is_evicted_at_the_limit() {
        let halves = Halves::default();
        for number in 0..=WAITING_MAX as u64 {
            assert_eq!(halves.join(None, Fragment::First, number * 2, b"a"), None);
        }
        assert_eq!(halves.0.lock().unwrap().len(), WAITING_MAX);
        assert_eq!(
            halves.join(None, Fragment::Second, 1, b"b"),
            None,
            "the oldest half must be evicted"
        );
        let last = WAITING_MAX as u64 * 2 + 1;
        assert_eq!(
            halves.join(None, Fragment::Second, last, b"b"),
            Some(b"ab".to_vec())
        );
    }
}
