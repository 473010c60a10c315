//! A laptop on a metered link. `--nocapture` prints the figures.

use super::homes::settle_in;
use super::{SECOND, reaches, state};
use node::{PeerState, Sharing};
use sim::names::numbered;
use sim::nat::Kind;
use sim::{Conditions, Family, World};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const SERVICES: usize = 10;
/// Bytes of the IPv4 and UDP headers.
const HEADERS: u64 = 28;

pub(super) fn set_metered(world: &mut World, machine: usize, is_metered: bool) {
    world.command(machine, |node, now| {
        node.handle_metered(is_metered, now);
        Ok(())
    });
}

fn publish(world: &mut World, machine: usize, name: &str) {
    let service = numbered(name, 1, Sharing::Owner);
    world.publish(machine, service).unwrap().unwrap();
}

/// The number of services of which a machine knows a healthy instance.
fn services(world: &World, machine: usize) -> usize {
    let zone = world.zone(machine).unwrap();
    let all = zone.services.values();
    all.filter(|it| it.healthy().next().is_some()).count()
}

/// So many public machines, then machines in homes. The last one is the laptop, and the one before it
/// has services.
fn network(public: usize, homes: usize) -> (World, usize) {
    let all = [
        vec![(Kind::Open, 1); public],
        vec![(Kind::PortRestricted, 1); homes],
    ]
    .concat();
    let (mut world, _) = settle_in(World::new(3), &all);
    world.run_for(60 * SECOND).unwrap();
    let laptop = all.len() - 1;
    for number in 0..SERVICES {
        publish(&mut world, laptop - 1, &format!("service-{number}"));
    }
    set_metered(&mut world, laptop, true);
    world.run_for(900 * SECOND).unwrap();
    (world, laptop)
}

fn sessions(world: &World, machine: usize) -> usize {
    let peers = world.view(machine).unwrap().peers.into_iter();
    peers
        .filter(|peer| peer.state == PeerState::Connected)
        .count()
}

fn is_online(world: &World, at: usize, of: usize) -> Option<bool> {
    let node = world.machines()[at].node().unwrap();
    let member = std::iter::once(world.machines()[of].id());
    let presence = node.presence().presence_of(member, world.now());
    presence.into_values().next()?.is_online
}

#[test]
fn an_idle_laptop_stays_below_three_megabytes_a_day_and_can_be_reached() {
    check_idle_laptop(&[(1, 3), (2, 12)]);
}

/// Each size is a number of public machines and one of homes.
fn check_idle_laptop(sizes: &[(usize, usize)]) {
    for &(public, homes) in sizes {
        let (mut world, laptop) = network(public, homes);
        let bytes = |world: &World| {
            let activity = world.machines()[laptop].activity;
            activity.bytes
                + activity.received_bytes
                + HEADERS * (activity.datagrams + activity.received_datagrams)
        };
        let before = bytes(&world);
        world.run_for(HOUR).unwrap();
        let per_day = 24 * (bytes(&world) - before);
        println!("{} members: {per_day} bytes a day", public + homes);
        assert!(per_day < 3_000_000, "{homes} homes: {per_day}");

        let nas = laptop - 1;
        assert_eq!(is_online(&world, nas, laptop), Some(true), "{homes} homes");
        assert_eq!(is_online(&world, laptop, nas), Some(true), "{homes} homes");
        assert!(
            reaches(&mut world, nas, laptop, Family::V4),
            "{homes} homes"
        );
        assert!(
            reaches(&mut world, laptop, nas - 1, Family::V4),
            "{homes} homes"
        );
    }
}

#[test]
fn an_idle_laptop_keeps_its_names_and_learns_of_expired_ones_with_its_first_packet() {
    let (mut world, laptop) = network(1, 3);
    let nas = laptop - 1;
    for _ in 0..400 {
        world.run_for(10 * SECOND).unwrap();
        assert_eq!(services(&world, laptop), SERVICES);
    }

    publish(&mut world, 0, "new");
    world.run_for(3 * SECOND).unwrap();
    assert_eq!(services(&world, laptop), SERVICES + 1);

    world.roam(nas, vec![], false);
    world.run_for(300 * SECOND).unwrap();
    assert!(!reaches(&mut world, laptop, nas, Family::V4));
    world.run_for(30 * SECOND).unwrap();
    assert_eq!(services(&world, laptop), 1);
}

#[test]
fn the_laptop_finds_another_hop_and_all_its_peers_again() {
    let (mut world, laptop) = network(2, 3);
    assert_eq!(sessions(&world, laptop), 1);

    let is_hop = |machine: &usize| state(&world, laptop, *machine) == Some(PeerState::Connected);
    world.kill((0..2).find(is_hop).unwrap());
    world.run_for(120 * SECOND).unwrap();
    assert!(reaches(&mut world, laptop - 1, laptop, Family::V4));
    world.run_for(900 * SECOND).unwrap();
    assert_eq!(sessions(&world, laptop), 1);

    set_metered(&mut world, laptop, false);
    world.run_for(10 * SECOND).unwrap();
    assert_eq!(sessions(&world, laptop), 3);
}

#[test]
fn a_laptop_that_dies_counts_as_offline_on_machines_without_a_session() {
    let (mut world, laptop) = network(1, 3);
    world.kill(laptop);
    world.run_for(180 * SECOND).unwrap();
    assert_eq!(is_online(&world, laptop - 1, laptop), Some(false));
}

#[test]
fn a_metered_machine_stops_relaying_at_once() {
    let homes = [(Kind::Open, 1), (Kind::SymRandom, 1), (Kind::SymRandom, 1)];
    let (mut world, _) = settle_in(World::new(3), &homes);
    world.run_for(30 * SECOND).unwrap();
    assert!(reaches(&mut world, 1, 2, Family::V4));

    set_metered(&mut world, 0, true);
    let carried = world.machines()[0].activity.carried;
    for _ in 0..30 {
        assert!(!reaches(&mut world, 1, 2, Family::V4));
    }
    assert_eq!(world.machines()[0].activity.carried, carried);
}

#[test]
fn no_packet_to_or_from_a_metered_machine_is_sent_twice() {
    let copies = |is_metered| {
        let lossy = Conditions {
            loss: 100,
            ..Conditions::GOOD
        };
        let mut world = super::shaping::with_link(9, 2, lossy);
        set_metered(&mut world, 1, is_metered);
        super::shaping::exchange(&mut world, 10);
        let copies = |world: &World| {
            [0, 1].map(|at| world.view(at).unwrap().peers[0].shaping.figures.copies)
        };
        let before = copies(&world);
        super::shaping::exchange(&mut world, 30);
        [0, 1].map(|at| copies(&world)[at] > before[at])
    };
    assert_eq!((copies(false), copies(true)), ([true; 2], [false; 2]));
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn an_idle_laptop_stays_below_three_megabytes_a_day_in_a_larger_network() {
        check_idle_laptop(&[(3, 24)]);
    }
}
