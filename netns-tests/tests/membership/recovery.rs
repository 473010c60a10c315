//! The network survives the loss of its founder, and machines can replace their keys without losing
//! their name or address.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, Up, peer, ping, wait_until};

/// A revocation must reach all nodes within this time.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The lines that `recovery create` prints.
fn create(machine: &Machine, args: &[&str]) -> Vec<String> {
    let json = machine.json(&[&["recovery", "create"], args].concat());
    let keys = json["keys"]
        .as_array()
        .expect("`recovery create --json` has `keys`");
    keys.iter()
        .map(|key| key["line"].as_str().expect("a key is a line").to_owned())
        .collect()
}

/// Passes these lines to the standard input of `recovery use`.
fn recover(machine: &Machine, lines: &[String]) -> netns_tests::Done {
    let input = lines.join("\n") + "\n";
    machine
        .launch(&[], &["recovery", "use"], Some(input.as_bytes()))
        .done(DEADLINE)
}

#[test]
fn a_network_survives_the_destruction_of_its_founder() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let c = lab.machine("c");
    let d = lab.machine("d");
    a.up();
    b.join(&a.invite(&[]));
    let third = c.join(&a.invite(&["--role", "admin"]));
    b.must_ping(third.v4.into());
    assert_eq!(a.status()["is_root_key_only_here"], true);
    let shares = create(&a, &["--shares", "anna,ben,cleo"]);
    assert_eq!(shares.len(), 3);
    assert_eq!(a.status()["is_root_key_only_here"], false);
    a.kill();
    a.wipe();

    c.refused(&["revoke", "a"], &["root key", "recovery use|--root-key"]);
    netns_tests::refused(recover(&b, &shares[..1]), &["anna", "second share"]);
    netns_tests::refused(
        recover(&b, &[shares[0].clone(), shares[0].clone()]),
        &["two different"],
    );
    let cut = shares[0][..shares[0].len() - 1].to_owned();
    netns_tests::refused(recover(&b, &[cut]), &["typing error"]);
    let recovered = recover(&b, &shares[1..]).ok();
    assert!(recovered.contains("\"ok\":true"), "{recovered}");
    // A successful command must survive a crash.
    b.kill();
    b.up();
    assert_eq!(b.status()["node"]["roles"][0], "admin");
    assert_eq!(b.json(&["revoke", "a"])["ok"], true);
    let fourth = d.join(&b.invite(&["--role", "admin"]));
    b.must_ping(fourth.v4.into());
    assert_eq!(b.json(&["revoke", "c"])["ok"], true);
    for other in [&b, &d] {
        let what = format!("{} has c as revoked", other.name());
        wait_until(&what, PROPAGATION_TIMEOUT, || {
            (peer(&other.everybody(), "c")["state"] == "revoked").then_some(())
        });
    }
    d.must_ping(
        b.status()["node"]["addresses"][0]
            .as_str()
            .expect("the node must have an address")
            .parse()
            .expect("the text must be an IP address"),
    );
}

/// Copies the state of a node, like an attacker with access to its disk.
fn steal(from: &Machine, to: &Machine) {
    fs::create_dir(to.state_dir()).expect("the test's folder must be writable");
    fs::set_permissions(to.state_dir(), Permissions::from_mode(0o700))
        .expect("the test must be able to set the permissions");
    for entry in fs::read_dir(from.state_dir()).expect("the state directory must be readable") {
        let path = entry.expect("the state directory must be readable").path();
        if path
            .extension()
            .is_some_and(|extension| extension == "state")
        {
            fs::copy(
                &path,
                to.state_dir()
                    .join(path.file_name().expect("a file has a name")),
            )
            .expect("the file must be readable");
        }
    }
}

/// Replaces a machine's keys while another machine pings it. Its name and addresses must stay, and
/// the old node ID must be revoked.
fn rotate(machine: &Machine, before: &Up, invite: Option<&str>, others: [&Machine; 2]) {
    let flows = before
        .addresses()
        .map(|address| others[0].ping_on(address, 100));
    let rotated = machine
        .launch(&[], &["rotate-key"], invite.map(str::as_bytes))
        .done(DEADLINE)
        .ok();
    let status = machine.status();
    assert!(
        rotated.contains("\"ok\":true") && status["node"]["id"] != before.id,
        "{rotated}"
    );
    assert_eq!(
        (&status["node"]["name"], &status["node"]["addresses"]),
        (
            &before.json["node"]["name"],
            &before.json["node"]["addresses"]
        )
    );
    for other in others {
        for address in before.addresses() {
            other.must_ping(address);
        }
        let revoked = |status: &serde_json::Value| {
            let peers = status["peers"].as_array().expect("a status has peers");
            peers
                .iter()
                .any(|peer| peer["id"] == before.id && peer["state"] == "revoked")
        };
        wait_until("the old id is revoked", PROPAGATION_TIMEOUT, || {
            revoked(&other.everybody()).then_some(())
        });
    }
    for flow in flows {
        let answered = flow
            .stdout()
            .lines()
            .filter(|line| line.contains("icmp_seq"))
            .count();
        let again = |text: &str| {
            (text
                .lines()
                .filter(|line| line.contains("icmp_seq"))
                .count()
                > answered)
                .then_some(())
        };
        assert!(
            flow.wait_stdout(DEADLINE, again).is_some(),
            "the running ping must resume: {}",
            flow.stdout()
        );
    }
}

#[test]
fn a_revocation_during_a_failed_rotation_is_logged() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    a.up();
    b.join(&a.invite(&[]));
    let invite = a.invite(&["--replace", "b"]);

    // The request for new keys comes from another port than the node's.
    b.shell(
        "nft 'add table inet hold; add chain inet hold out { type filter hook output priority 0; \
         }; add rule inet hold out th dport 41819-41820 th sport != 41819-41820 drop'",
    );
    let rotation = b.launch(&[], &["rotate-key"], Some(invite.as_bytes()));
    wait_until("b asks for new keys", DEADLINE, || {
        b.state_dir().join("rotation.state").exists().then_some(())
    });
    a.json(&["revoke", "b", "--cancel-invites"]);
    wait_until("b knows of its revocation", DEADLINE, || {
        let problems = b.status()["problems"].to_string();
        problems.contains("revoked").then_some(())
    });

    b.shell("nft delete table inet hold");
    netns_tests::refused(rotation.done(DEADLINE), &["the keys were not replaced"]);
    assert!(b.stop().stderr.contains("this machine was revoked"));
}

#[test]
fn new_keys_keep_name_and_addresses_and_old_keys_are_refused() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let c = lab.machine("c");
    let thief = lab.machine("thief");
    let founder = a.up();
    let second = b.join(&a.invite(&[]));
    let third = c.join(&a.invite(&[]));
    b.must_ping(third.v4.into());
    steal(&b, &thief);
    netns_tests::refused(
        b.launch(&[], &["rotate-key"], Some(b"hopmesh1abc\n"))
            .done(DEADLINE),
        &["damaged"],
    );
    rotate(&b, &second, Some(&a.invite(&["--replace", "b"])), [&c, &a]);
    // The copied state contains the founder, which still has the same keys.
    let mut old = thief.launch(&[], &["up"], None);
    let up = old.wait_stdout(DEADLINE, |text| {
        text.contains("\"addresses\"").then_some(())
    });
    assert!(up.is_some() && old.runs());
    assert_eq!(
        ping(&thief, third.v4.into(), 5).received,
        0,
        "the old keys must be refused"
    );
    wait_until(
        "the thief is told that its keys were revoked",
        DEADLINE,
        || {
            thief.status()["problems"]
                .to_string()
                .contains("revoked")
                .then_some(())
        },
    );
    drop(old);
    rotate(&a, &founder, None, [&b, &c]);
    b.kill();
    b.up();
    b.must_ping(founder.v4.into());
    rotate(&c, &third, Some(&a.invite(&["--replace", "c"])), [&a, &b]);
    assert!(
        !c.stop().stderr.contains("this machine was revoked"),
        "the log must not advise leaving"
    );
}
