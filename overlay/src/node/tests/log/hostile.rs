//! A malicious second admin tries to hide or rewrite its history.

use super::{SECOND, act, agreed, assert_has, gaps, lines, log, name, tag};
use crate::Node;
use crate::limits::{RENAME_PAUSE_S, REQUESTED_ENTRIES_MAX};
use crate::log::{GapReason, Verb, credential_change};
use crate::node::tests::lab::Lab;
use std::time::Duration;
use wire::record::{Change, Content, LogEntry, OWNER_LOG_ENTRIES_MAX, SEAL_HEADS_MAX};
use wire::{Claims, Kind, NodeId, Record};

const FOUNDER: usize = 0;
const ADMIN: usize = 1;
const MEMBER: usize = 2;
const HONEST: [usize; 2] = [FOUNDER, MEMBER];

/// A lab in which the admin has one entry.
fn lab() -> Lab {
    let mut lab = Lab::with_two_admins();
    lab.run(30 * SECOND);
    tag(&mut lab, ADMIN, "c", "prod");
    lab
}

/// An entry that means nothing. Different texts give different ids.
pub(super) fn filler(lab: &Lab, number: u64, text: usize) -> LogEntry {
    let change = Change::Other(Verb::ChangedSetting.of(&text.to_string()));
    LogEntry {
        number,
        parents: vec![],
        signed_s: lab.unix_s(),
        change,
    }
}

pub(super) fn sign(lab: &Lab, by: usize, entry: LogEntry) -> Record {
    let number = entry.number;
    Content::LogEntry { entry }
        .sign(
            number,
            lab.unix_s(),
            &lab.machines[by].identity().signing,
            None,
        )
        .unwrap()
}

/// Gives records to a machine, as the admin or an accomplice would.
pub(super) fn deliver(lab: &mut Lab, to: usize, records: &[Record]) {
    let from = Some(lab.id(ADMIN));
    lab.command(to, |node, now| {
        records
            .iter()
            .for_each(|it| node.consume_record(it.bytes(), None, from, now))
    });
}

fn spread(lab: &mut Lab, entries: impl IntoIterator<Item = LogEntry>) {
    let records: Vec<Record> = entries
        .into_iter()
        .map(|entry| sign(lab, ADMIN, entry))
        .collect();
    HONEST.into_iter().for_each(|at| deliver(lab, at, &records));
    lab.run(2 * SECOND);
}

/// Tags the member as a modified program would: without an entry. Returns the new claims.
fn tag_silently(lab: &mut Lab, tag: &str) -> Claims {
    let chain = |at: usize| lab.machines[at].node.members().own().clone();
    let old = lab.view(MEMBER).own;
    let claims = Claims {
        tags: vec![name(tag)],
        serial: old.serial + 1,
        ..old
    };
    let key = lab.machines[ADMIN].identity().signing;
    let chain = chain(ADMIN)
        .extend(claims.clone(), chain(MEMBER).binding(), &key)
        .unwrap();
    let record = Content::Reissue { chain }
        .sign((1 << 60) + lab.unix_s(), lab.unix_s(), &key, None)
        .unwrap();
    deliver(lab, FOUNDER, &[record]);
    lab.run(2 * SECOND);
    claims
}

#[test]
fn flooding_the_log_leaves_a_gap_and_displaces_no_other_admin() {
    let mut lab = lab();
    let entries: Vec<LogEntry> = (0..OWNER_LOG_ENTRIES_MAX + 2)
        .map(|n| filler(&lab, n as u64 + 2, n))
        .collect();
    spread(&mut lab, entries);
    let log = agreed(&lab, &HONEST);
    assert_eq!(
        gaps(&log),
        [
            ("b", GapReason::Displaced, 3),
            ("b", GapReason::Unlogged, 1)
        ]
    );
    assert_has(&log, "a admitted c (address 10.7.0.3)");
    assert_has(&log, "? b tagged c with prod");
}

#[test]
fn flooding_with_one_number_leaves_a_gap() {
    let mut lab = lab();
    let entries: Vec<LogEntry> = (0..OWNER_LOG_ENTRIES_MAX)
        .map(|n| filler(&lab, 1, n))
        .collect();
    spread(&mut lab, entries);
    assert_eq!(
        gaps(&agreed(&lab, &HONEST))[0],
        ("b", GapReason::Displaced, 0)
    );
}

#[test]
fn skipped_numbers_and_earlier_dates_are_gaps() {
    let mut lab = lab();
    let backdated = LogEntry {
        signed_s: 5,
        ..filler(&lab, 5, 0)
    };
    spread(&mut lab, [backdated]);
    assert_eq!(
        gaps(&agreed(&lab, &HONEST)),
        [("b", GapReason::Missing, 3), ("b", GapReason::Backdated, 1)]
    );
}

#[test]
fn an_old_date_under_a_used_number_is_a_gap() {
    let mut lab = lab();
    let hidden = LogEntry {
        signed_s: 5,
        ..filler(&lab, 1, 0)
    };
    spread(&mut lab, [hidden]);
    assert_eq!(gaps(&agreed(&lab, &HONEST)), [("b", GapReason::Forked, 1)]);
}

#[test]
fn crowding_entries_out_of_the_seal_leaves_a_gap() {
    let mut lab = lab();
    let entries: Vec<LogEntry> = (0..SEAL_HEADS_MAX)
        .map(|n| filler(&lab, n as u64 + 2, n))
        .collect();
    spread(&mut lab, entries);
    act(&mut lab, FOUNDER, |node, now| node.revoke("b", now));
    assert!(gaps(&agreed(&lab, &HONEST)).contains(&("b", GapReason::Pruned, 0)));
}

#[test]
fn the_log_continues_after_the_highest_number() {
    let mut lab = lab();
    let last = filler(&lab, u64::MAX, 0);
    spread(&mut lab, [last]);
    lab.run(10 * SECOND);
    tag(&mut lab, ADMIN, "c", "test");
    assert_has(&agreed(&lab, &HONEST), "b tagged c with test");
}

#[test]
fn a_change_without_an_entry_is_shown_even_after_it_was_undone() {
    let mut lab = lab();
    tag_silently(&mut lab, "secret");
    assert_has(&agreed(&lab, &HONEST), "? b tagged c with secret");
    assert_eq!(gaps(&log(&lab, MEMBER)), [("b", GapReason::Unlogged, 1)]);
    tag(&mut lab, ADMIN, "c", "prod");
    assert_has(&agreed(&lab, &HONEST), "? somebody tagged c with secret");
}

#[test]
fn the_founder_is_not_blamed_for_a_change_that_it_has_taken_over() {
    for end in [Node::revoke, Node::demote] {
        let mut lab = lab();
        tag_silently(&mut lab, "secret");
        act(&mut lab, FOUNDER, |node, now| end(node, "b", now));
        let log = agreed(&lab, &HONEST);
        assert_has(&log, "? somebody tagged c with secret");
        assert_eq!(gaps(&log), [("", GapReason::Unlogged, 1)]);
    }
}

#[test]
fn a_false_entry_does_not_hide_a_change() {
    let mut lab = lab();
    let after = tag_silently(&mut lab, "secret");
    // The entry reports only a new name, as if the member had always had the tag.
    let before = Claims {
        name: name("x"),
        serial: after.serial - 1,
        ..after.clone()
    };
    let change = Change::Credential(credential_change(Some(&before), &after).unwrap());
    let entry = LogEntry {
        change,
        ..filler(&lab, 2, 0)
    };
    spread(&mut lab, [entry]);
    assert_has(&agreed(&lab, &HONEST), "? somebody tagged x with secret");
}

#[test]
fn a_member_has_no_log() {
    let mut lab = lab();
    let before = log(&lab, FOUNDER);
    let record = sign(&lab, MEMBER, filler(&lab, 1, 0));
    deliver(&mut lab, FOUNDER, &[record]);
    assert_eq!(log(&lab, FOUNDER), before);
}

#[test]
fn a_revoked_admin_keeps_its_history_and_cannot_change_it() {
    let mut lab = lab();
    tag(&mut lab, ADMIN, "c", "test");
    act(&mut lab, FOUNDER, |node, now| node.revoke("b", now));
    let before = agreed(&lab, &HONEST);
    assert_has(&before, "b tagged c with prod");
    assert_eq!(before.gaps, []);
    let entries: Vec<LogEntry> = (0..30).map(|n| filler(&lab, 1 + n as u64 % 3, n)).collect();
    spread(&mut lab, entries);
    tag_silently(&mut lab, "secret");
    lab.restart(MEMBER);
    assert_eq!(agreed(&lab, &HONEST), before);
}

#[test]
fn a_demoted_admin_adds_nothing_until_it_is_promoted_again() {
    let mut lab = lab();
    act(&mut lab, FOUNDER, |node, now| node.demote("b", now));
    let before = agreed(&lab, &[FOUNDER, ADMIN, MEMBER]);
    assert_has(&before, "b tagged c with prod");
    assert_has(&before, "a demoted b to member");
    let entries = [filler(&lab, 1, 0), filler(&lab, 2, 0)];
    spread(&mut lab, entries);
    lab.restart(MEMBER);
    assert_eq!(agreed(&lab, &HONEST), before);
    lab.run(10 * SECOND);
    act(&mut lab, FOUNDER, |node, now| node.promote("b", now));
    tag(&mut lab, ADMIN, "c", "test");
    let log = agreed(&lab, &[FOUNDER, ADMIN, MEMBER]);
    assert!(lines(&log).ends_with(&[
        "a promoted b to admin".to_owned(),
        "b tagged c with test".to_owned()
    ]));
    assert_eq!(log.gaps, []);
}

#[test]
fn a_member_cannot_flush_the_log_by_renaming_itself() {
    let mut lab = Lab::with(&["b"]);
    for round in 1..REQUESTED_ENTRIES_MAX + 5 {
        (0..2).for_each(|at| lab.set_clock(at, round as i64 * RENAME_PAUSE_S as i64));
        act(&mut lab, 1, |node, now| {
            node.rename(None, name(&format!("b{round}")), now)
        });
    }
    let renames = lines(&log(&lab, FOUNDER))
        .iter()
        .filter(|line| line.contains("renamed"))
        .count();
    assert_eq!(renames, REQUESTED_ENTRIES_MAX - 1);
}

#[test]
fn forged_entries_that_arrive_before_the_seal_give_way_to_the_real_ones() {
    let mut lab = lab();
    tag(&mut lab, ADMIN, "c", "test");
    act(&mut lab, FOUNDER, |node, now| node.revoke("b", now));
    let newcomer = lab.enrol("d");
    let registry = lab.machines[FOUNDER].node.directory.registry();
    let mut records: Vec<Record> = registry.of_kind(Kind::Member).cloned().collect();
    records.extend((0..OWNER_LOG_ENTRIES_MAX).map(|n| sign(&lab, ADMIN, filler(&lab, 2, n))));
    deliver(&mut lab, newcomer, &records);
    assert!(lines(&log(&lab, newcomer)).len() > OWNER_LOG_ENTRIES_MAX);
    lab.run(Duration::from_secs(60));
    assert_has(
        &agreed(&lab, &[FOUNDER, MEMBER, newcomer]),
        "b tagged c with prod",
    );
    assert_eq!(
        lab.machines[newcomer]
            .node
            .directory
            .registry()
            .of_owner(Kind::LogEntry, lab.id(ADMIN))
            .count(),
        2
    );
}

#[test]
fn the_revocations_of_a_former_admin_take_one_entry_of_the_founder() {
    let mut lab = lab();
    let key = lab.machines[ADMIN].identity().signing;
    let chain = lab.machines[ADMIN].node.members().own().clone();
    let revocation = |seed: u8| {
        let by = Box::new(chain.clone());
        let content = Content::Revocation {
            node: NodeId([seed; 32]),
            by,
            by_root: false,
        };
        content.sign(1, lab.unix_s(), &key, None).unwrap()
    };
    let records: Vec<Record> = (1..=20).map(revocation).collect();
    deliver(&mut lab, FOUNDER, &records);
    act(&mut lab, FOUNDER, |node, now| node.revoke("b", now));
    let log = log(&lab, FOUNDER);
    assert_has(&log, "a kept the revocations by b in force: 20");
    assert!(
        !lines(&log)
            .iter()
            .any(|line| line.contains("confirmed") || line.starts_with("? a revoked"))
    );
}
