//! A network that changes every day. Its nodes must keep nothing but the entries of the ledger.
//!
//! An admin and a member run from the first day to the last. To save the time of the test, they sleep
//! between the changes, and most newcomers are switched off as soon as they have joined.

use std::time::{Duration, Instant};

use ledger::Ledger;
use node::state::StateFile;
use node::{CommandError, Identity, Node};
use sim::nat::Kind;
use sim::{Disk, World, any_member};
use wire::Name;

use crate::heap::freed_by;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The delay of each datagram.
const DELAY: Duration = Duration::from_millis(10);

/// Each round has five changes: an invite, a join, a tag, a rename or a policy, and a revocation.
const CHANGES_PER_ROUND: u32 = 5;
/// After so many days, the nodes forget as many invites as they learn.
const SETTLED_DAYS: u32 = 35;
/// After one round in so many, the nodes stay awake until they have given up the search for the
/// newcomers.
const AWAKE_ONE_IN: u32 = 20;
/// Machines are revoked after this many rounds, so the network is too large for a full mesh.
const STAY_ROUNDS: u32 = 25;
/// One joiner in so many runs for a minute, and publishes its records. It reads the whole ledger.
const RUNNING_ONE_IN: u32 = 280;

/// Bytes for each entry: in the ledger's file, and in the ledger's memory.
const ENTRY_FILE_MAX: usize = 300;
const ENTRY_HEAP_MAX: usize = 650;
/// Bytes for each entry in other memory: the history of the policy lists its versions.
const ENTRY_OTHER_HEAP_MAX: usize = 2;
/// Bytes by which other memory varies from day to day. On the admin, 190 kB were seen.
const HEAP_NOISE_MAX: usize = 256 << 10;

const ADMIN: usize = 0;
const MEMBER: usize = 1;
/// The place of each new machine in turn.
const JOINER: usize = 2;

/// What a node stores, in bytes.
#[derive(Debug, Clone, Copy)]
struct Footprint {
    entries: usize,
    ledger_file: usize,
    other_files: usize,
    ledger_heap: usize,
    other_heap: usize,
}

#[test]
#[ignore = "needs its own process: `cargo xtask test` runs it"]
fn in_a_hundred_days_with_five_changes_a_day_only_the_ledger_grows() {
    only_the_ledger_grows(100, 5);
}

mod long {
    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn in_a_year_with_a_hundred_changes_a_day_only_the_ledger_grows() {
        super::only_the_ledger_grows(365, 100);
    }
}

/// Compares an old network with one that has just begun to forget its first invites.
fn only_the_ledger_grows(days: u32, changes_per_day: u32) {
    let young = footprints_after(SETTLED_DAYS, changes_per_day);
    let old = footprints_after(days, changes_per_day);

    for (young, old) in young.into_iter().zip(old) {
        assert!(old.entries > (days * changes_per_day) as usize);
        assert!(old.ledger_file < old.entries * ENTRY_FILE_MAX);
        assert!(old.ledger_heap < old.entries * ENTRY_HEAP_MAX);

        // Dead records are compacted when they are as many as the live ones.
        assert!(old.other_files < 2 * young.other_files, "other files grow");
        let tolerance = HEAP_NOISE_MAX + old.entries * ENTRY_OTHER_HEAP_MAX;
        assert!(
            old.other_heap < young.other_heap + tolerance,
            "memory leaks"
        );
    }
}

/// Runs a network, and returns what its admin and its member store in the end.
fn footprints_after(days: u32, changes_per_day: u32) -> [Footprint; 2] {
    let mut world = World::new(365);
    world.is_audited = false;
    world.network.conditions.delay = DELAY;
    world.homes(&[(Kind::Open, 3)]);
    world.found(ADMIN, "10.77.0.0/16");
    join(&mut world, MEMBER);

    let rounds_per_day = changes_per_day / CHANGES_PER_ROUND;
    for round in 0..days * rounds_per_day {
        play_round(&mut world, round);
        world.sleep_for(DAY / rounds_per_day * (round + 1) - world.at());
        world.run_for(SECOND).unwrap();
    }
    world.run_for(120 * SECOND).unwrap();
    assert!(world.at() > DAY * days);

    let footprints = [ADMIN, MEMBER].map(|machine| footprint(&mut world, machine));
    println!("after {days} days: {footprints:?}");
    assert_eq!(footprints[ADMIN].entries, footprints[MEMBER].entries);
    footprints
}

fn play_round(world: &mut World, round: u32) {
    let joiner = world.machine_mut(JOINER);
    joiner.identity = identity_of(round);
    joiner.name = name("new", round);
    joiner.disk = Disk::default();
    join(world, JOINER);
    if round.is_multiple_of(RUNNING_ONE_IN) {
        world.run_for(60 * SECOND).unwrap();
    }
    world.kill(JOINER);
    administer(world, round);

    let awake_s = if round.is_multiple_of(AWAKE_ONE_IN) {
        70
    } else {
        1
    };
    world.run_for(awake_s * SECOND).unwrap();
}

/// Returns as soon as the machine runs, before it has asked for the ledger.
fn join(world: &mut World, machine: usize) {
    let invite = world.invite(ADMIN, &any_member()).unwrap();
    world.join(machine, &invite);
    let end = world.at() + 20 * SECOND;
    while !world.is_up(machine) {
        assert!(world.at() < end, "{:?}", world.machines()[machine].joined);
        world.run_for(DELAY).unwrap();
    }
}

/// Makes the changes of a round that follow the join.
fn administer(world: &mut World, round: u32) {
    let selector = name("new", round).to_string();
    command(world, |node, now| {
        let tags = vec![name("team", round % 7)];
        node.access_mut().tag(&selector, tags, now)
    });

    if round.is_multiple_of(10) {
        let rules = format!("# Round {round}\ndefault = \"deny\"\n");
        let files = [("access.toml".to_owned(), rules)].into();
        command(world, |node, now| {
            let parents = node.access().policy().history.heads();
            node.access_mut().set_policy(&files, parents, now)
        });
    } else {
        command(world, |node, now| {
            node.membership_mut()
                .rename(Some(&selector), name("host", round), now)
        });
    }

    if let Some(earlier) = round.checked_sub(STAY_ROUNDS) {
        let selector = identity_of(earlier).node().to_string();
        command(world, |node, now| {
            node.membership_mut().revoke(&selector, now)
        });
    }
}

fn command<T>(
    world: &mut World,
    command: impl FnOnce(&mut Node, Instant) -> Result<T, CommandError>,
) {
    world.command(ADMIN, command).unwrap().map(drop).unwrap();
}

fn identity_of(round: u32) -> Identity {
    let mut seed = [63; 32];
    seed[..4].copy_from_slice(&round.to_le_bytes());
    Identity::generate(seed)
}

fn name(prefix: &str, round: u32) -> Name {
    format!("{prefix}-{round}").parse().unwrap()
}

/// Measures a node, which is off afterwards.
fn footprint(world: &mut World, machine: usize) -> Footprint {
    let measured = &world.machines()[machine];
    let files = &measured.disk.files;
    let ledger_file = files[&StateFile::Ledger].len();
    let other_files = files.values().map(Vec::len).sum::<usize>() - ledger_file;

    let ledger = measured.node().unwrap().membership().ledger();
    let entries = ledger.len() as usize;
    let copy = replay(ledger);
    let ledger_heap = freed_by(|| drop(copy));
    Footprint {
        entries,
        ledger_file,
        other_files,
        ledger_heap,
        other_heap: freed_by(|| world.kill(machine)) - ledger_heap,
    }
}

/// A ledger without a Node, which has received the same entries in the same order.
fn replay(ledger: &Ledger) -> Ledger {
    let mut copy = Ledger::new(ledger.scope().clone());
    for entry in ledger.entries() {
        copy.insert(&entry).unwrap();
        copy.take_changes();
    }
    copy
}
