//! A large open network of whole nodes, most of them behind NATs.

use super::*;
use crate::crowd::{self, Calls};
use node::PeerState;
use sim::Random;

/// The network grows to its size within this many seconds.
const GROWTH_S: usize = 200;
/// Minutes in each of which 1 % of the members are replaced.
const CHURN_MINUTES: usize = 5;
/// Public members that publish the service, besides the founder.
const PUBLISHERS: usize = 4;
/// Members that start to use the service in each second.
const CALLS_PER_SECOND: usize = 20;

struct Garden {
    world: World,
    link: Invite,
    random: Random,
    /// The running public members, except for the publishers.
    members: Vec<usize>,
}

impl Garden {
    /// Creates a network with two admins and a service, and the limit that the guide recommends.
    fn new(size: usize) -> Self {
        let mut world = crowd::internet(63);
        crowd::add_machine(&mut world);
        world.found_open(FOUNDER, RANGE);
        allow_packets(&mut world);
        invite(&mut world, InviteRole::Admin);
        set(&mut world, None, Some(4 * size as u32));

        let mut garden = Self {
            link: link_of(&mut world, FOUNDER),
            world,
            random: Random::new(63),
            members: vec![],
        };
        garden.publish(FOUNDER, Sharing::Members);
        for _ in 0..PUBLISHERS {
            let machine = crowd::add_machine(&mut garden.world);
            enter(&mut garden.world, machine, &garden.link).unwrap();
            garden.publish(machine, Sharing::Owner);
        }
        garden
    }

    fn publish(&mut self, machine: usize, sharing: Sharing) {
        let chess = service("chess", sharing);
        self.world.publish(machine, chess).unwrap().unwrap();
        expose(&mut self.world, machine);
    }

    fn join(&mut self) {
        let machine = crowd::add_machine(&mut self.world);
        self.world.join(machine, &self.link);
        self.members.push(machine);
    }

    fn grow(&mut self, size: usize) {
        for _ in 0..size {
            self.join();
            let pause = SECOND * GROWTH_S as u32 / size as u32;
            self.world.run_for(pause).unwrap();
        }
    }

    /// Replaces 1 % of the members within a minute. They leave without notice.
    fn churn(&mut self) {
        let count = self.members.len().div_ceil(100) as u32;
        for _ in 0..count {
            let leaving = self.random.below(self.members.len());
            let machine = self.members.swap_remove(leaving);
            self.world.kill(machine);
            self.join();
            self.world.run_for(60 * SECOND / count).unwrap();
        }
    }

    /// Checks that all members run and have a session, and that a new service reaches them.
    fn assert_connected(&mut self, new_service: &str) {
        self.world.run_for(20 * SECOND).unwrap();
        for member in &self.members {
            let joined = self.world.machines()[*member].joined;
            assert!(matches!(joined, Some(Ok(_))), "{member}: {joined:?}");
            let peers = self.world.view(*member).unwrap().peers;
            let is_connected = peers.iter().any(|it| it.state == PeerState::Connected);
            assert!(is_connected, "{member}: {peers:?}");
        }

        let start = self.world.at();
        let published = service(new_service, Sharing::Owner);
        self.world.publish(FOUNDER, published).unwrap().unwrap();
        let unaware = |world: &World| {
            let members = self.members.iter().copied();
            Vec::from_iter(members.filter(|it| instances(world, *it, new_service) == 0))
        };
        let all_know = |world: &World| unaware(world).is_empty();
        self.world.run_until(60 * SECOND, all_know).unwrap();
        let unaware = unaware(&self.world);
        assert!(unaware.is_empty(), "{unaware:?} lack {new_service}");
        println!("all know a new service after {:?}", self.world.at() - start);
    }

    /// Each member resolves the service, and exchanges packets with one of its instances.
    fn assert_all_reach_the_service(&mut self) {
        let name: wire::Name = "chess".parse().unwrap();
        let mut calls = Calls::default();
        for members in self.members.chunks(CALLS_PER_SECOND) {
            for member in members {
                expose(&mut self.world, *member);
                let zone = self.world.zone(*member).unwrap();
                let instances: Vec<_> = zone.services[&name].healthy().collect();
                assert_eq!(instances.len(), 1 + PUBLISHERS, "on {member}");
                let publisher = self.random.one_of(&instances).node;
                calls.add(
                    &self.world,
                    *member,
                    self.world.machine_of(&publisher).unwrap(),
                );
            }
            calls.send(&mut self.world);
            self.world.run_for(SECOND).unwrap();
        }
        calls.finish(&mut self.world);
    }
}

fn all_join_stay_connected_and_reach_a_service(size: usize) {
    let mut garden = Garden::new(size);
    garden.grow(size);
    garden.assert_connected("forum");

    let before = crowd::traffic(&garden.world);
    (0..CHURN_MINUTES).for_each(|_| garden.churn());
    let after = crowd::traffic(&garden.world);
    let rates = after.iter().zip(before);
    let rates = rates.map(|(after, before)| (after - before) / (60 * CHURN_MINUTES as u64));
    let mut rates: Vec<u64> = rates.collect();
    rates.sort_unstable();
    let (median, most) = (rates[rates.len() / 2], rates[rates.len() - 1]);
    println!("the median node sends and receives {median} B/s, the busiest {most} B/s");

    garden.assert_connected("wiki");
    garden.assert_all_reach_the_service();
}

#[test]
fn a_hundred_members_join_stay_connected_and_reach_a_service() {
    all_join_stay_connected_and_reach_a_service(100);
}

mod long {
    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn two_thousand_members_join_stay_connected_and_reach_a_service() {
        super::all_join_stay_connected_and_reach_a_service(2000);
    }
}
