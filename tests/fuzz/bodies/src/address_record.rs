//! Fuzzes address records and the answers of DHT nodes. An address record that opens is within its
//! limits and seals again to the same bytes.

use crate::world;
use wire::address_record::{
    ADDRESS_RECORD_CANDIDATES_MAX, AddressRecord, SEALED_ADDRESS_RECORD_LENGTH, SEALED_ASK_LENGTH,
    SealKey,
};
use wire::bep5::PingAnswer;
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

pub(crate) fn bep5(bytes: &[u8]) -> bool {
    let Some(answer) = PingAnswer::parse(bytes) else {
        return false;
    };
    assert!(answer.observed.socket_address().port() != 0);
    assert!(
        bytes.windows(4).any(|part| part == answer.transaction),
        "the transaction id must come from the input"
    );
    true
}
