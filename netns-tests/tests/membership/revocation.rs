//! A revoked node loses access everywhere, immediately and permanently, and is notified.

use std::net::IpAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use netns_tests::{DEADLINE, Lab, Machine, Up, peer, ping, stop_ping, wait_until};

/// Runs its other arguments in a terminal, and answers each question with the first.
const ANSWER: &str = r#"
import os, pty, sys
shown = bytearray()
def read(terminal):
    part = os.read(terminal, 4096)
    shown.extend(part)
    if shown.endswith(b"[y/N]: "):
        os.write(terminal, sys.argv[1].encode() + b"\n")
    return part
sys.exit(pty.spawn(sys.argv[2:], read) >> 8)"#;

/// The last packet of a revoked node must arrive within this time.
const EXCLUSION_TIMEOUT: Duration = Duration::from_secs(5);

fn three(lab: &Lab) -> [(Machine, Up); 3] {
    let a = lab.machine("a");
    let b = lab.machine("b");
    let c = lab.machine("c");
    let founder = a.up();
    let second = b.join(&a.invite(&[]));
    let third = c.join(&a.invite(&[]));
    for address in [second.v4, founder.v4] {
        c.must_ping(address.into());
    }
    [(a, founder), (b, second), (c, third)]
}

/// Checks that the daemon of a revoked node reports the revocation: in its status, or in its last
/// message if it has ended.
fn assert_reports_revocation(b: &Machine) {
    let told = wait_until("b reports that it was revoked", EXCLUSION_TIMEOUT, || {
        if b.runs() {
            let problems = b.status()["problems"].to_string();
            problems.contains("revoked").then_some(problems)
        } else {
            Some(b.ended(DEADLINE).stderr)
        }
    });
    assert!(told.contains("revoked"), "{told}");
}

#[test]
fn a_revoked_node_is_excluded_within_seconds_and_cannot_return() {
    let lab = Lab::new();
    let [(a, founder), (b, second), (c, third)] = three(&lab);
    let flows = [
        b.ping_on(founder.v4.into(), 50),
        b.ping_on(third.v6.into(), 50),
    ];
    for flow in &flows {
        let flowing = |text: &str| text.contains("icmp_seq=5").then_some(());
        assert!(
            flow.wait_stdout(EXCLUSION_TIMEOUT, flowing).is_some(),
            "no traffic: {}",
            flow.stdout()
        );
    }
    let start = Instant::now();
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let revoked_s = since.expect("the clock must be after 1970").as_secs_f64();
    assert_eq!(a.json(&["revoke", "b"])["ok"], true);
    for other in [&a, &c] {
        let what = format!("{} has b as revoked", other.name());
        wait_until(
            &what,
            EXCLUSION_TIMEOUT.saturating_sub(start.elapsed()),
            || (peer(&other.everybody(), "b")["state"] == "revoked").then_some(()),
        );
    }
    for from in [&a, &c] {
        assert_eq!(
            ping(from, second.v4.into(), 1).received,
            0,
            "{} must no longer reach b",
            from.name()
        );
    }
    assert_reports_revocation(&b);
    // Wait for twice the permitted time. `ping` does not count packets that its own kernel has
    // rejected.
    wait_until(
        "the node has been silent for long enough",
        EXCLUSION_TIMEOUT * 3,
        || (start.elapsed() > EXCLUSION_TIMEOUT * 2).then_some(()),
    );
    for flow in flows {
        let last = stop_ping(flow)
            .at_s
            .last()
            .copied()
            .expect("the flow must have had replies");
        assert!(
            last < revoked_s + EXCLUSION_TIMEOUT.as_secs_f64(),
            "b must be excluded in time, but got a reply after {} s",
            last - revoked_s
        );
    }
    a.must_ping(third.v4.into());
    cannot_return(&a, &b, &c, founder.v4.into());
}

fn cannot_return(a: &Machine, b: &Machine, c: &Machine, to: IpAddr) {
    b.kill();
    // The node may refuse to start, or start and report the problem, but it must never connect.
    let mut again = b.launch(&[], &["up"], None);
    let up = again.wait_stdout(DEADLINE, |text| {
        text.contains("\"addresses\"").then_some(())
    });
    if up.is_some() {
        assert_eq!(ping(b, to, 8).received, 0, "a revoked node must not return");
        assert!(again.runs());
        let problems = b.status()["problems"].to_string();
        assert!(problems.contains("revoked"), "{problems}");
    } else {
        netns_tests::refused(again.done(DEADLINE), &["revoked", "leave|invite"]);
    }
    for other in [a, c] {
        assert_eq!(peer(&other.everybody(), "b")["state"], "revoked");
    }
}

#[test]
fn nodes_that_were_away_learn_of_a_revocation() {
    let lab = Lab::new();
    let [(a, _founder), (b, second), (c, third)] = three(&lab);
    c.stop();
    a.json(&["revoke", "b"]);
    c.up();
    a.must_ping(third.v4.into());
    wait_until("c knows that b was revoked", EXCLUSION_TIMEOUT, || {
        (peer(&c.everybody(), "b")["state"] == "revoked").then_some(())
    });
    assert_eq!(ping(&c, second.v4.into(), 1).received, 0);
    // The node must also remember this after a restart.
    c.kill();
    a.stop();
    c.up();
    assert_eq!(peer(&c.everybody(), "b")["state"], "revoked");
    assert_eq!(ping(&b, third.v4.into(), 4).received, 0);
}

fn epoch(machine: &Machine) -> Option<u64> {
    machine.status()["network"]["epoch"].as_u64()
}

#[test]
fn all_others_get_a_new_secret_even_after_being_down() {
    let lab = Lab::new();
    let [(a, _), (b, _), (c, third)] = three(&lab);
    let d = lab.machine("d");
    let fourth = d.join(&a.invite(&[]));
    for to in [third.v4, fourth.v4] {
        a.must_ping(to.into());
    }
    assert_eq!([&a, &b, &c, &d].map(epoch), [Some(1); 4]);
    d.kill();
    b.kill();
    let start = Instant::now();
    assert_eq!(a.json(&["revoke", "b"])["ok"], true);
    for other in [&a, &c] {
        let what = format!("{} is in the second epoch", other.name());
        wait_until(
            &what,
            EXCLUSION_TIMEOUT.saturating_sub(start.elapsed()),
            || (epoch(other) == Some(2)).then_some(()),
        );
    }
    // The revoked node was offline and does not know of its revocation. It must be notified, but
    // must not receive the new secret.
    b.up();
    assert_reports_revocation(&b);
    d.up();
    wait_until("d is in the second epoch", EXCLUSION_TIMEOUT, || {
        (epoch(&d) == Some(2)).then_some(())
    });
    d.must_ping(third.v4.into());
    // The revoked node can no longer decrypt the beacons of d.
    wait_until("b receives data that it cannot decrypt", DEADLINE, || {
        b.status()["drops"]["bad_mac1"]
            .as_u64()
            .filter(|count| *count > 0)
    });
    assert_eq!(epoch(&b), Some(1));
    // The epoch must survive killing all nodes.
    for machine in [&a, &c, &d] {
        machine.kill();
    }
    for machine in [&a, &c, &d] {
        machine.up();
        assert_eq!(epoch(machine), Some(2), "{}", machine.name());
    }
    a.must_ping(fourth.v4.into());
}

#[test]
fn a_revoked_machine_can_join_again_as_another_node() {
    let lab = Lab::new();
    let [(a, founder), (b, second), _c] = three(&lab);
    a.json(&["revoke", "b"]);
    assert_reports_revocation(&b);
    b.kill();
    let left = b.hopmesh(&["leave", "--force"]);
    assert!(matches!(left.code, Some(0 | 1)), "{left:?}");
    b.wipe();
    let again = b.run_node(&["join", &a.invite(&[]), "--machine-name", "b-again"]);
    assert_ne!(again.id, second.id);
    b.must_ping(founder.v4.into());
    a.must_ping(again.v4.into());
}

#[test]
fn revoke_takes_several_machines_and_names_or_cancels_their_invites() {
    let lab = Lab::new();
    let [a, b, c, d, late] = ["a", "b", "c", "d", "late"].map(|name| lab.machine(name));
    a.up();
    let made = a.json(&["invite", "--uses", "5"]);
    let invite = made["invite"].as_str().expect("the reply has an invite");
    let id = made["id"].as_str().expect("the reply has an ID");
    for machine in [&b, &c, &d] {
        machine.join(invite);
    }
    let is_revoked = |name| peer(&a.everybody(), name)["state"] == "revoked";

    let done = a.hopmesh(&["revoke", "b", "--keep-invites"]);
    let said = format!("{}{}", done.stdout, done.stderr);
    assert!(done.code == Some(0) && said.contains(&id[..8]), "{done:?}");

    a.refused(&["revoke", "c", "nobody"], &["nobody"]);
    assert!(!is_revoked("c"), "a refused command must revoke no machine");

    a.json(&["revoke", "c", "d"]);
    assert_eq!(["b", "c", "d"].map(is_revoked), [true; 3]);
    late.refused(&["join", invite], &["cancelled"]);
}

#[test]
fn revoke_lists_the_devices_of_a_stolen_machine_before_it_asks_and_can_remove_them() {
    let lab = Lab::new();
    let [hq, own, laptop, desk, late] =
        ["hq", "own", "laptop", "desk", "late"].map(|name| lab.machine(name));
    hq.configure("[guests]\nfor_users = true\n");
    hq.up();
    hq.allow_everything();
    hq.json(&["user", "add", "ana", "--no-invite"]);
    own.join(&hq.invite(&["--user", "ana"]));
    laptop.join(&hq.invite(&["--user", "ana"]));
    laptop.json(&["guest", "add", "watch"]);

    // The thief adds a machine, and from there a phone and an invite.
    desk.join(&laptop.invite(&[]));
    desk.json(&["guest", "add", "phone", "--host", "hq"]);
    let unused = desk.invite(&[]);
    let guests = || hq.json(&["guest", "list"]).to_string();
    wait_until("the admin knows both guests", DEADLINE, || {
        (guests().contains("watch") && guests().contains("phone")).then_some(())
    });

    let revoke = |answer| {
        let terminal = ["python3", "-c", ANSWER, answer];
        hq.launch(&terminal, &["revoke", "laptop"], None)
            .done(DEADLINE)
    };
    let said = revoke("n").stdout;
    for words in [
        "laptop has added desk, phone@hq.",
        "with it: watch.",
        "cancel the invite",
    ] {
        assert!(said.contains(words), "{said}");
    }

    let _ = revoke("y").ok();
    let is_revoked = |name| peer(&hq.everybody(), name)["state"] == "revoked";
    assert_eq!(
        ["laptop", "desk", "own"].map(is_revoked),
        [true, true, false]
    );
    assert!(!guests().contains("phone"), "{}", guests());
    late.refused(&["join", &unused], &["cancelled"]);
}

#[test]
fn a_revoked_machine_can_be_replaced() {
    let lab = Lab::new();
    let (a, founder, b, old) = lab.pair();
    a.json(&["revoke", "b"]);
    b.kill();
    b.wipe();

    let new = b.join(&a.invite(&["--replace", "b"]));

    assert_ne!(new.id, old.id);
    assert_eq!((new.name.as_str(), new.v4), ("b", old.v4));
    b.must_ping(founder.v4.into());
}

#[test]
fn invalid_revocations_are_refused() {
    let lab = Lab::new();
    let [(a, founder), ..] = three(&lab);
    a.refused(&["revoke", "nobody"], &["nobody|no node"]);
    a.refused(&["revoke", ""], &["node|name"]);
    // The only admin would lock everybody out for good.
    a.refused(&["revoke", "a"], &["admin|itself|leave"]);
    a.refused(&["leave"], &["admin", "--force"]);
    assert_eq!(a.status()["node"]["id"], founder.id);
    assert_eq!(a.json(&["leave", "--force"])["ok"], true);
    assert_eq!(a.ended(DEADLINE).code, Some(0));
    assert_eq!(a.json(&["leave", "--force"])["changed"], false);
}
