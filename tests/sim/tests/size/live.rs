//! A large private network whose members all run, most of them behind NATs.

use super::SECOND;
use crate::crowd::{self, Calls};
use node::limits::ANCHORS_TARGET;
use node::state::StateFile;
use node::{InviteRequest, PeerState};
use sim::nat::Kind;
use sim::{Family, Machine, Random, World, any_member};
use std::array::from_fn;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;
use wire::{Name, NodeId};

const FOUNDER: usize = 0;
const MINUTE: Duration = Duration::from_secs(60);
/// Machines that enrol at the same time, and that start in the same second.
const WAVE: usize = 25;
/// After this time, the nodes have elected lighthouses, found neighbours and measured their paths.
const SETTLING_TIME: Duration = Duration::from_secs(150);
/// After this further time, the leaves have spread evenly over the lighthouses.
const REBALANCING_TIME: Duration = Duration::from_secs(180);
/// Within this time, a revocation must reach all members.
const REVOCATION_TIME_MAX: Duration = Duration::from_secs(5);
/// Events of one kind whose cost is averaged.
const EVENTS: i64 = 2;
/// The time after an event in which its traffic is measured. It includes the new network key after
/// a revocation.
const WINDOW: Duration = Duration::from_secs(15);
/// After this time, a machine that has joined must behave like any other member.
const JOIN_TIME_MAX: Duration = Duration::from_secs(20);
/// In each second, one in this many members calls another.
const MEMBERS_PER_CALL: usize = 200;

struct Company {
    world: World,
    random: Random,
    /// The running members, except for the founder and the newcomers.
    members: Vec<usize>,
    /// Machines that have recently started to join, with that time.
    newcomers: VecDeque<(usize, Duration)>,
}

/// The mean bytes that a node sends and receives for one event, above its idle traffic.
#[derive(Debug)]
struct Costs {
    join: i64,
    revocation: i64,
    name: i64,
    policy: i64,
}

impl Company {
    fn new(size: usize) -> Self {
        let mut world = crowd::internet(63);
        for _ in 0..size {
            crowd::add_machine(&mut world);
        }
        Self::of(world)
    }

    fn without_nats(size: usize, seed: u64) -> Self {
        let mut world = World::new(seed);
        world.providers = 64;
        world.homes(&vec![(Kind::Open, 1); size]);
        Self::of(world)
    }

    /// Enrols all machines, and then starts them with a copy of the founder's ledger. Otherwise each
    /// would verify the admissions of all others.
    fn of(mut world: World) -> Self {
        let size = world.machines().len();
        let members = Vec::from_iter(1..size);
        world.found(FOUNDER, "10.77.0.0/16");
        let request = InviteRequest {
            uses: None,
            ..any_member()
        };
        let invite = world.invite(FOUNDER, &request).unwrap();

        for wave in members.chunks(WAVE) {
            wave.iter().for_each(|it| world.enrol(*it, &invite));
            let are_in = |world: &World| wave.iter().all(|it| world.machines()[*it].is_enrolled());
            assert!(world.run_until(MINUTE, are_in).unwrap(), "{wave:?}");
        }
        let mut company = Self {
            world,
            random: Random::new(63),
            members,
            newcomers: VecDeque::new(),
        };
        company.set_policy();
        company.world.run_for(MINUTE).unwrap();

        for wave in company.members.clone().chunks(WAVE) {
            wave.iter().for_each(|it| company.start_with_ledger(*it));
            company.world.run_for(SECOND).unwrap();
        }
        println!("{size} members have started");
        company.world.run_for(SETTLING_TIME).unwrap();
        let bytes = crowd::traffic(&company.world).iter().sum::<u64>() / size as u64;
        println!("they have settled, with {bytes} B per node");
        company
    }

    fn start_with_ledger(&mut self, machine: usize) {
        let ledger = self.world.machines()[FOUNDER].disk.files[&StateFile::Ledger].clone();
        let disk = &mut self.world.machine_mut(machine).disk;
        let mut files = disk.files.clone();
        files.insert(StateFile::Ledger, ledger);
        disk.restore(files);

        self.world.start(machine);
        self.world
            .machine_mut(machine)
            .disk
            .discard(StateFile::Ledger);
    }

    fn join(&mut self) {
        let machine = crowd::add_machine(&mut self.world);
        let invite = self.world.invite(FOUNDER, &any_member()).unwrap();
        self.world.join(machine, &invite);
        self.newcomers.push_back((machine, self.world.at()));
    }

    fn welcome_newcomers(&mut self) {
        while let Some((machine, since)) = self.newcomers.front().copied()
            && self.world.at() >= since + JOIN_TIME_MAX
        {
            let newcomer = &self.world.machines()[machine];
            assert!(newcomer.is_up(), "{machine}: {:?}", newcomer.joined);
            self.newcomers.pop_front();
            self.members.push(machine);
        }
    }

    /// Revokes a running member that is in no call, and returns the time until all others refuse it.
    fn revoke(&mut self, calls: &Calls) -> Duration {
        let mut candidates = std::iter::repeat_with(|| self.any_member());
        let machine = candidates.find(|it| !calls.involves(*it)).unwrap();
        self.members.retain(|it| *it != machine);
        let revoked = &self.world.machines()[machine];
        let (id, name) = (revoked.id(), revoked.name.clone());
        let start = self.world.at();
        let result = self.world.command(FOUNDER, |node, now| {
            node.membership_mut().revoke(name.as_str(), now)
        });
        result.unwrap().unwrap();

        let mut unaware = self.members.clone();
        let all_know = |world: &World| {
            let state = |it: &Machine| Some(it.node()?.peering().peer(&id, world.now())?.state);
            unaware.retain(|it| state(&world.machines()[*it]) != Some(PeerState::Revoked));
            unaware.is_empty()
        };
        self.world.run_until(REVOCATION_TIME_MAX, all_know).unwrap();
        assert!(
            unaware.is_empty(),
            "{unaware:?} still accept {machine} at {:?}",
            self.world.at()
        );

        self.world.kill(machine);
        self.world.at() - start
    }

    fn rename(&mut self) {
        let machine = self.any_member();
        let old = self.world.machines()[machine].name.clone();
        let new: Name = format!("{old}-new").parse().unwrap();
        let rename = |node: &mut node::Node, now| {
            node.membership_mut()
                .rename(Some(old.as_str()), new.clone(), now)
        };
        self.world.command(FOUNDER, rename).unwrap().unwrap();
        self.world.machine_mut(machine).name = new;
    }

    /// Sets a new version of a policy that allows the simulator's packets.
    fn set_policy(&mut self) {
        let port = 1 + self.world.at().as_secs();
        let text = format!(
            "default = 'deny'\n[[allow]]\nfrom = ['node:*']\n\
             to = ['node:* proto/253', 'node:* tcp/{port}']\n"
        );
        let files = [("policy.toml".to_owned(), text)].into();
        let result = self.world.command(FOUNDER, |node, now| {
            let parents = node.access().policy().history.heads();
            node.access_mut().set_policy(&files, parents, now)
        });
        result.unwrap().unwrap();
    }

    fn any_member(&mut self) -> usize {
        self.members[self.random.below(self.members.len())]
    }

    /// The bytes of each machine during an event and the rest of a window.
    fn traffic_with(&mut self, event: fn(&mut Self)) -> Vec<i64> {
        let end = self.world.at() + WINDOW;
        let before = crowd::traffic(&self.world);
        event(self);
        self.world.run_for(end - self.world.at()).unwrap();
        let after = crowd::traffic(&self.world).into_iter().zip(before);
        after
            .map(|(after, before)| (after - before) as i64)
            .collect()
    }

    /// The mean bytes of an event per node. Idle traffic drifts, so each event is compared with the
    /// windows before and after it. `idle` is the latest of those.
    fn cost(&mut self, what: &str, event: fn(&mut Self), idle: &mut Vec<i64>) -> i64 {
        let mut extra = vec![0; idle.len()];
        for _ in 0..EVENTS {
            let busy = self.traffic_with(event);
            let before = std::mem::replace(idle, self.traffic_with(|_| {}));
            for (machine, extra) in extra.iter_mut().enumerate() {
                *extra += busy[machine] - (before[machine] + idle[machine]) / 2;
            }
        }

        let machines = self.members.iter().chain(&[FOUNDER]);
        let extra: Vec<i64> = machines.map(|it| extra[*it] / EVENTS).collect();
        let most = extra.iter().max().unwrap();
        let idle_rate = mean(idle) / WINDOW.as_secs() as i64;
        println!(
            "{what}: {} B per node, at most {most} B; idle: {idle_rate} B/s",
            mean(&extra)
        );
        mean(&extra)
    }

    fn measure(&mut self) -> Costs {
        self.world.run_for(REBALANCING_TIME).unwrap();
        let idle = &mut self.traffic_with(|_| {});
        let revoke = |company: &mut Self| _ = company.revoke(&Calls::default());
        Costs {
            name: self.cost("a name", Self::rename, idle),
            policy: self.cost("a policy", Self::set_policy, idle),
            join: self.cost("a join", Self::join, idle),
            revocation: self.cost("a revocation", revoke, idle),
        }
    }

    /// Replaces 1 % of the members in each minute, while random pairs connect by name.
    fn churn(&mut self, duration: Duration) {
        let interval = MINUTE / self.members.len().div_ceil(100) as u32;
        let end = self.world.at() + duration;
        let mut next = self.world.at();
        let mut slowest = Duration::ZERO;
        let mut calls = Calls::default();

        while self.world.at() < end {
            if self.world.at() >= next {
                next += interval;
                self.join();
                slowest = slowest.max(self.revoke(&calls));
            }
            self.welcome_newcomers();
            for _ in 0..self.members.len().div_ceil(MEMBERS_PER_CALL) {
                self.call(&mut calls);
            }
            calls.send(&mut self.world);
            self.world.run_for(SECOND).unwrap();
        }
        calls.finish(&mut self.world);
        println!("each revocation reaches all within {slowest:.1?}");
    }

    /// Lets a random member resolve the name of another, and call that address.
    fn call(&mut self, calls: &mut Calls) {
        let (from, to) = (self.any_member(), self.any_member());
        let zone = self.world.zone(from).unwrap();
        let found = zone.node(&self.world.machines()[to].name);
        let address = found.map(|it| IpAddr::V4(it.v4));
        assert_eq!(
            address,
            self.world.mesh_address(to, Family::V4),
            "{to} on {from}"
        );
        if from != to {
            calls.add(&self.world, from, to);
        }
    }
}

fn mean(values: &[i64]) -> i64 {
    values.iter().sum::<i64>() / values.len() as i64
}

#[test]
fn eighty_live_members_connect_by_name_under_churn() {
    Company::new(80).churn(MINUTE);
}

#[test]
fn idle_members_elect_the_seniors_and_send_less_than_200_bytes_a_second() {
    /// The headers of Ethernet, IPv4 and UDP, in bytes.
    const HEADERS: u64 = 42;
    let Company {
        mut world, members, ..
    } = Company::without_nats(80, 63);
    let sent = |world: &World| -> u64 {
        let activities = world.machines().iter().map(|it| &it.activity);
        activities.map(|it| it.bytes + HEADERS * it.datagrams).sum()
    };
    world.run_for(REBALANCING_TIME).unwrap();
    senior_members_are_lighthouses_and_leaves_use_the_nearest(&world, members);

    // Nodes that started together must not do their rare work in the same minutes.
    let period = 3 * MINUTE;
    for _ in 0..3 {
        let before = sent(&world);
        world.run_for(period).unwrap();
        let rate = (sent(&world) - before) / (world.machines().len() as u64 * period.as_secs());
        assert!(rate < 200, "{rate} B/s until {:?}", world.at());
    }
}

fn senior_members_are_lighthouses_and_leaves_use_the_nearest(world: &World, members: Vec<usize>) {
    let node = |machine: usize| world.machines()[machine].node().unwrap();
    let mut lighthouses = Vec::from_iter(node(FOUNDER).directory().lighthouses());

    let mut by_seniority = Vec::from_iter(world.machines().iter().map(Machine::id));
    let joined_s = |id: &NodeId| {
        node(FOUNDER)
            .membership()
            .ledger()
            .machine_of(id)
            .unwrap()
            .joined_s
    };
    by_seniority.sort_by_key(|id| (joined_s(id), *id));

    // Other members may have won the lottery before these have started.
    let seniors = &mut by_seniority[..5];
    seniors.sort_unstable();
    assert_eq!(lighthouses, seniors);

    let is_leaf = |machine: &usize| node(*machine).directory().is_leaf();
    for leaf in members.into_iter().filter(is_leaf) {
        let own = world.machines()[leaf].id();
        let distance = |other: &NodeId| -> [u8; 32] { from_fn(|at| own.0[at] ^ other.0[at]) };
        lighthouses.sort_by_key(distance);
        for nearest in &lighthouses[..ANCHORS_TARGET] {
            let peer = node(leaf).peering().peer(nearest, world.now());
            let state = peer.map(|it| it.state);
            assert_eq!(state, Some(PeerState::Connected), "leaf {leaf}");
        }
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn two_thousand_live_members_connect_by_name_and_pay_at_most_twice_as_much_as_a_hundred() {
        let [small, large] = [100, 2000].map(|size| {
            let mut company = Company::new(size);
            let costs = company.measure();
            company.churn(MINUTE);
            costs
        });

        let costs = |it: &Costs| [it.join, it.revocation, it.name, it.policy];
        let mut pairs = costs(&small).into_iter().zip(costs(&large));
        assert!(
            pairs.all(|(small, large)| large <= 2 * small),
            "{small:?} {large:?}"
        );
    }

    /// The machines share a processor for 30 datagrams a second each, as 300 daemons do on two cores.
    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn an_overloaded_network_recovers_after_all_machines_have_restarted() {
        const SIZE: usize = 80;
        // The number of records varies with the seed, from about 230 to 430 per node.
        let mut company = Company::without_nats(SIZE, 64);

        (0..SIZE).for_each(|machine| company.world.kill(machine));
        company.world.processor.cost = Some(SECOND / (30 * SIZE as u32));
        company.world.start(FOUNDER);
        (1..SIZE).for_each(|machine| company.start_with_ledger(machine));
        let mut world = company.world;

        // Each machine calls the next one until a packet arrives.
        let mut calls = Vec::from_iter((0..SIZE).map(|from| (from, vec![])));
        let end = world.at() + 2 * MINUTE;
        while world.at() < end {
            for (from, packets) in &mut calls {
                packets.extend(world.send(*from, (*from + 1) % SIZE, Family::V4));
            }
            world.run_for(2 * SECOND).unwrap();
            let has_arrived = |packet: &usize| world.packets().get(*packet).arrived.is_some();
            calls.retain(|(_, packets)| !packets.iter().any(has_arrived));
        }
        assert_eq!(calls.len(), 0, "calls must connect within two minutes");

        // A node must not get each missing record from all its peers.
        let nodes = world.machines().iter().filter_map(Machine::node);
        let sent = nodes.flat_map(|node| node.peering().sent().iter());
        let records = sent.filter(|(kind, _)| *kind == "record");
        let records = records.map(|(_, it)| it.datagrams).sum::<u64>() / SIZE as u64;
        assert!(records < 400, "{records} records per node");

        let datagrams = |world: &World| -> u64 {
            let machines = world.machines().iter();
            machines.map(|it| it.activity.datagrams).sum()
        };
        let before = datagrams(&world);
        world.run_for(MINUTE).unwrap();
        let rate = (datagrams(&world) - before) / (SIZE as u64 * MINUTE.as_secs());
        println!("each machine then sends {rate} datagrams a second");
        assert!(rate < 5, "the overload must end");
    }
}
