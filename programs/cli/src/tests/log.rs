//! Tests of `log`.

use serde_json::json;

use super::{FakeDaemon, assert_sends, hopmesh};

fn reply() -> api::LogReply {
    let text = str::to_owned;
    let tagged = api::LogEvent {
        time_unix: 1_800_000_005,
        by: Some(text("laptop")),
        by_id: Some(text("a0a1a2a3a4a5a6a7")),
        action: text("tagged"),
        subject: text("web"),
        subject_id: Some(text("b0b1b2b3b4b5b6b7")),
        details: [(text("tags"), text("prod"))].into(),
        text: text("tagged web with prod"),
        entry_id: text("e0e1e2e3e4e5e6e7"),
        asked_by_user: Some(text("ana")),
        is_of_root: true,
        ..api::LogEvent::default()
    };
    let void = api::LogEvent {
        time_unix: u64::MAX,
        text: text("revoked\x1b nas"),
        asked_by_machine: Some(text("nas")),
        is_void: true,
        ..api::LogEvent::default()
    };
    api::LogReply {
        events: vec![tagged, void],
        earlier: 3,
        gaps: vec![],
    }
}

#[test]
fn the_log_shows_who_asked_and_marks_void_entries() {
    let daemon = FakeDaemon::new().on(|_: api::LogRequest| Ok(reply()));
    let expected = [
        "TIME (UTC)        ENTRY       BY      ASKED BY  EVENT",
        "2027-01-15 08:00  e0e1e2e3e4  laptop  ana       tagged web with prod",
        "?                 -           -       node:nas  [void] revoked nas",
        "(3 earlier; --count 0 shows all)",
    ];
    assert_eq!(
        daemon.run(&["log"]).out.lines().collect::<Vec<_>>(),
        expected
    );

    let wide = daemon.run(&["log", "--wide"]).out;
    let details = "08:00:05  e0e1e2e3e4  laptop  a0a1a2a3a4  root  ana       b0b1b2b3b4  tagged";
    assert!(wide.contains(details), "{wide}");
}

#[test]
fn the_json_form_has_every_field() {
    let output = FakeDaemon::new()
        .on(|_: api::LogRequest| Ok(reply()))
        .run(&["log", "--json"])
        .json();
    let event = json!({
        "time_unix": 1_800_000_005, "by": "laptop", "by_id": "a0a1a2a3a4a5a6a7", "action": "tagged", "subject": "web",
        "subject_id": "b0b1b2b3b4b5b6b7", "details": { "tags": "prod" }, "text": "tagged web with prod", "entry": null,
        "is_unlogged": false, "entry_id": "e0e1e2e3e4e5e6e7", "asked_by_user": "ana", "asked_by_machine": null,
        "asked_by_machine_id": null, "asked_by_owner": null, "is_of_root": true, "is_void": false,
    });
    assert_eq!(
        (&output["events"][0], &output["earlier"]),
        (&event, &json!(3))
    );
}

#[test]
fn filters_are_sent_to_the_daemon() {
    let sends = assert_sends::<api::LogRequest, api::LogReply>;
    sends(
        &["log"],
        api::LogRequest {
            count: 20,
            ..<_>::default()
        },
    );
    sends(
        &["log", "web", "-n", "5"],
        api::LogRequest {
            machine: Some("web".to_owned()),
            since_unix: 0,
            count: 5,
        },
    );
    sends(
        &["log", "--since", "2027-01-15"],
        api::LogRequest {
            since_unix: 1_799_971_200,
            ..<_>::default()
        },
    );
    sends(&["log", "--since", "99999d"], api::LogRequest::default());
    for wrong in ["yesterday", "2027-02-30", "7"] {
        assert_eq!(hopmesh(&["log", "--since", wrong]).code, 2, "{wrong}");
    }
}
