//! State of published services, guests, application records and leases.
//!
//! Instances of services are not stored: they change often, and their publishers send them again. Claims to names and
//! their attestations are stored, so that names keep their owners when all nodes restart at once. For every lease, the
//! sequence is stored, so that a node does not accept an outdated record after its restart.

use super::StateError;
use crate::app_record::OwnAppRecord;
use crate::guest::Guest;
use crate::open::StoredPlaces;
use crate::service::PublishedService;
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
    /// Claims to names, their attestations, guests and permanent application records, each with its age at that time.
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
    #[n(1)]
    claims: Vec<ClaimForm>,
    #[n(2)]
    sequences: Vec<SequenceForm>,
    #[n(3)]
    places: Option<StoredPlaces>,
}

#[derive(Encode, Decode)]
struct ClaimForm {
    #[n(0)]
    record: ByteVec,
    #[n(1)]
    age_s: u64,
}

#[derive(Encode, Decode)]
struct SequenceForm {
    #[n(0)]
    kind: Kind,
    #[n(1)]
    owner: NodeId,
    #[n(2)]
    name: String,
    #[n(3)]
    floor: u64,
}

/// Encodes [`super::StateFile::Leases`].
#[must_use]
pub fn encode_leases(leases: &Leases) -> Zeroizing<Vec<u8>> {
    let claim = |(record, age): &(Record, Duration)| ClaimForm {
        record: record.bytes().to_vec().into(),
        age_s: age.as_secs(),
    };
    let sequence = |Sequence { key, floor }: &Sequence| SequenceForm {
        kind: key.kind,
        owner: key.owner,
        name: key.name.clone(),
        floor: *floor,
    };
    Zeroizing::new(cbor::encode(&LeasesForm {
        written_s: leases.written_s,
        claims: leases.claims.iter().map(claim).collect(),
        sequences: leases.sequences.iter().map(sequence).collect(),
        places: leases.places.clone(),
    }))
}

/// Decodes [`super::StateFile::Leases`]. Records that do not verify are skipped.
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode_leases(bytes: &[u8]) -> Result<Leases, StateError> {
    let form: LeasesForm = cbor::decode(bytes)?;
    let claim =
        |claim: &ClaimForm| Some((Record::verify(&claim.record).ok()?, Duration::from_secs(claim.age_s)));
    let sequence =
        |SequenceForm { kind, owner, name, floor }| Sequence { key: Key { kind, owner, name }, floor };
    Ok(Leases {
        written_s: form.written_s,
        claims: form.claims.iter().filter_map(claim).collect(),
        sequences: form.sequences.into_iter().map(sequence).collect(),
        places: form.places,
    })
}

/// Encodes [`super::StateFile::Services`].
#[must_use]
pub fn encode_services(published_services: &Vec<PublishedService>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(cbor::encode(published_services))
}

/// Decodes [`super::StateFile::Services`].
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode_services(bytes: &[u8]) -> Result<Vec<PublishedService>, StateError> {
    Ok(cbor::decode(bytes)?)
}

/// Encodes [`super::StateFile::Guests`].
#[must_use]
pub fn encode_guests(guests: &Vec<Guest>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(cbor::encode(guests))
}

/// Decodes [`super::StateFile::Guests`].
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode_guests(bytes: &[u8]) -> Result<Vec<Guest>, StateError> {
    Ok(cbor::decode(bytes)?)
}

/// Encodes [`super::StateFile::AppRecords`].
#[must_use]
pub fn encode_app_records(records: &Vec<OwnAppRecord>) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(cbor::encode(records))
}

/// Decodes [`super::StateFile::AppRecords`].
///
/// # Errors
/// [`StateError::Malformed`].
pub fn decode_app_records(bytes: &[u8]) -> Result<Vec<OwnAppRecord>, StateError> {
    Ok(cbor::decode(bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ed25519_dalek::SigningKey;
    use wire::record::{Content, Lease, TTL_S_MAX};
    use wire::service::{Protocol, Sharing};

    #[test]
    fn published_services_round_trip() {
        let published = PublishedService {
            name: "web".parse().unwrap(),
            version: Some("2".parse().unwrap()),
            protocol: Protocol::Udp,
            port: 80,
            labels: [("tier".to_owned(), "a".to_owned())].into(),
            ttl_s: 60,
            sharing: Sharing::Nodes(vec![NodeId([1; 32])]),
            health: "http:/up".parse().unwrap(),
            target: None,
        };
        let plain = PublishedService { version: None, sharing: Sharing::Members, ..published.clone() };
        let target = Some("printer.office:631".parse().unwrap());
        let passed_on = PublishedService { version: Some("3".parse().unwrap()), target, ..published.clone() };
        let all = vec![published, plain, passed_on];
        assert_eq!(decode_services(&encode_services(&all)), Ok(all));
        assert_eq!(decode_services(b"x"), Err(StateError::Malformed));
    }

    #[test]
    fn a_services_file_without_targets_round_trips_unchanged() {
        let before = [
            &[0x81, 0x88, 0x63][..],
            b"web",
            &[0xf6, 0x00, 0x18, 80, 0xa0, 0x18, 60, 0x82, 0x00, 0x80, 0x64],
            b"none",
        ]
        .concat();
        let read = decode_services(&before).unwrap();
        assert_eq!((read[0].port, &read[0].target), (80, &None));
        assert_eq!(encode_services(&read).to_vec(), before);
    }

    #[test]
    fn application_records_round_trip() {
        let record = |name: &str, value: &[u8]| OwnAppRecord {
            name: name.parse().unwrap(),
            value: value.to_vec().into(),
        };
        let all = vec![record("hub/door", b"open"), record("work/web", b"")];
        assert_eq!(decode_app_records(&encode_app_records(&all)), Ok(all));
        assert_eq!(
            decode_app_records(b"\x81\x82\x63hub\x40"),
            Err(StateError::Malformed),
            "a name without a namespace must be rejected"
        );
    }

    #[test]
    fn claims_and_sequences_round_trip() {
        let key = SigningKey::from_bytes(&[1; 32]);
        let node = NodeId(key.verifying_key().to_bytes());
        let claim = Content::Claim { node, name: "web".parse().unwrap(), sharing: Sharing::Owner };
        let lease = Lease { sequence: 3, not_before_s: 4, ttl_s: TTL_S_MAX, labels: [].into() };
        let record = claim.sign_lease(lease, &key).unwrap();
        let sequence = Sequence { key: record.key(), floor: 3 };
        let age = Duration::from_secs(7);
        let leases =
            Leases { written_s: 5, claims: vec![(record, age)], sequences: vec![sequence], places: None };
        let read = decode_leases(&encode_leases(&leases)).unwrap();
        assert_eq!(read.claims, leases.claims);
        assert_eq!((read.written_s, read.sequences), (5, leases.sequences));
    }
}
