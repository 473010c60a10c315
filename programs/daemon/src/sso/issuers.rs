//! The endpoints and the signing keys of issuers (OpenID Connect Discovery 1.0), and the check of a
//! token against them.
//!
//! Keys are fetched again after a few minutes, so that a withdrawn one stops working, and when a
//! token names an unknown one. Strangers can send such tokens, so fetches keep their distance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hopmesh::engine::WebConnector;
use openidconnect::core::{
    CoreIdToken, CoreIdTokenVerifier, CoreJsonWebKeySet, CoreJwsSigningAlgorithm as Algorithm,
};
use openidconnect::{
    AuthUrl, ClaimsVerificationError, ClientId, DeviceAuthorizationUrl, IssuerUrl, Nonce,
    SignatureVerificationError, TokenUrl, UserInfoUrl,
};
use platform::clock;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::sleep_until;
use tokio_rustls::rustls::ClientConfig;
use wire::login::LoginRefusal;

use super::Failure;
use super::https::{Https, tls_settings};

/// The metadata and the keys are used for this long.
const CACHE_LIFE: Duration = Duration::from_secs(300);
/// The shortest time between two fetches from one issuer.
const FETCH_PAUSE: Duration = Duration::from_secs(5);

/// Only signatures with a public key. Every member can read the client's secret.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::RsaSsaPssSha384,
    Algorithm::RsaSsaPssSha512,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
    Algorithm::EdDsa,
];

/// The latest fetch from each issuer. Only admins name issuers.
#[derive(Default)]
pub(crate) struct Issuers(Mutex<BTreeMap<UrlAndCa, Arc<Slot>>>);

type UrlAndCa = (String, Option<String>);

#[derive(Default)]
struct Slot {
    /// The latest successful fetch, and its end. A failed or slow one does not affect its users.
    good: Mutex<Option<(Arc<Issuer>, Instant)>>,
    /// It is locked during a fetch.
    fetches: Mutex<Fetches>,
}

#[derive(Default)]
struct Fetches {
    /// The latest one that has ended.
    last: Option<Fetch>,
    /// When the next may begin. One that was cancelled counts too.
    next: Option<Instant>,
}

struct Fetch {
    began: Instant,
    ended: Instant,
    result: Result<Arc<Issuer>, Failure>,
}

/// The published facts about an issuer.
pub(crate) struct Issuer {
    pub(crate) metadata: Metadata,
    keys: CoreJsonWebKeySet,
    tls: Arc<ClientConfig>,
}

/// The part of the discovery document that we use. Issuers of workloads have no endpoints.
#[derive(Deserialize)]
pub(crate) struct Metadata {
    issuer: String,
    jwks_uri: String,
    pub(crate) authorization_endpoint: Option<AuthUrl>,
    pub(crate) token_endpoint: Option<TokenUrl>,
    pub(crate) device_authorization_endpoint: Option<DeviceAuthorizationUrl>,
    pub(super) userinfo_endpoint: Option<UserInfoUrl>,
    #[serde(default)]
    pub(crate) scopes_supported: Vec<String>,
    #[serde(default)]
    pub(super) token_endpoint_auth_methods_supported: Vec<String>,
}

/// The way to issuers, for one task.
pub(crate) struct Source {
    issuers: Arc<Issuers>,
    connector: WebConnector,
}

/// The conditions for a token.
#[derive(Clone, Copy)]
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) audience: &'a str,
    pub(super) nonce: Option<&'a str>,
}

impl Source {
    pub(crate) fn new(issuers: Arc<Issuers>, connector: WebConnector) -> Self {
        Self { issuers, connector }
    }

    /// An issuer, perhaps from the cache.
    pub(crate) async fn discover(
        &self,
        url: &str,
        ca: Option<&str>,
    ) -> Result<Arc<Issuer>, Failure> {
        let good = self.slot(url, ca).await.good.lock().await.clone();
        if let Some((issuer, _)) = good.filter(|(_, ended)| clock::now() < *ended + CACHE_LIFE) {
            return Ok(issuer);
        }
        self.fetch_unless(url, ca, |last| clock::now() < last.ended + FETCH_PAUSE)
            .await
    }

    async fn slot(&self, url: &str, ca: Option<&str>) -> Arc<Slot> {
        let key = (url.to_owned(), ca.map(str::to_owned));
        self.issuers.0.lock().await.entry(key).or_default().clone()
    }

    /// An issuer as it is now.
    pub(super) async fn discover_again(
        &self,
        url: &str,
        ca: Option<&str>,
    ) -> Result<Arc<Issuer>, Failure> {
        let asked = clock::now();
        self.fetch_unless(url, ca, |last| last.began >= asked).await
    }

    async fn fetch_unless(
        &self,
        url: &str,
        ca: Option<&str>,
        is_good: impl Fn(&Fetch) -> bool,
    ) -> Result<Arc<Issuer>, Failure> {
        let slot = self.slot(url, ca).await;
        let mut fetches = slot.fetches.lock().await;
        if let Some(last) = fetches.last.as_ref().filter(|last| is_good(last)) {
            return last.result.clone();
        }
        if let Some(next) = fetches.next {
            sleep_until(next.into()).await;
        }

        let began = clock::now();
        fetches.next = Some(began + FETCH_PAUSE);
        let result = self.fetch(url, ca).await.map(Arc::new);
        let ended = clock::now();
        if let Ok(issuer) = &result {
            *slot.good.lock().await = Some((issuer.clone(), ended));
        }
        fetches.last = Some(Fetch {
            began,
            ended,
            result: result.clone(),
        });
        result
    }

    async fn fetch(&self, url: &str, ca: Option<&str>) -> Result<Issuer, Failure> {
        let tls = tls_settings(ca)?;
        let https = Https::new(self.connector.clone(), tls.clone());

        let base = url.trim_end_matches('/');
        let document = format!("{base}/.well-known/openid-configuration");
        let metadata: Metadata = https.get(&document, None).await?;
        if metadata.issuer != url {
            let detail = format!("the issuer calls itself {:?}, not {url:?}", metadata.issuer);
            return Err(Failure::unreachable(detail));
        }

        let keys = https.get(&metadata.jwks_uri, None).await?;
        Ok(Issuer {
            metadata,
            keys,
            tls,
        })
    }

    pub(super) fn https(&self, issuer: &Issuer) -> Https {
        Https::new(self.connector.clone(), issuer.tls.clone())
    }

    /// Like [`verify`], with the keys that the issuer publishes.
    pub(super) async fn verify(
        &self,
        token: &CoreIdToken,
        expected: Expected<'_>,
        ca: Option<&str>,
    ) -> Result<(), Failure> {
        use SignatureVerificationError::{CryptoError, NoMatchingKey};

        let issuer = self.discover(expected.issuer, ca).await?;
        let result = check(token, expected, &issuer.keys);
        // Some issuers give a new key no id, or that of the old one.
        let Err(ClaimsVerificationError::SignatureVerification(NoMatchingKey | CryptoError(_))) =
            result
        else {
            return result.map_err(rejection);
        };

        let issuer = self.discover_again(expected.issuer, ca).await?;
        verify(token, expected, &issuer.keys)
    }
}

/// Checks the signature, the issuer, the audience, the expiry and the nonce of a token.
pub(super) fn verify(
    token: &CoreIdToken,
    expected: Expected<'_>,
    keys: &CoreJsonWebKeySet,
) -> Result<(), Failure> {
    check(token, expected, keys).map_err(rejection)
}

fn check(
    token: &CoreIdToken,
    expected: Expected<'_>,
    keys: &CoreJsonWebKeySet,
) -> Result<(), ClaimsVerificationError> {
    let issuer = IssuerUrl::new(expected.issuer.to_owned());
    let issuer = issuer.map_err(|it| ClaimsVerificationError::InvalidIssuer(it.to_string()))?;
    let audience = ClientId::new(expected.audience.to_owned());
    let verifier = CoreIdTokenVerifier::new_public_client(audience, issuer, keys.clone())
        .set_allowed_algs(ALGORITHMS);

    match expected.nonce {
        Some(nonce) => token.claims(&verifier, &Nonce::new(nonce.to_owned())),
        None => token.claims(&verifier, |_: Option<&Nonce>| Ok(())),
    }
    .map(drop)
}

fn rejection(error: ClaimsVerificationError) -> Failure {
    use ClaimsVerificationError::{InvalidAudience, InvalidNonce};

    let refusal = if matches!(error, InvalidAudience(_) | InvalidNonce(_)) {
        LoginRefusal::ForeignToken
    } else {
        LoginRefusal::InvalidToken
    };
    Failure::of(refusal, &error)
}

/// Parses a JSON Web Key Set that an admin has entered.
pub(super) fn parse_keys(text: &str) -> Result<CoreJsonWebKeySet, Failure> {
    let keys: Option<CoreJsonWebKeySet> = serde_json::from_str(text).ok();
    let keys = keys.filter(|it| !it.keys().is_empty());
    keys.ok_or_else(|| Failure::new(LoginRefusal::Unable, "this is not a JSON Web Key Set"))
}

/// Checks a key set before it is published to all members.
pub(crate) fn check_keys(text: &str) -> Result<(), Failure> {
    parse_keys(text)?;

    // RFC 7518, section 6: `d` is the private part of a key, and `k` a symmetric key.
    let set: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let mut keys = set["keys"].as_array().into_iter().flatten();
    if keys.any(|key| key.get("d").or(key.get("k")).is_some()) {
        let detail = "the key set contains a secret key: enter only the public ones";
        return Err(Failure::new(LoginRefusal::Unable, detail));
    }
    Ok(())
}
