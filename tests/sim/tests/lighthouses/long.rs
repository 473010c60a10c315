//! Variations that each build a network with lighthouses of their own.

use super::*;

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn a_leaf_that_reaches_only_one_lighthouse_stays_reachable() {
    // A caller without a link to that lighthouse may need 21 s, as with seed 11.
    let mut world = network(12);
    run(&mut world, DISPLACEMENT_TIME);
    let (caller, _) = strangers(&world);
    let mut confined = leaves(&world);
    confined.retain(|leaf| *leaf != caller && !PUBLIC.contains(leaf));

    // Whichever lighthouse is left to a leaf, it may be the one with the farthest id.
    let lighthouses = lighthouses(&world);
    for (leaf, left) in confined.iter().zip(lighthouses.iter().cycle()) {
        for other in RUNNING.filter(|other| other != left) {
            world
                .network
                .blocked
                .extend([(*leaf, other), (other, *leaf)]);
        }
    }
    run(&mut world, 10 * MINUTE);

    for leaf in confined {
        assert!(arrives(&mut world, caller, leaf, 3 * SECOND), "to {leaf}");
    }
}

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn a_senior_member_takes_its_place_at_once_when_it_starts() {
    // No other member joins in the founder's second.
    let mut world = network_with(17, |world, _| run(world, SECOND));
    world.stop(ADMIN);
    run(&mut world, DISPLACEMENT_TIME);
    assert_eq!(lighthouses(&world).len(), LIGHTHOUSES);

    world.start(ADMIN);
    run(&mut world, MINUTE);
    assert!(lighthouses(&world).contains(&ADMIN));
}

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn a_senior_member_behind_a_firewall_keeps_no_place() {
    for (router, keeps_place) in [(Kind::Open, true), (Kind::Firewall, false)] {
        let mut world = network_behind(17, router, |_, _| {});
        world.start(FIRST_JOINER);
        run(&mut world, MINUTE);

        let id = world.machines()[FIRST_JOINER].id();
        let lighthouses = node(&world, ADMIN).directory().lighthouses();
        assert_eq!(lighthouses.contains(&id), keeps_place, "{router:?}");
    }
}
