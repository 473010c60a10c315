//! Lets workers recognise the answers to our knocks.

use keys::Random;
use nat::stun;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The start of the transaction ids of the current round, for the workers; 0 before the first one.
#[derive(Clone, Default)]
pub struct KnockToken(Arc<AtomicU64>);

impl KnockToken {
    /// Starts a round. A lasting token would identify this machine in every network that it visits.
    pub fn renew(&self, random: &mut Random) {
        self.0.store(random.u64(), Relaxed);
    }

    /// A new transaction ID of the current round.
    pub fn transaction(&self, random: &mut Random) -> [u8; 12] {
        let mut id: [u8; 12] = random.bytes();
        id[..8].copy_from_slice(&self.0.load(Relaxed).to_be_bytes());
        id
    }

    /// Whether a datagram answers a knock of the current round.
    pub fn is_in(&self, datagram: &[u8]) -> bool {
        let token = self.0.load(Relaxed);
        let id = stun::response_transaction(datagram);
        token != 0 && id.is_some_and(|id| id.starts_with(&token.to_be_bytes()))
    }
}
