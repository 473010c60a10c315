//! The policies in `docs/guide/policy.md`, its reference and `docs/from-tailscale.md` do what the
//! pages say.

use super::{can, compile, network};
use crate::Prospects;

const PAGES: &str = concat!(
    include_str!("../../../../docs/guide/policy.md"),
    include_str!("../../../../docs/reference/policy.md"),
    include_str!("../../../../docs/from-tailscale.md")
);

/// Checks the example below a heading. Each case is a source, a destination, ports, and whether
/// they are allowed.
fn check(heading: &str, machines: &[&str], cases: &[(&str, &str, &str, bool)]) {
    let (_, section) = PAGES.split_once(heading).unwrap();
    let table = compile(
        section
            .split("```")
            .nth(1)
            .unwrap()
            .strip_prefix("toml")
            .unwrap(),
        &network(machines),
    );
    let machines = table.inventory.machines.iter();
    let prospects = Prospects {
        users: machines.filter_map(|it| it.owner.clone()).collect(),
        ..Prospects::default()
    };
    let findings = table.for_proof(&prospects).check();
    assert!(
        findings.expectations > 0 && findings.failures.is_empty() && findings.warnings.is_empty(),
        "{findings:?}"
    );
    for (from, to, ports, is_allowed) in cases {
        let answer = can(&table, from, to, ports);
        assert_eq!(answer.is_allowed, *is_allowed, "{answer:?}");
    }
}

#[test]
fn family() {
    let cases = [
        ("mum", "tablet", "tcp/22", true),
        ("mum", "exit:nas", "", true),
        ("tablet", "printer", "", true),
        ("tablet", "nas", "tcp/22", false),
        ("tablet", "exit:nas", "", false),
        ("nas", "mum", "", false),
    ];
    check(
        "### Family",
        &[
            "mum parent",
            "nas media=8096 printer=631 exit",
            "tablet@nas child",
        ],
        &cases,
    );
}

/// `netns-tests/tests/policy/traffic.rs` sends packets for every cell of its table.
#[test]
fn small_company() {
    let machines = [
        "ana it",
        "ben staff",
        "cleo contractor",
        "nas server git=3000",
        "gateway exit",
    ];
    let cases = [
        ("ana", "fd09:0:0:9::5", "tcp/22", true),
        ("ben", "192.168.9.5", "tcp/631", true),
        ("ben", "192.168.9.5", "tcp/22", false),
        ("cleo", "nas", "tcp/443", false),
        ("192.168.9.5", "ben", "", false),
    ];
    check("### Small company", &machines, &cases);
}

#[test]
fn servers_with_default_deny() {
    let machines = [
        "desk ops",
        "edge proxy",
        "web app",
        "db1 db",
        "db2 db",
        "graphs monitoring",
    ];
    let cases = [
        ("edge", "web", "tcp/8080", true),
        ("db1", "db2", "tcp/5432", true),
        ("graphs", "db1", "tcp/9100", true),
        ("web", "edge", "", false),
        ("desk", "db1", "tcp/5432", false),
    ];
    check("### Servers with default deny", &machines, &cases);
}

#[test]
fn resources() {
    let cases = [
        ("pi", "ana", "tcp/7883", true),
        ("pi", "ana", "tcp/1883", false),
    ];
    check("## Resources", &["ana", "pi sensor"], &cases);
}

#[test]
fn translation_from_tailscale() {
    let machines = [
        "nas server exit",
        "laptop ~ana,ops",
        "desk ~ana,ops",
        "office ~bob",
        "runner ci",
    ];
    let cases = [
        ("laptop", "desk", "tcp/22", true),
        ("office", "laptop", "", false),
        ("laptop", "nas", "tcp/22", true),
        ("laptop", "nas", "tcp/5432", false),
        ("office", "192.168.9.20", "tcp/631", true),
        ("office", "192.168.9.20", "tcp/80", false),
        ("office", "exit:nas", "", true),
        ("runner", "nas", "tcp/5432", true),
        ("runner", "exit:nas", "", false),
    ];
    check("### The policy in Hopmesh", &machines, &cases);
}
