//! The packets that are not repaired. Their senders see every loss and react to it or not, so
//! these packets never wait for the window or the pacer.

use crate::limits::{EXPRESS_BYTES_MAX, REAL_TIME_HOLD, REAL_TIME_INTERVAL_MAX};
use crate::packet::{Class, Packet};
use std::collections::VecDeque;
use std::time::Instant;

/// The packets between two calls of the sender, and whether they belong to a call or a game.
#[derive(Debug, Default)]
pub(super) struct Express {
    packets: VecDeque<Packet>,
    /// Their memory in bytes.
    pub(super) memory: usize,
    /// Each packet of real-time traffic adds [`REAL_TIME_INTERVAL_MAX`] to this time.
    real_time_until: Option<Instant>,
    /// Whether that time has been [`REAL_TIME_HOLD`] ahead since it last passed.
    is_steady: bool,
}

impl Express {
    /// Returns whether there was room for the packet.
    pub(super) fn push(&mut self, packet: Packet, now: Instant) -> bool {
        if self.memory + packet.memory() > EXPRESS_BYTES_MAX {
            return false;
        }

        if packet.class == Class::RealTime {
            self.count_real_time(now);
        }
        self.memory += packet.memory();
        self.packets.push_back(packet);
        true
    }

    pub(super) fn pop(&mut self) -> Option<Packet> {
        let packet = self.packets.pop_front()?;
        self.memory -= packet.memory();
        Some(packet)
    }

    /// Whether real-time packets arrive steadily. A few DNS queries do not count.
    pub(super) fn has_real_time(&self, now: Instant) -> bool {
        self.is_steady && self.real_time_until > Some(now)
    }

    fn count_real_time(&mut self, now: Instant) {
        let was_present = self.has_real_time(now);
        let ahead = self
            .real_time_until
            .unwrap_or(now)
            .saturating_duration_since(now);
        let ahead = REAL_TIME_HOLD.min(ahead + REAL_TIME_INTERVAL_MAX);

        self.real_time_until = Some(now + ahead);
        self.is_steady = was_present || ahead == REAL_TIME_HOLD;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "a test needs some instant to begin with"
    )]
    fn a_flow_near_the_threshold_begins_once_and_ends_after_its_last_packet() {
        let mut express = Express::default();
        let mut now = Instant::now();
        let mut presence = vec![];
        for ms in 0..32_000 {
            if ms % 90 == 0 && ms < 30_000 {
                express.count_real_time(now);
            }
            presence.push(express.has_real_time(now));
            now += Duration::from_millis(1);
        }

        presence.dedup();
        assert_eq!(presence, [false, true, false]);
    }
}
