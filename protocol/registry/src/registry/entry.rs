//! The entry of a key: a record, or the remembered sequence of an ended lease.

use crate::limits::sequence_life;
use std::time::Instant;
use wire::record::Key;
use wire::{Kind, NodeId, Record};

/// The entry of a key.
#[derive(Debug, Clone)]
pub(crate) enum Entry {
    /// A record, and its expiry if it is a lease.
    Held {
        record: Record,
        ends: Option<Instant>,
    },
    /// An ended lease. Until `forgotten`, records up to this sequence are rejected.
    Ended {
        key: Key,
        sequence: u64,
        forgotten: Instant,
    },
}

impl Entry {
    /// The entry of a lease that ends now.
    pub(crate) fn ended(key: Key, sequence: u64, now: Instant) -> Self {
        let forgotten = now + sequence_life(key.kind);
        Self::Ended {
            key,
            sequence,
            forgotten,
        }
    }

    pub(crate) fn record(&self) -> Option<&Record> {
        match self {
            Self::Held { record, .. } => Some(record),
            Self::Ended { .. } => None,
        }
    }

    pub(crate) fn key(&self) -> Key {
        let (kind, owner, name) = self.key_parts();
        Key {
            kind,
            owner,
            name: name.to_owned(),
        }
    }

    pub(crate) fn key_parts(&self) -> (Kind, NodeId, &str) {
        match self {
            Self::Held { record, .. } => {
                (record.body().kind, record.body().owner, &record.body().name)
            }
            Self::Ended { key, .. } => (key.kind, key.owner, &key.name),
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.key_parts().0
    }

    /// The highest known sequence.
    pub(crate) fn sequence(&self) -> u64 {
        match self {
            Self::Held { record, .. } => record.body().sequence,
            Self::Ended { sequence, .. } => *sequence,
        }
    }

    /// When the lease expires or is forgotten.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Held { ends, .. } => *ends,
            Self::Ended { forgotten, .. } => Some(*forgotten),
        }
    }

    /// Whether this entry takes precedence over a new one. An ended lease takes precedence over its
    /// own record.
    ///
    /// If two keys have the same hash, the one with the shorter name wins, whatever the sequences.
    /// Otherwise, an attacker could try versions of its own service until the hash collides with
    /// another owner's record, and replace that record. Application records, whose names
    /// programs choose freely, lose to all others.
    pub(crate) fn outranks(&self, other: &Self) -> bool {
        if self.rank() != other.rank() {
            return self.rank() < other.rank();
        }
        match (self, other) {
            (Self::Held { record, .. }, Self::Held { record: other, .. }) => {
                version(record) > version(other)
            }
            (Self::Held { .. }, Self::Ended { .. }) | (Self::Ended { .. }, _) => {
                self.sequence() >= other.sequence()
            }
        }
    }

    /// Sort key for two keys with the same hash; the lower one wins.
    fn rank(&self) -> (bool, usize, Kind, NodeId, &str) {
        let (kind, owner, name) = self.key_parts();
        (kind.is_of_application(), name.len(), kind, owner, name)
    }
}

/// Sort key for two records of one key. If an owner has used a sequence twice, the bytes decide, so
/// that all nodes agree.
pub(crate) fn version(record: &Record) -> (u64, &[u8]) {
    (record.body().sequence, record.bytes())
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "any moment will do")]
mod tests {
    use super::*;

    #[test]
    fn a_hash_collision_drops_an_application_record_or_else_the_longer_name() {
        let now = Instant::now();
        let of_kind = |kind, owner: u8, name: &str, sequence| {
            let key = Key {
                kind,
                owner: NodeId([owner; 32]),
                name: name.to_owned(),
            };
            Entry::ended(key, sequence, now)
        };
        let place = |owner, name: &str, sequence| of_kind(Kind::Service, owner, name, sequence);
        let first = place(9, "web", 1);
        let second = place(1, "web/x7", u64::MAX);
        assert!(first.outranks(&second) && !second.outranks(&first));
        let later = of_kind(Kind::AppRecord, 1, "a/b", u64::MAX);
        assert!(
            second.outranks(&later) && !later.outranks(&second),
            "an application record must lose"
        );
        assert!(place(1, "web", 1).outranks(&place(2, "web", 9)));
        assert!(
            place(1, "web", 9).outranks(&place(1, "web", 1))
                && !place(1, "web", 1).outranks(&place(1, "web", 9))
        );
    }
}
