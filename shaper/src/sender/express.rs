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
}

impl Express {
    /// Returns whether there was room for the packet.
    pub(super) fn push(&mut self, packet: Packet, now: Instant) -> bool {
        if self.memory + packet.memory() > EXPRESS_BYTES_MAX {
            return false;
        }

        if packet.class == Class::RealTime {
            let until = self.real_time_until.map_or(now, |until| until.max(now));
            let until = until + REAL_TIME_INTERVAL_MAX;
            self.real_time_until = Some(until.min(now + 2 * REAL_TIME_HOLD));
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
        self.real_time_until > Some(now + REAL_TIME_HOLD)
    }
}
