//! The HTTP proxy (RFC 9110): CONNECT, and requests for `http:` URLs.
//!
//! **Must never** act on a request with only a path. Any web page can make the browser send those
//! to a loopback port, but it can send neither CONNECT nor an absolute URL.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use anyhow::anyhow;
use hopmesh::engine::{Connection, relay};
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HOST, UPGRADE};
use hyper::service::service_fn;
use hyper::upgrade::{self, OnUpgrade};
use hyper::{Method, Request, Response, StatusCode, Uri, client, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use platform::reverse_proxy::{append, origin_form, prepare_response, remove_hop_by_hop};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::gate::Client;
use super::tcp::REQUEST_TIMEOUT;

/// Maximum size of the head of a message, in bytes. Servers accept no more.
const HEAD_LENGTH_MAX: usize = 64 << 10;
/// The port of `http:` URLs.
const DEFAULT_PORT: u16 = 80;

/// A page of ours, or the response of a server.
type Reply = Response<Either<Full<Bytes>, Incoming>>;

/// The state of one client's connection.
struct Exchange {
    client: Client,
    /// Drives the connection to the server of the current request.
    server: Mutex<JoinSet<()>>,
    /// Both ends of an accepted CONNECT.
    tunnel: Mutex<Option<(OnUpgrade, Connection)>>,
}

/// The host and the port that a request is for.
pub(super) enum Destination<'a> {
    /// The target of a CONNECT request.
    Tunnel(&'a str, u16),
    /// The server of an `http:` URL.
    Url(&'a str, Option<u16>),
}

impl<'a> Destination<'a> {
    /// `None` if the request is not one to a proxy.
    pub(super) fn of(method: &Method, uri: &'a Uri) -> Option<Self> {
        let host = uri.host().filter(|host| !host.is_empty())?;
        if method == Method::CONNECT {
            return Some(Self::Tunnel(host, uri.port_u16()?));
        }
        (uri.scheme_str() == Some("http")).then(|| Self::Url(host, uri.port_u16()))
    }
}

/// Answers requests, and then carries the tunnel if there is one.
pub(super) async fn serve(stream: TcpStream, client: Client) -> anyhow::Result<()> {
    let exchange = Arc::new(Exchange {
        client,
        server: Mutex::default(),
        tunnel: Mutex::default(),
    });

    let shared = exchange.clone();
    server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .max_buf_size(HEAD_LENGTH_MAX)
        .half_close(true)
        .preserve_header_case(true)
        .serve_connection(
            TokioIo::new(stream),
            service_fn(move |request| shared.clone().answer(request)),
        )
        .with_upgrades()
        .await?;

    let Some((upgrade, mut target)) = exchange.tunnel.lock().await.take() else {
        return Ok(());
    };
    let parts = upgrade.await?.downcast::<TokioIo<TcpStream>>();
    let upgrade::Parts { io, read_buf, .. } =
        parts.map_err(|_| anyhow!("hyper has changed the connection"))?;

    // hyper may have read bytes that the client sent after its request.
    target.write_all(&read_buf).await?;
    drop(read_buf);
    Ok(relay(io.into_inner().into(), target).await?)
}

impl Exchange {
    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Reply, Infallible> {
        let uri = request.uri().clone();
        let outcome = match Destination::of(request.method(), &uri) {
            Some(Destination::Tunnel(host, port)) => self.connect(request, host, port).await,
            Some(Destination::Url(host, port)) => self.forward(request, host, port).await,
            None => {
                return Ok(page(
                    StatusCode::BAD_REQUEST,
                    "this port is a proxy, and not a web server",
                ));
            }
        };

        Ok(outcome.unwrap_or_else(|error| {
            let is_denied = error.kind() == ErrorKind::PermissionDenied;
            page(
                if is_denied {
                    StatusCode::FORBIDDEN
                } else {
                    StatusCode::BAD_GATEWAY
                },
                &error.to_string(),
            )
        }))
    }

    async fn connect(
        &self,
        request: Request<Incoming>,
        host: &str,
        port: u16,
    ) -> io::Result<Reply> {
        let target = self.client.connect(host, port).await?;
        *self.tunnel.lock().await = Some((upgrade::on(request), target));
        Ok(Response::new(Either::Left(Full::default())))
    }

    /// Each request has its own connection, because the next one may be for another server.
    async fn forward(
        &self,
        mut request: Request<Incoming>,
        host: &str,
        port: Option<u16>,
    ) -> io::Result<Reply> {
        let target = self
            .client
            .connect(host, port.unwrap_or(DEFAULT_PORT))
            .await?;

        let (mut sender, connection) = client::conn::http1::Builder::new()
            .max_buf_size(HEAD_LENGTH_MAX)
            .preserve_header_case(true)
            .handshake(TokioIo::new(target))
            .await
            .map_err(io::Error::other)?;

        let mut task = JoinSet::new();
        task.spawn(async move {
            let _seen_in_the_response = connection.await;
        });
        *self.server.lock().await = task;

        rewrite(&mut request, host, port);
        let mut response = sender
            .send_request(request)
            .await
            .map_err(io::Error::other)?;
        prepare_response(&mut response);
        Ok(response.map(Either::Right))
    }
}

/// Turns a request to the proxy into one to the server at `host`.
pub(super) fn rewrite(request: &mut Request<Incoming>, host: &str, port: Option<u16>) {
    *request.uri_mut() = origin_form(request.uri());
    let headers = request.headers_mut();
    // Clients open WebSockets with CONNECT.
    headers.remove(UPGRADE);
    headers.remove(HOST);
    remove_hop_by_hop(headers);
    append(
        headers,
        "host",
        port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")),
    );
    append(headers, "connection", "close");
}

/// An error page. The connection ends after it.
fn page(status: StatusCode, text: &str) -> Reply {
    let mut reply = Response::new(Either::Left(format!("hopmesh: {text}\n").into()));
    *reply.status_mut() = status;
    append(
        reply.headers_mut(),
        "content-type",
        "text/plain; charset=utf-8",
    );
    append(reply.headers_mut(), "connection", "close");
    reply
}
