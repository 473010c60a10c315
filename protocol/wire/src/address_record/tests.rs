use super::*;
use ed25519_dalek::Signer;

const NETWORK: NetworkId = NetworkId([7; 16]);

fn signer() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

fn secret() -> NetworkSecret {
    NetworkSecret::new(1, [3; 32])
}

fn body(candidates: usize) -> AddressRecordBody {
    let candidate =
        |n: usize| Candidate::new(format!("[2001:db8::{n}]:65535").parse().unwrap()).unwrap();
    AddressRecordBody {
        node: NodeId(signer().verifying_key().to_bytes()),
        noise_key: NoisePublicKey([2; 32]),
        candidates: (1..=candidates).map(candidate).collect(),
        unix_s: u64::MAX,
        stream: Some(u16::MAX),
    }
}

fn address_record(candidates: usize) -> AddressRecord {
    AddressRecord::sign(&body(candidates), &NETWORK, &signer()).unwrap()
}

#[test]
fn address_records_round_trip_and_have_one_length() {
    let key = SealKey::who(&secret());
    for candidates in 0..=ADDRESS_RECORD_CANDIDATES_MAX {
        let address_record = address_record(candidates);
        let sealed = address_record.seal(&key, [4; 12]);
        let ask = address_record.seal_ask(&key, [4; 12]);
        assert_eq!(
            (sealed.len(), ask.len()),
            (SEALED_ADDRESS_RECORD_LENGTH, SEALED_ASK_LENGTH)
        );
        for bytes in [sealed, ask] {
            let opened = AddressRecord::open(&key, &NETWORK, &bytes).unwrap();
            assert_eq!(
                (opened.body(), &opened),
                (&body(candidates), &address_record)
            );
        }
    }
}

#[test]
fn two_sealed_address_records_have_nothing_in_common() {
    let key = SealKey::lan(&secret());
    let one = address_record(3).seal(&key, [4; 12]);
    let other = address_record(3).seal(&key, [5; 12]);
    let same = one
        .windows(4)
        .filter(|part| other.windows(4).any(|window| window == *part))
        .count();
    assert_eq!(same, 0);
}

#[test]
fn each_purpose_and_each_query_has_its_own_key() {
    let who = SealKey::who(&secret());
    let keys = [
        SealKey::lan(&secret()),
        who.answer_to(&[4; 12]),
        who.answer_to(&[5; 12]),
        SealKey::who(&NetworkSecret::new(1, [9; 32])),
        who,
    ];
    for (i, sealer) in keys.iter().enumerate() {
        let sealed = address_record(1).seal(sealer, [6; 12]);
        for (j, opener) in keys.iter().enumerate() {
            let opened = AddressRecord::open(opener, &NETWORK, &sealed);
            assert_eq!(opened.is_ok(), i == j, "{i} {j}");
            assert!(i == j || opened == Err(AddressRecordError::Seal));
        }
    }
}

#[test]
fn a_modified_or_resized_record_fails_to_open() {
    let key = SealKey::who(&secret());
    let sealed = address_record(2).seal(&key, [4; 12]);
    for at in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[at] ^= 1;
        assert_eq!(
            AddressRecord::open(&key, &NETWORK, &changed),
            Err(AddressRecordError::Seal),
            "byte {at}"
        );
    }
    for length in 0..2 * SEALED_ASK_LENGTH {
        let mut other = sealed.clone();
        other.resize(length, 0);
        assert_eq!(
            AddressRecord::open(&key, &NETWORK, &other).is_ok(),
            length == SEALED_ADDRESS_RECORD_LENGTH,
            "{length}"
        );
    }
    assert_eq!(key.open(&[0; 27]), None);
}

/// Seals these bytes as if they were a signed address record, with `last` in the last byte of the
/// padding.
fn sealed(signed: &[u8], last: u8) -> Vec<u8> {
    let mut text = [&(signed.len() as u16).to_le_bytes()[..], signed].concat();
    text.resize(SEALED_ADDRESS_RECORD_LENGTH - NONCE_LENGTH - TAG_LENGTH, 0);
    *text.last_mut().unwrap() |= last;
    SealKey::who(&secret()).seal([4; 12], &text)
}

#[test]
fn rejects_forged_and_non_canonical_address_records() {
    let key = SealKey::who(&secret());
    let open = |bytes: &[u8], last| AddressRecord::open(&key, &NETWORK, &sealed(bytes, last));
    let good = address_record(1);
    assert_eq!(open(&good.bytes, 0), Ok(good.clone()));
    assert_eq!(
        open(&good.bytes, 1),
        Err(AddressRecordError::Malformed),
        "non-zero padding must be rejected"
    );
    assert_eq!(
        open(&[&good.bytes[..], &[0]].concat(), 0),
        Err(AddressRecordError::Malformed),
        "a trailing byte must be rejected"
    );

    let sign = |body: &AddressRecordBody, prefix: &[u8]| {
        let encoded = cbor::encode(body);
        let signature = signer()
            .sign(&[prefix, &NETWORK.0, &encoded].concat())
            .to_bytes();
        cbor::encode(&Signed {
            body: encoded.into(),
            signature: signature.into(),
        })
    };
    assert!(open(&sign(&body(1), SIGNED_PREFIX), 0).is_ok());
    assert_eq!(
        open(&sign(&body(1), b"hopmesh record 1 "), 0),
        Err(AddressRecordError::Signature)
    );
    assert_eq!(
        open(
            &sign(
                &AddressRecordBody {
                    stream: Some(0),
                    ..body(1)
                },
                SIGNED_PREFIX
            ),
            0
        ),
        Err(AddressRecordError::Malformed)
    );
    let another = AddressRecordBody {
        node: NodeId([5; 32]),
        ..body(1)
    };
    assert_eq!(
        open(&sign(&another, SIGNED_PREFIX), 0),
        Err(AddressRecordError::Signature)
    );
    assert_eq!(
        AddressRecord::sign(&another, &NETWORK, &signer()),
        Err(AddressRecordError::Signature)
    );
    assert_eq!(
        AddressRecord::sign(&body(9), &NETWORK, &signer()),
        Err(AddressRecordError::Malformed)
    );
    let bytes = good.seal(&key, [4; 12]);
    assert_eq!(
        AddressRecord::open(&key, &NetworkId([8; 16]), &bytes),
        Err(AddressRecordError::Signature),
        "a record of another network must be rejected"
    );
}

#[test]
fn a_length_beyond_the_plaintext_is_malformed() {
    let mut text = vec![0; SEALED_ADDRESS_RECORD_LENGTH - NONCE_LENGTH - TAG_LENGTH];
    text[..2].copy_from_slice(&u16::MAX.to_le_bytes());
    let key = SealKey::who(&secret());
    let bytes = key.seal([4; 12], &text);
    assert_eq!(
        AddressRecord::open(&key, &NETWORK, &bytes),
        Err(AddressRecordError::Malformed)
    );
}

#[test]
fn debug_shows_no_key() {
    assert_eq!(format!("{:?}", SealKey::who(&secret())), "SealKey");
}
