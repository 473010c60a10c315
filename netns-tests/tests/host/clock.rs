//! Wall clocks that jump: sessions, leases and stored state do not depend on them, and a wrong
//! clock is reported.

use netns_tests::{DEADLINE, Done, Lab, Machine, OwnClock, Up, peer, stop_ping, wait_until};
use serde_json::{Value, json};

/// A short rekey interval, so that handshakes happen while the clock is wrong.
const CONFIGURATION: &str = "[session]\nrekey_after_s = 2\n\n[dht]\nenabled = false\n";

/// A machine with an adjustable clock, which is the founder, and one with a correct clock.
fn pair(lab: &Lab) -> (Machine, OwnClock, Up, Machine, Up) {
    let a = lab.machine("a");
    let b = lab.machine("b");
    [&a, &b]
        .into_iter()
        .for_each(|machine| machine.configure(CONFIGURATION));
    let clock = OwnClock::new(&a);
    let up = starts(&a, &clock);
    let joined = b.join(&a.invite(&[]));
    a.must_ping(joined.v4.into());
    b.must_ping(up.v6.into());
    (a, clock, up, b, joined)
}

/// Runs `hopmesh` with the machine's adjustable clock.
fn hopmesh(machine: &Machine, clock: &OwnClock, args: &[&str]) -> Done {
    machine
        .launch(&clock.wrap().each_ref().map(String::as_str), args, None)
        .done(DEADLINE)
}

fn starts(machine: &Machine, clock: &OwnClock) -> Up {
    let args = ["up", "--machine-name", machine.name()];
    machine.adopt(machine.launch(&clock.wrap().each_ref().map(String::as_str), &args, None))
}

fn problems(machine: &Machine) -> String {
    machine.status()["problems"].to_string()
}

/// The result of `doctor` for the check `clock`.
fn judged(machine: &Machine, clock: &OwnClock) -> Value {
    let done = hopmesh(machine, clock, &["doctor"]);
    let said: Value =
        serde_json::from_str(&done.stdout).unwrap_or_else(|error| panic!("{error}: {done:?}"));
    let checks = said["checks"]
        .as_array()
        .expect("`doctor --json` has `checks`");
    checks
        .iter()
        .find(|check| check["check"] == "clock")
        .expect("the report must have the clock check")
        .clone()
}

/// Waits until the sessions have been rekeyed `times` times.
fn rekeys(a: &Machine, times: u32) {
    let mut seen = 0;
    let mut age = f64::MAX;
    wait_until("keys have changed", DEADLINE, || {
        let now = peer(&a.status(), "b")["last_handshake_s"]
            .as_f64()
            .expect("the peer must have a session");
        seen += u32::from(now < age && age < f64::MAX);
        age = now;
        (seen >= times).then_some(())
    });
}

#[test]
fn clock_changes_of_an_hour_lose_no_packet() {
    let lab = Lab::new();
    let (a, clock, up, b, joined) = pair(&lab);
    let running = [(&a, &joined), (&b, &up)].map(|(from, to)| from.ping_on(to.v4.into(), 20));
    // The second change is a jump of two hours.
    for offset in ["+1h", "-1h", "+0"] {
        clock.set(offset);
        // The clock change itself causes the first rekey.
        rekeys(&a, 2);
    }
    for ping in running.map(stop_ping) {
        assert!(ping.sent > 100, "too few pings were sent: {}", ping.sent);
        assert_eq!(
            ping.lost(),
            [0; 0],
            "{:?} {:?}",
            a.status()["drops"],
            b.status()["drops"]
        );
    }
    assert_eq!([problems(&a), problems(&b)], ["[]", "[]"]);
    assert_eq!(a.status()["node"]["id"], up.id);
}

#[test]
fn a_clock_50_years_back_is_reported_and_ends_no_session() {
    let lab = Lab::new();
    let (a, clock, up, b, joined) = pair(&lab);
    let running = a.ping_on(joined.v4.into(), 20);
    clock.set("-50y");
    wait_until("a reports that its clock is wrong", DEADLINE, || {
        problems(&a)
            .contains("before the date of its own credentials")
            .then_some(())
    });
    let said = judged(&a, &clock);
    assert!(
        said["outcome"] == "failed"
            && said["reason"]
                .as_str()
                .is_some_and(|text| text.contains("years")),
        "{said}"
    );
    wait_until("b reports whose clock is wrong", DEADLINE, || {
        problems(&b)
            .contains("50 years behind this machine")
            .then_some(())
    });
    clock.set("+0");
    rekeys(&a, 3);
    let ping = stop_ping(running);
    assert!(
        ping.sent > 100 && ping.lost().is_empty(),
        "no ping may be lost, but lost {:?} of {}",
        ping.lost(),
        ping.sent
    );
    wait_until("the problems are gone", DEADLINE, || {
        (problems(&a) == "[]" && problems(&b) == "[]").then_some(())
    });
    assert_eq!(a.status()["node"]["id"], up.id);
    let c = lab.machine("c");
    c.configure(CONFIGURATION);
    let third = c.join(&a.invite(&[]));
    a.must_ping(third.v4.into());
}

#[test]
fn a_start_with_a_clock_50_years_back_loses_nothing() {
    let lab = Lab::new();
    let (a, clock, up, b, joined) = pair(&lab);
    let _ = a.json(&["publish", "web", "--port", "80", "--health", "none"]);
    let port = |port: u16| {
        wait_until("b finds web", DEADLINE, || {
            let found = b.hopmesh(&["services", "resolve", "web"]);
            (found.code == Some(0) && found.stdout.contains(&format!("\"port\":{port}")))
                .then_some(())
        });
    };
    port(80);
    a.stop();
    clock.set("-50y");
    let again = starts(&a, &clock);
    assert_eq!((&again.id, again.addresses()), (&up.id, up.addresses()));
    wait_until("a reports that its clock is wrong", DEADLINE, || {
        problems(&a)
            .contains("before the date of its own credentials")
            .then_some(())
    });
    b.await_ping(up.v4.into(), DEADLINE);
    // Signed while the clock is wrong, but still newer than the record that b knows.
    let _ = a.json(&["publish", "web", "--port", "81", "--health", "none"]);
    port(81);
    let said = judged(&a, &clock);
    assert_eq!(said["outcome"], "failed", "{said}");
    clock.set("+0");
    a.await_ping(joined.v4.into(), DEADLINE);
    b.await_ping(up.v6.into(), DEADLINE);
    port(81);
    wait_until("the problems are gone", DEADLINE, || {
        (problems(&a) == "[]" && problems(&b) == "[]").then_some(())
    });
}

#[test]
fn a_policy_from_a_fast_clock_applies_and_can_be_replaced() {
    let lab = Lab::new();
    let (a, clock, _, b, joined) = pair(&lab);
    let set = |default: &str| {
        let file = a.folder().join("access.toml");
        std::fs::write(&file, format!("default = {default:?}\n"))
            .expect("the test's folder must be writable");
        let signed = a.json(&[
            "policy",
            "set",
            file.to_str().expect("the path must be UTF-8"),
        ]);
        let current =
            |name| json!({ "name": name, "state": "current", "versions": [signed["version"]] });
        wait_until("both machines apply the version", DEADLINE, || {
            (a.json(&["policy", "status"])["machines"] == json!([current("a"), current("b")]))
                .then_some(())
        });
    };
    // With two machines, b cannot know that its own clock is the right one.
    clock.set("+1y");
    set("deny");
    let to_b = ["ping", "-c", "1", "-W", "1", &joined.v4.to_string()];
    assert_ne!(a.run(&to_b).code, Some(0));
    a.stop();
    clock.set("+0");
    let up = starts(&a, &clock);
    set("allow");
    b.await_ping(up.v4.into(), DEADLINE);
}
