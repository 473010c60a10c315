//! A complete run from a seed: create a network, disturb it, heal it, and check that all machines
//! are connected again.

mod actions;
mod administration;
mod forgery;
mod together;

use crate::machine::{Activity, MachineState};
use crate::network::Conditions;
use crate::random::Random;
use crate::world::{Family, Violation, World, any_member};
use node::JoinError;
use node::View;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
pub use together::{apart, is_together};
use wire::enrolment::EnrolmentRefusal;
use wire::handshake::Suite;
use wire::invite::InviteRole;

/// Maximum number of machines at the beginning.
const MACHINES_MAX: usize = 6;
/// All machines must be connected within this time after healing: the longest interval between two
/// initiations, and some time for the handshakes that follow.
const TOGETHER: Duration = Duration::from_secs(60);
/// Nodes must abandon a dead path within this time if they send packets on it.
const NOTICE: Duration = Duration::from_secs(10);
/// Datagrams that an idle node may send per peer during [`IDLE`]: probes and their replies, every
/// 25 s from each side behind NATs, and one round of link states, which are sent every 30 s at most,
/// with the gossip and summaries that follow.
const IDLE_DATAGRAMS_PER_PEER: u64 = 13;
/// Datagrams that an idle node may send per machine that disappears during [`IDLE`]: four probes
/// and five initiations, each to both families' addresses and to the previous address.
const IDLE_DATAGRAMS_PER_GONE: u64 = 27;
/// An idle peer is checked every 3 s and replies. The admin's periodic checks cause the other
/// wakes.
const IDLE_WAKES_PER_PEER: u64 = 25;
/// How long idle nodes are observed.
const IDLE: Duration = Duration::from_secs(30);

/// Summary of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outcome {
    /// Hash of everything that happened.
    pub trace: u64,
    /// Inner packets sent.
    pub sent: usize,
    /// Inner packets that arrived.
    pub arrived: usize,
    /// Virtual time that has passed.
    pub took: Duration,
}

/// A failed run.
#[derive(Debug)]
pub struct Failure {
    /// The broken invariant.
    pub violation: Violation,
    /// The last lines of the trace, if they were recorded.
    pub lines: Vec<String>,
}

struct Scenario {
    world: World,
    random: Random,
    families: Vec<Family>,
    /// Number of addresses that were assigned, so that each is unique.
    addresses: u16,
    left: Vec<usize>,
    invites: Vec<wire::Invite>,
    backups: Vec<administration::Backup>,
}

/// Runs the scenario of a seed.
///
/// # Errors
/// Returns the first broken invariant.
pub fn run(seed: u64, keep_lines: bool) -> Result<Outcome, Failure> {
    let mut random = Random::new(seed);
    let families = match random.below(4) {
        0 => vec![Family::V4],
        1 => vec![Family::V6],
        _ => vec![Family::V4, Family::V6],
    };
    let mut world = World::new(random.u64());
    world.shapes = !seed.is_multiple_of(4);
    if keep_lines {
        world.trace.keep_lines();
    }
    let mut scenario = Scenario {
        world,
        random,
        families,
        addresses: 0,
        left: vec![],
        invites: vec![],
        backups: vec![],
    };
    match scenario.play() {
        Ok(()) => Ok(scenario.outcome()),
        Err(violation) => {
            let mut lines: Vec<String> = scenario.world.trace.lines().map(str::to_owned).collect();
            if keep_lines {
                lines.extend(scenario.states());
            }
            Err(Failure { violation, lines })
        }
    }
}

impl Scenario {
    fn play(&mut self) -> Result<(), Violation> {
        self.set_up()?;

        // In half of the runs, admins are busy.
        let (administration, steps) = *self.random.one_of(&[(0, 30), (700, 60)]);
        for _ in 0..self.random.below(steps) + 5 {
            let pause = self
                .random
                .duration(Duration::ZERO, Duration::from_millis(1200));
            self.world.run_for(pause)?;
            if self.random.per_mille(administration) {
                self.administer()?;
            } else {
                self.act()?;
            }
        }
        self.heal()?;
        self.meet()?;
        self.idle()
    }

    /// One line for each running machine, with its problems.
    fn states(&self) -> impl Iterator<Item = String> {
        let machines = self.world.machines().iter().enumerate();
        machines.filter_map(|(number, machine)| {
            let View { own, problems, .. } = self.world.view(number)?;
            let entries = machine.node()?.membership().ledger().len();
            let (id, name, is_admin) = (own.node.short(), own.name, own.roles.admin);
            Some(format!(
                "m{number} is {id} {name}, admin: {is_admin}, {entries} entries, {problems:?}\n"
            ))
        })
    }

    fn outcome(&self) -> Outcome {
        let packets = self.world.packets().all();
        Outcome {
            trace: self.world.trace.hash(),
            sent: packets.len(),
            arrived: packets
                .iter()
                .filter(|packet| packet.arrived.is_some())
                .count(),
            took: self.world.at(),
        }
    }

    /// Creates the network and enrols all machines, under imperfect conditions.
    fn set_up(&mut self) -> Result<(), Violation> {
        self.world.network.conditions = self.conditions(100);
        let founder = self.add_machine();
        self.world.found(founder, "10.77.0.0/24");
        for _ in 0..self.random.below(MACHINES_MAX - 1) + 1 {
            let joiner = self.add_machine();
            let is_admin = self.random.per_mille(250);
            let issuer = if is_admin { founder } else { self.any_admin() };
            let role = if is_admin {
                InviteRole::Admin
            } else {
                InviteRole::Member
            };
            let request = node::InviteRequest {
                role,
                ..any_member()
            };
            let Some(invite) = self.world.invite(issuer, &request) else {
                continue;
            };
            while !self.world.machines()[joiner].is_enrolled() {
                self.world.join(joiner, &invite);
                let over = |world: &World| world.machines()[joiner].joined.is_some();
                self.world.run_until(Duration::from_secs(30), over)?;
                match self.world.machines()[joiner].joined {
                    Some(
                        Ok(_)
                        | Err(JoinError::NoAnswer | JoinError::Refused(EnrolmentRefusal::NeedsAdmin)),
                    ) => {}
                    other => {
                        return Err(Violation(format!(
                            "machine {joiner} cannot join: {other:?}"
                        )));
                    }
                }
            }
        }
        Ok(())
    }

    fn add_machine(&mut self) -> usize {
        let number = self.world.machines().len();
        // Some machines request the same name, and receive a numbered one.
        let name = if self.random.per_mille(300) {
            "twin".to_owned()
        } else {
            format!("m{number}")
        };
        let addresses = self.new_addresses();
        let machine = self
            .world
            .add_machine(name.parse().expect("the name is a valid label"), addresses);
        let rekey_after = [3, 20, 120, 120][self.random.below(4)];
        let aes = self.random.per_mille(500);
        let ahead = self.random.below(1800) as i64;
        let added = self.world.machine_mut(machine);
        added.rekey_after = Duration::from_secs(rekey_after);
        added.clock_ahead_s = ahead;
        if !aes {
            added.suites = vec![Suite::ChaCha20Poly1305];
        }
        machine
    }

    /// Unused addresses in the families of the scenario.
    fn new_addresses(&mut self) -> Vec<SocketAddr> {
        self.addresses += 1;
        let [high, low] = self.addresses.to_be_bytes();
        let port = 1024 + self.random.below(60_000) as u16;
        let address = |family: &Family| match family {
            Family::V4 => IpAddr::V4(Ipv4Addr::new(198, 18, high, low)),
            Family::V6 => IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, self.addresses)),
        };
        self.families
            .iter()
            .map(|family| SocketAddr::new(address(family), port))
            .collect()
    }

    /// Random conditions with probabilities of at most `worst` per thousand.
    fn conditions(&mut self, worst: usize) -> Conditions {
        let mut chance = || self.random.below(2) as u32 * self.random.below(worst + 1) as u32;
        let loss = chance();
        let duplication = chance();
        let damage = chance();
        let jitter = [0, 1, 20, 200][self.random.below(4)];
        Conditions {
            delay: self
                .random
                .duration(Duration::from_micros(200), Duration::from_millis(150)),
            jitter: Duration::from_millis(jitter),
            loss,
            duplication,
            damage,
        }
    }

    /// Restores good conditions and waits until all machines are connected.
    fn heal(&mut self) -> Result<(), Violation> {
        self.world.network.conditions = Conditions::GOOD;
        self.world.network.heal();
        for machine in 0..self.world.machines().len() {
            let disk = &mut self.world.machine_mut(machine).disk;
            (disk.failure, disk.slowness) = (0, None);
            if !self.left.contains(&machine)
                && matches!(self.world.machines()[machine].state, MachineState::Off)
            {
                self.world.start(machine);
            }
        }
        self.come_together()?;
        // Some nodes may still use a path that died unnoticed. Packets reveal it.
        self.greet();
        self.world.run_for(NOTICE)?;
        self.come_together()
    }

    fn come_together(&mut self) -> Result<(), Violation> {
        let end = self.world.at() + TOGETHER;
        while self.world.at() < end {
            self.settle_problems();
            if self.world.run_until(NOTICE, is_together)? {
                return Ok(());
            }
        }
        let why = apart(&self.world).unwrap_or_default();
        Err(Violation(format!("{TOGETHER:?} after healing: {why}")))
    }

    /// Each member sends a packet to every other member in both families. Returns the numbers of
    /// the packets.
    fn greet(&mut self) -> Vec<usize> {
        let members = together::required(&self.world);
        let mut greetings = vec![];
        for &from in &members {
            for &to in members.iter().filter(|to| **to != from) {
                for family in [Family::V4, Family::V6] {
                    greetings.extend(self.world.send(from, to, family));
                }
            }
        }
        greetings
    }

    /// Checks that every packet arrives.
    fn meet(&mut self) -> Result<(), Violation> {
        let greetings = self.greet();
        self.world.run_for(Duration::from_millis(500))?;
        for number in greetings {
            let sent = self.world.packets().get(number);
            if sent.arrived.is_none() {
                let text = format!("packet {number} from {} to {} is lost", sent.from, sent.to);
                return Err(Violation(text));
            }
        }
        Ok(())
    }

    /// Checks that idle nodes send little and have no staged packets left.
    fn idle(&mut self) -> Result<(), Violation> {
        self.world.run_for(Duration::from_secs(5))?;
        for machine in 0..self.world.machines().len() {
            let staged = self
                .world
                .machine_mut(machine)
                .up()
                .map_or(0, |up| up.staged);
            if staged > 0 {
                return Err(Violation(format!(
                    "idle machine {machine} keeps {staged} packets"
                )));
            }
        }
        let up = self
            .world
            .machines()
            .iter()
            .filter(|machine| machine.is_up());
        if up.clone().any(|machine| machine.rekey_after < IDLE * 3) {
            return Ok(());
        }
        let others = up.count() as u64;
        let gone = self.world.machines().len() as u64 - others;
        let datagrams_max = others * IDLE_DATAGRAMS_PER_PEER + gone * IDLE_DATAGRAMS_PER_GONE;
        let before: Vec<_> = self
            .world
            .machines()
            .iter()
            .map(|machine| machine.activity)
            .collect();
        self.world.run_for(IDLE)?;
        for machine in together::required(&self.world) {
            let after = self.world.machines()[machine].activity;
            let wakes = after.wakes - before[machine].wakes;
            // Relayed datagrams do not count: they belong to the two nodes that communicate.
            let own = |activity: Activity| activity.datagrams - activity.carried;
            let datagrams = own(after) - own(before[machine]);
            if wakes > 15 + others * IDLE_WAKES_PER_PEER || datagrams > datagrams_max {
                let text = format!(
                    "idle machine {machine} wakes {wakes} times, sends {datagrams} in {IDLE:?}"
                );
                return Err(Violation(text));
            }
        }
        Ok(())
    }
}
