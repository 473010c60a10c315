use crate::Registry;
use crate::limits::Quota;
use crate::registry::Merge;
use ed25519_dalek::SigningKey;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::record::Body;
use wire::{Kind, NodeId, Record, Revision, Shard};

const KINDS: [Kind; 4] = [Kind::Member, Kind::Service, Kind::Guest, Kind::Routes];

fn record(kind: Kind, number: usize) -> Record {
    let key = SigningKey::from_bytes(&[7; 32]);
    let body = Body {
        kind,
        owner: NodeId(key.verifying_key().to_bytes()),
        name: number.to_string(),
        sequence: number as u64 + 1,
        not_before_s: 0,
        ttl_s: 0,
        labels: BTreeMap::new(),
        payload: vec![1].into(),
        revision: None,
    };
    Record::sign(body, &key).unwrap()
}

fn with_large_quota() -> Registry {
    Registry {
        quota: |_| Quota {
            per_owner: 1000,
            total: 1000,
        },
        ..Registry::default()
    }
}

/// `each` records of every kind that a revision knows.
fn filled(each: usize, revision: Revision) -> Registry {
    let mut registry = with_large_quota();
    for kind in KINDS.into_iter().filter(|kind| kind.revision() <= revision) {
        (0..each)
            .for_each(|number| assert_eq!(insert(&mut registry, record(kind, number)), Merge::New));
    }
    registry
}

#[expect(
    clippy::disallowed_methods,
    reason = "records without an end know no time"
)]
fn insert(registry: &mut Registry, record: Record) -> Merge {
    registry.insert(record, Duration::ZERO, Instant::now())
}

/// Two nodes compare their records in a session with this revision until there is nothing left to
/// send. Returns the number of messages.
fn compare(a: &mut Registry, b: &mut Registry, revision: Revision) -> usize {
    let mut sent = 0;
    let mut messages = a.summary(Shard::WHOLE, revision);
    let mut receiver = b;
    let mut sender = a;
    while !messages.is_empty() {
        sent += messages.len();
        messages = messages
            .iter()
            .flat_map(|message| consume(receiver, message, revision))
            .collect();
        std::mem::swap(&mut receiver, &mut sender);
    }
    sent
}

fn consume(registry: &mut Registry, message: &Message, revision: Revision) -> Vec<Message> {
    let to_message = |record: &Record| {
        assert!(
            record.body().kind.revision() <= revision,
            "{:?}",
            record.body().kind
        );
        Message::Record {
            bytes: record.bytes().to_vec().into(),
            age_s: None,
        }
    };
    if let Message::Digests { bits, ranges } = message {
        return registry.compare_digests(*bits, ranges, revision);
    }
    if let Message::Want { keys } = message {
        return registry
            .by_hashes(keys)
            .into_iter()
            .map(to_message)
            .collect();
    }
    if let Message::Have { from, to, entries } = message {
        let difference = registry.compare(*from, *to, entries, revision);
        let want = Message::Want {
            keys: difference.wanted.clone(),
        };
        let want = (!difference.wanted.is_empty()).then_some(want);
        return difference
            .newer
            .iter()
            .map(to_message)
            .chain(want)
            .collect();
    }
    let Message::Record { bytes, .. } = message else {
        panic!("{message:?}")
    };
    insert(registry, Record::verify(bytes).unwrap());
    vec![]
}

#[test]
fn a_digest_equals_that_of_a_node_with_that_revision() {
    for each in [3, 200] {
        let new = filled(each, Revision::SECOND);
        let old = filled(each, Revision::FIRST);
        for shard in [
            Shard::WHOLE,
            Shard::NOTHING,
            Shard::around(wire::ShardKey::of_name("x"), 2),
        ] {
            let of = |registry: &Registry, revision| registry.digest_in(shard, revision);
            assert_eq!(of(&new, Revision::FIRST), of(&old, Revision::FIRST));
            assert_ne!(of(&new, Revision::SECOND), of(&old, Revision::SECOND));
            assert_eq!(
                of(&new, Revision::new(9).unwrap()),
                of(&new, Revision::SECOND),
                "a later revision must get the digest of all our records"
            );
            assert_eq!(
                new.summary(shard, Revision::FIRST),
                old.summary(shard, Revision::FIRST)
            );
        }
        assert_eq!(new.digest(), new.digest_in(Shard::WHOLE, Revision::CURRENT));
    }
}

#[test]
fn records_unknown_to_a_revision_are_neither_sent_nor_missed() {
    for each in [3, 200] {
        let mut new = filled(each, Revision::SECOND);
        let mut old = filled(each, Revision::FIRST);
        for revision in [Revision::FIRST, Revision::SECOND] {
            let mut empty = with_large_quota();
            for round in 0.. {
                assert!(round < 50, "the exchange must terminate");
                if compare(&mut new, &mut empty, revision)
                    == new.summary(Shard::WHOLE, revision).len()
                {
                    break;
                }
            }
            assert_eq!(empty.len(), filled(each, revision).len(), "{revision}");
        }
        // The node that starts sends one summary, and the other has nothing to answer.
        assert_eq!(
            compare(&mut new, &mut old, Revision::FIRST),
            new.summary(Shard::WHOLE, Revision::FIRST).len()
        );
        assert_eq!(
            compare(&mut old, &mut new, Revision::FIRST),
            old.summary(Shard::WHOLE, Revision::FIRST).len()
        );
        // Withdraw the record of a kind that only one node knows. Everything else must stay the
        // same.
        let gone = record(Kind::Guest, 1);
        let before = new.digest_in(Shard::WHOLE, Revision::FIRST);
        assert!(new.forget(&gone.key()) && new.by_hash(gone.key_hash()).is_none());
        assert_eq!(new.digest_in(Shard::WHOLE, Revision::FIRST), before);
    }
}
