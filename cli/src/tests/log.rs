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
        entry: Some(7),
        is_unlogged: false,
    };
    let unlogged = api::LogEvent {
        time_unix: u64::MAX,
        text: text("revoked\x1b nas"),
        is_unlogged: true,
        ..api::LogEvent::default()
    };
    let gap = api::LogGap {
        reason: api::GapReason::Missing.into(),
        admin: Some(text("desk")),
        admin_id: Some(text("c0c1")),
        count: 2,
        text: text("this machine has not received 2 entries of desk"),
    };
    api::LogReply {
        events: vec![tagged, unlogged],
        earlier: 3,
        gaps: vec![gap],
    }
}

#[test]
fn the_log_shows_events_and_then_gaps() {
    let daemon = FakeDaemon::new().on(|_: api::LogRequest| Ok(reply()));
    let expected = [
        "TIME (UTC)        BY      EVENT",
        "2027-01-15 08:00  laptop  tagged web with prod",
        "?                 -       [no entry] revoked nas",
        "(3 earlier; --count 0 shows all)",
        "! Gap: this machine has not received 2 entries of desk.",
    ];
    assert_eq!(
        daemon.run(&["log"]).out.lines().collect::<Vec<_>>(),
        expected
    );
    let wide = daemon.run(&["log", "--wide"]).out;
    assert!(
        wide.contains("2027-01-15 08:00:05  laptop  a0a1a2a3a4  7      b0b1b2b3b4  tagged"),
        "{wide}"
    );
}

#[test]
fn the_json_form_has_every_field() {
    let output = FakeDaemon::new()
        .on(|_: api::LogRequest| Ok(reply()))
        .run(&["log", "--json"])
        .json();
    let event = json!({
        "time_unix": 1_800_000_005, "by": "laptop", "by_id": "a0a1a2a3a4a5a6a7", "action": "tagged", "subject": "web",
        "subject_id": "b0b1b2b3b4b5b6b7", "details": { "tags": "prod" }, "text": "tagged web with prod", "entry": 7,
        "is_unlogged": false,
    });
    let gap = json!({
        "reason": "missing", "admin": "desk", "admin_id": "c0c1", "count": 2,
        "text": "this machine has not received 2 entries of desk",
    });
    assert_eq!(
        (&output["events"][0], &output["earlier"], &output["gaps"]),
        (&event, &json!(3), &json!([gap]))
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
