//! A network whose best members have become its lighthouses. That takes long, so several checks
//! share one network.

use super::*;

#[test]
fn a_settled_network_stays_quiet_and_recovers() {
    let world = &mut network(13);
    run(world, DISPLACEMENT_TIME);

    only_one_lighthouse_forwards_a_link_state(world);
    recover(world);
    all_lighthouses_get_a_link_state_even_if_its_only_copy_is_lost(world);
    recover(world);
    lighthouses_rarely_propose_to_end_the_sessions_that_their_leaves_need(world);
    leaves_do_not_displace_a_lighthouse_that_was_once_silent_for_them(world);
    overloaded_lighthouses_find_out_that_they_are_anchors(world);
    recover(world);
    a_lighthouse_takes_its_place_again_after_a_restart(world);
}

/// Undoes the changes of a check.
fn recover(world: &mut World) {
    world.network.conditions.delay = DELAY;
    RUNNING.for_each(|machine| set_hop(world, machine, true));
    run(world, 5 * MINUTE);
}

fn only_one_lighthouse_forwards_a_link_state(world: &mut World) {
    let lighthouses = lighthouses(world);

    let mut forwarded = vec![];
    for leaf in leaves(world) {
        let before = datagrams(world, &lighthouses, "record");
        set_hop(world, leaf, false);
        run(world, 3 * SECOND);
        forwarded.push(datagrams(world, &lighthouses, "record") - before);
    }

    // Other records travel in some of these periods.
    forwarded.sort_unstable();
    let median = forwarded[forwarded.len() / 2];
    assert!(median < 2 * LIGHTHOUSES as u64, "{forwarded:?}");
}

fn all_lighthouses_get_a_link_state_even_if_its_only_copy_is_lost(world: &mut World) {
    let lighthouses = lighthouses(world);

    for leaf in leaves(world) {
        let id = world.machines()[leaf].id();
        let is_hop_at = |world: &World, lighthouse: usize| {
            let nodes = node(world, lighthouse).peering().mesh().nodes;
            nodes.iter().find(|it| it.node == id).map(|it| it.is_hop)
        };
        assert_eq!(is_hop_at(world, lighthouses[0]), Some(true));

        let blocked = lighthouses.iter().map(|lighthouse| (leaf, *lighthouse));
        world.network.blocked.extend(blocked);
        set_hop(world, leaf, false);
        run(world, SECOND / 2);
        world.network.blocked.clear();
        run(world, 8 * SECOND);

        for lighthouse in &lighthouses {
            let is_hop = is_hop_at(world, *lighthouse);
            assert_eq!(is_hop, Some(false), "from {leaf} at {lighthouse}");
        }
    }
}

fn lighthouses_rarely_propose_to_end_the_sessions_that_their_leaves_need(world: &mut World) {
    let lighthouses = lighthouses(world);
    let sessions = (ANCHORS_TARGET * leaves(world).len()) as u64;

    let before = datagrams(world, &lighthouses, "rest");
    run(world, 20 * MINUTE);
    let proposals = datagrams(world, &lighthouses, "rest") - before;
    assert!(proposals < 5 * sessions, "{proposals} in {sessions}");
}

fn leaves_do_not_displace_a_lighthouse_that_was_once_silent_for_them(world: &mut World) {
    let before = lighthouses(world);
    let silent = *before.last().unwrap();

    // Its leaves give it up.
    let count = world.machines().len();
    world.network.groups = (0..count).map(|it| usize::from(it == silent)).collect();
    run(world, 2 * MINUTE);
    world.network.heal();

    for _ in 0..DISPLACEMENT_TIME.as_secs() {
        run(world, SECOND);
        let known = node(world, ADMIN).directory().lighthouses();
        assert_eq!(known.len(), LIGHTHOUSES, "at {:?}", world.at());
    }
    assert_eq!(lighthouses(world), before);
}

fn overloaded_lighthouses_find_out_that_they_are_anchors(world: &mut World) {
    let before = lighthouses(world);

    // A round trip takes 3 s.
    RUNNING.for_each(|machine| world.kill(machine));
    world.network.conditions.delay = 3 * SECOND / 2;
    RUNNING.for_each(|machine| world.start(machine));
    run(world, 2 * MINUTE);
    for lighthouse in before {
        let nodes = node(world, lighthouse).peering().mesh().nodes;
        let own = world.machines()[lighthouse].id();
        assert!(nodes.iter().any(|it| it.node == own && it.is_anchor));
    }
}

fn a_lighthouse_takes_its_place_again_after_a_restart(world: &mut World) {
    // No other member could take the place.
    let lighthouses = lighthouses(world);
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
        run(world, MINUTE);
    }
}
