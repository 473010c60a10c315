//! Tests of `record`: requests, JSON and text output.

use api::RecordChangeKind;
use serde_json::{Value, json};
use tonic::Status;

use super::{FakeDaemon, assert_sends};

fn record(name: &str, owner: &str, value: &[u8], expires_s: Option<u32>) -> api::Record {
    api::Record {
        name: name.to_owned(),
        owner: owner.to_owned(),
        owner_id: format!("id-{owner}"),
        value: value.to_vec(),
        expires_s,
    }
}

/// A text, a lease, data that is not text, and a text that would not fit on a line.
fn records() -> Vec<api::Record> {
    vec![
        record("notes/door", "a", b"open\n", None),
        record("notes/door", "b", b"closed", Some(65)),
        record("notes/key", "a", &[0, 255, 16], None),
        record("notes/poem", "a", "one\ttwo\n".repeat(20).as_bytes(), None),
    ]
}

/// A daemon that has these records.
fn daemon(records: Vec<api::Record>, is_complete: bool) -> FakeDaemon {
    let all = records.clone();
    FakeDaemon::new()
        .on(move |request: api::GetRecordRequest| {
            let found = all
                .iter()
                .filter(|record| record.name == request.name)
                .cloned();
            match found.collect::<Vec<_>>() {
                none if none.is_empty() => {
                    Err(Status::not_found("no machine has a record notes/x"))
                }
                records => Ok(api::GetRecordReply { records }),
            }
        })
        .on_stream(move |request: api::ListRecordsRequest| {
            let wanted = records
                .iter()
                .filter(|record| record.name.starts_with(&request.prefix))
                .cloned();
            let wanted: Vec<api::Record> = wanted.collect();
            // Two messages, and one for an empty list.
            let parts = wanted
                .chunks(wanted.len().div_ceil(2).max(1))
                .map(<[_]>::to_vec);
            let parts = if wanted.is_empty() {
                vec![vec![]]
            } else {
                parts.collect()
            };
            parts
                .into_iter()
                .map(|records| {
                    Ok(api::ListRecordsReply {
                        records,
                        is_complete,
                    })
                })
                .collect()
        })
}

#[test]
fn list_prints_a_table_with_truncated_values() {
    let done = daemon(records(), true).run(&["record", "list"]);
    let golden = "\
NAME        OWNER  EXPIRES    VALUE
notes/door  a      -          open
notes/door  b      1 min 5 s  closed
notes/key   a      -          3 B: 00ff10
notes/poem  a      -          one two one two one two one two one two one two …
";
    assert_eq!(
        (done.code, done.out.as_str(), done.err.as_str()),
        (0, golden, "")
    );
}

#[test]
fn list_gives_advice_when_it_is_empty_or_incomplete() {
    let out = daemon(records(), true)
        .run(&["record", "list", "other"])
        .out;
    assert!(
        out.starts_with("No records yet: `hopmesh --state-dir "),
        "{out}"
    );
    let done = daemon(records(), false).run(&["record", "list", "notes"]);
    let last = done.out.lines().last().unwrap();
    assert!(
        last.starts_with("This machine holds only a part of all records: `hopmesh "),
        "{last}"
    );
    assert_eq!(done.out.lines().count(), 6, "{}", done.out);
}

fn json_of(name: &str, owner: &str, value: Value, value_base64: &str, expires_s: Value) -> Value {
    json!({
        "name": name, "owner": owner, "owner_id": format!("id-{owner}"), "value": value,
        "value_base64": value_base64, "expires_s": expires_s,
    })
}

#[test]
fn json_has_each_value_as_bytes_and_as_text_if_valid() {
    let daemon = daemon(records()[..3].to_vec(), true);
    let [open, closed, key] = [
        json_of("notes/door", "a", json!("open\n"), "b3Blbgo=", json!(null)),
        json_of("notes/door", "b", json!("closed"), "Y2xvc2Vk", json!(65)),
        json_of("notes/key", "a", json!(null), "AP8Q", json!(null)),
    ];
    let list = json!({ "records": [open, closed, key], "is_complete": true });
    assert_eq!(daemon.run(&["record", "list", "--json"]).json(), list);
    let get = |words: &[&str]| {
        daemon
            .run(&[&["record", "get", "notes/door", "--json"], words].concat())
            .json()
    };
    assert_eq!(
        get(&[]),
        json!({ "name": "notes/door", "records": [open, closed] })
    );
    assert_eq!(
        get(&["--owner", "B"]),
        json!({ "name": "notes/door", "records": [closed] })
    );
}

#[test]
fn get_prints_one_value() {
    let daemon = daemon(records(), true);
    let get = |words: &[&str]| daemon.run(&[&["record", "get"], words].concat());
    // A terminal gets a line break after the value.
    assert_eq!(
        get(&["notes/door", "--owner", "b"]).out.trim_end(),
        "closed"
    );
    for (words, sentence) in [
        (
            &["notes/door"][..],
            "a and b each have a record notes/door: choose one with --owner MACHINE",
        ),
        (
            &["notes/door", "--owner", "c"],
            "c has no record notes/door: there are records of a and b",
        ),
        (&["notes/x"], "no machine has a record notes/x"),
    ] {
        let done = get(words);
        let golden = format!("hopmesh: {sentence}\n");
        assert_eq!(
            (done.code, done.out.as_str(), done.err.as_str()),
            (1, "", golden.as_str())
        );
    }
}

#[test]
fn arguments_of_put_and_delete_reach_the_daemon() {
    let put = |value: &str, ttl_s| api::PutRecordRequest {
        name: "notes/door".to_owned(),
        value: value.into(),
        ttl_s,
    };
    for (words, request) in [
        (&["open"][..], put("open", None)),
        (&["", "--ttl", "60"], put("", Some(60))),
        (&["-5", "--ttl", "10m"], put("-5", Some(600))),
        (&["--", "--open"], put("--open", None)),
    ] {
        assert_sends::<_, api::PutRecordReply>(
            &[&["record", "put", "notes/door"], words].concat(),
            request,
        );
    }
    let request = api::DeleteRecordRequest {
        name: "notes/door".to_owned(),
    };
    assert_sends::<_, api::DeleteRecordReply>(&["record", "remove", "notes/door"], request);
}

#[test]
fn put_and_delete_print_a_confirmation() {
    let daemon = FakeDaemon::new()
        .on(|_: api::PutRecordRequest| Ok(api::PutRecordReply {}))
        .on(|_: api::DeleteRecordRequest| Ok(api::DeleteRecordReply {}));
    for (words, said) in [
        (
            &["record", "put", "notes/door", "open"][..],
            "Stored the record notes/door.\n",
        ),
        (
            &["record", "remove", "notes/door"],
            "Removed the record notes/door.\n",
        ),
    ] {
        assert_eq!(daemon.run(words).out, said);
        let json = daemon.run(&[words, &["--json"]].concat()).json();
        assert_eq!(json, json!({ "ok": true, "name": "notes/door" }));
    }
}

/// A daemon that sends changes and then stops.
fn changing() -> FakeDaemon {
    let change = |kind: RecordChangeKind, record| api::WatchRecordsReply {
        change: kind.into(),
        record,
    };
    let door = |value: &[u8]| Some(record("notes/door", "a", value, None));
    let changes = [
        change(RecordChangeKind::Added, door(b"open")),
        change(RecordChangeKind::Present, None),
        change(RecordChangeKind::Changed, door(&[0])),
        change(RecordChangeKind::Removed, door(&[0])),
    ];
    FakeDaemon::new().on_stream(move |_: api::WatchRecordsRequest| {
        let end = Err(Status::unavailable("the daemon is going down"));
        changes.iter().cloned().map(Ok).chain([end]).collect()
    })
}

#[test]
fn watch_prints_existing_records_and_then_each_change() {
    let done = changing().run(&["record", "watch"]);
    let golden = "\
+ notes/door of a: open
-- that is what there is; changes follow --
~ notes/door of a: 1 B: 00
- notes/door of a: 1 B: 00
";
    assert_eq!(done.out, golden);
    assert_eq!(
        (done.code, done.err.as_str()),
        (1, "hopmesh: the daemon is going down\n")
    );
    let done = changing().run(&["record", "watch", "--json"]);
    let lines: Vec<Value> = done
        .out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let door = |value, value_base64| json_of("notes/door", "a", value, value_base64, json!(null));
    assert_eq!(
        lines,
        [
            json!({ "change": "added", "record": door(json!("open"), "b3Blbg==") }),
            json!({ "change": "present", "record": null }),
            json!({ "change": "changed", "record": door(json!("\0"), "AA==") }),
            json!({ "change": "removed", "record": door(json!("\0"), "AA==") }),
            json!({ "error": "the daemon is going down", "code": "unavailable" }),
        ]
    );
}

#[test]
fn watch_asks_for_one_name_for_a_namespace_or_for_all() {
    let request = |prefix: &str, name: Option<&str>| api::WatchRecordsRequest {
        prefix: prefix.to_owned(),
        name: name.map(str::to_owned),
    };
    for (words, wanted) in [
        (&["record", "watch"][..], request("", None)),
        (&["record", "watch", "Notes"], request("notes/", None)),
        (
            &["record", "watch", "notes/Door"],
            request("", Some("notes/Door")),
        ),
    ] {
        let (sender, asked) = std::sync::mpsc::channel();
        let daemon = FakeDaemon::new().on_stream(move |request: api::WatchRecordsRequest| {
            sender.send(request).unwrap();
            Vec::<Result<api::WatchRecordsReply, _>>::new()
        });
        assert_eq!(
            (daemon.run(words).code, asked.recv().unwrap()),
            (1, wanted),
            "a watch that ends must fail"
        );
    }
}
