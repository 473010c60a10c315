//! Wires in the machine's own network.

use netns_tests::{AddOn, Lab, words};
use nsm_netns_tests::Nsm;
use serde_json::json;

#[test]
fn a_wire_reaches_a_machine_only_if_the_command_says_so() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let _manager = Nsm::start(&a);

    for command in [
        "offer db",
        "offer db --ethernet",
        "offer db --through app=filter",
        "connect db",
        "connect mesh",
    ] {
        for lifetime in ["--foreground", "--permanent", ""] {
            let line = format!("wire {command} {lifetime}");
            let done = a.hopmesh(&words(line.trim_end()));
            assert!(
                done.code == Some(1) && done.stderr.contains("add --host"),
                "{done:?}"
            );
        }
    }
    assert_eq!(
        a.json(&["wire", "list"]),
        json!({ "wires": [], "services": [], "permanent": [] })
    );

    let client = a.container("client");
    let agent = |line: &str| AddOn::start(&a, &[], &words(&format!("wire {line} --foreground")));
    let _offer = agent("offer db --addresses 10.9.0.0/24 --host");
    let _wire = agent(&format!("connect db --netns {}", client.namespace()));
    client.must_ping([10, 9, 0, 1].into());
}
