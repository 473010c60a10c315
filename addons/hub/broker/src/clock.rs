//! The mesh clock, which orders retained messages. It is a hybrid logical clock (Kulkarni et al., 2014).
//!
//! Every message between hubs carries the sender's reading, and the receiver's clock jumps forward to it. A value that
//! is published after its hub has heard of another one, by any route, therefore has the higher reading.
//!
//! The clock keeps running in real time after a jump. Hubs that have once been linked thus agree on it, whatever their
//! wall clocks show, and the later of two publications also wins during a partition.

use crate::limits::{CLOCK_CEILING, CLOCK_JUMP_MIN, Time};

#[derive(Default)]
pub(crate) struct MeshClock {
    /// The amount by which the clock is ahead of the broker's own time, which the methods take as `now`.
    lead: Time,
    /// The reading after the stored state was loaded. All stored readings are at most this.
    pub at_start: Time,
    /// Whether the other hubs should learn the reading at once.
    pub has_jumped: bool,
}

impl MeshClock {
    pub(crate) fn read(&self, now: Time) -> Time {
        now + self.lead
    }

    /// A reading that is higher than all earlier and all observed ones.
    pub(crate) fn tick(&mut self, now: Time) -> Time {
        self.lead += 1;
        self.read(now)
    }

    /// Jumps forward to the reading of another clock. Returns that reading, lowered if no honest hub can have it.
    pub(crate) fn observe(&mut self, reading: Time, now: Time) -> Time {
        // Cap hostile readings. The cap rises twice as fast as time, so honest readings soon fall below it again.
        let reading = reading.min(CLOCK_CEILING + 2 * now);
        let jump = reading.saturating_sub(self.read(now));
        self.lead += jump;
        self.has_jumped |= jump >= CLOCK_JUMP_MIN;
        reading
    }
}
