//! Thousands of whole nodes on a realistic internet: the parts that private and open networks share.

use sim::nat::Kind;
use sim::{Conditions, Family, World};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// A pair is connected if a packet and its reply arrive within this time.
const PATIENCE: Duration = Duration::from_secs(20);

/// The routers of twenty machines: three have none, and four have a symmetric NAT.
const KINDS: [Kind; 20] = [
    Kind::Open,
    Kind::PortRestricted,
    Kind::SymRandom,
    Kind::PortRestrictedX,
    Kind::FullCone,
    Kind::PortRestricted,
    Kind::Firewall,
    Kind::Open,
    Kind::SymSeq,
    Kind::PortRestricted,
    Kind::AddrRestricted,
    Kind::LinuxOpenInput,
    Kind::SymBlock512,
    Kind::PortRestricted,
    Kind::Open,
    Kind::PortRestrictedX,
    Kind::AddrRestrictedX,
    Kind::SymAddr,
    Kind::PortRestricted,
    Kind::PortRestricted,
];

/// An empty world with round trips of 40 to 60 ms, which loses one datagram in 200.
pub(crate) fn internet(seed: u64) -> World {
    let mut world = World::new(seed);
    world.providers = 64;
    world.network.conditions = Conditions {
        delay: SECOND / 50,
        jitter: SECOND / 100,
        loss: 5,
        ..Conditions::GOOD
    };
    world
}

/// Adds a machine in a home of its own. The first one is public.
pub(crate) fn add_machine(world: &mut World) -> usize {
    let kind = kind_of(world.machines().len());
    world.homes(&[(kind, 1)])[0].machines[0]
}

fn kind_of(machine: usize) -> Kind {
    KINDS[machine % KINDS.len()]
}

/// The bytes that each machine has sent and received so far.
pub(crate) fn traffic(world: &World) -> Vec<u64> {
    let machines = world.machines().iter();
    machines.map(|it| it.activity.bytes + it.received).collect()
}

/// Pairs of machines that try to exchange a packet in each direction.
#[derive(Default)]
pub(crate) struct Calls {
    open: Vec<Call>,
    /// The time until the first packet has arrived, for each call that has come so far.
    delays: Vec<Duration>,
}

struct Call {
    from: usize,
    to: usize,
    is_reply: bool,
    start: Duration,
    packets: Vec<usize>,
}

impl Calls {
    pub(crate) fn add(&mut self, world: &World, from: usize, to: usize) {
        self.open.push(Call {
            from,
            to,
            is_reply: false,
            start: world.at(),
            packets: vec![],
        });
    }

    pub(crate) fn involves(&self, machine: usize) -> bool {
        self.open
            .iter()
            .any(|it| [it.from, it.to].contains(&machine))
    }

    /// Sends the next packet of each call. Fails if a call has taken too long.
    pub(crate) fn send(&mut self, world: &mut World) {
        self.open.retain_mut(|call| {
            let arrivals = call
                .packets
                .iter()
                .map(|it| world.packets().get(*it).arrived);
            match arrivals.flatten().min() {
                Some(_) if call.is_reply => return false,
                Some(at) => {
                    self.delays.push(at - call.start);
                    (call.from, call.to) = (call.to, call.from);
                    call.is_reply = true;
                    call.packets.clear();
                }
                None => {}
            }

            let is_in_time = world.at() < call.start + PATIENCE;
            assert!(is_in_time, "{}", explain(world, call.from, call.to));
            call.packets
                .extend(world.send(call.from, call.to, Family::V4));
            true
        });
    }

    /// Completes all calls, and prints their delays.
    pub(crate) fn finish(mut self, world: &mut World) {
        while !self.open.is_empty() {
            self.send(world);
            world.run_for(SECOND).unwrap();
        }

        self.delays.sort_unstable();
        let count = self.delays.len();
        let [median, most, slowest] =
            [count / 2, count * 99 / 100, count - 1].map(|at| self.delays[at]);
        println!(
            "{count} pairs connect: half in {median:.1?}, 99 % in {most:.1?}, all in {slowest:.1?}"
        );
    }
}

fn explain(world: &World, from: usize, to: usize) -> String {
    let why = |from: usize, to: usize| {
        let node = world.machines()[from].node()?;
        Some(node.peering().why(&world.machines()[to].id(), world.now()))
    };
    let kinds = [from, to].map(kind_of);
    format!(
        "{from} does not reach {to} at {:?}, {kinds:?}:\n  {:?}\n  {:?}\n",
        world.at(),
        why(from, to),
        why(to, from)
    )
}
