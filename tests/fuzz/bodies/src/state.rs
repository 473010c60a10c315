//! Fuzzes the files of the state directory. Decoded data must encode to the same bytes.

use node::state::{
    self, Contact, IssuedInvite, Network, decode_leases, decode_records, encode_leases,
    encode_records,
};
use node::{Identity, OwnAppRecord, PublishedService};

/// The identity that the network file in the corpus belongs to.
pub(crate) fn identity() -> Identity {
    Identity::generate([4; 32])
}

pub(crate) fn state(bytes: &[u8]) -> bool {
    let mut accepted = false;
    let mut check = |written: &[u8]| {
        assert_eq!(written, bytes);
        accepted = true;
    };
    if let Ok(identity) = Identity::decode(bytes) {
        check(&identity.encode());
    }
    if let Ok(network) = Network::decode(bytes, &identity()) {
        check(&network.encode());
    }
    if let Ok(invites) = state::decode::<IssuedInvite>(bytes) {
        check(&state::encode(&invites));
    }
    if let Ok(contacts) = state::decode::<Contact>(bytes) {
        check(&state::encode(&contacts));
    }
    if let Ok(last_seen) = state::decode::<state::LastSeen>(bytes) {
        check(&state::encode(&last_seen));
    }
    if let Ok(published_services) = state::decode::<PublishedService>(bytes) {
        check(&state::encode(&published_services));
    }
    if let Ok(records) = state::decode::<OwnAppRecord>(bytes) {
        check(&state::encode(&records));
    }
    if let Ok(certificates) = wire::cbor::decode::<node::SavedCertificates>(bytes) {
        check(&state::encode(&certificates));
    }
    if let Ok(stored) = state::decode_ledger(bytes.to_vec()) {
        // Malformed entries are left out.
        let ledger = ledger::Ledger::restore(crate::entry::scope(), &stored);
        assert!(ledger.entries().count() <= stored.entries().count());
        accepted = true;
    }
    if let Ok(leases) = decode_leases(bytes) {
        // As with records, malformed leases are left out. So the bytes can differ.
        let again = decode_leases(&encode_leases(&leases)).expect("the state was just encoded");
        assert_eq!(
            (again.claims, again.sequences),
            (leases.claims, leases.sequences)
        );
        accepted = true;
    }
    let Ok(records) = decode_records(bytes).map(|it| it.records) else {
        return accepted;
    };
    // Malformed records are left out. The others stay the same.
    let written = encode_records(records.iter());
    // Appended records may lengthen the head of the array.
    assert!(written.len() <= bytes.len() + 4);
    assert_eq!(decode_records(&written).map(|it| it.records), Ok(records));
    true
}
