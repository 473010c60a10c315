//! Authorizes requests for the page. The first browser that presents the token receives a key.
//!
//! Other programs on this machine can connect to a loopback port. So can any web site in a local
//! browser, with a form or a script, or with a name that resolves to 127.0.0.1 (DNS rebinding).
//! Therefore a request must contain our host name, and must not come from another site. Except for
//! the console's own files, which are the same everywhere, it must also carry the key.
//!
//! The page keeps the key in storage that other ports cannot read. A cookie would not do: browsers
//! send it to all ports of 127.0.0.1, including another user's web server.

use std::net::SocketAddr;

use data_encoding::HEXLOWER;
use hyper::StatusCode;
use hyper::header::{HeaderName, ORIGIN};
use hyper::http::request::Parts;
use platform::entropy;
use platform::loopback::{has_allowed_host, hosts};
use subtle::ConstantTimeEq;

use super::files::{self, File};
use super::view::View;

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// The header that carries the key.
const KEY: HeaderName = HeaderName::from_static("hopmesh-key");
/// The only path that accepts a body.
const ACTION_PATH: &str = "/action";
/// Length of a secret in bytes, far beyond what can be guessed.
const SECRET_LENGTH: usize = 32;

/// A secret as hexadecimal digits.
struct Secret(String);

impl Secret {
    fn new() -> Self {
        let mut bytes = [0; SECRET_LENGTH];
        entropy::fill(&mut bytes);
        Self(HEXLOWER.encode(&bytes))
    }

    /// Compares in constant time, so that the timing does not reveal the position of a difference.
    fn is(&self, other: &str) -> bool {
        self.0.as_bytes().ct_eq(other.as_bytes()).into()
    }
}

/// The resource that a valid request is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Resource {
    /// Exchange the token for the key.
    Key,
    File(File),
    /// The command that selects this network, for the hints in messages.
    Program,
    View(View),
    Action,
}

/// Why a request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum AuthError {
    #[error("Wrong host name: open the URL that `hopmesh web` printed.")]
    Host,
    #[error(
        "This request came from another page: open the URL that `hopmesh web` printed directly."
    )]
    Origin,
    #[error("Wrong method: use POST for actions, and GET for everything else.")]
    Method,
    #[error("Wrong token: open the URL that `hopmesh web` printed.")]
    Token,
    #[error(
        "This URL works only once and was already used: run `hopmesh web` again for a new one."
    )]
    Used,
    #[error("This tab is not authorized: run `hopmesh web` again and open its URL.")]
    Key,
    #[error("Not found.")]
    Path,
}

impl AuthError {
    pub(super) fn status(self) -> StatusCode {
        match self {
            Self::Host => StatusCode::MISDIRECTED_REQUEST,
            Self::Origin | Self::Token | Self::Used | Self::Key => StatusCode::FORBIDDEN,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::Path => StatusCode::NOT_FOUND,
        }
    }
}

/// The secrets of the page, and its host names.
pub(super) struct Auth {
    hosts: [String; 2],
    /// `None` after it was used.
    token: Option<Secret>,
    key: Secret,
}

impl Auth {
    /// Creates the secrets for the page at `address`. Also returns the URL that opens the page
    /// once.
    pub(super) fn new(address: SocketAddr) -> (Self, String) {
        let token = Secret::new();
        let url = format!("http://{address}/?token={}", token.0);
        let auth = Self {
            hosts: hosts(address),
            token: Some(token),
            key: Secret::new(),
        };
        (auth, url)
    }

    /// The page at `address`, with the secrets `token` and `key`, for the fuzzer.
    pub(super) fn with_known_secrets(address: SocketAddr) -> Self {
        let secret = |text: &str| Secret(text.to_owned());
        Self {
            token: Some(secret("token")),
            key: secret("key"),
            ..Self::new(address).0
        }
    }

    /// The URL that replaces the one with the token. The key is in the fragment, which browsers
    /// never send.
    pub(super) fn location(&self) -> String {
        format!("/#key={}", self.key.0)
    }

    /// Authorizes a request. A valid token can be used only once.
    pub(super) fn judge(&mut self, request: &Parts) -> Result<Resource, AuthError> {
        if !has_allowed_host(request, &self.hosts) {
            return Err(AuthError::Host);
        }
        self.check_origin(request)?;
        if request.method != allowed_method(request) {
            return Err(AuthError::Method);
        }

        let query = request.uri.query().unwrap_or_default();
        if let ("/", Some(token)) = (request.uri.path(), query.strip_prefix("token=")) {
            return self.consume_token(token);
        }
        if let Some(file) = files::find(request.uri.path()) {
            return Ok(Resource::File(file));
        }
        if !self.has_key(request) {
            return Err(AuthError::Key);
        }

        match request.uri.path() {
            "/view/program" => Ok(Resource::Program),
            ACTION_PATH => Ok(Resource::Action),
            path => View::parse(path, query)
                .map(Resource::View)
                .ok_or(AuthError::Path),
        }
    }

    /// Browsers report the origin of scripts and forms. A URL that the user opens has no origin.
    fn check_origin(&self, request: &Parts) -> Result<(), AuthError> {
        let is_ours = |origin: &str| {
            origin
                .strip_prefix("http://")
                .is_some_and(|host| self.hosts.iter().any(|ours| ours == host))
        };
        let all = |name, is_fine: &dyn Fn(&str) -> bool| {
            request
                .headers
                .get_all(name)
                .iter()
                .all(|value| value.to_str().is_ok_and(is_fine))
        };
        let is_here = |site: &str| ["same-origin", "none"].contains(&site);
        if all(&ORIGIN, &is_ours) && all(&FETCH_SITE, &is_here) {
            Ok(())
        } else {
            Err(AuthError::Origin)
        }
    }

    fn consume_token(&mut self, token: &str) -> Result<Resource, AuthError> {
        let Some(ours) = &self.token else {
            return Err(AuthError::Used);
        };
        if !ours.is(token) {
            return Err(AuthError::Token);
        }
        self.token = None;
        Ok(Resource::Key)
    }

    fn has_key(&self, request: &Parts) -> bool {
        request
            .headers
            .get(KEY)
            .and_then(|key| key.to_str().ok())
            .is_some_and(|key| self.key.is(key))
    }
}

/// The only method that the path of this request accepts.
pub(super) fn allowed_method(request: &Parts) -> &'static str {
    if request.uri.path() == ACTION_PATH {
        "POST"
    } else {
        "GET"
    }
}
