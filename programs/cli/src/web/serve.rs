//! Serves the requests of the page.

use std::sync::Arc;

use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use platform::loopback::{self, HttpResponse, text, with_status};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use super::Selection;
use super::action::Action;
use super::auth::{Auth, AuthError, Resource, allowed_method};
use super::view::Views;
use crate::client::Reconnecting;

const JSON: &str = "application/json";

/// Maximum size of an action in bytes. The largest one contains a policy document twice: before and
/// after the edit.
pub(super) const BODY_MAX: usize = 1024 * 1024;

/// Headers of every response. They prevent the page from loading external resources, from being
/// embedded or cached, and from turning text into HTML.
const SECURITY_HEADERS: [(HeaderName, &str); 8] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
         'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        "same-origin",
    ),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
    (header::CONNECTION, "close"),
];

/// State that all connections share.
pub(super) struct Shared {
    auth: Mutex<Auth>,
    views: Mutex<Views>,
    /// Each action opens its own connection, so that a slow one does not delay updates.
    daemon: Reconnecting,
    selection: Selection,
}

impl Shared {
    pub(super) fn new(auth: Auth, daemon: Reconnecting, selection: Selection) -> Arc<Self> {
        Arc::new(Self {
            auth: Mutex::new(auth),
            daemon: daemon.another(),
            views: Mutex::new(Views::new(daemon)),
            selection,
        })
    }
}

/// Serves the page until `end` completes. Then closes all connections.
pub(super) async fn serve(
    listener: TcpListener,
    shared: Arc<Shared>,
    end: impl Future<Output = ()>,
) {
    let answer = move |request: Parts, body| {
        let shared = shared.clone();
        async move { answer(&shared, &request, body).await }
    };
    loopback::serve(listener, answer, end).await;
}

async fn answer(shared: &Shared, request: &Parts, body: Incoming) -> HttpResponse {
    let resource = shared.auth.lock().await.judge(request);
    let mut answer = match resource {
        Ok(Resource::Key) => exchanged(&*shared.auth.lock().await),
        Ok(Resource::File(file)) => text(file.media_type, file.content.into()),
        Ok(Resource::Program) => text(JSON, json!(shared.selection.program).to_string().into()),
        Ok(Resource::View(view)) => match shared.views.lock().await.read(view).await {
            Ok(json) => text(JSON, json),
            Err(sentence) => failed(StatusCode::SERVICE_UNAVAILABLE, &sentence),
        },
        Ok(Resource::Action) => act(shared, body).await,
        Err(refusal) => refused(refusal, request),
    };
    for (name, value) in SECURITY_HEADERS {
        answer
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    answer
}

async fn act(shared: &Shared, body: Incoming) -> HttpResponse {
    let Ok(body) = Limited::new(body, BODY_MAX).collect().await else {
        return failed(
            StatusCode::PAYLOAD_TOO_LARGE,
            "the request is too large: use the command line",
        );
    };
    let action: Action = match serde_json::from_slice(&body.to_bytes()) {
        Ok(action) => action,
        Err(error) => {
            return failed(
                StatusCode::BAD_REQUEST,
                &format!("malformed request: {error}"),
            );
        }
    };
    match action.run(shared.daemon.another(), &shared.selection).await {
        Ok(report) => text(JSON, report.to_string().into()),
        Err(error) => with_status(
            StatusCode::UNPROCESSABLE_ENTITY,
            text(JSON, json!(error).to_string().into()),
        ),
    }
}

fn failed(status: StatusCode, sentence: &str) -> HttpResponse {
    with_status(
        status,
        text(JSON, json!({ "error": sentence }).to_string().into()),
    )
}

/// Redirects to the page with the key, which removes the token from the URL.
fn exchanged(auth: &Auth) -> HttpResponse {
    let mut answer = with_status(StatusCode::SEE_OTHER, text("text/plain", Bytes::new()));
    let location = HeaderValue::from_str(&auth.location());
    let location = location.expect("fixed text and hexadecimal digits");
    answer.headers_mut().insert(header::LOCATION, location);
    answer
}

fn refused(refusal: AuthError, request: &Parts) -> HttpResponse {
    let body = text("text/plain; charset=utf-8", format!("{refusal}\n").into());
    let mut answer = with_status(refusal.status(), body);
    if refusal == AuthError::Method {
        answer.headers_mut().insert(
            header::ALLOW,
            HeaderValue::from_static(allowed_method(request)),
        );
    }
    answer
}
