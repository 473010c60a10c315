use super::entry::version;
use super::*;
use crate::Difference;
use crate::limits::{DIGESTS_ANSWERS_MAX, NEWER_RECORDS_MAX};
use ed25519_dalek::SigningKey;
use wire::SplitMix64;
use wire::control::{DIGESTS_MAX, HAVE_ENTRIES_MAX, Message, RangeDigest, WANT_KEYS_MAX};
use wire::datagram::{OVERHEAD, SLOW_LENGTH_MAX};
use wire::record::Body;

/// About two thirds of the records, in random order.
fn some_of(rng: &mut SplitMix64, pool: &[Record]) -> Vec<Record> {
    let mut some: Vec<Record> = pool.iter().filter(|_| rng.below(3) != 0).cloned().collect();
    rng.shuffle(&mut some);
    some
}

fn record(kind: Kind, owner: u8, name: &str, sequence: u64, payload: &[u8]) -> Record {
    let key = SigningKey::from_bytes(&[owner; 32]);
    let body = Body {
        kind,
        owner: NodeId(key.verifying_key().to_bytes()),
        name: name.to_owned(),
        sequence,
        not_before_s: 0,
        ttl_s: 0,
        labels: BTreeMap::new(),
        payload: payload.to_vec().into(),
        revision: None,
    };
    Record::sign(body, &key).unwrap()
}

/// Records of a few owners with many names and versions. If `twice`, some sequences are used twice.
fn pool(rng: &mut SplitMix64, twice: bool) -> Vec<Record> {
    let mut pool = Vec::new();
    for owner in 1..=4 {
        for kind in [Kind::Member, Kind::InviteNote] {
            for name in ["", "a", "b", "c"] {
                for sequence in 0..rng.below(3) as u64 {
                    pool.push(record(kind, owner, name, sequence, b"x"));
                    if twice && rng.below(2) == 0 {
                        pool.push(record(kind, owner, name, sequence, b"y"));
                    }
                }
            }
        }
    }
    pool
}

fn tight(_: Kind) -> Quota {
    Quota {
        per_owner: 2,
        total: 5,
    }
}

fn filled(quota: fn(Kind) -> Quota, records: impl IntoIterator<Item = Record>) -> Registry {
    let mut registry = Registry {
        quota,
        ..Registry::default()
    };
    insert_all(&mut registry, records);
    registry
}

#[expect(
    clippy::disallowed_methods,
    reason = "records that are no leases know no time"
)]
fn insert(registry: &mut Registry, record: Record) -> Merge {
    registry.insert(record, Duration::ZERO, Instant::now())
}

fn insert_all(registry: &mut Registry, records: impl IntoIterator<Item = Record>) {
    for record in records {
        let _ = insert(registry, record);
    }
}

fn set(registry: &Registry) -> Vec<Record> {
    registry.iter().cloned().collect()
}

/// The expected set, computed from all records at once.
fn expected(quota: fn(Kind) -> Quota, records: &[Record]) -> Vec<Record> {
    let mut newest: BTreeMap<Key, &Record> = BTreeMap::new();
    for record in records {
        let held = newest.entry(record.key()).or_insert(record);
        if version(record) > version(held) {
            *held = record;
        }
    }
    let mut of_owner: BTreeMap<(Kind, NodeId), usize> = BTreeMap::new();
    let mut of_kind: BTreeMap<Kind, usize> = BTreeMap::new();
    newest.retain(|key, _| {
        let own = of_owner.entry((key.kind, key.owner)).or_default();
        *own += 1;
        *own <= quota(key.kind).per_owner
    });
    newest.retain(|key, _| {
        let all = of_kind.entry(key.kind).or_default();
        *all += 1;
        *all <= quota(key.kind).total
    });
    newest.into_values().cloned().collect()
}

/// One registry handles a message from another. Returns its answers.
fn consume(registry: &mut Registry, message: Message) -> Vec<Message> {
    let send = |record: &Record| Message::Record {
        bytes: record.bytes().to_vec().into(),
        age_s: None,
    };
    if let Message::Digests { bits, ranges } = &message {
        let answers = registry.compare_digests(*bits, ranges, Audience::ALL);
        assert!(answers.len() <= DIGESTS_ANSWERS_MAX);
        return answers;
    }
    if let Message::Have { from, to, entries } = &message {
        let Difference { newer, wanted } = registry.compare(*from, *to, entries, Audience::ALL);
        assert!(newer.len() <= NEWER_RECORDS_MAX && wanted.len() <= WANT_KEYS_MAX);
        let want = (!wanted.is_empty()).then_some(Message::Want { keys: wanted });
        return newer.iter().map(send).chain(want).collect();
    }
    if let Message::Want { keys } = &message {
        return registry.by_hashes(keys).into_iter().map(send).collect();
    }
    let Message::Record { bytes, .. } = &message else {
        panic!("{message:?}")
    };
    let _ = insert(registry, Record::verify(bytes).unwrap());
    vec![]
}

/// One round: A sends its summary to B, and both answer until there is nothing left to send.
/// Returns the number of datagrams.
fn sync_once(a: &mut Registry, b: &mut Registry) -> usize {
    let mut sent = 0;
    let mut to_b = a.summary(Shard::WHOLE, Audience::ALL);
    while !to_b.is_empty() {
        let to_a: Vec<Message> = to_b
            .iter()
            .flat_map(|message| consume(b, message.clone()))
            .collect();
        sent += to_b.len() + to_a.len();
        for message in to_b.iter().chain(&to_a) {
            assert!(wire::cbor::encode(message).len() + OVERHEAD <= SLOW_LENGTH_MAX);
        }
        to_b = to_a
            .into_iter()
            .flat_map(|message| consume(a, message))
            .collect();
    }
    sent
}

/// Repeats rounds, started by each side in turn, until both sets are equal.
fn rounds(mut a: Registry, mut b: Registry) -> (usize, Registry) {
    let mut rounds = 0;
    while a.digest() != b.digest() {
        sync_once(&mut a, &mut b);
        std::mem::swap(&mut a, &mut b);
        rounds += 1;
        assert!(rounds < 100, "the exchange must terminate");
    }
    assert_eq!(set(&a), set(&b));
    (rounds, a)
}

fn many(_: Kind) -> Quota {
    Quota {
        per_owner: 200_000,
        total: 200_000,
    }
}

/// `count` records of one owner.
fn many_records(count: u32) -> Vec<Record> {
    (0..count)
        .map(|n| record(Kind::InviteNote, 1, &n.to_string(), 1, b""))
        .collect()
}

#[test]
fn keeps_the_highest_version_of_a_key() {
    let first = record(Kind::Member, 1, "", 1, b"first");
    let second = record(Kind::Member, 1, "", 2, b"second");
    let key = first.key();
    let mut registry = Registry::default();
    assert_eq!(registry.next_sequence(&key), 1);
    assert_eq!(insert(&mut registry, first.clone()), Merge::New);
    assert_eq!(insert(&mut registry, second.clone()), Merge::Replaced);
    assert_eq!(insert(&mut registry, second.clone()), Merge::Same);
    assert_eq!(insert(&mut registry, first), Merge::Old);
    assert_eq!((registry.len(), registry.get(&key)), (1, Some(&second)));
    assert_eq!(registry.next_sequence(&key), 3);
    let _ = insert(&mut registry, record(Kind::Member, 1, "", u64::MAX, b""));
    assert_eq!(registry.next_sequence(&key), u64::MAX);
}

#[test]
fn any_order_of_arrival_gives_the_same_set_and_digest() {
    for seed in 0..200 {
        let mut rng = SplitMix64::new(seed);
        let mut records = pool(&mut rng, true);
        for quota in [quota, tight] {
            let expected = expected(quota, &records);
            for _ in 0..4 {
                rng.shuffle(&mut records);
                let again = some_of(&mut rng, &records);
                let registry = filled(quota, records.iter().cloned().chain(again));
                assert_eq!(set(&registry), expected, "seed {seed}");
                let digest = expected
                    .iter()
                    .fold(0, |digest, record| digest ^ record.version_hash());
                assert_eq!(
                    (registry.digest(), registry.len()),
                    (digest, expected.len()),
                    "seed {seed}"
                );
            }
        }
    }
}

#[test]
fn two_registries_converge_by_exchanging_summaries() {
    for seed in 0..200 {
        let mut rng = SplitMix64::new(seed);
        let records = pool(&mut rng, false);
        for quota in [quota, tight] {
            let mine = some_of(&mut rng, &records);
            let theirs = some_of(&mut rng, &records);
            let all = expected(quota, &[mine.clone(), theirs.clone()].concat());
            let (rounds, both) = rounds(filled(quota, mine), filled(quota, theirs));
            assert!(rounds <= 4, "seed {seed}");
            assert_eq!(set(&both), all, "seed {seed}");
        }
    }
}

#[test]
fn large_registries_converge_whatever_each_has_missed() {
    let records = many_records(3000);
    for seed in 0..3 {
        let mut rng = SplitMix64::new(seed);
        let mine = some_of(&mut rng, &records);
        let theirs = some_of(&mut rng, &records);
        let all = expected(many, &[mine.clone(), theirs.clone()].concat());
        let (rounds, both) = rounds(filled(many, mine), filled(many, theirs));
        assert_eq!(set(&both), all, "seed {seed}");
        assert!(rounds <= 8, "{rounds}");
    }
}

#[test]
fn an_empty_registry_catches_up_in_bounded_steps() {
    let records = many_records(3000);
    let (rounds, both) = rounds(
        Registry {
            quota: many,
            ..Registry::default()
        },
        filled(many, records.clone()),
    );
    assert_eq!(both.len(), records.len());
    assert!(rounds <= 12, "{rounds}");
}

#[test]
fn one_difference_among_many_is_found_in_a_few_datagrams() {
    // Enough records to need three steps, as a hundred thousand do.
    let mut a = filled(many, many_records(20_000));
    let mut b = a.clone();
    let newer = record(Kind::InviteNote, 1, "77", 2, b"");
    let _ = insert(&mut b, newer.clone());
    let sent = sync_once(&mut a, &mut b);
    assert_eq!(
        (a.get(&newer.key()), a.digest()),
        (Some(&newer), b.digest())
    );
    assert!(sent <= 6, "{sent}");
    let _ = insert(&mut a, record(Kind::InviteNote, 1, "new", 1, b""));
    assert!(sync_once(&mut a, &mut b) <= 6);
    assert_eq!(a.digest(), b.digest());
}

#[test]
fn small_registries_send_full_summaries_and_large_ones_only_differences() {
    for count in [0, 1, HAVE_ENTRIES_MAX] {
        let registry = filled(many, many_records(count as u32));
        let Message::Have {
            from: 0,
            to: u64::MAX,
            entries,
        } = registry.summary(Shard::WHOLE, Audience::ALL).remove(0)
        else {
            panic!("{count}")
        };
        assert_eq!(entries.len(), count);
        assert!(entries.is_sorted_by(|a, b| a.key < b.key));
        assert_eq!(
            registry.compare(0, u64::MAX, &entries, Audience::ALL),
            Difference::default(),
            "equal registries must have no difference"
        );
    }
    let registry = filled(many, many_records(2000));
    let Message::Digests { bits: 4, ranges } =
        registry.summary(Shard::WHOLE, Audience::ALL).remove(0)
    else {
        panic!("a large registry must send digests")
    };
    assert_eq!(
        ranges.iter().fold(0, |digest, range| digest ^ range.digest),
        registry.digest()
    );
    assert_eq!(
        registry.compare_digests(4, &ranges, Audience::ALL),
        [],
        "equal registries must have no difference"
    );
    let mut other = ranges.clone();
    other[3].digest ^= 1;
    let answers = registry.compare_digests(4, &other, Audience::ALL);
    let [
        Message::Digests {
            bits: 8,
            ranges: parts,
        },
    ] = &answers[..]
    else {
        panic!("{answers:?}")
    };
    assert_eq!(
        parts.iter().fold(0, |digest, part| digest ^ part.digest),
        ranges[3].digest
    );
    assert!(parts.iter().all(|part| part.prefix >> 4 == 3));
    // Ranges with stored digests, and smaller ones whose digests are computed.
    for bits in [12, 16, 20] {
        let hash = registry.in_range(0, u64::MAX).next().unwrap().0;
        let wrong = RangeDigest {
            prefix: hash >> (64 - bits),
            digest: 5,
        };
        let answers = registry.compare_digests(bits, &[wrong], Audience::ALL);
        assert!(matches!(&answers[..], [Message::Have { entries, .. }] if entries[0].key == hash));
    }
}

#[test]
fn malformed_digests_are_harmless() {
    let registry = filled(many, many_records(100));
    let wrong = |prefix| RangeDigest { prefix, digest: 5 };
    assert_eq!(
        registry.compare_digests(4, &[wrong(16), wrong(u64::MAX)], Audience::ALL),
        [],
        "invalid ranges must be ignored"
    );
    assert_eq!(
        registry.compare_digests(255, &[wrong(0)], Audience::ALL),
        []
    );
    assert_eq!(registry.compare_digests(5, &[wrong(0)], Audience::ALL), []);
    assert_eq!(
        registry.compare_digests(4, &vec![wrong(1); DIGESTS_MAX + 1], Audience::ALL),
        [],
        "an oversized list of digests must be ignored"
    );
    let answers = registry.compare_digests(4, &vec![wrong(1); DIGESTS_MAX], Audience::ALL);
    assert_eq!(answers.len(), DIGESTS_ANSWERS_MAX);
    assert_eq!(
        registry
            .compare_digests(0, &[wrong(0)], Audience::ALL)
            .len(),
        1,
        "a digest of the whole range must be answered"
    );
    assert!(matches!(
        registry.compare_digests(64, &[wrong(7)], Audience::ALL)[..],
        [Message::Have { from: 7, to: 7, .. }]
    ));
}

#[test]
fn malformed_summaries_are_harmless() {
    let held = record(Kind::Member, 1, "", 5, b"");
    let hash = held.key_hash();
    let registry = filled(quota, [held.clone()]);
    let entry = |key, sequence| HaveEntry { key, sequence };
    let nothing = Difference::default();
    assert_eq!(
        registry.compare(u64::MAX, 0, &[entry(hash, 9)], Audience::ALL),
        nothing,
        "a reversed range must be ignored"
    );
    let many = vec![entry(1, 1); HAVE_ENTRIES_MAX + 1];
    assert_eq!(
        registry.compare(0, u64::MAX, &many, Audience::ALL),
        nothing,
        "an oversized summary must be ignored"
    );
    assert_eq!(
        registry.compare(
            hash,
            hash,
            &[entry(hash, 5), entry(hash.wrapping_add(1), 9)],
            Audience::ALL
        ),
        nothing
    );
    assert_eq!(
        registry.compare(
            0,
            u64::MAX,
            &[entry(hash, 5), entry(hash, 4)],
            Audience::ALL
        ),
        nothing,
        "duplicate and unsorted entries must be ignored"
    );
    let unsorted = [entry(hash, 4), entry(3, 1), entry(2, 1), entry(3, 1)];
    let difference = registry.compare(0, u64::MAX, &unsorted, Audience::ALL);
    assert_eq!(
        difference,
        Difference {
            newer: vec![held.clone()],
            wanted: vec![2, 3]
        }
    );
    assert_eq!(
        registry.by_hashes(&[hash, 7, hash]),
        [&held],
        "each record must be returned once"
    );
    let behind_too_many = [vec![7; WANT_KEYS_MAX], vec![hash]].concat();
    assert!(registry.by_hashes(&behind_too_many).is_empty());
}

#[test]
fn two_records_with_one_sequence_cause_no_endless_exchange() {
    let x = record(Kind::Member, 1, "", 1, b"x");
    let y = record(Kind::Member, 1, "", 1, b"y");
    let (low, high) = if x.bytes() < y.bytes() {
        (x, y)
    } else {
        (y, x)
    };
    let mut a = filled(quota, [low.clone()]);
    let mut b = filled(quota, [high.clone()]);
    assert_eq!(
        a.digest(),
        b.digest(),
        "the digests must be equal, so that no summary is sent"
    );
    let _ = sync_once(&mut a, &mut b);
    assert_eq!(
        (set(&a), set(&b)),
        (vec![low.clone()], vec![high.clone()]),
        "an exchange must change neither registry"
    );
    assert_eq!(insert(&mut b, low), Merge::Old);
    assert_eq!(
        insert(&mut a, high),
        Merge::Replaced,
        "a node that receives both records must keep the higher one"
    );
    assert_eq!(set(&a), set(&b));
}

#[test]
fn a_forgotten_record_leaves_no_state() {
    let gone = record(Kind::Member, 1, "", 1, b"x");
    let kept = record(Kind::Member, 2, "", 1, b"y");
    let mut registry = filled(quota, [gone.clone(), kept.clone()]);
    assert!(registry.forget(&gone.key()));
    assert!(
        !registry.forget(&gone.key()),
        "the record must already be gone"
    );
    let without = filled(quota, [kept]);
    assert_eq!(
        (set(&registry), registry.digest()),
        (set(&without), without.digest())
    );
    assert_eq!(insert(&mut registry, gone), Merge::New);
}

#[test]
fn a_flood_of_one_kind_leaves_the_others_alone() {
    let revocation = record(Kind::InviteNote, 4, "z", 1, b"");
    let mut registry = filled(tight, [revocation.clone()]);
    let mut refusals = Vec::new();
    for owner in 1..=4 {
        for name in ["c", "b", "a", "d"] {
            if let Merge::Refused(reason) =
                insert(&mut registry, record(Kind::Member, owner, name, 1, b""))
            {
                refusals.push(reason);
            }
        }
    }
    assert!(
        refusals.contains(&RefusalReason::OwnerQuota)
            && refusals.contains(&RefusalReason::TotalQuota)
    );
    assert_eq!(registry.len(), 5 + 1);
    assert_eq!(registry.get(&revocation.key()), Some(&revocation));
    assert!(
        quota(Kind::InviteNote).per_owner >= 4096,
        "an admin can revoke every peer"
    );
}

/// Copies records into an empty registry that accepts only some of them. Returns the number of rounds
/// after which it has `expected` records.
fn rounds_with_refusals(
    records: Vec<Record>,
    accepts: impl Fn(&Registry, &Record) -> bool,
    expected: usize,
) -> usize {
    let mut full = filled(many, records);
    let mut empty = filled(many, []);
    for round in 1..=200 {
        full.begin_round();
        empty.begin_round();
        let mut to_full = empty.summary(Shard::WHOLE, Audience::ALL);
        while let Some(message) = to_full.pop() {
            for answer in consume(&mut full, message) {
                let is_refused = matches!(&answer, Message::Record { bytes, .. }
                    if !accepts(&empty, &Record::verify(bytes).unwrap()));
                if !is_refused {
                    to_full.extend(consume(&mut empty, answer));
                }
            }
        }
        if empty.len() == expected {
            return round;
        }
    }
    panic!("stuck at {} of {expected} records", empty.len());
}

/// Ten member records, and a hundred other records of each of these members.
fn members_with_guests() -> Vec<Record> {
    let of_member = |owner| {
        let guests =
            (0..100).map(move |name| record(Kind::Guest, owner, &name.to_string(), 1, b"x"));
        guests.chain([record(Kind::Member, owner, "", 1, b"x")])
    };
    (1..=10).flat_map(of_member).collect()
}

#[test]
fn records_that_wait_for_others_do_not_block_them() {
    let is_of_member = |registry: &Registry, record: &Record| {
        let member = Key::only(Kind::Member, record.body().owner);
        record.key() == member || registry.get(&member).is_some()
    };
    let mut records = members_with_guests();
    // The worst order: no member is among the first records.
    let is_late = |owner| Key::only(Kind::Member, owner).hash() > u64::MAX / 8;
    records.retain(|record| is_late(record.body().owner));
    let count = records.len();
    assert!(rounds_with_refusals(records, is_of_member, count) < 30);
}

#[test]
fn records_that_are_refused_for_ever_block_no_others() {
    let is_member = |_: &Registry, record: &Record| record.body().kind == Kind::Member;
    assert!(rounds_with_refusals(members_with_guests(), is_member, 10) < 30);
}

/// A session between the owners with these numbers, and whether each is a leaf.
fn between(ends: [(u8, bool); 2]) -> Audience {
    let end = |(owner, is_leaf)| crate::End {
        node: record(Kind::Member, owner, "", 1, b"x").body().owner,
        is_leaf,
    };
    Audience {
        ends: Some(ends.map(end)),
        ..Audience::ALL
    }
}

#[test]
fn a_leaf_and_a_lighthouse_compare_only_their_own_soft_state_and_common_locations() {
    let soft = |owner, kinds: &[Kind]| -> Vec<Record> {
        kinds
            .iter()
            .map(|kind| record(*kind, owner, "", 1, b"x"))
            .collect()
    };
    let without_sightings = &Kind::SOFT_STATE[..4];
    let (leaf, lighthouse, pending, other) = (1, 2, 3, 4);
    let everything = [leaf, lighthouse, pending, other].map(|it| soft(it, &Kind::SOFT_STATE));
    let needed = [
        soft(leaf, &Kind::SOFT_STATE),
        soft(lighthouse, without_sightings),
        soft(pending, &Kind::LOCATION),
    ];

    let audience = between([(leaf, true), (lighthouse, false)]);
    let owner = needed[2][0].body().owner;
    let mut all = filled(many, everything.concat());
    all.set_common_location(owner, true);
    let mut few = filled(many, []);
    few.set_common_location(owner, true);
    insert_all(&mut few, needed.concat());

    let offered = all.compare(0, u64::MAX, &[], audience).newer;
    assert_eq!(set(&filled(many, offered)), set(&few));
    for shard in [Shard::WHOLE, Shard::NOTHING] {
        assert_eq!(
            all.digest_in(shard, audience),
            few.digest_in(shard, audience)
        );
    }

    let whole = all.digest();
    all.set_common_location(owner, false);
    assert_ne!(
        all.digest_in(Shard::WHOLE, audience),
        few.digest_in(Shard::WHOLE, audience)
    );
    assert_eq!(all.digest(), whole);
}
