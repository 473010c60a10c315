//! Networks of many machines.

mod live;

use node::InviteRequest;
use sim::nat::Kind;
use sim::{Conditions, Family, World, any_member};
use std::collections::BTreeSet;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Creates a network on a public machine. This many others are off: most are public, and every fourth
/// is behind a NAT.
fn founded(seed: u64, others: usize) -> World {
    let mut world = World::new(seed);
    let behind_nats = others / 4;
    let mut plan = vec![(Kind::Open, 1); 1 + others - behind_nats];
    plan.extend(vec![(Kind::PortRestricted, 1); behind_nats]);
    world.homes(&plan);
    world.network.conditions = Conditions {
        delay: SECOND / 50,
        jitter: SECOND / 100,
        loss: 10,
        duplication: 0,
        damage: 0,
    };
    world.found(0, "10.77.0.0/16");
    world
}

/// Lets all other machines join with one invite at the same moment.
fn all_join_at_once(count: usize) {
    let mut world = founded(63, count);
    let request = InviteRequest {
        uses: None,
        ..any_member()
    };
    let invite = world.invite(0, &request).unwrap();
    (1..=count).for_each(|machine| world.join(machine, &invite));

    // A machine is in when it has the entry that admits it, and all earlier ones.
    let is_in = |machine: &sim::Machine| {
        let ledger = machine.node().map(|node| node.membership().ledger());
        ledger.is_some_and(|ledger| ledger.has_machine(&machine.id()))
    };
    let outside = |world: &World| world.machines().iter().filter(|it| !is_in(it)).count();
    world
        .run_until(120 * SECOND, |world| outside(world) == 0)
        .unwrap();
    let failed = world.machines().iter().filter_map(|it| it.joined?.err());
    assert_eq!(outside(&world), 0, "{:?}", Vec::from_iter(failed));
    println!("{count} machines are in after {:?}", world.at());

    let addresses = (0..=count).map(|machine| world.mesh_address(machine, Family::V4));
    assert_eq!(BTreeSet::from_iter(addresses).len(), count + 1);
}

#[test]
fn sixty_machines_join_with_one_invite_at_the_same_moment() {
    all_join_at_once(60);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn five_hundred_machines_join_with_one_invite_at_the_same_moment() {
        all_join_at_once(500);
    }
}
