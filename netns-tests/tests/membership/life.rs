//! Machines that are restored from a backup, cloned with their keys, or renamed.

use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, peer, wait_until};

/// Maximum time until a restored machine is connected: the first initiation returns an error with
/// the reason, the second establishes a session.
const AT_ONCE: Duration = Duration::from_secs(5);

/// Copies the state of a node that is not running.
fn copy(from: &std::path::Path, to: &std::path::Path, machine: &Machine) {
    let text = |path: &std::path::Path| path.to_str().expect("the path must be UTF-8").to_owned();
    let _ = machine.run(&["rm", "-rf", &text(to)]).ok();
    let _ = machine.run(&["cp", "-a", &text(from), &text(to)]).ok();
}

#[test]
fn a_machine_restored_from_a_backup_reconnects_at_once() {
    let lab = Lab::new();
    let (a, up, b, _) = lab.pair();
    // Other nodes cannot dial it, as behind a NAT, so it must connect by itself.
    let rules = "table inet closed {\nchain input {\ntype filter hook input priority 0\niifname \
        eth0 ct state new udp dport 1024-65535 drop\n}\n}\n";
    let file = b.folder().join("closed.nft");
    std::fs::write(&file, rules).expect("the test's folder must be writable");
    let _ = b
        .run(&["nft", "-f", file.to_str().expect("the path must be UTF-8")])
        .ok();
    b.stop();
    let backup = b.folder().join("backup");
    copy(&b.state_dir(), &backup, &b);
    for _ in 0..3 {
        b.up();
        b.await_ping(up.v4.into(), DEADLINE);
        b.stop();
    }
    copy(&backup, &b.state_dir(), &b);
    b.up();
    b.await_ping(up.v4.into(), AT_ONCE);
    assert_eq!(peer(&a.status(), "b")["state"], "connected");
}

#[test]
fn two_machines_with_the_same_keys_are_reported_to_all() {
    let lab = Lab::new();
    let (a, _, b, joined) = lab.pair();
    let clone = lab.machine("clone");
    b.stop();
    copy(&b.state_dir(), &clone.state_dir(), &b);
    b.up();
    a.await_ping(joined.v4.into(), DEADLINE);
    clone.up();
    a.must_ping(joined.v4.into());
    for machine in [&a, &b, &clone] {
        let what = format!("{} tells of the clone", machine.name());
        let problem = wait_until(&what, Duration::from_secs(60), || {
            let problems = machine.status()["problems"].to_string();
            problems.contains("same keys").then_some(problems)
        });
        assert!(
            problem.contains("hopmesh leave") && problem.contains("hopmesh join"),
            "{problem}"
        );
    }
    // Follow the advice: the clone gets a new identity, and the original keeps its own.
    clone.stop();
    let _ = clone.json(&["leave"]);
    let own = clone.join(&a.invite(&[]));
    assert!(own.id != joined.id && own.v4 != joined.v4);
    a.await_ping(own.v4.into(), DEADLINE);
    a.await_ping(joined.v4.into(), DEADLINE);
}

#[test]
fn a_machine_is_renamed_and_its_old_name_keeps_working() {
    let lab = Lab::new();
    let (a, _, b, joined) = lab.pair();
    let renamed = b.json(&["rename", "desk"]);
    assert_eq!(
        (&renamed["node"], &renamed["former_name"]),
        (&"desk".into(), &"b".into())
    );
    assert_eq!(b.status()["node"]["name"], "desk");
    wait_until("a knows the new name", DEADLINE, || {
        let names = a.status()["peers"]
            .as_array()
            .expect("the field must be a list")
            .clone();
        names
            .iter()
            .any(|peer| peer["name"] == "desk")
            .then_some(())
    });
    for name in ["desk", "b", "desk.home.internal", "b.home.internal"] {
        let answered = a.json(&["ping", name, "-c", "1"]);
        assert_eq!(answered["received"], 1, "{name}");
    }
    // No other machine can have the old name while it still works.
    let c = lab.machine("c");
    let invite = a.invite(&[]);
    let refused = c
        .launch(&[], &["join", &invite, "--machine-name", "b"], None)
        .done(DEADLINE);
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert_eq!(b.stop().code, Some(0));
    assert_eq!(b.run_node(&["up"]).v4, joined.v4);
    assert_eq!(
        b.status()["node"]["name"],
        "desk",
        "the new name must survive a restart"
    );
}
