//! Homes behind NATs of every kind, and the connectivity of their machines.

use super::metered::set_metered;
use super::{SECOND, come_together, state};
use node::PeerState;
use sim::nat::{Behaviour, Kind};
use sim::{Family, Home, Realm, World, any_member};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Creates homes with the given numbers of machines. The first machine of the first home creates
/// the network, and the others join it.
fn settle(homes: &[(Kind, usize)]) -> (World, Vec<Home>) {
    settle_in(World::new(11), homes)
}

pub(super) fn settle_in(mut world: World, homes: &[(Kind, usize)]) -> (World, Vec<Home>) {
    let homes = world.homes(homes);
    let founder = homes[0].machines[0];
    world.found(founder, "10.77.0.0/24");
    for machine in homes
        .iter()
        .flat_map(|home| home.machines.clone())
        .filter(|m| *m != founder)
    {
        enrol(&mut world, founder, machine);
    }
    (world, homes)
}

fn enrol(world: &mut World, issuer: usize, machine: usize) {
    let invite = world.invite(issuer, &any_member()).unwrap();
    world.join(machine, &invite);
    assert!(
        world
            .run_until(5 * SECOND, |world| world.is_up(machine))
            .unwrap(),
        "machine {machine}"
    );
}

fn are_connected(world: &World, a: usize, b: usize) -> bool {
    [(a, b), (b, a)]
        .iter()
        .all(|(at, of)| state(world, *at, *of) == Some(PeerState::Connected))
}

/// Whether a packet arrives in each direction within a second.
fn talk(world: &mut World, a: usize, b: usize) -> bool {
    let numbers = [(a, b), (b, a)].map(|(from, to)| world.send(from, to, Family::V4).unwrap());
    world.run_for(SECOND).unwrap();
    numbers
        .iter()
        .all(|number| world.packets().get(*number).arrived.is_some())
}

#[test]
fn machines_of_every_home_join_and_talk_with_public_ones() {
    for kind in Kind::ALL {
        let (mut world, homes) = settle(&[(Kind::Open, 2), (kind, 1)]);
        let public = &homes[0].machines;
        let home = homes[1].machines[0];
        for machine in public {
            let together = |world: &World| are_connected(world, *machine, home);
            assert!(
                world.run_until(10 * SECOND, together).unwrap(),
                "{kind:?} and {machine}"
            );
            assert!(talk(&mut world, *machine, home), "{kind:?} and {machine}");
        }
    }
}

#[test]
fn one_public_member_is_enough_to_meet_behind_nats_of_two_kinds() {
    let (mut world, homes) = settle(&[
        (Kind::Open, 1),
        (Kind::SymRandom, 1),
        (Kind::PortRestricted, 1),
    ]);
    let [a, b] = [1, 2].map(|home| homes[home].machines[0]);
    let id = world.machines()[b].id();
    let is_direct = |world: &World| {
        let view = world.view(a);
        let peer = view
            .as_ref()
            .and_then(|view| view.peers.iter().find(|peer| peer.node == id));
        peer.is_some_and(|peer| matches!(peer.path, node::PathView::Direct { .. }))
    };
    for _ in 0..120 {
        if is_direct(&world) {
            return;
        }
        // Port guessing is only attempted between nodes that exchange packets.
        talk(&mut world, a, b);
    }
    panic!("the machines must find a direct path");
}

#[test]
fn a_machine_behind_a_nat_is_dialled_soon_if_no_circuit_leads_there() {
    let (mut world, homes) = settle(&[(Kind::Open, 2), (Kind::FullCone, 1)]);
    let public = &homes[0].machines;
    let newcomer = world.homes(&[(Kind::PortRestricted, 1)])[0].machines[0];
    let server = homes[1].machines[0];
    let invite = world.invite(public[0], &any_member()).unwrap();
    world.enrol(newcomer, &invite);

    // On a metered link, a machine relays for nobody.
    for machine in public {
        set_metered(&mut world, *machine, true);
    }
    world.run_for(30 * SECOND).unwrap();

    world.start(newcomer);
    let start = world.at();
    let together = |world: &World| are_connected(world, newcomer, server);
    assert!(world.run_until(30 * SECOND, together).unwrap());
    let waited = world.at() - start;
    assert!(waited < 4 * SECOND, "{waited:?}");
}

#[test]
fn a_direct_path_that_works_in_one_direction_does_not_hide_a_relay() {
    let (mut world, homes) = settle(&[(Kind::Open, 3)]);
    let [_, a, b] = homes[0].machines[..] else {
        panic!("expected three machines")
    };
    come_together(&mut world, 10 * SECOND);

    // The direct copy of each initiation arrives first, and its response is lost.
    world.network.blocked = [(b, a)].into();
    world.kill(a);
    world.start(a);
    let together = |world: &World| are_connected(world, a, b);
    assert!(world.run_until(2 * SECOND, together).unwrap());
    assert!((0..2).any(|_| talk(&mut world, a, b)));
}

#[test]
fn neighbours_talk_without_leaving_their_home() {
    for kind in Kind::ALL
        .into_iter()
        .filter(|kind| kind.profile().translates)
    {
        let (mut world, homes) = settle(&[(Kind::Open, 1), (kind, 2)]);
        let [a, b] = homes[1].machines[..] else {
            panic!("expected two machines")
        };
        assert!(
            world
                .run_until(10 * SECOND, |world| are_connected(world, a, b))
                .unwrap(),
            "{kind:?}"
        );
        // Without the router, only the local network remains.
        let wan = IpAddr::from([198, 51, 100, 1]);
        world.nat_mut(homes[1].realm).unwrap().readdress(wan);
        world.network.groups = vec![0, 1, 1];
        assert!(talk(&mut world, a, b), "{kind:?}");
        assert!(!talk(&mut world, 0, a), "{kind:?}");
    }
}

#[test]
fn an_idle_path_outlives_mappings_of_thirty_seconds() {
    let (mut world, homes) = settle(&[(Kind::Open, 1), (Kind::SymRandom, 1)]);
    let home = homes[1].machines[0];
    assert!(
        world
            .run_until(10 * SECOND, |world| are_connected(world, 0, home))
            .unwrap()
    );
    world.run_for(300 * SECOND).unwrap();
    assert!(talk(&mut world, 0, home));
}

#[test]
fn machines_measure_mapping_lifetimes_with_a_reachable_neighbour() {
    let homes = [
        (Kind::Open, 2),
        (Kind::PortRestricted, 1),
        (Kind::PortRestricted, 1),
    ];
    // The result must not depend on which node has the lowest ID. Nodes behind NATs receive nothing
    // from a socket that only measures, and must not conclude anything from that.
    for seed in 0..8 {
        let (mut world, homes) = settle_in(World::new(seed), &homes);
        world.run_for(300 * SECOND).unwrap();
        for machine in homes[1].machines.iter().chain(&homes[2].machines) {
            let netcheck = world.machines()[*machine]
                .node()
                .unwrap()
                .peering()
                .netcheck(world.now());
            assert!(
                netcheck.keepalive > Some(25 * SECOND),
                "{seed}, {machine}: {:?}",
                netcheck.keepalive
            );
        }
    }
}

#[test]
fn paths_recover_within_seconds_when_a_router_restarts_or_moves() {
    for moves in [false, true] {
        let (mut world, homes) = settle(&[(Kind::Open, 1), (Kind::SymRandom, 1)]);
        let home = homes[1].machines[0];
        let realm = homes[1].realm;
        assert!(
            world
                .run_until(10 * SECOND, |world| are_connected(world, 0, home))
                .unwrap()
        );
        let wan = world.new_public_address();
        let router = world.nat_mut(realm).unwrap();
        if moves {
            router.readdress(wan)
        } else {
            router.restart()
        }
        // The machine in the home sends first, because its router admits no other traffic now.
        let number = world.send(home, 0, Family::V4).unwrap();
        world.run_for(SECOND).unwrap();
        assert!(
            world.packets().get(number).arrived.is_some(),
            "moves: {moves}"
        );
        assert!(talk(&mut world, 0, home), "moves: {moves}");
    }
}

#[test]
fn a_machine_behind_two_nats_talks_with_public_ones() {
    let mut world = World::new(5);
    let founder = world.homes(&[(Kind::Open, 1)])[0].machines[0];
    let wan = world.new_public_address();
    let carrier = world.add_router(Kind::SymBlock512, Realm::INTERNET, wan);
    let home = world.add_router(Kind::PortRestricted, carrier, [100, 64, 0, 2].into());
    let address = SocketAddr::from(([192, 168, 1, 10], 41641));
    let machine = world.add_machine_in(home, "inner".parse().unwrap(), vec![address]);
    world.found(founder, "10.77.0.0/24");
    enrol(&mut world, founder, machine);
    come_together(&mut world, 10 * SECOND);
    assert!(talk(&mut world, founder, machine));
    assert!(
        [home, carrier]
            .iter()
            .all(|realm| world.nat_mut(*realm).unwrap().flows() > 0)
    );
}

#[test]
fn a_machine_that_moves_behind_a_nat_stays_reachable() {
    let (mut world, homes) = settle(&[(Kind::Open, 2), (Kind::PortRestricted, 1)]);
    let laptop = 1;
    let host = homes[1].machines[0];
    come_together(&mut world, 10 * SECOND);
    world.carry_to(
        laptop,
        homes[1].realm,
        vec![SocketAddr::from(([192, 168, 1, 77], 41641))],
    );
    come_together(&mut world, 10 * SECOND);
    world.run_for(3 * SECOND).unwrap();
    for other in [0, host] {
        assert!(talk(&mut world, laptop, other), "{other}");
    }
}

#[test]
fn a_short_mapping_lifetime_applies_only_to_its_own_home() {
    let mut world = World::new(3);
    let home = world.add_home(
        Kind::SymRandom,
        Behaviour::from(Kind::SymRandom).with_lifetime(5 * SECOND),
        1,
    );
    assert_eq!(
        world
            .nat_mut(home.realm)
            .unwrap()
            .behaviour()
            .replied_lifetime,
        5 * SECOND
    );
    let other = &world.homes(&[(Kind::SymRandom, 1)])[0];
    assert_eq!(
        world
            .nat_mut(other.realm)
            .unwrap()
            .behaviour()
            .replied_lifetime,
        120 * SECOND
    );
    assert!(world.nat_mut(Realm::INTERNET).is_none());
}

/// `a` sends a packet every 50 ms and `b` answers. Returns the longest time without an answer.
pub(super) fn converse(world: &mut World, a: usize, b: usize, duration: Duration) -> Duration {
    let end = world.at() + duration;
    let step = Duration::from_millis(10);
    let mut asked = vec![];
    let mut answered = 0;
    let mut answers = vec![];
    let mut last = world.at();
    let mut longest = Duration::ZERO;
    for turn in 0.. {
        if world.at() >= end {
            break;
        }
        if turn % 5 == 0 {
            asked.extend(world.send(a, b, Family::V4));
        }
        world.run_for(step).unwrap();
        let arrived = |world: &World, number: usize| world.packets().get(number).arrived;
        let heard: Vec<usize> = asked
            .iter()
            .copied()
            .filter(|number| arrived(world, *number).is_some())
            .collect();
        asked.retain(|number| !heard.contains(number));
        answers.extend(heard.iter().filter_map(|_| world.send(b, a, Family::V4)));
        if answers
            .iter()
            .any(|number| arrived(world, *number).is_some())
        {
            answers.retain(|number| arrived(world, *number).is_none());
            answered += 1;
            longest = longest.max(world.at() - last);
            last = world.at();
        }
    }
    assert!(answered > 0);
    longest.max(end - last)
}

#[test]
fn traffic_between_two_homes_stalls_less_than_a_second_when_one_moves() {
    for moves in [false, true] {
        for kind in [Kind::PortRestricted, Kind::SymRandom] {
            let (mut world, homes) =
                settle(&[(Kind::Open, 3), (Kind::PortRestricted, 1), (kind, 1)]);
            let a = homes[1].machines[0];
            let b = homes[2].machines[0];
            world.network.conditions.delay = Duration::from_millis(20);
            converse(&mut world, a, b, 10 * SECOND);
            let wan = world.new_public_address();
            let router = world.nat_mut(homes[1].realm).unwrap();
            if moves {
                router.readdress(wan)
            } else {
                router.restart()
            }
            let gap = converse(&mut world, a, b, 10 * SECOND);
            assert!(gap < SECOND, "moves: {moves}, {kind:?}: {gap:?}");
        }
    }
}

#[test]
fn the_fallback_through_one_relay_survives_repeated_moves() {
    for seed in 1000..1016_u32 {
        let mut world = World::new(seed.into());
        world.shapes = true;
        let (mut world, homes) = settle_in(
            world,
            &[
                (Kind::Open, 1),
                (Kind::PortRestrictedX, 1),
                (Kind::PortRestricted, 1),
            ],
        );
        let [stays, moves] = [1, 2].map(|home| homes[home].machines[0]);
        world.network.conditions.delay = Duration::from_millis(10);
        world.network.conditions.jitter = Duration::from_millis(5);
        converse(&mut world, moves, stays, 2 * SECOND);
        // Each move opens a circuit, so later ones make the nodes close some.
        for round in 0..4 {
            let wan = world.new_public_address();
            world.nat_mut(homes[2].realm).unwrap().readdress(wan);
            let gap = converse(
                &mut world,
                moves,
                stays,
                6 * SECOND + SECOND / 10 * (seed % 60),
            );
            assert!(gap < 2 * SECOND, "seed {seed}, move {round}: {gap:?}");
        }
    }
}
