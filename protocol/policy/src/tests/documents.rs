//! Errors, explanations, expectations and previews, as an admin sees them.

use super::{can, compile, deny_except, network};
use crate::{AccessChange, Document, compare};

#[test]
fn a_mistake_is_reported_with_its_line() {
    let rule = |from, to| deny_except(&[(from, to)]);
    let section = |text: &str| format!("default = 'deny'\n{text}");
    for (text, line, words) in [
        (String::new(), 1, "must begin with default"),
        ("default = 'drop'".to_owned(), 1, "must begin with default"),
        (section("[[deny]]"), 2, "unknown field `deny`"),
        (
            section("[[allow]]\nfrom = []\nto = 'everyone'"),
            3,
            "`from` is empty",
        ),
        (
            section("[[allow]]\nfrom = 'everyone'\nto = []"),
            4,
            "`to` is empty",
        ),
        (
            section("[[allow]]\nfrom = 'everyone'"),
            2,
            "missing field `to`",
        ),
        (
            section("[[allow]]\nfrom = '*'\nto = '*'\nis = 'denied'"),
            2,
            "can only allow",
        ),
        (section("[[expect]]\nfrom = '*'\nto = '*'"), 2, "needs is ="),
        (
            section("allow = [{ from = '*', to = '*' }]"),
            2,
            "its own [[allow]]",
        ),
        (rule("ana", "*"), 3, "node:NAME"),
        (rule("service:git", "*"), 3, "only be a destination"),
        (
            rule("node:ana tcp/22", "*"),
            3,
            "only destinations have ports",
        ),
        (rule("guest:phone", "*"), 3, "guest:phone@MACHINE"),
        (rule("*", "node:nas 22"), 4, "tcp/443"),
        (rule("*", "node:nas tcp/90-80"), 4, "tcp/443"),
        (rule("*", "node:nas tcp/65536"), 4, "65535"),
        (rule("*", "net:10.2.0.1/16"), 4, "net:10.2.0.0/16"),
    ] {
        let error = Document::parse(&text).unwrap_err();
        assert!(
            error.line == line && error.message.contains(words),
            "{text}\n{error}"
        );
    }
}

#[test]
fn an_answer_names_the_deciding_line_or_the_closest_rule() {
    let text = deny_except(&[
        ("node:nas", "node:ben udp"),
        ("tag:staff", "tag:server tcp/443"),
    ]);
    let table = compile(&text, &network(&["ana staff", "ben backup", "nas server"]));
    let yes = can(&table, "ana", "10.7.0.3", "tcp/443");
    assert_eq!(
        (yes.is_allowed, yes.document.as_deref(), yes.line),
        (true, Some("access.toml"), Some(5))
    );
    assert_eq!(
        yes.reason,
        "ana → nas tcp/443: access.toml line 5 allows tag:staff → tag:server tcp/443"
    );
    for (from, to, port, why) in [
        (
            "ana",
            "ben",
            "tcp/443",
            "ben does not match tag:server (its tags: backup)",
        ),
        (
            "ben",
            "nas",
            "tcp/443",
            "ben does not match tag:staff (its tags: backup)",
        ),
        ("ana", "nas", "udp/443", "it does not include udp/443"),
    ] {
        let no = can(&table, from, to, port);
        assert_eq!((no.is_allowed, no.line), (false, Some(1)));
        assert_eq!(
            no.details,
            [format!(
                "closest rule: access.toml line 5 allows tag:staff → tag:server tcp/443, but {why}"
            )]
        );
    }
    assert!(
        table.questions("ana", "nobody", None).is_err()
            && table.questions("ana", "10.7.0.99", None).is_err()
    );
}

#[test]
fn an_expectation_fails_if_any_pair_or_port_contradicts_it() {
    let inventory = network(&["ana staff", "ben staff", "nas server"]);
    for (from, to, is, holds) in [
        ("node:ana", "node:nas tcp/22", "allowed", true),
        ("tag:staff", "node:nas tcp/22", "allowed", false),
        ("node:ana", "node:nas tcp/22,23", "allowed", false),
        ("everyone", "node:nas tcp/1-100", "denied", false),
        ("everyone", "node:nas udp/22", "denied", true),
        ("tag:staff", "tag:staff tcp/80", "denied", false),
        ("node:nas", "everyone", "denied", true),
    ] {
        let rules = deny_except(&[
            ("node:ana", "node:nas tcp/22"),
            ("tag:staff", "tag:staff tcp/80"),
        ]);
        let findings = compile(
            &format!("{rules}[[expect]]\nfrom = {from:?}\nto = {to:?}\nis = {is:?}"),
            &inventory,
        )
        .check();
        assert_eq!(
            findings.failures.is_empty(),
            holds,
            "{from} → {to} is {is}: {findings:?}"
        );
    }
    let warnings = compile(&deny_except(&[("tag:stuff", "*")]), &inventory)
        .check()
        .warnings;
    assert_eq!(
        warnings.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["line 2: tag:stuff matches nothing at the moment"]
    );
}

#[test]
fn a_preview_lists_gains_and_losses_by_name() {
    let inventory = network(&["ana staff", "ben", "nas", "phone@ben staff"]);
    let before = compile(&deny_except(&[("node:ben", "node:nas")]), &inventory);
    let after = compile(
        &deny_except(&[
            ("node:ben", "node:nas tcp/22"),
            ("tag:staff", "node:nas udp/53"),
        ]),
        &inventory,
    );
    let line = |it: &AccessChange| {
        format!(
            "{} {:?} {:?} {}",
            it.is_gained, it.sources, it.destinations, it.ports
        )
    };
    let expected = [
        r#"true ["ana", "phone@ben"] ["nas"] ping udp/53"#,
        r#"false ["ben"] ["nas"] everything except ping tcp/22"#,
    ];
    assert_eq!(
        compare(&before, &after)
            .iter()
            .map(line)
            .collect::<Vec<_>>(),
        expected
    );
    assert_eq!(compare(&after, &after), []);
}
