//! The upgrade of a network from version 0.2. The netns tests repeat it with the real old program.

use super::lab::{Lab, any_member};
use super::policy::reaches;
use super::revision::compared;
use crate::state::{self, IssuedInvite, StateFile};
use problem::Warning;
use std::time::Duration;
use wire::Claims;
use wire::enrolment::EnrolmentRefusal;
use wire::record::Content;

const SECOND: Duration = Duration::from_secs(1);

fn places(lab: &Lab) -> Vec<(wire::Name, [std::net::IpAddr; 2])> {
    let place = |at| (lab.view(at).own.name, lab.mesh(at));
    (0..lab.machines.len()).map(place).collect()
}

#[test]
fn machines_keep_their_places_and_their_traffic_in_any_order() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let mut lab = Lab::old(&["b", "c"]);
        lab.run(10 * SECOND);
        let before = places(&lab);
        for at in order {
            assert!(!lab.ledger(0).verdict().is_upgraded, "{order:?}");
            lab.upgrade(at);
            lab.run(20 * SECOND);
            for (from, to) in [(0, 1), (1, 2), (2, 0)] {
                assert!(reaches(&mut lab, from, to), "{order:?} after {at}");
            }
        }

        (0..3).for_each(|at| lab.restart(at));
        lab.run(10 * SECOND);
        assert_eq!(places(&lab), before);
        for at in 0..3 {
            assert!(lab.ledger(at).verdict().is_upgraded, "{order:?}");
            assert_eq!(lab.problems(at), [""; 0]);
        }
    }
}

#[test]
fn an_old_machine_applies_a_revocation_and_keeps_the_network_key() {
    let mut lab = Lab::with_one_old(&["b", "old"], 2);
    let change = lab.command(0, |node, now| node.revoke("b", now)).unwrap();
    assert_eq!(change.warnings, []);
    lab.run(30 * SECOND);
    assert!(!reaches(&mut lab, 1, 2) && reaches(&mut lab, 0, 2));
    assert_eq!(lab.view(0).epoch, 1);

    lab.upgrade(2);
    lab.run(30 * SECOND);
    assert_eq!([0, 1, 2].map(|at| lab.view(at).epoch), [2, 1, 2]);
}

#[test]
fn other_decisions_name_the_old_machines_and_cause_no_endless_comparisons() {
    let mut lab = Lab::with_one_old(&["b", "old"], 2);
    let machines = vec!["old".to_owned()];
    let change = lab.command(0, |node, now| node.promote("b", now)).unwrap();
    assert_eq!(change.warnings, [Warning::DecisionIgnored { machines }]);
    let newcomer = lab.enrol("d");
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, newcomer, 1) && !lab.connected(newcomer, 2));

    let before = compared(&lab, 2);
    lab.run(60 * SECOND);
    assert_eq!(compared(&lab, 2), before);

    lab.upgrade(2);
    lab.run(30 * SECOND);
    assert!(reaches(&mut lab, newcomer, 2));
    assert_eq!(lab.machines[0].node.upgrade_warnings(), []);
}

/// Gives all machines a record of version 0.2 that the founder has signed.
fn spread(lab: &mut Lab, content: &Content) {
    let key = lab.machines[0].identity().signing;
    let record = content.sign(1, lab.unix_s(), &key, None).unwrap();
    for at in 0..lab.machines.len() {
        lab.command(at, |node, now| {
            node.consume_record(record.bytes(), None, None, now)
        });
    }
    lab.run(10 * SECOND);
}

#[test]
fn decisions_of_an_old_admin_apply_on_upgraded_machines_and_outlast_the_upgrade() {
    let mut lab = Lab::with_one_old(&["b", "c"], 0);
    let [founder, member] = [0, 1].map(|at| lab.machines[at].network().chain.clone());
    let tags = vec!["prod".parse().unwrap()];
    let claims = Claims {
        tags: tags.clone(),
        serial: member.claims().serial + 1,
        ..member.claims().clone()
    };
    let key = lab.machines[0].identity().signing;
    let chain = founder.extend(claims, member.binding(), &key).unwrap();
    spread(&mut lab, &Content::Reissue { chain });

    let (node, by) = (lab.id(2), Box::new(founder));
    spread(
        &mut lab,
        &Content::Revocation {
            node,
            by,
            by_root: false,
        },
    );
    assert!(lab.view(1).own.tags == tags && !reaches(&mut lab, 2, 1));

    lab.upgrade(0);
    lab.run(30 * SECOND);
    (0..3).for_each(|at| lab.restart(at));
    lab.run(10 * SECOND);
    assert!(lab.ledger(1).verdict().is_upgraded);
    assert!(lab.view(1).own.tags == tags && !reaches(&mut lab, 2, 1));
}

#[test]
fn an_admin_that_has_left_signs_no_further_credentials_of_version_0_2() {
    let mut lab = Lab::with_one_old(&["b", "c", "old"], 3);
    let [founder, member] = [0, 1].map(|at| lab.machines[at].network().chain.clone());
    let key = lab.machines[0].identity().signing;
    lab.command(0, |node, now| node.leave(true, now)).unwrap();
    lab.run(3 * SECOND);
    lab.machines[0].is_up = false;

    let claims = Claims {
        tags: vec!["prod".parse().unwrap()],
        serial: member.claims().serial + 1,
        ..member.claims().clone()
    };
    let chain = founder.extend(claims, member.binding(), &key).unwrap();
    let member = lab.id(1);
    let tags = |lab: &Lab| {
        lab.machines[2]
            .node
            .members()
            .credentials(&member)
            .unwrap()
            .tags
            .clone()
    };

    spread(
        &mut lab,
        &Content::Reissue {
            chain: chain.clone(),
        },
    );
    assert_eq!(tags(&lab), [], "in a record");

    lab.command(2, |node, now| node.learn_chain(chain, now));
    assert_eq!(tags(&lab), [], "in a handshake");
}

#[test]
fn an_invite_from_before_the_upgrade_works_once_and_without_its_issuer() {
    let mut lab = Lab::old(&["b"]);
    let invite = lab.invite(0, &any_member());

    // Version 0.2 has stored only its secret and its terms.
    let files = &mut lab.machines[0].files;
    let mut issued: Vec<IssuedInvite> = state::decode(&files[&StateFile::Invites]).unwrap();
    issued[0].entry = None;
    files.insert(StateFile::Invites, state::encode(&issued).to_vec());
    files.remove(&StateFile::Ledger);

    (0..2).for_each(|at| lab.upgrade(at));
    lab.run(20 * SECOND);
    lab.machines[0].is_up = false;
    let invite = wire::Invite {
        addresses: Vec::from_iter(lab.machines[1].remote.candidate()),
        ..invite
    };

    let first = lab.apply(&invite, "c");
    lab.run(10 * SECOND);
    let c = lab.move_in(first);
    let second = lab.apply(&invite, "d");
    lab.run(21 * SECOND);
    assert!(reaches(&mut lab, 1, c));
    assert_eq!(lab.refusal_of(second), EnrolmentRefusal::Used.into());
}
