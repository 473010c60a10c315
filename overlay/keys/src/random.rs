//! The only source of randomness: a ChaCha20 generator with a seed from the caller.
//!
//! The daemon takes the seed from the kernel, and the simulator from its scenario. With the same
//! seed and the same inputs, a Node does exactly the same.
//!
//! Forward secrecy needs more: the memory of a stolen machine must not reveal earlier keys. So the
//! generator replaces its own key whenever it hands out bytes (Bernstein, "Fast-key-erasure
//! random-number generators", 2017).

use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use snow::resolvers::{CryptoResolver, DefaultResolver};
use std::time::Duration;

/// The seeded generator.
pub struct Random(ChaCha20Rng);

impl Random {
    /// A generator that this seed determines.
    pub fn new(seed: [u8; 32]) -> Self {
        Self(ChaCha20Rng::from_seed(seed))
    }

    /// Writes bytes that may be secret. They cannot be computed from the generator afterwards.
    pub(crate) fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
        self.0 = ChaCha20Rng::from_rng(&mut self.0);
    }

    /// Like `Random::fill`, for a new array.
    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill(&mut bytes);
        bytes
    }

    /// The next number of 32 bits.
    pub fn u32(&mut self) -> u32 {
        self.0.next_u32()
    }

    /// The next number of 64 bits.
    pub fn u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Creates a separate generator for a library call.
    pub fn generator(&mut self) -> ChaCha20Rng {
        ChaCha20Rng::from_seed(self.bytes())
    }

    /// Extends a duration by up to 25 %, so that nodes that started together drift apart.
    pub fn jitter(&mut self, duration: Duration) -> Duration {
        duration + duration.mul_f64(f64::from(self.u32()) / f64::from(u32::MAX) / 4.0)
    }

    /// Up to `count` random elements.
    pub fn some_of<T>(&mut self, mut all: Vec<T>, count: usize) -> Vec<T> {
        for i in 0..count.min(all.len()) {
            let left = (all.len() - i) as u32;
            all.swap(i, i + (self.u32() % left) as usize);
        }
        all.truncate(count);
        all
    }

    /// The cryptographic primitives for snow, with randomness from this generator.
    pub(crate) fn resolver(&mut self) -> Box<SeededResolver> {
        Box::new(SeededResolver(self.bytes()))
    }
}

/// snow's default primitives, except that ephemeral keys are derived from the seed.
pub(crate) struct SeededResolver([u8; 32]);

impl CryptoResolver for SeededResolver {
    fn resolve_rng(&self) -> Option<Box<dyn snow::types::Random>> {
        Some(Box::new(SnowRandom(ChaCha20Rng::from_seed(self.0))))
    }

    fn resolve_dh(&self, choice: &snow::params::DHChoice) -> Option<Box<dyn snow::types::Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(
        &self,
        choice: &snow::params::HashChoice,
    ) -> Option<Box<dyn snow::types::Hash>> {
        DefaultResolver.resolve_hash(choice)
    }

    fn resolve_cipher(
        &self,
        choice: &snow::params::CipherChoice,
    ) -> Option<Box<dyn snow::types::Cipher>> {
        DefaultResolver.resolve_cipher(choice)
    }
}

struct SnowRandom(ChaCha20Rng);

impl snow::types::Random for SnowRandom {
    fn try_fill_bytes(&mut self, dest: &mut [u8]) -> Result<(), snow::Error> {
        self.0.fill_bytes(dest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stolen_generator_does_not_repeat_an_earlier_key() {
        let mut random = Random::new([1; 32]);
        let key: [u8; 32] = random.bytes();

        let mut rewound = Random::new(random.0.get_seed());
        assert_ne!(rewound.bytes(), key);
    }
}
