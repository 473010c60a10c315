//! The access policy on several nodes: how it spreads, merges and survives, and how it is enforced.

use crate::lab::{Lab, any_member};
use component::CommandError;
use component::state::StateFile;
use fastpath::limits::REJECTIONS_MAX;
use membership::InviteRequest;
use naming::GuestRequest;
use node::fixture::Internals;
use node::{DropReason, Node};
use policy::files::{self, RULES};
use policy::{Ports, RegoResult, dns};
use problem::Problem;
use std::time::{Duration, Instant};
use wire::icmp::Unreachable;
use wire::{GuestKey, Name, SplitMix64};

const SECOND: Duration = Duration::from_secs(1);

/// A document that lets only these sources reach everything.
pub(super) fn only(sources: &[&str]) -> String {
    let rules: String = sources
        .iter()
        .map(|from| format!("[[allow]]\nfrom = {from:?}\nto = 'everyone'\n"))
        .collect();
    format!("default = \"deny\"\n{rules}")
}

pub(super) fn publish(lab: &mut Lab, at: usize, text: &str) -> Result<(), CommandError> {
    publish_file(lab, at, RULES, text)
}

pub(super) fn publish_file(
    lab: &mut Lab,
    at: usize,
    name: &str,
    text: &str,
) -> Result<(), CommandError> {
    let policy = lab.node(at).access().policy().clone();
    let files = files::with(&policy.signed.unwrap_or_default(), name, text);
    let outcome = lab.command(at, |node, now| {
        node.access_mut()
            .set_policy(&files, policy.history.heads(), now)
    });
    lab.run(SECOND);
    outcome.map(drop)
}

pub(super) fn document(lab: &Lab, at: usize) -> String {
    files::rules(lab.node(at).access().policy().files.as_ref().unwrap()).to_owned()
}

fn authors(lab: &Lab, at: usize) -> Vec<String> {
    let versions = lab.node(at).access().policy().history.versions();
    versions
        .iter()
        .map(|version| {
            lab.node(at)
                .membership()
                .name_of(&version.author)
                .to_string()
        })
        .collect()
}

pub(super) fn reaches(lab: &mut Lab, from: usize, to: usize) -> bool {
    lab.send(from, to, b"hello");
    lab.run(SECOND / 2);
    !lab.received(to).is_empty()
}

pub(super) fn isolate(lab: &mut Lab, at: usize) {
    let alone = lab.remote(at);
    lab.lose(move |flight| flight.from == alone || flight.to == alone);
}

pub(super) fn heal(lab: &mut Lab) {
    lab.lose(|_| false);
    lab.run(60 * SECOND);
}

/// Whether a machine reports that it holds a void version.
fn holds_a_version(lab: &Lab, at: usize) -> bool {
    let is_hold = |it: &Problem| matches!(it, Problem::RemovalVoid { is_held: true, .. });
    lab.view(at).problems.iter().any(is_hold)
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// A comment that cannot be compressed below 8 bytes per line.
fn noise(seed: u64, lines: usize) -> String {
    let mut random = SplitMix64::new(seed);
    (0..lines)
        .map(|_| format!("# {:x}\n", random.draw()))
        .collect()
}

#[test]
fn the_receiver_rejects_packets_and_limits_its_answers() {
    let mut lab = Lab::with(&["b", "c"]);
    assert_eq!(
        publish(&mut lab, 1, &only(&[])),
        Err(CommandError::NotAdmin)
    );
    publish(&mut lab, 0, &only(&["node:a"])).unwrap();
    assert!(reaches(&mut lab, 0, 2));
    let filtered = lab
        .tables(2)
        .peers
        .iter()
        .flatten()
        .filter(|row| row.filter.is_some());
    assert_eq!(
        filtered.count(),
        1,
        "a peer that may do everything has no filter"
    );
    for round in 1..=2 {
        (0..300).for_each(|_| _ = lab.send(1, 2, b"hello"));
        lab.run(2 * SECOND);
        assert!(lab.received(2).is_empty());
        assert_eq!(lab.drops(2, DropReason::Policy), round * 300);
        let answers = lab[2]
            .outputs
            .unreachable
            .drain(..)
            .filter(|(_, why)| *why == Unreachable::AdminProhibited);
        assert_eq!(answers.count(), REJECTIONS_MAX as usize);
    }
}

#[test]
fn a_node_without_the_latest_policy_denies_everything() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, &only(&["node:a"])).unwrap();
    let is_closed = |lab: &Lab, at: usize| {
        lab.tables(at)
            .peers
            .iter()
            .flatten()
            .all(|row| row.filter.is_some())
            && lab
                .problems(at)
                .iter()
                .any(|problem| problem.contains("denies all traffic"))
    };
    let joiner = lab.enrol("c");
    assert!(is_closed(&lab, joiner));
    lab.run(5 * SECOND);
    assert!(reaches(&mut lab, 0, joiner) && !reaches(&mut lab, 1, joiner));
    lab.restart(1);
    assert_eq!(document(&lab, 1), only(&["node:a"]));
    lab[1].disk.files.remove(&StateFile::Ledger);
    lab.restart(1);
    assert!(is_closed(&lab, 1));
    lab.run(30 * SECOND);
    assert!(reaches(&mut lab, 0, 1));
}

#[test]
fn changes_on_both_sides_of_a_partition_are_merged() {
    let mut lab = Lab::with_two_admins();
    let sources = |lab: &Lab, at| {
        ["x", "y", "one", "two"].map(|tag| document(lab, at).contains(&format!("tag:{tag}")))
    };
    publish(&mut lab, 0, &only(&["tag:x", "tag:y"])).unwrap();
    isolate(&mut lab, 1);
    publish(&mut lab, 0, &only(&["tag:y", "tag:one"])).unwrap();
    publish(&mut lab, 1, &only(&["tag:x", "tag:y", "tag:two"])).unwrap();
    heal(&mut lab);
    assert_eq!(sources(&lab, 2), [false, true, true, true]);
    assert!((0..2).all(|at| document(&lab, at) == document(&lab, 2)));
    // Both admins now start from an unsigned merge.
    isolate(&mut lab, 1);
    publish(&mut lab, 0, &only(&["tag:y", "tag:one"])).unwrap();
    publish(&mut lab, 1, &only(&["tag:y", "tag:two"])).unwrap();
    heal(&mut lab);
    assert_eq!(sources(&lab, 2), [false, true, false, false]);
    assert_eq!(authors(&lab, 2).len(), 5);
}

#[test]
fn rules_and_history_survive_their_admin() {
    for is_revoked in [true, false] {
        let mut lab = Lab::with_two_admins();
        publish(&mut lab, 0, &only(&["everyone"])).unwrap();
        publish(&mut lab, 1, &only(&[])).unwrap();
        if is_revoked {
            lab.command(0, |node, now| node.membership_mut().revoke("b", now))
                .unwrap();
        } else {
            lab.command(1, |node, now| node.membership_mut().leave(false, now))
                .unwrap();
        }
        lab.run(3 * SECOND);
        lab.restart(2);
        let joiner = lab.enrol("d");
        lab.run(10 * SECOND);
        for at in [0, 2, joiner] {
            assert_eq!(
                (document(&lab, at), authors(&lab, at)),
                (only(&[]), vec!["b".to_owned(), "a".to_owned()])
            );
        }
    }
}

#[test]
fn the_policy_survives_new_keys_of_the_founder() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, &only(&["node:a"])).unwrap();
    let next = keys::Identity::generate([77; 32]);
    let network = lab
        .command(0, |node, now| node.membership_mut().successor(&next, now))
        .unwrap();
    lab.restart_as(0, next, &network);
    lab.run(5 * SECOND);
    assert!(!reaches(&mut lab, 1, 0) && reaches(&mut lab, 0, 1));
    assert_eq!(document(&lab, 1), only(&["node:a"]));
}

#[test]
fn a_version_that_an_admin_signs_after_its_revocation_is_dropped() {
    let mut lab = Lab::with_two_admins();
    publish(&mut lab, 0, &only(&[])).unwrap();
    isolate(&mut lab, 0);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    publish(&mut lab, 1, &only(&["everyone"])).unwrap();
    assert_eq!(document(&lab, 2), only(&["everyone"]));
    heal(&mut lab);
    assert_eq!([0, 2].map(|at| document(&lab, at)), [only(&[]), only(&[])]);
    assert!(holds_a_version(&lab, 2));
}

#[test]
fn a_member_cannot_take_a_name_that_has_rules() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, &only(&["node:boss"])).unwrap();
    let renamed = lab.command(1, |node, now| {
        node.membership_mut().rename(None, name("boss"), now)
    });
    assert_eq!(renamed, Err(CommandError::NameInPolicy(name("boss"))));
    let admin = lab.id(0);
    lab.command(1, |node, now| {
        node.send(
            &admin,
            &wire::control::Message::Rename { name: name("boss") },
            now,
        )
    });
    let joiner = lab.enrol("boss");
    lab.run(3 * SECOND);
    assert!(!reaches(&mut lab, 1, 0) && !reaches(&mut lab, joiner, 0));
    for (old, new) in [("b", "boss"), ("boss", "chief")] {
        lab.command(0, |node, now| {
            node.membership_mut().rename(Some(old), name(new), now)
        })
        .unwrap();
        assert!(reaches(&mut lab, 1, 0), "{new}");
    }
    assert!(
        lab.problems(0)
            .iter()
            .any(|problem| problem.contains("boss is now called chief"))
    );
    let again = lab.command(0, |node, now| {
        node.membership_mut()
            .rename(Some("chief"), name("head"), now)
    });
    assert_eq!(again, Err(CommandError::FormerNameInPolicy(name("boss"))));
}

#[test]
fn tags_come_from_admins_and_expectations_follow_them() {
    let mut lab = Lab::with(&["b"]);
    let expectation = "[[expect]]\nfrom = 'node:b'\nto = 'node:a'\nis = 'denied'\n";
    publish(&mut lab, 0, &(only(&["tag:staff"]) + expectation)).unwrap();
    let invite = lab.invite(
        0,
        &InviteRequest {
            tags: vec![name("staff")],
            ..any_member()
        },
    );
    let applicant = lab.apply(&invite, "c");
    lab.run(SECOND);
    let joiner = lab.move_in(applicant);
    lab.run(3 * SECOND);
    assert!(reaches(&mut lab, joiner, 0) && !reaches(&mut lab, 1, 0));
    let fails = |lab: &Lab| {
        lab.problems(joiner)
            .iter()
            .any(|problem| problem.contains("expectation"))
    };
    assert!(!fails(&lab));
    assert_eq!(
        lab.command(1, |node, now| node.access_mut().tag(
            "b",
            vec![name("staff")],
            now
        )),
        Err(CommandError::NotAdmin)
    );
    lab.command(0, |node, now| {
        node.access_mut().tag("b", vec![name("staff")], now)
    })
    .unwrap();
    assert!(reaches(&mut lab, 1, 0) && fails(&lab));
}

#[test]
fn another_device_does_not_inherit_the_tags_of_a_guest() {
    let mut lab = Lab::with(&["b"]);
    let add = |lab: &mut Lab, key: u8| {
        let request = GuestRequest {
            name: name("phone"),
            key: GuestKey([key; 32]),
            address: None,
        };
        lab.command(1, |node, now| node.naming_mut().add_guest(request, now))
            .unwrap();
        lab.run(5 * SECOND);
    };
    let tags = |lab: &Lab| lab.node(0).access().inventory().machines[2].tags.clone();
    add(&mut lab, 1);
    assert_eq!(
        lab.command(0, |node, now| node.access_mut().tag(
            "phone",
            vec![name("staff")],
            now
        ))
        .unwrap(),
        "phone@b"
    );
    assert_eq!(tags(&lab), [name("staff")]);
    lab.command(1, |node, now| {
        node.naming_mut().remove_guest(&name("phone"), now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    add(&mut lab, 2);
    assert_eq!(tags(&lab), []);
}

#[test]
fn an_unreadable_document_denies_everything() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, "default = 'allow'\nfrom-a-later-version = 1").unwrap();
    assert!(!reaches(&mut lab, 0, 1));
    assert!(
        lab.problems(1)
            .iter()
            .any(|problem| problem.contains("access.toml line 2"))
    );
}

#[test]
fn rego_is_evaluated_once_and_senders_wait_for_its_answer() {
    let mut lab = Lab::with(&["b"]);
    lab.command(1, |node, now| node.access_mut().handle_rego_support(now));
    publish(&mut lab, 0, &only(&[])).unwrap();
    publish_file(&mut lab, 0, "teams.rego", "package hopmesh").unwrap();
    let without_rego = lab.tables(0).service_policy().unwrap();
    assert!(without_rego.is_complete, "its answers will never come");
    let request = lab.node_mut(1).access_mut().poll_rego().unwrap();
    assert!(!reaches(&mut lab, 0, 1) && lab[1].outputs.unreachable.is_empty());
    let is_complete = |lab: &Lab| lab.tables(1).service_policy().unwrap().is_complete;
    assert!(!is_complete(&lab));
    let all = RegoResult {
        document: "teams.rego".to_owned(),
        ports: Ok(Ports::all()),
        grants: vec![],
    };
    let results = request
        .pairs
        .iter()
        .map(|pair| (pair.clone(), all.clone()))
        .collect();
    lab.command(1, |node, _| {
        node.access_mut().handle_rego(&request, results)
    });
    assert!(is_complete(&lab));
    lab.run(300 * SECOND);
    assert!(reaches(&mut lab, 0, 1));
    assert_eq!(lab.node_mut(1).access_mut().poll_rego(), None);
}

#[test]
fn revoking_the_author_of_the_only_policy_opens_nothing() {
    let mut lab = Lab::with_two_admins();
    isolate(&mut lab, 0);
    publish(&mut lab, 1, &only(&[])).unwrap();
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    heal(&mut lab);
    assert!(!reaches(&mut lab, 0, 2));
    assert!(holds_a_version(&lab, 2));
    publish(&mut lab, 0, &only(&["node:a"])).unwrap();
    assert!(reaches(&mut lab, 0, 2), "a later rule must apply");
    assert_eq!(document(&lab, 2), only(&["node:a"]));
}

#[test]
fn no_setting_that_an_admin_changes_spreads_its_hold() {
    let mut lab = Lab::with_two_admins();
    let phone = crate::guest::request("phone", 1, None);
    lab.command(2, |node, now| node.naming_mut().add_guest(phone, now))
        .unwrap();
    let rules = only(&["node:a", "node:c"]);
    publish(&mut lab, 0, &rules).unwrap();
    lab.run(5 * SECOND);
    isolate(&mut lab, 0);
    publish(&mut lab, 1, &only(&[])).unwrap();
    lab.command(0, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
    heal(&mut lab);

    // The member has applied the void version, and now becomes an admin.
    lab.command(0, |node, now| node.membership_mut().promote("c", now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(holds_a_version(&lab, 2));
    assert_ne!(document(&lab, 2), rules);

    let changes: [fn(&mut Node, Instant) -> _; 5] = [
        |node, now| {
            let record = dns::Change::Add("note".parse().unwrap(), "TXT x".parse().unwrap());
            node.access_mut().change_dns(record, now)
        },
        |node, now| {
            let tagged = node.access_mut().tag("phone", vec![name("x")], now);
            tagged.map(drop)
        },
        |node, now| node.access_mut().switch_broadcast(true, now),
        |node, now| node.access_mut().allow_provisional(false, now),
        |node, now| node.naming_mut().approve_exit("a", true, now).map(drop),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        lab.command(2, change).unwrap();
        lab.run(2 * SECOND);
        let history = &lab.node(0).access().policy().history;
        let latest = history.versions()[0];
        assert_eq!(history.versions().len(), number + 2);
        assert_eq!(files::rules(&history.files(latest)), rules, "{number}");
    }
}

#[test]
fn a_joiner_does_not_wait_for_a_policy_that_has_become_void() {
    let mut lab = Lab::with_two_admins();
    let inviter = lab.enrol_admin("d");
    lab.run(5 * SECOND);
    isolate(&mut lab, 0);
    publish(&mut lab, 1, &only(&[])).unwrap();
    let invite = lab.invite(inviter, &any_member());
    let applicant = lab.apply(&invite, "e");
    lab.run(SECOND);

    // The joiner knows only the number of the version, and starts after the end of its author.
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    heal(&mut lab);
    let joiner = lab.move_in(applicant);
    assert_eq!(lab.node(joiner).components().access.required(), Some(1));
    lab.run(30 * SECOND);
    assert!(!lab.node(joiner).access().policy().is_outdated);

    lab.command(0, |node, now| node.membership_mut().dismiss(&[], now))
        .unwrap();
    lab.run(5 * SECOND);
    assert!(reaches(&mut lab, 2, joiner));
}

#[test]
fn a_rename_during_a_partition_does_not_bring_a_tag_back() {
    let mut lab = Lab::with_two_admins();
    lab.command(0, |node, now| {
        node.access_mut().tag("c", vec![name("it")], now)
    })
    .unwrap();
    lab.run(SECOND);
    isolate(&mut lab, 0);
    lab.command(0, |node, now| node.access_mut().tag("c", vec![], now))
        .unwrap();
    for (old, new) in [("c", "d"), ("d", "e")] {
        lab.command(1, |node, now| {
            node.membership_mut().rename(Some(old), name(new), now)
        })
        .unwrap();
    }
    heal(&mut lab);
    assert!(
        lab.node(1)
            .access()
            .inventory()
            .machines
            .iter()
            .all(|machine| machine.tags.is_empty())
    );
}

#[test]
fn a_wire_needs_both_grants_and_is_undecided_while_rego_runs() {
    let mut lab = Lab::with(&["b"]);
    let address = wire::datagram::VwireAddress::new(1, false).unwrap();
    let end = fastpath::VwireEnd {
        peer: lab.id(1),
        address,
        is_ethernet: false,
    };
    let check = |lab: &Lab, end, service| {
        lab.node(0)
            .access()
            .check_vwire(&end, service)
            .map(|it| it.is_ok())
    };
    assert_eq!(check(&lab, end, "lan"), Some(true));
    let rules =
        "[[allow]]\nfrom = 'node:a'\nto = 'wire:*'\n[[allow]]\nfrom = 'node:b'\nto = 'offer:db'\n";
    publish(&mut lab, 0, &(only(&[]) + rules)).unwrap();
    assert_eq!(
        ["db", "lan"].map(|service| check(&lab, end, service)),
        [Some(true), Some(false)]
    );
    assert_eq!(
        check(
            &lab,
            fastpath::VwireEnd {
                address: address.opposite(),
                ..end
            },
            "db"
        ),
        Some(false)
    );
    publish_file(&mut lab, 0, "x.rego", "grants").unwrap();
    assert_eq!(
        ["db", "lan"].map(|service| check(&lab, end, service)),
        [Some(true), None]
    );
    let grants = vec![policy::Grant {
        action: "offer",
        pattern: "lan".to_owned(),
        uid: None,
    }];
    let result = RegoResult {
        document: "x.rego".to_owned(),
        ports: Ok(Ports::default()),
        grants,
    };
    lab.command(0, |node, _| {
        let request = node.access_mut().poll_rego().unwrap();
        node.access_mut().handle_rego(
            &request,
            request
                .pairs
                .iter()
                .map(|pair| (pair.clone(), result.clone()))
                .collect(),
        );
    });
    assert_eq!(
        ["lan", "other"].map(|service| check(&lab, end, service)),
        [Some(true), Some(false)]
    );
}

#[test]
fn a_long_policy_spreads_and_one_that_is_too_long_is_refused() {
    let mut lab = Lab::with(&["b"]);
    let refused = publish(&mut lab, 0, &(only(&[]) + &noise(0, 4000)));
    assert_eq!(refused, Err(CommandError::PolicyTooLong));

    for seed in 0..2 {
        let text = only(&[]) + &noise(seed, 2500);
        publish(&mut lab, 0, &text).unwrap();
        assert!(document(&lab, 1) == text, "version {seed}");
    }
}
