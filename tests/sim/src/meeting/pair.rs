//! The two machines of a meeting, and what happens to them.

use super::{Access, DAY, MINUTE};
use crate::nat::{Behaviour, Kind};
use crate::{Activity, Conditions, Family, Random, Realm, Violation, World};
use node::{InviteRequest, JoinError};
use problem::Problem;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use wire::Invite;

const PORT: u16 = 41820;
/// The laptop sends a packet at this interval, as `ping` does.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A meeting that takes longer has failed.
const PATIENCE: Duration = Duration::from_secs(300);

/// A home and a laptop in a world with a DHT.
pub struct Pair {
    pub world: World,
    /// The segment of the home, and the one behind its outermost router.
    home: (Realm, Realm),
    random: Random,
}

impl Pair {
    /// The number of the home's machine.
    pub const HOME: usize = 0;
    /// The number of the laptop.
    pub const LAPTOP: usize = 1;

    /// Two machines that are off, at any time of the day. The path between them is as bad as that
    /// to a DHT node.
    ///
    /// # Panics
    /// Never: the names are valid.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut world = World::with_dht(random.u64());
        world.network.conditions = Conditions {
            delay: random.duration(Duration::from_millis(30), Duration::from_millis(400)),
            jitter: Duration::from_millis(5),
            loss: 50,
            ..Conditions::GOOD
        };
        world.sleep_for(random.duration(Duration::ZERO, DAY));
        for name in ["home", "laptop"] {
            world.add_machine(name.parse().expect("the name is a label"), vec![]);
        }
        Self {
            world,
            home: (Realm::INTERNET, Realm::INTERNET),
            random,
        }
    }

    /// Creates the network at home, and waits as long as a person needs for the next command.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn found(&mut self, access: Access) -> Result<(), Violation> {
        self.home = self.connect(Self::HOME, access);
        self.world.found(Self::HOME, "10.77.0.0/24");
        self.let_pass(MINUTE / 6)
    }

    /// Creates an invite at home, which lasts for a week.
    ///
    /// # Panics
    /// Before [`Pair::found`].
    pub fn invite(&mut self) -> Invite {
        let request = InviteRequest::for_one_machine(7 * DAY);
        let invite = self.world.invite(Self::HOME, &request);
        invite.expect("the home is an admin")
    }

    /// Lets the laptop join where it is.
    pub fn join(&mut self, invite: &Invite) {
        self.world.join(Self::LAPTOP, invite);
    }

    /// Lets the laptop join in the home's LAN, and stay there for a while.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn enrol_at_home(&mut self) -> Result<(), Violation> {
        let address = SocketAddr::from(([192, 168, 0, 11], PORT));
        self.world
            .carry_to(Self::LAPTOP, self.home.0, vec![address]);
        let invite = self.invite();
        self.join(&invite);
        self.let_pass(MINUTE)
    }

    /// Carries the laptop to a new place.
    pub fn move_laptop(&mut self, access: Access) {
        self.connect(Self::LAPTOP, access);
    }

    /// Gives the home's outermost router another address.
    pub fn readdress_home(&mut self) {
        let address = self.public_address();
        if let Some(nat) = self.world.nat_mut(self.home.1) {
            nat.readdress(address);
        }
    }

    /// Lets between half of this time and all of it pass. Only about the last hour is simulated,
    /// which is long enough to reach the longest pauses between searches.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn let_pass(&mut self, most: Duration) -> Result<(), Violation> {
        let time = self.random.duration(most / 2, most);
        let simulated = time.min(self.random.duration(45 * MINUTE, 75 * MINUTE));
        if simulated < time {
            self.world.sleep_for(time - simulated);
        }
        self.world.run_for(simulated)
    }

    /// The bytes that the home sends and receives, with headers, in the day after the laptop has left.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn traffic_of_a_lonely_day(&mut self) -> Result<u64, Violation> {
        self.found(Access::Ordinary)?;
        self.enrol_at_home()?;
        self.world.suspend(Self::LAPTOP);
        self.world.machine_mut(Self::HOME).activity = Activity::default();
        self.world.run_for(DAY)?;
        let day = self.world.machines()[Self::HOME].activity;
        Ok(day.dht_bytes + day.bytes + 28 * day.datagrams)
    }

    /// Pings the home from the laptop for this long.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn talk_for(&mut self, time: Duration) -> Result<(), Violation> {
        self.ping_until(time, |_, _| false).map(drop)
    }

    /// Pings the home from the laptop, and returns the time until a reply arrives.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn time_until_talking(&mut self) -> Result<Duration, Violation> {
        self.ping_until(PATIENCE, |_, has_reply| has_reply)
    }

    /// The time until the laptop's `join` or `status` says that the two NATs are the obstacle.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn time_until_explained(&mut self) -> Result<Duration, Violation> {
        self.ping_until(PATIENCE, |world, _| {
            let laptop = &world.machines()[Self::LAPTOP];
            let mut problems = world
                .view(Self::LAPTOP)
                .into_iter()
                .flat_map(|it| it.problems);
            laptop.joined == Some(Err(JoinError::HardNats))
                || problems.any(|it| matches!(it, Problem::HardNats { .. }))
        })
    }

    /// `is_over` is told whether a reply has arrived. Returns [`Duration::MAX`] after `patience`.
    fn ping_until(
        &mut self,
        patience: Duration,
        is_over: impl Fn(&World, bool) -> bool,
    ) -> Result<Duration, Violation> {
        let world = &mut self.world;
        let (began, mut next) = (world.at(), world.at());
        let (mut requests, mut replies) = (vec![], vec![]);
        while world.at() < began + patience {
            let has_arrived = |number: &usize| world.packets().get(*number).arrived.is_some();
            if is_over(world, replies.iter().any(has_arrived)) {
                return Ok(world.at() - began);
            }
            for _ in 0..requests.extract_if(.., |it| has_arrived(it)).count() {
                replies.extend(world.send(Self::HOME, Self::LAPTOP, Family::V4));
            }
            if world.at() >= next {
                next += PING_INTERVAL;
                requests.extend(world.send(Self::LAPTOP, Self::HOME, Family::V4));
            }
            world.run_for(PING_INTERVAL / 10)?;
        }
        Ok(Duration::MAX)
    }

    /// Puts a machine behind new routers. Returns its segment, and the one behind the outermost.
    fn connect(&mut self, machine: usize, access: Access) -> (Realm, Realm) {
        let kind = if access == Access::Ordinary && self.random.per_mille(100) {
            Kind::LinuxOpenInput
        } else {
            *self.random.one_of(access.kinds())
        };
        let wan = self.public_address();
        let behaviour = Behaviour {
            reuses_displaced: true,
            ..kind.into()
        };
        let outer = self.world.add_router(behaviour, Realm::INTERNET, wan);
        let mut realm = outer;
        if self.random.per_mille(300) {
            let wan = IpAddr::from([100, 64, 0, 2]);
            realm = self.world.add_router(Kind::PortRestricted, outer, wan);
        }

        // The two machines often have the same private address.
        let subnet = (machine * self.random.below(3)) as u8;
        let mut addresses = vec![IpAddr::from([192, 168, subnet, 10])];
        if access == Access::RandomWithIpv6 {
            let prefix = 0x2a00_u128 << 112 | u128::from(self.random.u64() as u32) << 64;
            let host = |_| IpAddr::V6((prefix | u128::from(self.random.u64())).into());
            addresses.extend((0..2).map(host));
        }
        let addresses = addresses.into_iter().map(|ip| (ip, PORT).into());
        self.world.carry_to(machine, realm, addresses.collect());
        (realm, outer)
    }

    /// DHT nodes on the internet ignore the benchmarking network that other scenarios use.
    fn public_address(&mut self) -> IpAddr {
        let [second, third] = self.random.bytes();
        IpAddr::from([11, second, third, 1])
    }
}
