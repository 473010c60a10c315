//! Connects to the application behind an HTTPS service, in the protocol that it speaks.
//!
//! A probe finds that protocol before the first request, and again after a sign of a change. The
//! application's certificate is not verified, because it is usually self-signed. As with plain
//! HTTP, the way to the target must be trusted.

use std::sync::{Arc, Mutex};

use anyhow::Result;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::combinators::MapFrame;
use hyper::StatusCode;
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use platform::sync::lock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::io::InspectReader;

use crate::proxy::Upstream;
use crate::proxy::connection_limit::Permit;
use crate::proxy::limits::{
    HANDSHAKE_TIMEOUT, HEAD_LENGTH_MAX, PROBE_INTERVAL, PROBE_TIMEOUT, REQUEST_TIMEOUT,
    STREAM_WINDOW_SMALL, WINDOWS_PER_APPLICATION,
};
use crate::proxy::socket::Flow;
use crate::tls::{self, HTTP_1, HTTP_2};

/// The connection preface of HTTP/2, and an empty SETTINGS frame (RFC 9113 section 3.4).
const HTTP_2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of that frame, which is its fourth byte.
const SETTINGS_FRAME: u8 = 4;

/// The server of one HTTPS service.
pub(super) struct Application {
    pub(super) upstream: Arc<Upstream>,
    /// Empty until the first probe has ended.
    finding: OnceCell<Mutex<Finding>>,
    /// Lets the application choose the version of HTTP.
    any_version: TlsConnector,
    only_http_1: TlsConnector,
}

/// The result of the latest probe.
struct Finding {
    dialect: Dialect,
    probed: Instant,
    /// Whether the next request probes again.
    is_doubted: bool,
}

/// The protocol that an application speaks at its port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dialect {
    Http1,
    /// Only HTTP/2, without TLS.
    Http2,
    Tls,
}

/// The versions of HTTP that can carry a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Carrier {
    Any,
    /// For a WebSocket.
    Http1,
    /// For gRPC.
    Http2,
}

/// The body of a request, after a function has changed its frames.
pub(super) type MappedBody = MapFrame<Incoming, fn(Frame<Bytes>) -> Frame<Bytes>>;

/// Sends requests on a connection.
pub(super) enum Sender {
    Http1(http1::SendRequest<Incoming>),
    Http2(http2::SendRequest<MappedBody>),
}

/// A new connection to the application.
pub(super) struct Link {
    pub(super) sender: Sender,
    /// Carries its messages, until the sender and all bodies are gone.
    pub(super) connection: BoxFuture<'static, hyper::Result<()>>,
}

impl std::fmt::Debug for Application {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Application").finish_non_exhaustive()
    }
}

impl Application {
    pub(super) fn new(upstream: Arc<Upstream>) -> Self {
        let connector = |protocols: &[&[u8]]| Arc::new(tls::unverified_client(protocols)).into();
        Self {
            upstream,
            finding: OnceCell::new(),
            any_version: connector(&[HTTP_2, HTTP_1]),
            only_http_1: connector(&[HTTP_1]),
        }
    }

    /// Opens a connection for a client that has requested `domain`. It keeps the permit.
    pub(super) async fn connect(
        &self,
        client: Flow,
        domain: &str,
        carrier: Carrier,
        permit: Option<Permit>,
    ) -> Result<Link> {
        let dialect = timeout(REQUEST_TIMEOUT, self.dialect(client, domain)).await??;
        let (stream, entry) = self.upstream.connect(client).await?;
        let stream = tie_to_socket(stream.into_inner(), (entry, permit));

        if dialect != Dialect::Tls {
            // A server may speak gRPC and HTTP/1.1 at one port.
            let is_http_2 = dialect == Dialect::Http2 || carrier == Carrier::Http2;
            return start_http(stream, is_http_2).await;
        }

        let starting = self.start_tls(stream, domain, carrier);
        let stream = timeout(HANDSHAKE_TIMEOUT, starting).await??;
        let is_http_2 = stream.get_ref().1.alpn_protocol() == Some(HTTP_2);
        start_http(stream, is_http_2).await
    }

    /// Notes that a request has failed. The application may return with another protocol.
    pub(super) fn handle_failure(&self) {
        if let Some(mut finding) = self.finding.get().map(lock) {
            finding.is_doubted = true;
        }
    }

    /// Notes the status of a response.
    pub(super) fn handle_status(&self, status: StatusCode) {
        if may_ask_for_tls(status)
            && let Some(mut finding) = self.finding.get().map(lock)
            && finding.dialect == Dialect::Http1
            && finding.probed.elapsed() >= PROBE_INTERVAL
        {
            finding.is_doubted = true;
        }
    }

    /// All requests wait for the first probe. A later one delays only one request.
    async fn dialect(&self, client: Flow, domain: &str) -> Result<Dialect> {
        let first_probe = async { self.examine(client, domain).await.map(Mutex::new) };
        let finding = self.finding.get_or_try_init(|| first_probe).await?;
        if std::mem::take(&mut lock(finding).is_doubted) {
            let new = self.examine(client, domain).await?;
            *lock(finding) = new;
        }
        Ok(lock(finding).dialect)
    }

    async fn examine(&self, client: Flow, domain: &str) -> Result<Finding> {
        let dialect = self.probe(client, domain).await?;
        tracing::debug!(domain, ?dialect, "probed an application");
        Ok(Finding {
            dialect,
            probed: Instant::now(),
            is_doubted: false,
        })
    }

    /// Starts with a harmless request, so that the usual application sees nothing but valid HTTP.
    async fn probe(&self, client: Flow, domain: &str) -> Result<Dialect> {
        let request = format!("OPTIONS / HTTP/1.1\r\nHost: {domain}\r\nConnection: close\r\n\r\n");
        let reply = self.reply_to(request.as_bytes(), client).await?;
        let status = reply
            .strip_prefix(b"HTTP/1.")
            .and_then(|rest| StatusCode::from_bytes(rest.get(2..5)?).ok());

        let may_be_tls = status.is_none_or(may_ask_for_tls);
        if may_be_tls && self.speaks_tls(client, domain).await? {
            return Ok(Dialect::Tls);
        }
        if status.is_none() && self.speaks_http_2(client).await? {
            return Ok(Dialect::Http2);
        }
        Ok(Dialect::Http1)
    }

    async fn speaks_tls(&self, client: Flow, domain: &str) -> Result<bool> {
        let (stream, _entry) = self.upstream.connect(client).await?;
        let starting = self.start_tls(stream.into_inner(), domain, Carrier::Any);
        Ok(matches!(timeout(PROBE_TIMEOUT, starting).await, Ok(Ok(_))))
    }

    async fn speaks_http_2(&self, client: Flow) -> Result<bool> {
        let reply = self.reply_to(HTTP_2_PREFACE, client).await?;
        Ok(reply.get(3) == Some(&SETTINGS_FRAME))
    }

    /// The first bytes that the application sends in reply. Empty if it closes or stays silent.
    async fn reply_to(&self, message: &[u8], client: Flow) -> Result<Vec<u8>> {
        let (stream, _entry) = self.upstream.connect(client).await?;
        let mut stream = stream.into_inner();
        let mut reply = Vec::with_capacity(HEAD_LENGTH_MAX);
        let asking = async {
            stream.write_all(message).await?;
            stream.read_buf(&mut reply).await
        };
        let _any_end = timeout(PROBE_TIMEOUT, asking).await;
        Ok(reply)
    }

    async fn start_tls<S: Socket>(
        &self,
        stream: S,
        domain: &str,
        carrier: Carrier,
    ) -> Result<TlsStream<S>> {
        let connector = match carrier {
            Carrier::Http1 => &self.only_http_1,
            Carrier::Any | Carrier::Http2 => &self.any_version,
        };
        let name = ServerName::try_from(domain.to_owned())?;
        Ok(connector.connect(name, stream).await?)
    }
}

/// A connection, with or without TLS.
trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Socket for S {}

/// Ties a value to a socket. hyper hands sockets to tasks of its own, so nothing else lasts exactly
/// as long.
fn tie_to_socket(socket: impl Socket, value: impl Send + 'static) -> impl Socket {
    InspectReader::new(socket, move |_| {
        let _kept = &value;
    })
}

/// Many TLS servers answer plain HTTP with "400 Bad Request", or with a redirect.
fn may_ask_for_tls(status: StatusCode) -> bool {
    status == StatusCode::BAD_REQUEST
        || (status.is_redirection() && status != StatusCode::NOT_MODIFIED)
}

async fn start_http(stream: impl Socket, is_http_2: bool) -> Result<Link> {
    let (sender, connection) = if is_http_2 {
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW_SMALL)
            .initial_connection_window_size(WINDOWS_PER_APPLICATION * STREAM_WINDOW_SMALL)
            .max_header_list_size(HEAD_LENGTH_MAX.try_into()?)
            .handshake(TokioIo::new(stream))
            .await?;
        (Sender::Http2(sender), connection.boxed())
    } else {
        let (sender, connection) = http1::Builder::new()
            .max_buf_size(HEAD_LENGTH_MAX)
            .title_case_headers(true)
            .handshake(TokioIo::new(stream))
            .await?;
        (Sender::Http1(sender), connection.with_upgrades().boxed())
    };
    Ok(Link { sender, connection })
}
