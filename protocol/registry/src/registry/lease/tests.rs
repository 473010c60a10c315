use super::*;
use crate::limits::{OWNER_SERVICES_MAX, SEQUENCE_LIFE};
use crate::registry::RefusalReason;
use ed25519_dalek::SigningKey;
use wire::record::{
    APP_LEASE_TTL_S_MAX, APP_RECORD_MEMORY_S, Body, OWNER_APP_RECORDS_MAX, TTL_S_MAX, TTL_S_MIN,
};
use wire::{Kind, NodeId};

const SECOND: Duration = Duration::from_secs(1);

#[expect(
    clippy::disallowed_methods,
    reason = "virtual time counts from any instant"
)]
fn start() -> Instant {
    Instant::now()
}

fn lease(owner: u8, name: &str, sequence: u64, ttl_s: u32, payload: &[u8]) -> Record {
    of_kind(Kind::Service, owner, name, sequence, ttl_s, payload)
}

fn of_kind(kind: Kind, owner: u8, name: &str, sequence: u64, ttl_s: u32, payload: &[u8]) -> Record {
    let key = SigningKey::from_bytes(&[owner; 32]);
    let body = Body {
        kind,
        owner: NodeId(key.verifying_key().to_bytes()),
        name: name.to_owned(),
        sequence,
        not_before_s: 0,
        ttl_s,
        labels: std::collections::BTreeMap::new(),
        payload: payload.to_vec().into(),
        revision: None,
    };
    Record::sign(body, &key).unwrap()
}

#[test]
fn leases_expire_and_do_not_return() {
    let now = start();
    let record = lease(1, "web", 5, 60, b"x");
    let mut registry = Registry::default();
    assert_eq!(
        registry.insert(record.clone(), 20 * SECOND, now),
        Merge::New
    );
    assert_eq!(registry.age(&record, now + 5 * SECOND), Some(25 * SECOND));
    assert_eq!(registry.deadline(), Some(now + 40 * SECOND));
    assert_eq!(registry.end_leases(now + 39 * SECOND), []);
    let end = now + 40 * SECOND;
    assert_eq!(registry.end_leases(end), [record.key()]);
    assert_eq!(
        (
            registry.len(),
            registry.digest(),
            registry.get(&record.key())
        ),
        (0, 0, None)
    );
    assert_eq!(
        registry.insert(record.clone(), Duration::ZERO, end),
        Merge::Old
    );
    assert!(registry.is_old(&record.key(), 5, record.bytes()));
    let hash = record.key_hash();
    let other = lease(1, "web", 6, 60, b"x");
    let entry = |sequence| {
        [wire::control::HaveEntry {
            key: hash,
            sequence,
        }]
    };
    assert_eq!(
        registry
            .compare(0, u64::MAX, &entry(5), crate::Audience::ALL)
            .wanted,
        [],
        "an expired lease must not be requested from a peer"
    );
    assert_eq!(
        registry
            .compare(0, u64::MAX, &entry(6), crate::Audience::ALL)
            .wanted,
        [hash]
    );
    assert_eq!(registry.next_sequence(&record.key()), 6);
    assert_eq!(
        registry.insert(other, Duration::ZERO, end),
        Merge::Replaced,
        "a higher sequence must be accepted"
    );
}

#[test]
fn an_ended_lease_is_forgotten_when_no_node_can_still_hold_it() {
    let now = start();
    let record = lease(1, "web", 5, 60, b"x");
    let mut registry = Registry::default();
    let _ = registry.insert(record.clone(), Duration::ZERO, now);
    let end = now + 60 * SECOND;
    let _ = registry.end_leases(end);
    let _ = registry.end_leases(end + SEQUENCE_LIFE - SECOND);
    assert_eq!(
        registry.insert(record.clone(), Duration::ZERO, end),
        Merge::Old
    );
    assert_eq!(
        registry.end_leases(end + SEQUENCE_LIFE),
        [],
        "a lease must not be reported as expired twice"
    );
    assert_eq!(registry.deadline(), None);
    assert_eq!(registry.next_sequence(&record.key()), 1);
}

#[test]
fn a_peer_cannot_end_a_lease_by_reporting_it_as_expired() {
    let now = start();
    let record = lease(1, "web", 5, 60, b"x");
    let mut registry = Registry::default();
    assert_eq!(
        registry.insert(record.clone(), 60 * SECOND, now),
        Merge::Over
    );
    assert_eq!(registry.insert(record.clone(), SECOND, now), Merge::New);
    assert_eq!(
        registry.insert(record.clone(), 60 * SECOND, now),
        Merge::Over
    );
    assert_eq!(
        registry.insert(record.clone(), Duration::ZERO, now),
        Merge::Same
    );
    assert_eq!(
        registry.age(&record, now),
        Some(SECOND),
        "receiving a lease again must not extend it"
    );
}

#[test]
fn sequences_are_remembered_over_a_restart() {
    let now = start();
    let held = lease(1, "held", 5, 600, b"x");
    let ended = lease(1, "ended", 7, 60, b"x");
    let mut registry = Registry::default();
    for record in [&held, &ended] {
        let _ = registry.insert(record.clone(), Duration::ZERO, now);
    }
    let _ = registry.end_leases(now + 60 * SECOND);
    let mut again = Registry::default();
    for sequence in registry.sequences() {
        again.remember(sequence, now);
    }
    assert_eq!((again.len(), again.digest()), (0, 0));
    assert_eq!(
        again.insert(lease(1, "held", 4, 600, b"x"), Duration::ZERO, now),
        Merge::Old
    );
    assert_eq!(
        again.insert(held, Duration::ZERO, now),
        Merge::Replaced,
        "a lease that was valid before the restart must be accepted"
    );
    assert_eq!(again.insert(ended, Duration::ZERO, now), Merge::Old);
    assert_eq!(
        again.insert(lease(1, "ended", 8, 60, b"x"), Duration::ZERO, now),
        Merge::Replaced
    );
}

/// Two nodes expire a lease at slightly different times, depending on its delay. In between, they
/// differ, but must not exchange records for ever.
#[test]
fn different_expiry_times_cause_no_record_transfer() {
    let now = start();
    let record = lease(1, "web", 5, 60, b"x");
    let mut early = Registry::default();
    let mut late = Registry::default();
    let _ = early.insert(record.clone(), 2 * SECOND, now);
    let _ = late.insert(record.clone(), Duration::ZERO, now);
    assert_eq!(early.digest(), late.digest());
    let between = now + 59 * SECOND;
    assert_eq!(
        (
            early.end_leases(between).len(),
            late.end_leases(between).len()
        ),
        (1, 0)
    );
    assert_ne!(early.digest(), late.digest());
    let wire::control::Message::Have { from, to, entries } = late
        .summary(wire::Shard::WHOLE, crate::Audience::ALL)
        .remove(0)
    else {
        panic!("a small registry must send one full summary")
    };
    assert_eq!(
        early.compare(from, to, &entries, crate::Audience::ALL),
        crate::Difference::default()
    );
    let _ = late.end_leases(now + 60 * SECOND);
    assert_eq!(early.digest(), late.digest());
}

#[test]
fn leases_converge_in_any_order_of_arrival() {
    let now = start();
    let records: Vec<Record> = (1..=3)
        .flat_map(|owner| ["a", "b"].map(|name| (owner, name)))
        .flat_map(|(owner, name)| {
            [
                lease(owner, name, 1, 60, b"x"),
                lease(owner, name, 2, TTL_S_MAX, b""),
                lease(owner, name, 3, 30, b"y"),
            ]
        })
        .collect();
    let filled = |order: &[Record]| {
        let mut registry = Registry::default();
        order.iter().for_each(|record| {
            let _ = registry.insert(record.clone(), SECOND, now);
        });
        registry
    };
    let set = |registry: &Registry| registry.iter().cloned().collect::<Vec<_>>();
    let first = filled(&records);
    for turn in 1..records.len() {
        let mut turned = records.clone();
        turned.rotate_left(turn);
        let mut other = filled(&turned);
        assert_eq!((set(&other), other.digest()), (set(&first), first.digest()));
        assert_eq!(other.deadline(), first.deadline());
        assert_eq!(other.end_leases(now + 30 * SECOND).len(), 6);
    }
}

#[test]
fn a_flooding_member_exhausts_only_its_own_quota() {
    let now = start();
    let mut registry = Registry::default();
    let theirs: Vec<Record> = (2..=9)
        .flat_map(|owner| (0..8).map(move |n| lease(owner, &n.to_string(), 1, 60, b"x")))
        .collect();
    theirs.iter().for_each(|record| {
        let _ = registry.insert(record.clone(), Duration::ZERO, now);
    });
    let before = registry.len();
    // Signing a million records takes minutes. Fewer names, with expiries in between, show the same
    // effect.
    let mut refused = 0;
    for n in 0..10 * OWNER_SERVICES_MAX {
        let at = now + SECOND * (n as u32 / 500);
        let _ = registry.end_leases(at);
        let merge = registry.insert(lease(1, &n.to_string(), 1, 5, b"x"), Duration::ZERO, at);
        refused += usize::from(merge == Merge::Refused(RefusalReason::OwnerQuota));
        assert!(registry.entries.len() <= before + OWNER_SERVICES_MAX);
    }
    assert!(refused > 5 * OWNER_SERVICES_MAX);
    assert!(
        theirs
            .iter()
            .all(|record| registry.get(&record.key()) == Some(record)),
        "the records of other owners must remain"
    );
    let owner = |n: u8| NodeId(SigningKey::from_bytes(&[n; 32]).verifying_key().to_bytes());
    assert!(
        !registry.has_room(Kind::Service, owner(1)) && registry.has_room(Kind::Service, owner(2))
    );
    // In the end, neither accepted nor rejected records leave anything behind.
    let _ = registry.end_leases(now + 3 * SEQUENCE_LIFE);
    assert_eq!(
        (
            registry.len(),
            registry.entries.len(),
            registry.deadlines.len()
        ),
        (0, 0, 0)
    );
}

#[test]
fn an_application_lease_of_a_day_does_not_return_after_a_shorter_one() {
    let now = start();
    let day = SECOND * APP_LEASE_TTL_S_MAX;
    let of_app = |sequence, ttl_s| of_kind(Kind::AppLease, 1, "hub/x", sequence, ttl_s, b"x");
    let long = of_app(1, APP_LEASE_TTL_S_MAX);
    let short = of_app(2, TTL_S_MIN);
    let mut registry = Registry::default();
    let _ = registry.insert(long.clone(), Duration::ZERO, now);
    let _ = registry.insert(short, Duration::ZERO, now);
    let end = now + SECOND * TTL_S_MIN;
    assert_eq!(registry.end_leases(end).len(), 1);
    // A node that was partitioned still has the long lease.
    let late = now + day - SECOND;
    let _ = registry.end_leases(late);
    assert_eq!(registry.insert(long, late - now, late), Merge::Old);
    assert_eq!(
        registry.end_leases(end + day),
        [],
        "a lease must not be reported as expired twice"
    );
    assert_eq!((registry.entries.len(), registry.deadline()), (0, None));
}

#[test]
fn a_deleted_application_record_stays_deleted_for_400_days() {
    let now = start();
    let memory = SECOND * APP_RECORD_MEMORY_S;
    let put = of_kind(Kind::AppRecord, 1, "hub/x", 1, 0, b"x");
    let deleted = of_kind(Kind::AppRecord, 1, "hub/x", 2, APP_RECORD_MEMORY_S, b"");
    let mut registry = Registry::default();
    assert_eq!(
        registry.insert(put.clone(), Duration::ZERO, now),
        Merge::New
    );
    assert_eq!(
        (registry.deadline(), registry.age(&put, now)),
        (None, None),
        "a permanent record must not expire"
    );
    assert_eq!(
        registry.insert(deleted, Duration::ZERO, now),
        Merge::Replaced
    );
    let late = now + memory - SECOND;
    let _ = registry.end_leases(late);
    assert_eq!(registry.insert(put, Duration::ZERO, late), Merge::Old);
    let _ = (
        registry.end_leases(now + memory),
        registry.end_leases(now + memory + SEQUENCE_LIFE),
    );
    assert_eq!(registry.entries.len(), 0);
}

#[test]
fn application_records_have_a_quota_of_their_own() {
    let now = start();
    let mut registry = Registry::default();
    let _ = registry.insert(lease(1, "web", 1, 60, b"x"), Duration::ZERO, now);
    let put = |n: usize| of_kind(Kind::AppRecord, 1, &format!("hub/{n:05}"), 1, 0, b"x");
    for n in 0..OWNER_APP_RECORDS_MAX {
        assert_eq!(registry.insert(put(n), Duration::ZERO, now), Merge::New);
    }
    let more = registry.insert(put(OWNER_APP_RECORDS_MAX), Duration::ZERO, now);
    assert_eq!(more, Merge::Refused(RefusalReason::OwnerQuota));
    assert_eq!(registry.of_kind(Kind::Service).count(), 1);
    let other = of_kind(Kind::AppRecord, 2, "hub/x", 1, 0, b"x");
    assert_eq!(
        registry.insert(other, Duration::ZERO, now),
        Merge::New,
        "another owner must have its own quota"
    );
}
