//! Void removals that nodes still enforce.

use super::*;

#[test]
fn a_void_revocation_is_held_until_an_admin_dismisses_it() {
    let (mut lab, stolen) = with_a_void_revocation();
    lab.restart(MEMBER);
    lab.run(10 * SECOND);
    assert!(!reaches(&mut lab, stolen, MEMBER));
    let (entry, is_held) = void_revocation(&lab, MEMBER);
    assert!(is_held);
    assert_eq!(void_revocation(&lab, FOUNDER), (entry.clone(), false));

    let unknown = lab.command(FOUNDER, |node, now| {
        node.membership_mut().dismiss(&["2222".to_owned()], now)
    });
    assert_eq!(unknown, Err(CommandError::NoSuchEntry("2222".to_owned())));
    let dismissal = lab.command(FOUNDER, |node, now| {
        node.membership_mut().dismiss(&[entry], now)
    });
    assert_eq!(
        dismissal,
        Ok(Dismissal {
            count: 1,
            is_only_here: false
        })
    );
    lab.run(10 * SECOND);
    assert!(reaches(&mut lab, stolen, MEMBER) && reaches(&mut lab, ADMIN, stolen));
    assert_no_problems(&lab);
}

#[test]
fn a_revoked_admin_delivers_its_void_revocation_and_gets_nothing() {
    let mut lab = Lab::with_two_admins();
    let stolen = admit(&mut lab, FOUNDER, "stolen");
    isolate(&mut lab, ADMIN);
    lab.command(ADMIN, |node, now| {
        node.membership_mut().revoke("stolen", now)
    })
    .unwrap();
    lab.command(FOUNDER, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(60 * SECOND);
    let known = (lab.ledger(ADMIN).len(), lab.view(ADMIN).epoch);

    heal(&mut lab);
    lab.run(60 * SECOND);
    assert!(!void_revocation(&lab, FOUNDER).1);
    assert!(reaches(&mut lab, stolen, FOUNDER));

    assert_eq!((lab.ledger(ADMIN).len(), lab.view(ADMIN).epoch), known);
    assert!(!lab.connected(FOUNDER, ADMIN) && !reaches(&mut lab, ADMIN, FOUNDER));
    let is_refused = |it: &Problem| matches!(it, Problem::ReportedAsRevoked { .. });
    assert!(lab.view(ADMIN).problems.iter().any(is_refused));
}

#[test]
fn a_member_releases_only_its_own_holds() {
    let (mut lab, stolen) = with_a_void_revocation();
    let dismissal = lab.command(MEMBER, |node, now| node.membership_mut().dismiss(&[], now));
    assert_eq!(
        dismissal,
        Ok(Dismissal {
            count: 1,
            is_only_here: true
        })
    );

    lab.restart(MEMBER);
    lab.run(10 * SECOND);
    assert!(reaches(&mut lab, stolen, MEMBER) && !reaches(&mut lab, stolen, ADMIN));
    assert_eq!(lab.view(MEMBER).problems, []);
    assert!(void_revocation(&lab, ADMIN).1);
}

#[test]
fn repeating_a_void_revocation_ends_its_problem() {
    let (mut lab, stolen) = with_a_void_revocation();
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().revoke("stolen", now)
    })
    .unwrap();
    lab.run(SECOND);
    for at in [FOUNDER, ADMIN, MEMBER] {
        assert!(!reaches(&mut lab, stolen, at), "at {at}");
        assert_eq!(lab.view(at).problems, [], "at {at}");
    }
}

#[test]
fn repeating_a_held_removal_of_a_tag_makes_it_count() {
    let mut lab = Lab::with_two_admins();
    let holder = lab.enrol_admin("holder");
    let tag = |lab: &mut Lab, admin, tags| {
        lab.command(admin, |node, now| node.access_mut().tag("c", tags, now))
            .unwrap();
        lab.run(3 * SECOND);
    };
    tag(&mut lab, FOUNDER, vec![name("prod")]);
    demote_unnoticed(&mut lab);
    tag(&mut lab, ADMIN, vec![]);
    heal(&mut lab);

    tag(&mut lab, holder, vec![]);
    assert_eq!(lab.view(MEMBER).own.tags, []);
    assert_no_problems(&lab);
}
