//! Finds the datagrams that no policer can have dropped.
//!
//! A policer is a token bucket without a queue (RFC 2697). Its bucket is empty at each loss, so it
//! allows at least the rate that arrived between two losses. We run a small bucket with that rate.
//! While ours has tokens, so has the policer's.

use super::Departure;
use crate::limits::{LIGHT_RATE_MAX, SEGMENT};
use std::time::Instant;

/// The size of our bucket in bytes. Real ones are larger.
const BUCKET: f64 = 4.0 * SEGMENT as f64;
/// The tokens that must remain after a datagram, because its delay on the way to a policer varies.
const RESERVE: f64 = SEGMENT as f64;
/// A rate is measured over at least this many bytes, so that one datagram changes it by at most 4 %.
const SPAN_BYTES_MIN: f64 = 24.0 * SEGMENT as f64;
/// And over this many seconds, because a busy sender or Wi-Fi can hold datagrams up for 3 ms.
const SPAN_MIN_S: f64 = 0.075;
/// Our bucket fills at this share of the highest of the latest rates.
const RATE_SHARE: f64 = 0.96;

/// What the losses of a path prove about a policer on it.
#[derive(Debug, Default)]
pub(super) struct Policer {
    /// The latest rates between two losses, in bytes per second.
    rates: [f64; 4],
    /// The departure of the loss that starts the next one, and the bytes that have arrived since.
    span: Option<(Instant, f64)>,
    /// The tokens that our bucket lacks, and the departure of the latest datagram.
    spent: f64,
    latest: Option<Instant>,
}

impl Policer {
    /// Handles a lost datagram. Returns whether a policer would have let it pass.
    pub(super) fn handle_loss(&mut self, sent: Departure) -> bool {
        let conforms = self.conforms(sent);
        let (start, bytes) = *self.span.get_or_insert((sent.at, 0.0));
        let seconds = sent.at.saturating_duration_since(start).as_secs_f64();
        if bytes >= SPAN_BYTES_MIN && seconds >= SPAN_MIN_S {
            self.rates.rotate_right(1);
            self.rates[0] = bytes / seconds;
            self.span = Some((sent.at, 0.0));
        }
        conforms
    }

    /// The same for a datagram that has arrived.
    pub(super) fn handle_arrival(&mut self, sent: Departure) -> bool {
        let conforms = self.conforms(sent);
        self.spent = BUCKET.min(self.spent + sent.length as f64);
        if let Some((_, bytes)) = &mut self.span {
            *bytes += sent.length as f64;
        }
        conforms
    }

    /// Forgets the rates, because the path no longer carries them.
    pub(super) fn forget_rates(&mut self) {
        (self.rates, self.span) = Default::default();
    }

    fn conforms(&mut self, sent: Departure) -> bool {
        // A call alone never shows a higher rate than its own.
        let least = if sent.is_limited { 0.0 } else { LIGHT_RATE_MAX };
        let proven = RATE_SHARE * self.rates.into_iter().fold(0.0, f64::max);

        let previous = self.latest.replace(sent.at).unwrap_or(sent.at);
        let pause = sent.at.saturating_duration_since(previous).as_secs_f64();
        self.spent = (self.spent - pause * proven.max(least)).max(0.0);
        self.spent + sent.length as f64 + RESERVE <= BUCKET
    }
}
