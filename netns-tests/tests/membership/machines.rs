//! `machines`, the removal of a lost phone by an admin, `promote` and `demote`.

use netns_tests::{DEADLINE, Guest, Lab, Machine, wait_until, words};
use serde_json::Value;

/// Waits until a machine describes another one in this way.
fn shows(at: &Machine, name: &str, what: &str, matches: impl Fn(&Value) -> bool) {
    wait_until(
        &format!("{} shows that {name} {what}", at.name()),
        2 * DEADLINE,
        || {
            let list = at.json(&["machines"]);
            list["machines"]
                .as_array()?
                .iter()
                .any(|it| it["name"] == name && matches(it))
                .then_some(())
        },
    );
}

#[test]
fn an_admin_sees_and_removes_a_phone_whose_host_is_off() {
    let lab = Lab::new();
    let (a, founder, b, _) = lab.pair();
    let pocket = lab.machine("pocket");
    let added = b.json(&["guest", "add", "phone"]);
    let _phone = Guest::up(&pocket, added["configuration"].as_str().unwrap());
    let pings = || {
        pocket
            .run(&["ping", "-c", "1", "-W", "1", &founder.v4.to_string()])
            .code
            == Some(0)
    };
    wait_until("the phone reaches a", DEADLINE, || pings().then_some(()));
    shows(&a, "phone", "is online", |phone| {
        phone["is_online"] == true && phone["host"] == "b"
    });
    let refused = a.hopmesh(&["rename", "phone", "mobile"]);
    assert!(
        refused.stderr.contains("run this command on b"),
        "{refused:?}"
    );
    assert_eq!(
        b.json(&["rename", "phone", "mobile"])["former_name"],
        "phone"
    );
    shows(&a, "mobile", "is online", |phone| {
        phone["is_online"] == true
    });
    wait_until("the renamed phone reaches a", DEADLINE, || {
        pings().then_some(())
    });

    let _ = b.stop();
    let _ = a.stop();
    a.run_node(&["up"]);
    let host = a.json(&["machines", "show", "b"]);
    assert!(
        host["is_online"] == false && host["last_seen_s"].is_number(),
        "{host}"
    );
    assert!(
        host["system"].is_string() && host["version"] == a.status()["version"],
        "{host}"
    );
    assert_eq!(a.json(&["revoke", "mobile"])["host"], "b");

    b.run_node(&["up"]);
    shows(&b, "b", "has no guests", |host| {
        host["guests"] == serde_json::json!([])
    });
    assert!(!pings());
}

#[test]
fn a_member_is_promoted_and_demoted_without_a_restart() {
    let lab = Lab::new();
    let (a, founder, b, _) = lab.pair();
    shows(&b, "a", "holds the root key", |founder| {
        founder["has_root_key"] == true
    });
    let refused = b.hopmesh(&["promote", "b"]);
    assert!(
        refused.code == Some(1) && refused.stderr.contains("run the command on a,"),
        "{refused:?}"
    );

    let _ = a.hopmesh(&["promote", "b"]).ok();
    shows(&b, "b", "is an admin", |own| own["roles"][0] == "admin");
    let c = lab.machine("c");
    c.join(&b.invite(&[]));
    shows(&a, "c", "was admitted by b", |member| {
        member["signed_by"] == "b"
    });

    assert_eq!(a.json(&["demote", "b"])["kept_members"][0], "c");
    shows(&b, "b", "is a member", |own| own["roles"][0] == "member");
    assert_eq!(b.hopmesh(&["invite"]).code, Some(1));
    shows(&a, "c", "is online", |member| member["is_online"] == true);
    c.must_ping(founder.v4.into());
}

#[test]
fn tags_are_added_and_removed_singly() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    a.json(&words("tag b prod web"));

    a.json(&words("tag b --add db --add eu --remove web"));

    let expected = serde_json::json!(["db", "eu", "prod"]);
    shows(&b, "b", "has the tags", |own| own["tags"] == expected);
}
