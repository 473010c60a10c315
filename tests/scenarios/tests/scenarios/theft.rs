//! The printed root key repairs what a thief, or a second holder of that key, has done.

use crate::lab::Lab;
use crate::policy::{heal, isolate, reaches};
use problem::{Problem, Warning};
use std::time::Duration;
use wire::RecoveryKey;

const SECOND: Duration = Duration::from_secs(1);
const FOUNDER: usize = 0;
const LAPTOP: usize = 1;
const NAS: usize = 2;

#[test]
fn the_printed_root_key_restores_the_machines_that_a_thief_has_revoked() {
    let mut lab = Lab::with(&["laptop", "nas"]);
    crate::discovery::carriers(&mut lab, crate::discovery::LAN);
    let keys = lab
        .command(FOUNDER, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap();
    lab.command(FOUNDER, |node, now| {
        node.certificates_mut().erase_root_key(now)
    })
    .unwrap();
    for victim in ["nas", "laptop"] {
        lab.command(FOUNDER, |node, now| {
            node.membership_mut().revoke(victim, now)
        })
        .unwrap();
        lab.run(5 * SECOND);
    }
    lab.pause(FOUNDER);

    lab.command(LAPTOP, |node, now| {
        node.membership_mut().recover(&keys, now)
    })
    .unwrap();
    lab.command(LAPTOP, |node, now| node.membership_mut().revoke("a", now))
        .unwrap();
    lab.command(LAPTOP, |node, now| {
        node.membership_mut().approve("nas", now)
    })
    .unwrap();
    lab.run(120 * SECOND);
    assert!(reaches(&mut lab, LAPTOP, NAS) && reaches(&mut lab, NAS, LAPTOP));
}

#[test]
fn the_printed_root_key_restores_a_machine_that_was_revoked_while_it_was_off() {
    let mut lab = Lab::with(&["laptop", "nas"]);
    let keys = lab
        .command(FOUNDER, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap();
    lab.run(5 * SECOND);
    isolate(&mut lab, LAPTOP);
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().revoke("laptop", now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    lab.pause(FOUNDER);

    lab.command(LAPTOP, |node, now| {
        node.membership_mut().recover(&keys, now)
    })
    .unwrap();
    lab.command(LAPTOP, |node, now| node.membership_mut().revoke("a", now))
        .unwrap();
    heal(&mut lab);
    assert!(reaches(&mut lab, LAPTOP, NAS) && reaches(&mut lab, NAS, LAPTOP));
}

/// A lab in which the founder and the laptop hold the root key. Returns its copy too.
fn with_two_holders() -> (Lab, Vec<RecoveryKey>) {
    let mut lab = Lab::with(&["laptop", "nas", "pi"]);
    let keys = lab
        .command(FOUNDER, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap();
    lab.command(LAPTOP, |node, now| {
        node.membership_mut().recover(&keys, now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    (lab, keys)
}

#[test]
fn members_report_that_no_admin_is_left_until_the_root_key_makes_one() {
    let (mut lab, keys) = with_two_holders();
    let mut at_laptop = lab.ledger(LAPTOP);
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().revoke("laptop", now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(lab.view(NAS).problems, []);

    let end = at_laptop.end_of(lab.id(FOUNDER)).unwrap();
    let entries = lab.forge_as_root(&mut at_laptop, end);
    lab.deliver(FOUNDER, NAS, &entries);
    lab.run(10 * SECOND);
    assert_eq!(lab.view(NAS).problems, [Problem::NoAdmin]);

    lab.command(NAS, |node, now| node.membership_mut().recover(&keys, now))
        .unwrap();
    assert_eq!(lab.view(NAS).problems, []);
}

#[test]
fn an_admin_that_has_missed_its_revocation_returns_with_a_second_recovery() {
    let (mut lab, keys) = with_two_holders();
    isolate(&mut lab, LAPTOP);
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().revoke("laptop", now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    heal(&mut lab);

    let warnings = |lab: &Lab| lab.node(LAPTOP).peering().recovery_warnings();
    assert_eq!(warnings(&lab), [Warning::RevocationUnknown]);
    lab.command(LAPTOP, |node, now| {
        node.membership_mut().recover(&keys, now)
    })
    .unwrap();
    lab.run(60 * SECOND);
    assert_eq!(lab.view(LAPTOP).problems, [Problem::Revoked]);

    assert_eq!(warnings(&lab), []);
    lab.command(LAPTOP, |node, now| {
        node.membership_mut().recover(&keys, now)
    })
    .unwrap();
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, LAPTOP, NAS) && reaches(&mut lab, NAS, LAPTOP));
}
