//! Tests of parsing requests, and of the replies and changes that are created from snapshots.

use futures_util::StreamExt;
use node::Output;
use tonic::Code;

use super::*;
use crate::metrics::tests::node_with_seed as node;

/// A snapshot of a node on which programs have put these records: names, values, and seconds until
/// they expire.
fn snapshot(seed: u8, records: &[(&str, &str, Option<u64>)]) -> Arc<AppRecords> {
    let mut node = node(seed);
    let mut now = clock::now();
    for (name, value, ttl_s) in records {
        let ttl = ttl_s.map(Duration::from_secs);
        node.directory_mut()
            .put_record(&name.parse().unwrap(), value.as_bytes(), ttl, now)
            .unwrap();
    }
    while !matches!(node.poll_output(now), Output::Wait(..))
        || !node.directory().has_current_app_records()
    {
        now += Duration::from_millis(1);
    }
    node.directory().app_records()
}

fn name(text: &str) -> AppRecordName {
    text.parse().unwrap()
}

#[test]
fn a_client_watches_a_prefix_or_a_name() {
    let request = |prefix: &str, name: Option<&str>| {
        let prefix = prefix.to_owned();
        let name = name.map(str::to_owned);
        Selection::parse(api::WatchRecordsRequest { prefix, name })
    };
    assert_eq!(
        request("hub/", None).unwrap(),
        Selection::Prefix("hub/".to_owned())
    );
    assert_eq!(
        request("", Some("hub/door")).unwrap(),
        Selection::Name(name("hub/door"))
    );
    for (prefix, name) in [
        ("hub/", "hub/door"),
        ("", "hub"),
        ("", "Hub/door"),
        ("", "hub/a b"),
    ] {
        let refused = request(prefix, Some(name)).unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{prefix} {name}");
    }
}

#[test]
fn a_record_has_its_owner_and_remaining_lifetime() {
    let held = snapshot(
        1,
        &[("hub/door", "open", None), ("hub/lease", "", Some(60))],
    );
    let [door, lease] = held.with_prefix("") else {
        panic!("{held:?}")
    };
    let expected = api::Record {
        name: "hub/door".to_owned(),
        owner: "a".to_owned(),
        owner_id: door.owner().to_string(),
        value: b"open".to_vec(),
        expires_s: None,
    };
    assert_eq!(message(door, clock::now()), expected);
    let expires = lease.expires.unwrap();
    let left_s = |before_ms| message(lease, expires - Duration::from_millis(before_ms)).expires_s;
    assert_eq!(
        [left_s(60_000), left_s(1500), left_s(0)],
        [Some(60), Some(1), Some(0)]
    );
    assert_eq!(
        message(lease, expires + Duration::from_secs(1)).expires_s,
        Some(0)
    );
}

#[test]
fn get_returns_the_records_of_a_name_or_not_found() {
    let held = snapshot(
        1,
        &[("hub/door", "open", None), ("hub/door/lock", "", None)],
    );
    let found = with_name(&held, &name("hub/door")).unwrap();
    assert_eq!(found.records.len(), 1);
    let refused = with_name(&held, &name("hub/window")).unwrap_err();
    assert_eq!(refused.code(), Code::NotFound);
    assert!(
        refused.message().contains("`hopmesh record list hub`"),
        "{}",
        refused.message()
    );
}

#[test]
fn a_long_list_comes_in_several_messages_and_an_empty_one_in_one() {
    let names: Vec<String> = (0..=LISTED_AT_ONCE)
        .map(|n| format!("n{}/{n}", n % 2))
        .collect();
    let records: Vec<_> = names
        .iter()
        .map(|name| (name.as_str(), "", Some(60)))
        .collect();
    let held = snapshot(1, &records);
    let lengths = |prefix: &str| -> Vec<usize> {
        let list = list(held.clone(), prefix.to_owned());
        list.inspect(|part| assert!(part.is_complete))
            .map(|part| part.records.len())
            .collect()
    };
    assert_eq!(lengths(""), [LISTED_AT_ONCE, 1]);
    assert_eq!(lengths("n1/"), [LISTED_AT_ONCE / 2]);
    assert_eq!(lengths("other/"), [0]);
}

#[test]
fn unchanged_records_are_not_reported_as_changes() {
    let before = snapshot(
        1,
        &[
            ("hub/a", "x", None),
            ("hub/b", "x", None),
            ("hub/c", "x", Some(60)),
            ("hub/d", "x", None),
        ],
    );
    let after = snapshot(
        1,
        &[
            ("hub/b", "y", None),
            ("hub/c", "x", Some(600)),
            ("hub/d", "x", Some(60)),
            ("hub/e", "", None),
        ],
    );
    let told = |before, after| -> Vec<_> {
        let changes = changes(before, after).into_iter();
        changes
            .map(|(kind, record)| (kind, record.name(), record.value()))
            .collect()
    };
    let [before, after] = [&before, &after].map(|snapshot| snapshot.with_prefix(""));
    let expected: [(_, _, &[u8]); 4] = [
        (RecordChangeKind::Removed, "hub/a", b"x"),
        (RecordChangeKind::Changed, "hub/b", b"y"),
        (RecordChangeKind::Changed, "hub/d", b"x"),
        (RecordChangeKind::Added, "hub/e", b""),
    ];
    assert_eq!(told(before, after), expected);
    assert!(told(after, after).is_empty());
}

#[test]
fn records_of_two_owners_with_one_name_are_different() {
    let [one, other] = [1, 2].map(|seed| snapshot(seed, &[("hub/a", "x", None)]));
    let [one, other] = [&one, &other].map(|snapshot| snapshot.with_prefix("")[0].clone());
    let mut both = [one.clone(), other.clone()];
    both.sort_by_key(AppRecord::owner);
    assert_eq!(
        changes(&both, std::slice::from_ref(&one)),
        [(RecordChangeKind::Removed, &other)]
    );
    assert_eq!(
        changes(std::slice::from_ref(&other), &both),
        [(RecordChangeKind::Added, &one)]
    );
}

/// A watch that has a control thread which has ended.
fn watcher(snapshots: Snapshots, selection: Selection, read_timeout: Duration) -> Watcher {
    let thread = ControlThread::for_program(mpsc::channel(1).0);
    Watcher {
        snapshots,
        selection,
        thread,
        read_timeout,
    }
}

fn line(change: Result<api::WatchRecordsReply, Status>) -> String {
    match change {
        Ok(change) => {
            let name = change.record.as_ref().map_or("", |record| &record.name);
            format!("{:?} {name}", change.change())
                .trim_end()
                .to_owned()
        }
        Err(end) => format!("{:?}", end.code()),
    }
}

#[tokio::test]
async fn a_watcher_gets_existing_records_and_then_each_change() {
    let before = snapshot(
        1,
        &[
            ("hub/a", "x", None),
            ("hub/b", "x", None),
            ("work/a", "x", None),
        ],
    );
    let after = snapshot(1, &[("hub/b", "y", None), ("hub/c", "x", None)]);
    for (selection, expected) in [
        (
            Selection::Prefix("hub/".to_owned()),
            &[
                "Added hub/a",
                "Added hub/b",
                "Present",
                "Removed hub/a",
                "Changed hub/b",
                "Added hub/c",
                "Unavailable",
            ][..],
        ),
        (
            Selection::Name(name("hub/a")),
            &["Added hub/a", "Present", "Removed hub/a", "Unavailable"],
        ),
    ] {
        let (sender, snapshots) = watch::channel(before.clone());
        let mut changes = watcher(snapshots, selection, READ_TIMEOUT)
            .stream()
            .map(line);
        let mut told = vec![];
        while told.last().is_none_or(|line| line != "Present") {
            told.push(changes.next().await.unwrap());
        }
        sender.send(after.clone()).unwrap();
        drop(sender);
        told.extend(changes.collect::<Vec<_>>().await);
        assert_eq!(told, expected);
    }
}

#[tokio::test]
async fn a_slow_watcher_is_asked_to_watch_again() {
    let (_sender, snapshots) =
        watch::channel(snapshot(1, &[("hub/a", "", None), ("hub/b", "", None)]));
    let watcher = watcher(snapshots, Selection::Prefix(String::new()), Duration::ZERO);
    let (replies, _unread) = mpsc::channel(1);
    let Err(end) = watcher.run(replies).await;
    let sentence = "the client reads changes too slowly: watch again";
    assert_eq!(
        (end.code(), end.message()),
        (Code::ResourceExhausted, sentence)
    );
}

#[tokio::test]
async fn a_client_that_disconnects_leaves_nothing_behind() {
    let (sender, snapshots) = watch::channel(snapshot(1, &[]));
    let mut changes = watcher(snapshots, Selection::Prefix(String::new()), READ_TIMEOUT).stream();
    assert!(changes.next().await.unwrap().is_ok());
    drop(changes);
    sender.closed().await;
}
