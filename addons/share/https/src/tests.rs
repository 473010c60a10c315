//! A certificate authority for the tests, and the tests of certificates and tokens.

mod greeting;
mod headers;
mod proxy;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use tokio_rustls::rustls::RootCertStore;

use crate::token::Token;
use crate::{Authorities, Certificate, Secret};

const DOMAIN: &str = "share.example.org";
const SECRET: Secret = Secret(*b"the owner's word");

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, "authority");
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn trusted(&self) -> Authorities {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        Authorities {
            roots,
            read_error: None,
        }
    }

    /// A certificate that expires in this year, and its key, in PEM format.
    fn issue_pem(&self, name: &str, year: i32) -> [String; 2] {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        self.sign(&params)
    }

    fn sign(&self, params: &CertificateParams) -> [String; 2] {
        let key = KeyPair::generate().unwrap();
        [
            pem(
                "CERTIFICATE",
                params.signed_by(&key, &self.0).unwrap().der(),
            ),
            pem("PRIVATE KEY", key.serialized_der()),
        ]
    }

    fn issue(&self, name: &str, year: i32) -> Certificate {
        Certificate::parse(
            name.trim_start_matches("*."),
            self.issue_pem(name, year).concat().as_bytes(),
        )
        .unwrap()
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    pem::encode(&pem::Pem::new(label, der))
}

#[test]
fn a_certificate_must_fit_its_domain_and_its_key() {
    let authority = Authority::new();
    let [chain, key] = authority.issue_pem(DOMAIN, 3000);
    let [_, other_key] = authority.issue_pem(DOMAIN, 3000);
    let error = |domain, parts: &[&str]| {
        Certificate::parse(domain, parts.concat().as_bytes())
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    };
    assert_eq!(error(DOMAIN, &[&chain, &key]), "");
    assert!(error("example.org", &[&chain, &key]).contains("is not valid for example.org"));
    assert!(error(DOMAIN, &[&chain, &other_key]).contains("does not belong to the key"));
    assert!(error(DOMAIN, &[&pem("CERTIFICATE", b"damaged"), &key]).contains("is damaged"));
    for incomplete in [&chain, &key, ""] {
        assert!(error(DOMAIN, &[incomplete]).contains("a certificate and its private key"));
    }
}

#[test]
fn wildcards_and_expired_certificates_are_recognized() {
    let authority = Authority::new();
    let plain = authority.issue(DOMAIN, 3000);
    assert!(!plain.is_wildcard && !plain.is_expired());
    assert!(authority.issue(&format!("*.{DOMAIN}"), 3000).is_wildcard);
    assert!(authority.issue(DOMAIN, 2000).is_expired());
}

/// Links that people already have depend on these values.
#[test]
fn the_url_consists_of_hashes_of_the_secret() {
    assert_eq!(SECRET.path(), "/.hopmesh/079da8fbca7812a99b91b1473c14c40b");
    assert_eq!(
        SECRET.host(DOMAIN, true),
        format!("603e4a90c68b23b44be5c0ada4cd72a4.{DOMAIN}")
    );
    assert_eq!(SECRET.host(DOMAIN, false), DOMAIN);
}

#[test]
fn a_token_survives_printing() {
    for token in [Token([0; 16]), Token([0xff; 16]), SECRET.token()] {
        assert!(Token::parse(&token.to_string()) == Some(token), "{token}");
    }
    assert!(
        ["", "token", &"f".repeat(33)]
            .into_iter()
            .all(|text| Token::parse(text).is_none())
    );
}
