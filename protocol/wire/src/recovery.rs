//! Recovery keys: printed copies of a network's root key, either whole or as three shares of which
//! any two are sufficient.
//!
//! Shares use Shamir's secret sharing over GF(2⁸), byte by byte: share `x` is `seed + slope · x`. A
//! single share reveals nothing about the seed, because the slope is random and acts as a one-time
//! pad.

use crate::line::{Format, LineError};
use crate::{Name, NetworkId, cbor};
use ed25519_dalek::SigningKey;
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use std::str::FromStr;
use zeroize::{Zeroize, Zeroizing};

/// The start of every recovery key and share. The digit is the version of the format.
const PREFIX: &str = "hopmeshrecovery1";
const FORMAT: Format = Format {
    family: "hopmeshrecovery",
    version: '1',
};
/// The number of shares of a root key.
pub const SHARES: usize = 3;
/// The inverses of 1, 2 and 3, the possible differences between the numbers of two shares.
const INVERSES: [u8; SHARES] = [0x01, 0x8d, 0xf6];

/// A network's root key, or a share of it, for printing.
#[derive(Clone, PartialEq, Eq, Encode, Decode, derive_more::Debug)]
#[debug("RecoveryKey({network:?}, holder {:?})", self.holder())]
pub struct RecoveryKey {
    #[n(0)]
    network: NetworkId,
    /// The seed of the root key, or a share of it.
    #[n(1)]
    secret: ByteArray<32>,
    #[n(2)]
    share: Option<KeyShare>,
}

/// Distinguishes the shares of a root key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct KeyShare {
    /// The same for the three shares that were created together.
    #[n(0)]
    set: ByteArray<4>,
    /// The number of the share, 1 to 3.
    #[n(1)]
    number: u8,
    #[n(2)]
    holder: Name,
}

/// Why the root key cannot be recovered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The text does not contain a recovery key.
    #[error(
        "this is not a recovery key: a recovery key is one line that begins with `{PREFIX}`, \
         printed by `hopmesh recovery create`"
    )]
    NotARecoveryKey,
    /// The checksum does not match.
    #[error(
        "this recovery key has a typing error, or a part of it is missing: compare it with the \
         paper"
    )]
    Damaged,
    /// The first wrong character is at this place, counted from 1.
    #[error(
        "this recovery key has a typing error in line {line} at column {column}: compare it with \
         the paper; after the prefix, it has no 0, 1, 8 or 9"
    )]
    Typo { line: usize, column: usize },
    /// The recovery key has another format version.
    #[error(
        "this recovery key was created by another version of Hopmesh: install the same or a later \
         version"
    )]
    Version,
    /// The recovery key belongs to another network.
    #[error("this recovery key belongs to another network")]
    OtherNetwork,
    /// Only one share was given.
    #[error("this is the share of {0}, one of three: a second share is needed")]
    OneShare(Name),
    /// The same share was given twice.
    #[error("both lines are the share of {0}: two different shares are needed")]
    SameShare(Name),
    /// The two shares were not created together.
    #[error(
        "the shares of {0} and {1} were not created by the same `hopmesh recovery create`: use \
         two shares that were"
    )]
    OtherSet(Name, Name),
    /// The input is neither one whole key nor two shares.
    #[error("expected one complete recovery key or two shares")]
    Count,
}

impl RecoveryError {
    /// The same error for a text that has this many other lines before the key.
    #[must_use]
    pub fn after_lines(mut self, count: usize) -> Self {
        if let Self::Typo { line, .. } = &mut self {
            *line += count;
        }
        self
    }
}

impl RecoveryKey {
    /// Creates a recovery key with the whole root key.
    #[must_use]
    pub fn whole(root: &SigningKey) -> Self {
        Self {
            network: network_of(root),
            secret: root.to_bytes().into(),
            share: None,
        }
    }

    /// Creates three shares for these holders. `slope` and `set` must be random and must not be
    /// used for any other shares.
    #[must_use]
    pub fn shares(
        root: &SigningKey,
        holders: [Name; SHARES],
        slope: &[u8; 32],
        set: [u8; 4],
    ) -> [Self; SHARES] {
        let network = network_of(root);
        let seed = Zeroizing::new(root.to_bytes());
        let mut number = 0;
        holders.map(|holder| {
            number += 1;
            let mut secret = ByteArray::from([0; 32]);
            for (byte, (seed, slope)) in secret.iter_mut().zip(seed.iter().zip(slope)) {
                *byte = seed ^ multiply(*slope, number);
            }
            Self {
                network,
                secret,
                share: Some(KeyShare {
                    set: set.into(),
                    number,
                    holder,
                }),
            }
        })
    }

    /// The person who keeps this share; `None` for a whole key.
    #[must_use]
    pub fn holder(&self) -> Option<&Name> {
        self.share.as_ref().map(|share| &share.holder)
    }

    /// Encodes the recovery key as a line for printing. The line is secret and must never be
    /// logged.
    #[must_use]
    pub fn to_line(&self) -> Zeroizing<String> {
        FORMAT.write(&Zeroizing::new(cbor::encode(self)))
    }

    /// Recovers a network's root key from one whole recovery key or two shares.
    ///
    /// # Errors
    /// [`RecoveryError`] if the keys are insufficient or do not match.
    pub fn recover(keys: &[Self], network: &NetworkId) -> Result<SigningKey, RecoveryError> {
        if keys.iter().any(|key| key.network != *network) {
            return Err(RecoveryError::OtherNetwork);
        }

        let seed = match keys {
            [
                Self {
                    share: None,
                    secret,
                    ..
                },
            ] => Zeroizing::new(**secret),
            [
                Self {
                    share: Some(share), ..
                },
            ] => return Err(RecoveryError::OneShare(share.holder.clone())),
            [
                Self {
                    share: Some(first),
                    secret: one,
                    ..
                },
                Self {
                    share: Some(second),
                    secret: other,
                    ..
                },
            ] => join(first, one, second, other)?,
            _ => return Err(RecoveryError::Count),
        };

        let root = SigningKey::from_bytes(&seed);
        if network_of(&root) == *network {
            Ok(root)
        } else {
            Err(RecoveryError::Damaged)
        }
    }
}

fn network_of(root: &SigningKey) -> NetworkId {
    NetworkId::of_root(&root.verifying_key().to_bytes())
}

/// The value at 0 of the line through two points (Lagrange interpolation).
fn join(
    first: &KeyShare,
    first_secret: &[u8; 32],
    second: &KeyShare,
    second_secret: &[u8; 32],
) -> Result<Zeroizing<[u8; 32]>, RecoveryError> {
    if first.set != second.set {
        return Err(RecoveryError::OtherSet(
            first.holder.clone(),
            second.holder.clone(),
        ));
    }
    let difference = first.number ^ second.number;
    let inverse = *usize::from(difference)
        .checked_sub(1)
        .and_then(|at| INVERSES.get(at))
        .ok_or_else(|| RecoveryError::SameShare(first.holder.clone()))?;
    let one_weight = multiply(second.number, inverse);
    let other_weight = multiply(first.number, inverse);
    let mut seed = Zeroizing::new([0; 32]);
    for (byte, (one, other)) in seed.iter_mut().zip(first_secret.iter().zip(second_secret)) {
        *byte = multiply(*one, one_weight) ^ multiply(*other, other_weight);
    }
    Ok(seed)
}

/// Multiplies two elements of GF(2⁸) modulo x⁸ + x⁴ + x³ + x + 1 in constant time.
fn multiply(mut a: u8, b: u8) -> u8 {
    let mut product = 0;
    for bit in 0..8 {
        product ^= a & (b >> bit & 1).wrapping_neg();
        a = a << 1 ^ (0x1b & (a >> 7).wrapping_neg());
    }
    product
}

impl FromStr for RecoveryKey {
    type Err = RecoveryError;

    fn from_str(text: &str) -> Result<Self, RecoveryError> {
        let content = FORMAT.read(text).map_err(|error| match error {
            LineError::Other => RecoveryError::NotARecoveryKey,
            LineError::Damaged => match FORMAT.find_typo(text) {
                Some((line, column)) => RecoveryError::Typo { line, column },
                None => RecoveryError::Damaged,
            },
            LineError::Version => RecoveryError::Version,
        })?;
        let key: Self = cbor::decode(&content).map_err(|_| RecoveryError::Damaged)?;
        let is_numbered = key
            .share
            .as_ref()
            .is_none_or(|share| (1..=SHARES as u8).contains(&share.number));
        if is_numbered {
            Ok(key)
        } else {
            Err(RecoveryError::Damaged)
        }
    }
}

impl Drop for RecoveryKey {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> SigningKey {
        SigningKey::from_bytes(&[7; 32])
    }

    fn names() -> [Name; SHARES] {
        ["anna", "ben", "cleo"].map(|name| name.parse().unwrap())
    }

    fn shares(set: u8) -> [RecoveryKey; SHARES] {
        RecoveryKey::shares(
            &root(),
            names(),
            &std::array::from_fn(|at| at as u8 * 8),
            [set; 4],
        )
    }

    #[test]
    fn a_whole_key_is_one_word_and_also_parses_in_groups() {
        let line = RecoveryKey::whole(&root()).to_line();
        assert!(line.starts_with(PREFIX) && line.chars().all(|c| c.is_ascii_alphanumeric()));
        let typed: Vec<String> = line
            .to_uppercase()
            .as_bytes()
            .chunks(5)
            .map(|g| String::from_utf8_lossy(g).into())
            .collect();
        for text in [line.to_string(), typed.join(" ")] {
            let key: RecoveryKey = text.parse().unwrap();
            assert_eq!(
                RecoveryKey::recover(&[key], &network_of(&root())),
                Ok(root())
            );
        }
    }

    #[test]
    fn every_mistyped_character_and_every_truncation_is_recognised() {
        let line = shares(1)[0].to_line();
        for length in 0..line.len() {
            assert!(line[..length].parse::<RecoveryKey>().is_err(), "{length}");
        }
        for at in PREFIX.len()..line.len() {
            for c in ["a", "b", "7", "0", "-"] {
                let mut changed = line.to_string();
                changed.replace_range(at..=at, c);
                let read = changed.parse::<RecoveryKey>();
                // A repair beside a repeated letter is as good as the right one.
                let is_near = |column: usize| column.abs_diff(at + 1) <= 2;
                let is_found =
                    matches!(read, Err(RecoveryError::Typo { line: 1, column }) if is_near(column));
                let is_dropped = c == "-" && read == Err(RecoveryError::Damaged);
                assert!(
                    changed == *line || is_found || is_dropped,
                    "{at} {c}: {read:?}"
                );
            }
        }
    }

    #[test]
    fn any_two_shares_give_the_key_and_one_does_not() {
        let all = shares(1);
        let network = network_of(&root());
        for (first, second) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let two = [all[first].clone(), all[second].clone()];
            assert_eq!(
                RecoveryKey::recover(&two, &network),
                Ok(root()),
                "{first} {second}"
            );
        }
        let [anna, ben, _] = names();
        let recover = |keys: &[&RecoveryKey]| {
            let keys: Vec<RecoveryKey> = keys.iter().map(|key| (*key).clone()).collect();
            RecoveryKey::recover(&keys, &network).unwrap_err()
        };
        assert_eq!(recover(&[&all[0]]), RecoveryError::OneShare(anna.clone()));
        assert_eq!(
            recover(&[&all[0], &all[0]]),
            RecoveryError::SameShare(anna.clone())
        );
        assert_eq!(
            recover(&[&all[0], &shares(2)[1]]),
            RecoveryError::OtherSet(anna, ben)
        );
        assert_eq!(
            recover(&[&all[0], &RecoveryKey::whole(&root())]),
            RecoveryError::Count
        );
        assert_eq!(recover(&[]), RecoveryError::Count);
    }

    #[test]
    fn a_single_share_reveals_nothing_about_the_seed() {
        // For every seed there is exactly one slope that results in this share, so the share
        // excludes no seed.
        for number in 1..=SHARES as u8 {
            let products: std::collections::BTreeSet<u8> =
                (0..=255).map(|slope| multiply(slope, number)).collect();
            assert_eq!(products.len(), 256);
            assert_eq!(multiply(number, INVERSES[usize::from(number) - 1]), 1);
        }
        // FIPS 197, section 4.2.
        assert_eq!(multiply(0x57, 0x83), 0xc1);
    }

    #[test]
    fn other_texts_and_networks_are_refused_and_debug_shows_no_secret() {
        let key = RecoveryKey::whole(&root());
        assert_eq!(
            RecoveryKey::recover(std::slice::from_ref(&key), &NetworkId([1; 16])),
            Err(RecoveryError::OtherNetwork)
        );
        assert_eq!(
            "hopmesh1abc".parse::<RecoveryKey>(),
            Err(RecoveryError::NotARecoveryKey)
        );
        assert_eq!(
            "hopmeshrecovery2abc".parse::<RecoveryKey>(),
            Err(RecoveryError::Version)
        );
        assert_eq!(
            key.to_line().parse::<crate::Invite>(),
            Err(crate::InviteError::NotAnInvite)
        );
        assert_eq!(
            format!("{key:?}"),
            format!("RecoveryKey({:?}, holder None)", network_of(&root()))
        );
    }
}
