//! A malicious second admin signs forbidden entries with its real keys. All other nodes are honest.

use crate::lab::Lab;
use crate::policy::{document, heal, only, publish, publish_file, reaches};
use component::CommandError;
use keys::Identity;
use ledger::{Admission, Decision};
use membership::limits::{EPOCH_PAUSE, SECRET_LOST_AFTER};
use problem::Problem;
use std::time::Duration;
use wire::policy::CompressedFiles;
use wire::{Claims, Commitment, NodeId};

const SECOND: Duration = Duration::from_secs(1);
/// The founder, the admin that misbehaves, and a member.
const FOUNDER: usize = 0;
const ADMIN: usize = 1;
const MEMBER: usize = 2;

/// Gives the other machines a decision that the admin signs on top of its ledger.
fn spread(lab: &mut Lab, decision: Decision) {
    lab.spread(ADMIN, &mut lab.ledger(ADMIN), decision);
    lab.run(2 * SECOND);
}

pub(super) fn revocation(node: NodeId) -> Decision {
    Decision::Revoke {
        machine: node,
        node,
    }
}

/// New keys, and their admission under the name and the address in these claims.
pub(super) fn invented(model: &Claims) -> (NodeId, Decision) {
    let eve = Identity::generate([66; 32]);
    let claims = Claims {
        node: eve.node(),
        noise_key: eve.noise_key(),
        ..model.clone()
    };
    let admission = Admission::of(&claims, eve.binding(&claims.network));
    (eve.node(), Decision::Admit(Box::new(admission)))
}

/// The founder revokes a new member. Returns whether a new secret reaches all nodes.
fn rotates(lab: &mut Lab, name: &str) -> bool {
    let commitment = |lab: &Lab, at: usize| lab.node(at).components().membership.commitment();
    lab.enrol(name);
    let before = commitment(lab, FOUNDER);
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke(name, now))
        .unwrap();
    lab.run(2 * EPOCH_PAUSE);

    let after = [FOUNDER, ADMIN, MEMBER].map(|at| commitment(lab, at));
    after[0] != before && after == [after[0]; 3]
}

#[test]
fn only_the_root_key_renames_moves_or_revokes_an_admin() {
    let mut lab = Lab::with_two_admins();
    let before = lab.view(FOUNDER).own;
    let machine = before.node;
    let name = "fool".parse().unwrap();
    let ipv4 = [10, 7, 0, 99].into();
    spread(&mut lab, Decision::Rename { machine, name });
    spread(&mut lab, Decision::Assign { machine, ipv4 });
    spread(&mut lab, revocation(machine));

    for at in [FOUNDER, MEMBER] {
        let known = lab.node(at).membership().members().credentials(&machine);
        assert_eq!(known, Some(&before), "at {at}");
    }

    let refused = lab.command(ADMIN, |node, now| {
        node.membership_mut().assign("a", ipv4.into(), now)
    });
    assert_eq!(refused, Err(CommandError::NotRoot));
    let refused = lab.command(ADMIN, |node, now| node.membership_mut().revoke("a", now));
    assert_eq!(refused, Err(CommandError::NotRoot));

    // The root key must not repeat the void revocation when it ends its signer.
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    assert!(reaches(&mut lab, MEMBER, FOUNDER));
}

#[test]
fn no_admin_gives_away_the_name_or_address_of_another() {
    let mut lab = Lab::with_two_admins();
    let founder = lab.view(FOUNDER).own;
    spread(&mut lab, invented(&founder).1);

    for at in [FOUNDER, MEMBER] {
        let node = lab.node(at);
        let named = node.naming().zone().nodes[&founder.name].node;
        assert_eq!(named, founder.node, "at {at}");
        let address = std::net::IpAddr::V4(founder.ipv4.addr());
        assert!(
            node.membership()
                .members()
                .owns(&founder.node, address.into()),
            "at {at}"
        );
    }
    assert!(reaches(&mut lab, MEMBER, FOUNDER));
}

#[test]
fn a_revoked_admin_cannot_revoke_members() {
    let mut lab = Lab::with_two_admins();
    let d = lab.enrol("d");
    lab.run(3 * SECOND);
    lab.command(ADMIN, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.run(2 * SECOND);
    let mut backup = lab.ledger(ADMIN);
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);

    lab.spread(ADMIN, &mut backup, revocation(lab.id(MEMBER)));
    assert!(reaches(&mut lab, FOUNDER, MEMBER) && reaches(&mut lab, MEMBER, FOUNDER));
    for at in [FOUNDER, MEMBER] {
        assert!(
            lab.node(at).membership().members().is_former(&lab.id(d)),
            "revocations from its time as an admin must stand at {at}"
        );
    }
}

#[test]
fn a_revoked_admin_cannot_permanently_expel_a_node_that_was_offline() {
    let mut lab = Lab::with_two_admins();
    let d = lab.enrol("d");
    lab.run(3 * SECOND);

    // The member and another one receive entries only from the former admin.
    let away = [lab.remote(MEMBER), lab.remote(d)];
    lab.lose(move |flight| away.contains(&flight.from) || away.contains(&flight.to));
    let lie = lab.forge(ADMIN, &mut lab.ledger(ADMIN), revocation(lab.id(MEMBER)));
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    for at in [MEMBER, d] {
        lab.deliver(ADMIN, at, &lie);
    }
    lab.run(60 * SECOND);
    lab.restart(MEMBER);
    assert!(
        lab.view(MEMBER).is_revoked,
        "the isolated member must accept the false revocation"
    );

    heal(&mut lab);
    assert!(!lab.view(MEMBER).is_revoked && reaches(&mut lab, FOUNDER, MEMBER));

    // The other member holds the revocation until an admin has seen it.
    assert!(!reaches(&mut lab, MEMBER, d));
    lab.command(FOUNDER, |node, now| node.membership_mut().approve("c", now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(reaches(&mut lab, MEMBER, d) && reaches(&mut lab, d, MEMBER));
}

#[test]
fn an_admin_that_has_left_admits_nobody_and_can_still_be_revoked() {
    let mut lab = Lab::with_two_admins();
    let mut backup = lab.ledger(ADMIN);
    lab.command(ADMIN, |node, now| node.membership_mut().leave(false, now))
        .unwrap();
    lab.run(2 * SECOND);
    let has_left = Problem::AdminLeft {
        admin: "b".to_owned(),
    };
    assert_eq!(lab.view(FOUNDER).problems, std::slice::from_ref(&has_left));

    let (stranger, admission) = invented(&lab.view(MEMBER).own);
    lab.spread(ADMIN, &mut backup, admission);
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    for at in [FOUNDER, MEMBER] {
        let members = lab.node(at).membership().members();
        assert_eq!(members.credentials(&stranger), None, "at {at}");
    }
    assert!(!lab.view(FOUNDER).problems.contains(&has_left));

    let selector = lab.id(ADMIN).short();
    let again = lab.command(FOUNDER, |node, now| {
        node.membership_mut().revoke(&selector, now)
    });
    assert_eq!(again, Err(CommandError::NoSuchNode(selector)));
}

#[test]
fn an_admin_cannot_exhaust_epoch_numbers() {
    let mut lab = Lab::with_two_admins();
    let last = Decision::NetworkKey {
        epoch: u32::MAX,
        commitment: Commitment([9; 32]),
    };
    spread(&mut lab, last);
    lab.run(2 * SECRET_LOST_AFTER);
    assert!(rotates(&mut lab, "d") && rotates(&mut lab, "e"));
    assert!(lab.connected(FOUNDER, MEMBER));
}

#[test]
fn an_admin_cannot_exhaust_policy_numbers() {
    let mut lab = Lab::with_two_admins();
    let files = policy::files::with(
        &Default::default(),
        policy::files::RULES,
        &only(&["everyone"]),
    );
    let last = Decision::Policy {
        number: u64::MAX,
        parents: vec![],
        files: CompressedFiles::new(&files).unwrap(),
        is_difference: false,
    };
    spread(&mut lab, last);

    for rules in [only(&[]), only(&["node:c"]), only(&["node:a"])] {
        publish(&mut lab, FOUNDER, &rules).unwrap();
        assert_eq!(document(&lab, MEMBER), rules);
    }
}

#[test]
fn a_member_that_was_away_for_several_epochs_catches_up() {
    let mut lab = Lab::with_two_admins();
    lab.pause(MEMBER);
    for name in ["d", "e", "f"] {
        lab.enrol(name);
        lab.command(FOUNDER, |node, now| node.membership_mut().revoke(name, now))
            .unwrap();
        lab.run(2 * EPOCH_PAUSE);
    }
    lab.restart(MEMBER);
    lab.run(10 * SECOND);
    assert_eq!((lab.view(FOUNDER).epoch, lab.view(MEMBER).epoch), (4, 4));
}

#[test]
fn versions_of_a_revoked_admin_that_only_one_member_saw_do_not_block_later_ones() {
    for restarts in [false, true] {
        let mut lab = Lab::with_two_admins();
        lab.pause(FOUNDER);
        for source in ["node:a", "node:b", "everyone"] {
            publish(&mut lab, ADMIN, &only(&[source])).unwrap();
        }
        lab.pause(ADMIN);
        lab.pause(MEMBER);
        lab.restart(FOUNDER);
        lab.command(FOUNDER, |node, now| node.membership_mut().revoke("b", now))
            .unwrap();
        lab.run(2 * SECOND);
        lab.restart(MEMBER);
        lab.run(10 * SECOND);
        if restarts {
            lab.restart(MEMBER);
        }
        lab.run(60 * SECOND);
        publish(&mut lab, FOUNDER, &only(&[])).unwrap();
        assert_eq!(document(&lab, MEMBER), only(&[]), "restarts: {restarts}");
    }
}

#[test]
fn a_restart_does_not_open_access_after_the_policys_author_is_revoked() {
    let mut lab = Lab::with_two_admins();
    publish_file(&mut lab, FOUNDER, "teams.rego", "package hopmesh").unwrap();
    lab.pause(FOUNDER);
    publish(&mut lab, ADMIN, &only(&[])).unwrap();
    lab.pause(ADMIN);
    lab.pause(MEMBER);
    lab.restart(FOUNDER);
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    for _ in 0..2 {
        lab.restart(MEMBER);
        lab.run(10 * SECOND);
        assert!(!reaches(&mut lab, FOUNDER, MEMBER));
    }
}
