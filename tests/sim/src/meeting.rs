//! Two machines without an open port, a *home* and a *laptop*, meet through the simulated DHT. Each
//! [`Case`] is a situation, with a target for the time until packets pass in both directions.

mod pair;

pub use pair::Pair;

use crate::nat::Kind;
use crate::world::Violation;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// What is between a machine and the internet. The seed chooses among the kinds of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// One or two routers that use one port for all destinations, and admit only replies. One in
    /// ten is [`Kind::LinuxOpenInput`], which an early datagram makes change its port.
    Ordinary,
    /// A hotspot or a carrier with a port per destination.
    Hard,
    /// The same with random ports. Two of them cannot be punched.
    Random,
    /// Like [`Access::Random`], with IPv6 behind a firewall, and a temporary address.
    RandomWithIpv6,
}

impl Access {
    fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Ordinary => &[Kind::PortRestricted, Kind::PortRestrictedX],
            Self::Hard => &[Kind::SymRandom, Kind::SymBlock512, Kind::SymSeq],
            Self::Random | Self::RandomWithIpv6 => &[Kind::SymRandom],
        }
    }
}

/// The moment from which the time counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The laptop joins with an invite that is between half this age and this age.
    Join(Duration),
    /// The laptop wakes at a new address, after between half this time and this time.
    Wake(Duration),
    /// The home's router gets another address, and the laptop sends a packet each second.
    Readdress {
        /// Whether the laptop has sent them before.
        was_busy: bool,
    },
}

/// A situation and its target.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// A description for reports.
    pub name: &'static str,
    /// The access of the home and of the laptop.
    pub access: [Access; 2],
    /// What happens.
    pub start: Start,
    /// The median, and the 95th percentile, in seconds.
    pub target_s: [u64; 2],
}

/// All situations. In the last two, the time ends when the laptop names the cause.
pub const CASES: [Case; 14] = {
    use Access::{Hard, Ordinary, Random, RandomWithIpv6};
    const fn case(
        name: &'static str,
        access: [Access; 2],
        start: Start,
        target_s: [u64; 2],
    ) -> Case {
        Case {
            name,
            access,
            start,
            target_s,
        }
    }
    let (join, late_join) = (Start::Join(MINUTE), Start::Join(DAY.saturating_mul(2)));
    let wake = Start::Wake(MINUTE.saturating_mul(6));
    let late_wake = Start::Wake(DAY.saturating_mul(28));
    let (busy, idle) = (
        Start::Readdress { was_busy: true },
        Start::Readdress { was_busy: false },
    );
    [
        case("join", [Ordinary; 2], join, [15, 30]),
        case("join, old invite", [Ordinary; 2], late_join, [15, 30]),
        case("wake after minutes", [Ordinary; 2], wake, [10, 25]),
        case("wake after weeks", [Ordinary; 2], late_wake, [10, 25]),
        case("new home address, busy", [Ordinary; 2], busy, [15, 30]),
        case("new home address, idle", [Ordinary; 2], idle, [15, 30]),
        case("join from a hotspot", [Ordinary, Hard], join, [30, 60]),
        case("wake on a hotspot", [Ordinary, Hard], wake, [30, 60]),
        case(
            "join a home behind a carrier",
            [Hard, Ordinary],
            join,
            [30, 60],
        ),
        case(
            "wake, home behind a carrier",
            [Hard, Ordinary],
            wake,
            [30, 60],
        ),
        case(
            "join, two hard NATs, IPv6",
            [RandomWithIpv6; 2],
            join,
            [15, 30],
        ),
        case(
            "wake, two hard NATs, IPv6",
            [RandomWithIpv6; 2],
            wake,
            [15, 30],
        ),
        case("join, two hard NATs: says why", [Random; 2], join, [60, 60]),
        case("wake, two hard NATs: says why", [Random; 2], wake, [60, 60]),
    ]
};

impl Case {
    /// Plays the situation once. Returns its time, or [`Duration::MAX`] after a failure.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn run(&self, pair: &mut Pair) -> Result<Duration, Violation> {
        let [home, laptop] = self.access;
        pair.found(home)?;
        match self.start {
            Start::Join(age) => {
                let invite = pair.invite();
                pair.let_pass(age)?;
                pair.move_laptop(laptop);
                pair.join(&invite);
            }
            Start::Wake(after) => {
                pair.enrol_at_home()?;
                pair.world.suspend(Pair::LAPTOP);
                pair.let_pass(after)?;
                pair.move_laptop(laptop);
                pair.world.resume(Pair::LAPTOP);
            }
            Start::Readdress { was_busy } => {
                pair.enrol_at_home()?;
                pair.move_laptop(laptop);
                pair.time_until_talking()?;
                pair.let_pass(10 * MINUTE)?;
                if was_busy {
                    pair.talk_for(MINUTE / 2)?;
                }
                pair.readdress_home();
            }
        }

        if self.access == [Access::Random; 2] {
            pair.time_until_explained()
        } else {
            pair.time_until_talking()
        }
    }

    /// The times of the first seeds, shortest first.
    ///
    /// # Errors
    /// Returns the first broken invariant, with its seed.
    pub fn times(&self, seeds: u64) -> Result<Vec<Duration>, Violation> {
        let run = |seed| {
            let time = self.run(&mut Pair::new(seed));
            time.map_err(|broken| Violation(format!("{}, seed {seed}: {broken}", self.name)))
        };
        let mut times = (0..seeds).map(run).collect::<Result<Vec<_>, _>>()?;
        times.sort_unstable();
        Ok(times)
    }
}

/// The time that this many of a hundred sorted times do not exceed.
#[must_use]
pub fn percentile(times: &[Duration], percent: usize) -> Duration {
    times[(times.len() * percent).div_ceil(100) - 1]
}
