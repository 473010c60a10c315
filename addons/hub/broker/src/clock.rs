//! The broker's three clocks, and how they continue after a restart.
//!
//! | clock | for | jumps |
//! |---|---|---|
//! | `now`, which the methods take | deadlines | never |
//! | the wall clock | the time between two runs | in both directions |
//! | the mesh clock | the order of retained messages | forward |
//!
//! The mesh clock is a hybrid logical clock (Kulkarni et al., 2014). Every message between hubs
//! carries the sender's reading, and the receiver's clock jumps forward to it. A value that is
//! published after its hub has heard of another one, by any route, therefore has the higher
//! reading.
//!
//! It keeps running in real time after a jump. Hubs that have once been linked thus agree on it,
//! whatever their wall clocks show, and the later of two publications also wins during a partition.

use minicbor::{Decode, Encode};

use crate::limits::{CLOCK_CEILING, CLOCK_JUMP_MIN, DOWNTIME_MAX, Time};

#[derive(Default)]
pub(crate) struct Clock {
    /// The amount by which the mesh clock is ahead of `now`.
    lead: Time,
    /// The same for the wall clock.
    wall_lead: i64,
    /// The last readings that were stored.
    stored: Readings,
    /// The mesh clock after the stored state was loaded. No stored reading is higher.
    pub at_start: Time,
    /// Whether the other hubs should learn the mesh clock at once.
    pub has_jumped: bool,
}

/// All three clocks at one moment.
#[derive(Clone, Copy, Default, Encode, Decode)]
pub(crate) struct Readings {
    #[n(0)]
    now: Time,
    #[n(1)]
    wall: Time,
    #[n(2)]
    mesh: Time,
}

impl Clock {
    /// Continues from the readings of the last run, if there are any. Also returns `now`.
    pub(crate) fn start(stored: Option<Readings>, wall: Time) -> (Self, Time) {
        let stored = stored.unwrap_or(Readings {
            now: wall,
            wall,
            mesh: wall,
        });
        // A wall clock that was behind the mesh clock, and is now near it, has been corrected. No
        // time has passed by that.
        let is_corrected = wall.abs_diff(stored.mesh) < wall.abs_diff(stored.wall);
        let elapsed = wall.saturating_sub(if is_corrected {
            stored.mesh
        } else {
            stored.wall
        });
        let now = stored.now + elapsed;
        let mut clock = Self {
            stored,
            ..Self::default()
        };
        clock.observe(stored.mesh + elapsed.min(DOWNTIME_MAX), now);
        clock.set_wall(wall, now);
        (clock, now)
    }

    pub(crate) fn mesh(&self, now: Time) -> Time {
        now + self.lead
    }

    pub(crate) fn wall(&self, now: Time) -> Time {
        now.saturating_add_signed(self.wall_lead)
    }

    pub(crate) fn set_wall(&mut self, wall: Time, now: Time) {
        self.wall_lead = wall.wrapping_sub(now).cast_signed();
        self.observe(wall, now);
    }

    /// A reading of the mesh clock that is higher than all earlier and all observed ones.
    pub(crate) fn tick(&mut self, now: Time) -> Time {
        self.lead += 1;
        self.mesh(now)
    }

    /// Makes the mesh clock jump forward to a reading. Returns that reading, lowered if no honest
    /// hub can have it.
    pub(crate) fn observe(&mut self, reading: Time, now: Time) -> Time {
        // Cap hostile readings. The cap rises twice as fast as time, so honest readings soon fall
        // below it again.
        let reading = reading.min(CLOCK_CEILING + 2 * now);
        let jump = reading.saturating_sub(self.mesh(now));
        self.lead += jump;
        self.has_jumped |= jump >= CLOCK_JUMP_MIN;
        reading
    }

    /// The value of `now` in the last readings that were stored.
    pub(crate) fn stored_at(&self) -> Time {
        self.stored.now
    }

    /// Whether a clock has jumped since the readings were stored. The next run would take that for
    /// time that has passed.
    pub(crate) fn needs_storing(&self, now: Time) -> bool {
        let elapsed = now - self.stored.now;
        self.wall(now).abs_diff(self.stored.wall + elapsed) >= CLOCK_JUMP_MIN
            || self.mesh(now).abs_diff(self.stored.mesh + elapsed) >= CLOCK_JUMP_MIN
    }

    /// The readings, which the caller stores.
    pub(crate) fn take_readings(&mut self, now: Time) -> Readings {
        self.stored = Readings {
            now,
            wall: self.wall(now),
            mesh: self.mesh(now),
        };
        self.stored
    }
}
