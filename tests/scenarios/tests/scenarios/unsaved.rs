//! A command whose entry cannot be stored changes nothing, and reaches no peer.

use crate::lab::{Disk, Lab, any_member};
use crate::policy::{document, only, publish, reaches};
use component::CommandError;
use node::Node;
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);

type Command = fn(&mut Node, Instant) -> Result<(), CommandError>;

const COMMANDS: [Command; 7] = [
    |node, now| node.membership_mut().revoke("c", now).map(drop),
    |node, now| node.membership_mut().demote("b", now).map(drop),
    |node, now| node.membership_mut().promote("c", now).map(drop),
    |node, now| {
        node.membership_mut()
            .rename(None, "desk".parse().unwrap(), now)
            .map(drop)
    },
    |node, now| {
        node.membership_mut()
            .assign("a", [10, 7, 0, 99].into(), now)
            .map(drop)
    },
    |node, now| node.membership_mut().invite(&any_member(), now).map(drop),
    |node, now| node.access_mut().allow_provisional(false, now),
];

#[test]
fn a_failed_write_takes_a_command_back() {
    let mut lab = Lab::with_two_admins();
    let before = lab.ledger(0);
    let own = lab.view(0).own;

    for (number, command) in COMMANDS.into_iter().enumerate() {
        lab.set_disk(0, Disk::Fails);
        lab.command(0, command).unwrap();
        assert!(lab.node_mut(0).take_unsaved(), "command {number}");
        assert!(!lab.node_mut(0).take_unsaved(), "command {number}");

        lab.run(SECOND);
        lab.set_disk(0, Disk::Works);
        lab.run(10 * SECOND);
        for at in 0..3 {
            assert_eq!(
                lab.ledger(at).full_verdict(),
                before.full_verdict(),
                "command {number}"
            );
            assert_eq!(lab.problems(at), [""; 0], "command {number}");
        }
        assert_eq!((lab.view(0).own, lab.view(0).epoch), (own.clone(), 1));
        assert!(
            reaches(&mut lab, 2, 0) && reaches(&mut lab, 0, 1),
            "command {number}"
        );
    }

    lab.restart(0);
    assert_eq!(lab.ledger(0).full_verdict(), before.full_verdict());
}

#[test]
fn the_root_key_is_neither_erased_nor_restored_without_its_entry() {
    let mut lab = Lab::with(&["b"]);
    let keys = lab.command(0, |node, now| {
        node.membership_mut().recovery_keys(None, now)
    });
    let keys = keys.unwrap();
    lab.run(SECOND);

    (0..lab.machines().len()).for_each(|at| lab.set_disk(at, Disk::Fails));
    lab.command(0, |node, now| node.certificates_mut().erase_root_key(now))
        .unwrap();
    lab.command(1, |node, now| node.membership_mut().recover(&keys, now))
        .unwrap();
    (0..lab.machines().len()).for_each(|at| lab.set_disk(at, Disk::Works));
    lab.run(10 * SECOND);

    assert_eq!([0, 1].map(|at| lab.view(at).has_root_key), [true, false]);
}

#[test]
fn a_policy_that_cannot_be_stored_gives_way_to_the_previous_one() {
    for previous in [None, Some(only(&["node:b"]))] {
        let mut lab = Lab::with(&["b"]);
        if let Some(rules) = previous {
            publish(&mut lab, 0, &rules).unwrap();
        }
        let before = document(&lab, 0);
        lab.set_disk(0, Disk::Fails);
        publish(&mut lab, 0, &only(&[])).unwrap();
        assert_eq!([0, 1].map(|at| document(&lab, at) == before), [true; 2]);
        assert!(reaches(&mut lab, 1, 0));

        lab.set_disk(0, Disk::Works);
        lab.run(20 * SECOND);
        lab.restart(0);
        lab.run(SECOND);
        assert!(reaches(&mut lab, 1, 0));
    }
}

#[test]
fn a_revocation_applies_here_at_once_and_elsewhere_after_its_write() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.set_disk(0, Disk::Stalls);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(!reaches(&mut lab, 2, 0) && reaches(&mut lab, 2, 1));

    lab.set_disk(0, Disk::Works);
    lab.finish_writes(0);
    lab.run(SECOND);
    assert!(lab.view(2).is_revoked && !reaches(&mut lab, 2, 1));
}
