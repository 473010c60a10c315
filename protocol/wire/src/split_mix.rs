//! Seeded pseudo-random numbers. They must never be used for secrets: one number reveals all later
//! ones.

use std::time::Duration;

/// SplitMix64 (Steele, Lea, Flood, "Fast Splittable Pseudorandom Number Generators", OOPSLA 2014).
///
/// ```
/// let mut numbers = wire::SplitMix64::new(0);
/// assert_eq!(numbers.draw(), 0xe220_a839_7b1d_cdaf);
/// ```
#[derive(Debug, Clone)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Starts the sequence of a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.draw()) * bound as u128) >> 64) as usize
    }

    /// Between 75 % and 125 % of a duration, so that nodes which started together drift apart.
    pub fn jitter(&mut self, duration: Duration) -> Duration {
        duration * (750 + self.below(501) as u32) / 1000
    }

    /// A random item, if there is one.
    pub fn one_of<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| items[self.below(items.len())])
    }

    /// Up to `count` of the items, in random order and without repetition.
    pub fn some_of<T>(&mut self, mut items: Vec<T>, count: usize) -> Vec<T> {
        self.shuffle_front(&mut items, count);
        items.truncate(count);
        items
    }

    /// Puts the items in random order.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        self.shuffle_front(items, items.len());
    }

    /// Fills `bytes` with random data.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.draw().to_le_bytes()[..chunk.len()]);
        }
    }

    /// The first `count` steps of the Fisher-Yates shuffle.
    fn shuffle_front<T>(&mut self, items: &mut [T], count: usize) {
        for i in 0..count.min(items.len()) {
            items.swap(i, i + self.below(items.len() - i));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_uniform_and_has_no_repetitions() {
        let mut drawn = SplitMix64::new(7).some_of((1024..=u16::MAX).collect(), 2048);
        assert_eq!(drawn.len(), 2048);
        assert_ne!(
            drawn,
            SplitMix64::new(8).some_of((1024..=u16::MAX).collect(), 2048)
        );
        drawn.sort_unstable();
        drawn.dedup();
        assert_eq!(drawn.len(), 2048);
        for quarter in 0..4u32 {
            let bounds = 1024 + quarter * 16_128..1024 + (quarter + 1) * 16_128;
            let inside = drawn
                .iter()
                .filter(|port| bounds.contains(&u32::from(**port)))
                .count();
            assert!(
                (430..600).contains(&inside),
                "{inside} of 2048 in quarter {quarter}"
            );
        }
        assert_eq!(SplitMix64::new(7).some_of(vec![5, 6], 9).len(), 2);
    }
}
