//! Promotion and demotion. A demoted admin keeps its keys and its old credential, and signs with
//! them.

use crate::authority::{invented, revocation};
use crate::guest::request;
use crate::lab::{Lab, any_member};
use crate::policy::{document, heal, isolate, only, publish, reaches};
use crate::service::{publish as publish_service, web};
use component::CommandError;
use ledger::{Decision, Ledger, RemovedGuest};
use membership::limits::EPOCH_PAUSE;
use node::RoleChange;
use problem::Warning;
use std::time::Duration;
use wire::policy::CompressedFiles;
use wire::record::MachineReport;
use wire::{Commitment, Kind, Name, NodeId};

const SECOND: Duration = Duration::from_secs(1);
const FOUNDER: usize = 0;
const ADMIN: usize = 1;
const MEMBER: usize = 2;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn is_admin(lab: &Lab, at: usize, other: usize) -> bool {
    lab.node(at).membership().members().is_admin(&lab.id(other))
}

fn demote(lab: &mut Lab) -> RoleChange {
    let change = lab
        .command(FOUNDER, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    change
}

/// `b` admits a machine.
fn admit(lab: &mut Lab, name: &str) -> usize {
    let invite = lab.invite(ADMIN, &any_member());
    let applicant = lab.apply(&invite, name);
    lab.run(SECOND);
    let at = lab.move_in(applicant);
    lab.run(3 * SECOND);
    at
}

/// Signs everything that an admin can sign, on top of the ledger that `b` had as an admin. Returns
/// the invented node.
fn abuse(lab: &mut Lab, mut backup: Ledger) -> NodeId {
    let member = lab.view(MEMBER).own;
    let (eve, admission) = invented(&member);
    let phone = lab.node(MEMBER).membership().select_guest("phone").unwrap();
    let guest = RemovedGuest {
        name: phone.name,
        host: member.ipv6(),
        key: phone.key,
        ipv4: phone.v4,
    };
    let files = policy::files::with(
        &Default::default(),
        policy::files::RULES,
        &only(&["node:b"]),
    );

    let decisions = [
        Decision::Rename {
            machine: member.node,
            name: name("fool"),
        },
        admission,
        revocation(member.node),
        Decision::NetworkKey {
            epoch: 99,
            commitment: Commitment([9; 32]),
        },
        Decision::RemoveGuest(guest),
        Decision::Policy {
            number: 99,
            parents: lab.node(FOUNDER).access().policy().history.heads(),
            files: CompressedFiles::new(&files).unwrap(),
            is_difference: false,
        },
    ];
    for decision in decisions {
        lab.spread(ADMIN, &mut backup, decision);
    }
    lab.run(2 * SECOND);
    eve
}

fn assert_unharmed(lab: &Lab, invented: NodeId, policy: &str) {
    for at in [FOUNDER, ADMIN, MEMBER] {
        let node = lab.node(at);
        assert_eq!(
            node.membership()
                .members()
                .credentials(&lab.id(MEMBER))
                .map(|it| it.name.as_str()),
            Some("c"),
            "at {at}"
        );
        assert!(
            node.membership().members().credentials(&invented).is_none(),
            "at {at}"
        );
        assert!(
            node.membership()
                .members()
                .ledger()
                .network_key()
                .unwrap()
                .epoch
                < 99
                && node.membership().select_guest("phone").is_ok(),
            "at {at}"
        );
        assert_eq!(document(lab, at), policy, "at {at}");
    }
}

fn with_a_phone_and_a_policy() -> (Lab, String) {
    let mut lab = Lab::with_two_admins();
    lab.command(MEMBER, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    lab.run(SECOND);
    let policy = only(&["everyone"]);
    publish(&mut lab, ADMIN, &policy).unwrap();
    (lab, policy)
}

#[test]
fn a_promoted_member_works_as_an_admin_without_a_restart() {
    let mut lab = Lab::with(&["b", "c"]);
    assert!(
        lab.command(FOUNDER, |node, now| node.membership_mut().promote("b", now))
            .unwrap()
            .is_changed
    );
    assert!(
        !lab.command(FOUNDER, |node, now| node.membership_mut().promote("b", now))
            .unwrap()
            .is_changed
    );
    lab.run(SECOND);
    lab.pause(FOUNDER);
    publish_service(&mut lab, MEMBER, web()).unwrap();
    lab.command(MEMBER, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    let d = admit(&mut lab, "d");
    lab.run(20 * SECOND);
    let member = lab.node(MEMBER);
    assert!(
        lab.connected(MEMBER, d)
            && member
                .membership()
                .select_guest("phone")
                .unwrap()
                .v4
                .is_some()
    );
    assert_eq!(
        member
            .components()
            .directory
            .registry()
            .of_owner(Kind::Attestation, lab.id(ADMIN))
            .count(),
        2
    );
}

#[test]
fn role_changes_need_the_root_key_and_name_its_holder() {
    let mut lab = Lab::with_two_admins();
    assert_eq!(
        lab.command(ADMIN, |node, now| node.membership_mut().promote("c", now)),
        Err(CommandError::NotRoot)
    );
    lab.command(FOUNDER, |node, _| {
        node.presence_mut()
            .handle_machine_report(MachineReport::new("", ""))
    });
    lab.run(SECOND);
    for at in [ADMIN, MEMBER] {
        let refused = Err(CommandError::RootKeyElsewhere(name("a")));
        assert_eq!(
            lab.command(at, |node, now| node.membership_mut().promote("c", now)),
            refused
        );
        assert_eq!(
            lab.command(at, |node, now| node.membership_mut().demote("b", now)),
            refused
        );
    }
    let renamed = lab.command(ADMIN, |node, now| {
        node.membership_mut().rename(Some("a"), name("desk"), now)
    });
    assert_eq!(renamed, Err(CommandError::RootKeyElsewhere(name("a"))));
}

#[test]
fn a_holder_of_the_root_key_is_not_demoted() {
    let mut lab = Lab::with_two_admins();
    let key = lab
        .command(FOUNDER, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap();
    lab.command(ADMIN, |node, _| {
        node.presence_mut()
            .handle_machine_report(MachineReport::new("", ""))
    });
    lab.command(ADMIN, |node, now| node.membership_mut().recover(&key, now))
        .unwrap();
    lab.run(SECOND);
    for holder in ["a", "b"] {
        let refused = lab.command(FOUNDER, |node, now| {
            node.membership_mut().demote(holder, now)
        });
        assert_eq!(refused, Err(CommandError::HoldsRootKey(name(holder))));
    }
}

#[test]
fn the_decisions_of_a_demoted_admin_stay_in_force() {
    let (mut lab, policy) = with_a_phone_and_a_policy();
    let kept = admit(&mut lab, "kept");
    let gone = admit(&mut lab, "gone");
    lab.command(ADMIN, |node, now| node.membership_mut().revoke("gone", now))
        .unwrap();
    lab.command(ADMIN, |node, now| {
        node.naming_mut().revoke_guest("phone", now)
    })
    .unwrap();
    lab.pause(kept);
    lab.run(2 * SECOND);
    let change = demote(&mut lab);
    assert_eq!(change.kept_members, [name("kept")]);
    assert!(
        matches!(&change.warnings[..], [only] if only.to_string().starts_with("b can sign ")),
        "{change:?}"
    );
    for at in [FOUNDER, ADMIN, MEMBER, kept] {
        lab.restart(at);
    }
    lab.run(60 * SECOND);
    for at in [FOUNDER, ADMIN, MEMBER, kept] {
        let node = lab.node(at);
        assert!(
            !is_admin(&lab, at, ADMIN) && node.membership().members().is_former(&lab.id(gone)),
            "at {at}"
        );
        assert!(at == kept || lab.connected(at, kept), "at {at}");
        assert_eq!(
            node.membership()
                .members()
                .ledger()
                .removed_guests()
                .count(),
            1
        );
        assert_eq!(
            node.components().directory.registry().digest(),
            lab.node(FOUNDER).components().directory.registry().digest()
        );
        assert_eq!(
            (document(&lab, at), node.membership().epoch()),
            (policy.clone(), lab.view(FOUNDER).epoch)
        );
    }
    assert_eq!(
        lab.command(ADMIN, |node, now| node.membership_mut().revoke("c", now)),
        Err(CommandError::NotAdmin)
    );
}

#[test]
fn nothing_that_a_demoted_admin_signs_has_an_effect() {
    let (mut lab, policy) = with_a_phone_and_a_policy();
    let backup = lab.ledger(ADMIN);
    demote(&mut lab);
    lab.run(EPOCH_PAUSE);
    let epoch = lab.view(FOUNDER).epoch;
    let invented = abuse(&mut lab, backup);
    lab.run(3 * EPOCH_PAUSE);
    assert_unharmed(&lab, invented, &policy);
    assert_eq!(
        lab.view(FOUNDER).epoch,
        epoch,
        "a void revocation must not cause an epoch"
    );
    (0..3).for_each(|at| lab.restart(at));
    lab.run(10 * SECOND);
    assert_unharmed(&lab, invented, &policy);
    let changed = only(&["node:a"]);
    publish(&mut lab, FOUNDER, &changed).unwrap();
    assert_eq!(document(&lab, MEMBER), changed);
}

#[test]
fn a_second_promotion_does_not_revive_void_signatures() {
    let (mut lab, policy) = with_a_phone_and_a_policy();
    let backup = lab.ledger(ADMIN);
    demote(&mut lab);
    let invented = abuse(&mut lab, backup);
    lab.command(FOUNDER, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.run(2 * SECOND);
    lab.restart(MEMBER);
    let d = admit(&mut lab, "d");
    lab.run(10 * SECOND);
    assert!((0..=d).all(|at| is_admin(&lab, at, ADMIN)) && lab.connected(MEMBER, d));
    assert_unharmed(&lab, invented, &policy);
    demote(&mut lab);
    assert!((0..=d).all(|at| !is_admin(&lab, at, ADMIN)) && lab.connected(MEMBER, d));
    assert_unharmed(&lab, invented, &policy);
}

#[test]
fn a_node_that_learns_of_a_demotion_late_undoes_the_later_signatures() {
    let mut lab = Lab::with_two_admins();
    isolate(&mut lab, FOUNDER);
    demote(&mut lab);
    let late = admit(&mut lab, "late");
    publish(&mut lab, ADMIN, &only(&["node:b"])).unwrap();
    lab.command(ADMIN, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(lab.view(MEMBER).is_revoked);

    heal(&mut lab);
    assert!(!lab.view(MEMBER).is_revoked && lab.connected(FOUNDER, MEMBER));
    for at in [FOUNDER, ADMIN, MEMBER] {
        assert!(
            !is_admin(&lab, at, ADMIN) && !lab.connected(at, late),
            "at {at}"
        );
    }

    // The removals are held where they have applied.
    assert!(!reaches(&mut lab, MEMBER, ADMIN));
    lab.command(FOUNDER, |node, now| node.membership_mut().dismiss(&[], now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(reaches(&mut lab, MEMBER, ADMIN) && reaches(&mut lab, FOUNDER, MEMBER));
    assert!(!lab.connected(FOUNDER, late));
}

#[test]
fn an_invite_of_a_demoted_admin_admits_no_machine() {
    let mut lab = Lab::with_two_admins();
    let invite = lab.invite(ADMIN, &any_member());
    demote(&mut lab);
    let applicant = lab.apply(&invite, "d");
    lab.run(5 * SECOND);
    assert!(!matches!(lab[applicant].joined, Some(Ok(_))));
}

#[test]
fn ending_an_admin_warns_of_browsers_and_of_a_missing_peer() {
    let admin = || "b".to_owned();
    let browsers = Warning::CertificatesOutliveAdmin {
        admin: admin(),
        days: 30,
    };
    let revoke = |lab: &mut Lab, name| {
        let change = lab.command(FOUNDER, |node, now| node.membership_mut().revoke(name, now));
        change.unwrap().warnings
    };

    let mut lab = Lab::with_two_admins();
    assert_eq!(revoke(&mut lab, "b"), std::slice::from_ref(&browsers));
    assert_eq!(revoke(&mut lab, "c"), []);

    let mut lab = Lab::with_two_admins();
    isolate(&mut lab, FOUNDER);
    lab.restart(FOUNDER);
    assert_eq!(
        revoke(&mut lab, "b"),
        [Warning::NotCaughtUp { admin: admin() }, browsers]
    );
}
