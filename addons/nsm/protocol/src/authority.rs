//! The certificate authority of one machine, which issues a SPIFFE identity (SVID) to each user.
//!
//! Only keys are stored. They never change, because a token is verified with the certificate that
//! its sender presented when it connected, possibly before a renewal.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, SanType,
};
use rcgen::{ExtendedKeyUsagePurpose, KeyUsagePurpose};
use sdk::{durable, unix_time};
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::limits::{BACKDATING, CERTIFICATE_LIFETIME, STORED_KEYS_MAX};
use crate::tls::Tls;
use crate::token::Signer;

/// The certificate authority, and the manager's own identity.
pub struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    /// The manager's SPIFFE ID: `spiffe://NETWORK/node/NODE`.
    pub(crate) own_id: String,
    own_key: KeyPair,
    /// The manager's TLS settings, and the unix time at which their certificate was issued.
    tls: Mutex<Option<(Tls, Duration)>>,
    pub(crate) trust_domain: String,
    pub(crate) root: CertificateDer<'static>,
    pub(crate) path_signer: Signer,
    pub(crate) jwt_signer: Signer,
}

impl Authority {
    /// Loads the keys from a private directory, or creates them.
    ///
    /// # Errors
    /// If a key cannot be read or written.
    pub fn open(directory: &Path, network: &str, node: &str) -> Result<Arc<Self>> {
        let directory = directory.join("keys");
        durable::create_directory(&directory, 0o700)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        let trust_domain = format!("spiffe://{}", network.to_ascii_lowercase());
        let key = stored_key(&directory.join("authority"))?;
        let own_key = stored_key(&directory.join("manager"))?;
        let mut root = parameters(&trust_domain)?;
        root.distinguished_name
            .push(DnType::CommonName, "Hopmesh workloads");
        root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        root.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(Arc::new(Self {
            root: root.self_signed(&key)?.into(),
            issuer: Issuer::new(root, key),
            own_id: format!("{trust_domain}/node/{node}"),
            path_signer: Signer::new(&own_key)?,
            jwt_signer: Signer::new(&stored_key(&directory.join("jwt"))?)?,
            tls: Mutex::default(),
            own_key,
            trust_domain,
            directory,
        }))
    }

    /// A user's SPIFFE ID: `spiffe://NETWORK/node/NODE/uid/UID`.
    pub(crate) fn id_of(&self, uid: u32) -> String {
        format!("{}/uid/{uid}", self.own_id)
    }

    pub(crate) fn key_of(&self, uid: u32) -> Result<KeyPair> {
        let path = self.directory.join(format!("uid-{uid}"));
        if !path.exists() && self.directory.read_dir()?.count() >= STORED_KEYS_MAX {
            return Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?);
        }
        stored_key(&path)
    }

    pub(crate) fn tls(&self) -> Result<Tls> {
        let mut cached = self.tls.lock().unwrap_or_else(PoisonError::into_inner);
        let now = unix_time();
        if let Some((tls, _)) = cached.as_ref().filter(|(_, issued)| is_fresh(*issued, now)) {
            return Ok(tls.clone());
        }
        let tls = Tls::new(
            &self.root,
            self.issue(&self.own_id, &self.own_key, now)?,
            &self.own_key,
        )?;
        *cached = Some((tls.clone(), now));
        Ok(tls)
    }

    pub(crate) fn issue(
        &self,
        id: &str,
        key: &KeyPair,
        now: Duration,
    ) -> Result<CertificateDer<'static>> {
        let mut leaf = parameters(id)?;
        let now = rcgen::date_time_ymd(1970, 1, 1) + now;
        leaf.not_before = now - BACKDATING;
        leaf.not_after = now + CERTIFICATE_LIFETIME;
        leaf.is_ca = IsCa::ExplicitNoCa;
        leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        leaf.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        leaf.use_authority_key_identifier_extension = true;
        Ok(leaf.signed_by(key, &self.issuer)?.into())
    }
}

/// Whether a certificate needs no renewal yet. Both arguments are unix times.
pub(crate) fn is_fresh(issued: Duration, now: Duration) -> bool {
    (issued..issued + CERTIFICATE_LIFETIME / 2).contains(&now)
}

fn parameters(id: &str) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.subject_alt_names = vec![SanType::URI(id.try_into()?)];
    parameters.serial_number = Some(sdk::random::<16>().to_vec().into());
    Ok(parameters)
}

/// Reads or creates a P-256 key, the only kind that NSM can sign tokens with.
fn stored_key(path: &Path) -> Result<KeyPair> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            create_key(path).with_context(|| format!("cannot write {}", path.display()))?
        }
        result => result.with_context(|| format!("cannot read {}", path.display()))?,
    };
    KeyPair::try_from(bytes)
        .with_context(|| format!("{} is damaged: delete it to get a new key", path.display()))
}

fn create_key(path: &Path) -> Result<Vec<u8>> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_der();
    durable::write(path, &key, durable::PRIVATE)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_has_a_distinct_key_that_survives_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let key = |uid| {
            Authority::open(directory.path(), "home", "a")
                .unwrap()
                .key_of(uid)
                .unwrap()
                .serialize_der()
        };
        assert!(key(1) == key(1) && key(1) != key(2));
    }

    #[test]
    fn a_certificate_is_renewed_at_half_of_its_life_or_when_the_clock_goes_back() {
        let is_fresh_at = |hours| is_fresh(Duration::from_hours(100), Duration::from_hours(hours));
        assert_eq!(
            [99, 100, 111, 112].map(is_fresh_at),
            [false, true, true, false]
        );
    }
}
