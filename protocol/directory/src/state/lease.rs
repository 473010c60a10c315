//! The state of leases.
//!
//! Instances of services are not stored: they change often, and their publishers send them again.
//! Claims to names and their attestations are stored, so that names keep their owners when all
//! nodes restart at once. For every lease, the sequence is stored, so that a node does not accept
//! an outdated record after its restart.

use component::state::{StateError, encode};
use membership::open::StoredPlaces;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use registry::Sequence;
use std::time::Duration;
use wire::record::Key;
use wire::{Kind, NodeId, Record, cbor};
use zeroize::Zeroizing;

/// The stored state of leases.
#[derive(Debug, Clone, Default)]
pub struct Leases {
    /// Time of writing, in seconds since 1970.
    pub written_s: u64,
    /// Claims to names, their attestations, guests and permanent application records, each with its
    /// age at that time.
    pub claims: Vec<(Record, Duration)>,
    /// The last known sequences of all leases.
    pub sequences: Vec<Sequence>,
    /// The places that an admin of an open network has handed out.
    pub places: Option<StoredPlaces>,
}

#[derive(Encode, Decode)]
struct LeasesForm {
    #[n(0)]
    written_s: u64,
    /// Each record with its age in seconds.
    #[n(1)]
    claims: Vec<(ByteVec, u64)>,
    /// The three parts of each key, and its floor.
    #[n(2)]
    sequences: Vec<(Kind, NodeId, String, u64)>,
    #[n(3)]
    places: Option<StoredPlaces>,
}

/// Encodes [`component::state::StateFile::Leases`].
#[must_use]
pub fn encode_leases(leases: &Leases) -> Zeroizing<Vec<u8>> {
    let claim =
        |(record, age): &(Record, Duration)| (record.bytes().to_vec().into(), age.as_secs());
    let sequence =
        |Sequence { key, floor }: &Sequence| (key.kind, key.owner, key.name.clone(), *floor);
    encode(&LeasesForm {
        written_s: leases.written_s,
        claims: leases.claims.iter().map(claim).collect(),
        sequences: leases.sequences.iter().map(sequence).collect(),
        places: leases.places.clone(),
    })
}

/// Decodes [`component::state::StateFile::Leases`]. Signatures are not verified again, and
/// malformed records are skipped.
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode_leases(bytes: &[u8]) -> Result<Leases, StateError> {
    let form: LeasesForm = cbor::decode(bytes)?;
    let claim = |(bytes, age_s): &(ByteVec, u64)| {
        Some((Record::restore(bytes).ok()?, Duration::from_secs(*age_s)))
    };
    let sequence = |(kind, owner, name, floor)| Sequence {
        key: Key { kind, owner, name },
        floor,
    };
    Ok(Leases {
        written_s: form.written_s,
        claims: form.claims.iter().filter_map(claim).collect(),
        sequences: form.sequences.into_iter().map(sequence).collect(),
        places: form.places,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app_record::OwnAppRecord;
    use component::state::decode;
    use ed25519_dalek::SigningKey;
    use wire::record::{Content, Lease, TTL_S_MAX};
    use wire::service::Sharing;

    #[test]
    fn application_records_round_trip() {
        let record = |name: &str, value: &[u8]| OwnAppRecord {
            name: name.parse().unwrap(),
            value: value.to_vec().into(),
        };
        let all = vec![record("hub/door", b"open"), record("work/web", b"")];
        assert_eq!(decode::<OwnAppRecord>(&encode(&all)), Ok(all));
        assert_eq!(
            decode::<OwnAppRecord>(b"\x81\x82\x63hub\x40"),
            Err(StateError::Malformed),
            "a name without a namespace must be rejected"
        );
    }

    #[test]
    fn claims_and_sequences_round_trip() {
        let key = SigningKey::from_bytes(&[1; 32]);
        let node = NodeId(key.verifying_key().to_bytes());
        let claim = Content::Claim {
            node,
            name: "web".parse().unwrap(),
            sharing: Sharing::Owner,
        };
        let lease = Lease {
            sequence: 3,
            not_before_s: 4,
            ttl_s: TTL_S_MAX,
            labels: [].into(),
        };
        let record = claim.sign_lease(lease, &key).unwrap();
        let sequence = Sequence {
            key: record.key(),
            floor: 3,
        };
        let age = Duration::from_secs(7);
        let leases = Leases {
            written_s: 5,
            claims: vec![(record, age)],
            sequences: vec![sequence],
            places: None,
        };
        let read = decode_leases(&encode_leases(&leases)).unwrap();
        assert_eq!(read.claims, leases.claims);
        assert_eq!((read.written_s, read.sequences), (5, leases.sequences));
    }
}
