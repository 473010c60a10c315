//! The event log among honest admins. `hostile` has the others.

mod hostile;

use super::lab::{Lab, any_member};
use super::open::garden;
use super::policy::{heal, isolate, only, publish};
use super::revision::range;
use super::rotation::{replacing, rotate};
use crate::log::invites::INVITE;
use crate::log::{EventSource, GapReason, Log, Verb};
use crate::{CommandError, GuestRequest, InviteRequest, Node};
use std::time::{Duration, Instant};
use wire::record::{Content, LogSeal};
use wire::{GuestKey, Kind, Name, Revisions};

const SECOND: Duration = Duration::from_secs(1);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(super) fn log(lab: &Lab, at: usize) -> Log {
    lab.machines[at].node.log_sources().unwrap().read()
}

/// Like [`sentences`], without the invites of admissions. `invites/log.rs` tests those.
pub(super) fn lines(log: &Log) -> Vec<String> {
    let mut log = log.clone();
    log.events.retain(|event| event.action.name != "invited");
    for event in log
        .events
        .iter_mut()
        .filter(|event| event.action.name == "admitted" || event.action.name == "admitted-new-keys")
    {
        event.action.details.remove(INVITE);
    }
    sentences(&log)
}

/// The events in words. Those without an entry begin with `?`.
pub(super) fn sentences(log: &Log) -> Vec<String> {
    let mut lines = vec![];
    for event in &log.events {
        let mark = if event.source == EventSource::Unlogged {
            "? "
        } else {
            ""
        };
        let actor = event.actor.as_ref().map_or("somebody", |actor| &actor.name);
        lines.push(format!("{mark}{actor} {}", event.sentence()));
    }
    lines
}

/// The admin, the reason and the count of each gap.
fn gaps(log: &Log) -> Vec<(&str, GapReason, u64)> {
    log.gaps
        .iter()
        .map(|gap| {
            (
                gap.admin.as_ref().map_or("", |it| &it.name),
                gap.reason,
                gap.count,
            )
        })
        .collect()
}

/// The log on which these machines agree.
pub(super) fn agreed(lab: &Lab, machines: &[usize]) -> Log {
    let first = log(lab, machines[0]);
    for at in machines {
        assert_eq!(log(lab, *at), first, "machine {at} must have the same log");
    }
    first
}

#[track_caller]
pub(super) fn assert_has(log: &Log, line: &str) {
    assert!(
        lines(log).iter().any(|other| other == line),
        "{line:?} must be in {:#?}",
        lines(log)
    );
}

/// Runs a command, and lets it spread.
fn act<T>(
    lab: &mut Lab,
    at: usize,
    command: impl FnOnce(&mut Node, Instant) -> Result<T, CommandError>,
) {
    lab.command(at, command).map(drop).unwrap();
    lab.run(2 * SECOND);
}

fn tag(lab: &mut Lab, at: usize, machine: &str, tag: &str) {
    act(lab, at, |node, now| {
        node.access_mut().tag(machine, vec![name(tag)], now)
    });
}

#[test]
fn all_nodes_show_the_same_history_also_after_a_restart() {
    let mut lab = Lab::with_two_admins();
    let subnet = "192.168.5.0/24".parse().unwrap();
    tag(&mut lab, 1, "c", "prod");
    act(&mut lab, 0, |node, now| {
        node.rename(Some("c"), name("web"), now)
    });
    act(&mut lab, 0, |node, now| {
        node.assign("web", [10, 7, 0, 99].into(), now)
    });
    act(&mut lab, 1, |node, now| {
        node.delegate("web", vec![name("git"), name("wiki")], now)
    });
    act(&mut lab, 1, |node, now| {
        node.approve_route("web", subnet, now)
    });
    act(&mut lab, 0, |node, now| {
        node.reject_route("web", subnet, now)
    });
    act(&mut lab, 0, |node, now| {
        node.access_mut().tag("web", vec![], now)
    });
    act(&mut lab, 0, |node, now| node.recovery_keys(None, now));
    act(&mut lab, 1, |node, now| node.revoke("web", now));
    let history = agreed(&lab, &[0, 1]);
    let expected = [
        "a created the network",
        "a admitted b (address 10.7.0.2, role admin)",
        "a admitted c (address 10.7.0.3)",
        "b tagged c with prod",
        "a renamed c to web",
        "a assigned 10.7.0.99 to web",
        "b reserved the names git,wiki for web",
        "b approved the route 192.168.5.0/24 via web",
        "a rejected the route 192.168.5.0/24 via web",
        "a removed all tags of web",
        "a printed a copy of the root key",
        "b revoked web",
        "b rotated the network key",
    ];
    assert_eq!(lines(&history), expected);
    assert_eq!(history.gaps, []);
    lab.restart(0);
    assert_eq!(log(&lab, 0), history);
    let newcomer = lab.enrol("d");
    lab.run(10 * SECOND);
    assert!(
        agreed(&lab, &[0, 1, newcomer])
            .events
            .starts_with(&history.events)
    );
}

#[test]
fn a_machine_is_found_under_a_former_name_after_it_has_left() {
    let mut lab = Lab::with(&["b", "c"]);
    act(&mut lab, 0, |node, now| {
        node.rename(Some("b"), name("web"), now)
    });
    act(&mut lab, 1, |node, now| node.leave(false, now));
    for selector in ["b", "web", &lab.id(1).short()] {
        let mut log = agreed(&lab, &[0, 2]);
        log.retain_machine(selector, None);
        assert_eq!(
            lines(&log),
            [
                "a admitted b (address 10.7.0.2)",
                "a renamed b to web",
                "web left the network"
            ]
        );
    }
}

#[test]
fn renewals_and_addresses_for_guests_are_no_events() {
    let mut lab = Lab::with(&["b"]);
    let before = log(&lab, 1);
    let claims = lab.view(1).own;
    act(&mut lab, 0, |node, now| {
        node.with_membership(|it, context| it.reissue(claims, context), now)
    });
    let guest = GuestRequest {
        name: name("phone"),
        key: GuestKey([5; 32]),
        address: None,
    };
    act(&mut lab, 1, |node, now| {
        node.naming_mut().add_guest(guest, now)
    });
    lab.run(5 * SECOND);
    assert!(!lab.view(1).own.prefixes.is_empty());
    assert_eq!(agreed(&lab, &[0, 1]), before);
    tag(&mut lab, 0, "phone", "staff");
    assert_has(&log(&lab, 1), "a tagged phone with staff");
}

#[test]
fn changes_in_a_partition_are_merged_without_a_gap() {
    let mut lab = Lab::with_two_admins();
    isolate(&mut lab, 1);
    tag(&mut lab, 1, "c", "prod");
    act(&mut lab, 0, |node, now| {
        node.assign("c", [10, 7, 0, 99].into(), now)
    });
    publish(&mut lab, 1, &only(&["everyone"])).unwrap();
    heal(&mut lab);
    let log = agreed(&lab, &[0, 1, 2]);
    assert_eq!(
        lines(&log)[3..5],
        ["b tagged c with prod", "a assigned 10.7.0.99 to c"]
    );
    assert!(lines(&log)[5].starts_with("b changed the access policy (version "));
    assert_eq!(log.gaps, []);
}

#[test]
fn an_admin_that_was_restored_from_a_backup_destroys_no_entry() {
    let mut lab = Lab::with_two_admins();
    lab.enrol("d");
    tag(&mut lab, 1, "c", "first");
    let backup = lab.machines[1].files.clone();
    tag(&mut lab, 1, "c", "second");
    isolate(&mut lab, 1);
    lab.machines[1].files = backup;
    lab.restart(1);
    tag(&mut lab, 1, "d", "third");
    heal(&mut lab);
    // The seal must cover both branches.
    act(&mut lab, 0, |node, now| node.revoke("b", now));
    let log = agreed(&lab, &[0, 2]);
    for line in [
        "b tagged c with first",
        "b tagged c with second",
        "b tagged d with third",
    ] {
        assert_has(&log, line);
    }
    assert_eq!(gaps(&log), [("b", GapReason::Forked, 1)]);
}

#[test]
fn the_seal_waits_for_the_entries_that_the_root_key_has_missed() {
    for is_demoted in [false, true] {
        let mut lab = Lab::with_two_admins();
        isolate(&mut lab, 0);
        lab.restart(0);
        lab.command(1, |node, now| {
            node.log_action(Verb::ChangedSetting.of("colour"), now)
        });
        if is_demoted {
            act(&mut lab, 0, |node, now| node.demote("b", now));
        } else {
            act(&mut lab, 0, |node, now| node.revoke("b", now));
        }
        assert_eq!(gaps(&log(&lab, 0)), [("b", GapReason::Unsealed, 0)]);
        heal(&mut lab);
        lab.run(240 * SECOND);
        let log = agreed(&lab, &[0, 2]);
        assert_has(&log, "b changed the colour");
        assert!(log.gaps.iter().all(|gap| gap.reason != GapReason::Unsealed));
    }
}

#[test]
fn a_log_is_not_sealed_again_while_the_promotion_of_its_admin_is_on_its_way() {
    let mut lab = Lab::with_two_admins();
    lab.run(30 * SECOND);
    act(&mut lab, 0, |node, now| node.demote("b", now));
    // Another holder of the root key promotes `b`, but only the end of the seal arrives.
    let root = lab.machines[0].node.members().network.root.clone().unwrap();
    let content = Content::LogSeal {
        seal: LogSeal {
            admin: lab.id(1),
            heads: None,
        },
    };
    let record = content
        .sign(1 << 60, lab.unix_s(), &root, Some(&root))
        .unwrap();
    hostile::deliver(&mut lab, 0, &[record]);
    lab.run(20 * SECOND);
    assert_eq!(gaps(&log(&lab, 0)), [("b", GapReason::Unsealed, 0)]);
}

#[test]
fn new_keys_keep_the_history() {
    let mut lab = Lab::with_two_admins();
    tag(&mut lab, 1, "c", "prod");
    let before = log(&lab, 2);
    let invite = lab.invite(0, &replacing("b"));
    rotate(&mut lab, 1, &invite);
    let next = lab.command(0, |node, _| node.next_identity([98; 32]));
    let network = lab
        .command(0, |node, now| node.successor(&next, now))
        .unwrap();
    lab.restart_as(0, next, &network);
    lab.run(30 * SECOND);
    let log = agreed(&lab, &[0, 1, 2]);
    assert!(log.events.starts_with(&before.events), "{:#?}", lines(&log));
    assert_has(
        &log,
        "a admitted the new keys of b (address 10.7.0.2, role admin)",
    );
    assert_has(&log, "a revoked the old keys of b");
    assert_has(
        &log,
        "a admitted the new keys of a (address 10.7.0.1, role admin)",
    );
    assert_has(&log, "a revoked the old keys of a");
    assert_eq!(log.gaps, []);
}

#[test]
fn the_history_before_an_upgrade_is_taken_from_other_records() {
    let mut lab = Lab::new();
    lab.machines[0].revisions = range(1, 5);
    lab.restart(0);
    lab.run(SECOND);
    lab.enrol_admin("b");
    let invite = lab.invite(
        0,
        &InviteRequest {
            tags: vec![name("prod")],
            ..any_member()
        },
    );
    let applicant = lab.apply(&invite, "c");
    lab.run(SECOND);
    lab.move_in(applicant);
    lab.run(5 * SECOND);
    act(&mut lab, 0, |node, now| node.revoke("b", now));
    let expected = [
        "a created the network",
        "? somebody admitted b (address 10.7.0.2, role admin)",
        "? a admitted c (address 10.7.0.3)",
        "? a tagged c with prod",
        "? a revoked b",
        "? a rotated the network key",
    ];
    assert_eq!(lines(&log(&lab, 2)), expected);
    // An accomplice passes on an entry of the revoked admin.
    let entry = hostile::sign(&lab, 1, hostile::filler(&lab, 1, 0));
    hostile::deliver(&mut lab, 2, &[entry]);
    assert!(gaps(&log(&lab, 2)).contains(&("b", GapReason::Unsealed, 1)));
    lab.machines[0].revisions = Revisions::OURS;
    lab.restart(0);
    lab.run(30 * SECOND);
    assert_eq!(
        gaps(&agreed(&lab, &[0, 2])),
        [("", GapReason::Unlogged, 1), ("a", GapReason::Unlogged, 4)]
    );
}

#[test]
fn public_members_neither_fill_nor_receive_the_log() {
    let (mut lab, _) = garden();
    let invited = lab.enrol("c");
    lab.run(5 * SECOND);
    act(&mut lab, 0, |node, now| {
        node.set_admission(Some(false), Some(7), now)
    });
    lab.run(60 * SECOND);
    let log = agreed(&lab, &[0, invited]);
    assert_has(&log, "a closed the network to the public");
    assert_has(&log, "a limited public members to 7");
    assert_eq!(
        lines(&log)
            .iter()
            .filter(|line| line.contains("admitted"))
            .count(),
        1
    );
    assert_eq!(log.gaps, []);
    let public = &lab.machines[1].node;
    assert!(matches!(public.log_sources(), Err(CommandError::Public(_))));
    assert_eq!(
        public.directory.registry().of_kind(Kind::LogEntry).count(),
        0
    );
    assert!(
        public.directory.has_agreement(),
        "the missing log must not count as a difference"
    );
}
