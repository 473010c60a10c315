//! Lies, floods, crashes and wrong clocks must not keep honest machines out.

use super::{Flight, Lab, SECOND, garden};
use crate::lab::any_member;
use component::state::{self, StateFile};
use fastpath::limits::LINK_WITH_WORK;
use fastpath::{Inbound, inbound};
use keys::Random;
use membership::InviteRequest;
use membership::limits::{LEASE_S_MAX, LEASE_S_MIN};
use nat::Remote;
use node::fixture::Internals;
use overlay::limits::{SWEEP_INTERVAL, UNLISTED_PEERS_MAX};
use wire::control::{Message, ShardReport};
use wire::datagram::write_enrolment;
use wire::enrolment::Contact;
use wire::invite::InviteRole;
use wire::{Invite, NodeId, Shard, ShardKey};

fn remote(ip: [u8; 4]) -> Remote {
    Remote::udp((ip, 7000).into())
}

fn apply(lab: &mut Lab, link: &Invite) -> usize {
    let applicant = lab.apply(link, "c");
    lab.run(SECOND);
    applicant
}

#[test]
fn a_stranger_cannot_make_the_network_look_sharded() {
    let (mut lab, _) = garden();
    let to = lab.id(0);
    let shard = Shard::around(ShardKey::of_node(&to), 8);
    let lie = Message::Ping {
        token: 1,
        digest: 1,
        share: Some(ShardReport {
            shard,
            scope: shard,
            known: shard,
            holds_all_soft_state: false,
        }),
    };
    lab.command(1, |node, now| node.send(&to, &lie, now));
    lab.pause(1);
    lab.run(2 * SECOND);
    assert!(!lab.node(0).components().directory.is_sharded());
}

#[test]
fn stored_contacts_of_visitors_do_not_lock_newcomers_out() {
    let (mut lab, link) = garden();
    let mut random = Random::new([1; 32]);
    let noise_key = lab[1].identity.noise_key();
    let contact = |_| Contact {
        node: NodeId(random.bytes()),
        noise_key,
        candidates: vec![],
    };
    let contacts = state::encode(&(0..UNLISTED_PEERS_MAX).map(contact).collect::<Vec<_>>());
    lab.pause(1);
    lab[0]
        .disk
        .files
        .insert(StateFile::Contacts, contacts.to_vec());
    lab.restart(0);
    lab.run(2 * SWEEP_INTERVAL);
    let applicant = apply(&mut lab, &link);
    let member = lab.move_in(applicant);
    lab.run(3 * SECOND);
    assert!(lab.connected(0, member));
}

#[test]
fn a_renewal_between_two_crashes_causes_no_duplicate_address() {
    let (mut lab, link) = garden();
    let [first, second] = [(); 2].map(|()| {
        lab.restart(0);
        lab.apply_as(lab[1].identity.clone(), &link, "b", false);
        lab.run(SECOND);
        apply(&mut lab, &link)
    });
    let [first, second] = [first, second].map(|applicant| lab.move_in(applicant));
    assert_ne!(lab.mesh(first)[0], lab.mesh(second)[0]);
}

#[test]
fn a_wrong_clock_on_either_side_does_not_end_a_lease() {
    const YEAR_S: i64 = 365 * 24 * 3600;
    for (wrong, ahead_s) in [
        (0, -56 * YEAR_S),
        (0, 10 * YEAR_S),
        (1, -56 * YEAR_S),
        (1, 10 * YEAR_S),
    ] {
        let (mut lab, _) = garden();
        for ahead_s in [ahead_s, 0] {
            lab.set_clock(wrong, ahead_s);
            lab.restart(wrong);
            lab.run(2 * SWEEP_INTERVAL + 60 * SECOND);
            assert!(
                lab.connected(0, 1) && lab.connected(1, 0),
                "machine {wrong} is {ahead_s} s ahead"
            );
        }
    }
}

#[test]
fn a_member_with_a_slow_clock_renews_its_lease_in_time() {
    let (mut lab, _) = garden();
    let before = lab.view(1).own.expires_s;
    let due_s = (LEASE_S_MIN * 2 / 3).cast_signed();
    lab.set_clock(1, -(LEASE_S_MAX.cast_signed()));
    lab.set_clock(0, due_s);
    lab.run(10 * SECOND);
    assert!(lab.view(1).own.expires_s > before);
}

#[test]
fn a_false_entry_node_in_a_crowded_prefix_cannot_turn_a_joiner_away() {
    let (mut lab, link) = garden();
    lab.command(0, |node, now| {
        node.access_mut().set_admission(None, Some(16), now)
    })
    .unwrap();
    for _ in 0..3 {
        apply(&mut lab, &link);
    }
    let admin = lab.remote(0);
    let joiner = remote([198, 51, 100, 1]);
    let entry_node = remote([203, 0, 113, 1]);
    let crowded = remote([192, 0, 2, 200]);
    let applicant = lab.apply(&link, "d");
    lab.world
        .roam(applicant, Vec::from_iter(joiner.address()), false);
    for (from, to) in [(crowded, admin), (entry_node, joiner)].repeat(2) {
        let bytes = lab.sent().last().unwrap().bytes.clone();
        lab.arrive(&Flight {
            from,
            to,
            bytes,
            ttl: None,
        });
    }
    lab.run(5 * SECOND);
    lab.move_in(applicant);
}

#[test]
fn one_sender_cannot_use_up_the_budget_for_replies() {
    let (lab, link) = garden();
    let passes = |first: &u8| {
        let mut reply = write_enrolment(2, &link.id, 1, &[0; 16], &link.mac_key());
        matches!(
            inbound(lab.tables(0), &mut reply, remote([*first, 0, 0, 1])),
            Inbound::Slow(..)
        )
    };
    for _ in 0..LINK_WITH_WORK {
        passes(&11);
    }
    assert!(!passes(&11));
    assert!((12..32).filter(passes).count() > 10);
}

#[test]
fn an_admin_that_joins_through_a_lent_root_key_gets_a_pool() {
    let (mut lab, _) = garden();
    let keys = lab.command(0, |node, now| {
        node.membership_mut().recovery_keys(None, now)
    });
    lab.command(0, |node, now| node.certificates_mut().erase_root_key(now))
        .unwrap();
    let request = InviteRequest {
        role: InviteRole::Admin,
        ..any_member()
    };
    lab.command(0, |node, _| {
        node.components_mut()
            .membership
            .lend_root_key(&keys.unwrap())
    })
    .unwrap();
    let invite = lab.invite(0, &request);
    lab.command(0, |node, now| node.end_call(now));

    let applicant = lab.apply(&invite, "second");
    lab.run(SECOND);
    let second = lab.move_in(applicant);
    lab.run(10 * SECOND);

    let settings = lab.node(second).components().membership.settings();
    assert!(settings.pools.contains(&lab.id(second)));
}
