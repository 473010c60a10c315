//! `hopmesh hub session`.
#![cfg(test)]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use hub_netns_tests::Hub;
use netns_tests::{DEADLINE, Lab, as_nobody, wait_until};
use serde_json::Value;

use super::mosquitto::subscribe;

fn owners(sessions: &Value) -> Vec<&str> {
    let sessions = sessions.as_array().unwrap().iter();
    sessions
        .map(|session| session["owner"].as_str().unwrap())
        .collect()
}

#[test]
fn a_user_lists_and_removes_own_sessions_and_root_all() {
    let lab = Lab::new();
    let (a, ..) = lab.pair();
    let _hub = Hub::start(&a);
    // Every user can connect, as in /run/hopmesh.
    fs::set_permissions(a.state_dir(), Permissions::from_mode(0o755)).unwrap();
    for user in [0, 65534, 1001] {
        a.shell(&format!(
            "setpriv --reuid {user} mosquitto_sub -c -i logger -q 1 -t log -E"
        ));
    }
    let _connected = subscribe(&a, "-i panel -t log");
    let list = || a.json(&["hub", "session", "list"])["sessions"].take();
    wait_until("the loggers have disconnected", DEADLINE, || {
        list()[2]["disconnected_s"].as_u64()
    });
    let as_user = |words: &[&str]| {
        let command = [&["hub", "session"], words].concat();
        a.launch(&as_nobody(), &command, None).done(DEADLINE)
    };

    let own: Value = serde_json::from_str(&as_user(&["list"]).ok()).unwrap();
    assert_eq!(owners(&own["sessions"]), ["uid:65534"]);
    let foreign = as_user(&["remove", "logger", "--owner", "uid:0"]);
    assert!(foreign.stderr.contains("may not"), "{foreign:?}");
    let hidden = as_user(&["remove", "panel"]);
    assert!(hidden.stderr.contains("there is no session"), "{hidden:?}");
    let ambiguous = a.hopmesh(&["hub", "session", "remove", "logger"]);
    assert!(ambiguous.stderr.contains("--owner"), "{ambiguous:?}");

    let _ = as_user(&["remove", "logger"]).ok();
    a.json(&["hub", "session", "remove", "--abandoned", "1h"]);
    assert_eq!(owners(&list()), ["uid:0", "uid:1001", "uid:0"]);
    let removed = a.json(&["hub", "session", "remove", "--abandoned", "0s"]);
    assert_eq!(owners(&removed["removed"]), ["uid:0", "uid:1001"]);
    assert_eq!(list()[0]["client_id"], "panel");
}
