//! The X.509 certificates of a zone: its CA, an intermediate for the root key and for each admin,
//! and a certificate for each name.
//!
//! Each has a fixed form, so a [`Signed`] is enough to build it again. A node verifies a
//! certificate by building it, and never parses one. Signatures are deterministic (RFC 6979), and
//! keys are derived from keys that the node already has.
//!
//! Must never change a byte of these forms: other nodes would reject the signatures.
//! `x509/samples.pem` has frozen samples. A [`Signed`] does not name its form, so another form
//! needs a new message in a new protocol revision.

mod form;
#[cfg(test)]
mod samples;

use crate::limits::{AUTHORITY_FIRST_DAY, AUTHORITY_LIFE_DAYS, CERTIFICATE_LIFE_DAYS};
use form::Form;
use membership::limits::INTERMEDIATE_LIFE_DAYS;
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};
use p256::pkcs8::EncodePrivateKey;
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use wire::Name;
use wire::certificate::{Authority, PublicKey, Signed};
use wire::credential::verify_signature;
use zeroize::Zeroizing;

/// Seconds in a day. Certificates begin and end at midnight UTC.
pub const DAY_S: u64 = 86_400;
/// Precedes the CA's certificate in the message that the root key signs.
const ROOT_SIGNATURE_LABEL: &[u8] = b"hopmesh certificate authority ";

/// A private P-256 key. Browsers do not accept Ed25519.
pub struct Key(SigningKey);

impl Key {
    /// The key of the CA, from the network's root key.
    #[must_use]
    pub fn of_authority(root: &ed25519_dalek::SigningKey, zone: &str, generation: u16) -> Self {
        Self::derive(root, &format!("authority {}", scope(zone, generation)))
    }

    /// The key of the root key's own intermediate. No admin has it, so it may last long.
    #[must_use]
    pub fn of_issuer(root: &ed25519_dalek::SigningKey, zone: &str, generation: u16) -> Self {
        Self::derive(root, &format!("issuer {}", scope(zone, generation)))
    }

    /// The key of an admin's intermediate, from the admin's own key.
    #[must_use]
    pub fn of_admin(node: &ed25519_dalek::SigningKey, zone: &str) -> Self {
        Self::derive(node, &format!("admin {zone}"))
    }

    /// The key for a name, from the key of its node. `day` is the day of the request, so each
    /// renewal has a new key.
    pub(crate) fn of_name(
        node: &ed25519_dalek::SigningKey,
        zone: &str,
        name: &Name,
        day: u32,
    ) -> Self {
        Self::derive(node, &format!("name {name}.{zone} {day}"))
    }

    fn derive(secret: &ed25519_dalek::SigningKey, purpose: &str) -> Self {
        let attempt = |count: u8| {
            let label = format!("hopmesh p-256 {purpose} {count}");
            let bytes = Zeroizing::new(wire::secret::derive(secret.as_bytes(), label.as_bytes()));
            SigningKey::from_slice(&bytes[..]).ok()
        };
        Self(
            (0..=u8::MAX)
                .find_map(attempt)
                .expect("only one number in 2^32 is not a valid key"),
        )
    }

    pub fn public(&self) -> PublicKey {
        let point = self.0.verifying_key().to_sec1_point(false);
        <[u8; 65]>::try_from(point.as_bytes())
            .expect("an uncompressed point has 65 bytes")
            .into()
    }

    /// The key in PKCS #8 format, DER-encoded.
    #[must_use]
    pub fn to_pkcs8(&self) -> Zeroizing<Vec<u8>> {
        let document = self.0.to_pkcs8_der().expect("a valid key always encodes");
        Zeroizing::new(document.as_bytes().to_vec())
    }
}

/// The part of a key's label that differs between CAs.
fn scope(zone: &str, generation: u16) -> String {
    if generation == 0 {
        zone.to_owned()
    } else {
        format!("{zone} {generation}")
    }
}

/// The place of a certificate in a chain, with the certificate of its issuer.
#[derive(Clone, Copy)]
pub(crate) enum Level<'a> {
    Authority,
    Intermediate {
        authority: &'a Signed,
    },
    Leaf {
        name: &'a Name,
        intermediate: &'a Signed,
    },
}

impl Level<'_> {
    /// The day at whose beginning a certificate expires. A leaf never outlasts its intermediate, so
    /// the whole chain is valid until the leaf's date.
    pub(crate) fn end_day(self, first_day: u16) -> u32 {
        let after = |life_days| u32::from(first_day) + life_days;
        match self {
            Self::Authority => after(AUTHORITY_LIFE_DAYS),
            Self::Intermediate { .. } => after(INTERMEDIATE_LIFE_DAYS),
            Self::Leaf { intermediate, .. } => after(CERTIFICATE_LIFE_DAYS)
                .min(u32::from(intermediate.first_day) + INTERMEDIATE_LIFE_DAYS),
        }
    }
}

/// Derives the CA of a zone. The result depends only on the arguments.
pub fn derive_authority(
    root: &ed25519_dalek::SigningKey,
    zone: &str,
    generation: u16,
) -> Option<Authority> {
    let key = Key::of_authority(root, zone, generation);
    let first_day = AUTHORITY_FIRST_DAY.checked_sub(generation)?;
    let certificate = sign(zone, Level::Authority, key.public(), first_day, &key)?;
    let der = verify(zone, Level::Authority, &certificate)?;
    let signature = root.sign(&[ROOT_SIGNATURE_LABEL, &der].concat());
    Some(Authority {
        certificate,
        root_signature: signature.to_bytes().into(),
    })
}

/// How many CAs came before this one.
pub(crate) fn generation_of(authority: &Authority) -> u16 {
    AUTHORITY_FIRST_DAY.saturating_sub(authority.certificate.first_day)
}

/// The CA's certificate in DER; `None` unless the root key has signed it for this zone.
pub(crate) fn verify_authority(
    root: &[u8; 32],
    zone: &str,
    authority: &Authority,
) -> Option<Vec<u8>> {
    let der = verify(zone, Level::Authority, &authority.certificate)?;
    verify_signature(
        root,
        &[ROOT_SIGNATURE_LABEL, &der].concat(),
        &authority.root_signature[..],
    )
    .ok()?;
    Some(der)
}

/// Signs a certificate for `key`. `None` if the zone is not ASCII.
pub(crate) fn sign(
    zone: &str,
    level: Level<'_>,
    key: PublicKey,
    first_day: u16,
    by: &Key,
) -> Option<Signed> {
    let to_be_signed = Form {
        zone,
        level,
        key: &key,
        first_day,
    }
    .to_be_signed()?;
    let signature: Signature = by.0.sign(&to_be_signed);
    let signature = <[u8; 64]>::try_from(&signature.to_bytes()[..]).ok()?;
    Some(Signed {
        key,
        first_day,
        signature: signature.into(),
    })
}

/// The certificate in DER; `None` unless its issuer has signed exactly this form.
pub(crate) fn verify(zone: &str, level: Level<'_>, signed: &Signed) -> Option<Vec<u8>> {
    let to_be_signed = Form {
        zone,
        level,
        key: &signed.key,
        first_day: signed.first_day,
    }
    .to_be_signed()?;

    let issuer = UnparsedPublicKey::new(
        &ECDSA_P256_SHA256_FIXED,
        &issuer_key(level, &signed.key)[..],
    );
    issuer.verify(&to_be_signed, &signed.signature[..]).ok()?;

    let signature = Signature::from_slice(&signed.signature[..]).ok()?;
    Some(form::certificate(&to_be_signed, &signature))
}

fn issuer_key<'a>(level: Level<'a>, own: &'a PublicKey) -> &'a PublicKey {
    match level {
        Level::Authority => own,
        Level::Intermediate { authority: issuer }
        | Level::Leaf {
            intermediate: issuer,
            ..
        } => &issuer.key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::digest::{SHA256, digest};

    const ZONE: &str = "home.internal";

    fn secret(byte: u8) -> ed25519_dalek::SigningKey {
        ed25519_dalek::SigningKey::from_bytes(&[byte; 32])
    }

    /// If this fails, restore the old encoding. Installed CAs and older nodes depend on it.
    #[test]
    fn the_forms_of_certificates_never_change() {
        let authority = derive_authority(&secret(1), ZONE, 0).unwrap();
        let admin = Key::of_admin(&secret(2), ZONE);
        let upper = Level::Intermediate {
            authority: &authority.certificate,
        };
        let by = Key::of_authority(&secret(1), ZONE, 0);
        let intermediate = sign(ZONE, upper, admin.public(), 20_000, &by).unwrap();
        let name = "web".parse().unwrap();
        let lower = Level::Leaf {
            name: &name,
            intermediate: &intermediate,
        };
        let key = Key::of_name(&secret(3), ZONE, &name, 20_101);
        let leaf = sign(ZONE, lower, key.public(), 20_100, &admin).unwrap();
        let all = [
            authority.root_signature.to_vec(),
            verify(ZONE, upper, &intermediate).unwrap(),
            verify(ZONE, lower, &leaf).unwrap(),
        ];
        let checksum = format!("{:?}", digest(&SHA256, &all.concat()));
        assert_eq!(
            checksum,
            "SHA256:e50f7f812e2ba9ce98d47d115e3f006a3d6b0d32d3f8ca78bf04ac01fc318285"
        );
    }

    #[test]
    fn only_the_root_key_makes_a_ca_and_only_for_one_zone() {
        let root = secret(1).verifying_key().to_bytes();
        let genuine = derive_authority(&secret(1), ZONE, 0).unwrap();
        assert!(verify_authority(&root, ZONE, &genuine).is_some());
        assert!(verify_authority(&root, "com", &genuine).is_none());
        let forged = derive_authority(&secret(2), ZONE, 0).unwrap();
        assert!(verify_authority(&root, ZONE, &forged).is_none());
        let mixed = Authority {
            certificate: forged.certificate,
            ..genuine
        };
        assert!(verify_authority(&root, ZONE, &mixed).is_none());
        let for_others = derive_authority(&secret(1), "example.com", 0).unwrap();
        assert!(
            verify_authority(&root, ZONE, &for_others).is_none(),
            "not even the root key may widen the CA"
        );
    }
}
