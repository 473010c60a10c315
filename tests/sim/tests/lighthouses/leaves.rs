//! Leaves follow the addresses and the presence of other members. Building their network takes
//! long, so the checks share one.

use super::*;

#[test]
fn leaves_follow_the_changes_of_their_network() {
    let world = &mut network(5);
    leaves_give_no_ipv6_address_for_a_stranger_without_ipv6(world);
    a_leaf_learns_at_once_that_a_sought_member_has_returned_elsewhere(world);
    a_leaf_that_was_cut_off_is_online_again_for_all(world);
    leaves_reach_a_machine_that_joins_while_the_admin_is_off(world);
    late_answers_do_not_multiply_the_traffic(world);
}

fn leaves_give_no_ipv6_address_for_a_stranger_without_ipv6(world: &mut World) {
    let (asker, other) = strangers(world);
    let id = world.machines()[other].id();
    for is_ipv4_only in [true, false] {
        world.command(other, |node, now| {
            node.peering_mut().handle_ipv4_only(is_ipv4_only, now);
            Ok(())
        });
        run(world, 3 * SECOND);
        let zone = node(world, asker).naming().zone();
        assert_eq!(zone.ipv4_only.contains(&id), is_ipv4_only);
    }
}

fn a_leaf_learns_at_once_that_a_sought_member_has_returned_elsewhere(world: &mut World) {
    let (seeker, _) = strangers(world);
    let is_stranger = |it: &usize| PUBLIC.contains(it) && !is_connected(world, seeker, *it);
    let sought = leaves(world).into_iter().find(is_stranger).unwrap();
    let address = world.mesh_address(sought, Family::V4).unwrap();
    world.kill(sought);
    world.command(seeker, |node, now| {
        node.peering_mut()
            .ping(&address.to_string(), SECOND, now)
            .map(drop)
    });
    // The pauses between its attempts are long by now.
    run(world, 100 * SECOND);

    let elsewhere = SocketAddr::new(world.new_public_address(), 41641);
    world.roam(sought, vec![elsewhere], true);
    world.start(sought);
    let has_met = |world: &World| is_connected(world, seeker, sought);
    assert!(world.run_until(3 * SECOND, has_met).unwrap());
}

fn a_leaf_that_was_cut_off_is_online_again_for_all(world: &mut World) {
    let (asker, away) = strangers(world);
    let count = world.machines().len();
    world.network.groups = (0..count).map(|it| usize::from(it == away)).collect();
    run(world, 2 * MINUTE);
    assert!(!online_at(world, ADMIN).contains(&away));

    world.network.heal();
    run(world, 2 * MINUTE);
    assert_eq!(online_at(world, asker), running(world));
}

fn leaves_reach_a_machine_that_joins_while_the_admin_is_off(world: &mut World) {
    let request = InviteRequest {
        life: 60 * MINUTE,
        ..any_member()
    };
    let invite = world.invite(ADMIN, &request).unwrap();
    run(world, 10 * SECOND);
    world.stop(ADMIN);
    world.join(NEWCOMER, &invite);
    assert!(world.run_until(MINUTE, |it| it.is_up(NEWCOMER)).unwrap());
    run(world, 10 * SECOND);

    for leaf in leaves(world) {
        assert!(arrives(world, leaf, NEWCOMER, 3 * SECOND), "from {leaf}");
    }

    // Its record then becomes soft state, on all nodes alike.
    world.start(ADMIN);
    run(world, DISPLACEMENT_TIME);
    let id = world.machines()[NEWCOMER].id();
    assert!(
        node(world, ADMIN)
            .membership()
            .ledger()
            .machine_of(&id)
            .is_some()
    );
    assert_quiet(world);
}

fn late_answers_do_not_multiply_the_traffic(world: &mut World) {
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
    let usual = datagrams_in_a_minute(world);

    // Overloaded machines: a round trip takes up to 6 s.
    world.network.conditions.delay = SECOND;
    world.network.conditions.jitter = 2 * SECOND;
    datagrams_in_a_minute(world);
    let overloaded = datagrams_in_a_minute(world);
    let four_a_second = 4 * MINUTE.as_secs() * RUNNING.len() as u64;
    assert!(overloaded < four_a_second, "{overloaded}, usually {usual}");
}
