//! Verifies the token of a CI job or a pod.

use std::collections::BTreeMap;

use node::VerifiedToken;
use openidconnect::core::CoreIdToken;
use policy::sso::Workload;
use wire::Name;
use wire::login::LoginRefusal;

use super::issuers::{self, Expected, Source};
use super::{Failure, claims};

/// Verifies a token with the keys of each workload that names its issuer. The first of `audiences`
/// is that of the machine, and the second that of the network.
pub(super) async fn verify(
    text: &str,
    workloads: &BTreeMap<Name, Workload>,
    [of_machine, of_network]: &[String; 2],
    source: &Source,
) -> Result<VerifiedToken, Failure> {
    let malformed = || Failure::new(LoginRefusal::InvalidToken, "not a JSON Web Token");
    let token: CoreIdToken = text.parse().map_err(|_| malformed())?;
    let (signed_part, _signature) = text.rsplit_once('.').ok_or_else(malformed)?;

    // Until the check below, these claims only select what to check.
    let issuer = claims::text_of(text, "iss").ok_or_else(malformed)?;
    let is_bound = claims::text_of(text, "aud").as_ref() == Some(of_machine);
    let expected = Expected {
        issuer: &issuer,
        audience: if is_bound { of_machine } else { of_network },
        nonce: None,
    };

    let mut signers = vec![];
    let mut failure = Failure::new(LoginRefusal::UnknownWorkload, "no workload has this issuer");
    for (name, workload) in workloads {
        if workload.issuer != issuer {
            continue;
        }
        match verify_for(workload, &token, expected, source).await {
            Ok(()) => signers.push(name.clone()),
            Err(latest) => failure = latest,
        }
    }
    if signers.is_empty() {
        return Err(failure);
    }

    // Anyone can turn an ECDSA signature into another valid one, so that identifies nothing.
    let digest = u64::from_be_bytes(wire::secret::sha256(&[signed_part.as_bytes()]));
    Ok(VerifiedToken {
        workloads: signers,
        claims: claims::of_token(text).ok_or_else(malformed)?,
        unbound: (!is_bound).then_some(digest),
    })
}

async fn verify_for(
    workload: &Workload,
    token: &CoreIdToken,
    expected: Expected<'_>,
    source: &Source,
) -> Result<(), Failure> {
    match &workload.keys {
        Some(keys) => issuers::verify(token, expected, &issuers::parse_keys(keys)?),
        None => source.verify(token, expected, workload.ca.as_deref()).await,
    }
}
