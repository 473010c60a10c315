//! Variations that each build a network with lighthouses of their own.

use super::*;

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn a_leaf_learns_at_once_that_a_sought_member_has_returned_elsewhere() {
    let mut world = network(5);
    let (seeker, _) = strangers(&world);
    let is_stranger = |it: &usize| PUBLIC.contains(it) && !is_connected(&world, seeker, *it);
    let sought = leaves(&world).into_iter().find(is_stranger).unwrap();
    let address = world.mesh_address(sought, Family::V4).unwrap();
    world.kill(sought);
    world.command(seeker, |node, now| {
        node.peering_mut()
            .ping(&address.to_string(), SECOND, now)
            .map(drop)
    });
    // The pauses between its attempts are long by now.
    run(&mut world, 100 * SECOND);

    let elsewhere = SocketAddr::new(world.new_public_address(), 41641);
    world.roam(sought, vec![elsewhere], true);
    world.start(sought);
    let has_met = |world: &World| is_connected(world, seeker, sought);
    assert!(world.run_until(3 * SECOND, has_met).unwrap());
}

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn a_leaf_that_was_cut_off_is_online_again_for_all() {
    let mut world = network(7);
    let (asker, away) = strangers(&world);
    let count = world.machines().len();
    world.network.groups = (0..count).map(|it| usize::from(it == away)).collect();
    run(&mut world, 2 * MINUTE);
    assert!(!online_at(&mut world, ADMIN).contains(&away));

    world.network.heal();
    run(&mut world, 2 * MINUTE);
    assert_eq!(online_at(&mut world, asker), running(&world));
}

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn leaves_reach_a_machine_that_joins_while_the_admin_is_off() {
    let mut world = network(8);
    let request = InviteRequest {
        life: 60 * MINUTE,
        ..any_member()
    };
    let invite = world.invite(ADMIN, &request).unwrap();
    run(&mut world, 10 * SECOND);
    world.stop(ADMIN);
    world.join(NEWCOMER, &invite);
    assert!(world.run_until(MINUTE, |it| it.is_up(NEWCOMER)).unwrap());
    run(&mut world, 10 * SECOND);

    for leaf in leaves(&world) {
        assert!(
            arrives(&mut world, leaf, NEWCOMER, 3 * SECOND),
            "from {leaf}"
        );
    }

    // Its record then becomes soft state, on all nodes alike.
    world.start(ADMIN);
    run(&mut world, DISPLACEMENT_TIME);
    let id = world.machines()[NEWCOMER].id();
    assert!(
        node(&world, ADMIN)
            .membership()
            .ledger()
            .machine_of(&id)
            .is_some()
    );
    assert_quiet(&mut world);
}

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn leaves_give_no_ipv6_address_for_a_stranger_without_ipv6() {
    let mut world = network(9);
    let (asker, other) = strangers(&world);
    let id = world.machines()[other].id();
    for is_ipv4_only in [true, false] {
        world.command(other, |node, now| {
            node.peering_mut().handle_ipv4_only(is_ipv4_only, now);
            Ok(())
        });
        run(&mut world, 3 * SECOND);
        let zone = node(&world, asker).naming().zone();
        assert_eq!(zone.ipv4_only.contains(&id), is_ipv4_only);
    }
}

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn late_answers_do_not_multiply_the_traffic() {
    let mut world = network(10);
    let datagrams_in_a_minute = |world: &mut World| {
        let sent = |world: &World| {
            world
                .machines()
                .iter()
                .map(|it| it.activity.datagrams)
                .sum::<u64>()
        };
        let before = sent(world);
        run(world, MINUTE);
        sent(world) - before
    };
    let usual = datagrams_in_a_minute(&mut world);

    // Overloaded machines: a round trip takes up to 6 s.
    world.network.conditions.delay = SECOND;
    world.network.conditions.jitter = 2 * SECOND;
    datagrams_in_a_minute(&mut world);
    let overloaded = datagrams_in_a_minute(&mut world);
    let four_a_second = 4 * MINUTE.as_secs() * RUNNING.len() as u64;
    assert!(overloaded < four_a_second, "{overloaded}, usually {usual}");
}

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
