use super::*;
use crate::record::{Body, Lease, LookupName, RECORD_LENGTH_MAX, TTL_S_MAX, TTL_S_MIN};
use crate::{NetworkId, ShardKey};
use ed25519_dalek::SigningKey;
use std::collections::BTreeMap;

fn encode_value(value: &[u8]) -> Vec<u8> {
    cbor::encode(&ByteVec::from(value.to_vec()))
}

const NETWORK: NetworkId = NetworkId([7; 16]);

fn key() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

fn owner() -> NodeId {
    NodeId(key().verifying_key().to_bytes())
}

fn content(name: &str, value: &[u8], is_leased: bool) -> Content {
    Content::AppRecord {
        node: owner(),
        name: name.parse().unwrap(),
        value: value.to_vec(),
        is_leased,
    }
}

/// Lifetime and sequence whose encodings are the longest.
fn lease(ttl_s: u32) -> Lease {
    Lease {
        sequence: u64::MAX,
        not_before_s: u64::MAX,
        ttl_s,
        labels: BTreeMap::new(),
    }
}

/// The result of reading a record that any member could sign.
fn validate(kind: Kind, name: &str, payload: &[u8], ttl_s: u32) -> Result<Content, RecordError> {
    let name = name.to_owned();
    let labels = BTreeMap::new();
    let payload = payload.to_vec().into();
    let body = Body {
        kind,
        owner: owner(),
        name,
        sequence: 1,
        not_before_s: 1,
        ttl_s,
        labels,
        payload,
        revision: None,
    };
    Record::sign(body, &key())?.content(&NETWORK)
}

#[test]
fn names_have_a_namespace_and_are_printable() {
    for good in [
        "hub/x",
        "hub/topic/door.open",
        "a-1/!~//",
        &format!("hub/{}", "x".repeat(124)),
    ] {
        let name: AppRecordName = good.parse().unwrap();
        assert_eq!(
            (name.as_str(), name.namespace()),
            (good, good.split('/').next().unwrap())
        );
    }
    for (bad, why) in [
        ("", AppRecordNameError::Namespace),
        ("hub", AppRecordNameError::Namespace),
        ("hub/", AppRecordNameError::Namespace),
        ("/x", AppRecordNameError::Namespace),
        ("Hub/x", AppRecordNameError::Namespace),
        ("a.b/x", AppRecordNameError::Namespace),
        ("hub/a b", AppRecordNameError::Character(' ')),
        ("hub/a\n", AppRecordNameError::Character('\n')),
        ("hub/\u{1b}[31m", AppRecordNameError::Character('\u{1b}')),
        ("hub/ä", AppRecordNameError::Character('ä')),
        (
            &format!("hub/{}", "x".repeat(125)),
            AppRecordNameError::TooLong,
        ),
    ] {
        assert_eq!(bad.parse::<AppRecordName>(), Err(why), "{bad:?}");
    }
}

#[test]
fn the_longest_records_round_trip_and_fit() {
    for length in [0, 5, 16, NAME_LENGTH_MAX] {
        let name = format!("a/{}", "x".repeat(length.max(3) - 2));
        for (is_leased, ttl_s) in [(true, APP_LEASE_TTL_S_MAX), (false, 0)] {
            let value = vec![0xff; APP_RECORD_LENGTH_MAX - name.len()];
            let whole = content(&name, &value, is_leased);
            let record = whole.sign_lease(lease(ttl_s), &key()).unwrap();
            assert!(record.bytes().len() <= RECORD_LENGTH_MAX);
            assert_eq!(
                (record.content(&NETWORK), record.app_value()),
                (Ok(whole), &value[..])
            );
            assert_eq!(
                record.key(),
                key_of_app_record(owner(), &name.parse().unwrap(), is_leased)
            );
            let longer = content(&name, &[value, vec![1]].concat(), is_leased);
            let validated = longer
                .sign_lease(lease(ttl_s), &key())
                .and_then(|record| record.content(&NETWORK));
            assert_eq!(validated, Err(RecordError::Malformed));
        }
    }
    let empty = content("hub/x", b"", false);
    let record = empty.sign_lease(lease(0), &key()).unwrap();
    assert!(
        !record.is_tombstone(),
        "an empty value must not be a tombstone"
    );
    assert_eq!(
        (record.content(&NETWORK), record.app_value()),
        (Ok(empty), &b""[..])
    );
}

#[test]
fn leases_end_within_a_day_and_permanent_records_when_they_are_deleted() {
    let value = encode_value(b"x");
    for (kind, ttl_s, fits) in [
        (Kind::AppLease, 0, false),
        (Kind::AppLease, TTL_S_MIN - 1, false),
        (Kind::AppLease, TTL_S_MIN, true),
        (Kind::AppLease, APP_LEASE_TTL_S_MAX, true),
        (Kind::AppLease, APP_LEASE_TTL_S_MAX + 1, false),
        (Kind::AppRecord, 0, true),
        (Kind::AppRecord, TTL_S_MAX, false),
    ] {
        assert_eq!(
            validate(kind, "hub/x", &value, ttl_s).is_ok(),
            fits,
            "{kind:?} {ttl_s}"
        );
    }
    for (kind, ttl_s) in [
        (Kind::AppLease, APP_LEASE_TTL_S_MAX),
        (Kind::AppRecord, APP_RECORD_MEMORY_S),
    ] {
        let key = key_of_app_record(owner(), &"hub/x".parse().unwrap(), kind == Kind::AppLease);
        assert_eq!(
            validate(kind, "hub/x", b"", ttl_s),
            Ok(Content::Withdrawn { key })
        );
        assert!(
            validate(kind, "hub/x", b"", TTL_S_MAX).is_err(),
            "a tombstone must outlive all copies of its record"
        );
        assert!(validate(kind, "hub", b"", ttl_s).is_err());
    }
}

#[test]
fn malformed_records_from_other_nodes_are_rejected() {
    let value = encode_value(b"x");
    for name in [
        "",
        "hub",
        "Hub/x",
        "hub/",
        "hub/a b",
        "hub/\0",
        "../x",
        "hub/ä",
        &"x/".repeat(80),
    ] {
        assert_eq!(
            validate(Kind::AppRecord, name, &value, 0),
            Err(RecordError::Malformed),
            "{name:?}"
        );
    }
    // Text, two values, a length in too many bytes, a length without bytes.
    for payload in [
        &[0x61, b'x'][..],
        &[0x41, 1, 0x41, 1],
        &[0x58, 1, 1],
        &[0x42, 1],
        &[0xff],
    ] {
        assert_eq!(
            validate(Kind::AppRecord, "hub/x", payload, 0),
            Err(RecordError::Malformed),
            "{payload:?}"
        );
    }
    let labels = BTreeMap::from([("tier".to_owned(), "a".to_owned())]);
    let labelled = content("hub/x", b"x", true)
        .sign_lease(
            Lease {
                labels,
                ..lease(60)
            },
            &key(),
        )
        .unwrap();
    assert_eq!(labelled.content(&NETWORK), Err(RecordError::Malformed));
}

#[test]
fn records_are_sharded_by_their_whole_name_and_looked_up_by_it() {
    let key = |kind, name: &str| Key {
        kind,
        owner: owner(),
        name: name.to_owned(),
    };
    for kind in [Kind::AppLease, Kind::AppRecord] {
        let key = key(kind, "web/2");
        assert_eq!(
            (key.lookup_name(), key.position()),
            ("web/2", Some(ShardKey::of_name("web/2")))
        );
    }
    assert_eq!(key(Kind::Service, "web/2").lookup_name(), "web");
    for text in ["web", "web/2"] {
        let name: LookupName = text.parse().unwrap();
        assert_eq!(name.as_str(), text);
        assert_eq!(cbor::decode(&cbor::encode(&name)), Ok(name));
    }
    assert!(
        ["", "Web/2", "a b", "web/"]
            .iter()
            .all(|text| text.parse::<LookupName>().is_err())
    );
}
