//! Connects to the application behind an HTTPS service, in the protocol that it speaks.
//!
//! Nobody has to configure that protocol: a probe finds it before the first request, and again
//! after a failure. The application's certificate is not verified, because it is usually
//! self-signed. As with plain HTTP, the way to the target must be trusted.

use std::sync::Arc;

use anyhow::Result;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::combinators::MapFrame;
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::net::Connection;
use crate::proxy::Upstream;
use crate::proxy::callers::Entry;
use crate::proxy::limits::{
    CONNECTION_WINDOW, HANDSHAKE_TIMEOUT, HEAD_LENGTH_MAX, PROBE_TIMEOUT, REQUEST_TIMEOUT,
    STREAM_WINDOW,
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
    /// `None` until a probe has found it.
    dialect: Mutex<Option<Dialect>>,
    /// Lets the application choose the version of HTTP.
    any_version: TlsConnector,
    only_http_1: TlsConnector,
}

/// What an application speaks at its port.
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
    /// `whois` names the client while this exists.
    pub(super) entry: Entry,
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
            dialect: Mutex::default(),
            any_version: connector(&[HTTP_2, HTTP_1]),
            only_http_1: connector(&[HTTP_1]),
        }
    }

    /// Opens a connection for a client that has requested `domain`.
    pub(super) async fn connect(
        &self,
        client: Flow,
        domain: &str,
        carrier: Carrier,
    ) -> Result<Link> {
        let dialect = timeout(REQUEST_TIMEOUT, self.dialect(client, domain)).await??;
        let (stream, entry) = self.upstream.connect(client).await?;
        let stream = stream.into_inner();

        if dialect != Dialect::Tls {
            // A server may speak gRPC and HTTP/1.1 at one port.
            let is_http_2 = dialect == Dialect::Http2 || carrier == Carrier::Http2;
            return start_http(stream, is_http_2, entry).await;
        }

        let starting = self.start_tls(stream, domain, carrier);
        let stream = timeout(HANDSHAKE_TIMEOUT, starting).await??;
        let is_http_2 = stream.get_ref().1.alpn_protocol() == Some(HTTP_2);
        start_http(stream, is_http_2, entry).await
    }

    /// Makes the next request probe again, because the application may have changed.
    pub(super) fn forget_dialect(&self) {
        // Whoever holds the lock is probing already.
        if let Ok(mut dialect) = self.dialect.try_lock() {
            *dialect = None;
        }
    }

    async fn dialect(&self, client: Flow, domain: &str) -> Result<Dialect> {
        let mut known = self.dialect.lock().await;
        if let Some(dialect) = *known {
            return Ok(dialect);
        }

        let dialect = self.probe(client, domain).await?;
        tracing::debug!(domain, ?dialect, "probed an application");
        Ok(*known.insert(dialect))
    }

    /// Starts with a harmless request, so that the usual application sees nothing but valid HTTP.
    async fn probe(&self, client: Flow, domain: &str) -> Result<Dialect> {
        let request = format!("OPTIONS / HTTP/1.1\r\nHost: {domain}\r\nConnection: close\r\n\r\n");
        let reply = self.reply_to(request.as_bytes(), client).await?;
        let status = reply
            .strip_prefix(b"HTTP/1.")
            .and_then(|rest| rest.get(2..5));

        // Many TLS servers answer plain HTTP with "400 Bad Request", or with a redirect.
        let may_be_tls = status.is_none_or(|status| status == b"400" || status.starts_with(b"3"));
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

    async fn start_tls(
        &self,
        stream: Connection,
        domain: &str,
        carrier: Carrier,
    ) -> Result<TlsStream<Connection>> {
        let connector = match carrier {
            Carrier::Http1 => &self.only_http_1,
            Carrier::Any | Carrier::Http2 => &self.any_version,
        };
        let name = ServerName::try_from(domain.to_owned())?;
        Ok(connector.connect(name, stream).await?)
    }
}

async fn start_http(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    is_http_2: bool,
    entry: Entry,
) -> Result<Link> {
    let stream = TokioIo::new(stream);
    let (sender, connection) = if is_http_2 {
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(HEAD_LENGTH_MAX.try_into()?)
            .handshake(stream)
            .await?;
        (Sender::Http2(sender), connection.boxed())
    } else {
        let (sender, connection) = http1::Builder::new()
            .max_buf_size(HEAD_LENGTH_MAX)
            .title_case_headers(true)
            .handshake(stream)
            .await?;
        (Sender::Http1(sender), connection.with_upgrades().boxed())
    };
    Ok(Link {
        sender,
        connection,
        entry,
    })
}
