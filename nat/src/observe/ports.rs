//! Classifies how a NAT assigns ports, from a series of ports in the order in which their mappings
//! were created.

use crate::limits::{BLOCK_MAX, SAMPLES_FEW, SAMPLES_MANY, SEQUENCE_GAP_MAX};
use std::collections::BTreeSet;
use wire::Ports;

/// Classifies the ports as sequential, block or random; unknown if there are too few. Fresh
/// sockets, opened in quick succession, reveal a sequence better than the main socket, whose
/// mappings are further apart in time.
pub(super) fn allocation(main: &[u16], samples: &[u16]) -> Ports {
    let distinct = |seen: &[u16]| seen.iter().copied().collect::<BTreeSet<u16>>().len();
    let series = if distinct(samples) >= usize::from(SAMPLES_FEW) {
        samples
    } else {
        main
    };
    if distinct(series) < usize::from(SAMPLES_FEW) {
        return Ports::Unknown;
    }
    if let Some(step) = step(series) {
        return Ports::Sequential { step };
    }
    let all: BTreeSet<u16> = main.iter().chain(samples).copied().collect();
    if all.len() < usize::from(SAMPLES_MANY) {
        return Ports::Unknown;
    }
    block(&all.into_iter().collect::<Vec<_>>())
}

/// The step of a sequence. Most ports must have a close successor, and most must have been observed
/// in order. Answers may overtake each other, but random ports from a small block have no order at
/// all.
fn step(series: &[u16]) -> Option<i16> {
    let first = *series.first()?;
    let offset = |port: &u16| i32::from(port.wrapping_sub(first).cast_signed());
    let mut offsets = crate::distinct(series.iter().map(offset), usize::MAX);
    let order: i32 = (1..offsets.len())
        .map(|later| {
            offsets[..later]
                .iter()
                .map(|earlier| (offsets[later] - earlier).signum())
                .sum::<i32>()
        })
        .sum();
    let pairs = i32::try_from(offsets.len() * (offsets.len() - 1) / 2).ok()?;
    offsets.sort_unstable();
    let near = || {
        let gaps = offsets.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.filter(|gap| (1..=i32::from(SEQUENCE_GAP_MAX)).contains(gap))
    };
    let is_sequence = 4 * near().count() >= 3 * (offsets.len() - 1) && 2 * order.abs() >= pairs;
    let step = i16::try_from(near().min()?).ok()?;
    is_sequence.then_some(if order < 0 { -step } else { step })
}

/// Estimates the block that these ports come from: `k` ports drawn from `n` span `n·(k−1)/(k+1)` on
/// average. Providers assign blocks whose size is a power of two and whose start is a multiple of
/// it.
fn block(sorted: &[u16]) -> Ports {
    let first = sorted[0];
    let last = sorted[sorted.len() - 1];
    let count = u32::try_from(sorted.len()).unwrap_or(u32::MAX);
    let estimate = (u32::from(last - first) + 1) * (count + 1) / (count - 1);
    if estimate > BLOCK_MAX {
        return Ports::Random;
    }

    let size = estimate.next_power_of_two().max(2);
    for size in [size / 2, size] {
        let begin = u32::from(first) / size * size;
        if u32::from(last) < begin + size {
            let first = u16::try_from(begin)
                .expect("the block starts at or below a valid port")
                .max(1);
            return Ports::Block {
                first,
                last: u16::try_from(begin + size - 1).unwrap_or(u16::MAX),
            };
        }
    }

    // No aligned block contains all ports, so widen the observed range instead.
    let margin = u16::try_from(2 * estimate / (count + 1)).unwrap_or(u16::MAX);
    Ports::Block {
        first: first.saturating_sub(margin).max(1),
        last: last.saturating_add(margin),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::SplitMix64;

    fn drawn(first: u16, last: u16, count: usize, seed: u64) -> Vec<u16> {
        SplitMix64::new(seed).some_of((first..=last).collect(), count)
    }

    #[test]
    fn detects_sequential_ports_despite_reordering_gaps_and_wraparound() {
        for (seen, step) in [
            (&[100u16, 101, 102, 103][..], 1),
            (&[100, 102, 101, 103, 104], 1),
            (&[100, 102, 104, 106], 2),
            (&[100, 101, 117, 118, 120], 1),
            (&[106, 104, 102, 100], -2),
            (&[65_534, 65_535, 0, 1, 2], 1),
            (&[130, 132, 131, 133, 136, 137, 135, 134], 1),
            (&[100, 101, 101, 100, 102, 103], 1),
        ] {
            assert_eq!(
                allocation(&[], seen),
                Ports::Sequential { step },
                "{seen:?}"
            );
        }
    }

    #[test]
    fn too_few_samples_leave_the_allocation_unknown() {
        assert_eq!(allocation(&[], &[]), Ports::Unknown);
        assert_eq!(allocation(&[], &[5, 5, 5, 5, 5]), Ports::Unknown);
        assert_eq!(allocation(&[], &[5, 6, 7]), Ports::Unknown);
        assert_eq!(
            allocation(&[], &drawn(1024, u16::MAX, 23, 1)),
            Ports::Unknown
        );
    }

    #[test]
    fn blocks_are_found_with_their_bounds() {
        for (first, last) in [
            (10_240, 10_751),
            (10_240, 12_287),
            (64_512, 65_535),
            (1024, 2047),
        ] {
            let found = |seed: &u64| {
                allocation(&[], &drawn(first, last, 48, *seed)) == Ports::Block { first, last }
            };
            let right = (0..200).filter(found).count();
            assert!(right > 180, "{first} to {last}: {right} of 200");
        }
    }

    #[test]
    fn an_unaligned_block_is_covered() {
        let covers = |seed: &u64| {
            let found = allocation(&[], &drawn(10_000, 10_999, 48, *seed));
            let Ports::Block { first, last } = found else {
                panic!("{found:?}")
            };
            first <= 10_025 && last >= 10_974 && last - first < 1150
        };
        let right = (0..200).filter(covers).count();
        assert!(right > 160, "{right} of 200");
    }

    #[test]
    fn the_full_port_range_is_classified_as_random() {
        for seed in 0..200 {
            assert_eq!(
                allocation(&[], &drawn(1024, u16::MAX, 24, seed)),
                Ports::Random
            );
        }
    }
}
