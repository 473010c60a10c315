//! The memory that a Node needs for each member.

use std::alloc::System;
use std::time::Duration;

use cap::Cap;
use hostile::crowd::{Crowd, grow};
use node::state::StateFile;
use sim::World;
use sim::nat::Kind;

/// Counts the bytes on the heap, so a test that reads it needs its own process.
#[global_allocator]
static HEAP: Cap<System> = Cap::new(System, usize::MAX);

/// The bytes on the heap that an action frees.
pub(crate) fn freed_by(action: impl FnOnce()) -> usize {
    let before = HEAP.allocated();
    action();
    before - HEAP.allocated()
}

/// The bytes on the heap of a founder that has started with a crowd in its ledger.
fn heap_with(members: usize, revoked: usize) -> usize {
    let mut world = World::new(63);
    world.is_audited = false;
    world.homes(&[(Kind::Open, 1)]);
    world.found(0, "10.77.0.0/16");
    world.stop(0);

    let mut files = world.machines()[0].disk.files.clone();
    let grown = grow(
        &files[&StateFile::Identity],
        &files[&StateFile::Network],
        files[&StateFile::Ledger].clone(),
        Crowd { members, revoked },
    );
    files.insert(StateFile::Network, grown.network);
    files.insert(StateFile::Ledger, grown.ledger);
    world.machine_mut(0).disk.restore(files);

    world.start(0);
    world.run_for(Duration::from_secs(10)).unwrap();
    freed_by(|| world.kill(0))
}

#[test]
#[ignore = "needs its own process: `cargo xtask test` runs it"]
fn members_and_revoked_machines_take_little_memory() {
    let with_members = heap_with(1200, 0);
    let per_member = (with_members - heap_with(200, 0)) / 1000;
    let per_revoked = (heap_with(1200, 1000) - with_members) / 1000;
    println!("{per_member} bytes for each member, {per_revoked} for each revoked machine");

    assert!(per_member < 2000, "{per_member} bytes for each member");
    assert!(
        per_revoked < 1000,
        "{per_revoked} bytes for each revoked machine"
    );
}
