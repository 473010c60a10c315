//! A seeded history of service names: machines publish, look up and withdraw services, are
//! partitioned, killed and restarted. The history must satisfy three properties:
//!
//! * **Monotonic reads.** A machine that has seen an instance never sees an older version of it
//!   again, and never sees an instance again that it saw withdrawn. This memory survives
//!   `hopmesh down`, but not a crash.
//! * **No takeover.** The oldest member is malicious and claims the names of others. After all
//!   machines have seen that an admin attested a claim, the owner keeps the name, unless it
//!   withdraws or all machines that knew of the attestation crash.
//! * **Convergence.** Within ten seconds after all machines are connected again, all see the same
//!   services: those that are published.
//!
//! In some histories, each machine may hold so few records that it holds only one shard, and
//! queries others for the remaining names.

use crate::network::Conditions;
use crate::random::Random;
use crate::scenario::{Failure, is_together};
use crate::world::{Violation, World, any_member};
use node::{HealthCheck, NameStatus, OwnershipBasis, PublishedService, Sharing, Zone};
use registry::limits::FULL_REPLICATION_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use wire::service::Protocol;
use wire::{Name, NodeId, ShardKey};

/// Number of machines in a history.
const MACHINES: usize = 4;
/// Number of machines in a history with shards: enough that each half of the records still has some
/// holders.
const SHARDED_MACHINES: usize = 12;
/// Maximum number of service records and claims that each of them holds.
const SHARD_RECORDS_MAX: usize = 20;
/// One history in this many has shards.
const SHARDED_EVERY: u64 = 12;
/// A lookup is answered within this time.
const ANSWER: Duration = Duration::from_millis(2500);
/// The malicious machine. The founder is the admin, and this is the oldest member after it.
const EVIL: usize = 1;
/// Names that the machines compete for.
const NAMES: [&str; 3] = ["web", "db", "mail"];
/// Names in histories with shards.
const SHARDED_NAMES: [&str; 10] = [
    "web", "db", "mail", "wiki", "chat", "git", "music", "photos", "print", "backup",
];
/// The label that contains the number of a publication.
const NUMBER: &str = "number";
/// All machines must see the same within this time after they are connected.
const CONVERGENCE: Duration = Duration::from_secs(10);
/// All machines are connected this long after healing: the longest interval between two
/// initiations, and some time for the handshakes that follow.
const TOGETHER: Duration = Duration::from_secs(60);

/// Identifies an instance: its name and its publisher.
type Key = (Name, NodeId);

/// The names that a machine sees, with their owners and instances.
#[derive(Debug, PartialEq, Eq, Default)]
pub struct Picture {
    /// The owner of each name.
    pub owners: BTreeMap<Name, NodeId>,
    /// Number and health of each valid instance.
    pub instances: BTreeMap<(Name, NodeId), (u64, bool)>,
}

/// The names that a machine sees without lookups. `None` if it does not run.
#[must_use]
pub fn picture(world: &World, machine: usize) -> Option<Picture> {
    let zone = world.zone(machine)?;
    let mut picture = Picture::default();
    zone.services
        .keys()
        .for_each(|name| picture.take(name, &zone));
    Some(picture)
}

impl Picture {
    /// Replaces the entries of one name with those of a zone.
    fn take(&mut self, name: &Name, zone: &Zone) {
        self.owners.remove(name);
        self.instances.retain(|(other, _), _| other != name);
        let Some(service) = zone.services.get(name) else {
            return;
        };
        self.owners.insert(name.clone(), service.owner);
        for instance in &service.instances {
            let number = instance
                .labels
                .get(NUMBER)
                .and_then(|number| number.parse().ok());
            let seen = (number.unwrap_or_default(), instance.is_healthy);
            self.instances.insert((name.clone(), instance.node), seen);
        }
    }
}

/// The names that a machine sees, including those it looked up. `None` if a lookup was not
/// answered.
fn whole_picture(world: &World, machine: usize) -> Option<Picture> {
    let mut whole = picture(world, machine)?;
    for name in unknown(world, machine) {
        let told = world.machines()[machine].found.get(&name)?.as_ref()?;
        whole.take(&name, told);
    }
    Some(whole)
}

/// The names that a machine has to look up; empty if it does not run.
fn unknown(world: &World, machine: usize) -> Vec<Name> {
    let Some(zone) = world.zone(machine) else {
        return vec![];
    };
    let names = SHARDED_NAMES.iter().filter_map(|name| name.parse().ok());
    names
        .filter(|name: &Name| !zone.known.covers(ShardKey::of_name(name.as_str())))
        .collect()
}

/// Whether all running machines see the same.
#[must_use]
pub fn all_agree(world: &World) -> bool {
    let mut pictures = (0..world.machines().len()).filter_map(|machine| picture(world, machine));
    let first = pictures.next();
    pictures.all(|picture| Some(picture) == first)
}

/// A publication with a unique number.
#[must_use]
pub fn numbered(name: &str, number: u64, sharing: Sharing) -> PublishedService {
    PublishedService {
        name: name.parse().expect("the name is a valid label"),
        version: None,
        protocol: Protocol::Tcp,
        port: 80,
        labels: [(NUMBER.to_owned(), number.to_string())].into(),
        ttl_s: 60,
        sharing,
        health: HealthCheck::None,
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    }
}

/// Creates a network of connected machines whose clocks differ by up to 50 minutes.
///
/// # Errors
/// Returns the first broken invariant.
pub fn network(machines: usize, random: &mut Random) -> Result<World, Violation> {
    network_of(machines, FULL_REPLICATION_MAX, random)
}

/// Like [`network`], but machines hold at most `full_replication_max` service records and claims.
fn network_of(
    machines: usize,
    full_replication_max: usize,
    random: &mut Random,
) -> Result<World, Violation> {
    let mut world = World::new(random.u64());
    for number in 0..machines {
        let address = SocketAddr::from(([198, 18, 0, number as u8 + 1], 7000));
        let machine = world.add_machine(
            format!("m{number}")
                .parse()
                .expect("the name is a valid label"),
            vec![address],
        );
        world.machine_mut(machine).full_replication_max = full_replication_max;
        world.machine_mut(machine).clock_ahead_s = random.below(3000) as i64;
        if number == 0 {
            world.found(machine, "10.77.0.0/24");
            continue;
        }
        let Some(invite) = world.invite(0, &any_member()) else {
            continue;
        };
        world.join(machine, &invite);
        world.run_until(Duration::from_secs(10), |world| world.is_up(machine))?;
    }
    if world.run_until(TOGETHER, is_together)? {
        return Ok(world);
    }
    Err(Violation("the network does not come together".to_owned()))
}

/// For each instance that a machine has seen: the lowest number that it may see from now on, and
/// whether it has seen the instance since its last start. Instances are not written to disk, so a
/// missing instance proves nothing after a start.
type Floors = BTreeMap<Key, (u64, bool)>;

struct History {
    world: World,
    random: Random,
    /// For each machine, the names that it publishes, with number and health.
    published: Vec<BTreeMap<Name, (u64, bool)>>,
    floors: Vec<Floors>,
    /// Owners of attested names, and the machines that have known of the attestation ever since.
    attested: BTreeMap<Name, (NodeId, BTreeSet<usize>)>,
    numbers: u64,
    /// Whether more was published than the machines may hold. Records are lost then, so convergence
    /// is not checked.
    overflows: bool,
}

/// Runs the history of a seed.
///
/// # Errors
/// Returns the first broken invariant.
pub fn run(seed: u64, keep_lines: bool) -> Result<(), Failure> {
    let mut random = Random::new(seed);
    let is_sharded = seed.is_multiple_of(SHARDED_EVERY);
    let (machines, max) = if is_sharded {
        (SHARDED_MACHINES, SHARD_RECORDS_MAX)
    } else {
        (MACHINES, FULL_REPLICATION_MAX)
    };
    let world = network_of(machines, max, &mut random).map_err(|violation| Failure {
        violation,
        lines: vec![],
    })?;
    let mut history = History {
        world,
        random,
        published: vec![BTreeMap::new(); machines],
        floors: vec![Floors::new(); machines],
        attested: BTreeMap::new(),
        numbers: 0,
        overflows: false,
    };
    if keep_lines {
        history.world.trace.keep_lines();
    }
    history.play().map_err(|violation| {
        let lines = history.world.trace.lines().map(str::to_owned).collect();
        Failure { violation, lines }
    })
}

impl History {
    fn play(&mut self) -> Result<(), Violation> {
        let chance = |random: &mut Random| (random.below(2) * random.below(100)) as u32;
        self.world.network.conditions = Conditions {
            delay: self
                .random
                .duration(Duration::from_millis(1), Duration::from_millis(100)),
            jitter: Duration::from_millis([0, 20, 200][self.random.below(3)]),
            loss: chance(&mut self.random),
            duplication: chance(&mut self.random),
            damage: 0,
        };
        let acts = (self.random.below(30) + 10) * self.published.len() / MACHINES;
        for _ in 0..acts {
            self.act();
            let pause = self
                .random
                .duration(Duration::ZERO, Duration::from_millis(1500));
            self.pass(pause)?;
        }
        self.heal()?;
        self.converge()?;
        self.check_attested()?;
        // The result must remain stable while every lease expires several times.
        self.pass(Duration::from_secs(100))?;
        self.converge()?;
        self.check_attested()
    }

    fn act(&mut self) {
        let machines = self.published.len();
        let machine = self.random.below(machines);
        let names: &[&str] = if machines == MACHINES {
            &NAMES
        } else {
            &SHARDED_NAMES
        };
        let name = *self.random.one_of(names);
        match self.random.below(20) {
            0..=6 => self.register(machine, name),
            7..=9 => self.withdraw(machine, name),
            10..=12 => self.change_health(machine, name),
            13 => self.world.network.groups = (0..machines).map(|_| self.random.below(2)).collect(),
            14 => self.world.network.heal(),
            15 => {
                self.world.kill(machine);
                self.floors[machine].clear();
                self.forget(machine);
            }
            16 => {
                self.world.stop(machine);
                self.forget(machine);
                self.floors[machine]
                    .values_mut()
                    .for_each(|(_, is_there)| *is_there = false);
            }
            17 if machines == MACHINES => self.squat(name),
            _ => (0..machines).for_each(|machine| self.world.start(machine)),
        }
    }

    fn register(&mut self, machine: usize, name: &str) {
        self.numbers += 1;
        let sharing = [Sharing::Owner, Sharing::Members][self.random.below(2)].clone();
        let definition = numbered(name, self.numbers, sharing);
        let key = definition.name.clone();
        if let Some(Ok(())) = self.world.publish(machine, definition) {
            let published = self.published[machine].entry(key).or_insert((0, true));
            published.0 = self.numbers;
        }
    }

    /// The malicious machine claims a name, whether or not it has an owner. Its daemon is killed
    /// and restarted for that.
    fn squat(&mut self, name: &str) {
        self.numbers += 1;
        let definition = numbered(name, self.numbers, Sharing::Owner);
        self.published[EVIL].insert(definition.name.clone(), (self.numbers, true));
        self.world.squat(EVIL, definition);
        self.floors[EVIL].clear();
        self.forget(EVIL);
        for (name, (_, is_healthy)) in &mut self.published[EVIL] {
            *is_healthy = true;
            self.world.report_health(EVIL, name, true);
        }
    }

    /// Removes a machine from those that know of attestations, because it may not have written them
    /// to disk.
    fn forget(&mut self, machine: usize) {
        self.attested.retain(|_, (_, knowing)| {
            knowing.remove(&machine);
            !knowing.is_empty()
        });
    }

    /// Records the names that all machines see as attested.
    fn note_attested(&mut self) {
        if self.published.len() != MACHINES {
            // With shards, not every machine knows the owner of every name.
            return;
        }
        let zones: Option<Vec<_>> = (0..MACHINES)
            .map(|machine| self.world.zone(machine))
            .collect();
        let Some(zones) = zones else { return };
        for (name, service) in &zones[0].services {
            let is_same = |zone: &Zone| {
                let other = zone.services.get(name);
                other.is_some_and(|other| {
                    (other.owner, other.basis) == (service.owner, OwnershipBasis::Attested)
                })
            };
            // A name may remain visible for a moment after its owner has withdrawn it.
            let owner = self
                .world
                .machine_of(&service.owner)
                .expect("nodes are machines");
            let is_wanted = self.published[owner].contains_key(name);
            if is_wanted && zones.iter().all(|zone| is_same(zone)) {
                self.attested
                    .insert(name.clone(), (service.owner, (0..MACHINES).collect()));
            }
        }
    }

    fn check_attested(&self) -> Result<(), Violation> {
        let owners = picture(&self.world, 0).unwrap_or_default().owners;
        let lost = self
            .attested
            .iter()
            .find(|(name, (owner, _))| owners.get(*name) != Some(owner));
        lost.map_or(Ok(()), |(name, (owner, _))| {
            Err(Violation(format!(
                "{name} was attested to be {owner:?}'s, and is {:?}'s",
                owners.get(name)
            )))
        })
    }

    fn withdraw(&mut self, machine: usize, name: &str) {
        let name: Name = name.parse().expect("the name is a valid label");
        if let Some(Ok(())) = self.world.unpublish(machine, &name, None) {
            self.published[machine].remove(&name);
            let node = self.world.machines()[machine].id();
            self.attested
                .retain(|other, (owner, _)| *other != name || *owner != node);
        }
    }

    fn change_health(&mut self, machine: usize, name: &str) {
        let name: Name = name.parse().expect("the name is a valid label");
        let is_healthy = self.random.per_mille(500);
        if self.world.is_up(machine)
            && let Some(published) = self.published[machine].get_mut(&name)
        {
            published.1 = is_healthy;
            self.world.report_health(machine, &name, is_healthy);
        }
    }

    /// Advances virtual time, and checks all machines every 100 ms.
    fn pass(&mut self, duration: Duration) -> Result<(), Violation> {
        let end = self.world.at() + duration;
        while self.world.at() < end {
            let step = Duration::from_millis(100).min(end - self.world.at());
            self.world.run_for(step)?;
            for machine in 0..self.published.len() {
                self.overflows |= self.world.held(machine).is_some_and(|held| held.overflows);
                self.read(machine)?;
            }
            self.note_attested();
        }
        Ok(())
    }

    /// Checks that a machine sees nothing older than before.
    fn read(&mut self, machine: usize) -> Result<(), Violation> {
        let (Some(picture), Some(zone)) = (picture(&self.world, machine), self.world.zone(machine))
        else {
            return Ok(());
        };
        let floors = &mut self.floors[machine];
        for (key, (number, _)) in &picture.instances {
            let (floor, is_there) = floors.entry(key.clone()).or_default();
            if number < floor {
                let text = format!(
                    "machine {machine} sees {} {number} of {:?} after {floor}",
                    key.0, key.1
                );
                return Err(Violation(text));
            }
            (*floor, *is_there) = (*number, true);
        }
        for ((name, node), (floor, was_there)) in floors.iter_mut() {
            let publisher = self.world.machine_of(node).expect("nodes are machines");
            let is_current = self.published[publisher]
                .get(name)
                .is_some_and(|(number, _)| number >= floor);
            // Instances of a name's owner always count. If one is missing, the machine has seen its
            // withdrawal, unless the machine no longer holds the shard of the name.
            let is_known = zone.known.covers(ShardKey::of_name(name.as_str()));
            let would_count = is_known && picture.owners.get(name) == Some(node);
            let is_there = picture.instances.contains_key(&(name.clone(), *node));
            if would_count && !is_there && *was_there {
                // An instance that is still published disappeared with its publisher, and will
                // return with it.
                (*floor, *was_there) = (*floor + u64::from(!is_current), false);
            }
        }
        Ok(())
    }

    fn heal(&mut self) -> Result<(), Violation> {
        self.world.network.conditions = Conditions::GOOD;
        self.world.network.heal();
        (0..self.published.len()).for_each(|machine| self.world.start(machine));
        // The health of instances is not saved, so it is reported again after a start.
        for (machine, published) in self.published.iter_mut().enumerate() {
            for (name, (_, is_healthy)) in published {
                *is_healthy = true;
                self.world.report_health(machine, name, true);
            }
        }
        if self.world.run_until(TOGETHER, is_together)? {
            return Ok(());
        }
        Err(Violation(format!(
            "not together {TOGETHER:?} after healing"
        )))
    }

    fn converge(&mut self) -> Result<(), Violation> {
        let end = self.world.at() + CONVERGENCE;
        while !self.overflows {
            self.ask()?;
            let machines = 0..self.published.len();
            let pictures: Vec<_> = machines
                .map(|machine| whole_picture(&self.world, machine))
                .collect();
            let truth = pictures[0]
                .as_ref()
                .and_then(|picture| self.expected_picture(&picture.owners));
            if truth.is_some() && pictures.iter().all(|picture| *picture == truth) {
                return Ok(());
            }
            if self.world.at() >= end {
                return Err(Violation(format!(
                    "{truth:#?} is published, {pictures:#?} is seen"
                )));
            }
            self.pass(Duration::from_millis(100))?;
        }
        Ok(())
    }

    /// Every machine looks up the names that it does not know, and waits for the answers.
    fn ask(&mut self) -> Result<(), Violation> {
        let machines = 0..self.published.len();
        let asks: Vec<(usize, Name)> = machines
            .flat_map(|m| {
                unknown(&self.world, m)
                    .into_iter()
                    .map(move |name| (m, name))
            })
            .collect();
        for (machine, name) in &asks {
            self.world.find(*machine, name);
        }
        let end = self.world.at() + ANSWER;
        let is_answered = |world: &World, (machine, name): &(usize, Name)| {
            world.machines()[*machine].found.contains_key(name)
        };
        while !asks.iter().all(|ask| is_answered(&self.world, ask)) && self.world.at() < end {
            self.world.run_for(Duration::from_millis(50))?;
        }
        Ok(())
    }

    /// The expected picture: every published instance that is valid according to its publisher, and
    /// one owner for each name. `None` while the publishers disagree with `owners`.
    fn expected_picture(&self, owners: &BTreeMap<Name, NodeId>) -> Option<Picture> {
        let mut truth = Picture {
            owners: owners.clone(),
            ..Picture::default()
        };
        let mut owned = BTreeSet::new();
        for (machine, published) in self.published.iter().enumerate() {
            let node = self.world.machines()[machine].id();
            for (name, seen) in published {
                match self.world.name_status(machine, name)? {
                    NameStatus::Held
                        if truth.owners.get(name) == Some(&node) && owned.insert(name) => {}
                    NameStatus::Shared(owner) if truth.owners.get(name) == Some(&owner) => {}
                    NameStatus::Taken(owner) if truth.owners.get(name) == Some(&owner) => continue,
                    NameStatus::Held
                    | NameStatus::Shared(_)
                    | NameStatus::Taken(_)
                    | NameStatus::Waiting
                    | NameStatus::NodeName(_) => return None,
                }
                truth.instances.insert((name.clone(), node), *seen);
            }
        }
        Some(truth)
    }
}
