//! A network that changes every day. Its nodes must keep nothing but the entries of the ledger.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use std::alloc::System;
use std::time::Duration;

use cap::Cap;
use overlay::state::StateFile;
use overlay::{CommandError, Identity, Node};
use sim::nat::Kind;
use sim::{Disk, World, any_member};
use wire::Name;

/// Counts the bytes on the heap. The test has its own process, as nextest runs it.
#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Each round has five changes: an invite, a join, a tag, a rename or a policy, and a revocation.
const ROUNDS_PER_DAY: u32 = 20;
/// Machines are revoked after this many rounds, so the network has about as many members.
const STAY_ROUNDS: u32 = 50;
/// One joiner in so many runs for a minute, and publishes its records. It reads the whole ledger.
const RUNNING_ONE_IN: u32 = 140;

const ADMIN: usize = 0;
const MEMBER: usize = 1;
/// The place of each new machine in turn.
const JOINER: usize = 2;

fn name(prefix: &str, round: u32) -> Name {
    format!("{prefix}-{round}").parse().unwrap()
}

fn command<T>(
    world: &mut World,
    command: impl FnOnce(&mut Node, std::time::Instant) -> Result<T, CommandError>,
) {
    world.command(ADMIN, command).unwrap().map(drop).unwrap();
}

fn join(world: &mut World, machine: usize) {
    let invite = world.invite(ADMIN, &any_member()).unwrap();
    world.join(machine, &invite);
    assert!(
        world
            .run_until(20 * SECOND, |it| it.is_up(machine))
            .unwrap()
    );
}

fn identity_of(round: u32) -> Identity {
    let mut seed = [63; 32];
    seed[..4].copy_from_slice(&round.to_le_bytes());
    Identity::generate(seed)
}

fn play_round(world: &mut World, round: u32) {
    let end = world.at() + DAY / ROUNDS_PER_DAY;
    let joiner = world.machine_mut(JOINER);
    joiner.identity = identity_of(round);
    joiner.name = name("new", round);
    joiner.disk = Disk::default();
    join(world, JOINER);
    if round.is_multiple_of(RUNNING_ONE_IN) {
        world.run_for(60 * SECOND).unwrap();
    }
    world.kill(JOINER);

    let selector = name("new", round).to_string();
    command(world, |node, now| {
        node.access_mut()
            .tag(&selector, vec![name("team", round % 7)], now)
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
            node.rename(Some(&selector), name("host", round), now)
        });
    }
    if let Some(earlier) = round.checked_sub(STAY_ROUNDS) {
        let selector = identity_of(earlier).node().to_string();
        command(world, |node, now| node.revoke(&selector, now));
    }

    world.run_for(end.saturating_sub(world.at())).unwrap();
}

/// The bytes of a machine's ledger on disk, and those of its other files.
fn disk(world: &World, machine: usize) -> (usize, usize) {
    let files = world.machines()[machine].disk.files();
    let all: usize = files.values().map(Vec::len).sum();
    let ledger = files[&StateFile::Ledger].len();
    (ledger, all - ledger)
}

/// Stops a Node, and returns the bytes that it had on the heap.
fn heap(world: &mut World, machine: usize) -> usize {
    let before = HEAP.allocated();
    world.kill(machine);
    before - HEAP.allocated()
}

/// Runs a network, and compares its end with the day on which the first invites are forgotten.
fn only_the_ledger_grows(days: u32) {
    const SETTLED_DAYS: u32 = 35;
    let mut world = World::new(365);
    world.is_audited = false;
    world.homes(&[(Kind::Open, 3)]);
    world.found(ADMIN, "10.77.0.0/16");
    join(&mut world, MEMBER);

    let settled = SETTLED_DAYS * ROUNDS_PER_DAY;
    (0..settled).for_each(|round| play_round(&mut world, round));
    let early = [ADMIN, MEMBER].map(|machine| disk(&world, machine).1);
    (settled..days * ROUNDS_PER_DAY).for_each(|round| play_round(&mut world, round));

    for machine in [ADMIN, MEMBER] {
        let entries = world.machines()[machine].node().unwrap().ledger().len() as usize;
        let (ledger, others) = disk(&world, machine);
        let running = heap(&mut world, machine);
        world.start(machine);
        world.run_for(60 * SECOND).unwrap();
        let restarted = heap(&mut world, machine);
        println!(
            "machine {machine}: {entries} entries; on disk {ledger} bytes of ledger, and {others} of \
             other files ({} early); on the heap {running} bytes, and {restarted} after a restart",
            early[machine]
        );

        assert!(ledger < entries * 350, "the file has more than the entries");
        // Dead records are compacted when they are as many as the live ones.
        assert!(others < 2 * early[machine], "other files grow");
        assert!(
            running < restarted + restarted / 10,
            "a restart frees memory"
        );
    }
}

mod long {
    #[test]
    #[ignore = "slow: `cargo xtask test long` runs it"]
    fn in_a_year_with_a_hundred_changes_a_day_only_the_ledger_grows() {
        super::only_the_ledger_grows(365);
    }
}
