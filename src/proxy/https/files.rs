//! The certificates in `https.certificates`: PEM files of an ACME client such as certbot or lego,
//! which replaces them at each renewal.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use problem::Problem;
use ring::digest::{SHA256, digest};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use zeroize::Zeroizing;

use crate::proxy::limits::{CERTIFICATE_FILE_LENGTH_MAX, RENEWAL_OVERDUE, RENEWAL_OVERDUE_DIVISOR};

const DAY_S: u64 = 24 * 60 * 60;

/// The configured files.
#[derive(Debug, Default)]
pub(crate) struct CertificateFiles(Vec<CertificateFile>);

#[derive(Debug)]
struct CertificateFile {
    path: PathBuf,
    /// The last usable content. It stays in use while a renewal has replaced only one of the files.
    certificate: Option<OwnCertificate>,
    /// Why the present content is not usable.
    failure: Option<String>,
}

/// A certificate for a domain of the machine's owner.
#[derive(Debug)]
pub(super) struct OwnCertificate {
    /// The DNS names in it, in lower case. A wildcard starts with `*.`.
    pub(super) names: Vec<String>,
    pub(super) settings: Arc<ServerConfig>,
    /// Its start and its end, in seconds since 1970.
    lifetime_s: Range<u64>,
    /// The SHA-256 of the chain's file.
    hash: Vec<u8>,
}

impl CertificateFiles {
    /// Selects the files. Call [`Self::read`] next.
    pub(crate) fn set_paths(&mut self, paths: &[String]) {
        let mut earlier = std::mem::take(&mut self.0);
        for path in paths.iter().map(PathBuf::from) {
            let known = earlier.iter_mut().find(|file| file.path == path);
            self.0.push(CertificateFile {
                certificate: known.and_then(|file| file.certificate.take()),
                path,
                failure: None,
            });
        }
    }

    /// Reads all files. Returns whether any has a new certificate.
    pub(crate) fn read(&mut self) -> bool {
        let mut is_renewed = false;
        for file in &mut self.0 {
            let outcome = read_if_changed(&file.path, file.certificate.as_ref());
            file.failure = outcome.as_ref().err().map(|error| format!("{error:#}"));
            if let Ok(Some(certificate)) = outcome {
                tracing::info!(names = ?certificate.names, "read a certificate");
                file.certificate = Some(certificate);
                is_renewed = true;
            }
        }
        is_renewed
    }

    /// One problem for each file that is unusable, or that nobody renews.
    pub(crate) fn problems(&self, now_s: u64) -> impl Iterator<Item = Problem> {
        self.0.iter().filter_map(move |file| file.problem(now_s))
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = &OwnCertificate> {
        self.0.iter().filter_map(|file| file.certificate.as_ref())
    }
}

impl CertificateFile {
    fn problem(&self, now_s: u64) -> Option<Problem> {
        let path = self.path.display().to_string();
        if let Some(reason) = self.failure.clone() {
            return Some(Problem::CertificateFileUnusable { path, reason });
        }

        let Range { start, end } = self.certificate.as_ref()?.lifetime_s;
        let overdue_s = end.saturating_sub(start) / RENEWAL_OVERDUE_DIVISOR;
        let left_s = end.saturating_sub(now_s);
        (left_s < overdue_s.min(RENEWAL_OVERDUE.as_secs())).then_some(
            Problem::CertificateFileExpires {
                path,
                days: left_s.div_ceil(DAY_S),
            },
        )
    }
}

impl OwnCertificate {
    /// Whether it is valid for a name. A wildcard stands for exactly one label (RFC 9525 section
    /// 6.3).
    pub(super) fn covers(&self, name: &str) -> bool {
        let wildcard = name
            .split_once('.')
            .map(|(_, parent)| format!("*.{parent}"));
        let matches = |ours: &String| ours == name || Some(ours) == wildcard.as_ref();
        self.names.iter().any(matches)
    }
}

fn read_if_changed(path: &Path, known: Option<&OwnCertificate>) -> Result<Option<OwnCertificate>> {
    let text = read(path)?;
    let hash = digest(&SHA256, &text).as_ref().to_vec();
    if known.is_some_and(|known| known.hash == hash) {
        return Ok(None);
    }

    let chain: Vec<_> = CertificateDer::pem_slice_iter(&text)
        .collect::<Result<_, _>>()
        .context("it is not in PEM format")?;
    let leaf = chain.first().context("it contains no certificate")?;
    let leaf = EndEntityCert::try_from(leaf).context("its first certificate is invalid")?;
    let names = leaf.valid_dns_names().map(str::to_ascii_lowercase);
    let names: Vec<String> = names.collect();
    ensure!(!names.is_empty(), "its first certificate has no DNS name");
    let lifetime_s = lifetime_s(&leaf).context("its first certificate has no valid lifetime")?;

    let key_path = key_path(path);
    let key = PrivateKeyDer::from_pem_slice(&read(&key_path)?)
        .map_err(|_| anyhow!("{} contains no unencrypted key", key_path.display()))?;
    let settings = super::names::tls_settings(chain, key)
        .with_context(|| format!("the key in {} does not fit", key_path.display()))?;

    Ok(Some(OwnCertificate {
        names,
        settings,
        lifetime_s,
        hash,
    }))
}

/// The file with the key of a chain: as certbot names it, as lego does, or else the same file.
fn key_path(chain: &Path) -> PathBuf {
    let beside = if chain.ends_with("fullchain.pem") {
        chain.with_file_name("privkey.pem")
    } else {
        chain.with_extension("key")
    };
    if beside.try_exists().unwrap_or(true) {
        beside
    } else {
        chain.to_owned()
    }
}

fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>> {
    let mut text = Zeroizing::new(vec![]);
    let mut read = || {
        // Opening a pipe would block the node.
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is not a file"));
        }
        let mut limited = File::open(path)?.take(CERTIFICATE_FILE_LENGTH_MAX);
        limited.read_to_end(&mut text)
    };
    read().with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text)
}

/// webpki reveals the lifetime of a certificate only in the errors for times outside it.
fn lifetime_s(certificate: &EndEntityCert<'_>) -> Option<Range<u64>> {
    let verify_at = |time| {
        let (time, usage) = (UnixTime::since_unix_epoch(time), KeyUsage::server_auth());
        let path = certificate.verify_for_usage(&[], &[], &[], time, usage, None, None);
        path.err()
    };
    let start_s = match verify_at(Duration::ZERO) {
        Some(webpki::Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
        _ => 0,
    };
    match verify_at(Duration::MAX) {
        Some(webpki::Error::CertExpired { not_after, .. }) => Some(start_s..not_after.as_secs()),
        _ => None,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    /// 2030-01-01, the end of each certificate here.
    const END_S: u64 = 1_893_456_000;

    /// A certificate and its key, as PEM.
    fn issue(names: &[&str]) -> [String; 2] {
        let key = KeyPair::generate().unwrap();
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_after = date_time_ymd(2030, 1, 1);
        let certificate = params.self_signed(&key).unwrap();
        let pem = |label: &str, der: &[u8]| {
            let text = data_encoding::BASE64.encode(der);
            format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
        };
        [
            pem("CERTIFICATE", certificate.der()),
            pem("PRIVATE KEY", &key.serialize_der()),
        ]
    }

    fn open(path: &Path) -> CertificateFiles {
        let mut files = CertificateFiles::default();
        files.set_paths(&[path.display().to_string()]);
        files.read();
        files
    }

    /// One file with a certificate for these names, and its key.
    pub(in crate::proxy::https) fn files_for(names: &[&str]) -> CertificateFiles {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("both.pem");
        std::fs::write(&path, issue(names).concat()).unwrap();
        open(&path)
    }

    fn codes(files: &CertificateFiles, now_s: u64) -> Vec<String> {
        files.problems(now_s).map(|it| it.code()).collect()
    }

    #[test]
    fn the_old_certificate_stays_until_both_files_are_renewed() {
        for names in [["fullchain.pem", "privkey.pem"], ["_.a.crt", "_.a.key"]] {
            let folder = tempfile::tempdir().unwrap();
            let [chain, key] = names.map(|name| folder.path().join(name));
            let [old, new] = [["old.example"], ["new.example"]].map(|names| issue(&names));
            std::fs::write(&chain, &old[0]).unwrap();
            std::fs::write(&key, &old[1]).unwrap();
            let mut files = open(&chain);
            assert!(!files.read(), "nothing has changed");

            std::fs::write(&chain, &new[0]).unwrap();
            assert!(!files.read());
            assert!(files.certificates().any(|it| it.covers("old.example")));
            assert_eq!(codes(&files, 0), ["certificate-file-unusable"]);

            std::fs::write(&key, &new[1]).unwrap();
            assert!(files.read());
            assert!(files.certificates().any(|it| it.covers("new.example")));
            assert!(codes(&files, 0).is_empty());
        }
    }

    #[test]
    fn a_certificate_for_six_days_is_reported_only_on_its_last() {
        let mut files = files_for(&["a.example"]);
        let certificate = files.0[0].certificate.as_mut().unwrap();
        assert!(certificate.lifetime_s.start > 0);
        certificate.lifetime_s.start = END_S - 6 * DAY_S;
        assert!(codes(&files, END_S - 2 * DAY_S).is_empty());
        assert_eq!(codes(&files, END_S - 1), ["certificate-file-expires"]);
    }

    #[test]
    fn a_certificate_that_nobody_renews_is_reported() {
        let files = files_for(&["a.example"]);
        assert!(codes(&files, END_S - 30 * DAY_S).is_empty());
        for now_s in [END_S - DAY_S, END_S + DAY_S] {
            assert_eq!(codes(&files, now_s), ["certificate-file-expires"]);
        }
    }
}
