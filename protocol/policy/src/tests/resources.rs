//! Grants of topics, channels and wires.

use super::{can, compile, deny_except, network};
use crate::files::{self, RULES};
use crate::filter::tests::{filter_of, request};
use crate::{
    AccessChange, Document, Explanation, Inventory, Ports, RegoResult, Resource, Table, Traffic,
    compare, split_user,
};
use std::sync::Arc;
use wire::packet::Packet;
use wire::packet::protocol::TCP;

const GARDEN: [(&str, &str); 3] = [
    ("tag:sensor", "publish:garden/+/t"),
    ("tag:staff uid/1000", "topic:garden/#"),
    ("node:ana", "channel:*"),
];

fn machines() -> Inventory {
    network(&["ana staff", "pi sensor", "nas", "phone@ana staff sensor"])
}

fn table(rules: &[(&str, &str)]) -> Table {
    compile(&deny_except(rules), &machines())
}

fn grants(table: &Table, machine: usize) -> String {
    table
        .grants(machine)
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

fn may(table: &Table, from: &str, to: &str) -> Explanation {
    let (from, uid) = split_user(from).unwrap();
    table
        .explain_resource(from, uid, &to.parse().unwrap())
        .unwrap()
}

#[test]
fn mistakes_are_refused() {
    for (from, to, words) in [
        ("*", "topic:", "1 to 256"),
        ("*", "topic:a/#/b", "one whole level"),
        ("*", "topic:a+", "one whole level"),
        ("*", "topic:a/*", "one whole level"),
        ("*", "topic:a tcp/80", "no ports"),
        ("*", "channel:+", "one name"),
        ("*", "topics:a", "topic:FILTER"),
        ("topic:a", "*", "only be a destination"),
        ("node:ana uid/0", "node:nas", "do not show their user"),
        ("node:ana uid/root", "topic:a", "uid/1000"),
        ("guest:* uid/0", "topic:a", "only nodes know"),
        ("net:10.0.0.0/8", "topic:a", "only nodes and guests"),
    ] {
        let error = Document::parse(&deny_except(&[(from, to)])).unwrap_err();
        assert!(error.message.contains(words), "{from} → {to}: {error}");
    }
}

#[test]
fn a_machine_has_the_grants_of_its_rules_or_of_the_default() {
    let of_ana = "channel:*, publish:garden/# for uid/1000, subscribe:garden/# for uid/1000";
    let all = [0, 1, 2, 3].map(|machine| grants(&table(&GARDEN), machine));
    assert_eq!(
        all,
        [of_ana, "publish:garden/+/t", "", "publish:garden/+/t"]
    );
    assert_eq!(
        grants(&table(&[("*", "*"), ("*", "publish:Living  room")]), 0),
        "publish:Living  room"
    );
    let open = compile("default = 'allow'", &machines());
    assert_eq!(
        grants(&open, 3),
        "channel:*, offer:*, publish:#, subscribe:#, wire:*"
    );
    assert_eq!(
        grants(&Table::compile(Arc::default(), machines(), &[]), 0),
        ""
    );
    let reserved = Document::parse(&deny_except(&[("node:ana uid/0", "wire:db")]))
        .unwrap()
        .node_names();
    assert_eq!(reserved, ["ana".parse().unwrap()].into());
}

#[test]
fn an_answer_names_the_deciding_line_or_the_closest_rule() {
    let table = table(&GARDEN);
    assert_eq!(
        may(&table, "ana uid/1000", "topic:garden").reason,
        "ana uid/1000 → topic:garden: access.toml line 5 allows tag:staff uid/1000 → topic:garden/#"
    );
    for (from, to, why) in [
        (
            "ana",
            "publish:garden/t",
            "but only for the users that it names",
        ),
        (
            "ana uid/0",
            "publish:garden/t",
            "but only for the users that it names",
        ),
        (
            "pi",
            "publish:house/t",
            "but it does not include publish:house/t",
        ),
        (
            "nas",
            "publish:garden/a/t",
            "but nas does not match tag:sensor (it has no tags)",
        ),
        ("everyone", "channel:a", "but pi does not match node:ana"),
    ] {
        let no = may(&table, from, to);
        assert!(!no.is_allowed && no.details[0].ends_with(why), "{no:?}");
    }
    assert!(!may(&table, "192.168.9.1", "channel:a").is_allowed);
}

#[test]
fn resources_open_only_their_link_port_between_nodes() {
    assert_eq!(
        can(&table(&GARDEN), "ana", "pi", "").reason,
        "ana → pi tcp/7883: access.toml line 2 grants topics or channels, so the hubs of these \
         nodes may connect"
    );
    assert!(!can(&table(&GARDEN), "phone", "pi", "").is_allowed);
    let wires = table(&[("*", "wire:*"), ("*", "offer:db")]);
    let is_open = |port| can(&wires, "nas", "pi", port).is_allowed;
    assert_eq!(["tcp/7883", "tcp/7884"].map(is_open), [false, true]);
}

#[test]
fn a_link_port_is_open_only_between_nodes_whose_grants_meet() {
    let linked = |port, ana, others| {
        let table = table(&[
            ("node:ana uid/7", ana),
            ("node:pi", others),
            ("node:nas", others),
        ]);
        let pairs = [("ana", "pi"), ("pi", "ana"), ("pi", "nas"), ("nas", "pi")];
        pairs.map(|(from, to)| can(&table, from, to, port).is_allowed)
    };
    let with_ana = [true, true, false, false];
    assert_eq!(linked("tcp/7883", "subscribe:a/#", "publish:+/t"), with_ana);
    assert_eq!(
        linked("tcp/7883", "subscribe:a/#", "publish:b/t"),
        [false; 4]
    );
    assert_eq!(linked("tcp/7883", "channel:shop", "wire:db"), with_ana);
    assert_eq!(linked("tcp/7884", "offer:db", "wire:*"), with_ana);
    assert_eq!(linked("tcp/7884", "offer:db", "wire:web"), [false; 4]);
    assert_eq!(linked("tcp/7885", "deploy:web", "wire:db"), [true; 4]);
}

#[test]
fn the_filter_the_explanation_and_the_preview_agree_about_link_ports() {
    let rules = [
        ("tag:sensor", "publish:a/t"),
        ("node:ana uid/7", "subscribe:a/#"),
        ("node:nas", "offer:db"),
        ("tag:sensor", "wire:*"),
    ];
    let after = Arc::new(table(&rules));
    let filter = filter_of(after.clone(), None);
    let preview = compare(&table(&[]), &after);

    let all = machines().machines;
    let pairs = all
        .iter()
        .flat_map(|from| all.iter().map(move |to| (from, to)));
    let mut open = vec![];
    for (source, destination) in pairs.filter(|(from, to)| from != to) {
        let [from, to] = [source.label(), destination.label()];
        for port in [7883, 7884] {
            let syn = request(source.addresses[0], destination.addresses[0], TCP, port);
            let passes = filter.accepts(&Packet::parse(&syn).unwrap(), &syn, |_| true);
            let is_explained = can(&after, &from, &to, &format!("tcp/{port}")).is_allowed;
            let is_previewed = preview.iter().any(|change| {
                change.sources.contains(&from)
                    && change.destinations.contains(&to)
                    && change.ports.contains(Traffic::new(TCP, port))
            });

            let case = format!("{from} {to} {port}");
            assert_eq!([is_explained, is_previewed], [passes; 2], "{case}");
            open.extend(passes.then_some(case));
        }
    }
    assert_eq!(
        open,
        ["ana pi 7883", "pi ana 7883", "pi nas 7884", "nas pi 7884"]
    );
}

#[test]
fn an_open_link_port_is_explained_by_a_rule_for_one_of_its_nodes() {
    let rules = [
        ("node:ana", "wire:db"),
        ("node:pi", "wire:db"),
        ("node:nas", "offer:db"),
    ];
    let line = |from| can(&table(&rules), from, "nas", "tcp/7884").line;
    assert_eq!(["ana", "pi"].map(line), [Some(2), Some(5)]);
}

#[test]
fn an_explanation_does_not_repeat_its_reason() {
    for (grant, port) in [("topic:#", "tcp/7883"), ("deploy:web", "tcp/7885")] {
        let explanation = can(&table(&[("*", grant)]), "ana", "pi", port);
        assert!(explanation.is_allowed);
        assert_eq!(explanation.details, [""; 0]);
    }
}

#[test]
fn allowed_expects_all_names_and_users_and_denied_expects_none() {
    for (from, to, is, holds) in [
        ("tag:sensor", "publish:garden/a/t", "allowed", true),
        ("tag:sensor", "publish:garden/#", "allowed", false),
        ("tag:sensor", "topic:garden/a/t", "allowed", false),
        ("tag:sensor", "topic:+/a/#", "denied", false),
        ("tag:sensor", "topic:+/a", "denied", true),
        ("tag:staff uid/1000", "topic:garden/#", "allowed", true),
        ("node:ana", "topic:garden", "allowed", false),
        ("node:ana", "topic:garden", "denied", false),
        ("node:ana uid/0", "topic:#", "denied", true),
        ("node:ana uid/0", "channel:a", "denied", false),
        ("node:pi", "node:ana", "denied", true),
        ("node:pi", "node:ana", "allowed", false),
        ("node:pi", "node:ana tcp", "denied", false),
    ] {
        let text = format!(
            "{}[[expect]]\nfrom = {from:?}\nto = {to:?}\nis = {is:?}",
            deny_except(&GARDEN)
        );
        let findings = compile(&text, &machines()).check();
        let found = (
            findings.failures.is_empty(),
            findings.expectations,
            findings.warnings.len(),
        );
        assert_eq!(found, (holds, 1, 0), "{from} → {to} is {is}: {findings:?}");
    }
}

#[test]
fn a_preview_lists_resources() {
    let before = table(&[("tag:sensor", "publish:#"), ("node:pi", "wire:db")]);
    let after = table(&[
        ("tag:sensor", "publish:a"),
        ("node:pi", "wire:db"),
        ("node:nas uid/0", "offer:db"),
    ]);
    let line =
        |it: &AccessChange| format!("{} {:?} {:?}", it.is_gained, it.sources, it.destinations);
    let expected = [
        r#"true ["nas"] ["pi"]"#,
        r#"true ["nas"] ["offer:db for uid/0"]"#,
        r#"true ["pi"] ["nas"]"#,
        r#"false ["pi", "phone@ana"] ["publish:# (except publish:a)"]"#,
    ];
    assert_eq!(
        compare(&before, &after)
            .iter()
            .map(line)
            .collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn merges_and_the_log_preserve_users_and_filters() {
    let version = |to: &str| {
        let text = format!("default = 'deny'\n[[allow]]\nfrom = 'node:ana uid/7'\nto = [{to}]\n");
        [(RULES.to_owned(), text)].into()
    };
    let base = version("'topic:a/#', 'wire:*'");
    let (merged, _) = files::merge(
        &base,
        &version("'topic:a/#', 'wire:*', 'channel:b'"),
        &version("'wire:*'"),
    );
    let expected = [
        "- allow node:ana uid/7 → topic:a/#",
        "+ allow node:ana uid/7 → channel:b",
    ];
    assert_eq!(files::differences(&base, &merged), expected);
}

#[test]
fn rego_adds_grants_and_opens_the_links() {
    let ana = machines().machines.remove(0);
    let grants = "channel:a"
        .parse::<Resource>()
        .unwrap()
        .grants(None)
        .collect();
    let result = RegoResult {
        document: "a.rego".to_owned(),
        ports: Ok(Ports::default()),
        grants,
    };
    let with = table(&[]).with_rego(&[((ana.clone(), ana), result)].into());
    assert_eq!(
        may(&with, "ana", "channel:a").reason,
        "ana → channel:a: a.rego allows it"
    );
    assert!(!may(&with, "pi", "channel:a").is_allowed);
    let is_linked = |to| can(&with, "pi", to, "tcp/7883").is_allowed;
    assert_eq!(["ana", "nas"].map(is_linked), [true, false]);
    assert!(!with.has_same_grants(&table(&[])));
}

#[test]
fn replicas_count_only_on_machines_that_may_host_them() {
    let machines = [
        "a server",
        "b server",
        "eve",
        "web-0@a web=80",
        "web-1@eve",
        "db-0@b",
        "db-etcd-0@a",
    ];
    let rules = [
        ("tag:server", "host:*"),
        ("work:web", "work:db tcp/5432"),
        ("node:eve", "service:web"),
    ];
    let table = compile(&deny_except(&rules), &network(&machines));
    for (from, to, port, is_allowed) in [
        ("web-0", "db-0", "tcp/5432", true),
        ("web-1", "db-0", "tcp/5432", false),
        ("db-0", "db-etcd-0", "tcp/2379", true),
        ("b", "db-etcd-0", "tcp/2379", true),
        ("web-0", "db-etcd-0", "", false),
        ("eve", "db-etcd-0", "", false),
        ("a", "web-0", "tcp/80", true),
        ("b", "web-0", "", false),
        ("eve", "web-0", "tcp/80", true),
        ("eve", "a", "tcp/80", false),
    ] {
        assert_eq!(
            can(&table, from, to, port).is_allowed,
            is_allowed,
            "{from} {to} {port}"
        );
    }
}

#[test]
fn only_admins_deploy_and_host_unless_a_rule_grants_it() {
    let machines = network(&["a admin", "b server", "eve", "phone@a"]);
    let text = deny_except(&[("tag:server", "host:web")]).replace("deny", "allow");
    let table = compile(&text, &machines);
    let holders = |to| ["a", "b", "eve", "phone"].map(|from| may(&table, from, to).is_allowed);
    assert_eq!(holders("deploy:web"), [true, false, false, false]);
    assert_eq!(holders("host:web"), [true, true, false, false]);
    assert_eq!(holders("host:db"), [true, false, false, false]);
    assert!(table.check().warnings.is_empty());
}

#[test]
fn no_default_and_no_rule_opens_an_etcd() {
    let machines = network(&[
        "a",
        "eve",
        "db-0@a",
        "db-1@eve",
        "web-0@a",
        "db-etcd-0@a db-etcd=2379",
    ]);
    let rules = [
        ("node:a", "host:*"),
        ("everyone", "everyone"),
        ("everyone", "service:*"),
    ];
    let expectation = "[[expect]]\nfrom = 'node:eve'\nto = 'everyone'\nis = 'allowed'";
    for default in ["deny", "allow"] {
        let table = compile(
            &(deny_except(&rules).replace("deny", default) + expectation),
            &machines,
        );
        let reaches = |from| can(&table, from, "db-etcd-0", "").is_allowed;
        assert_eq!(
            ["a", "db-0", "eve", "db-1", "web-0"].map(reaches),
            [true, true, false, false, false]
        );
        assert_eq!(table.first_unmet(), None);
    }
}
