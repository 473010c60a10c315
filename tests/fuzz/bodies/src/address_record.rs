//! Fuzzes address records and calls. One that opens is within its limits, and an address record
//! seals again to the same bytes.

use crate::world;
use wire::address_record::{
    ADDRESS_RECORD_CANDIDATES_MAX, AddressRecord, SEALED_ADDRESS_RECORD_LENGTH, SEALED_ASK_LENGTH,
    SealKey,
};
use wire::call::{CALL_CANDIDATES_MAX, Call, SEALED_CALL_LENGTH};
use wire::{NetworkSecret, NodeId};

/// The key that seals the corpus.
pub(crate) fn key() -> SealKey {
    SealKey::who(&NetworkSecret::new(1, [5; 32]))
}

/// Seals the bytes here, so that the fuzzer also reaches the code behind the seal. The bytes are
/// also tried unsealed, as an outsider would send them.
pub(crate) fn address_record(bytes: &[u8]) -> bool {
    assert!(
        AddressRecord::open(&key(), &world::network(), bytes).is_err(),
        "input that was not sealed with our key must not open"
    );
    let mut accepted = false;
    for (length, is_ask) in [
        (SEALED_ADDRESS_RECORD_LENGTH, false),
        (SEALED_ASK_LENGTH, true),
    ] {
        let nonce = [6; 12];
        let mut text = bytes.to_vec();
        text.resize(length - 28, 0);
        let sealed = key().seal(nonce, &text);
        assert_eq!(key().open(&sealed), Some(text));
        let Ok(address_record) = AddressRecord::open(&key(), &world::network(), &sealed) else {
            continue;
        };
        let body = address_record.body();
        assert!(body.candidates.len() <= ADDRESS_RECORD_CANDIDATES_MAX && body.stream != Some(0));
        assert_ne!(body.node, NodeId([0; 32]));
        let again = if is_ask {
            address_record.seal_ask(&key(), nonce)
        } else {
            address_record.seal(&key(), nonce)
        };
        assert_eq!(again, sealed, "one address record has one encoding");
        accepted = true;
    }
    accepted
}

/// Seals the bytes here, like [`address_record`].
pub(crate) fn call(bytes: &[u8]) -> bool {
    assert_eq!(Call::open(&key(), &world::network(), bytes), None);
    let mut text = bytes.to_vec();
    text.resize(SEALED_CALL_LENGTH - 28, 0);
    let call = Call::open(&key(), &world::network(), &key().seal([6; 12], &text));
    call.inspect(|call| assert!(call.candidates.len() <= CALL_CANDIDATES_MAX))
        .is_some()
}
