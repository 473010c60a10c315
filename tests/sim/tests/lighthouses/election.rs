//! Which members become lighthouses, and which stay so.

use super::*;

#[test]
fn new_lighthouses_replace_those_that_have_crashed_together() {
    let mut world = network(2);
    // This leaf crashes with its lighthouses, so no peer reports it as gone.
    let (asker, leaf) = strangers(&world);
    for machine in lighthouses(&world).into_iter().chain([ADMIN, leaf]) {
        world.kill(machine);
    }
    // An idle path is lost after a minute.
    run(&mut world, 3 * MINUTE);

    let lighthouses = lighthouses(&world);
    assert!(lighthouses.len() >= 3, "{lighthouses:?}");
    assert_eq!(
        leaves(&world).len() + lighthouses.len(),
        running(&world).len()
    );
    assert_connected(&mut world);
    assert_eq!(online_at(&mut world, asker), running(&world));
}

#[test]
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
