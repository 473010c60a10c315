//! The flows that yield a person's tokens: with a code from the browser, with a code for another
//! device, and with a refresh token.

use std::io;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use hyper::StatusCode;
use node::limits::LOGIN_TIMEOUT;
use node::{LoginOutcome, Tokens};
use openidconnect::core::{
    CoreClient, CoreDeviceAuthorizationResponse, CoreErrorResponseType, CoreRequestTokenError,
    CoreTokenResponse,
};
use openidconnect::{
    AsyncHttpClient, AuthType, AuthorizationCode, ClientId, ClientSecret, EndpointNotSet,
    EndpointSet, ErrorResponse, HttpRequest, HttpResponse, IssuerUrl, JsonWebKeySet,
    OAuth2TokenResponse, PkceCodeVerifier, RedirectUrl, RefreshToken, RequestTokenError, Scope,
    TokenResponse,
};
use policy::sso::{Claims, Provider};
use wire::login::{LoginRefusal, REDIRECT_URI};

use super::https::Https;
use super::issuers::{Expected, Issuer, Source};
use super::{Failure, claims};

/// Bytes of the page and the code for another device, which must fit into one datagram.
const PROMPT_LENGTH_MAX: usize = 800;

/// A client that knows only the token endpoint.
type Client =
    CoreClient<EndpointNotSet, EndpointNotSet, EndpointNotSet, EndpointNotSet, EndpointSet>;

/// The flows of one provider.
pub(super) struct Flows<'a> {
    provider: &'a Provider,
    source: &'a Source,
    issuer: Arc<Issuer>,
    https: Https,
    client: Client,
}

/// A client for one request. It keeps the status of the response, which `openidconnect` drops.
struct StatusKeeper {
    https: Https,
    status: OnceLock<StatusCode>,
}

impl<'c> AsyncHttpClient<'c> for StatusKeeper {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        let keep = |response: &HttpResponse| _ = self.status.set(response.status());
        self.https.call(request).inspect_ok(keep).boxed()
    }
}

impl<'a> Flows<'a> {
    pub(super) async fn new(provider: &'a Provider, source: &'a Source) -> Result<Self, Failure> {
        let issuer = source.discover(&provider.issuer, provider.ca.as_deref());
        let issuer = issuer.await?;
        Ok(Self {
            provider,
            source,
            https: source.https(&issuer),
            client: client_of(provider, &issuer)?,
            issuer,
        })
    }

    /// Redeems an authorization code (RFC 6749, section 4.1.3).
    pub(super) async fn redeem(
        &self,
        code: String,
        verifier: String,
        nonce: String,
    ) -> Result<Tokens, Failure> {
        let request = self.client.exchange_code(AuthorizationCode::new(code));
        let request = request.set_pkce_verifier(PkceCodeVerifier::new(verifier));
        let response = request.request_async(&self.https).boxed().await;

        let response = response.map_err(|error| refused(&error, LoginRefusal::Denied))?;
        self.read_login(&response, Some(&nonce)).await
    }

    /// Asks for a code that a person enters on another device (RFC 8628, section 3.1).
    pub(super) async fn request_code(&self) -> Result<CoreDeviceAuthorizationResponse, Failure> {
        let endpoint = self.issuer.metadata.device_authorization_endpoint.clone();
        let endpoint =
            endpoint.ok_or_else(|| Failure::new(LoginRefusal::NoCodes, "no endpoint"))?;
        let client = self.client.clone().disable_openid_scope();
        let client = client.set_device_authorization_url(endpoint);

        let scopes = self.provider.scopes.iter().cloned().map(Scope::new);
        let request = client.exchange_device_code().add_scopes(scopes);
        let response = request.request_async(&self.https).boxed().await;
        let response: CoreDeviceAuthorizationResponse =
            response.map_err(|error| refused(&error, LoginRefusal::NoCodes))?;

        let length = response.verification_uri().len() + response.user_code().secret().len();
        if length > PROMPT_LENGTH_MAX {
            return Err(Failure::new(LoginRefusal::NoCodes, "the code is too long"));
        }
        Ok(response)
    }

    /// Polls until the person has entered the code. Providers drop the nonce in this flow, but only
    /// this node knows the device code.
    pub(super) async fn await_code(
        &self,
        request: &CoreDeviceAuthorizationResponse,
    ) -> Result<Tokens, Failure> {
        let polling = self.client.exchange_device_access_token(request);
        let patience = request.expires_in().min(LOGIN_TIMEOUT);
        let response = polling.request_async(&self.https, tokio::time::sleep, Some(patience));

        let response = response.boxed().await;
        let response = response.map_err(|error| refused(&error, LoginRefusal::Denied))?;
        self.read_login(&response, None).await
    }

    /// Asks whether the provider still vouches for an account (RFC 6749, section 6).
    pub(super) async fn refresh(&self, token: &str, subject: &str) -> Result<Tokens, Failure> {
        let token = RefreshToken::new(token.to_owned());
        let request = self.client.exchange_refresh_token(&token);
        let client = StatusKeeper {
            https: self.https.clone(),
            status: OnceLock::new(),
        };

        let response = request.request_async(&client).boxed().await;
        let response = response.map_err(|error| {
            if is_about_account(&error, client.status.get()) {
                Failure::of(LoginRefusal::Denied, &error)
            } else {
                Failure::of(LoginRefusal::ProviderUnreachable, &error)
            }
        })?;

        // The old refresh token may be spent, so no later failure may lose the new one.
        let claims = self.refreshed_claims(&response, subject).await;
        Ok(tokens(&response, claims.map_err(|failure| failure.detail)))
    }

    async fn refreshed_claims(
        &self,
        response: &CoreTokenResponse,
        subject: &str,
    ) -> Result<Claims, Failure> {
        let claims = self.claims_of_id_token(response, None).await?;
        if claims
            .as_ref()
            .is_some_and(|it| it.one("sub") != Some(subject))
        {
            return Err(Failure::unreachable("the ID token names another subject"));
        }
        self.add_user_info(claims, response, subject).await
    }

    async fn read_login(
        &self,
        response: &CoreTokenResponse,
        nonce: Option<&str>,
    ) -> Result<Tokens, Failure> {
        let claims = self.claims_of_id_token(response, nonce).await?;
        let subject = claims
            .as_ref()
            .and_then(|it| it.one("sub").map(str::to_owned));
        let subject =
            subject.ok_or_else(|| Failure::new(LoginRefusal::InvalidToken, "no ID token"))?;

        let claims = self.add_user_info(claims, response, &subject).await?;
        Ok(tokens(response, Ok(claims)))
    }

    /// The claims of the verified ID token, if the response has one.
    async fn claims_of_id_token(
        &self,
        response: &CoreTokenResponse,
        nonce: Option<&str>,
    ) -> Result<Option<Claims>, Failure> {
        let Some(token) = response.id_token() else {
            return Ok(None);
        };
        let expected = Expected {
            issuer: &self.provider.issuer,
            audience: &self.provider.client_id,
            nonce,
        };

        let ca = self.provider.ca.as_deref();
        self.source.verify(token, expected, ca).await?;
        Ok(claims::of_token(&token.to_string()))
    }

    /// Adds the claims that a provider puts only into the user info (OpenID Connect Core, section
    /// 5.4). That is usual for the address and the groups.
    async fn add_user_info(
        &self,
        of_token: Option<Claims>,
        response: &CoreTokenResponse,
        subject: &str,
    ) -> Result<Claims, Failure> {
        let Some(endpoint) = &self.issuer.metadata.userinfo_endpoint else {
            return of_token.ok_or_else(|| Failure::unreachable("no ID token, and no user info"));
        };
        let token = response.access_token().secret();
        let mut claims = claims::of_object(&self.https.get(endpoint, Some(token)).await?);
        if claims.one("sub") != Some(subject) {
            return Err(Failure::unreachable("the user info names another subject"));
        }

        let Claims(signed) = of_token.unwrap_or_default();
        // The mark of a verified address must not pass to another address.
        let addresses = (signed.get("email"), claims.0.get("email"));
        if matches!(addresses, (Some(one), Some(other)) if one != other) {
            claims.0.remove(&self.provider.verified_claim);
        }
        claims.0.extend(signed);
        Ok(claims)
    }
}

/// The page and the code for the person. The page that contains the code is not used, because it
/// would admit a machine with one click.
pub(super) fn prompt_for(request: &CoreDeviceAuthorizationResponse) -> LoginOutcome {
    LoginOutcome::EnterCode {
        url: request.verification_uri().to_string(),
        code: request.user_code().secret().clone(),
    }
}

fn client_of(provider: &Provider, issuer: &Issuer) -> Result<Client, Failure> {
    let metadata = &issuer.metadata;
    let endpoint = metadata.token_endpoint.clone();
    let endpoint =
        endpoint.ok_or_else(|| Failure::unreachable("the issuer has no token endpoint"))?;
    let url = IssuerUrl::new(provider.issuer.clone()).map_err(Failure::unreachable)?;
    let redirect = RedirectUrl::new(REDIRECT_URI.to_owned()).expect("this is a valid URL");

    // `Source` verifies the tokens, because it can fetch new keys.
    let client_id = ClientId::new(provider.client_id.clone());
    let client = CoreClient::new(client_id, url, JsonWebKeySet::new(vec![]))
        .set_token_uri(endpoint)
        .set_redirect_uri(redirect);
    let Some(secret) = provider.client_secret.clone() else {
        return Ok(client);
    };

    let methods = &metadata.token_endpoint_auth_methods_supported;
    let has_basic = methods.is_empty() || methods.iter().any(|it| it == "client_secret_basic");
    let auth_type = if has_basic {
        AuthType::BasicAuth
    } else {
        AuthType::RequestBody
    };
    let client = client.set_client_secret(ClientSecret::new(secret));
    Ok(client.set_auth_type(auth_type))
}

fn tokens(response: &CoreTokenResponse, claims: Result<Claims, String>) -> Tokens {
    let refresh_token = response.refresh_token();
    Tokens {
        claims,
        refresh_token: refresh_token.map(|it| it.secret().clone().into()),
    }
}

/// Whether the provider refuses a refresh token, and has no trouble with itself or with the client.
/// Those must not log everybody out. Many say so by other means than `invalid_grant`.
fn is_about_account(error: &CoreRequestTokenError<io::Error>, status: Option<&StatusCode>) -> bool {
    use CoreErrorResponseType::{
        Extension, InvalidClient, InvalidGrant, InvalidRequest, InvalidScope, UnauthorizedClient,
        UnsupportedGrantType,
    };

    let is_bad_request = status == Some(&StatusCode::BAD_REQUEST);
    let RequestTokenError::ServerResponse(response) = error else {
        // A web server in front of the provider would send a page.
        return is_bad_request && matches!(error, RequestTokenError::Other(_));
    };
    match response.error() {
        InvalidGrant => true,
        InvalidClient | InvalidScope | UnauthorizedClient | UnsupportedGrantType => false,
        Extension(code) if ["server_error", "temporarily_unavailable"].contains(&code.as_str()) => {
            false
        }
        InvalidRequest | Extension(_) => is_bad_request,
    }
}

/// The failure of a request: `refusal` if the provider has answered it with an error.
fn refused<T: ErrorResponse + 'static>(
    error: &RequestTokenError<io::Error, T>,
    refusal: LoginRefusal,
) -> Failure {
    if matches!(error, RequestTokenError::ServerResponse(_)) {
        Failure::of(refusal, error)
    } else {
        Failure::of(LoginRefusal::ProviderUnreachable, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trouble_with_the_client_or_the_provider_logs_nobody_out() {
        let ends_login = |code: &str, status| {
            let response = serde_json::from_value(serde_json::json!({ "error": code })).unwrap();
            let status = StatusCode::from_u16(status).unwrap();
            is_about_account(&RequestTokenError::ServerResponse(response), Some(&status))
        };

        assert!(ends_login("invalid_grant", 403) && ends_login("interaction_required", 400));
        for (code, status) in [
            ("invalid_client", 400),
            ("temporarily_unavailable", 400),
            ("slow_down", 429),
        ] {
            assert!(!ends_login(code, status), "{code}");
        }
    }
}
