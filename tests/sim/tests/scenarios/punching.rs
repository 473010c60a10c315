//! How soon, and how reliably, two machines behind NATs get a direct path.

use super::SECOND;
use super::homes::settle_in;
use overlay::PathView;
use sim::nat::Kind;
use sim::{Family, World};
use std::time::Duration;

/// Two machines of this kind that have just joined a network with so many public machines.
fn just_joined(seed: u64, public: usize, kind: Kind) -> (World, [usize; 2]) {
    let homes = [vec![(Kind::Open, 1); public], vec![(kind, 1); 2]].concat();
    let (world, _) = settle_in(World::new(seed), &homes);
    (world, [public, public + 1])
}

fn path(world: &World, [at, of]: [usize; 2]) -> PathView {
    let id = world.machines()[of].id();
    let mut peers = world.view(at).unwrap().peers.into_iter();
    peers
        .find(|peer| peer.node == id)
        .map_or(PathView::None, |peer| peer.path)
}

fn is_direct(world: &World, pair: [usize; 2]) -> bool {
    matches!(path(world, pair), PathView::Direct { .. })
}

#[test]
fn ordinary_nats_are_relayed_for_only_a_few_round_trips() {
    for (seed, kind) in (0..12).zip([Kind::PortRestricted, Kind::LinuxOpenInput].repeat(6)) {
        for public in 1..=3 {
            let (mut world, pair) = just_joined(seed, public, kind);
            let is_connected = |world: &World| path(world, pair) != PathView::None;
            assert!(world.run_until(10 * SECOND, is_connected).unwrap());

            let start = world.at();
            let _in_time = world
                .run_until(20 * SECOND, |world| is_direct(world, pair))
                .unwrap();
            let relayed = world.at() - start;
            assert!(
                relayed < Duration::from_millis(150),
                "{kind:?}, seed {seed}, {public} public: {relayed:?}"
            );
        }
    }
}

#[test]
fn two_nats_with_port_blocks_meet_however_their_survey_began() {
    let mut failures = vec![];
    for seed in 0..6 {
        for (public, idle_s) in [(1, 0), (1, 900), (2, 0), (3, 0), (3, 900)] {
            let (mut world, pair @ [a, b]) = just_joined(seed, public, Kind::SymBlock512);
            world.run_for(SECOND * (idle_s + 1)).unwrap();
            // One attempt in fifty fails by chance, and the second follows after a minute.
            let has_met = (0..120).any(|_| {
                world.send(a, b, Family::V4);
                world.run_for(SECOND).unwrap();
                is_direct(&world, pair)
            });
            if !has_met {
                failures.push((seed, public, idle_s));
            }
        }
    }
    assert_eq!(failures, []);
}
