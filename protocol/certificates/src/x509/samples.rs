//! Compares the certificates with `samples.pem`. **Never change or regenerate that file**:
//! installed CAs and older nodes depend on these bytes. To read it, run
//! `openssl storeutl -noout -text samples.pem`.

use super::{Key, Level, derive_authority, sign, verify};
use wire::Name;

/// A chain from the CA to a name. Days count from 1970.
struct Chain {
    zone: &'static str,
    name: &'static str,
    intermediate_day: u16,
    leaf_day: u16,
}

const ORDINARY: Chain = Chain {
    zone: "home.internal",
    name: "web",
    intermediate_day: 20_000,
    leaf_day: 20_100,
};
/// 1 January 2050, from which dates have another encoding.
const DAY_2050: u16 = 29_220;

const CHAINS: [Chain; 8] = [
    ORDINARY,
    // The shortest names and the earliest dates.
    Chain {
        zone: "a",
        name: "b",
        intermediate_day: 0,
        leaf_day: 0,
    },
    // The common names of the issuers are cut, and the lengths of several values need two bytes.
    Chain {
        zone: "a-network-with-a-name-of-the-greatest-length-that-a-label-has-0.behind-a-long-suffix.example.internal",
        name: "a-service-with-a-name-of-the-greatest-length-that-a-label-has-0",
        ..ORDINARY
    },
    // The leaf ends with its intermediate.
    Chain {
        leaf_day: 20_729,
        ..ORDINARY
    },
    Chain {
        intermediate_day: DAY_2050 - 1,
        leaf_day: DAY_2050,
        ..ORDINARY
    },
    Chain {
        intermediate_day: u16::MAX,
        leaf_day: u16::MAX,
        ..ORDINARY
    },
    // The hash for the leaf's serial number begins with a zero byte, which DER omits.
    Chain {
        leaf_day: 19_160,
        ..ORDINARY
    },
    // Here it keeps that byte, because the next one has its highest bit set.
    Chain {
        leaf_day: 19_118,
        ..ORDINARY
    },
];

#[test]
fn certificates_equal_the_frozen_samples() {
    let samples = pem::parse_many(include_str!("samples.pem")).unwrap();
    assert_eq!(samples.len(), 3 * CHAINS.len());

    for (number, (chain, samples)) in CHAINS.iter().zip(samples.chunks(3)).enumerate() {
        let frozen: Vec<&[u8]> = samples.iter().map(pem::Pem::contents).collect();
        assert_eq!(frozen, chain.certificates(), "chain {number}");
    }
}

impl Chain {
    /// The CA, the intermediate and the leaf, in DER.
    fn certificates(&self) -> [Vec<u8>; 3] {
        let Self {
            zone,
            name,
            intermediate_day,
            leaf_day,
        } = *self;
        let name: Name = name.parse().unwrap();
        let [root, admin, node] =
            [1, 2, 3].map(|byte| ed25519_dalek::SigningKey::from_bytes(&[byte; 32]));
        let authority_key = Key::of_authority(&root, zone, 0);
        let admin_key = Key::of_admin(&admin, zone);
        let name_key = Key::of_name(&node, zone, &name, leaf_day.into());

        let authority = derive_authority(&root, zone, 0).unwrap().certificate;
        let upper = Level::Intermediate {
            authority: &authority,
        };
        let intermediate = sign(
            zone,
            upper,
            admin_key.public(),
            intermediate_day,
            &authority_key,
        )
        .unwrap();
        let lower = Level::Leaf {
            name: &name,
            intermediate: &intermediate,
        };
        let leaf = sign(zone, lower, name_key.public(), leaf_day, &admin_key).unwrap();

        [
            (Level::Authority, &authority),
            (upper, &intermediate),
            (lower, &leaf),
        ]
        .map(|(level, signed)| verify(zone, level, signed).unwrap())
    }
}
