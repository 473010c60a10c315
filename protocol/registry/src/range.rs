//! Ranges of key hashes, each divided into sixteen.

use wire::Shard;

/// Bits per division: each range has sixteen parts.
pub(crate) const STEP_BITS: u8 = 4;

/// All key hashes that start with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) bits: u8,
    /// These bits, as a number below 2^bits.
    pub(crate) prefix: u64,
}

impl Range {
    pub(crate) const ALL: Self = Self { bits: 0, prefix: 0 };

    /// Records that every node replicates.
    pub(crate) const UNSHARDED: Self = Self { bits: 1, prefix: 0 };

    /// The sharded records of a shard, which must not be empty.
    pub(crate) fn of_shard(shard: Shard) -> Self {
        Self {
            bits: shard.depth() + 1,
            prefix: shard.number().into(),
        }
    }

    /// Whether all hashes of this range are also in `other`.
    pub(crate) fn is_within(self, other: Self) -> bool {
        let above = self.bits.checked_sub(other.bits);
        above
            .is_some_and(|above| self.prefix.checked_shr(above.into()).unwrap_or(0) == other.prefix)
    }

    /// Divides the range into the fewest ranges that [`Range::new`] accepts: at most eight, or
    /// sixteen if this is such a range itself.
    pub(crate) fn steps(self) -> Vec<Self> {
        let bits = (self.bits + 1).next_multiple_of(STEP_BITS).min(64);
        let first = self.prefix << (bits - self.bits);
        (0..1 << (bits - self.bits))
            .map(|part| Self {
                bits,
                prefix: first | part,
            })
            .collect()
    }

    /// Validates a range from another node: at most 64 bits, a multiple of [`STEP_BITS`], and a
    /// prefix that fits.
    pub(crate) fn new(bits: u8, prefix: u64) -> Option<Self> {
        let fits = prefix.checked_shr(bits.into()).unwrap_or(0) == 0;
        (bits <= 64 && bits.is_multiple_of(STEP_BITS) && fits).then_some(Self { bits, prefix })
    }

    pub(crate) fn first(self) -> u64 {
        self.prefix
            .checked_shl(u32::from(64 - self.bits))
            .unwrap_or(0)
    }

    pub(crate) fn last(self) -> u64 {
        self.first() | u64::MAX.checked_shr(self.bits.into()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_a_range_without_a_gap() {
        for range in [
            Range::ALL,
            Range::new(4, 15).unwrap(),
            Range::new(60, 7).unwrap(),
        ] {
            let parts: Vec<Range> = range.steps();
            assert_eq!(
                (parts.len(), parts[0].first(), parts[15].last()),
                (16, range.first(), range.last())
            );
            assert!(
                parts
                    .windows(2)
                    .all(|pair| pair[0].last() + 1 == pair[1].first())
            );
        }
        assert_eq!((Range::ALL.first(), Range::ALL.last()), (0, u64::MAX));
        let one = Range::new(64, u64::MAX).unwrap();
        assert_eq!(
            (one.first(), one.last(), one.steps()),
            (u64::MAX, u64::MAX, vec![one])
        );
    }

    #[test]
    fn a_shard_range_divides_into_whole_steps() {
        let part = Range {
            bits: 2,
            prefix: 0b11,
        };
        let steps: Vec<u64> = part.steps().into_iter().map(|step| step.prefix).collect();
        assert_eq!(steps, [0b1100, 0b1101, 0b1110, 0b1111]);
        assert!(
            part.steps()
                .iter()
                .all(|step| step.bits == 4 && step.is_within(part))
        );
        assert_eq!(Range::UNSHARDED.steps().len(), 8);
        assert_eq!(Range::ALL.steps().len(), 16);
        assert!(part.is_within(Range::ALL) && !Range::ALL.is_within(part));
        assert!(!part.is_within(Range::UNSHARDED));
        assert_eq!(Range::of_shard(Shard::WHOLE), Range { bits: 1, prefix: 1 });
    }

    #[test]
    fn rejects_invalid_ranges() {
        for (bits, prefix) in [(68, 0), (255, 0), (3, 0), (4, 16), (0, 1)] {
            assert_eq!(Range::new(bits, prefix), None, "{bits} {prefix}");
        }
        assert!(Range::new(4, 15).is_some() && Range::new(0, 0).is_some());
    }
}
