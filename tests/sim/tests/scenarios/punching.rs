//! How soon, and how reliably, two machines behind NATs get a direct path.

use super::SECOND;
use super::homes::settle_in;
use node::PathView;
use sample::sample;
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
    for seed in sample(0..6) {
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

/// Sends a packet every second, for at most so many seconds, until the condition holds.
fn send_until(
    world: &mut World,
    [from, to]: [usize; 2],
    seconds: u32,
    holds: impl Fn(&World, usize) -> bool,
) -> bool {
    (0..seconds).any(|_| {
        let packet = world.send(from, to, Family::V4);
        world.run_for(SECOND).unwrap();
        packet.is_some_and(|packet| holds(world, packet))
    })
}

/// The machine behind the hard NAT then has a path from a spare socket, and a session that lacks
/// the ML-KEM secret. The seeds vary which machine must start the handshake that adds the secret.
#[test]
fn packets_flow_soon_after_the_easy_end_of_a_birthday_search_restarts() {
    let homes = [
        Kind::Open,
        Kind::Open,
        Kind::PortRestricted,
        Kind::SymRandom,
    ]
    .map(|it| (it, 1));
    let pair @ [easy, _] = [2, 3];
    let recovers = |seed: &u64| {
        let (mut world, _) = settle_in(World::new(*seed), &homes);
        let has_met = send_until(&mut world, pair, 120, |world, _| is_direct(world, pair));
        assert!(has_met, "seed {seed}");

        world.kill(easy);
        world.start(easy);
        send_until(&mut world, pair, 3, |world, packet| {
            world.packets().get(packet).arrived.is_some()
        })
    };
    let failures: Vec<u64> = (0..12).filter(|seed| !recovers(seed)).collect();
    assert!(failures.is_empty(), "seeds {failures:?}");
}
