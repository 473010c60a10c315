//! Tests of `doctor` and `bug-report`. The findings are examples; the commands and files are real.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use platform::outcome::{Outcome, Trouble};
use serde_json::{Value, json};

use super::{FakeDaemon, hopmesh, status};
use crate::doctor::{Finding, findings_json, plain_text};

/// All checks in order, without problems.
fn healthy() -> Vec<Finding> {
    let ok = |check, seen: &str| Finding {
        check,
        outcome: Outcome::Ok(seen.to_owned()),
    };
    vec![
        ok("daemon", "running, version 0.1.0"),
        ok("TUN", "/dev/net/tun can be opened"),
        ok(
            "capabilities",
            "the daemon has CAP_NET_ADMIN and CAP_NET_BIND_SERVICE",
        ),
        ok(
            "clock",
            "synchronized by a time service; the clocks of 2 peers agree",
        ),
        ok(
            "state",
            "/var/lib/hopmesh/home is private, and its 9 files are intact",
        ),
        ok("port", "the daemon uses UDP port 41641"),
        ok("firewall", "no nftables rule is known to drop our packets"),
        ok(
            "routes",
            "10.7.0.0/16 and fd12::/48 are routed to hm-home, and no other route conflicts",
        ),
        ok("MTU", "hm-home has 1440, the widest path supports 1440"),
        ok("names", "programs can resolve a.home.internal"),
        ok("outside", "Machines outside can reach this network."),
        ok("DHT", "answers, 120 nodes known"),
        ok(
            "version",
            "daemon and command are both 0.1.0; peers' versions are unknown",
        ),
    ]
}

/// The same findings with some outcomes replaced.
fn with(changes: Vec<(&str, Outcome)>) -> Vec<Finding> {
    let mut findings = healthy();
    for (check, outcome) in changes {
        findings
            .iter_mut()
            .find(|finding| finding.check == check)
            .unwrap()
            .outcome = outcome;
    }
    findings
}

fn trouble(reason: &str, to_do: &str) -> Trouble {
    Trouble {
        reason: reason.to_owned(),
        to_do: to_do.to_owned(),
    }
}

/// Findings of a machine with problems whose daemon is running.
fn faulty() -> Vec<Finding> {
    let firewall = trouble(
        "chain in of table inet mine drops packets to UDP port 41641 (IPv4 and IPv6)",
        "remove it, or add this rule before it: `udp dport 41641 accept`",
    );
    let clock = trouble(
        "the clock of b is 2 hours ahead of this one",
        "set the clock that is wrong",
    );
    with(vec![
        ("clock", Outcome::Warning(clock)),
        ("firewall", Outcome::Failed(firewall)),
        (
            "MTU",
            Outcome::Skipped("the daemon does not report it".to_owned()),
        ),
    ])
}

fn said(findings: Vec<Finding>) -> String {
    plain_text(findings)
}

#[test]
fn the_report_of_a_healthy_machine_fits_a_screen() {
    let golden = "\
No problems found.

ok  daemon        running, version 0.1.0
ok  TUN           /dev/net/tun can be opened
ok  capabilities  the daemon has CAP_NET_ADMIN and CAP_NET_BIND_SERVICE
ok  clock         synchronized by a time service; the clocks of 2 peers agree
ok  state         /var/lib/hopmesh/home is private, and its 9 files are intact
ok  port          the daemon uses UDP port 41641
ok  firewall      no nftables rule is known to drop our packets
ok  routes        10.7.0.0/16 and fd12::/48 are routed to hm-home, and no other
                  route conflicts
ok  MTU           hm-home has 1440, the widest path supports 1440
ok  names         programs can resolve a.home.internal
ok  outside       Machines outside can reach this network.
ok  DHT           answers, 120 nodes known
ok  version       daemon and command are both 0.1.0; peers' versions are unknown
";
    assert_eq!(said(healthy()), golden);
}

#[test]
fn the_worst_finding_comes_first_with_its_remedy() {
    let golden = "\
1 failed, 1 warning; 1 of 13 could not be checked.

failed   firewall      chain in of table inet mine drops packets to UDP port
                       41641 (IPv4 and IPv6)
         to do         remove it, or add this rule before it:
                       `udp dport 41641 accept`
warning  clock         the clock of b is 2 hours ahead of this one
         to do         set the clock that is wrong
skipped  MTU           the daemon does not report it
ok       daemon        running, version 0.1.0
";
    let said = said(faulty());
    assert!(said.starts_with(golden), "{said}");
    assert!(
        said.lines().all(|line| line.chars().count() <= 80),
        "{said}"
    );
}

#[test]
fn checks_that_wait_for_the_daemon_share_a_line() {
    let skipped = || Outcome::Skipped("the daemon is not running".to_owned());
    let waiting = ["capabilities", "firewall", "routes", "MTU", "names", "DHT"]
        .map(|check| (check, skipped()));
    let down = trouble(
        "no daemon is running for network home",
        "start it with `hopmesh up`; on a machine that is not a member yet, use `hopmesh join`",
    );
    let changes = [("daemon", Outcome::Failed(down))]
        .into_iter()
        .chain(waiting)
        .collect();
    let golden = "\
1 failed; 6 of 13 could not be checked.

failed   daemon    no daemon is running for network home
         to do     start it with `hopmesh up`; on a machine that is not a member
                   yet, use `hopmesh join`
skipped  6 checks  capabilities, firewall, routes, MTU, names, DHT: the daemon
                   is not running
ok       TUN       /dev/net/tun can be opened
";
    let said = said(with(changes));
    assert!(said.starts_with(golden), "{said}");
}

#[test]
fn the_headline_counts_failures_and_warnings() {
    let two = || Outcome::Warning(trouble("a", "b"));
    let three = || Outcome::Failed(trouble("a", "b"));
    for (changes, golden) in [
        (vec![], "No problems found."),
        (
            vec![("DHT", Outcome::Skipped(String::new()))],
            "No problems found; 1 of 13 could not be checked.",
        ),
        (vec![("DHT", two())], "1 warning."),
        (vec![("DHT", two()), ("port", two())], "2 warnings."),
        (vec![("DHT", three())], "1 failed."),
        (
            vec![("DHT", three()), ("port", two()), ("TUN", two())],
            "1 failed, 2 warnings.",
        ),
    ] {
        assert_eq!(plain_text(with(changes)).lines().next(), Some(golden));
    }
}

#[test]
fn json_has_the_counts_and_the_checks_in_order() {
    let json = findings_json(&faulty());
    let ok = |check: &str, seen: &str| json!({ "check": check, "outcome": "ok", "reason": seen, "to_do": null });
    let golden = json!({
        "failed": 1,
        "warnings": 1,
        "skipped": 1,
        "checks": [
            ok("daemon", "running, version 0.1.0"),
            ok("TUN", "/dev/net/tun can be opened"),
            ok("capabilities", "the daemon has CAP_NET_ADMIN and CAP_NET_BIND_SERVICE"),
            { "check": "clock", "outcome": "warning", "reason": "the clock of b is 2 hours ahead of this one",
              "to_do": "set the clock that is wrong" },
            ok("state", "/var/lib/hopmesh/home is private, and its 9 files are intact"),
            ok("port", "the daemon uses UDP port 41641"),
            { "check": "firewall", "outcome": "failed",
              "reason": "chain in of table inet mine drops packets to UDP port 41641 (IPv4 and IPv6)",
              "to_do": "remove it, or add this rule before it: `udp dport 41641 accept`" },
            ok("routes", "10.7.0.0/16 and fd12::/48 are routed to hm-home, and no other route conflicts"),
            { "check": "MTU", "outcome": "skipped", "reason": "the daemon does not report it", "to_do": null },
            ok("names", "programs can resolve a.home.internal"),
            ok("outside", "Machines outside can reach this network."),
            ok("DHT", "answers, 120 nodes known"),
            ok("version", "daemon and command are both 0.1.0; peers' versions are unknown"),
        ],
    });
    assert_eq!(json, golden);
}

#[test]
fn doctor_checks_the_real_machine_and_fails_if_a_check_fails() {
    let nobody = tempfile::tempdir().unwrap();
    let state = nobody.path().join("state");
    let done = hopmesh(&[
        "--network",
        "lab",
        "--state-dir",
        state.to_str().unwrap(),
        "doctor",
        "--json",
    ]);
    assert_eq!(
        (done.code, done.err.as_str()),
        (1, ""),
        "a check must fail without a daemon"
    );
    let said = done.json();
    let checks: Vec<&str> = said["checks"]
        .as_array()
        .unwrap()
        .iter()
        .map(|check| check["check"].as_str().unwrap())
        .collect();
    assert_eq!(
        checks,
        healthy()
            .iter()
            .map(|finding| finding.check)
            .collect::<Vec<_>>()
    );
    let daemon = json!({
        "check": "daemon",
        "outcome": "failed",
        "reason": "no daemon is running for network lab",
        "to_do": format!(
            "start it with `hopmesh --network lab --state-dir {0} up`; on a machine that is not a \
             member yet, use `hopmesh --network lab --state-dir {0} join`",
            state.display()
        ),
    });
    assert_eq!(said["checks"][0], daemon);
}

/// A daemon that responds and reports a problem.
fn complaining() -> FakeDaemon {
    FakeDaemon::new()
        .on(|_: api::StatusRequest| Ok(status()))
        .on(|_: api::NetcheckRequest| Ok(api::NetcheckReply::default()))
}

#[test]
fn the_daemons_problems_are_included() {
    let said = complaining().run(&["doctor", "--json"]).json();
    assert_eq!(
        said["checks"][0]["reason"],
        "the daemon reports: UDP is blocked: open port 41641"
    );
}

#[test]
fn a_revocation_is_not_mistaken_for_other_faults() {
    let daemon = FakeDaemon::new()
        .on(|_: api::StatusRequest| {
            Ok(api::StatusReply {
                is_revoked: true,
                ..status()
            })
        })
        .on(|_: api::NetcheckRequest| Ok(api::NetcheckReply::default()));
    let said = daemon.run(&["doctor", "--json"]).json();
    for (name, outcome) in [("daemon", "failed"), ("names", "skipped")] {
        let check = said["checks"]
            .as_array()
            .unwrap()
            .iter()
            .find(|check| check["check"] == name)
            .unwrap();
        assert!(
            check["outcome"] == outcome && check["reason"] == "this machine was revoked",
            "{check}"
        );
    }
    assert!(daemon.run(&["status"]).out.contains("a  revoked\n"));
}

#[test]
fn a_bug_report_has_sections_and_no_public_addresses() {
    let daemon = complaining();
    let path = daemon.directory().join("report.txt");
    let config = daemon.directory().join("hopmesh.toml");
    fs::write(
        &config,
        "[addresses]\nseeds = [\"seed.example.org:41820\", \"198.51.100.7:41820\"]\n",
    )
    .unwrap();
    let target = path.to_str().unwrap();
    let config = config.to_str().unwrap();
    let done = daemon.run(&["--config", config, "bug-report", "--output", target]);
    assert_eq!((done.code, done.err.as_str()), (0, ""));
    assert_eq!(
        done.out,
        format!("Wrote {target}: read it before you send it.\n")
    );
    assert_eq!(
        fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );

    let report = fs::read_to_string(&path).unwrap();
    let headings: Vec<&str> = report
        .lines()
        .filter(|line| line.starts_with("== "))
        .collect();
    let golden = [
        "version",
        "doctor",
        "status and peers",
        "netcheck",
        "configuration",
        "system",
        "unit",
        "addresses",
        "routes",
        "rules",
        "firewall",
        "journal",
    ];
    assert_eq!(headings, golden.map(|heading| format!("== {heading} ==")));
    let section = |heading: &str| {
        let (_, after) = report.split_once(&format!("== {heading} ==\n")).unwrap();
        after
            .split_once("\n\n==")
            .map_or(after, |(section, _)| section)
            .to_owned()
    };
    assert_eq!(
        section("version"),
        format!("hopmesh {}", env!("CARGO_PKG_VERSION"))
    );
    assert!(
        section("doctor").lines().next().unwrap().ends_with('.'),
        "{}",
        section("doctor")
    );
    // The peer at 203.0.113.5 appears first in the report, so its address is number 1.
    let said: Value = serde_json::from_str(&section("status and peers")).unwrap();
    assert_eq!(said["peers"][1]["path"]["remote"], "public-v4-1:41641");
    assert_eq!(
        said["peers"][1]["addresses"],
        json!(["10.7.0.2", "fd12::2"])
    );
    // The number of the host depends on the names in this machine's own checks.
    let configuration = section("configuration");
    let (before, after) = configuration.split_once("host-").unwrap();
    assert_eq!(
        [before, after.trim_start_matches(char::is_numeric)],
        [
            "[addresses]\nseeds = [\"",
            ":41820\", \"public-v4-2:41820\"]"
        ]
    );

    let again = daemon.run(&["bug-report", "--output", target]);
    let words = format!(
        "hopmesh: cannot write {target}: it already exists: choose another file with --output\n"
    );
    assert_eq!((again.code, again.out.as_str(), again.err), (1, "", words));
    let other = daemon.directory().join("other.txt");
    let other = other.to_str().unwrap();
    let bytes = daemon
        .run(&["bug-report", "--output", other, "--json"])
        .json();
    assert_eq!(
        bytes,
        json!({ "path": other, "bytes": fs::metadata(other).unwrap().len() })
    );
}

#[test]
fn a_bug_report_names_its_missing_parts() {
    let nobody = tempfile::tempdir().unwrap();
    let state = nobody.path().join("state");
    let path = nobody.path().join("report.txt");
    let done = hopmesh(&[
        "--state-dir",
        state.to_str().unwrap(),
        "bug-report",
        "--output",
        path.to_str().unwrap(),
    ]);
    assert_eq!(
        (done.code, done.err.as_str()),
        (0, ""),
        "the report must not need a daemon"
    );
    let report = fs::read_to_string(&path).unwrap();
    assert!(
        report.contains("== status and peers ==\nthe daemon is not running\n"),
        "{report}"
    );
    assert!(!report.contains("== netcheck =="), "{report}");
}
