//! Local users without root look at a node.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use netns_tests::{Done, Lab, Machine, refused};

/// Runs a command as an ordinary user, who can reach the socket as in /run/hopmesh.
fn user_runs(machine: &Machine, words: &str) -> Done {
    fs::set_permissions(machine.state_dir(), Permissions::from_mode(0o755))
        .expect("the test created this folder");
    machine.nobody_runs(&machine.state_dir(), &words.split(' ').collect::<Vec<_>>())
}

#[test]
fn any_user_may_look_until_the_owner_switches_that_off() {
    let lab = Lab::new();
    let (a, _, _b, _) = lab.pair();
    let looks = ["status", "peers", "services", "ping b -c 1"];
    for words in looks {
        let _ = user_runs(&a, words).ok();
    }
    refused(user_runs(&a, "ping b -c 1000 --interval-ms 0"), &["too many pings", "sudo"]);
    assert_eq!(a.json(&["ping", "b", "-c", "30", "--interval-ms", "0"])["received"], 30);

    a.configure("[viewers]\nenabled = false\n");
    a.json(&["reload"]);
    for words in looks {
        refused(user_runs(&a, words), &["user 65534 may not", "sudo"]);
    }
}

#[test]
fn a_viewer_cannot_build_the_link_of_an_open_network() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.run_node(&["up", "--open"]);
    assert_eq!(a.status()["network"]["id"], up.network);
    let shown = user_runs(&a, "status").ok();
    assert!(!shown.contains(&up.network) && !shown.contains("hopmesh1"), "{shown}");
    for words in ["network link", "network status", "invite"] {
        refused(user_runs(&a, words), &["sudo"]);
    }
}
