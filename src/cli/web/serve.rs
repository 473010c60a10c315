//! Serves the requests of the page.

use std::future::Future;
use std::sync::Arc;

use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use super::auth::{Auth, AuthError, Resource};
use super::gather::Gatherer;
use crate::cli::client::Line;
use crate::io::loopback::{self, HttpResponse, text, with_status};

const PAGE: &str = include_str!("assets/page.html");
const STYLE: &str = include_str!("assets/page.css");
const SCRIPT: &str = include_str!("assets/page.js");

/// Headers of every response. They prevent the page from loading external resources, from being embedded, and from
/// being cached.
const ALWAYS: [(HeaderName, &str); 8] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (header::CONNECTION, "close"),
];

/// State that all connections share.
pub(super) struct Shared {
    auth: Mutex<Auth>,
    gatherer: Mutex<Gatherer>,
}

impl Shared {
    pub(super) fn new(auth: Auth, line: Line) -> Arc<Self> {
        Arc::new(Self { auth: Mutex::new(auth), gatherer: Mutex::new(Gatherer::new(line)) })
    }
}

/// Serves the page until `end` completes. Then closes all connections.
pub(super) async fn serve(listener: TcpListener, shared: Arc<Shared>, end: impl Future<Output = ()>) {
    let answer = move |request: Parts| {
        let shared = shared.clone();
        async move { answer(&shared, &request).await }
    };
    loopback::serve(listener, answer, end).await;
}

async fn answer(shared: &Shared, request: &Parts) -> HttpResponse {
    let resource = shared.auth.lock().await.judge(request);
    let mut answer = match resource {
        Ok(Resource::Cookie) => exchanged(&shared.auth.lock().await.cookie()),
        Ok(Resource::Page) => text("text/html; charset=utf-8", PAGE.into()),
        Ok(Resource::Style) => text("text/css; charset=utf-8", STYLE.into()),
        Ok(Resource::Script) => text("text/javascript; charset=utf-8", SCRIPT.into()),
        Ok(Resource::State) => state(shared).await,
        Err(refusal) => refused(refusal),
    };
    for (name, value) in ALWAYS {
        answer.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    answer
}

async fn state(shared: &Shared) -> HttpResponse {
    let json = "application/json";
    match shared.gatherer.lock().await.state().await {
        Ok(state) => text(json, state),
        Err(sentence) => {
            let error = serde_json::json!({ "error": sentence }).to_string();
            with_status(StatusCode::SERVICE_UNAVAILABLE, text(json, error.into()))
        }
    }
}

/// Sets the cookie and redirects to the page, which removes the token from the URL.
fn exchanged(cookie: &str) -> HttpResponse {
    let mut answer = with_status(StatusCode::SEE_OTHER, text("text/plain", Bytes::new()));
    answer.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/"));
    let cookie = HeaderValue::from_str(cookie).expect("a name, hexadecimal digits and attributes");
    answer.headers_mut().insert(header::SET_COOKIE, cookie);
    answer
}

fn refused(refusal: AuthError) -> HttpResponse {
    let said = text("text/plain; charset=utf-8", format!("{}\n", refusal.sentence()).into());
    let mut answer = with_status(refusal.status(), said);
    if refusal == AuthError::Method {
        answer.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
    }
    answer
}
