//! `doctor` reports each real fault, and none for a healthy pair. `bug-report` contains no secrets.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use netns_tests::{DEADLINE, Done, Lab, Machine, Underlay, Up, wait_until, with_mount};
use rustix::process::Signal;
use serde_json::Value;

/// Disables the DHT, which the lab lacks, and leaves the host's resolver alone.
const CONFIGURATION: &str = "[dht]\nenabled = false\n\n[dns]\n";

/// Two connected nodes with DNS and without a DHT.
fn pair(lab: &Lab) -> (Machine, Up, Machine, Up) {
    let a = lab.machine("a");
    let b = lab.machine("b");
    a.configure(CONFIGURATION);
    b.configure(CONFIGURATION);
    let up = a.up();
    let joined = b.join(&a.invite(&[]));
    a.must_ping(joined.v4.into());
    b.must_ping(up.v6.into());
    (a, up, b, joined)
}

/// The output of `doctor` and its exit code. The host's resolver is an address that rejects queries
/// immediately, because queries to the real one would time out in the lab.
fn examined(machine: &Machine) -> (Value, Done) {
    let resolv_conf = machine.folder().join("resolv.conf");
    fs::write(&resolv_conf, "nameserver 127.0.0.1\n").expect("the test's folder must be writable");
    let wrap = with_mount(&format!(
        "mount --bind {} /etc/resolv.conf",
        resolv_conf.display()
    ));
    let done = machine
        .launch(&wrap.each_ref().map(String::as_str), &["doctor"], None)
        .done(DEADLINE);
    let said =
        serde_json::from_str(&done.stdout).unwrap_or_else(|error| panic!("{error}: {done:?}"));
    (said, done)
}

/// All failed checks and warnings, except for the clock, which depends on the machine that runs the
/// lab.
fn faults(said: &Value) -> Vec<(String, String)> {
    let checks = said["checks"]
        .as_array()
        .expect("`doctor --json` has `checks`");
    let is_fault = |check: &&Value| {
        matches!(check["outcome"].as_str(), Some("failed" | "warning")) && check["check"] != "clock"
    };
    let text = |value: &Value| {
        value
            .as_str()
            .expect("the field must be a string")
            .to_owned()
    };
    checks
        .iter()
        .filter(is_fault)
        .map(|check| (text(&check["check"]), text(&check["reason"])))
        .collect()
}

/// Checks that `doctor` fails, and that `check` has failed for a reason that contains these words.
fn names(machine: &Machine, check: &str, words: &[&str]) {
    let (said, done) = examined(machine);
    assert_eq!(done.code, Some(1), "{said:#}");
    let faults = faults(&said);
    let found = faults
        .iter()
        .find(|(name, reason)| name == check && words.iter().all(|word| reason.contains(word)));
    assert!(
        found.is_some(),
        "expected {check} with {words:?} in {said:#}"
    );
}

/// Checks that `doctor` reports no fault.
fn is_healthy(machine: &Machine) {
    let (said, done) = examined(machine);
    assert_eq!((faults(&said), done.code), (vec![], Some(0)), "{said:#}");
}

#[test]
fn the_doctor_reports_each_fault_and_none_on_a_healthy_pair() {
    let lab = Lab::new();
    let (a, up, b, _) = pair(&lab);
    wait_until("both are healthy", DEADLINE, || {
        let all = [&a, &b].map(|machine| faults(&examined(machine).0));
        all.iter().all(Vec::is_empty).then_some(())
    });
    is_healthy(&a);
    is_healthy(&b);

    let port = up.port.to_string();
    let nft = |words: &str| {
        drop(
            a.run(&[&["nft"][..], &words.split(' ').collect::<Vec<_>>()].concat())
                .ok(),
        )
    };
    nft("add table inet mine");
    nft("add chain inet mine in { type filter hook input priority 0 ; policy accept ; }");
    nft(&format!("add rule inet mine in udp dport {port} drop"));
    names(&a, "outside", &["firewall"]);
    names(&a, "firewall", &["chain in", "table inet mine", &port]);
    a.await_problem("table inet mine");

    // The daemon still reports the problem for a moment after this.
    nft("delete table inet mine");
    is_healthy(&a);

    let range = a.status()["network"]["ipv4_range"]
        .as_str()
        .expect("the field must be a string")
        .to_owned();
    let part = range
        .split('/')
        .next()
        .expect("`split` yields at least one part")
        .to_owned()
        + "/24";
    a.ip(&format!(
        "link add lan0 type bridge\nlink set lan0 up\nroute add {part} dev lan0"
    ));
    let warned = faults(&examined(&a).0);
    let names_route = |(check, why): &(String, String)| {
        check == "routes" && why.contains(&part) && why.contains("lan0")
    };
    assert!(warned.iter().any(names_route), "{warned:?}");
    a.ip("link del lan0");
    is_healthy(&a);

    let mode = |mode| {
        fs::set_permissions(a.state_dir(), Permissions::from_mode(mode))
            .expect("the test must be able to set the permissions")
    };
    mode(0o755);
    names(&a, "state", &["0755"]);
    mode(0o700);
    is_healthy(&a);

    a.kill();
    names(&a, "daemon", &["no daemon is running"]);
}

#[test]
fn an_mtu_that_the_daemon_changes_during_the_checks_is_no_fault() {
    let lab = Lab::new();
    // Over IPv6, the measured MTU would equal the initial one.
    let [a, b] = ["a", "b"].map(|name| lab.machine_on(name, Underlay::V4));
    a.up();
    // `doctor` runs `nft` after it has read the status, and before it looks at the interface. The
    // first run pauses it.
    let nft = a.folder().join("nft");
    let script = "#!/bin/sh\n[ -e $MARK ] || { kill -STOP $PPID; touch $MARK; }\nexit 1\n";
    let mark = a.folder().join("paused");
    fs::write(&nft, script).expect("the test's folder must be writable");
    fs::set_permissions(&nft, Permissions::from_mode(0o755)).expect("the test owns the file");
    let wrap = with_mount(&format!(
        "export MARK={} && mount --bind {} /usr/sbin/nft",
        mark.display(),
        nft.display()
    ));
    let mut doctor = a.launch(&wrap.each_ref().map(String::as_str), &["doctor"], None);
    wait_until("the doctor is paused", DEADLINE, || {
        mark.exists().then_some(())
    });

    let mtu = || a.status()["interface"]["mtu"].clone();
    let before = mtu();
    let joined = b.join(&a.invite(&[]));
    wait_until("the path has been measured", DEADLINE, || {
        a.must_ping(joined.v4.into());
        (mtu() != before).then_some(())
    });
    doctor.signal(Signal::CONT);
    let said: Value = doctor
        .done(DEADLINE)
        .stdout
        .parse()
        .expect("the output must be JSON");
    let checks = said["checks"]
        .as_array()
        .expect("`doctor --json` has `checks`");
    assert!(
        checks
            .iter()
            .any(|check| check["check"] == "MTU" && check["outcome"] == "ok"),
        "{said:#}"
    );
}

#[test]
fn a_bug_report_contains_no_key_and_no_invite() {
    let lab = Lab::new();
    let (a, up, _b, _) = pair(&lab);
    let invite = a.invite(&[]);
    let path = a.folder().join("report.txt");
    let target = path.to_str().expect("the path must be UTF-8");
    let _said = a.hopmesh(&["bug-report", "--output", target]).ok();
    let report = fs::read_to_string(&path).expect("the file must be readable");
    assert_eq!(
        fs::metadata(&path)
            .expect("the file must be readable")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    a.refused(&["bug-report", "--output", target], &["already exists"]);
    assert_eq!(
        fs::read_to_string(&path).expect("the file must be readable"),
        report
    );

    for heading in [
        "version",
        "doctor",
        "status and peers",
        "netcheck",
        "configuration",
        "addresses",
        "routes",
    ] {
        assert!(
            report.contains(&format!("== {heading} ==")),
            "expected {heading} in {report}"
        );
    }
    assert!(
        report.contains(&up.v4.to_string()),
        "mesh addresses must not be masked"
    );
    assert!(
        !report.contains(&invite) && !report.contains("hopmesh1"),
        "{report}"
    );
    let lower = report.to_ascii_lowercase();
    for file in ["identity.state", "network.state", "invites.state"] {
        let bytes = fs::read(a.state_dir().join(file)).expect("a founder must have this file");
        // Each key has at least 16 bytes, so it contains at least one of these windows completely.
        for window in bytes.windows(12) {
            let hex: String = window.iter().map(|byte| format!("{byte:02x}")).collect();
            assert!(!lower.contains(&hex), "{file}: {hex}");
            let base64 = base64(window);
            assert!(!report.contains(&base64), "{file}: {base64}");
            let other = base64.replace('+', "-").replace('/', "_");
            assert!(!report.contains(&other), "{file}: {other}");
        }
    }
}

/// Base64 of complete groups of three bytes.
fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let group = |group: &[u8; 3]| {
        let all = group
            .iter()
            .fold(0_usize, |all, byte| all << 8 | usize::from(*byte));
        [18, 12, 6, 0].map(|shift| char::from(DIGITS[all >> shift & 63]))
    };
    bytes.as_chunks().0.iter().flat_map(group).collect()
}
