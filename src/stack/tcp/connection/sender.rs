//! Congestion control and loss recovery for the data of one connection. Sans-IO.
//!
//! smoltcp ignores selective acknowledgements, and waits a second if one window has lost two
//! segments. A slow link drops several whenever its queue is full. So smoltcp only sends each byte
//! once, as far as [`Sender::window`] allows, and this sends it again: RFC 6675 with forward
//! acknowledgement, and the timer of RFC 6298. The congestion window follows the Reno-friendly
//! region of CUBIC (RFC 9438 section 4.3), which decides at the windows that our buffers allow.
//!
//! All positions count bytes from the first one that is not acknowledged.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::stack::limits::{
    BUFFER_LENGTH_MAX, RETRANSMISSION_MARGIN, RETRANSMISSION_TIMEOUT_FIRST,
    RETRANSMISSION_TIMEOUT_MAX, SACK_RANGES_MAX,
};

/// Segments of the first window (RFC 6928).
const INITIAL_SEGMENTS: usize = 10;
/// A gap is a loss, and not reordering, when this many later segments have arrived.
const REORDERING_SEGMENTS: usize = 3;

pub(super) struct Sender {
    /// The data that was sent.
    flight: VecDeque<u8>,
    /// The parts of it that have arrived, sorted and apart from each other.
    arrived: Vec<Range<usize>>,
    /// The gaps before this position are lost...
    lost: usize,
    /// ...and those before this one were sent again.
    resent: usize,
    /// Losses before this position belong to a congestion event that has already reduced the
    /// window.
    recovery: usize,
    /// Bytes of a segment.
    mss: usize,
    congestion_window: usize,
    slow_start_threshold: usize,
    /// Bytes that were acknowledged since the window last grew.
    credit: usize,
    timer: Timer,
}

#[derive(Default)]
struct Timer {
    /// The smoothed round-trip time, and its variation.
    round_trip: Option<(Duration, Duration)>,
    /// The end of the data whose round trip is being measured, and when it was sent.
    timed: Option<(usize, Instant)>,
    /// Timeouts since the last measurement.
    backoff: u32,
    deadline: Option<Instant>,
}

impl Sender {
    pub(super) fn new(mss: usize) -> Self {
        Self {
            flight: VecDeque::new(),
            arrived: vec![],
            lost: 0,
            resent: 0,
            recovery: 0,
            mss,
            congestion_window: INITIAL_SEGMENTS * mss,
            slow_start_threshold: usize::MAX,
            credit: 0,
            timer: Timer::default(),
        }
    }

    /// Bytes that were sent, and are not acknowledged.
    pub(super) fn sent(&self) -> usize {
        self.flight.len()
    }

    /// The position up to which new data may be sent.
    pub(super) fn window(&self) -> usize {
        self.congestion_window
            .saturating_sub(self.missing(0..self.sent()))
            + self.sent()
    }

    /// Notes new data.
    pub(super) fn handle_sent(&mut self, data: &[u8], now: Instant) {
        if !data.is_empty() {
            self.flight.extend(data);
            self.timer.timed.get_or_insert((self.flight.len(), now));
            self.timer
                .deadline
                .get_or_insert(now + self.timer.timeout());
        }
    }

    /// Notes that the first `length` bytes have arrived, and also the `ranges` after them (RFC
    /// 2018). Those count from the new beginning.
    pub(super) fn handle_acknowledgement(
        &mut self,
        length: usize,
        ranges: impl Iterator<Item = Range<usize>>,
        now: Instant,
    ) {
        self.advance(length.min(self.sent()), now);
        ranges.for_each(|range| self.add_arrived(range));
        let Some(last) = self.arrived.last() else {
            return;
        };
        let arrived: usize = self.arrived.iter().map(Range::len).sum();
        if self.recovery > 0 || arrived >= REORDERING_SEGMENTS * self.mss {
            self.lost = self.lost.max(last.end);
            self.reduce_window();
        }
    }

    fn advance(&mut self, length: usize, now: Instant) {
        if length == 0 {
            return;
        }
        self.grow_window(length);
        self.flight.drain(..length);
        let shift = |position: usize| position.saturating_sub(length);
        self.arrived
            .iter_mut()
            .for_each(|range| *range = shift(range.start)..shift(range.end));
        self.arrived.retain(|range| !range.is_empty());
        [self.lost, self.resent, self.recovery] =
            [self.lost, self.resent, self.recovery].map(shift);
        match self.timer.timed.take() {
            Some((end, sent)) if end <= length => {
                self.timer.measure(now.saturating_duration_since(sent))
            }
            timed => self.timer.timed = timed.map(|(end, sent)| (shift(end), sent)),
        }
        self.timer.deadline = (!self.flight.is_empty()).then(|| now + self.timer.timeout());
    }

    fn add_arrived(&mut self, range: Range<usize>) {
        let mut new = range.start..range.end.min(self.sent());
        if new.is_empty() || self.arrived.len() >= SACK_RANGES_MAX {
            return;
        }
        self.arrived.retain(|old| {
            let is_apart = old.end < new.start || new.end < old.start;
            if !is_apart {
                new = new.start.min(old.start)..new.end.max(old.end);
            }
            is_apart
        });
        self.arrived.insert(
            self.arrived.partition_point(|old| old.start < new.start),
            new,
        );
    }

    fn grow_window(&mut self, acknowledged: usize) {
        // A window that is not used says nothing about the path (RFC 7661).
        if 2 * self.sent() < self.congestion_window {
            return;
        }
        if self.congestion_window < self.slow_start_threshold {
            self.congestion_window =
                (self.congestion_window + acknowledged).min(self.slow_start_threshold);
        } else if self.recovery == 0 {
            self.credit += acknowledged;
            if self.credit >= self.congestion_window {
                self.credit -= self.congestion_window;
                self.congestion_window += self.mss * 9 / 17;
            }
        }
        self.congestion_window = self.congestion_window.min(BUFFER_LENGTH_MAX);
    }

    /// Reacts to a loss, once for each window of data.
    fn reduce_window(&mut self) {
        if self.recovery > 0 {
            return;
        }
        // The first slow start has doubled the window since the loss.
        let tenths = if self.slow_start_threshold == usize::MAX {
            5
        } else {
            7
        };
        self.slow_start_threshold = (self.congestion_window * tenths / 10).max(2 * self.mss);
        self.congestion_window = self.slow_start_threshold;
        self.credit = 0;
        self.recovery = self.sent();
    }

    /// Writes the next lost segment into `buffer`, if the window has room for it. Returns its
    /// positions.
    pub(super) fn poll_retransmission(
        &mut self,
        buffer: &mut [u8],
        now: Instant,
    ) -> Option<Range<usize>> {
        if self.timer.deadline.is_some_and(|deadline| deadline <= now) {
            self.handle_timeout(now);
        }

        let covering = self
            .arrived
            .iter()
            .find(|range| range.contains(&self.resent));
        let start = covering.map_or(self.resent, |range| range.end);
        let next = self.arrived.iter().find(|range| range.start > start);
        let end = next
            .map_or(self.lost, |range| range.start)
            .min(self.lost)
            .min(start + self.mss);

        let in_network = self.missing(0..self.resent) + self.missing(self.lost..self.sent());
        // Everything else waits for the first gap, so that goes at once.
        if start >= end || (start > 0 && in_network >= self.congestion_window) {
            return None;
        }

        if start == 0 {
            self.timer.deadline = Some(now + self.timer.timeout());
        }
        self.resent = end;
        // An acknowledgement would not tell which copy it answers (Karn's algorithm).
        self.timer.timed = None;

        buffer
            .iter_mut()
            .zip(self.flight.range(start..end))
            .for_each(|(into, byte)| *into = *byte);
        Some(start..end)
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.reduce_window();
        self.congestion_window = self.mss;
        // The peer may have discarded what it has reported.
        self.arrived.clear();
        [self.lost, self.resent, self.recovery] = [self.sent(), 0, self.sent()];
        self.timer.backoff = self.timer.backoff.saturating_add(1);
        self.timer.deadline = Some(now + self.timer.timeout());
    }

    /// When to call [`Sender::poll_retransmission`], if no acknowledgement arrives before.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timer.deadline
    }

    /// Frees the memory, if there is no data in it.
    pub(super) fn shrink(&mut self) {
        if self.flight.is_empty() {
            self.flight = VecDeque::new();
        }
    }

    /// The bytes in a range that have not arrived.
    fn missing(&self, within: Range<usize>) -> usize {
        let overlap =
            |range: &Range<usize>| (range.start.max(within.start)..range.end.min(within.end)).len();
        within.len() - self.arrived.iter().map(overlap).sum::<usize>()
    }
}

impl Timer {
    fn measure(&mut self, sample: Duration) {
        let (smoothed, variation) = self.round_trip.unwrap_or((sample, sample / 2));
        self.round_trip = Some((
            (smoothed * 7 + sample) / 8,
            (variation * 3 + smoothed.abs_diff(sample)) / 4,
        ));
        self.backoff = 0;
    }

    fn timeout(&self) -> Duration {
        let measured = self
            .round_trip
            .map(|(smoothed, variation)| smoothed + RETRANSMISSION_MARGIN.max(variation * 4));
        let timeout = measured.unwrap_or(RETRANSMISSION_TIMEOUT_FIRST);
        timeout
            .saturating_mul(2_u32.saturating_pow(self.backoff))
            .min(RETRANSMISSION_TIMEOUT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::{empty, from_fn};

    use super::*;

    const MSS: usize = 100;

    /// A sender whose first window is on its way. Each byte is the number of its segment.
    fn sending(now: Instant) -> Sender {
        let mut sender = Sender::new(MSS);
        (0..INITIAL_SEGMENTS as u8).for_each(|number| sender.handle_sent(&[number; MSS], now));
        sender
    }

    /// The numbers of the segments that are sent again.
    fn resent(sender: &mut Sender, now: Instant) -> Vec<u8> {
        let mut buffer = [0; MSS];
        from_fn(|| {
            sender
                .poll_retransmission(&mut buffer, now)
                .map(|_| buffer[MSS - 1])
        })
        .collect()
    }

    #[test]
    fn all_gaps_of_a_window_are_sent_again_at_once_and_reduce_it_once() {
        let now = platform::clock::now();
        let mut sender = sending(now);
        sender.handle_acknowledgement(0, [100..200, 300..400].into_iter(), now);
        assert!(
            resent(&mut sender, now).is_empty(),
            "that may be reordering"
        );
        sender.handle_acknowledgement(0, [600..800, 700..5000].into_iter(), now);
        assert_eq!(resent(&mut sender, now), [0, 2, 4, 5]);
        sender.handle_acknowledgement(200, empty(), now);
        assert!(resent(&mut sender, now).is_empty());
        sender.handle_acknowledgement(800, empty(), now);
        assert_eq!((sender.window(), sender.deadline()), (5 * MSS, None));
    }

    #[test]
    fn after_a_timeout_it_starts_slowly_and_waits_longer() {
        let now = platform::clock::now();
        let mut sender = sending(now);
        let first = sender.deadline().unwrap();
        assert_eq!(resent(&mut sender, first), [0]);
        assert_eq!(sender.deadline(), Some(first + 2 * (first - now)));
        sender.handle_acknowledgement(MSS, empty(), first);
        assert_eq!(resent(&mut sender, first), [1, 2]);
        assert_eq!(sender.window(), sender.sent());
    }
}
