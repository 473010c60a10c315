use super::*;
use crate::limits::{FULL_REPLICATION_MAX, SEQUENCE_LIFE};
use crate::registry::Merge;
use ed25519_dalek::SigningKey;
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::record::{Content, Lease, TTL_S_MAX, key_of_claim};
use wire::service::{Protocol, Sharing};
use wire::{Name, Record};

fn key(owner: u8) -> SigningKey {
    SigningKey::from_bytes(&[owner; 32])
}

fn node(owner: u8) -> NodeId {
    NodeId(key(owner).verifying_key().to_bytes())
}

fn name(n: usize) -> Name {
    format!("service-{n}").parse().unwrap()
}

fn sign(content: &Content, owner: u8, sequence: u64) -> Record {
    let lease = Lease {
        sequence,
        not_before_s: 0,
        ttl_s: TTL_S_MAX,
        labels: BTreeMap::new(),
    };
    content.sign_lease(lease, &key(owner)).unwrap()
}

fn claim(owner: u8, n: usize, sequence: u64) -> Record {
    let content = Content::Claim {
        node: node(owner),
        name: name(n),
        sharing: Sharing::Owner,
    };
    sign(&content, owner, sequence)
}

fn service(owner: u8, n: usize) -> Record {
    let node = node(owner);
    let name = name(n);
    let protocol = Protocol::Tcp;
    let content = Content::Service {
        node,
        name,
        version: None,
        protocol,
        port: 80,
        is_healthy: true,
    };
    sign(&content, owner, 1)
}

/// Claims of nodes that play no other role in these tests.
fn claims(count: usize) -> Vec<Record> {
    (0..count)
        .map(|n| claim(100 + (n % 8) as u8, n, 1))
        .collect()
}

#[expect(clippy::disallowed_methods, reason = "any moment will do")]
fn now() -> Instant {
    Instant::now()
}

fn of_node(owner: u8, max: usize, records: &[Record]) -> Registry {
    let mut registry = Registry::of_node(node(owner), max);
    registry.allow_depth(DEPTH_MAX);
    records
        .iter()
        .for_each(|record| drop(take(&mut registry, record)));
    registry
}

fn take(registry: &mut Registry, record: &Record) -> (Merge, Vec<Key>) {
    (
        registry.insert(record.clone(), Duration::ZERO, now()),
        registry.split(),
    )
}

/// Two nodes with the same view of each other's shard compare records until there is nothing left
/// to send. Returns the number of messages.
fn compare(a: &mut Registry, b: &mut Registry) -> usize {
    let mut count = 0;
    let mut to_b = a.summary(a.shard().common(b.shard()), crate::Audience::ALL);
    while !to_b.is_empty() {
        let to_a: Vec<Message> = to_b
            .drain(..)
            .flat_map(|message| consume(b, message))
            .collect();
        to_b = to_a
            .into_iter()
            .flat_map(|message| consume(a, message))
            .collect();
        count += to_b.len();
        assert!(count < 10_000, "the exchange must terminate");
    }
    count
}

fn consume(registry: &mut Registry, message: Message) -> Vec<Message> {
    let send = |record: &Record| Message::Record {
        bytes: record.bytes().to_vec().into(),
        age_s: None,
    };
    if let Message::Digests { bits, ranges } = &message {
        return registry.compare_digests(*bits, ranges, crate::Audience::ALL);
    }
    if let Message::Have { from, to, entries } = &message {
        let difference = registry.compare(*from, *to, entries, crate::Audience::ALL);
        let want = (!difference.wanted.is_empty()).then_some(Message::Want {
            keys: difference.wanted,
        });
        return difference.newer.iter().map(send).chain(want).collect();
    }
    if let Message::Want { keys } = &message {
        return registry.by_hashes(keys).into_iter().map(send).collect();
    }
    let Message::Record { bytes, .. } = &message else {
        panic!("{message:?}")
    };
    let (merge, _) = take(registry, &Record::verify(bytes).unwrap());
    assert!(
        merge.is_new(),
        "only missing records may be sent: {merge:?}"
    );
    vec![]
}

/// Compares until the common records are equal.
fn agree(a: &mut Registry, b: &mut Registry) {
    for _ in 0..50 {
        let common = a.shard().common(b.shard());
        if a.digest_in(common, crate::Audience::ALL) == b.digest_in(common, crate::Audience::ALL) {
            return;
        }
        compare(a, b);
        compare(b, a);
    }
    panic!("the exchange must terminate");
}

fn all_in(registry: &Registry, shard: Shard) -> Vec<Record> {
    registry
        .iter()
        .filter(|record| shard.covers_hash(record.key_hash()))
        .cloned()
        .collect()
}

#[test]
fn the_shard_splits_when_records_exceed_the_limit() {
    let records = claims(400);
    let mut registry = of_node(1, 100, &[]);
    for (n, record) in records.iter().enumerate() {
        let depth = registry.shard().depth();
        let (merge, given_up) = take(&mut registry, record);
        assert_eq!(
            merge == Merge::OtherShard,
            !registry.covers(&name(n)) && given_up.is_empty()
        );
        assert!(registry.in_shard() <= 100);
        assert_eq!(given_up.is_empty(), registry.shard().depth() == depth);
        assert!(n >= 100 || registry.shard() == Shard::WHOLE);
    }
    assert!(
        (2..=4).contains(&registry.shard().depth()),
        "{:?}",
        registry.shard()
    );
    let expected: Vec<_> = records
        .iter()
        .filter(|r| registry.shard().covers_hash(r.key_hash()))
        .collect();
    assert_eq!(
        (registry.len(), registry.in_shard()),
        (expected.len(), expected.len())
    );
    assert!(
        expected
            .iter()
            .all(|record| registry.get(&record.key()) == Some(record))
    );
    assert_eq!(
        registry.shard(),
        Shard::around(registry.position(), registry.shard().depth())
    );
    let total: usize = registry.totals.values().sum();
    assert_eq!(
        (registry.deadlines.len(), total),
        (registry.len(), registry.len())
    );
}

#[test]
fn records_up_to_the_limit_are_fully_replicated() {
    let registry = of_node(1, 100, &claims(100));
    assert_eq!(
        (registry.shard(), registry.len(), registry.overflows()),
        (Shard::WHOLE, 100, false)
    );
    assert_eq!(Registry::default().shard_state.max, FULL_REPLICATION_MAX);
}

#[test]
fn an_evicted_record_is_accepted_again_after_a_merge() {
    let records = claims(200);
    let mut registry = of_node(1, 150, &records);
    assert_eq!(registry.shard().depth(), 1);
    let beyond = records
        .iter()
        .find(|record| !registry.is_in_shard(record.key_hash()))
        .unwrap();
    assert_eq!(take(&mut registry, beyond).0, Merge::OtherShard);
    assert!(
        !registry.holds(&wire::control::HaveEntry {
            key: beyond.key_hash(),
            sequence: 1
        }) && registry.next_sequence(&beyond.key()) == 1
    );
    registry.merge();
    assert_eq!(registry.shard(), Shard::WHOLE);
    assert_eq!(take(&mut registry, beyond).0, Merge::New);
}

#[test]
fn own_and_pinned_records_are_never_evicted() {
    let records = claims(400);
    let own: Vec<Record> = (1000..1020).map(|n| claim(1, n, 1)).collect();
    let kept = name(7);
    let mut registry = of_node(1, 50, &own);
    assert!(registry.keep(&kept));
    records
        .iter()
        .for_each(|record| drop(take(&mut registry, record)));
    assert!(registry.shard().depth() >= 2);
    assert!(
        own.iter()
            .all(|record| registry.get(&record.key()).is_some())
    );
    assert!(
        registry.get(&records[7].key()).is_some()
            && registry.shard_state.kept.contains(kept.as_str())
    );
    let beside = registry.len() - all_in(&registry, registry.shard()).len();
    let in_shard = registry.in_shard();
    assert!(
        in_shard <= 50 && (8..=21).contains(&beside),
        "{in_shard} {beside}"
    );
    // Records outside the shard are not compared.
    let common = registry.shard();
    let mut other = of_node(1, 50, &records);
    let _ = other.split_to(common.depth());
    agree(&mut registry, &mut other);
    assert_eq!(all_in(&registry, common), all_in(&other, common));
    let given_up = registry.release(&kept);
    assert_eq!(given_up.is_empty(), registry.covers(&kept));
    assert_eq!(
        registry.get(&records[7].key()).is_some(),
        registry.covers(&kept)
    );
}

#[test]
fn pinned_names_are_bounded() {
    let mut registry = Registry::of_node(node(1), 10);
    assert!((0..PINNED_NAMES_MAX).all(|n| registry.keep(&name(n))));
    assert!(registry.keep(&name(0)) && !registry.keep(&name(PINNED_NAMES_MAX)));
    registry.release(&name(0));
    assert!(registry.keep(&name(PINNED_NAMES_MAX)));
}

#[test]
fn nodes_compare_only_the_overlap_of_their_shards() {
    let records = claims(500);
    let (first, second) = records.split_at(250);
    for depths in [(0, 0), (0, 2), (2, 0), (1, 1), (1, 3), (3, 1), (4, 4)] {
        for owners in [(1, 2), (1, 3), (2, 3), (4, 5)] {
            let mut a = of_node(owners.0, 1000, first);
            let mut b = of_node(owners.1, 1000, second);
            let _ = (a.split_to(depths.0), b.split_to(depths.1));
            let member = |owner| {
                let payload = vec![].into();
                let kind = Kind::Member;
                let name = String::new();
                let labels = BTreeMap::new();
                let owner_id = node(owner);
                let body = wire::record::Body {
                    kind,
                    owner: owner_id,
                    name,
                    sequence: 1,
                    not_before_s: 0,
                    ttl_s: 0,
                    labels,
                    payload,
                    revision: None,
                };
                Record::sign(body, &key(owner)).unwrap()
            };
            let _ = (take(&mut a, &member(9)), take(&mut b, &member(10)));
            let common = a.shard().common(b.shard());
            agree(&mut a, &mut b);
            assert_eq!(
                all_in(&a, common),
                all_in(&b, common),
                "{depths:?} {owners:?}"
            );
            assert!(
                [9, 10]
                    .iter()
                    .all(|owner| a.of_owner(Kind::Member, node(*owner)).count() == 1)
            );
            assert!(
                [&a, &b]
                    .iter()
                    .all(|one| all_in(one, one.shard()).len() == one.in_shard())
            );
            let expected = records
                .iter()
                .filter(|record| common.covers_hash(record.key_hash()))
                .count();
            assert_eq!(all_in(&a, common).len(), expected);
        }
    }
}

#[test]
fn a_node_neither_sends_nor_requests_records_outside_its_shard() {
    let records = claims(200);
    let mut narrow = of_node(1, 1000, &records[..100]);
    let whole = of_node(2, 1000, &records);
    let _ = narrow.split_to(2);
    // A node that does not know the other's shard yet sends a summary of everything.
    for message in whole.summary(Shard::WHOLE, crate::Audience::ALL) {
        for answer in consume(&mut narrow, message) {
            if let Message::Have { from, to, .. } = &answer {
                assert!(narrow.is_in_shard(*from) && narrow.is_in_shard(*to));
                continue;
            }
            let Message::Digests { bits, ranges } = &answer else {
                panic!("{answer:?}")
            };
            assert!(
                ranges
                    .iter()
                    .all(|range| narrow.is_in_shard(range.prefix << (64 - bits)))
            );
        }
    }
    let entry = |record: &Record| wire::control::HaveEntry {
        key: record.key_hash(),
        sequence: 1,
    };
    let entries: Vec<_> = records[100..150].iter().map(entry).collect();
    let wanted = narrow
        .compare(0, u64::MAX, &entries, crate::Audience::ALL)
        .wanted;
    assert!(!wanted.is_empty() && wanted.iter().all(|hash| narrow.is_in_shard(*hash)));
}

#[test]
fn an_overflowing_node_keeps_a_share_for_name_claims() {
    let mut registry = Registry::of_node(node(1), 20);
    for n in 0..10 {
        let _ = take(&mut registry, &claim(2, n, 1));
    }
    for n in 0..40 {
        let _ = take(&mut registry, &service(3, n));
        assert!(registry.in_shard() <= 20);
    }
    let count = |kind| registry.of_kind(kind).count();
    assert!(registry.overflows() && registry.shard() == Shard::WHOLE);
    assert_eq!((count(Kind::Claim), count(Kind::Service)), (6, 14));
    let own = (100..110).map(|n| claim(1, n, 1));
    assert!(
        own.into_iter()
            .all(|record| take(&mut registry, &record).0 == Merge::New)
    );
}

fn app_leases(count: usize) -> Vec<Record> {
    let content = |n: usize| {
        let name = format!("hub/topic/{n}").parse().unwrap();
        Content::AppRecord {
            node: node(100),
            name,
            value: vec![1],
            is_leased: true,
        }
    };
    (0..count).map(|n| sign(&content(n), 100, 1)).collect()
}

#[test]
fn application_records_are_sharded_by_their_full_names() {
    let records = app_leases(200);
    let registry = of_node(1, 60, &records);
    assert!(registry.shard().depth() >= 1 && registry.in_shard() <= 60);
    for (n, record) in records.iter().enumerate() {
        let name = format!("hub/topic/{n}");
        let held: Vec<&Record> = registry.of_name(&name).collect();
        assert_eq!(
            held,
            if registry.covers(&name) {
                vec![record]
            } else {
                vec![]
            }
        );
    }
}

#[test]
fn an_overflowing_node_evicts_application_records_first() {
    let mut registry = Registry::of_node(node(1), 20);
    app_leases(20)
        .iter()
        .for_each(|record| assert_eq!(take(&mut registry, record).0, Merge::New));
    for n in 0..10 {
        assert_eq!(take(&mut registry, &service(3, n)).0, Merge::New);
        assert_eq!(registry.in_shard(), 20);
    }
    let count = |kind| registry.of_kind(kind).count();
    assert_eq!((count(Kind::AppLease), count(Kind::Service)), (10, 10));
}

#[test]
fn a_shard_grows_when_replicas_are_too_few() {
    let mut registry = of_node(1, 100, &claims(400));
    assert!(registry.shard().depth() >= 2);
    registry.allow_depth(1);
    assert_eq!(registry.shard(), Shard::around(registry.position(), 1));
    assert!(registry.split().is_empty() && !registry.can_grow());
}

#[test]
fn a_shard_can_grow_if_its_sibling_is_likely_to_fit() {
    let mut registry = of_node(1, 100, &[]);
    let _ = registry.split_to(1);
    let in_shard: Vec<Record> = claims(200)
        .into_iter()
        .filter(|record| registry.is_in_shard(record.key_hash()))
        .collect();
    for (n, record) in in_shard.iter().enumerate() {
        assert_eq!(registry.can_grow(), n < 36, "{n}");
        let _ = take(&mut registry, record);
    }
    let ended = now() + SEQUENCE_LIFE + SEQUENCE_LIFE + SEQUENCE_LIFE;
    let _ = (registry.end_leases(ended), registry.end_leases(ended));
    assert_eq!(
        registry.in_shard(),
        0,
        "expired leases must no longer count once they are forgotten"
    );
}

#[test]
fn sequences_of_other_shards_are_not_remembered() {
    let mut registry = of_node(1, 1000, &[]);
    let _ = registry.split_to(1);
    for n in 0..50 {
        let sequence = crate::Sequence {
            key: key_of_claim(node(2), &name(n)),
            floor: 5,
        };
        let is_beyond = registry.remember(sequence, now()) == Merge::OtherShard;
        assert_eq!(is_beyond, !registry.covers(&name(n)));
    }
}
