//! Expectations, previews and questions about machines that do not exist yet.

use super::{compile, deny_except, network, owner};
use crate::{Document, Inventory, Prospects, Table, compare};
use std::sync::Arc;

fn office() -> Inventory {
    network(&["hq server wiki=443 payroll=443", "desk ~bob,dev"])
}

fn prospects() -> Prospects {
    Prospects {
        users: Vec::from_iter(["~ana,dev,ops", "~bob,dev"].map(|it| owner(it).unwrap())),
        groups: ["sales".parse().unwrap()].into(),
        tags: ["invited".parse().unwrap()].into(),
    }
}

fn failures(text: &str) -> Vec<String> {
    let findings = compile(text, &office()).for_proof(&prospects()).check();
    findings.failures.iter().map(ToString::to_string).collect()
}

#[test]
fn an_expectation_holds_only_if_no_future_machine_contradicts_it() {
    let root = "tag:server ssh:root";
    // A rule, an expectation, and a part of its failure.
    #[rustfmt::skip]
    let cases = [
        (("tag:ci", root), ("tag:ci", root, "denied"), "tag:ci (future machine) → hq"),
        (("tag:ci", root), ("tag:ci", root, "allowed"), ""),
        (("tag:ci", "tag:ci"), ("tag:ci", "tag:ci", "denied"), "tag:ci"),
        (("tag:ci", "deploy:*"), ("tag:ci", "deploy:web", "denied"), "tag:ci"),
        (("tag:server", "tag:server"), ("everyone", "everyone", "denied"), "hq"),
        (("node:hq", "node:desk"), ("tag:server", "node:desk", "allowed"), "tag:server (future"),
        (("group:dev", "node:hq"), ("group:ops", "node:hq", "denied"), "user:ana (future"),
        (("group:dev", "node:hq"), ("user:ana", "node:hq", "allowed"), ""),
        (("group:dev", "node:hq"), ("group:sales", "node:hq", "denied"), ""),
        (("user:bob", "node:hq"), ("group:dev", "node:hq", "allowed"), "group:dev (future"),
        (("guest:*", "node:hq"), ("user:bob", "node:hq", "denied"), "user:bob (future guest)"),
        (("node:*", "node:hq"), ("user:bob", "node:hq", "allowed"), ""),
        (("guest:*", "node:hq"), ("tag:invited", "node:hq", "denied"), "tag:invited (future guest)"),
        (("tag:ci", "node:hq"), ("guest:*", "node:hq", "denied"), ""),
        (("node:*", "node:hq"), ("tag:invited", "node:hq", "allowed"), ""),
        (("user:*", "same-owner"), ("group:ops", "same-owner", "allowed"), ""),
        (("user:*", "same-owner"), ("group:ops", "group:ops", "allowed"), "no rule allows"),
        (("node:*", "node:hq"), ("tag:invited", "node:hq", "denied"), "tag:invited"),
        (("node:later", "node:hq"), ("everyone", "node:hq", "denied"), "node:later"),
        (("work:web", "node:hq"), ("work:web", "node:hq", "denied"), "work:web"),
        (("user:bob", "exit:*"), ("user:bob", "exit:hq", "denied"), "(future exit)"),
        (("user:bob", "net:10.2.5.0/24"), ("user:bob", "net:10.2.0.0/16", "denied"), "10.2.5.0/24"),
        (("user:bob", "service:git"), ("user:bob", "service:git", "denied"), "service:git"),
        (("user:bob", "service:git"), ("user:bob", "everyone tcp/22", "denied"), ""),
        (("user:bob", "service:git tcp/3000"), ("user:bob", "service:git", "allowed"), ""),
        (("user:bob", "service:wiki"), ("user:bob", "service:payroll", "denied"), ""),
        (("user:bob", "service:wiki"), ("user:bob", "service:*", "allowed"), "for payroll"),

        (("tag:ci", root), ("tag:cii", root, "denied"), "invite has tag:cii"),
        (("tag:ci", root), ("group:dve", root, "denied"), "invite has group:dve"),
        (("tag:ci", root), ("user:anna", root, "denied"), "invite has user:anna"),
        (("tag:ci", root), ("tag:ci", "node:hg", "denied"), "invite has node:hg"),
        (("tag:ci", root), ("tag:ci", "service:wkii", "denied"), "invite has service:wkii"),
        (("tag:ci", root), ("tag:ci", "service:wiki tcp/80", "denied"), "tests nothing"),
        (("tag:ci", root), ("tag:ci", "net:10.9.0.0/16", "denied"), "tests nothing"),
    ];
    for (rule, (from, to, is), expected) in cases {
        let text = format!(
            "{}[[expect]]\nfrom = {from:?}\nto = {to:?}\nis = {is:?}",
            deny_except(&[rule])
        );
        let failure = failures(&text).concat();
        assert!(
            failure.contains(expected) && failure.is_empty() == expected.is_empty(),
            "{text}\n{failure}"
        );
    }
}

#[test]
fn only_privileged_rules_may_stand_beside_the_default_allow() {
    for (to, count) in [
        ("node:hq", 1),
        ("topic:a", 1),
        ("node:hq ssh:root", 0),
        ("deploy:*", 0),
    ] {
        let text = deny_except(&[("user:bob", to)]).replace("deny", "allow");
        assert_eq!(failures(&text).len(), count, "{to}");
    }
}

#[test]
fn a_preview_names_the_gains_of_names_without_machines() {
    let old = ("tag:idle", "node:desk");
    for (rule, expected) in [
        (
            ("tag:ci", "node:hq tcp/22"),
            "tag:ci (future machine) → hq: ping tcp/22",
        ),
        (
            ("group:ops", "topic:a"),
            "group:ops (future machine) → publish:a, subscribe:a: ",
        ),
        (
            ("user:bob", "tag:db udp/53"),
            "desk (bob) → tag:db (future machine): ping udp/53",
        ),
        (
            ("user:bob", "service:git"),
            "desk (bob) → service:git (future machine): ping tcp/?",
        ),
        (
            ("user:bob", "exit:hq"),
            "desk (bob) → exit:hq (future exit): everything",
        ),
        (
            ("user:bob", "net:10.2.0.0/16"),
            "desk (bob) → net:10.2.0.0/16 (future subnet): everything",
        ),
    ] {
        let documents =
            [&[old][..], &[rule]].map(|it| Arc::new(Document::parse(&deny_except(it)).unwrap()));
        let [before, after] = Table::for_preview(documents, office(), &prospects());

        let changes = compare(&before, &after).into_iter();
        let changes = changes.filter(|it| !it.ports.to_string().contains("7883"));
        let lines = changes.map(|it| {
            format!(
                "{} → {}: {}",
                it.sources.join(", "),
                it.destinations.join(", "),
                it.ports
            )
        });
        assert_eq!(Vec::from_iter(lines), [expected]);
    }
}

#[test]
fn a_question_can_name_a_known_tag_without_machines() {
    let ask = |from| {
        let table = compile(&deny_except(&[("tag:ci", "node:hq")]), &office());
        let table = table.for_question([from, "hq"], &prospects());
        let questions = table.questions(from, "hq", None).ok()?;
        Some(table.is_allowed(&table.decisive(&questions)))
    };
    assert_eq!(
        ["tag:ci", "user:ana", "tag:cii"].map(ask),
        [Some(true), Some(false), None]
    );
}

#[test]
fn an_unpublished_service_may_get_any_port() {
    let rules = deny_except(&[("tag:ci", "everyone tcp/443"), ("node:hq", "service:git")]);
    let denied = |to| format!("{rules}[[expect]]\nfrom = 'tag:ci'\nto = '{to}'\nis = 'denied'\n");
    assert!(
        failures(&denied("service:git"))
            .concat()
            .contains("tcp/443")
    );
    assert!(failures(&denied("service:git tcp/3000")).is_empty());
}

#[test]
fn a_preview_shows_a_rule_among_the_machines_of_a_tag_that_has_only_one() {
    let rule = ("tag:server", "tag:server ssh:root");
    let documents =
        [&[][..], &[rule]].map(|it| Arc::new(Document::parse(&deny_except(it)).unwrap()));
    let [before, after] = Table::for_preview(documents, office(), &prospects());
    let is_root = |it: &crate::AccessChange| it.is_gained && format!("{it:?}").contains("root");
    assert!(compare(&before, &after).iter().any(is_root));
}
