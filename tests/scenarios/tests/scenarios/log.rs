//! The ledger as a log.

use crate::authority::revocation;
use crate::lab::{Lab, admission};
use crate::open::garden;
use crate::policy::{heal, isolate, only, publish};
use crate::rotation::{replacing, rotate};
use component::CommandError;
use ledger::{Decision, Entry, Inherited, Item, Ledger, Note};
use membership::Members;
use membership::limits::{RENAME_PAUSE_S, REQUESTED_ENTRIES_MAX};
use membership::log::{Asker, Log};
use naming::GuestRequest;
use node::Node;
use policy::limits::VOID_BYTES_READ_MAX;
use std::time::{Duration, Instant};
use wire::policy::CompressedFiles;
use wire::{GuestKey, Name};

const SECOND: Duration = Duration::from_secs(1);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(super) fn log(lab: &Lab, at: usize) -> Log {
    lab.node(at).membership().log().unwrap()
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
        event.action.details.remove("invite");
    }
    sentences(&log)
}

/// The events in words. Void ones begin with `void:`.
pub(super) fn sentences(log: &Log) -> Vec<String> {
    let mut lines = vec![];
    for event in &log.events {
        let mark = if event.is_void { "void: " } else { "" };
        let actor = event.actor.as_ref().map_or("somebody", |actor| &actor.name);
        lines.push(format!("{mark}{actor} {}", event.sentence()));
    }
    lines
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
        node.membership_mut().rename(Some("c"), name("web"), now)
    });
    act(&mut lab, 0, |node, now| {
        node.membership_mut()
            .assign("web", [10, 7, 0, 99].into(), now)
    });
    act(&mut lab, 1, |node, now| {
        node.membership_mut()
            .delegate("web", vec![name("git"), name("wiki")], now)
    });
    act(&mut lab, 1, |node, now| {
        node.naming_mut().approve_route("web", subnet, now)
    });
    act(&mut lab, 0, |node, now| {
        node.naming_mut().reject_route("web", subnet, now)
    });
    act(&mut lab, 0, |node, now| {
        node.access_mut().tag("web", vec![], now)
    });
    act(&mut lab, 0, |node, now| {
        node.membership_mut().recovery_keys(None, now)
    });
    act(&mut lab, 1, |node, now| {
        node.membership_mut().revoke("web", now)
    });
    let history = agreed(&lab, &[0, 1]);
    let expected = [
        "a created the network",
        "a admitted b (address 10.7.0.2)",
        "a promoted b to admin",
        "a admitted c (address 10.7.0.3)",
        "b tagged c with prod",
        "a renamed c to web",
        "a assigned 10.7.0.99 to web",
        "b reserved the names git,wiki for web",
        "b approved the route 192.168.5.0/24 via web",
        "a rejected the route 192.168.5.0/24 via web",
        "a removed the tags prod of web",
        "a printed a copy of the root key",
        "b revoked web",
        "b rotated the network key",
    ];
    assert_eq!(lines(&history), expected);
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
        node.membership_mut().rename(Some("b"), name("web"), now)
    });
    act(&mut lab, 1, |node, now| {
        node.membership_mut().leave(false, now)
    });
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
fn changes_in_a_partition_are_merged() {
    let mut lab = Lab::with_two_admins();
    isolate(&mut lab, 1);
    tag(&mut lab, 1, "c", "prod");
    act(&mut lab, 0, |node, now| {
        node.membership_mut()
            .assign("c", [10, 7, 0, 99].into(), now)
    });
    publish(&mut lab, 1, &only(&["everyone"])).unwrap();
    heal(&mut lab);
    let log = agreed(&lab, &[0, 1, 2]);
    assert_eq!(
        lines(&log)[4..6],
        ["b tagged c with prod", "a assigned 10.7.0.99 to c"]
    );
    assert!(lines(&log)[6].starts_with("b changed the access policy (version "));
}

#[test]
fn an_admin_that_was_restored_from_a_backup_destroys_no_entry() {
    let mut lab = Lab::with_two_admins();
    lab.enrol("d");
    tag(&mut lab, 1, "c", "first");
    let backup = lab[1].disk.files.clone();
    tag(&mut lab, 1, "c", "second");
    isolate(&mut lab, 1);
    lab[1].disk.files = backup;
    lab.restart(1);
    tag(&mut lab, 1, "d", "third");
    heal(&mut lab);
    // The cut must cover both branches.
    act(&mut lab, 0, |node, now| {
        node.membership_mut().revoke("b", now)
    });
    let log = agreed(&lab, &[0, 2]);
    for line in [
        "b tagged c with first",
        "b tagged c with second",
        "b tagged d with third",
    ] {
        assert_has(&log, line);
    }
}

#[test]
fn new_keys_keep_the_history() {
    let mut lab = Lab::with_two_admins();
    tag(&mut lab, 1, "c", "prod");
    let before = log(&lab, 2);
    let invite = lab.invite(0, &replacing("b"));
    rotate(&mut lab, 1, &invite);
    let next = keys::Identity::generate([98; 32]);
    let network = lab
        .command(0, |node, now| node.membership_mut().successor(&next, now))
        .unwrap();
    lab.restart_as(0, next, &network);
    lab.run(30 * SECOND);
    let log = agreed(&lab, &[0, 1, 2]);
    assert!(log.events.starts_with(&before.events), "{:#?}", lines(&log));
    assert_has(&log, "a admitted the new keys of b (address 10.7.0.2)");
    assert_has(&log, "a revoked the old keys of b");
    assert_has(&log, "a admitted the new keys of a (address 10.7.0.1)");
    assert_has(&log, "a revoked the old keys of a");
}

#[test]
fn a_revocation_abandons_addresses_but_new_keys_do_not() {
    let mut lab = Lab::with(&["b", "c"]);
    let [old_keys, revoked] = [1, 2].map(|at| lab.id(at));
    let invite = lab.invite(0, &replacing("b"));
    rotate(&mut lab, 1, &invite);
    act(&mut lab, 0, |node, now| {
        node.membership_mut().revoke("c", now)
    });

    let abandoned = |node| lab.node(0).membership().abandoned_prefixes(node);
    assert_eq!(abandoned(&old_keys), []);
    assert!(abandoned(&revoked).contains(&"10.7.0.3/32".parse().unwrap()));
}

#[test]
fn public_members_neither_fill_nor_read_the_log() {
    let (mut lab, _) = garden();
    let invited = lab.enrol("c");
    lab.run(5 * SECOND);
    act(&mut lab, 0, |node, now| {
        node.access_mut().set_admission(Some(false), Some(7), now)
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
    let public = lab.node(1);
    assert!(matches!(
        public.membership().log(),
        Err(CommandError::Public(_))
    ));
}

#[test]
fn addresses_for_guests_and_their_tags_are_events() {
    let mut lab = Lab::with(&["b"]);
    let guest = GuestRequest {
        name: name("phone"),
        key: GuestKey([5; 32]),
        address: None,
    };
    act(&mut lab, 1, |node, now| {
        node.naming_mut().add_guest(guest, now)
    });
    lab.run(5 * SECOND);
    tag(&mut lab, 0, "phone", "staff");

    let log = agreed(&lab, &[0, 1]);
    let block = lab.view(1).own.prefixes[0];
    assert_has(&log, &format!("a gave b the addresses {block} for guests"));
    assert_has(&log, "a tagged phone with staff");
}

#[test]
fn each_event_names_the_account_or_the_machine_that_has_asked() {
    let mut lab = Lab::with(&["b", "c"]);
    let anna = node::Caller {
        account: Some("anna".to_owned()),
        ..Default::default()
    };
    lab.command(0, |node, _| node.begin_call(&anna)).unwrap();
    act(&mut lab, 1, |node, now| {
        node.membership_mut().rename(None, name("web"), now)
    });
    act(&mut lab, 0, |node, now| {
        node.membership_mut().revoke("c", now)
    });

    let log = agreed(&lab, &[0, 1]);
    let asker = |action: &str| {
        let event = log.events.iter().find(|it| it.action.name == action);
        event.unwrap().asked_by.clone().map(|asker| match asker {
            Asker::Account(user) | Asker::User(user, _) => user,
            Asker::Machine(machine) => machine.name,
        })
    };
    assert_eq!(asker("renamed").as_deref(), Some("web"));
    assert_eq!(asker("admitted").as_deref(), Some("web"));
    assert_eq!(asker("revoked").as_deref(), Some("anna"));
    assert_eq!(asker("rotated-network-key"), None);
}

#[test]
fn a_former_admin_keeps_its_history_and_its_later_entries_are_void() {
    type End = fn(&mut Node, Instant) -> Result<node::RoleChange, CommandError>;
    let ends: [End; 2] = [
        |node, now| node.membership_mut().revoke("b", now),
        |node, now| node.membership_mut().demote("b", now),
    ];
    for end in ends {
        let mut lab = Lab::with_two_admins();
        tag(&mut lab, 1, "c", "prod");
        let mut backup = lab.ledger(1);
        act(&mut lab, 0, end);

        let machine = lab.id(2);
        let items = vec![Item::Tag(name("secret"))];
        lab.spread(1, &mut backup, Decision::Add { machine, items });
        lab.restart(2);

        let log = agreed(&lab, &[0, 2]);
        assert_has(&log, "b tagged c with prod");
        assert_has(&log, "void: b tagged c with secret");
    }
}

/// A lab with the former admin `b`, whose log has the events that consist of several entries.
fn with_compound_events() -> Lab {
    let mut lab = Lab::with_two_admins();
    lab.enrol("d");
    lab.run(2 * SECOND);
    let invite = lab.invite(0, &replacing("c"));
    rotate(&mut lab, 2, &invite);
    act(&mut lab, 0, |node, now| {
        node.membership_mut().promote("d", now)
    });
    act(&mut lab, 0, |node, now| {
        node.membership_mut().revoke("d", now)
    });
    act(&mut lab, 0, |node, now| {
        node.membership_mut().demote("b", now)
    });
    lab
}

/// For each entry of the founder, a ledger that ends with it.
fn prefixes(lab: &Lab) -> Vec<Ledger> {
    let whole = lab.ledger(0);
    let mut prefix = Ledger::new(whole.scope().clone());
    let extend = |entry: Entry| {
        prefix.insert(&entry).unwrap();
        prefix.clone()
    };
    whole.entries().map(extend).collect()
}

/// The log of the founder if it also had these entries.
fn log_with(lab: &Lab, entries: Vec<Entry>) -> Log {
    let mut ledger = lab.ledger(0);
    for entry in entries {
        ledger.insert(&entry).unwrap();
    }
    let network = lab.network(0);
    Log::of(&Members::new(network, &ledger.stored(), <_>::default()))
}

#[test]
fn no_void_entry_hides_or_rewords_a_valid_one_wherever_it_is_placed() {
    let lab = with_compound_events();
    let before = sentences(&log(&lab, 0));
    let victim = &lab.network(3).chain;
    let node = victim.claims().node;
    let end = Decision::End {
        node,
        grants: vec![],
        cut: vec![],
    };
    let founding = Decision::Inherit(Box::new(Inherited::Complete));

    let mut places = prefixes(&lab);
    places.retain(|prefix| prefix.verdict().offices.contains_key(&lab.id(1)));
    for decision in [founding, end, revocation(node), admission(victim)] {
        for place in &places {
            let forged = lab.forge(1, &mut place.clone(), decision.clone());

            let mut after = log_with(&lab, forged);

            after.events.retain(|event| !event.is_void);
            assert_eq!(sentences(&after), before, "{decision:?}");
        }
    }
}

#[test]
fn a_departure_in_the_name_of_another_machine_is_not_shown_as_one() {
    let lab = Lab::with(&["b", "c"]);
    let machine = lab.id(2);
    let forged = lab.forge(1, &mut lab.ledger(1), Decision::Leave { machine });

    let lines = lines(&log_with(&lab, forged));

    assert!(lines.iter().all(|it| !it.contains("left")), "{lines:?}");
    let is_forgery = |line: &String| line.contains("a departure in another machine's name");
    assert!(lines.iter().any(is_forgery), "{lines:?}");
}

#[test]
fn an_entry_of_a_member_is_shown_and_changes_no_other_wherever_it_is_placed() {
    let lab = with_compound_events();
    let before = sentences(&log(&lab, 0));

    for mut place in prefixes(&lab) {
        let forged = lab.forge(2, &mut place, Decision::Note(Note::Upgraded));
        let id = forged[0].id();

        let mut after = log_with(&lab, forged);

        assert_eq!(after.events.len(), before.len() + 1);
        after.events.retain(|event| event.entry != Some(id));
        assert_eq!(sentences(&after), before);
    }
}

#[test]
fn the_log_reads_void_policies_only_within_a_budget() {
    const LENGTH: usize = 128 << 10;
    let mut lab = Lab::with_two_admins();
    let mut backup = lab.ledger(1);
    act(&mut lab, 0, |node, now| {
        node.membership_mut().demote("b", now)
    });
    let files = [("large".to_owned(), "x".repeat(LENGTH))].into();
    let files = CompressedFiles::new(&files).unwrap();
    let affordable = VOID_BYTES_READ_MAX / files.cost();
    let version = Decision::Policy {
        number: 1,
        parents: vec![],
        is_difference: false,
        files,
    };

    for _ in 0..100 {
        lab.spread(1, &mut backup, version.clone());
    }

    let lines = lines(&log(&lab, 0));
    let count = |words: &str| lines.iter().filter(|it| it.contains(words)).count();
    assert_eq!(count("void: b changed"), 100);
    assert_eq!(count("large"), affordable);
}

#[test]
fn a_member_has_no_log() {
    let mut lab = Lab::with(&["b"]);
    let before = log(&lab, 0);
    let rename = Decision::Rename {
        machine: lab.id(1),
        name: name("boss"),
    };
    lab.spread(1, &mut lab.ledger(1), rename);
    assert_eq!(log(&lab, 0), before);
}

#[test]
fn a_member_cannot_fill_the_ledger_by_renaming_itself() {
    let mut lab = Lab::with(&["b"]);
    for round in 1..REQUESTED_ENTRIES_MAX + 5 {
        (0..2).for_each(|at| lab.set_clock(at, round as i64 * RENAME_PAUSE_S as i64));
        act(&mut lab, 1, |node, now| {
            node.membership_mut()
                .rename(None, name(&format!("b{round}")), now)
        });
    }

    // Its admission was its first request.
    let log = log(&lab, 0);
    let renames = log.events.iter().filter(|it| it.action.name == "renamed");
    assert_eq!(renames.count(), REQUESTED_ENTRIES_MAX - 1);
}
