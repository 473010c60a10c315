//! The tunnel of one share: HTTP/2 with the gateway as the client, and one `CONNECT` stream for
//! each connection.
//!
//! A request names the browser, never a target. The status of the response is 200 or that of a
//! [`Denial`].

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::service::service_fn;
use hyper::upgrade::{self, Upgraded};
use hyper::{Request, Response, StatusCode, client, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use sdk::LocalExecutor;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, split};
use tokio::net::TcpStream;
use tokio::task::spawn_local;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::Slots;
use crate::limits::{
    OPEN_TIMEOUT, PREFIX_CONNECTIONS_MAX, STREAM_WINDOW, STREAMS_MAX, TUNNEL_PING, TUNNEL_WINDOW,
};
use crate::token::Token;

/// The header that contains the ID and the address of the browser.
const BROWSER: &str = "hopmesh-browser";

/// A visitor, as the gateway reports it.
#[derive(Debug, Clone, Copy)]
pub struct Browser {
    /// An ID that is the same for all connections with one cookie, and differs between shares.
    pub id: [u8; 16],
    /// Its address on the internet.
    pub address: IpAddr,
}

/// Why a browser does not reach the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The share does not exist, or has no tunnel.
    #[error("This link is incomplete or has ended, or its owner is offline. Ask for a new link.")]
    Unknown,
    /// The share admits no further visitors.
    #[error("This link is used up. Ask for a new link.")]
    UsedUp,
    /// The service refuses the connection, or a limit is reached.
    #[error("The shared service is busy or does not answer. Try again later.")]
    Unavailable,
}

impl Denial {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Unknown => StatusCode::NOT_FOUND,
            Self::UsedUp => StatusCode::FORBIDDEN,
            Self::Unavailable => StatusCode::BAD_GATEWAY,
        }
    }
}

/// Runs the owner's end of a tunnel. Dropping the future ends all its connections.
///
/// `admit` connects a browser to the service. It also returns a future that is kept while this
/// connection is open, and that ends the connection when it completes.
///
/// # Errors
/// If the tunnel breaks.
pub async fn serve_tunnel<T: Future<Output = ()> + 'static>(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    admit: impl AsyncFn(Browser) -> Result<(TcpStream, T), Denial> + Clone + 'static,
) -> hyper::Result<()> {
    let closed = CancellationToken::new();
    let _open = closed.clone().drop_guard();
    let service = service_fn(move |request| {
        let accepted = accept(request, admit.clone(), closed.clone());
        async move {
            let mut response = Response::new(Empty::<Bytes>::new());
            *response.status_mut() = accepted
                .await
                .map_or_else(Denial::status, |()| StatusCode::OK);
            Ok::<_, Infallible>(response)
        }
    });
    server::conn::http2::Builder::new(LocalExecutor)
        .timer(TokioTimer::new())
        .keep_alive_interval(TUNNEL_PING)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(TUNNEL_WINDOW)
        // Browsers cancel requests at will. That must not look like an attack and end the tunnel
        // for everyone.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .serve_connection(TokioIo::new(stream), service)
        .await
}

async fn accept<T: Future<Output = ()> + 'static>(
    request: Request<Incoming>,
    admit: impl AsyncFn(Browser) -> Result<(TcpStream, T), Denial>,
    closed: CancellationToken,
) -> Result<(), Denial> {
    let browser = request
        .headers()
        .get(BROWSER)
        .and_then(parse_browser)
        .ok_or(Denial::Unknown)?;
    let (service, end) = admit(browser).await?;
    spawn_local(async move {
        tokio::select! {
            _ended = carry(request, service) => {}
            () = closed.cancelled() => {}
            () = end => {}
        }
    });
    Ok(())
}

/// Ends when the gateway closes the stream, even if the service ignores the close. Otherwise
/// browsers could accumulate sockets.
async fn carry(request: Request<Incoming>, mut service: TcpStream) -> io::Result<u64> {
    let stream = TokioIo::new(upgrade::on(request).await.map_err(io::Error::other)?);
    let (mut from_gateway, mut to_gateway) = split(stream);
    let (mut from_service, mut to_service) = service.split();
    let responses = async {
        copy(&mut from_service, &mut to_gateway).await?;
        to_gateway.shutdown().await?;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        failure = responses => failure,
        result = copy(&mut from_gateway, &mut to_service) => result,
    }
}

pub(crate) fn parse_browser(header: &HeaderValue) -> Option<Browser> {
    let (id, address) = header.to_str().ok()?.split_once(' ')?;
    Some(Browser {
        id: Token::parse(id)?.0,
        address: address.parse().ok()?,
    })
}

/// The gateway's end of a tunnel.
#[derive(Clone)]
pub(crate) struct Tunnel {
    sender: client::conn::http2::SendRequest<Empty<Bytes>>,
    pub(crate) closed: CancellationToken,
    /// The open streams, by the addresses of their browsers.
    pub(crate) streams: Rc<Slots>,
}

impl Tunnel {
    /// Creates a tunnel, and the future that drives it until it ends.
    pub(crate) async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    ) -> hyper::Result<(Self, impl Future<Output = ()>)> {
        let (sender, connection) = client::conn::http2::Builder::new(LocalExecutor)
            .timer(TokioTimer::new())
            .keep_alive_interval(TUNNEL_PING)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(TUNNEL_WINDOW)
            .handshake(TokioIo::new(stream))
            .await?;
        let closed = CancellationToken::new();
        let open = closed.clone().drop_guard();
        let tunnel = Self {
            sender,
            closed,
            streams: Slots::new(PREFIX_CONNECTIONS_MAX, STREAMS_MAX as usize).into(),
        };
        Ok((tunnel, async move { drop((connection.await, open)) }))
    }

    /// Opens a connection to the service.
    pub(crate) async fn open(&mut self, browser: Browser) -> Result<Upgraded, Denial> {
        let request = Request::connect("share:80")
            .header(
                BROWSER,
                format!("{} {}", Token(browser.id), browser.address),
            )
            .body(Empty::new())
            .expect("a number and an address are valid in a header");
        let Ok(Ok(response)) = timeout(OPEN_TIMEOUT, self.sender.send_request(request)).await
        else {
            return Err(Denial::Unavailable);
        };
        match response.status() {
            StatusCode::NOT_FOUND => Err(Denial::Unknown),
            StatusCode::FORBIDDEN => Err(Denial::UsedUp),
            _ => upgrade::on(response).await.map_err(|_| Denial::Unavailable),
        }
    }
}
