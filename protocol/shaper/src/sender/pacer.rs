//! Spreads datagrams over the round trip, so that they do not overflow a short queue: a token
//! bucket.

use crate::limits::{
    BURST_TIME, BURST_TIME_MAX, OVERDRAFT_MIN, SEGMENT, STREAM_RETRY, STREAM_WAIT_MAX,
};
use std::time::{Duration, Instant};

/// The pacer of one path.
#[derive(Debug)]
pub(super) struct Pacer {
    /// When the datagrams so far would have left at the exact rate.
    next: Instant,
    /// Whether a packet waits for that time now, and whether one has waited for it since the last
    /// datagram.
    is_awaited: bool,
    was_awaited: bool,
    /// How much later than that we are usually called.
    lateness: Duration,
    /// The moment of the current batch.
    latest: Option<Instant>,
    /// Since when the stream has had a backlog.
    backlog_since: Option<Instant>,
    /// A batch may contain the datagrams of this much time. Zero on UDP.
    pub(super) batch_time: Duration,
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next: now,
            is_awaited: false,
            was_awaited: false,
            lateness: Duration::ZERO,
            latest: None,
            backlog_since: None,
            batch_time: Duration::ZERO,
        }
    }

    /// Whether a datagram may leave now.
    pub(super) fn is_open(&self, now: Instant) -> bool {
        now >= self.next || (self.latest == Some(now) && now + self.batch_time > self.next)
    }

    /// Waits a moment while the stream has a backlog, unless that lasts: traffic to another peer
    /// causes it then.
    pub(super) fn set_backlog(&mut self, has_backlog: bool, now: Instant) {
        self.backlog_since = has_backlog.then(|| self.backlog_since.unwrap_or(now));
        if self
            .backlog_since
            .is_some_and(|since| now < since + STREAM_WAIT_MAX)
        {
            self.next = self.next.max(now + STREAM_RETRY);
        }
    }

    /// Notes that a packet waits only for the pacer.
    pub(super) fn await_next(&mut self) {
        (self.is_awaited, self.was_awaited) = (true, true);
    }

    /// Notes that no packet waits for it any more.
    pub(super) fn cancel(&mut self) {
        self.is_awaited = false;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.is_awaited.then_some(self.next)
    }

    /// Charges a datagram. `rate` is in bytes per second.
    pub(super) fn take(&mut self, length: usize, rate: f64, now: Instant) {
        self.latest = self.is_open(now).then_some(now);
        let late = now.saturating_duration_since(self.next);
        if std::mem::take(&mut self.was_awaited) {
            self.lateness = (self.lateness * 15 + late.min(BURST_TIME_MAX)) / 16;
        }
        let time_of = |bytes: usize| Duration::from_secs_f64(bytes as f64 / rate);
        let burst = BURST_TIME.max(self.lateness * 3 / 2).max(time_of(SEGMENT));
        self.next += late.saturating_sub(burst) + time_of(length);
        // Sparse flows do not wait for the pacer, and must not run up a debt that stops the others
        // for long.
        self.next = self
            .next
            .min(now + self.batch_time + time_of(OVERDRAFT_MIN + length));
    }
}
