//! The measurements of a sender, for people and for the choice of paths.

use super::path::Outcomes;
use crate::limits::{
    SATURATED_DATAGRAMS_MIN, SATURATED_LOSS_PERCENT, SATURATED_SEGMENTS_MIN, SHORT_DATAGRAM_MAX,
    STATISTICS_PERIOD,
};
use std::time::{Duration, Instant};

/// The measurements of a sender.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Bytes per second that arrived in the last second, with the outer headers.
    pub rate: u64,
    /// The part of that rate that streams have carried.
    pub stream_rate: u64,
    /// Lost datagrams per million, over about the last thousand.
    pub loss_ppm: u32,
    /// The queue that the latest datagram has met on the best path.
    pub queue: Duration,
    /// Whether the path has limited the rate in that second: most segments had to wait, or a transfer
    /// or a heavy stream lost many datagrams.
    pub is_saturated: bool,
    /// Whether that limit has delayed or dropped TCP segments, and not only other packets.
    pub limits_tcp: bool,
    /// Whether the packets include a call or a game, and no heavy loss is breaking it.
    pub has_intact_call: bool,
    /// Retransmissions since the last call of [`super::Sender::take_statistics`].
    pub repairs: u64,
    /// Packets that were sent twice since then.
    pub copies: u64,
    /// Packets that were dropped from the queues since then.
    pub dropped: u64,
    /// Whether the best path has stopped answering since then.
    pub has_stalled: bool,
    /// The greatest packet length in bytes that has arrived over every UDP path since it was last
    /// reported, or 0.
    pub longest_arrived: u16,
}

/// Collects the statistics, a second at a time.
#[derive(Debug)]
pub(super) struct Meter {
    pub(super) statistics: Statistics,
    /// The start of the current second, and its datagrams.
    start: Instant,
    pub(super) outcomes: Outcomes,
    /// Segments that were sent in it, the long ones among them, and those that had to wait.
    segments: u32,
    long_segments: u32,
    delayed: u32,
    /// The datagrams on which `statistics.loss_ppm` rests.
    loss_weight: u64,
    /// Whether a transfer or a heavy stream lost many datagrams in the last second.
    pub(super) is_overrun: bool,
}

impl Meter {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            statistics: Statistics::default(),
            start: now,
            outcomes: Outcomes::default(),
            segments: 0,
            long_segments: 0,
            delayed: 0,
            loss_weight: 0,
            is_overrun: false,
        }
    }

    pub(super) fn count_segment(&mut self, length: usize, was_delayed: bool) {
        self.segments += 1;
        self.long_segments += u32::from(length > SHORT_DATAGRAM_MAX);
        self.delayed += u32::from(was_delayed);
    }

    /// Returns the measurements, and resets their counters.
    pub(super) fn take(&mut self, now: Instant) -> Statistics {
        if now >= self.start + STATISTICS_PERIOD {
            self.finish_period(now);
        }
        let rest = Statistics {
            repairs: 0,
            copies: 0,
            dropped: 0,
            has_stalled: false,
            longest_arrived: 0,
            ..self.statistics
        };
        std::mem::replace(&mut self.statistics, rest)
    }

    fn finish_period(&mut self, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.start, now);
        let outcomes = std::mem::take(&mut self.outcomes);
        let datagrams = outcomes.arrived + outcomes.lost;
        let per_second = |bytes: u64| (bytes as f64 / elapsed.as_secs_f64()) as u64;
        self.statistics.rate = per_second(outcomes.arrived_bytes);
        self.statistics.stream_rate = per_second(outcomes.stream_bytes);

        let is_busy =
            datagrams >= SATURATED_DATAGRAMS_MIN || self.long_segments >= SATURATED_SEGMENTS_MIN;
        self.is_overrun = is_busy && 100 * outcomes.lost > SATURATED_LOSS_PERCENT * datagrams;
        let have_segments_waited = self.delayed > self.segments / 2;
        let were_segments_lost =
            100 * outcomes.lost_segments > SATURATED_LOSS_PERCENT * u64::from(self.segments);
        self.statistics.is_saturated = have_segments_waited || self.is_overrun;
        self.statistics.limits_tcp =
            have_segments_waited || (self.is_overrun && were_segments_lost);
        (self.segments, self.long_segments, self.delayed) = (0, 0, 0);

        let earlier = self.loss_weight.min(1000);
        self.loss_weight = earlier + datagrams;
        let lost_ppm = earlier * u64::from(self.statistics.loss_ppm) + outcomes.lost * 1_000_000;
        self.statistics.loss_ppm = (lost_ppm / self.loss_weight.max(1)) as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a second is saturated in which a third of 60 segments of this length are lost.
    fn is_saturated_with(length: usize) -> bool {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let start = Instant::now();
        let mut meter = Meter::new(start);
        (meter.outcomes.arrived, meter.outcomes.lost) = (40, 20);
        (0..60).for_each(|_| meter.count_segment(length, false));
        meter.take(start + STATISTICS_PERIOD).is_saturated
    }

    #[test]
    fn heavy_loss_saturates_a_slow_transfer_but_not_a_shell() {
        assert!(is_saturated_with(1500));
        assert!(!is_saturated_with(150));
    }
}
