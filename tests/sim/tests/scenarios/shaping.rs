//! Shaping and the choice of paths between whole nodes. `protocol/shaper/tests/links` tests the congestion
//! control.

use super::*;
use node::{Diversion, PathView, PeerView, ShapingState};

const MILLISECOND: Duration = Duration::from_millis(1);
/// The scenarios with random loss must not depend on their seed. Each of these once failed one.
const SEEDS: [u64; 4] = [2, 7, 9, 10];

/// Machines that shape. The first two have a link with these conditions; all other links take 8 ms.
pub(super) fn with_link(seed: u64, machines: usize, conditions: Conditions) -> World {
    let mut world = World::new(seed);
    world.network.conditions.delay = 8 * MILLISECOND;
    world.network.set_link(
        0,
        1,
        Conditions {
            loss: 0,
            ..conditions
        },
    );
    world.shapes = true;
    let founder = add(&mut world);
    world.found(founder, "10.77.0.0/24");
    for _ in 1..machines {
        enrol(&mut world, founder, &any_member());
    }
    come_together(&mut world, 10 * SECOND);
    world.network.set_link(0, 1, conditions);
    world
}

fn delayed(milliseconds: u32) -> Conditions {
    Conditions {
        delay: milliseconds * MILLISECOND,
        ..Conditions::GOOD
    }
}

fn view(world: &World, at: usize, of: usize) -> PeerView {
    let id = world.machines()[of].id();
    world
        .view(at)
        .unwrap()
        .peers
        .into_iter()
        .find(|peer| peer.node == id)
        .unwrap()
}

/// Sends 20 packets a second in both directions between the first two machines. Returns the number
/// of changes of the first one's path, and the delays of the packets.
pub(super) fn exchange(world: &mut World, seconds: u32) -> (usize, Vec<Option<Duration>>) {
    let mut paths = vec![view(world, 0, 1).path];
    let mut numbers = vec![];
    for _ in 0..20 * seconds {
        numbers
            .extend([(0, 1), (1, 0)].map(|(from, to)| world.send(from, to, Family::V4).unwrap()));
        world.run_for(50 * MILLISECOND).unwrap();
        paths.push(view(world, 0, 1).path);
    }
    world.run_for(SECOND / 2).unwrap();
    paths.dedup();
    let delay =
        |number| Some(world.packets().get(number).arrived? - world.packets().get(number).at);
    (paths.len() - 1, numbers.into_iter().map(delay).collect())
}

#[test]
fn both_directions_leave_a_slow_path_and_return_when_it_improves() {
    let mut world = with_link(9, 3, delayed(100));
    assert_eq!(exchange(&mut world, 30).0, 1);
    assert_eq!(
        view(&world, 0, 1).shaping.diversion,
        Some(Diversion::Delay(200 * MILLISECOND))
    );
    let (changes, delays) = exchange(&mut world, 60);
    assert_eq!(
        (changes, delays.iter().max()),
        (0, Some(&Some(16 * MILLISECOND)))
    );
    world.network.set_link(0, 1, delayed(10));
    assert_eq!(exchange(&mut world, 30).0, 1);
    assert!(matches!(view(&world, 1, 0).path, PathView::Direct { .. }));
}

#[test]
fn both_directions_soon_leave_a_lossy_path_and_return_when_it_recovers() {
    for seed in SEEDS {
        let lossy = Conditions {
            loss: 100,
            ..delayed(10)
        };
        let are_relayed = |world: &World| {
            [(0, 1), (1, 0)]
                .map(|(at, of)| matches!(view(world, at, of).path, PathView::Via { .. }))
        };
        let mut world = with_link(seed, 3, lossy);
        exchange(&mut world, 30);
        assert_eq!(are_relayed(&world), [true; 2]);

        world.network.set_link(0, 1, delayed(10));
        exchange(&mut world, 30);
        assert_eq!(are_relayed(&world), [false; 2]);
    }
}

#[test]
fn a_lossy_path_is_left_and_does_not_flap() {
    for seed in SEEDS {
        let mut world = with_link(
            seed,
            3,
            Conditions {
                loss: 100,
                ..delayed(10)
            },
        );
        exchange(&mut world, 60);
        assert!(matches!(
            view(&world, 0, 1).shaping.diversion,
            Some(Diversion::Loss(_))
        ));
        let (changes, delays) = exchange(&mut world, 300);
        assert_eq!(
            (
                changes,
                delays.iter().filter(|delay| delay.is_none()).count()
            ),
            (0, 0),
            "seed {seed}"
        );
    }
}

#[test]
fn a_lossy_path_does_not_alternate_between_ipv4_and_ipv6() {
    for seed in SEEDS {
        let mut world = with_link(
            seed,
            2,
            Conditions {
                loss: 100,
                ..delayed(10)
            },
        );
        exchange(&mut world, 60);
        assert_eq!(exchange(&mut world, 120).0, 0);
    }
}

#[test]
fn a_detour_that_is_only_a_little_better_is_not_taken() {
    let mut world = with_link(
        9,
        3,
        Conditions {
            jitter: 10 * MILLISECOND,
            ..delayed(22)
        },
    );
    assert_eq!(exchange(&mut world, 120).0, 0);
}

#[test]
fn the_failure_of_a_detour_costs_less_than_half_a_second() {
    let mut world = with_link(9, 3, delayed(60));
    exchange(&mut world, 30);
    assert!(view(&world, 0, 1).shaping.diversion.is_some());
    world.network.groups = vec![0, 0, 1];
    let (changes, delays) = exchange(&mut world, 20);
    let lost = delays.iter().filter(|delay| delay.is_none()).count();
    assert!(
        changes == 1 && lost <= 2 * 8,
        "{changes} changes, {lost} lost"
    );
}

#[test]
fn segments_arrive_once_and_in_order_and_never_delay_other_packets() {
    for seed in SEEDS {
        let conditions = Conditions {
            loss: 100,
            duplication: 100,
            damage: 50,
            ..delayed(20)
        };
        let mut world = with_link(seed, 2, conditions);
        // Shaping begins with the first probes.
        world.run_for(5 * SECOND).unwrap();
        assert_eq!(view(&world, 0, 1).shaping.state, ShapingState::On(1));
        let (mut segments, mut others) = (vec![], vec![]);
        for _ in 0..1000 {
            segments.push(world.send_segment(0, 1, Family::V4).unwrap());
            others.push(world.send(0, 1, Family::V6).unwrap());
            world.run_for(5 * MILLISECOND).unwrap();
        }
        world.run_for(2 * SECOND).unwrap();
        let packet = |number: &usize| world.packets().get(*number);
        let arrivals: Option<Vec<Duration>> = segments
            .iter()
            .map(|number| packet(number).arrived)
            .collect();
        assert!(arrivals.expect("every segment must arrive").is_sorted());

        // The copy of a lost packet arrives a little later.
        let delays = others
            .iter()
            .map(packet)
            .filter_map(|sent| Some(sent.arrived? - sent.at));
        let mut delays: Vec<Duration> = delays.collect();
        delays.sort_unstable();
        assert_eq!(delays[delays.len() * 8 / 10], conditions.delay);
        assert!(delays.last() <= Some(&(conditions.delay + 10 * MILLISECOND)));
    }
}

#[test]
fn shaping_sleeps_on_a_local_network_and_wakes_when_that_loses_packets() {
    for seed in SEEDS {
        let mut world = with_link(seed, 2, Conditions::LAN);
        exchange(&mut world, 10);
        assert_eq!(view(&world, 0, 1).shaping.state, ShapingState::Asleep);
        world.network.set_link(
            0,
            1,
            Conditions {
                loss: 100,
                ..Conditions::LAN
            },
        );
        let is_awake = |_| {
            exchange(&mut world, 5);
            view(&world, 0, 1).shaping.state == ShapingState::On(1)
        };
        assert!((0..12).any(is_awake));
    }
}

#[test]
fn the_traffic_of_a_detour_ends_with_the_packets() {
    let sent_in_two_minutes = |has_traffic: bool| {
        let mut world = with_link(9, 3, delayed(100));
        exchange(&mut world, u32::from(has_traffic) * 30);
        world.run_for(300 * SECOND).unwrap();
        let before = world.machines()[0].activity.bytes;
        world.run_for(120 * SECOND).unwrap();
        world.machines()[0].activity.bytes - before
    };
    assert!(sent_in_two_minutes(true) < 2 * sent_in_two_minutes(false));
}
