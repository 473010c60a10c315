//! Several admins edit the policy: at the same time, and on both sides of a partition.

use netns_tests::{DEADLINE, Done, Lab, Machine, await_output, wait_until, words};

/// A policy that opens these TCP ports, with a rule for each.
fn opening(ports: &[u16]) -> String {
    let rule =
        |port| format!("\n[[allow]]\nfrom = [\"everyone\"]\nto = [\"everyone tcp/{port}\"]\n");
    "default = \"deny\"\n".to_owned() + &String::from_iter(ports.iter().map(rule))
}

fn policy(on: &Machine, verb: &str, text: &str, options: &[&str]) -> Done {
    let args = [&["policy", verb, "-"], options].concat();
    on.launch(&[], &args, Some(text.as_bytes())).done(DEADLINE)
}

fn set(on: &Machine, text: &str) {
    let _ = policy(on, "set", text, &[]).ok();
}

fn await_answer(on: &Machine, port: u16, is_allowed: bool) {
    wait_until(
        &format!("{} has {is_allowed} for {port}", on.name()),
        DEADLINE,
        || {
            let answer = on.hopmesh(&["can", "a", &format!("b:{port}")]);
            answer
                .stdout
                .contains(&format!(r#""is_allowed":{is_allowed}"#))
                .then_some(())
        },
    );
}

fn two_admins(lab: &Lab) -> [Machine; 2] {
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    a.up();
    b.join(&a.invite(&["--role", "admin"]));
    set(&a, &opening(&[1, 2]));
    await_answer(&b, 3, false);
    [a, b]
}

#[test]
fn a_change_of_an_outdated_version_is_refused() {
    let lab = Lab::new();
    let [a, b] = two_admins(&lab);
    let digest = || {
        a.json(&["policy", "show"])["digest"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let seen = digest();
    set(&b, &opening(&[1, 2, 3]));
    await_answer(&a, 3, true);

    let late = policy(&a, "set", &opening(&[1, 2, 4]), &["--if-unchanged", &seen]);
    assert!(late.stdout.contains(r#""code":"outdated""#), "{late:?}");
    await_answer(&a, 4, false);
    let seen = digest();
    for _repetition in 0..2 {
        let _ = policy(&a, "set", &opening(&[4]), &["--if-unchanged", &seen]).ok();
    }
    await_answer(&b, 4, true);
}

#[test]
fn edits_of_one_rule_in_a_partition_are_a_conflict_until_an_admin_signs_the_rules() {
    let lab = Lab::new();
    let [a, b] = two_admins(&lab);
    a.unplug();
    set(&a, &opening(&[1, 22]));
    set(&b, &opening(&[1, 80]));
    a.plug();
    let has_conflict = |it: &Machine| it.status().to_string().contains("policy-conflict");
    for admin in [&a, &b] {
        await_output(admin, "status", "policy-conflict");
    }

    a.json(&words("dns add docs TXT hello"));
    await_output(&b, "dns list", "hello");
    assert!(
        has_conflict(&a) && has_conflict(&b),
        "another change must not settle it"
    );
    set(&b, &opening(&[1, 22, 80]));
    await_answer(&a, 22, true);
    assert!(!has_conflict(&a) && !has_conflict(&b));
}

#[test]
fn a_machine_with_a_hold_applies_later_rules_and_is_not_up_to_date() {
    let lab = Lab::new();
    let [a, b] = two_admins(&lab);
    let c = lab.machine("c");
    let joined = c.join(&a.invite(&[]));
    b.await_ping(joined.v4.into(), DEADLINE);

    a.unplug();
    set(&b, &opening(&[1]));
    await_answer(&c, 2, false);
    b.stop();
    a.json(&["demote", "b"]);
    set(&a, &opening(&[1, 2, 3]));
    a.plug();

    await_answer(&c, 3, true);
    await_answer(&c, 2, false);
    await_output(&a, "policy status", r#""state":"held""#);
}

#[test]
fn the_test_refuses_what_signing_refuses_and_a_stored_policy_blocks_no_revocation() {
    let lab = Lab::new();
    let [a, _b] = two_admins(&lab);
    let expect = |from: &str| {
        format!("\n[[expect]]\nfrom = \"{from}\"\nto = \"node:b tcp/1\"\nis = \"denied\"\n")
    };
    // Random text cannot be compressed.
    let noise = a.shell("head -c 40000 /dev/urandom | base64 | sed 's/^/# /'");
    a.json(&words("invite --tag ci"));
    for text in [
        opening(&[1]) + &noise,
        opening(&[1]) + &expect("tag:ci"),
        opening(&[2]) + &expect("tag:typo"),
        opening(&[1]).replace("deny", "allow"),
    ] {
        for verb in ["test", "set"] {
            let done = policy(&a, verb, &text, &[]);
            assert!(matches!(done.code, Some(1 | 2)), "{done:?}");
        }
    }
    await_answer(&a, 2, true);

    set(&a, &(opening(&[2]) + &expect("node:a")));
    a.json(&["revoke", "b"]);
    let stale = policy(&a, "set", &(opening(&[3]) + &expect("node:a")), &[]);
    assert!(
        stale.stdout.contains("expectation-tests-nothing"),
        "{stale:?}"
    );
    a.json(&words("dns add docs TXT hello"));
}
