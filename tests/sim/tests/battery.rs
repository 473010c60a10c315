//! An idle node seldom wakes, spends little on peers that are off, and still finds them at once
//! when they return. `--nocapture` prints the figures.

use node::PeerState;
use sim::nat::Kind;
use sim::{Activity, World, any_member};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// After this time, nodes no longer search for better paths.
const CALM: Duration = Duration::from_secs(600);
const MEASUREMENT_S: u32 = 3600;
const ABSENCE: Duration = Duration::from_secs(2 * 3600);
/// The longest pause between two attempts to reach a peer, and the time for a handshake.
const ONE_ROUND: Duration = Duration::from_secs(39);

/// The machines of [`network`].
const PUBLIC: usize = 0;
const LAPTOP: usize = 1;
const NAS: usize = 2;
const PC: usize = 3;

/// A settled network of a public founder and one machine in each of these homes.
fn network(homes: &[Kind]) -> World {
    let mut world = World::new(5);
    world.homes(&[(Kind::Open, 1)]);
    world.found(PUBLIC, "10.77.0.0/16");
    for kind in homes {
        let machine = world.homes(&[(*kind, 1)])[0].machines[0];
        let invite = world.invite(PUBLIC, &any_member()).unwrap();
        world.join(machine, &invite);
        let has_joined = world.run_until(10 * SECOND, |world| world.is_up(machine));
        assert!(has_joined.unwrap());
    }
    world.run_for(CALM).unwrap();
    world
}

/// The laptop's deadlines and the bytes that it sends, per second.
fn rates(name: &str, world: &mut World) -> (f64, f64) {
    let activity = |world: &World| -> Activity { world.machines()[LAPTOP].activity };
    let before = activity(world);
    world.run_for(SECOND * MEASUREMENT_S).unwrap();
    let rate = |count: u64| count as f64 / f64::from(MEASUREMENT_S);
    let wakes = rate(activity(world).wakes - before.wakes);
    let bytes = rate(activity(world).bytes - before.bytes);
    println!("{name}: {wakes:.2} deadlines and {bytes:.1} bytes a second");
    (wakes, bytes)
}

/// Starts a machine unless it runs, and checks that the laptop is connected to it in time.
fn assert_returns(world: &mut World, machine: usize, limit: Duration) {
    let id = world.machines()[machine].id();
    let is_connected = |world: &World| {
        let peers = world.view(LAPTOP).unwrap().peers;
        let mut connected = peers.iter().filter(|it| it.state == PeerState::Connected);
        connected.any(|peer| peer.node == id)
    };
    assert!(!is_connected(world));
    let start = world.at();
    world.start(machine);
    assert!(world.run_until(limit, is_connected).unwrap(), "{limit:?}");
    println!("connected after {:?}", world.at() - start);
}

#[test]
fn an_idle_node_wakes_only_for_its_review_and_its_probes() {
    // The second network's peers stay relayed.
    for kind in [Kind::PortRestricted, Kind::SymRandom] {
        let (wakes, _) = rates("three peers", &mut network(&[kind; 3]));
        assert!(wakes < 0.35, "{kind:?}: {wakes}");
    }
}

#[test]
fn peers_that_are_off_cost_few_bytes_and_share_their_deadlines() {
    let mut world = network(&[Kind::PortRestricted; 3]);
    for machines in [&[NAS, PC][..], &[PUBLIC]] {
        machines.iter().for_each(|machine| world.kill(*machine));
        world.run_for(CALM).unwrap();
        let (wakes, bytes) = rates("peers are off", &mut world);
        assert!(wakes < 0.3 && bytes < 30.0, "{wakes}, {bytes}");
    }
}

#[test]
fn a_peer_that_returns_at_a_new_address_is_connected_through_a_third_member() {
    let mut world = network(&[Kind::PortRestricted, Kind::Open]);
    world.kill(NAS);
    world.run_for(ABSENCE).unwrap();
    let address = (world.new_public_address(), 7000).into();
    world.roam(NAS, vec![address], true);
    assert_returns(&mut world, NAS, 2 * SECOND);
}

#[test]
fn a_peer_is_found_when_it_reaches_a_third_member_again() {
    let mut world = network(&[Kind::SymRandom; 2]);
    let addresses = world.machines()[NAS].addresses.clone();
    // Neither end notices the beginning of the outage, or its end.
    world.roam(NAS, vec![], false);
    world.run_for(ABSENCE).unwrap();
    world.roam(NAS, addresses, false);
    assert_returns(&mut world, NAS, ONE_ROUND + 2 * SECOND);
}

#[test]
fn our_nat_stays_open_for_a_peer_that_returns_behind_another_one() {
    for kind in [Kind::PortRestricted, Kind::Firewall] {
        let mut world = network(&[kind; 2]);
        world.kill(PUBLIC);
        for _ in 0..2 {
            world.kill(NAS);
            world.run_for(ABSENCE).unwrap();
            // The NAT closes at most 7.5 s before our next attempt.
            assert_returns(&mut world, NAS, 10 * SECOND);
        }
    }
}

#[test]
fn a_peer_that_returns_without_our_new_address_is_found_in_the_next_round() {
    let mut world = network(&[Kind::Open]);
    world.kill(PUBLIC);
    let address = (world.new_public_address(), 7000).into();
    world.roam(LAPTOP, vec![address], true);
    world.run_for(ABSENCE).unwrap();
    assert_returns(&mut world, PUBLIC, ONE_ROUND);
}
