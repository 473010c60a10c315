//! Application records: put, replaced, deleted, expired, and seen by others, also after machines
//! were off.

use crate::lab::{Disk, Lab, UNIX_S};
use crate::sharding;
use component::state::StateFile;
use directory::AppRecordError;
use directory::limits::LEASES_DELAY;
use ed25519_dalek::Signer;
use node::fixture::Internals;
use node::{DropReason, Node};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::record::{
    APP_LEASE_TTL_S_MAX, APP_RECORD_LENGTH_MAX, AppRecordName, Body, OWNER_APP_LEASES_MAX,
    key_of_app_record,
};
use wire::{Kind, NodeId, cbor};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn name(text: &str) -> AppRecordName {
    text.parse().unwrap()
}

/// Puts a record; without a time to live it is permanent.
pub(super) fn put(
    lab: &mut Lab,
    at: usize,
    text: &str,
    value: &str,
    ttl_s: Option<u64>,
) -> Result<(), AppRecordError> {
    let ttl = ttl_s.map(Duration::from_secs);
    lab.command(at, |node, now| {
        node.directory_mut()
            .put_record(&name(text), value.as_bytes(), ttl, now)
    })
}

fn delete(lab: &mut Lab, at: usize, text: &str) -> Result<(), AppRecordError> {
    lab.command(at, |node, now| {
        node.directory_mut().delete_record(&name(text), now)
    })
}

/// The records under a name that a machine knows: the owners' names and the values.
pub(super) fn seen(lab: &Lab, at: usize, text: &str) -> Vec<(String, String)> {
    let records = lab.node(at).directory().app_records();
    let value = |value: &[u8]| String::from_utf8(value.to_vec()).unwrap();
    let records = records.with_name(&name(text)).iter();
    records
        .map(|record| (record.owner_name.to_string(), value(record.value())))
        .collect()
}

fn of(owner: &str, value: &str) -> Vec<(String, String)> {
    vec![(owner.to_owned(), value.to_owned())]
}

#[test]
fn a_record_is_visible_to_all_until_it_is_deleted() {
    let mut lab = Lab::with(&["b", "c"]);
    for value in ["open", "closed", ""] {
        put(&mut lab, 1, "hub/door", value, None).unwrap();
        lab.run(SECOND);
        (0..3).for_each(|at| assert_eq!(seen(&lab, at, "hub/door"), of("b", value), "{at}"));
    }
    // A lease replaces a permanent record, and the other way round.
    for (value, ttl_s) in [("lease", Some(60)), ("permanent", None)] {
        put(&mut lab, 1, "hub/door", value, ttl_s).unwrap();
        lab.run(SECOND);
        for at in 0..3 {
            assert_eq!(seen(&lab, at, "hub/door"), of("b", value), "{at}");
            let records = lab.node(at).directory().app_records();
            assert_eq!(
                records.with_prefix("")[0].expires.is_some(),
                ttl_s.is_some()
            );
            assert!(records.is_complete() && records.is_complete_for(&name("hub/window")));
        }
    }
    put(&mut lab, 2, "hub/door", "mine", Some(60)).unwrap();
    lab.run(SECOND);
    let mut owners = [
        (lab.id(1), "permanent".to_owned()),
        (lab.id(2), "mine".to_owned()),
    ];
    owners.sort();
    for at in 0..3 {
        let values: Vec<String> = seen(&lab, at, "hub/door")
            .into_iter()
            .map(|(_, value)| value)
            .collect();
        assert!(
            values.iter().eq(owners.iter().map(|(_, value)| value)),
            "in the order of the owners' ids"
        );
    }
    delete(&mut lab, 1, "hub/door").unwrap();
    lab.run(SECOND);
    (0..3).for_each(|at| assert_eq!(seen(&lab, at, "hub/door"), of("c", "mine"), "{at}"));
    let refused = Err(AppRecordError::NotFound(name("hub/door")));
    assert_eq!(
        delete(&mut lab, 1, "hub/door"),
        refused,
        "a deleted record must not be found"
    );
    assert_eq!(
        delete(&mut lab, 0, "hub/door"),
        refused,
        "another machine's record must not be deletable"
    );
    delete(&mut lab, 2, "hub/door").unwrap();
    lab.run(SECOND);
    (0..3).for_each(|at| assert_eq!(seen(&lab, at, "hub/door"), [], "{at}"));
}

#[test]
fn a_reader_learns_whether_a_newer_snapshot_follows() {
    let mut lab = Lab::new();
    lab.run(SECOND);
    let is_current = |lab: &Lab| lab.node(0).directory().has_current_app_records();
    put(&mut lab, 0, "hub/a", "x", None).unwrap();
    assert!(is_current(&lab) && seen(&lab, 0, "hub/a") == of("a", "x"));
    put(&mut lab, 0, "hub/b", "x", None).unwrap();
    assert!(
        !is_current(&lab) && seen(&lab, 0, "hub/b").is_empty(),
        "snapshots must be rate-limited"
    );
    lab.run(SECOND);
    assert!(is_current(&lab) && seen(&lab, 0, "hub/b") == of("a", "x"));
}

#[test]
fn a_lease_ends_when_its_program_or_its_node_dies() {
    let mut lab = Lab::with(&["b", "c"]);
    for _ in 0..4 {
        put(&mut lab, 1, "work/slot", "running", Some(10)).unwrap();
        lab.run(8 * SECOND);
        (0..3).for_each(|at| assert_eq!(seen(&lab, at, "work/slot"), of("b", "running"), "{at}"));
    }
    lab.run(4 * SECOND);
    (0..3).for_each(|at| {
        assert_eq!(
            seen(&lab, at, "work/slot"),
            [],
            "the lease must expire without renewal: {at}"
        )
    });
    put(&mut lab, 1, "work/slot", "running", Some(10)).unwrap();
    lab.run(SECOND);
    lab.pause(1);
    lab.run(7 * SECOND);
    assert_eq!(seen(&lab, 0, "work/slot"), of("b", "running"));
    lab.run(4 * SECOND);
    assert!(
        [0, 2]
            .into_iter()
            .all(|at| seen(&lab, at, "work/slot").is_empty())
    );
}

#[test]
fn permanent_records_survive_restarts_and_the_absence_of_their_owner() {
    let mut lab = Lab::with(&["b", "c"]);
    put(&mut lab, 1, "work/web", "one", None).unwrap();
    // Wait until the other nodes have written the record to disk.
    lab.run(40 * SECOND);
    (0..3).for_each(|at| lab.pause(at));
    lab.run(DAY);
    lab.restart(0);
    lab.restart(2);
    lab.run(5 * SECOND);
    assert!(
        [0, 2]
            .into_iter()
            .all(|at| seen(&lab, at, "work/web") == of("b", "one"))
    );
    // The owner has only its own list left.
    lab[1].disk.files.remove(&StateFile::Leases);
    lab.restart(1);
    assert_eq!(seen(&lab, 1, "work/web"), of("b", "one"));
    lab.run(5 * SECOND);
    put(&mut lab, 1, "work/web", "two", None).unwrap();
    lab.run(SECOND);
    (0..3).for_each(|at| assert_eq!(seen(&lab, at, "work/web"), of("b", "two"), "{at}"));
    // A record that its owner no longer knows is outdated.
    lab[1].disk.files.remove(&StateFile::Leases);
    lab[1].disk.files.remove(&StateFile::AppRecords);
    lab.restart(1);
    lab.run(10 * SECOND);
    (0..3).for_each(|at| assert_eq!(seen(&lab, at, "work/web"), [], "{at}"));
}

/// Switches all machines off for some time, after they have written their state.
fn rest(lab: &mut Lab, days: u32) {
    lab.run(60 * SECOND);
    (0..lab.machines().len()).for_each(|at| lab.pause(at));
    lab.run(DAY * days);
}

#[test]
fn a_deleted_record_does_not_come_back_with_a_machine_that_was_away() {
    let mut lab = Lab::with(&["b", "c"]);
    put(&mut lab, 1, "work/old", "x", None).unwrap();
    put(&mut lab, 1, "work/kept", "y", None).unwrap();
    lab.run(40 * SECOND);
    lab.pause(2);
    delete(&mut lab, 1, "work/old").unwrap();
    rest(&mut lab, 30);
    // The owner stays away, and the machine that has missed the deletion returns.
    lab.restart(2);
    assert_eq!(
        seen(&lab, 2, "work/old"),
        of("b", "x"),
        "the returning machine must still have its old copy"
    );
    lab.restart(0);
    lab.run(20 * SECOND);
    for at in [0, 2] {
        assert_eq!(seen(&lab, at, "work/old"), [], "{at}");
        assert_eq!(seen(&lab, at, "work/kept"), of("b", "y"), "{at}");
    }
    // After more than 400 days, nodes have forgotten the deletion and distrust their stored copies.
    rest(&mut lab, 401);
    lab.restart(0);
    lab.restart(2);
    lab.run(20 * SECOND);
    assert!(
        [0, 2]
            .into_iter()
            .all(|at| seen(&lab, at, "work/kept").is_empty())
    );
    lab.restart(1);
    lab.run(20 * SECOND);
    (0..3).for_each(|at| {
        assert_eq!(
            (seen(&lab, at, "work/kept"), seen(&lab, at, "work/old")),
            (of("b", "y"), vec![]),
            "{at}"
        );
    });
}

#[test]
fn a_revoked_node_loses_its_records() {
    let mut lab = Lab::with(&["b", "c"]);
    put(&mut lab, 1, "hub/a", "x", None).unwrap();
    put(&mut lab, 1, "hub/b", "x", Some(600)).unwrap();
    lab.run(SECOND);
    assert_eq!(seen(&lab, 2, "hub/b"), of("b", "x"));
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    for at in [0, 2] {
        assert_eq!(
            lab.node(at).directory().app_records().with_prefix(""),
            [],
            "{at}"
        );
        let held = |node: &mut Node, _| {
            node.components()
                .directory
                .registry()
                .iter()
                .filter(|r| r.body().kind.can_be_withdrawn())
                .count()
        };
        assert_eq!(
            lab.command(at, held),
            0,
            "no record of the revoked node must remain"
        );
    }
    assert_eq!(
        put(&mut lab, 1, "hub/a", "y", None),
        Err(AppRecordError::Revoked)
    );
    assert_eq!(delete(&mut lab, 1, "hub/a"), Err(AppRecordError::Revoked));
}

#[test]
fn a_record_above_the_quota_is_rejected_with_advice() {
    let mut lab = Lab::new();
    let long = "x".repeat(APP_RECORD_LENGTH_MAX - "hub/x".len());
    assert_eq!(put(&mut lab, 0, "hub/x", &long, None), Ok(()));
    assert_eq!(
        put(&mut lab, 0, "hub/xy", &long, None),
        Err(AppRecordError::TooLong)
    );
    for ttl_s in [0, 4, u64::from(APP_LEASE_TTL_S_MAX) + 1, u64::MAX] {
        assert_eq!(
            put(&mut lab, 0, "hub/x", "", Some(ttl_s)),
            Err(AppRecordError::Ttl),
            "{ttl_s}"
        );
    }
    delete(&mut lab, 0, "hub/x").unwrap();
    let each = directory::limits::NAMESPACE_RECORDS_MAX;
    for (namespace, n) in
        (0..OWNER_APP_LEASES_MAX / each).flat_map(|s| (0..each).map(move |n| (s, n)))
    {
        assert_eq!(
            put(&mut lab, 0, &format!("n{namespace}/{n}"), "", Some(600)),
            Ok(())
        );
    }
    let full = AppRecordError::NamespaceFull("n0".to_owned());
    assert_eq!(
        put(&mut lab, 0, "n0/more", "", Some(600)),
        Err(full.clone())
    );
    assert_eq!(
        put(&mut lab, 0, "n0/more", "", None),
        Err(full),
        "permanent records must count towards the namespace"
    );
    assert_eq!(
        put(&mut lab, 0, "n0/7", "changed", Some(600)),
        Ok(()),
        "an existing record must stay writable"
    );
    assert_eq!(
        put(&mut lab, 0, "other/x", "", Some(600)),
        Err(AppRecordError::TooManyNames)
    );
    assert_eq!(
        put(&mut lab, 0, "other/x", "", None),
        Ok(()),
        "permanent records must have their own quota"
    );
    delete(&mut lab, 0, "n0/7").unwrap();
    assert_eq!(
        put(&mut lab, 0, "n0/more", "", Some(600)),
        Err(AppRecordError::TooManyNames)
    );
    assert_eq!(put(&mut lab, 0, "n0/7", "", Some(600)), Ok(()));
}

/// Signs a record for `owner` with any key.
fn forged(owner: NodeId, payload: Vec<u8>, ttl_s: u32, key: &ed25519_dalek::SigningKey) -> Vec<u8> {
    let body = cbor::encode(&Body {
        kind: Kind::AppRecord,
        owner,
        name: "hub/door".to_owned(),
        sequence: u64::MAX,
        not_before_s: UNIX_S,
        ttl_s,
        labels: BTreeMap::new(),
        payload: payload.into(),
        revision: None,
    });
    let signature = key
        .sign(&[b"hopmesh record 1 ", &body[..]].concat())
        .to_bytes();
    let length = u8::try_from(body.len()).unwrap();
    [&[0x82, 0x58, length][..], &body, &[0x58, 64], &signature].concat()
}

#[test]
fn nobody_changes_or_deletes_the_records_of_others() {
    let mut lab = Lab::with(&["b", "c"]);
    put(&mut lab, 1, "hub/door", "open", None).unwrap();
    lab.run(SECOND);
    let b = lab.id(1);
    let c = lab.id(2);
    let [of_b, of_c] = [1, 2].map(|at| lab[at].identity.clone().signing.clone());
    let tombstone_s = Kind::AppRecord.tombstone_s().unwrap();
    for (payload, ttl_s) in [(vec![0x41, b'x'], 0), (vec![], tombstone_s)] {
        let bytes = forged(b, payload.clone(), ttl_s, &of_c);
        let before = lab.drops(0, DropReason::Record);
        lab.command(0, |node, now| {
            node.consume_record(&bytes, None, Some(c), now)
        });
        lab.run(SECOND);
        assert_eq!(lab.drops(0, DropReason::Record), before + 1);
        assert_eq!(seen(&lab, 0, "hub/door"), of("b", "open"));
    }
    // The same record with the right key is accepted, so only the signature was wrong.
    let bytes = forged(b, vec![0x41, b'x'], 0, &of_b);
    lab.command(0, |node, now| {
        node.consume_record(&bytes, None, Some(c), now)
    });
    let key = key_of_app_record(b, &name("hub/door"), false);
    assert_eq!(
        lab.node(0)
            .components()
            .directory
            .registry()
            .get(&key)
            .unwrap()
            .app_value(),
        b"x"
    );
}

#[test]
fn a_permanent_record_is_on_disk_when_it_is_acknowledged() {
    let mut lab = Lab::new();
    let is_written = |lab: &Lab| lab[0].disk.files.contains_key(&StateFile::AppRecords);
    put(&mut lab, 0, "hub/lease", "x", Some(60)).unwrap();
    assert!(!is_written(&lab), "a lease must not be written to disk");
    lab.set_disk(0, Disk::Fails);
    put(&mut lab, 0, "hub/x", "x", None).unwrap();
    assert!(!is_written(&lab));
    lab.set_disk(0, Disk::Works);
    put(&mut lab, 0, "hub/x", "x", None).unwrap();
    assert!(
        is_written(&lab),
        "an unchanged record must be written after a failed write"
    );
    lab.set_disk(0, Disk::Fails);
    delete(&mut lab, 0, "hub/x").unwrap();
    lab.set_disk(0, Disk::Works);
    lab.run(10 * SECOND);
    lab.restart(0);
    assert_eq!(seen(&lab, 0, "hub/x"), [], "a failed write is repeated");
}

/// Waits until a machine has all records with a name, and returns their values.
fn find(lab: &mut Lab, at: usize, text: &str) -> Vec<(String, String)> {
    assert!(lab.command(at, |node, now| {
        node.directory_mut().find_record(&name(text), now)
    }));
    for _ in 0..30 {
        if lab
            .node(at)
            .directory()
            .app_records()
            .is_complete_for(&name(text))
        {
            return seen(lab, at, text);
        }
        lab.run(SECOND / 10);
    }
    panic!("the lookup of {text} at {at} must finish within 3 s");
}

/// No lookup could find them, because their names do not tell what they reserve.
#[test]
fn in_a_large_network_every_node_holds_all_reservations() {
    let mut lab = sharding::crowded();
    let names = Vec::from_iter((0..8).map(|n| format!("replicas/reserve/jobs/{n}")));
    for text in &names {
        put(&mut lab, 1, text, "x", None).unwrap();
    }
    delete(&mut lab, 1, &names[0]).unwrap();
    lab.run(20 * SECOND);
    lab.restart(2);
    lab.run(20 * SECOND);
    for node in lab.nodes() {
        let records = node.directory().app_records();
        assert!(!records.is_complete());
        assert_eq!(records.with_prefix("replicas/").len(), names.len() - 1);
    }
}

#[test]
fn in_a_large_network_each_node_holds_a_shard_and_looks_up_the_rest() {
    let mut lab = sharding::machines();
    let machines = sharding::MACHINES;
    let each = 10;
    for (at, n) in (0..machines).flat_map(|at| (0..each).map(move |n| (at, n))) {
        let ttl_s = (n % 2 == 0).then_some(3600);
        put(&mut lab, at, &format!("hub/{at}/{n}"), "x", ttl_s).unwrap();
        lab.run(SECOND / 20);
    }
    lab.run(20 * SECOND);
    for at in [0, 5, 11] {
        let records = lab.node(at).directory().app_records();
        assert!(
            !records.is_complete() && records.with_prefix("").len() < machines * each,
            "{at}"
        );
        assert_eq!(
            records.with_prefix(&format!("hub/{at}/")).len(),
            each,
            "a node must hold its own records"
        );
        for (of_machine, n) in (0..machines).flat_map(|of| (0..each).map(move |n| (of, n))) {
            let found = find(&mut lab, at, &format!("hub/{of_machine}/{n}"));
            assert_eq!(
                found,
                of(lab.view(of_machine).own.name.as_str(), "x"),
                "{at} {of_machine} {n}"
            );
        }
        assert_eq!(find(&mut lab, at, "hub/nobody"), []);
    }
    // The result of a lookup is kept up to date for a while.
    for text in ["hub/3/1", "hub/3/2"] {
        assert_eq!(find(&mut lab, 11, text), of("m3", "x"));
    }
    delete(&mut lab, 3, "hub/3/1").unwrap();
    put(&mut lab, 3, "hub/3/2", "changed", Some(3600)).unwrap();
    lab.run(SECOND);
    assert_eq!(
        (seen(&lab, 11, "hub/3/1"), seen(&lab, 11, "hub/3/2")),
        (vec![], of("m3", "changed"))
    );
    assert_eq!(find(&mut lab, 0, "hub/3/1"), []);
}

#[test]
fn a_large_file_of_leases_is_replaced_rarely_and_at_the_shutdown() {
    let mut lab = Lab::with(&["b"]);
    for n in 0..1000 {
        let name = format!("app{}/{n}", n % 4);
        put(&mut lab, 0, &name, &"x".repeat(700), None).unwrap();
        lab.run(SECOND / 20);
    }

    lab[1].outputs.writes.clear();
    for n in 0..20 {
        put(&mut lab, 0, "app/counter", &n.to_string(), None).unwrap();
        lab.run(LEASES_DELAY);
    }
    let writes = lab[1].outputs.writes.iter();
    let writes = writes
        .filter(|(file, ..)| *file == StateFile::Leases)
        .count();
    assert!(writes <= 5, "{writes} writes");

    lab.command(1, Node::close);
    lab.pause(0);
    lab.restart(1);
    lab.run(SECOND);
    assert_eq!(seen(&lab, 1, "app/counter"), of("a", "19"));
}
