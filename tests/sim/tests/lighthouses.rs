//! Networks that are just large enough for lighthouses. Most members are off.

mod election;
mod leaves;
mod long;
mod settled;

use node::limits::{ANCHORS_TARGET, LARGE_NETWORK_MEMBERS, REKEY_AFTER};
use node::{ExitParams, HopParams, InviteRequest, Node};
use sim::nat::Kind;
use sim::{Conditions, Family, World, any_member};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The least one-way delay between two machines.
const DELAY: Duration = Duration::from_millis(20);
/// After this time, the best members have displaced the first lighthouses.
const DISPLACEMENT_TIME: Duration = Duration::from_secs(30 * 60);

const ADMIN: usize = 0;
/// The running machines: first those with public addresses, then those behind NATs.
const PUBLIC: Range<usize> = 0..14;
const RUNNING: Range<usize> = 0..26;
/// A machine that has not joined yet.
const NEWCOMER: usize = LARGE_NETWORK_MEMBERS + 1;
/// The most senior member after the admin. It is off.
const FIRST_JOINER: usize = NEWCOMER - 1;
/// One for 16 members.
const LIGHTHOUSES: usize = 4;

fn run(world: &mut World, duration: Duration) {
    world.run_for(duration).unwrap();
}

fn node(world: &World, machine: usize) -> &Node {
    world.machines()[machine].node().unwrap()
}

/// A network that has elected its lighthouses. `prepare` sees each running machine once before.
fn network_with(seed: u64, prepare: impl Fn(&mut World, usize)) -> World {
    network_behind(seed, Kind::Open, prepare)
}

/// The same, with this kind of router in front of [`FIRST_JOINER`].
fn network_behind(seed: u64, router: Kind, prepare: impl Fn(&mut World, usize)) -> World {
    let mut world = World::new(seed);
    let nats = [Kind::PortRestricted, Kind::SymRandom, Kind::FullCone];
    let mut plan = vec![(Kind::Open, 1); PUBLIC.len()];
    plan.extend((PUBLIC.end..RUNNING.end).map(|machine| (nats[machine % nats.len()], 1)));
    plan.extend(vec![(Kind::Open, 1); NEWCOMER + 1 - RUNNING.end]);
    plan[FIRST_JOINER] = (router, 1);
    world.homes(&plan);
    world.network.conditions = Conditions {
        delay: DELAY,
        jitter: SECOND / 100,
        loss: 0,
        duplication: 0,
        damage: 0,
    };

    world.found(ADMIN, "10.77.0.0/16");
    prepare(&mut world, ADMIN);
    for machine in (1..NEWCOMER).rev() {
        let invite = world.invite(ADMIN, &any_member()).unwrap();
        world.join(machine, &invite);
        assert!(world.run_until(MINUTE, |it| it.is_up(machine)).unwrap());
        if RUNNING.contains(&machine) {
            prepare(&mut world, machine);
            run(&mut world, SECOND);
        } else {
            world.kill(machine);
        }
        // Seniority counts in seconds.
        if machine == FIRST_JOINER {
            run(&mut world, SECOND);
        }
    }
    run(&mut world, 4 * MINUTE);
    world
}

fn network(seed: u64) -> World {
    network_with(seed, |_, _| {})
}

fn running(world: &World) -> Vec<usize> {
    RUNNING.filter(|machine| world.is_up(*machine)).collect()
}

fn leaves(world: &World) -> Vec<usize> {
    let is_leaf = |machine: &usize| node(world, *machine).directory().is_leaf();
    running(world).into_iter().filter(is_leaf).collect()
}

/// The lighthouses that run. All running machines must know the same.
fn lighthouses(world: &World) -> Vec<usize> {
    let known_to = |machine| node(world, machine).directory().lighthouses();
    let known = BTreeSet::from_iter(running(world).into_iter().map(known_to));
    assert_eq!(known.len(), 1, "{known:?}");
    let machines = known.first().unwrap().iter();
    let machines = machines.map(|id| world.machine_of(id).unwrap());
    machines.filter(|machine| world.is_up(*machine)).collect()
}

fn is_connected(world: &World, from: usize, to: usize) -> bool {
    let id = world.machines()[to].id();
    let peers = world.view(from).unwrap().peers;
    peers
        .iter()
        .any(|peer| peer.node == id && peer.state == node::PeerState::Connected)
}

/// Two leaves behind NATs that have no session with each other.
fn strangers(world: &World) -> (usize, usize) {
    let mut leaves = leaves(world);
    leaves.retain(|machine| !PUBLIC.contains(machine));
    let mut pairs = leaves
        .iter()
        .flat_map(|a| leaves.iter().map(move |b| (*a, *b)));
    pairs
        .find(|(a, b)| a != b && !is_connected(world, *a, *b))
        .unwrap()
}

/// Whether one packet arrives within this time.
fn arrives(world: &mut World, from: usize, to: usize, within: Duration) -> bool {
    let packet = world.send(from, to, Family::V4).unwrap();
    let has_arrived = |world: &World| world.packets().get(packet).arrived.is_some();
    world.run_until(within, has_arrived).unwrap()
}

/// Sends one packet from each running machine to some others. The very first one must arrive.
fn assert_connected(world: &mut World) {
    let running = running(world);
    for distance in [1, 7, 12] {
        for (place, from) in running.iter().enumerate() {
            let to = running[(place + distance) % running.len()];
            assert!(arrives(world, *from, to, 3 * SECOND), "{from} to {to}");
        }
    }
}

/// Bytes of records and of their comparisons that all running machines have sent.
fn replicated_bytes(world: &World) -> u64 {
    let sent = running(world)
        .into_iter()
        .flat_map(|it| node(world, it).peering().sent().iter());
    sent.filter(|(kind, _)| ["record", "have", "digests", "want"].contains(kind))
        .map(|(_, counter)| counter.bytes)
        .sum()
}

/// Datagrams of one kind that some machines have sent.
fn datagrams(world: &World, machines: &[usize], kind: &str) -> u64 {
    let sent = machines
        .iter()
        .flat_map(|it| node(world, *it).peering().sent().iter());
    sent.filter(|(other, _)| *other == kind)
        .map(|(_, counter)| counter.datagrams)
        .sum()
}

/// Lets a machine start or stop relaying for others. That changes its link state.
fn set_hop(world: &mut World, machine: usize, enabled: bool) {
    let hop = HopParams {
        enabled,
        rate_max: None,
    };
    world.command(machine, |node, now| {
        node.handle_settings(REKEY_AFTER, hop, ExitParams::default(), now);
        Ok(())
    });
}

/// Anti-entropy has finished: nothing is compared in five minutes, apart from a few link states.
fn assert_quiet(world: &mut World) {
    let before = replicated_bytes(world);
    run(world, 5 * MINUTE);
    let per_node = (replicated_bytes(world) - before) / running(world).len() as u64;
    assert!(per_node < 6000, "{per_node} bytes");
}

/// The machines that one machine shows as online after it has asked about all.
fn online_at(world: &mut World, machine: usize) -> Vec<usize> {
    let mut has_arrived = false;
    for _ in 0..30 {
        let survey = world.command(machine, |node, now| Ok(node.directory_mut().survey(now)));
        has_arrived = survey.unwrap().unwrap();
        run(world, SECOND / 10);
    }
    assert!(has_arrived);

    let views = node(world, machine).presence().machines(world.now());
    assert!(views.iter().all(|view| view.presence.is_online.is_some()));
    let is_online = |other: &usize| {
        let name = &world.machines()[*other].name;
        views
            .iter()
            .any(|it| it.name == *name && it.presence.is_online == Some(true))
    };
    (0..NEWCOMER).filter(is_online).collect()
}

#[test]
fn leaves_hold_few_records_and_reach_every_member() {
    let mut world = network(1);
    let lighthouses = lighthouses(&world);
    assert_eq!(lighthouses.len(), LIGHTHOUSES);
    let others = RUNNING.filter(|it| *it != ADMIN && !lighthouses.contains(it));
    assert_eq!(leaves(&world), Vec::from_iter(others));

    // Only the leaves that a newcomer talks to receive its records.
    let records = |world: &World, machine| world.view(machine).unwrap().held.records;
    let before = Vec::from_iter(RUNNING.map(|machine| records(&world, machine)));
    let invite = world.invite(ADMIN, &any_member()).unwrap();
    world.join(NEWCOMER, &invite);
    run(&mut world, 10 * SECOND);
    let added = |machine: usize| records(&world, machine).saturating_sub(before[machine]);
    let least = leaves(&world).into_iter().map(added).min().unwrap();
    assert!(least + 3 <= added(ADMIN), "{least}, {}", added(ADMIN));

    assert_connected(&mut world);

    // The anchors that joined first take over, and then stay: the founder, and those behind full cones.
    run(&mut world, DISPLACEMENT_TIME);
    assert_eq!(
        BTreeSet::from_iter(self::lighthouses(&world)),
        [ADMIN, 17, 20, 23].into()
    );
    assert_quiet(&mut world);
}

#[test]
fn a_network_reconnects_after_all_machines_have_restarted() {
    let mut world = network(3);
    RUNNING.for_each(|machine| world.kill(machine));
    RUNNING.skip(1).for_each(|machine| world.start(machine));
    run(&mut world, MINUTE);
    assert_connected(&mut world);
}

#[test]
fn all_nodes_hold_everything_if_none_can_be_a_lighthouse() {
    let mut world = network_with(4, |world, machine| set_hop(world, machine, false));
    assert!(lighthouses(&world).is_empty());
    assert!(leaves(&world).is_empty());

    for from in RUNNING.skip(1) {
        let to = (from + 5) % PUBLIC.end;
        assert!(arrives(&mut world, from, to, 3 * SECOND), "{from} to {to}");
    }
}

#[test]
fn a_leaf_that_asks_learns_who_is_online() {
    let mut world = network(6);
    let (asker, gone) = strangers(&world);
    let unknown = node(&world, asker).presence().machines(world.now());
    assert!(
        unknown
            .iter()
            .all(|it| it.presence.is_online != Some(false))
    );
    assert_eq!(online_at(&mut world, asker), running(&world));

    world.kill(gone);
    run(&mut world, 90 * SECOND);
    assert_eq!(online_at(&mut world, asker), running(&world));

    run(&mut world, 11 * MINUTE);
    assert!(leaves(&world).contains(&asker));
}
