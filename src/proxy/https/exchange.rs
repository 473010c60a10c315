//! Forwards the requests of one HTTPS connection to the application, and tells it who is calling.
//!
//! Must never: let a client's bytes reach the application as the head of a request. Each HTTP/1.1
//! request therefore has its own connection, which the application is told to close: many servers
//! mistake an unread body for the next request. HTTP/2 has frames, so requests share a connection.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Bytes, Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, HeaderValue, TE, TRANSFER_ENCODING,
    UPGRADE,
};
use hyper::service::service_fn;
use hyper::upgrade::{self, OnUpgrade};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version, server};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use platform::reverse_proxy::{self, append};
use platform::sync::lock;
use tokio::io::copy_bidirectional;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;

use super::application::{Application, Carrier, Link, MappedBody, Sender};
use super::caller::Caller;
use super::windows::Windows;
use crate::net::Connection;
use crate::proxy::connection_limit::Permit;
use crate::proxy::limits::{
    DRAIN_TIMEOUT, HEAD_LENGTH_MAX, REQUEST_TIMEOUT, STREAM_WINDOW_SMALL, STREAMS_MAX,
};
use crate::proxy::socket::Flow;
use crate::tls::HTTP_2;

/// Clients cannot send headers whose names start with this.
const OWN_PREFIX: &str = "hopmesh-";
/// Headers that decide where a request ends, and `Proxy`, which CGI turns into `HTTP_PROXY`.
/// Without `Trailer`, hyper forwards no trailers.
const REMOVED: [&str; 4] = ["content-length", "transfer-encoding", "trailer", "proxy"];

/// An error page of ours, or a response of the application.
pub(super) type Reply = Response<Either<Full<Bytes>, Incoming>>;

/// The reverse proxy for one connection of a client.
pub(super) struct Exchange {
    application: Arc<Application>,
    /// The name for which the connection was made.
    domain: String,
    client: Flow,
    /// Drives the connections to the application.
    connections: Mutex<JoinSet<()>>,
    /// The latest of them that speaks HTTP/2, with the kind of request that it was opened for.
    shared: Mutex<Option<(Carrier, http2::SendRequest<MappedBody>)>>,
    /// Both ends of a WebSocket that the application has accepted.
    upgrade: Mutex<Option<[OnUpgrade; 2]>>,
}

impl Exchange {
    pub(super) fn new(application: Arc<Application>, domain: String, client: Flow) -> Self {
        Self {
            application,
            domain,
            client,
            connections: Mutex::default(),
            shared: Mutex::default(),
            upgrade: Mutex::default(),
        }
    }

    /// Serves the client until it closes the connection, or is idle.
    pub(super) async fn run(self, stream: TlsStream<Connection>) -> Result<()> {
        let exchange = Arc::new(self);
        if stream.get_ref().1.alpn_protocol() == Some(HTTP_2) {
            exchange.serve_http_2(TokioIo::new(stream)).await
        } else {
            exchange.serve_http_1(TokioIo::new(stream)).await
        }
    }

    async fn serve_http_2(self: Arc<Self>, stream: TokioIo<TlsStream<Connection>>) -> Result<()> {
        // Each request holds a receiver until its response has ended.
        let requests = watch::Sender::new(());
        let service = service_fn(|request| {
            requests.send_replace(());
            let (exchange, open) = (self.clone(), requests.subscribe());
            async move {
                let reply = exchange.answer(request).await?;
                Ok::<_, Infallible>(reply.map(|body| tie_to_body(body, open)))
            }
        });

        let windows = Windows::take();
        let mut connection = pin!(
            server::conn::http2::Builder::new(TokioExecutor::new())
                .max_concurrent_streams(STREAMS_MAX)
                .max_send_buf_size(STREAM_WINDOW_SMALL.try_into()?)
                .initial_stream_window_size(windows.of_stream())
                .initial_connection_window_size(windows.of_connection())
                .max_header_list_size(HEAD_LENGTH_MAX.try_into()?)
                .serve_connection(stream, service)
        );
        tokio::select! {
            outcome = &mut connection => return Ok(outcome?),
            () = await_idle(&requests, REQUEST_TIMEOUT) => connection.as_mut().graceful_shutdown(),
        }

        // A request may have crossed our GOAWAY frame, and responses may still be buffered.
        tokio::select! {
            outcome = connection => Ok(outcome?),
            () = await_idle(&requests, DRAIN_TIMEOUT) => Ok(()),
        }
    }

    /// Answers requests, and then carries the WebSocket if there is one.
    async fn serve_http_1(self: Arc<Self>, stream: TokioIo<TlsStream<Connection>>) -> Result<()> {
        let service = service_fn(|request| self.clone().answer(request));
        server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .max_buf_size(HEAD_LENGTH_MAX)
            .serve_connection(stream, service)
            .with_upgrades()
            .await?;
        let upgrade = lock(&self.upgrade).take();
        if let Some([client, application]) = upgrade {
            let mut client = TokioIo::new(client.await?);
            let mut application = TokioIo::new(application.await?);
            let _closed = copy_bidirectional(&mut client, &mut application).await;
        }
        Ok(())
    }

    async fn answer(self: Arc<Self>, mut request: Request<Incoming>) -> Result<Reply, Infallible> {
        let upstream = &self.application.upstream;

        // With HTTP/2, one connection of a client can cause many to the application.
        let mut permit = None;
        if request.version() == Version::HTTP_2 {
            convert_to_http_1(&mut request);
            permit = upstream.permit(self.client.source.ip());
            if permit.is_none() {
                upstream.count(|counters| counters.refused += 1);
                let text = "Too many requests are open. Try again.";
                return Ok(page(StatusCode::SERVICE_UNAVAILABLE, text));
            }
        }
        if let Some(refusal) = refusal(&request, &self.domain) {
            return Ok(refusal);
        }

        match self.forward(request, permit).await {
            Ok(mut response) => {
                upstream.count(|counters| counters.passed += 1);
                self.application.handle_status(response.status());
                reverse_proxy::prepare_response(&mut response);
                Ok(response.map(Either::Right))
            }
            Err(error) => {
                tracing::debug!(domain = %self.domain, %error, "cannot proxy a request");
                upstream.count(|counters| counters.unreached += 1);
                self.application.handle_failure();
                let text = "The application is not running, or does not answer in HTTP.";
                Ok(page(StatusCode::BAD_GATEWAY, text))
            }
        }
    }

    async fn forward(
        &self,
        mut request: Request<Incoming>,
        permit: Option<Permit>,
    ) -> Result<Response<Incoming>> {
        let source = self.client.source.ip();
        let upstream = &self.application.upstream;
        let caller = Caller::at(source, &upstream.common.dialer.zone());
        rewrite(
            &mut request,
            source,
            caller.filter(|_| upstream.names_callers.load(Relaxed)),
        );

        let carrier = carrier(&request);
        let shared = lock(&self.shared).clone();
        if let Some((chosen_for, sender)) = shared
            && chosen_for == carrier
            && !sender.is_closed()
        {
            return send_http_2(sender, request).await;
        }

        let connecting = self
            .application
            .connect(self.client, &self.domain, carrier, permit);
        match self.start(connecting.await?) {
            Sender::Http1(sender) => self.send_http_1(sender, request).await,
            Sender::Http2(sender) => {
                *lock(&self.shared) = Some((carrier, sender.clone()));
                send_http_2(sender, request).await
            }
        }
    }

    /// Drives a connection to the application.
    fn start(&self, link: Link) -> Sender {
        let mut connections = lock(&self.connections);
        while connections.try_join_next().is_some() {}
        connections.spawn(async move {
            let _closed = link.connection.await;
        });
        link.sender
    }

    async fn send_http_1(
        &self,
        mut sender: http1::SendRequest<Incoming>,
        mut request: Request<Incoming>,
    ) -> Result<Response<Incoming>> {
        let client = upgrade::on(&mut request);
        let may_upgrade = request.headers().contains_key(UPGRADE);

        let mut response = sender.send_request(request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            // After a switch, the client's bytes reach the application unchecked.
            ensure!(
                may_upgrade,
                "the application switched protocols without a request"
            );
            *lock(&self.upgrade) = Some([client, upgrade::on(&mut response)]);
        }
        Ok(response)
    }
}

/// Ties a receiver to the body of a response.
fn tie_to_body(
    body: Either<Full<Bytes>, Incoming>,
    open: watch::Receiver<()>,
) -> BoxBody<Bytes, io::Error> {
    let keep = move |error| {
        let _kept = &open;
        io::Error::other(error)
    };
    body.map_err(keep).boxed()
}

/// Returns when no request has been open for a time.
async fn await_idle(requests: &watch::Sender<()>, time: Duration) {
    loop {
        requests.closed().await;
        let mut next = requests.subscribe();
        if timeout(time, next.changed()).await.is_err() {
            return;
        }
    }
}

/// Sends a request that [`rewrite`] has prepared. hyper removes the headers of HTTP/1.1.
async fn send_http_2(
    mut sender: http2::SendRequest<MappedBody>,
    request: Request<Incoming>,
) -> Result<Response<Incoming>> {
    let (mut head, body) = request.into_parts();
    let host = head
        .headers
        .remove(HOST)
        .unwrap_or(HeaderValue::from_static(""));
    head.uri = Uri::builder()
        .scheme("https")
        .authority(host.as_bytes())
        .path_and_query(head.uri.to_string())
        .build()?;
    head.version = Version::HTTP_2;
    // gRPC servers require it.
    head.headers
        .insert(TE, HeaderValue::from_static("trailers"));

    let body: MappedBody = body.map_frame(without_trailers);
    Ok(sender.send_request(Request::from_parts(head, body)).await?)
}

/// A client could put the headers that [`rewrite`] removes into the trailers.
fn without_trailers(frame: Frame<Bytes>) -> Frame<Bytes> {
    if frame.is_trailers() {
        Frame::data(Bytes::new())
    } else {
        frame
    }
}

/// Gives a request of HTTP/2 the form of HTTP/1.1, so that the same checks apply to both (RFC 9113
/// sections 8.2.3 and 8.3.1).
fn convert_to_http_1(request: &mut Request<Incoming>) {
    *request.version_mut() = Version::HTTP_11;
    if let Some(authority) = request.uri().authority().cloned() {
        request.headers_mut().remove(HOST);
        append(request.headers_mut(), "host", authority.as_str());
    }

    let headers = request.headers_mut();
    let cookies = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes);
    let joined = cookies.collect::<Vec<_>>().join(&b"; "[..]);
    headers.remove(COOKIE);
    append(headers, "cookie", joined);
}

fn carrier(request: &Request<Incoming>) -> Carrier {
    if request.headers().contains_key(UPGRADE) {
        Carrier::Http1
    } else if is_grpc(request.headers()) {
        Carrier::Http2
    } else {
        Carrier::Any
    }
}

/// False for gRPC-Web, which works over any version of HTTP.
fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = kind.and_then(|kind| kind.strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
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
    if let Some(caller) = caller {
        name_caller(headers, caller);
    }
}

fn name_caller(headers: &mut HeaderMap, Caller { name, id, owner }: Caller) {
    let id = id.map(|id| id.to_string()).unwrap_or_default();
    append(headers, "hopmesh-caller", name);
    append(headers, "hopmesh-caller-id", id);

    if let Some(owner) = owner {
        let groups: Vec<&str> = owner.groups.iter().map(|it| it.as_str()).collect();
        append(headers, "hopmesh-user", owner.user.to_string());
        append(headers, "hopmesh-groups", groups.join(","));
    }
}

/// A response of our own, with one line of text.
pub(super) fn page(status: StatusCode, text: &str) -> Reply {
    let mut reply = Response::new(Either::Left(format!("{text}\n").into()));
    *reply.status_mut() = status;
    append(
        reply.headers_mut(),
        "content-type",
        "text/plain; charset=utf-8",
    );
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_is_idle_only_after_the_body_of_its_last_response_has_ended() {
        let time = Duration::from_millis(10);
        let requests = watch::Sender::new(());
        let body = tie_to_body(Either::Left(Full::default()), requests.subscribe());
        let mut idle = pin!(await_idle(&requests, time));
        assert!(timeout(5 * time, &mut idle).await.is_err());

        drop(body);
        idle.await;
    }
}
