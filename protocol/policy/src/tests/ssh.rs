//! Rules that grant accounts.

use super::{can, compile, deny_except, network};
use crate::files::{self, RULES};
use crate::ssh::{Login, LoginDenial};
use crate::{Document, Inventory, Table, compare};

const OFFICE: [&str; 6] = [
    "nas server",
    "laptop ~ana,ops",
    "desk ~ana,ops",
    "tower ~bob",
    "runner ci",
    "phone@nas ~ana,ops",
];

fn as_owner(account: &str) -> Login {
    Login {
        account: account.to_owned(),
        is_system_account: false,
        uid: 1000,
        is_owner: true,
    }
}

fn as_other(account: &str) -> Login {
    Login {
        uid: 1001,
        is_owner: false,
        ..as_owner(account)
    }
}

fn check(table: &Table, from: &str, to: &str, login: &Login) -> Result<(), LoginDenial> {
    let inventory = table.inventory();
    let id = |name| inventory.machines[inventory.find(name).unwrap()].node;
    table.check_login(id(from), id(to), login)
}

fn office(rules: &[(&str, &str)]) -> Table {
    compile(&deny_except(rules), &network(&OFFICE))
}

#[test]
fn a_rule_grants_one_account_and_opens_only_port_22() {
    let table = office(&[("group:ops", "tag:server ssh:root")]);

    assert_eq!(check(&table, "laptop", "nas", &as_owner("root")), Ok(()));
    for (from, to, account) in [
        ("laptop", "nas", "ana"),
        ("laptop", "tower", "root"),
        ("tower", "nas", "root"),
    ] {
        let denial = check(&table, from, to, &as_owner(account));
        assert_eq!(denial, Err(LoginDenial::NoRule));
    }
    assert!(can(&table, "laptop", "nas", "tcp/22").is_allowed);
    assert!(!can(&table, "laptop", "nas", "tcp/23").is_allowed);
}

#[test]
fn neither_the_default_nor_an_open_port_grants_an_account() {
    let inventory = network(&["nas", "boss admin"]);
    let texts = [
        "default = 'allow'\n".to_owned(),
        deny_except(&[("everyone", "everyone")]),
    ];
    for text in texts {
        let table = compile(&text, &inventory);
        assert!(check(&table, "boss", "nas", &as_owner("root")).is_err());
    }

    let text = deny_except(&[("node:boss", "ssh:root")]).replace("deny", "allow");
    let table = compile(&text, &inventory);
    assert_eq!(check(&table, "boss", "nas", &as_other("root")), Ok(()));
    assert!(check(&table, "nas", "boss", &as_owner("root")).is_err());
    assert_eq!(table.check().warnings, []);
}

#[test]
fn a_rule_that_depends_on_the_user_applies_only_to_her_local_account() {
    for rule in [
        ("user:ana", "ssh:ana"),
        ("group:ops", "ssh:*"),
        ("everyone", "same-owner ssh:ana"),
        ("node:*", "ssh:{user}"),
    ] {
        let table = office(&[rule]);
        assert_eq!(check(&table, "laptop", "desk", &as_owner("ana")), Ok(()));
        let denial = check(&table, "laptop", "desk", &as_other("ana"));
        assert_eq!(denial, Err(LoginDenial::NotOwner), "{rule:?}");
        assert!(check(&table, "runner", "desk", &as_owner("ana")).is_err());
    }
}

#[test]
fn a_uid_selects_one_local_account() {
    let table = office(&[("tag:ci uid/1001", "tag:server ssh:deploy")]);
    assert_eq!(check(&table, "runner", "nas", &as_other("deploy")), Ok(()));
    assert!(check(&table, "runner", "nas", &as_owner("deploy")).is_err());
}

#[test]
fn the_name_of_a_user_never_selects_a_system_account() {
    let inventory = network(&["nas", "a ~postgres", "b ~root"]);
    let table = compile(&deny_except(&[("user:*", "ssh:{user}")]), &inventory);
    let system = Login {
        is_system_account: true,
        ..as_owner("postgres")
    };
    assert!(check(&table, "a", "nas", &system).is_err());
    assert!(check(&table, "b", "nas", &as_owner("root")).is_err());
}

#[test]
fn neither_a_provisional_member_nor_the_host_of_a_phone_logs_in() {
    let mut inventory = network(&OFFICE);
    inventory.machines[1].is_provisional = true;
    let table = compile(&deny_except(&[("user:ana", "ssh:root")]), &inventory);

    assert_eq!(check(&table, "desk", "tower", &as_owner("root")), Ok(()));
    for from in ["laptop", "nas"] {
        assert!(check(&table, from, "tower", &as_owner("root")).is_err());
    }
}

#[test]
fn can_and_expectations_find_the_one_user_who_differs() {
    let lines = ["nas server", "a ~ana", "b ~bob", "c ~cleo", "d ~dora"];
    let rules = deny_except(&[("user:*", "tag:server ssh:{user}")]);
    let failures = |to: &str, is: &str| {
        let text = format!("{rules}[[expect]]\nfrom = 'user:*'\nto = '{to}'\nis = '{is}'\n");
        compile(&text, &network(&lines)).check().failures
    };

    assert_eq!(failures("ssh:root", "denied"), []);
    assert_eq!(failures("tag:server ssh:{user}", "allowed"), []);
    assert!(
        failures("ssh:dora", "denied")[0]
            .to_string()
            .contains("d (dora)")
    );
    assert_eq!(failures("ssh:*", "denied").len(), 1);
    assert_eq!(failures("tag:server ssh:ana", "allowed").len(), 1);

    let table = compile(&rules, &network(&lines));
    let answer = table.explain_login("b", "nas", &"ssh:root".parse().unwrap());
    assert_eq!(answer.unwrap().details, ["rules grant only ssh:{user}"]);
}

#[test]
fn the_preview_shows_an_account_although_the_port_was_open() {
    let before = office(&[("group:ops", "tag:server")]);
    let after = office(&[
        ("group:ops", "tag:server"),
        ("group:ops", "tag:server ssh:root"),
    ]);

    let changes = compare(&before, &after);
    assert_eq!(changes.len(), 1, "{changes:?}");
    assert_eq!(changes[0].sources, ["laptop (ana)", "desk (ana)"]);
    assert_eq!(changes[0].logins, ["ssh:root"]);
    assert!(changes[0].is_gained && changes[0].ports.is_empty());
}

#[test]
fn neither_a_merge_nor_a_hold_takes_an_open_port_for_a_grant() {
    let files = |text: &str| files::with(&[].into(), RULES, text);
    let (port, grant) = (("node:a", "node:b tcp/22"), ("node:a", "node:b ssh:root"));
    let [both, only_port] = [&[port, grant][..], &[port]].map(|it| files(&deny_except(it)));
    let ours = files(&deny_except(&[port, grant, ("node:b", "node:a")]));

    let (merged, _) = files::merge(&both, &ours, &only_port);
    assert!(!files::rules(&merged).contains("ssh:"));
    for other in [only_port, files("default = 'allow'\n")] {
        let held = files::without_removed(&both, &both, &other);
        assert!(!files::rules(&held).contains("ssh:"));
    }
}

#[test]
fn mistakes_are_rejected() {
    for rule in [
        ("everyone", "ssh:"),
        ("everyone", "ssh:a,b"),
        ("everyone", "ssh:root tcp/80"),
        ("everyone", "node:a tcp/80 ssh:root"),
        ("everyone", "service:git ssh:git"),
        ("everyone", "net:10.2.0.0/16 ssh:root"),
        ("guest:*", "ssh:root"),
        ("ssh:root", "everyone"),
    ] {
        assert!(Document::parse(&deny_except(&[rule])).is_err(), "{rule:?}");
    }
    let table = compile("default = 'deny'", &Inventory::default());
    assert!(
        table
            .explain_login("a", "b", &"ssh:*".parse().unwrap())
            .is_err()
    );
}

#[test]
fn a_name_from_a_login_grants_no_account() {
    let rules = [("user:*", "tag:server ssh:{user}"), ("user:*", "ssh:git")];
    let machines = ["nas server", "laptop ~ana", "tower ~deploy?"];
    let table = compile(&deny_except(&rules), &network(&machines));

    assert_eq!(check(&table, "laptop", "nas", &as_owner("ana")), Ok(()));
    assert_eq!(check(&table, "tower", "nas", &as_owner("git")), Ok(()));
    let denial = check(&table, "tower", "nas", &as_owner("deploy"));
    assert_eq!(denial, Err(LoginDenial::NotApproved));

    let account = "ssh:{user}".parse().unwrap();
    let answer = table.explain_login("user:*", "nas", &account).unwrap();
    assert!(!answer.is_allowed && answer.reason.contains("approved"));
}

#[test]
fn only_a_client_with_a_server_has_a_grant() {
    let table = office(&[
        ("user:*", "same-owner ssh:*"),
        ("tag:server", "tag:server ssh:root"),
        ("tag:ci", "tag:server tcp/22"),
    ]);
    let machines = table.inventory().machines.iter();
    let nodes = machines.filter(|it| it.host.is_none());
    let clients = nodes.filter(|it| table.grants_login_to(it.node));

    let mut names = Vec::from_iter(clients.map(|it| it.name.as_str()));
    names.sort_unstable();
    assert_eq!(names, ["desk", "laptop"]);
}
