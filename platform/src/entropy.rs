//! Randomness from the kernel: the only source of keys, secrets and seeds.

use ring::rand::{SecureRandom, SystemRandom};

/// 32 random bytes to seed a generator.
#[must_use]
pub fn seed() -> [u8; 32] {
    let mut seed = [0; 32];
    fill(&mut seed);
    seed
}

/// Fills `bytes` with random data. Right after boot, this waits until the kernel's generator is
/// initialised.
pub fn fill(bytes: &mut [u8]) {
    // A node must not run without randomness, and there is no fallback.
    SystemRandom::new()
        .fill(bytes)
        .expect("the kernel provides random bytes");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_unique() {
        assert_ne!(seed(), seed());
    }

    #[test]
    fn all_of_a_long_buffer_is_filled() {
        let mut bytes = vec![0; 100_000];
        fill(&mut bytes);
        assert!(bytes.chunks(64).all(|part| part.iter().any(|b| *b != 0)));
    }
}
