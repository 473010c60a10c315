//! Five machines that all joined through the first. Each communicates directly with each other
//! machine, and no longer needs the first.

use std::net::SocketAddr;
use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, Underlay, Up, peer, wait_until};

/// Two of the five have no IPv4 underlay, so their paths use IPv6.
const UNDERLAYS: [Underlay; 5] = [
    Underlay::Dual,
    Underlay::Dual,
    Underlay::Dual,
    Underlay::V6,
    Underlay::V6,
];
const NAMES: [&str; 5] = ["one", "two", "three", "four", "five"];

fn network(lab: &Lab) -> Vec<(Machine, Up)> {
    let mut nodes: Vec<(Machine, Up)> = Vec::new();
    for (name, underlay) in NAMES.into_iter().zip(UNDERLAYS) {
        let machine = lab.machine_on(name, underlay);
        let up = match nodes.first() {
            None => machine.up(),
            Some((first, _)) => machine.join(&first.invite(&[])),
        };
        nodes.push((machine, up));
    }
    nodes
}

fn all_pairs_ping(nodes: &[(Machine, Up)]) {
    for (from, _) in nodes {
        for (to, up) in nodes {
            if from.name() != to.name() {
                up.addresses()
                    .into_iter()
                    .for_each(|address| from.must_ping(address));
            }
        }
    }
}

/// Waits until `from` has a direct path to `to`, at an address of `to`.
fn is_direct(from: &Machine, to: &(Machine, Up)) {
    let what = format!("{} has a direct path to {}", from.name(), to.0.name());
    let remote: SocketAddr = wait_until(&what, DEADLINE, || {
        let status = from.status();
        let found = peer(&status, to.0.name());
        let direct = found["state"] == "connected" && found["path"]["kind"] == "direct";
        direct
            .then(|| found["path"]["remote"].as_str().map(str::parse))?
            .map(|parsed| parsed.expect("IP:PORT"))
    });
    assert!(
        to.0.underlay().contains(&remote.ip()),
        "{what}, but at {remote}"
    );
    assert_eq!(remote.port(), to.1.port);
}

#[test]
fn all_members_can_communicate_without_the_founder() {
    let lab = Lab::new();
    let mut nodes = network(&lab);
    let mut addresses: Vec<_> = nodes.iter().flat_map(|(_, up)| up.addresses()).collect();
    addresses.sort();
    addresses.dedup();
    assert_eq!(
        addresses.len(),
        10,
        "all addresses must be unique: {addresses:?}"
    );
    for (machine, _) in &nodes {
        let what = format!("{} knows all others", machine.name());
        wait_until(&what, DEADLINE, || {
            (machine.status()["peers"].as_array()?.len() == nodes.len() - 1).then_some(())
        });
    }
    all_pairs_ping(&nodes);
    for (from, _) in &nodes {
        nodes
            .iter()
            .filter(|to| to.0.name() != from.name())
            .for_each(|to| is_direct(from, to));
    }

    let (founder, _) = nodes.remove(0);
    founder.kill();
    all_pairs_ping(&nodes);
    // A restarted node must also find the others without the founder.
    let (three, before) = &nodes[1];
    three.stop();
    let again = three.up();
    assert_eq!(again.id, before.id);
    all_pairs_ping(&nodes);
    let status = wait_until(
        "the killed founder is no longer connected",
        Duration::from_secs(60),
        || Some(nodes[0].0.status()).filter(|status| peer(status, "one")["state"] != "connected"),
    );
    assert_eq!(
        status["problems"],
        serde_json::json!([]),
        "an absent node must not be a problem for the others"
    );
}
