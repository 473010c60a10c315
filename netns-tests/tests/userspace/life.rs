//! A user starts, finds and stops a node.

use netns_tests::{DEADLINE, Lab};
use serde_json::json;

#[test]
fn a_node_without_privileges_answers_pings_and_names_and_keeps_its_mode() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let up = a.up();
    let joined = b.join_userspace(&a.invite(&[]));
    a.await_ping(joined.v4.into(), DEADLINE);
    for transport in ["+notcp", "+tcp"] {
        let answer = a.run(&["dig", "+short", transport, &format!("@{}", joined.v4), "a.home.internal"]).ok();
        assert_eq!(answer.trim(), up.v4.to_string());
    }
    b.stop();
    b.run_node(&["up"]);
    let status = b.status();
    assert_eq!((&status["is_userspace"], &status["problems"]), (&json!(true), &json!([])));
}
