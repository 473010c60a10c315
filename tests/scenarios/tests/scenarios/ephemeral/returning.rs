//! Ephemeral members that return after their lease has ended.

use super::*;
use naming::GuestRequest;
use wire::GuestKey;

/// Cuts `ci` off until the others have removed it.
fn cut_off(lab: &mut Lab) {
    let alone = lab.remote(2);
    lab.lose(move |flight| flight.from == alone || flight.to == alone);
    lab.run(LEASE + MINUTE);
    assert!(!knows(lab, 0, 2) && !knows(lab, 1, 2));
}

fn heal(lab: &mut Lab) {
    lab.lose(|_| false);
    lab.run(2 * MINUTE);
}

#[test]
fn it_keeps_its_name_and_address_if_they_are_still_free() {
    for restarts in [false, true] {
        let mut lab = lab_with_runner();
        let before = lab.view(2).own;
        cut_off(&mut lab);
        lab.pause(0);
        if restarts {
            shut_down(&mut lab, 2);
            lab.run(120 * MINUTE);
            lab.restart(2);
        }
        heal(&mut lab);
        assert!(reaches(&mut lab, 1, 2) && reaches(&mut lab, 2, 1));
        assert_eq!(seen(&lab, 1), Some((lab.id(2), vec![lab.id(2)])));
        assert_eq!((lab.view(2).own, lab.problems(2)), (before, vec![]));
    }
}

#[test]
fn a_quick_restart_goes_unnoticed() {
    let mut lab = lab_with_runner();
    shut_down(&mut lab, 2);
    lab.run(SECOND);
    lab.restart(2);
    lab.run(MINUTE);
    assert!(
        !lab[1]
            .outputs
            .events
            .iter()
            .any(|event| matches!(event, Event::Vanished(..)))
    );
    assert!(lab.node(1).components().directory.has_lease(lab.id(2)));
}

#[test]
fn it_never_takes_back_what_another_machine_has_got() {
    for is_ephemeral in [false, true] {
        let mut lab = lab_with_runner();
        let address = lab.mesh(2)[0];
        cut_off(&mut lab);
        let request = InviteRequest {
            address: Some(address),
            is_ephemeral,
            ..any_member()
        };
        let next = join(&mut lab, &request, "ci");
        lab.pause(0);
        publish(&mut lab, next, web()).unwrap();
        lab.run(15 * SECOND);
        heal(&mut lab);
        assert!(lab.connected(1, 2));
        assert_eq!(
            lab.node(1).membership().select("ci").unwrap().node,
            lab.id(next)
        );
        assert_eq!(seen(&lab, 1), Some((lab.id(next), vec![lab.id(next)])));
        assert!(reaches(&mut lab, 1, next) && !reaches(&mut lab, 2, 1));
        let problems = lab.problems(2);
        assert!(
            problems[0].starts_with("Another machine has got the name ci"),
            "{problems:?}"
        );

        lab.restart(0);
        lab.run(MINUTE);
        let own = lab.view(2).own;
        assert_eq!((own.name, own.former_name), (name("ci-2"), None));
        assert_eq!(
            (lab.view(next).own.name, lab.mesh(next)[0]),
            (name("ci"), address)
        );
        assert!(reaches(&mut lab, 1, 2) && reaches(&mut lab, 1, next));
    }
}

#[test]
fn it_does_not_take_its_name_from_an_older_machine_that_was_renamed() {
    let mut lab = Lab::new();
    let older = join(&mut lab, &ephemeral(), "b");
    join(&mut lab, &ephemeral(), "ci");
    cut_off(&mut lab);
    lab.command(0, |node, now| {
        node.membership_mut().rename(Some("b"), name("ci"), now)
    })
    .unwrap();
    heal(&mut lab);
    assert_eq!(
        (lab.view(older).own.name, lab.view(2).own.name),
        (name("ci"), name("ci-2"))
    );
}

#[test]
fn it_gets_the_secret_that_it_has_missed() {
    let mut lab = lab_with_runner();
    cut_off(&mut lab);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    heal(&mut lab);
    assert_eq!(lab.view(2).epoch, 2);
    assert!(reaches(&mut lab, 2, 0));
}

#[test]
fn it_does_not_take_addresses_from_guests() {
    let add_guest = |lab: &mut Lab, at: usize| {
        let guest = GuestRequest {
            name: name(&format!("phone-{at}")),
            key: GuestKey([at as u8; 32]),
            address: None,
        };
        lab.command(at, |node, now| node.naming_mut().add_guest(guest, now))
            .unwrap();
        lab.run(10 * SECOND);
        lab.view(at).own.guest_blocks().next().unwrap()
    };
    for has_guest in [false, true] {
        let mut lab = Lab::with(&["b"]);
        let address = (!has_guest).then(|| [10, 7, 0, 225].into());
        join(
            &mut lab,
            &InviteRequest {
                address,
                ..ephemeral()
            },
            "ci",
        );
        if has_guest {
            add_guest(&mut lab, 2);
        }
        let before = lab.view(2).own;
        cut_off(&mut lab);
        let block = add_guest(&mut lab, 1);
        let overlaps = |claims: &wire::Claims| {
            block.contains(&claims.ipv4.addr()) || claims.guest_blocks().any(|own| own == block)
        };
        assert!(overlaps(&before), "{block}");
        lab.pause(0);
        heal(&mut lab);
        let members = lab.node(1).membership().members();
        let mut owners = members.owners_within(members.range().into());
        assert!(
            owners
                .all(|(prefix, node)| node == lab.id(1)
                    || !ipnet::IpNet::V4(block).contains(&prefix))
        );
        drop(owners);

        lab.restart(0);
        lab.run(2 * MINUTE);
        let after = lab.view(2).own;
        assert!(!overlaps(&after), "{after:?}");
        assert_eq!(
            lab.problems(2).len(),
            usize::from(!has_guest),
            "a new address is reported"
        );
    }
}

#[test]
fn a_provisional_one_does_not_take_its_name_back_either() {
    for uses in [None, Some(2)] {
        let mut lab = Lab::with(&["b"]);
        let invite = lab.invite(
            0,
            &InviteRequest {
                uses,
                ..ephemeral()
            },
        );
        lab.run(SECOND);
        lab.pause(0);
        let join_provisionally = |lab: &mut Lab| {
            let applicant = lab.apply(&invite, "ci");
            lab.run(30 * SECOND);
            let at = lab.move_in(applicant);
            lab.run(5 * SECOND);
            assert!(lab.view(at).own.roles.is_provisional && knows(lab, 1, at));
            at
        };
        let first = join_provisionally(&mut lab);
        shut_down(&mut lab, first);
        lab.run(MINUTE);
        assert!(!knows(&lab, 1, first));
        let next = join_provisionally(&mut lab);
        lab.restart(first);
        lab.run(MINUTE);
        assert_eq!(
            lab.node(1).membership().select("ci").unwrap().node,
            lab.id(next)
        );

        lab.restart(0);
        lab.run(2 * MINUTE);
        assert_eq!(
            [next, first].map(|at| lab.view(at).own.name),
            [name("ci"), name("ci-2")],
            "{uses:?}"
        );
        assert!(reaches(&mut lab, 1, first) && reaches(&mut lab, 1, next));
    }
}
