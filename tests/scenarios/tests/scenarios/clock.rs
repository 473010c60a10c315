//! Wrong wall clocks and absent admins neither open a machine nor lock it out.

use super::lab::Store;
use crate::lab::{Lab, UNIX_S, any_member, enter_dht};
use crate::policy::{document, only, publish, reaches};
use crate::revision::range;
use crate::service::{self, seen, web};
use membership::JoinError;
use membership::limits::EPOCH_PAUSE;
use std::time::Duration;
use wire::enrolment::EnrolmentRefusal;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
const YEAR_S: i64 = 365 * DAY_S;
const ERRORS_S: [i64; 6] = [
    -56 * YEAR_S,
    -400 * DAY_S,
    -2 * HOUR_S,
    2 * HOUR_S,
    YEAR_S,
    10 * YEAR_S,
];

/// Runs a test for each error on the founder and on a member, whose node has started with that
/// clock.
fn with_each_wrong_clock(others: &[&str], test: impl Fn(&mut Lab, usize)) {
    for (ahead_s, wrong) in ERRORS_S
        .into_iter()
        .flat_map(|ahead_s| [(ahead_s, 0), (ahead_s, 1)])
    {
        println!("the clock of machine {wrong} is {ahead_s} s ahead");
        let mut lab = Lab::with(others);
        lab.pause(wrong);
        lab.set_clock(wrong, ahead_s);
        lab.restart(wrong);
        lab.run(3 * SECOND);
        test(&mut lab, wrong);
    }
}

#[test]
fn a_machine_with_a_wrong_clock_stays_reachable_and_recovers() {
    with_each_wrong_clock(&["b"], |lab, wrong| {
        let other = 1 - wrong;
        assert!(reaches(lab, other, wrong) && reaches(lab, wrong, other));
        assert!(
            lab.problems(wrong)
                .iter()
                .any(|problem| problem.contains("clock"))
        );
        lab.set_clock(wrong, 0);
        lab.run(2 * SECOND);
        assert!(reaches(lab, other, wrong));
        assert_eq!([lab.problems(0), lab.problems(1)], [[""; 0]; 2]);
    });
}

#[test]
fn services_are_found_from_and_on_a_machine_with_a_wrong_clock() {
    for others in [&["b"][..], &["b", "c"]] {
        for publisher in [0, 1] {
            with_each_wrong_clock(others, |lab, wrong| {
                service::publish(lab, publisher, web()).unwrap();
                let expected = Some((lab.id(publisher), vec![lab.id(publisher)]));
                lab.run(5 * SECOND);
                assert_eq!(seen(lab, 1 - publisher), expected);
                lab.set_clock(wrong, 0);
                lab.run(40 * SECOND);
                assert_eq!(seen(lab, 1 - publisher), expected);
            });
        }
    }
}

#[test]
fn policies_and_revocations_apply_whatever_the_clocks_show() {
    with_each_wrong_clock(&["b", "c", "d"], |lab, wrong| {
        publish(lab, 0, &only(&["node:d"])).unwrap();
        assert!(!reaches(lab, 2, wrong) && reaches(lab, 3, wrong));
        lab.command(0, |node, now| node.membership_mut().revoke("d", now))
            .unwrap();
        lab.run(2 * EPOCH_PAUSE);
        assert!(!reaches(lab, 3, wrong));
        assert_eq!([0, 1, 2].map(|at| lab.view(at).epoch), [2; 3]);
        // A node reads its records again at the start, before it has learned the time from a peer.
        lab.restart(wrong);
        assert_eq!(document(lab, wrong), only(&["node:d"]));
        lab.run(5 * SECOND);
        assert!(!reaches(lab, 3, wrong));
        lab.set_clock(wrong, 0);
        publish(lab, 0, &only(&["node:c"])).unwrap();
        assert!(reaches(lab, 2, wrong));
    });
}

#[test]
fn members_stay_connected_for_years_without_an_admin() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.pause(0);
    for at in [0, 1, 2] {
        lab.set_clock(at, 10 * YEAR_S);
    }
    for at in [1, 2] {
        lab.restart(at);
    }
    lab.run(3 * SECOND);
    assert!(reaches(&mut lab, 1, 2));
    lab.restart(0);
    lab.run(10 * SECOND);
    assert!(reaches(&mut lab, 0, 1) && reaches(&mut lab, 0, 2));
}

#[test]
fn a_refused_node_sends_at_most_one_initiation_per_second() {
    let mut lab = Lab::with(&["b"]);
    lab[1].revisions = range(10, 11);
    lab.restart(1);
    // Both a beacon and a waiting packet bring the next initiation forward.
    for at in [0, 1] {
        lab.command(at, |node, now| {
            node.peering_mut().handle_carriers(
                overlay::Carriers {
                    lan: true,
                    dht: false,
                },
                now,
            )
        });
    }
    lab.forget_sent();
    for _ in 0..200 {
        lab.send(1, 0, b"hello");
        lab.run(SECOND / 20);
    }
    let is_initiation = |bytes: &[u8]| bytes.len() == wire::datagram::INITIATION_LENGTH;
    let from = lab.remote(1);
    let count = lab
        .sent()
        .iter()
        .filter(|flight| flight.from == from && is_initiation(&flight.bytes))
        .count();
    assert!((5..=15).contains(&count), "{count} in 10 s");
}

#[test]
fn nodes_with_different_dates_and_new_addresses_meet_through_the_dht() {
    let mut lab = Lab::with(&["b"]);
    lab.run(SECOND);
    // It also misses a new network secret.
    lab.pause(1);
    lab.enrol("c");
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(2 * EPOCH_PAUSE);
    for at in [0, 1] {
        lab.pause(at);
        lab.carry(at, 100 + at);
    }
    lab.set_clock(1, -400 * DAY_S);
    for at in [0, 1] {
        lab.restart(at);
    }
    enter_dht(&mut lab);
    let mut dht = Store::default();
    dht.run(&mut lab, 60);
    assert!(
        !lab.connected(0, 1),
        "nodes with different dates must not meet at first"
    );
    dht.run(&mut lab, 1200);
    assert!(lab.connected(0, 1));
}

#[test]
fn an_admin_with_a_wrong_clock_admits_machines_that_stay_members() {
    for ahead_s in ERRORS_S {
        let mut lab = Lab::new();
        lab.set_clock(0, ahead_s);
        let joined = lab.enrol("b");
        lab.run(3 * SECOND);
        assert!(
            lab.view(joined).own.not_before_s >= UNIX_S,
            "the joiner must not be senior to the founder"
        );
        lab.set_clock(0, 0);
        lab.restart(joined);
        lab.run(3 * SECOND);
        assert!(reaches(&mut lab, joined, 0), "{ahead_s}");
        assert_eq!(lab.problems(joined), [""; 0]);
    }
}

#[test]
fn an_invite_from_a_fast_clock_ends_when_the_clock_is_corrected() {
    let mut lab = Lab::new();
    lab.set_clock(0, 10 * YEAR_S);
    let invite = lab.invite(0, &any_member());
    for ahead_s in [0, 10 * YEAR_S - DAY_S] {
        lab.set_clock(0, ahead_s);
        let late = lab.apply(&invite, "late");
        lab.run(10 * SECOND);
        assert_eq!(
            lab.refusal_of(late),
            JoinError::Refused(EnrolmentRefusal::Expired)
        );
    }
}

#[test]
fn members_cannot_revive_an_invite_by_outvoting_the_clock_of_its_admin() {
    let mut lab = Lab::with(&["b", "c"]);
    let invite = lab.invite(0, &any_member());
    lab.set_clock(0, 2 * HOUR_S);
    lab.run(3 * SECOND);
    assert!(
        lab.node(0).membership().clock().network_s(lab.now()) < invite.expires_s,
        "the admin is outvoted"
    );
    let late = lab.apply(&invite, "late");
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(late),
        JoinError::Refused(EnrolmentRefusal::Expired)
    );
}

#[test]
fn one_member_cannot_change_the_time_of_an_admin() {
    let mut lab = Lab::with(&["b"]);
    lab.set_clock(1, YEAR_S);
    lab.run(10 * SECOND);
    assert!(lab.node(0).membership().clock().network_s(lab.now()) < UNIX_S + 60);
}

#[test]
fn status_names_peers_whose_clocks_differ() {
    // The node that is ahead, the initiator of the handshakes, and the first node's report.
    for (ahead, begin, words) in [
        (&[0][..], &[1, 2][..], "2 hours behind this machine's"),
        (&[1, 2], &[0], "2 hours ahead of this machine's"),
    ] {
        let mut lab = Lab::with(&["b", "c"]);
        let set = |lab: &mut Lab, unix_s| {
            ahead
                .iter()
                .for_each(|at| lab.command(*at, |node, now| node.handle_wall_clock(unix_s, now)));
        };
        set(&mut lab, UNIX_S + 7200);
        begin.iter().for_each(|at| lab.restart(*at));
        lab.run(SECOND);
        assert!(lab.connected(0, 1) && lab.connected(0, 2));
        let problems = lab.problems(0);
        assert!(
            problems.len() == 1 && problems[0].contains("b, c") && problems[0].contains(words),
            "{problems:?}"
        );
        set(&mut lab, UNIX_S);
        (0..3).for_each(|at| lab.restart(at));
        lab.run(SECOND);
        assert_eq!(lab.problems(0), [""; 0], "{words}");
    }
}
