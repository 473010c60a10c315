//! Decisions that do not hold: their problems, and the commands that end them.

mod holds;

use crate::authority::revocation;
use crate::lab::{Lab, any_member};
use crate::policy::{heal, isolate, reaches};
use component::CommandError;
use ledger::{Decision, Item};
use membership::Dismissal;
use problem::{Problem, VoidCause};
use std::time::Duration;
use wire::Name;

const SECOND: Duration = Duration::from_secs(1);
const FOUNDER: usize = 0;
const ADMIN: usize = 1;
const MEMBER: usize = 2;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// Lets a machine join with an invite of this admin.
fn admit(lab: &mut Lab, admin: usize, name: &str) -> usize {
    let mut invite = lab.invite(admin, &any_member());
    invite.addresses = Vec::from_iter(lab.remote(admin).candidate());
    let applicant = lab.apply(&invite, name);
    lab.run(SECOND);
    let at = lab.move_in(applicant);
    lab.run(3 * SECOND);
    at
}

/// The founder demotes `b`, and no other machine learns of it yet.
fn demote_unnoticed(lab: &mut Lab) {
    isolate(lab, FOUNDER);
    lab.command(FOUNDER, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
}

/// A lab in which `b` has admitted `late` after its demotion. Returns that machine too.
fn with_a_void_admission() -> (Lab, usize) {
    let mut lab = Lab::with_two_admins();
    demote_unnoticed(&mut lab);
    let late = admit(&mut lab, ADMIN, "late");
    assert!(reaches(&mut lab, late, MEMBER));

    heal(&mut lab);
    assert!(!reaches(&mut lab, late, MEMBER) && !reaches(&mut lab, late, FOUNDER));
    (lab, late)
}

/// A lab in which `b` has revoked `stolen` after its demotion. Returns that machine too.
fn with_a_void_revocation() -> (Lab, usize) {
    let mut lab = Lab::with_two_admins();
    let stolen = admit(&mut lab, FOUNDER, "stolen");
    demote_unnoticed(&mut lab);
    lab.command(ADMIN, |node, now| {
        node.membership_mut().revoke("stolen", now)
    })
    .unwrap();
    lab.run(SECOND);

    heal(&mut lab);
    assert!(!reaches(&mut lab, stolen, MEMBER));
    (lab, stolen)
}

/// The entry of the void revocation that a machine reports, and whether it is held there.
fn void_revocation(lab: &Lab, at: usize) -> (String, bool) {
    let problems = lab.view(at).problems;
    let [
        Problem::RemovalVoid {
            decision,
            signer,
            entry,
            machine,
            cause,
            is_held,
        },
    ] = &problems[..]
    else {
        panic!("{problems:?}");
    };
    assert_eq!((&decision[..], &signer[..]), ("revoked stolen", "b"));
    assert_eq!(
        (machine.as_deref(), *cause),
        (Some("stolen"), VoidCause::SignerNotAdmin)
    );
    (entry.clone(), *is_held)
}

#[track_caller]
fn assert_no_problems(lab: &Lab) {
    for at in 0..lab.machines().len() {
        assert_eq!(lab.view(at).problems, [], "at {at}");
    }
}

#[test]
fn a_void_admission_waits_for_an_approval() {
    let (mut lab, late) = with_a_void_admission();
    let cause = VoidCause::SignerNotAdmin;
    let problems = lab.view(FOUNDER).problems;
    assert!(
        matches!(&problems[..], [Problem::MachinesWait { machines, .. }] if machines == &["late"]),
        "{problems:?}"
    );
    assert_eq!(lab.view(late).problems[0], Problem::AdmissionVoid { cause });
    assert_eq!(lab.view(MEMBER).problems, []);

    let refused = lab.command(ADMIN, |node, now| {
        node.membership_mut().approve("late", now)
    });
    assert_eq!(refused, Err(CommandError::NotAdmin));
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().approve("late", now)
    })
    .unwrap();
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, late, MEMBER) && reaches(&mut lab, FOUNDER, late));
    assert_no_problems(&lab);

    let (before, after) = lab.command(FOUNDER, |node, now| {
        let before = node.membership().ledger().len();
        node.membership_mut().approve("late", now).unwrap();
        (before, node.membership().ledger().len())
    });
    assert_eq!(after, before, "a second approval must sign nothing");
}

#[test]
fn revoking_a_machine_that_waits_ends_its_problem() {
    let (mut lab, late) = with_a_void_admission();
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().revoke("late", now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(lab.view(FOUNDER).problems, []);
    assert!(!reaches(&mut lab, late, MEMBER));
}

#[test]
fn the_root_key_lets_a_void_entry_count() {
    let (mut lab, late) = with_a_void_admission();
    let Problem::MachinesWait {
        entry: Some(entry), ..
    } = lab.view(FOUNDER).problems.remove(0)
    else {
        panic!("the problem must name the entry");
    };
    let refused = lab.command(MEMBER, |node, now| {
        node.membership_mut().approve_entry(&entry, now)
    });
    assert_eq!(refused, Err(CommandError::NotRoot));

    // The invite counts too.
    let count = lab.command(FOUNDER, |node, now| {
        node.membership_mut().approve_entry(&entry, now)
    });
    assert_eq!(count, Ok(2));
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, late, MEMBER) && !lab.view(ADMIN).own.roles.admin);
    assert_no_problems(&lab);

    let again = lab.command(FOUNDER, |node, now| {
        node.membership_mut().approve_entry(&entry, now)
    });
    assert_eq!(again, Err(CommandError::NoSuchEntry(entry)));
}

#[test]
fn an_approval_lifts_a_revocation() {
    let mut lab = Lab::with(&["b", "c"]);
    let before = lab.view(2).own;
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(30 * SECOND);
    lab.restart(2);
    assert!(lab.view(2).is_revoked);

    lab.command(0, |node, now| node.membership_mut().approve("c", now))
        .unwrap();
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, 2, 1) && reaches(&mut lab, 1, 2));
    assert_eq!((lab.view(2).own, lab.view(2).epoch), (before, 2));
    assert_no_problems(&lab);
}

#[test]
fn an_approval_reaches_a_machine_that_knows_its_revocation_but_not_its_admission() {
    let mut lab = Lab::with_two_admins();
    let mut before_admission = lab.ledger(ADMIN);
    let late = lab.enrol("late");
    isolate(&mut lab, late);
    let revoke = revocation(lab.id(late));
    lab.forge(ADMIN, &mut before_admission, revoke);
    let entries = Vec::from_iter(before_admission.entries());
    for at in [late, FOUNDER] {
        lab.deliver(ADMIN, at, &entries);
    }
    lab.run(30 * SECOND);
    assert!(lab.view(late).is_revoked);
    assert!(lab.ledger(late).machine_of(&lab.id(late)).is_none());

    lab.command(FOUNDER, |node, now| {
        node.membership_mut().approve("late", now)
    })
    .unwrap();
    heal(&mut lab);

    assert!(reaches(&mut lab, late, MEMBER) && reaches(&mut lab, MEMBER, late));
}

#[test]
fn the_loser_of_a_name_keeps_a_derived_one_after_an_approval() {
    let mut lab = Lab::with_two_admins();
    let d = admit(&mut lab, FOUNDER, "d");
    isolate(&mut lab, ADMIN);
    for (admin, machine) in [(FOUNDER, "c"), (ADMIN, "d")] {
        lab.command(admin, |node, now| {
            node.membership_mut()
                .rename(Some(machine), name("web"), now)
        })
        .unwrap();
        lab.run(SECOND);
    }
    heal(&mut lab);

    let derived = lab.view(d).own.name.to_string();
    let problem = Problem::NameChanged {
        machine: derived.clone(),
        wanted: "web".to_owned(),
    };
    for at in [FOUNDER, d] {
        assert_eq!(
            lab.view(at).problems,
            std::slice::from_ref(&problem),
            "at {at}"
        );
    }

    lab.command(ADMIN, |node, now| {
        node.membership_mut().approve(&derived, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(
        [MEMBER, d].map(|at| lab.view(at).own.name),
        [name("web"), name(&derived)]
    );
    assert_no_problems(&lab);
}

#[test]
fn tags_of_two_admins_merge_and_an_overruled_one_is_reported() {
    let mut lab = Lab::with_two_admins();
    let change = |lab: &mut Lab, at, add: &[&str], remove: &[&str]| {
        let [add, remove] =
            [add, remove].map(|tags| Vec::from_iter(tags.iter().copied().map(name)));
        let changed = lab.command(at, |node, now| {
            node.access_mut().change_tags("c", &add, &remove, now)
        });
        lab.run(SECOND);
        changed.map(|(_, tags)| Vec::from_iter(tags.iter().map(Name::to_string)).join(","))
    };
    assert_eq!(
        change(&mut lab, MEMBER, &["x"], &[]),
        Err(CommandError::NotAdmin)
    );
    assert_eq!(
        change(&mut lab, FOUNDER, &["web", "old"], &[]).unwrap(),
        "old,web"
    );

    isolate(&mut lab, ADMIN);
    assert_eq!(
        change(&mut lab, FOUNDER, &["db", "prod"], &["old"]).unwrap(),
        "db,prod,web"
    );
    change(&mut lab, FOUNDER, &[], &["prod"]).unwrap();
    change(&mut lab, ADMIN, &["prod"], &[]).unwrap();
    heal(&mut lab);

    assert_eq!(lab.view(MEMBER).own.tags, [name("db"), name("web")]);
    let problems = lab.view(ADMIN).problems;
    assert!(
        matches!(&problems[..], [Problem::DecisionOverruled { decision, signer, .. }]
            if decision == "tagged c with prod" && signer == "b"),
        "{problems:?}"
    );
}

#[test]
fn status_names_ten_void_decisions_with_the_removals_first() {
    let mut lab = Lab::with_two_admins();
    let mut backup = lab.ledger(ADMIN);
    lab.command(FOUNDER, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
    lab.run(SECOND);

    let machine = lab.id(MEMBER);
    for number in 0..12 {
        let items = vec![Item::Tag(name(&format!("t{number}")))];
        lab.spread(ADMIN, &mut backup, Decision::Add { machine, items });
    }
    lab.spread(ADMIN, &mut backup, revocation(machine));

    let problems = lab.view(FOUNDER).problems;
    assert!(matches!(problems[0], Problem::RemovalVoid { .. }));
    assert!(
        problems[1..10]
            .iter()
            .all(|it| matches!(it, Problem::DecisionVoid { .. }))
    );
    assert_eq!(problems[10..], [Problem::MoreDecisionsVoid { count: 3 }]);

    lab.command(FOUNDER, |node, now| node.membership_mut().dismiss(&[], now))
        .unwrap();
    lab.run(5 * SECOND);
    assert_no_problems(&lab);
}

#[test]
fn a_newcomer_reports_the_missing_ledger_until_it_has_caught_up() {
    let mut lab = Lab::with(&["b"]);
    let c = lab.enrol("c");
    assert_eq!(lab.view(c).problems[0], Problem::LedgerMissing);
    assert!(!lab.node(c).membership().is_caught_up());

    lab.run(SECOND);
    assert!(lab.node(c).membership().is_caught_up() && reaches(&mut lab, 1, c));
    assert_no_problems(&lab);
}

#[test]
fn a_void_admission_does_not_shield_a_member_from_its_revocation() {
    let mut lab = Lab::with_two_admins();
    lab.command(FOUNDER, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
    lab.run(SECOND);
    let decoy = ledger::Admission {
        successor_of: Some(wire::NodeId([7; 32])),
        ..ledger::Admission::of(&lab.view(ADMIN).own, lab.network(ADMIN).chain.binding())
    };
    lab.spread(
        ADMIN,
        &mut lab.ledger(ADMIN),
        Decision::Admit(Box::new(decoy)),
    );
    lab.run(SECOND);

    let id = lab.id(ADMIN).to_string();
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke(&id, now))
        .unwrap();
    lab.run(SECOND);
    assert!(!reaches(&mut lab, ADMIN, MEMBER));
}

#[test]
fn a_revocation_that_misses_new_keys_is_reported() {
    let mut lab = Lab::with_two_admins();
    isolate(&mut lab, ADMIN);
    let request = membership::InviteRequest {
        replaces: Some("c".to_owned()),
        ..any_member()
    };
    let invite = lab.invite(FOUNDER, &request);
    let successor = lab.apply(&invite, "c");
    lab.run(SECOND);
    lab.move_in(successor);
    lab.command(ADMIN, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    heal(&mut lab);

    let problems = lab.view(ADMIN).problems;
    assert!(
        matches!(&problems[..], [Problem::DecisionOverruled { decision, .. }] if decision == "revoked c"),
        "{problems:?}"
    );
}

#[test]
fn a_machine_whose_admission_never_arrived_can_be_approved() {
    let mut lab = Lab::with(&["laptop"]);
    let laptop = 1;
    let keys = lab
        .command(FOUNDER, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap();
    lab.run(5 * SECOND);
    isolate(&mut lab, laptop);
    let nas = admit(&mut lab, FOUNDER, "nas");
    lab.pause(FOUNDER);
    lab.command(laptop, |node, now| {
        node.membership_mut().recover(&keys, now)
    })
    .unwrap();
    lab.command(laptop, |node, now| node.membership_mut().revoke("a", now))
        .unwrap();
    heal(&mut lab);

    let problems = lab.view(laptop).problems;
    assert!(
        matches!(&problems[..], [Problem::MachinesWait { machines, .. }] if machines == &["nas"]),
        "{problems:?}"
    );
    lab.command(laptop, |node, now| {
        node.membership_mut().approve("nas", now)
    })
    .unwrap();
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, laptop, nas) && reaches(&mut lab, nas, laptop));
}

#[test]
fn a_credential_does_not_outlast_the_void_admission_of_an_ephemeral_machine() {
    let (lab, late) = with_a_void_admission();
    let shown = &lab.network(late).chain;
    let mut claims = shown.claims().clone();
    claims.roles.is_ephemeral = true;
    let key = lab[FOUNDER].identity.signing.clone();
    let lease = lab
        .network(FOUNDER)
        .chain
        .extend(claims, shown.binding(), &key)
        .unwrap();

    let ledger = lab.ledger(MEMBER);
    assert_eq!(
        ledger.standing(&lab.id(late), Some(&lease)),
        ledger::Standing::Refused
    );
}
