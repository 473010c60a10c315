//! Forwards the requests of one HTTPS connection to the application, and tells it who is calling.
//!
//! Must never: let a client's bytes reach the application as the head of a request. Each request
//! therefore has its own connection, which the application is told to close: many servers mistake
//! an unread body for the next request.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use http_body_util::{Either, Full};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use hyper::service::service_fn;
use hyper::upgrade::{self, OnUpgrade};
use hyper::{Method, Request, Response, StatusCode, client, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use platform::reverse_proxy::{self, append};
use tokio::io::copy_bidirectional;
use tokio_rustls::server::TlsStream;

use super::caller::Caller;
use crate::net::Connection;
use crate::proxy::Upstream;
use crate::proxy::callers::Entry;
use crate::proxy::limits::{HEAD_LENGTH_MAX, REQUEST_TIMEOUT};
use crate::proxy::socket::Flow;
use crate::sync::{Task, lock};

/// Clients cannot send headers whose names start with this.
const OWN_PREFIX: &str = "hopmesh-";
/// Headers that decide where a request ends, and `Proxy`, which CGI turns into `HTTP_PROXY`.
/// Without `Trailer`, hyper forwards no trailers.
const REMOVED: [&str; 4] = ["content-length", "transfer-encoding", "trailer", "proxy"];

/// An error page of ours, or a response of the application.
type Reply = Response<Either<Full<Bytes>, Incoming>>;

/// The reverse proxy for one connection of a client.
pub(super) struct Exchange {
    upstream: Arc<Upstream>,
    /// The name for which the connection was made.
    domain: String,
    client: Flow,
    /// Drives the connection to the application for the current request.
    application: Mutex<Option<Task>>,
    /// Both ends of a WebSocket that the application has accepted, and its entry for `whois`.
    upgrade: Mutex<Option<([OnUpgrade; 2], Arc<Entry>)>>,
}

impl Exchange {
    pub(super) fn new(upstream: Arc<Upstream>, domain: String, client: Flow) -> Self {
        Self {
            upstream,
            domain,
            client,
            application: Mutex::default(),
            upgrade: Mutex::default(),
        }
    }

    /// Answers requests, and then carries the WebSocket if there is one.
    pub(super) async fn run(self, stream: TlsStream<Connection>) -> hyper::Result<()> {
        let exchange = Arc::new(self);
        let shared = exchange.clone();
        server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .max_buf_size(HEAD_LENGTH_MAX)
            .serve_connection(
                TokioIo::new(stream),
                service_fn(move |request| shared.clone().answer(request)),
            )
            .with_upgrades()
            .await?;
        let upgrade = lock(&exchange.upgrade).take();
        if let Some(([client, application], _entry)) = upgrade {
            let mut client = TokioIo::new(client.await?);
            let mut application = TokioIo::new(application.await?);
            let _closed = copy_bidirectional(&mut client, &mut application).await;
        }
        Ok(())
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Reply, Infallible> {
        if let Some(refusal) = refusal(&request, &self.domain) {
            return Ok(refusal);
        }

        Ok(match self.forward(request).await {
            Ok(reply) => {
                self.upstream.count(|counters| counters.passed += 1);
                reply
            }
            Err(error) => {
                tracing::debug!(domain = %self.domain, %error, "cannot proxy a request");
                self.upstream.count(|counters| counters.unreached += 1);
                page(
                    StatusCode::BAD_GATEWAY,
                    "The application is not running, or does not answer in plain HTTP.",
                )
            }
        })
    }

    async fn forward(&self, mut request: Request<Incoming>) -> anyhow::Result<Reply> {
        // Each request gets its own connection: many servers mistake an unread body for the next
        // request.
        let (stream, entry) = self.upstream.connect(self.client).await?;
        let (mut sender, connection) = client::conn::http1::Builder::new()
            .max_buf_size(HEAD_LENGTH_MAX)
            .title_case_headers(true)
            .handshake(TokioIo::new(stream.into_inner()))
            .await?;

        // `whois` must name the client for as long as the connection lasts, even as a WebSocket.
        let entry = Arc::new(entry);
        let while_connected = entry.clone();
        let task = tokio::spawn(async move {
            let _closed = connection.with_upgrades().await;
            drop(while_connected);
        });
        *lock(&self.application) = Some(Task(task));

        let client = upgrade::on(&mut request);
        let source = self.client.source.ip();
        rewrite(
            &mut request,
            source,
            Caller::at(source, &self.upstream.common.dialer.zone()),
        );
        let may_upgrade = request.headers().contains_key(UPGRADE);

        let mut response = sender.send_request(request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            // After a switch, the client's bytes reach the application unchecked.
            anyhow::ensure!(
                may_upgrade,
                "the application switched protocols without a request"
            );
            *lock(&self.upgrade) = Some(([client, upgrade::on(&mut response)], entry));
        }

        reverse_proxy::prepare_response(&mut response);
        Ok(response.map(Either::Right))
    }
}

/// The error page for a request that must not reach the application with this name.
fn refusal(request: &Request<Incoming>, domain: &str) -> Option<Reply> {
    let host = reverse_proxy::host(request.headers()).map(|host| host.trim_end_matches('.'));
    if !host.is_some_and(|host| host.eq_ignore_ascii_case(domain)) {
        let text = format!("Use the name {domain}.");
        return Some(page(StatusCode::MISDIRECTED_REQUEST, &text));
    }

    let text = "Hopmesh does not forward CONNECT requests.";
    (request.method() == Method::CONNECT).then(|| page(StatusCode::NOT_IMPLEMENTED, text))
}

/// Prepares the request of a caller without a name for `app.home.internal`. Returns false if it is
/// refused.
pub fn prepare_for_fuzzer(request: &mut Request<Incoming>) -> bool {
    let is_accepted = refusal(request, "app.home.internal").is_none();
    rewrite(request, [192, 0, 2, 1].into(), None);
    is_accepted
}

/// Replaces all headers that describe the client, the connection or the length of the body.
fn rewrite(request: &mut Request<Incoming>, source: IpAddr, caller: Option<Caller>) {
    let length = request.body().size_hint().exact();
    let had_length = request.headers().contains_key(CONTENT_LENGTH);

    // A request for an upgrade lacks `Connection: close`, so the application could mistake its
    // unread body for the next request.
    if length != Some(0) {
        request.headers_mut().remove(UPGRADE);
    }

    reverse_proxy::prepare_request(request, source, |name| {
        name.starts_with(OWN_PREFIX) || REMOVED.contains(&name)
    });

    // The length comes from the body as hyper has parsed it, so that the application and we agree
    // on where the request ends.
    let headers = request.headers_mut();
    match length {
        None => _ = headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked")),
        Some(length) if had_length => _ = headers.insert(CONTENT_LENGTH, length.into()),
        Some(_) => {}
    }
    headers
        .entry(CONNECTION)
        .or_insert(HeaderValue::from_static("close"));

    if let Some(host) = headers.get(HOST).cloned() {
        headers.insert("x-forwarded-host", host);
    }
    if let Some(Caller { name, id }) = caller {
        append(headers, "hopmesh-caller", name);
        append(
            headers,
            "hopmesh-caller-id",
            id.map(|id| id.to_string()).unwrap_or_default(),
        );
    }
}

fn page(status: StatusCode, text: &str) -> Reply {
    let mut reply = Response::new(Either::Left(format!("{text}\n").into()));
    *reply.status_mut() = status;
    append(
        reply.headers_mut(),
        "content-type",
        "text/plain; charset=utf-8",
    );
    reply
}
