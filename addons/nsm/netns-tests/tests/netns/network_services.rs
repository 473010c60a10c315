//! The manager of network services: registries, selection, contexts, users, leases and scale
//! (addons/nsm/reference.md).
//!
//! Most assertions are in clients/features.py, which calls the API directly.

use std::path::Path;
use std::time::Instant;

use netns_tests::{AddOn, DEADLINE, Lab, Machine, Underlay, wait_until};
use nsm_netns_tests::Nsm;

/// Runs a scenario with the managers in two state directories, and a container for each.
fn run(scenario: &str, sides: [(&Path, &Machine); 2]) {
    let python = crate::PYTHON.interpreter().expect("Python is installed");
    let script = format!("{}/clients/features.py", env!("CARGO_MANIFEST_DIR"));
    let mut words = vec![python.to_str().expect("UTF-8"), "-B", &script, scenario];
    words.extend(
        sides
            .iter()
            .flat_map(|(path, container)| [path.to_str().expect("UTF-8"), container.namespace()]),
    );
    print!("{}", sides[0].1.start(&words).done(10 * DEADLINE).ok());
}

fn on_two_machines(scenario: &str) {
    let (a, _, b, _) = Lab::new().pair_on(Underlay::V4);
    let _managers = [&a, &b].map(Nsm::start);
    run(
        scenario,
        [
            (&a.state_dir(), &a.container("c")),
            (&b.state_dir(), &b.container("s")),
        ],
    );
}

fn agent<'m>(on: &'m Machine, inside: &Machine, line: &str) -> AddOn<'m> {
    let line = format!("wire {line} --foreground --netns {}", inside.namespace());
    AddOn::start(on, &[], &line.split(' ').collect::<Vec<_>>())
}

fn await_no_wires(containers: [&Machine; 2]) {
    let is_empty = |inside: &&Machine| {
        inside
            .run(&["ip", "link", "show", "type", "tun"])
            .ok()
            .is_empty()
    };
    let began = Instant::now();
    wait_until("all wires are gone", 4 * DEADLINE, || {
        containers.iter().all(is_empty).then_some(())
    });
    println!("the wires were gone after {:.1?}", began.elapsed());
}

#[test]
fn registrations_are_visible_everywhere_owned_and_expiring() {
    on_two_machines("registries");
}

#[test]
fn endpoints_take_turns_and_clients_follow_the_matches() {
    on_two_machines("selection");
}

#[test]
fn the_endpoints_context_configures_both_devices_and_can_change() {
    on_two_machines("context");
}

#[test]
fn a_user_keeps_its_identity_and_limits_in_another_network() {
    let a = Lab::new().machine("a");
    a.up();
    let policy = a.folder().join("policy.toml");
    let rules = "[[allow]]\nfrom = 'node:a'\nto = 'offer:*'\n[[allow]]\nfrom = 'node:a uid/0'\nto \
        = 'wire:db'";
    let user = "[[allow]]\nfrom = 'node:a uid/65534'\nto = 'offer:granted'";
    std::fs::write(&policy, format!("default = 'deny'\n{rules}\n{user}\n")).unwrap();
    a.json(&["policy", "set", policy.to_str().unwrap()]);
    let _home = Nsm::start(&a);
    let _office = a.run_node_in("office", &["up", "--machine-name", "a"]);
    let programs = [
        a.launch_in("office", &["wire-helper"]),
        a.launch_in("office", &["nsm", "run"]),
    ];
    for program in &programs {
        assert!(
            program
                .wait_stderr(DEADLINE, |log| log.find(" is ready"))
                .is_some(),
            "{}",
            program.stderr()
        );
    }
    run(
        "users",
        [
            (&a.state_dir(), &a.container("c")),
            (&a.folder().join("office"), &a.container("s")),
        ],
    );
}

#[test]
fn both_ends_vanish_with_the_other_machine_and_return_with_it() {
    let (a, _, b, _) = Lab::new().pair();
    let _managers = [&a, &b].map(Nsm::start);
    let client = a.container("c");
    let server = b.container("s");
    let _offer = agent(&b, &server, "offer db --addresses 10.9.0.0/24");
    wait_until("a has the offer", DEADLINE, || {
        (a.json(&["nsm", "status"])["endpoints"][0]["node"] == "b").then_some(())
    });
    let _wire = agent(&a, &client, "connect db");
    // The wire of a killed client takes as long to end, so the same wait tests it. A restarted
    // client's wire stays.
    let third = a.container("t");
    let mut restarted = agent(&a, &third, "connect mesh");
    let device = || third.run(&["ip", "-oneline", "-4", "address"]).ok();
    let before = device();
    restarted.restart();
    agent(&a, &client, "connect mesh").kill();
    b.unplug();
    await_no_wires([&client, &server]);
    assert_eq!(device(), before);
    b.plug();
    let ping = || {
        client
            .run(&["ping", "-c1", "-W0.2", "10.9.0.1"])
            .code
            .filter(|code| *code == 0)
    };
    wait_until("the wire is back", 2 * DEADLINE, ping);
}

mod long {
    use super::*;

    /// Prints the times of the requests, which depend on the load of the machine.
    #[test]
    fn a_thousand_wires_open_and_end_with_their_process() {
        let (a, _, b, _) = Lab::new().pair();
        let _managers = [&a, &b].map(Nsm::start);
        let client = a.container("c");
        let server = b.container("s");
        let _offer = agent(&b, &server, "offer db --addresses 10.9.0.0/20");
        run(
            "thousand",
            [(&a.state_dir(), &client), (&b.state_dir(), &server)],
        );
        await_no_wires([&client, &server]);
    }
}
