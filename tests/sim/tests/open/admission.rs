//! Joining with the link: settings, several admins, floods and leases.

use super::*;
use std::collections::BTreeSet;
use wire::datagram::write_enrolment;
use wire::open::FIRST_BODY_LENGTH;

#[test]
fn the_founder_can_close_admission_limit_it_and_revoke_members() {
    let (mut world, link) = garden(RANGE);
    allow_packets(&mut world);
    let [first, second] = [(); 2].map(|()| join(&mut world, &link).unwrap());
    set(&mut world, Some(false), None);
    assert_eq!(join(&mut world, &link), Err(EnrolmentRefusal::Closed));
    set(&mut world, Some(true), Some(2));
    assert_eq!(join(&mut world, &link), Err(EnrolmentRefusal::Full));
    let name = node(&world, second).membership().name().to_string();
    world.kill(second);
    world.stop(FOUNDER);
    world.start(FOUNDER);
    assert_eq!(
        join(&mut world, &link),
        Err(EnrolmentRefusal::Full),
        "places survive a restart"
    );
    world
        .command(FOUNDER, |node, now| {
            node.membership_mut().revoke(&name, now)
        })
        .unwrap()
        .unwrap();
    world.start(second);
    assert!(!reaches(&mut world, second, FOUNDER));
    world.kill(second);
    assert_eq!(
        enter(&mut world, second, &link),
        Err(EnrolmentRefusal::Revoked)
    );
    join(&mut world, &link).unwrap();
    assert!(reaches(&mut world, first, FOUNDER));
    assert_eq!(node(&world, FOUNDER).membership().epoch(), 1);
}

#[test]
fn admins_share_the_limit_and_assign_unique_addresses_and_names() {
    let (mut world, link) = garden(RANGE);
    let admins = [
        FOUNDER,
        invite(&mut world, InviteRole::Admin),
        invite(&mut world, InviteRole::Admin),
    ];
    set(&mut world, None, Some(12));
    let members: Vec<usize> = (0..12)
        .map(|_| join(&mut world, &link).unwrap())
        .chain(admins)
        .collect();
    assert_eq!(join(&mut world, &link), Err(EnrolmentRefusal::Full));
    let claims = || {
        members
            .iter()
            .map(|member| node(&world, *member).membership().claims())
    };
    assert_eq!(
        claims().map(|it| it.ipv4).collect::<BTreeSet<_>>().len(),
        15
    );
    assert_eq!(
        claims().map(|it| &it.name).collect::<BTreeSet<_>>().len(),
        15
    );
}

#[test]
fn the_limit_per_prefix_applies_through_a_relay_without_the_founder() {
    let (mut world, _) = garden(RANGE);
    let admin = invite(&mut world, InviteRole::Admin);
    let relay = invite(&mut world, InviteRole::Member);
    set(&mut world, None, Some(40));
    world.stop(FOUNDER);
    let mut link = link_of(&mut world, relay);
    link.addresses.retain(|address| {
        world.machines()[relay]
            .addresses
            .contains(&address.socket_address())
    });
    for (subnet, places) in [(0, 4), (1, 4), (2, 0)] {
        for host in 0..=places {
            let machine = add_at(&mut world, [12, 0, subnet, host + 1]);
            let expected = if host < places {
                Ok(machine)
            } else {
                Err(EnrolmentRefusal::Crowded)
            };
            assert_eq!(enter(&mut world, machine, &link), expected);
        }
    }
    let other = join(&mut world, &link).unwrap();
    assert_eq!(
        world.machines()[other].signer(),
        Some(world.machines()[admin].id())
    );
}

#[test]
fn a_flood_with_the_link_does_not_block_a_joiner_that_does_the_work() {
    let (mut world, link) = garden(RANGE);
    let joiner = add(&mut world);
    let mut random = sim::Random::new(1);
    for round in 0..200 {
        for _ in 0..40 {
            let first = write_enrolment(
                1,
                &link.id,
                round,
                &random.vector(FIRST_BODY_LENGTH),
                &link.mac_key(),
            );
            let from = node::Remote::udp((random.bytes::<4>(), 9).into());
            world.inject(FOUNDER, from, first);
        }
        if round == 30 {
            world.join(joiner, &link);
        }
        world.run_for(SECOND / 100).unwrap();
    }
    assert!(world.is_up(joiner));
    assert_eq!(
        node(&world, FOUNDER)
            .membership()
            .admission()
            .unwrap()
            .places_taken,
        1
    );
    assert!(
        world.machines()[FOUNDER].activity.bytes < 8000 * 70,
        "most flood messages must get only a challenge"
    );
}

#[test]
fn places_and_addresses_of_members_that_have_gone_are_used_again() {
    let (mut world, link) = garden("10.77.0.0/24");
    allow_packets(&mut world);
    let stayer = join(&mut world, &link).unwrap();
    let address = node(&world, stayer).membership().claims().ipv4;
    for _ in 0..2 {
        for _ in 0..15 {
            let machine = join(&mut world, &link).unwrap();
            assert_ne!(node(&world, machine).membership().claims().ipv4, address);
            world.kill(machine);
        }
        assert_eq!(join(&mut world, &link), Err(EnrolmentRefusal::Full));
        world.run_for(2 * HOUR).unwrap();
        assert_eq!(world.view(FOUNDER).unwrap().peers.len(), 1);
        assert_eq!(
            node(&world, FOUNDER)
                .membership()
                .admission()
                .unwrap()
                .places_taken,
            1
        );
        assert_eq!(
            join(&mut world, &link),
            Err(EnrolmentRefusal::Full),
            "a slow clock accepts the old leases"
        );
        world.run_for(HOUR).unwrap();
    }
    assert_eq!(node(&world, stayer).membership().claims().ipv4, address);
    assert!(reaches(&mut world, stayer, FOUNDER));
    set(&mut world, Some(false), None);
    world.start(stayer + 1);
    world.run_for(5 * SECOND).unwrap();
    assert!(
        reaches(&mut world, stayer + 1, FOUNDER),
        "a member returns by itself after its lease"
    );
}

#[test]
fn members_move_to_another_admin_if_theirs_is_gone_or_revoked() {
    for is_revoked in [false, true] {
        let (mut world, link) = garden(RANGE);
        allow_packets(&mut world);
        let admin = invite(&mut world, InviteRole::Admin);
        set(&mut world, None, Some(2));
        let members = [(); 2].map(|()| join(&mut world, &link).unwrap());
        set(&mut world, None, Some(4));
        if is_revoked {
            let name = node(&world, admin).membership().name().to_string();
            world
                .command(FOUNDER, |node, now| {
                    node.membership_mut().revoke(&name, now)
                })
                .unwrap()
                .unwrap();
        }
        world.kill(admin);
        world
            .run_for(if is_revoked { 30 * SECOND } else { HOUR })
            .unwrap();
        for member in members {
            assert_eq!(
                world.machines()[member].signer(),
                Some(world.machines()[FOUNDER].id())
            );
            assert!(reaches(&mut world, member, FOUNDER));
        }
    }
}
