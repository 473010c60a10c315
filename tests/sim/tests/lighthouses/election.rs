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
fn a_lighthouse_takes_its_place_again_after_a_restart() {
    let mut world = network(12);
    run(&mut world, DISPLACEMENT_TIME);
    // No other member could take the place.
    let lighthouses = lighthouses(&world);
    for machine in PUBLIC.filter(|it| !lighthouses.contains(it)) {
        world.stop(machine);
    }

    for lighthouse in lighthouses {
        let id = world.machines()[lighthouse].id();
        world.stop(lighthouse);
        world.start(lighthouse);
        let is_back = |world: &World| {
            node(world, lighthouse)
                .directory()
                .lighthouses()
                .contains(&id)
        };
        assert!(
            world.run_until(20 * SECOND, is_back).unwrap(),
            "{lighthouse}"
        );
        run(&mut world, MINUTE);
    }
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

#[test]
fn overloaded_lighthouses_find_out_that_they_are_anchors() {
    let mut world = network(15);
    run(&mut world, DISPLACEMENT_TIME);
    let before = lighthouses(&world);

    // A round trip takes 3 s.
    RUNNING.for_each(|machine| world.kill(machine));
    world.network.conditions.delay = 3 * SECOND / 2;
    RUNNING.for_each(|machine| world.start(machine));
    run(&mut world, 2 * MINUTE);
    for lighthouse in before {
        let nodes = node(&world, lighthouse).peering().mesh().nodes;
        let own = world.machines()[lighthouse].id();
        assert!(nodes.iter().any(|it| it.node == own && it.is_anchor));
    }
}

#[test]
fn leaves_do_not_displace_a_lighthouse_that_was_once_silent_for_them() {
    let mut world = network(18);
    run(&mut world, DISPLACEMENT_TIME);
    let before = lighthouses(&world);
    let silent = *before.last().unwrap();

    // Its leaves give it up.
    let count = world.machines().len();
    world.network.groups = (0..count).map(|it| usize::from(it == silent)).collect();
    run(&mut world, 2 * MINUTE);
    world.network.heal();

    for _ in 0..DISPLACEMENT_TIME.as_secs() {
        run(&mut world, SECOND);
        let known = node(&world, ADMIN).directory().lighthouses();
        assert_eq!(known.len(), LIGHTHOUSES, "at {:?}", world.at());
    }
    assert_eq!(lighthouses(&world), before);
}
