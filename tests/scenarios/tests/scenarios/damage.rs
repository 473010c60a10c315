//! A node whose ledger has lost entries on disk, or has no room for more.

use crate::lab::{Lab, any_member};
use crate::policy::reaches;
use component::CommandError;
use component::state::StateFile;
use ledger::{Cause, Decision, Statement, StoredLedger};
use problem::{LEDGER_DAMAGE, Problem};
use std::time::Duration;

const SETTLE: Duration = Duration::from_secs(60);
const FOUNDER: usize = 0;
const NAS: usize = 1;
const STOLEN: usize = 2;

/// A lab in which the founder has renamed `nas` and then revoked `stolen`, while the machines `off`
/// were off. They still are. Also returns the number of entries before these two decisions.
fn after_a_revocation(off: &[usize]) -> (Lab, usize) {
    let mut lab = Lab::with(&["server", "stolen"]);
    off.iter().for_each(|at| lab.pause(*at));
    let before = lab.ledger(FOUNDER).len() as usize;

    let name = "nas".parse().unwrap();
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().rename(Some("server"), name, now)
    })
    .unwrap();
    revoke(&mut lab).unwrap();
    lab.run(SETTLE);
    (lab, before)
}

fn revoke(lab: &mut Lab) -> Result<(), CommandError> {
    let revoked = lab.command(FOUNDER, |node, now| {
        node.membership_mut().revoke("stolen", now)
    });
    revoked.map(drop)
}

/// Restarts a machine with a ledger that was salvaged without the entry at this index.
fn lose_entry(lab: &mut Lab, at: usize, index: usize) {
    let ledger = lab.ledger(at);
    let mut entries: Vec<_> = ledger.entries().map(|it| it.encode().to_vec()).collect();
    entries.remove(index);

    let salvaged = StoredLedger::salvage(entries, &ledger.scope().network());
    let files = &mut lab[at].disk.files;
    files.insert(StateFile::Ledger, salvaged.into_bytes());
    lab.restart(at);
}

fn is_in_doubt(lab: &Lab, at: usize) -> bool {
    let is_damage = |it: &Problem| matches!(it, Problem::LedgerDamaged { .. });
    lab.view(at).problems.iter().any(is_damage)
}

fn has_packets(lab: &mut Lab, one: usize, other: usize) -> bool {
    reaches(lab, one, other) || reaches(lab, other, one)
}

fn dismiss_damage(lab: &mut Lab) {
    let damage = [LEDGER_DAMAGE.to_owned()];
    lab.command(FOUNDER, |node, now| {
        node.membership_mut().dismiss(&damage, now)
    })
    .unwrap();
    lab.run(SETTLE);
}

#[test]
fn a_revocation_that_only_the_founder_has_survives_the_loss_of_any_entry() {
    let (lab, before) = after_a_revocation(&[NAS, STOLEN]);
    for index in 0..lab.ledger(FOUNDER).len() as usize {
        let (mut lab, _) = after_a_revocation(&[NAS, STOLEN]);
        lose_entry(&mut lab, FOUNDER, index);
        [NAS, STOLEN].into_iter().for_each(|at| lab.restart(at));

        for _with_a_restart in 0..2 {
            lab.run(SETTLE);
            assert!(is_in_doubt(&lab, FOUNDER), "entry {index}");
            assert!(!has_packets(&mut lab, FOUNDER, STOLEN), "entry {index}");
            lab.restart(FOUNDER);
        }

        // Only the revocation itself must be typed again.
        if index == before + 1 {
            revoke(&mut lab).unwrap();
        }
        dismiss_damage(&mut lab);
        for _with_a_restart in 0..2 {
            assert!(!is_in_doubt(&lab, FOUNDER), "entry {index}");
            assert!(reaches(&mut lab, FOUNDER, NAS), "entry {index}");
            assert!(!has_packets(&mut lab, FOUNDER, STOLEN), "entry {index}");
            assert!(!has_packets(&mut lab, NAS, STOLEN), "entry {index}");
            lab.restart(FOUNDER);
            lab.run(SETTLE);
        }
    }
}

#[test]
fn a_member_stays_closed_until_it_has_read_the_ledger_of_every_admin() {
    let mut lab = Lab::with(&["nas"]);
    lab.enrol_admin("stolen");
    lab.run(SETTLE);
    lab.pause(STOLEN);
    let known_to_the_thief = lab.ledger(STOLEN).stored().into_bytes();
    revoke(&mut lab).unwrap();
    lab.run(SETTLE);

    lab.pause(FOUNDER);
    let salvaged = StoredLedger::salvage([known_to_the_thief], &lab.ledger(NAS).scope().network());
    let files = &mut lab[NAS].disk.files;
    files.insert(StateFile::Ledger, salvaged.into_bytes());
    lab.restart(NAS);
    lab.restart(STOLEN);
    lab.run(SETTLE);
    assert!(is_in_doubt(&lab, NAS));
    assert!(!has_packets(&mut lab, NAS, STOLEN));

    lab.restart(FOUNDER);
    lab.run(SETTLE);
    assert!(!is_in_doubt(&lab, NAS));
    assert!(reaches(&mut lab, NAS, FOUNDER) && reaches(&mut lab, FOUNDER, NAS));
    assert!(!has_packets(&mut lab, NAS, STOLEN));
}

#[test]
fn an_invite_from_before_the_damage_admits_no_machine() {
    let mut lab = Lab::with(&["nas"]);
    let invite = lab.invite(FOUNDER, &any_member());
    lab.run(SETTLE);
    lose_entry(&mut lab, FOUNDER, 0);
    lab.run(SETTLE);
    let before = lab.ledger(FOUNDER).len();

    lab.apply(&invite, "stranger");
    lab.run(Duration::from_secs(2));
    assert_eq!(lab.ledger(FOUNDER).len(), before);

    dismiss_damage(&mut lab);
    assert_eq!(lab.ledger(FOUNDER).unspent_invites().count(), 0);
    assert!(lab.node(FOUNDER).membership().select("stranger").is_err());
}

#[test]
fn the_root_key_revokes_if_its_holder_has_no_room_left() {
    let mut lab = Lab::with(&["nas", "stolen"]);
    lab.pause(NAS);
    lab.pause(STOLEN);

    // An earlier version has kept no reserve. Removals may use it, so they fill it here.
    let mut ledger = lab.ledger(FOUNDER);
    for length in [40_000, 0] {
        let statement = Statement {
            decision: Decision::Cancel(wire::EntryId([1; 32])),
            cause: Cause::Command {
                user: Some("x".repeat(length)),
            },
            through: None,
        };
        let key = &lab[FOUNDER].identity.signing;
        while ledger.write(&statement, key, lab.unix_s()).is_ok() {}
    }
    let files = &mut lab[FOUNDER].disk.files;
    files.insert(StateFile::Ledger, ledger.stored().into_bytes());
    lab.restart(FOUNDER);
    let epoch = lab.node(FOUNDER).membership().epoch();

    revoke(&mut lab).unwrap();
    lab.run(SETTLE);
    assert!(lab.ledger(FOUNDER).is_removed(&lab.id(STOLEN)));
    assert_eq!(lab.node(FOUNDER).membership().epoch(), epoch + 1);
}
