//! Measures the queue on the way to the receiver: the one-way delay above its recent minimum, as in
//! LEDBAT (RFC 6817). The offset between the two clocks cancels out, and a queue in the other
//! direction has no effect.

use super::Departure;
use crate::limits::{
    BASE_DELAY_PERIOD, DELAY_DOUBTS_MAX, PAUSE_MEMORY, PAUSE_QUEUE_MAX, PAUSES_MEMORY,
    PAUSES_RARE_MAX, QUEUE_DRAINED, QUEUE_EMPTY, QUEUE_SLACK_MAX, QUEUE_TARGET, SHORT_DATAGRAM_MAX,
};
use std::time::{Duration, Instant};

/// The one-way delay of a path.
#[derive(Debug, Default)]
pub(super) struct Delay {
    /// The latest delay in microseconds, with the offset of the clocks. `None` before the first.
    latest_us: Option<i64>,
    /// The queue that it has met.
    queue: Duration,
    /// The delays of short and of long datagrams on the empty path. On a slow link, they differ by
    /// more than an empty queue does from a short one.
    bases: [Base; 2],
    /// The mean difference between consecutive delays (RFC 3550 section 6.4.1).
    jitter: Duration,
    /// The longest recent pause of the path, which fades, and the departure of the latest datagram.
    pause: Duration,
    departure: Option<Instant>,
    /// The sum of the recent pauses, which fades too.
    pauses: Duration,
    /// The number of delays that were just ignored.
    doubts: u32,
}

/// The lowest recent delay.
#[derive(Debug, Default)]
struct Base {
    /// The lowest delays of the last periods, the current one first, and when that one ends.
    lowest_us: [i64; 3],
    period_end: Option<Instant>,
}

impl Base {
    /// The lowest delay, unless it is so old that the clocks may have drifted apart.
    fn lowest(&self, now: Instant) -> Option<i64> {
        let is_fresh = now < self.period_end? + 2 * BASE_DELAY_PERIOD;
        is_fresh.then(|| self.lowest_us.into_iter().fold(i64::MAX, i64::min))
    }

    /// Adds a delay, and returns its distance from the lowest.
    fn add(&mut self, delay_us: i64, round_trip: Duration, now: Instant) -> Duration {
        if self.lowest(now).is_none() {
            self.lowest_us.fill(delay_us);
        }
        if self.period_end.is_none_or(|end| now >= end) {
            self.period_end = Some(now + BASE_DELAY_PERIOD);
            self.lowest_us.rotate_right(1);
            self.lowest_us[0] = delay_us;
        }

        // No queue is longer than the round trip. If it seems so, the receiver has restarted with
        // another clock.
        let floor_us = delay_us - round_trip.as_micros() as i64;
        self.lowest_us = self
            .lowest_us
            .map(|lowest| if lowest < floor_us { delay_us } else { lowest });
        self.lowest_us[0] = self.lowest_us[0].min(delay_us);

        let base_us = self.lowest_us.into_iter().fold(delay_us, i64::min);
        Duration::from_micros(delay_us.abs_diff(base_us))
    }
}

impl Delay {
    /// Adds a delay: the receiver's clock at the arrival less ours at the departure.
    /// Returns the time that the datagram has spent in queues; `None` for an outlier.
    pub(super) fn add(&mut self, delay_us: u32, sent: Departure, now: Instant) -> Option<Duration> {
        let departure = sent.at;
        let latest_us = *self.latest_us.get_or_insert(delay_us.into());
        let step_us = delay_us.wrapping_sub(latest_us as u32).cast_signed();
        let step = Duration::from_micros(step_us.unsigned_abs().into());

        // A sharp drop may be an outlier, so it counts only if it repeats.
        if step_us < 0 && step > 4 * self.jitter + 2 * QUEUE_EMPTY && self.doubts < DELAY_DOUBTS_MAX
        {
            self.doubts += 1;
            return None;
        }
        self.doubts = 0;
        self.jitter = (self.jitter * 15 + step.min(QUEUE_TARGET)) / 16;

        let previous = self.departure.replace(departure).unwrap_or(departure);
        let gap = departure.saturating_duration_since(previous);
        self.pause = self
            .pause
            .mul_f64((1.0 - gap.div_duration_f64(PAUSE_MEMORY)).max(0.0));
        self.pauses = self
            .pauses
            .mul_f64((1.0 - gap.div_duration_f64(PAUSES_MEMORY)).max(0.0));

        // A queue cannot grow much faster than we send, so such a jump is a pause. If a queue was
        // there before, we may have caused the pause ourselves, by overflowing it.
        if step_us > 0 && step > QUEUE_DRAINED + 2 * gap && self.queue <= PAUSE_QUEUE_MAX {
            self.pause = self.pause.max(step.min(QUEUE_SLACK_MAX));
            self.pauses += step.min(QUEUE_SLACK_MAX);
        }

        let delay_us = latest_us + i64::from(step_us);
        self.latest_us = Some(delay_us);
        let base = &mut self.bases[usize::from(sent.length > SHORT_DATAGRAM_MAX)];
        self.queue = base.add(delay_us, now.saturating_duration_since(departure), now);
        // Short datagrams may never have met an empty queue, but they are not slower than long ones.
        if let Some(long_us) = self.bases[1]
            .lowest(now)
            .filter(|long_us| *long_us < delay_us)
        {
            self.queue = self
                .queue
                .max(Duration::from_micros(delay_us.abs_diff(long_us)));
        }
        Some(self.queue)
    }

    pub(super) fn jitter(&self) -> Duration {
        self.jitter
    }

    /// How long the path has recently stopped at once, as Wi-Fi, mobile networks and TCP do when
    /// they retransmit. A sender needs this much more in flight to keep such a path busy.
    pub(super) fn pause(&self) -> Duration {
        self.pause
    }

    pub(super) fn pauses_often(&self) -> bool {
        self.pauses > PAUSES_RARE_MAX
    }

    /// Whether a datagram that has waited for this long has met no queue.
    pub(super) fn is_empty(&self, queue: Duration) -> bool {
        queue <= QUEUE_EMPTY + self.jitter * 3 / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SEGMENT;

    /// Whether a path that pauses for 40 ms at this interval pauses often, after five seconds with
    /// a datagram each millisecond.
    fn pauses_often(interval_ms: u32) -> bool {
        #[expect(
            clippy::disallowed_methods,
            reason = "a test needs some instant to begin with"
        )]
        let start = Instant::now();
        let mut delay = Delay::default();
        for sent_ms in 0..5000 {
            let wait_ms = (sent_ms % interval_ms)
                .checked_sub(interval_ms - 40)
                .map_or(0, |into| 40 - into);
            let departure = start + Duration::from_millis(sent_ms.into());
            let sent = Departure {
                at: departure,
                length: SEGMENT,
                flight: 0,
                is_limited: true,
            };
            delay.add(1000 * wait_ms, sent, departure + Duration::from_millis(80));
        }
        delay.pauses_often()
    }

    #[test]
    fn a_stream_that_keeps_retransmitting_pauses_often_and_one_with_a_rare_loss_does_not() {
        assert!(pauses_often(100));
        assert!(!pauses_often(2500));
    }
}
