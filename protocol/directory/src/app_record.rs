//! Application records: small facts that programs publish on their node, and that all nodes
//! replicate.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::record::AppRecordName;
use wire::{Name, NodeId, Record, Shard, ShardKey};

/// A permanent record of this node, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OwnAppRecord {
    #[n(0)]
    pub name: AppRecordName,
    #[n(1)]
    pub value: ByteVec,
}

/// A record of any member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppRecord {
    /// The name of the owner's node.
    pub owner_name: Name,
    /// When the record expires, unless its program renews it; `None` if it is permanent.
    pub expires: Option<Instant>,
    pub(crate) record: Record,
}

impl AppRecord {
    /// The node on which the program runs.
    #[must_use]
    pub fn owner(&self) -> NodeId {
        self.record.body().owner
    }

    /// The whole name, `namespace/name`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.record.body().name
    }

    #[must_use]
    pub fn value(&self) -> &[u8] {
        self.record.app_value()
    }
}

/// The application records that a node holds. It is an immutable value, so readers need no lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppRecords {
    records: Vec<AppRecord>,
    known: Shard,
    found: BTreeSet<AppRecordName>,
}

impl AppRecords {
    /// Sorts records. `known` is the shard of which this node holds all records, and `found` are
    /// the other names for which it does.
    pub(crate) fn new(
        mut records: Vec<AppRecord>,
        known: Shard,
        found: BTreeSet<AppRecordName>,
    ) -> Self {
        fn place(record: &AppRecord) -> (&str, NodeId, bool) {
            (record.name(), record.owner(), record.expires.is_none())
        }
        records.sort_by(|one, other| place(one).cmp(&place(other)));
        // While an owner replaces a permanent record with a lease or the other way round, both
        // exist. The lease counts.
        records.dedup_by(|next, kept| (next.name(), next.owner()) == (kept.name(), kept.owner()));
        Self {
            records,
            known,
            found,
        }
    }

    /// All records whose names start with a prefix, ordered by name. The empty prefix selects all
    /// records.
    #[must_use]
    pub fn with_prefix(&self, prefix: &str) -> &[AppRecord] {
        let start = self
            .records
            .partition_point(|record| record.name() < prefix);
        let records = &self.records[start..];
        &records[..records.partition_point(|record| record.name().starts_with(prefix))]
    }

    /// The records with this name, one for each owner, ordered by the owner's id.
    #[must_use]
    pub fn with_name(&self, name: &AppRecordName) -> &[AppRecord] {
        let records = self.with_prefix(name.as_str());
        &records[..records.partition_point(|record| record.name() == name.as_str())]
    }

    /// Whether all existing records with this name are here. If not,
    /// [`crate::DirectoryCommands::find_record`] fetches them.
    #[must_use]
    pub fn is_complete_for(&self, name: &AppRecordName) -> bool {
        self.known.covers(ShardKey::of_name(name.as_str())) || self.found.contains(name)
    }

    /// Whether all existing records are here, so that lists by prefix are complete. This is the
    /// case unless the network is so large that each node holds only a shard.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.known == Shard::WHOLE
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "any moment will do")]
mod tests {
    use super::*;
    use ed25519_dalek::SigningKey;
    use wire::record::{Content, Lease};

    fn record(owner: u8, name: &str, is_leased: bool) -> AppRecord {
        let key = SigningKey::from_bytes(&[owner; 32]);
        let node = NodeId(key.verifying_key().to_bytes());
        let content = Content::AppRecord {
            node,
            name: name.parse().unwrap(),
            value: vec![owner],
            is_leased,
        };
        let ttl_s = if is_leased { 60 } else { 0 };
        let lease = Lease {
            sequence: 1,
            not_before_s: 0,
            ttl_s,
            labels: [].into(),
        };
        let expires = is_leased.then(Instant::now);
        let record = content.sign_lease(lease, &key).unwrap();
        AppRecord {
            owner_name: "a".parse().unwrap(),
            expires,
            record,
        }
    }

    #[test]
    fn records_are_selected_by_name_or_prefix_and_sorted() {
        let names = ["hub/b", "hub/a/c", "work/a", "hub/a", "hub/ab", "hub/a"];
        let held: Vec<AppRecord> = names
            .iter()
            .zip(1..)
            .map(|(name, owner)| record(owner, name, false))
            .collect();
        let records = AppRecords::new(held, Shard::WHOLE, BTreeSet::new());
        let names = |records: &[AppRecord]| -> Vec<String> {
            records
                .iter()
                .map(|record| record.name().to_owned())
                .collect()
        };
        assert_eq!(
            names(records.with_prefix("")),
            ["hub/a", "hub/a", "hub/a/c", "hub/ab", "hub/b", "work/a"]
        );
        assert_eq!(
            names(records.with_prefix("hub/a")),
            ["hub/a", "hub/a", "hub/a/c", "hub/ab"]
        );
        assert_eq!(names(records.with_prefix("hub/c")), [""; 0]);
        let same = records.with_name(&"hub/a".parse().unwrap());
        assert!(same.len() == 2 && same[0].owner() < same[1].owner());
    }

    #[test]
    fn a_lease_hides_the_permanent_record_of_its_owner() {
        let held = vec![
            record(1, "hub/a", false),
            record(2, "hub/a", false),
            record(1, "hub/a", true),
        ];
        let records = AppRecords::new(held, Shard::WHOLE, BTreeSet::new());
        let leases = records
            .with_prefix("")
            .iter()
            .filter(|record| record.expires.is_some());
        assert_eq!((records.with_prefix("").len(), leases.count()), (2, 1));
    }

    #[test]
    fn names_are_complete_in_the_own_shard_and_after_a_lookup() {
        let [name, other]: [AppRecordName; 2] =
            ["hub/a", "hub/b"].map(|name| name.parse().unwrap());
        let records = |known, found: &[&AppRecordName]| {
            AppRecords::new(vec![], known, found.iter().copied().cloned().collect())
        };
        let own = records(Shard::around(ShardKey::of_name("hub/a"), 15), &[]);
        assert!(own.is_complete_for(&name) && !own.is_complete_for(&other) && !own.is_complete());
        let found = records(Shard::NOTHING, &[&other]);
        assert!(found.is_complete_for(&other) && !found.is_complete_for(&name));
        assert!(records(Shard::WHOLE, &[]).is_complete());
    }
}
