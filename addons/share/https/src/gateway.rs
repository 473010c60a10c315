//! Accepts tunnels from owners and TLS connections from browsers, and forwards requests from the
//! latter to the former.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use http_body_util::Either;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper::upgrade::{self, OnUpgrade};
use hyper::{Method, Request, StatusCode, client, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use sdk::reverse_proxy;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::http::{self, Cookie, Reply, denial_page};
use crate::limits::{
    CONNECTIONS_MAX, HEAD_MAX, PREFIX_CONNECTIONS_MAX, REQUEST_TIMEOUT, SILENCE_TIMEOUT,
    STRANGERS_MAX,
};
use crate::token::{LINK_PATH, Token};
use crate::tunnel::Tunnel;
use crate::{Browser, Certificate, Denial, Secret, Slot, Slots};

/// The public side of all shares at one domain.
pub struct Gateway {
    /// The hash has a random key, so the time of a lookup reveals nothing about a token.
    tunnels: RefCell<HashMap<Token, Tunnel>>,
    /// The connections that have not shown a cookie, and those that have.
    pub(crate) strangers: Slots,
    pub(crate) browsers: Slots,
}

impl Default for Gateway {
    fn default() -> Self {
        Self {
            tunnels: RefCell::default(),
            strangers: Slots::new(PREFIX_CONNECTIONS_MAX, STRANGERS_MAX),
            browsers: Slots::new(PREFIX_CONNECTIONS_MAX, CONNECTIONS_MAX),
        }
    }
}

impl Gateway {
    /// Serves a share until its tunnel ends or `end` completes. A new tunnel replaces an older one.
    ///
    /// The caller limits the number of tunnels.
    pub async fn serve_owner(
        &self,
        secret: Secret,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        end: impl Future<Output = ()>,
    ) {
        let Ok((tunnel, driver)) = Tunnel::new(stream).await else {
            return;
        };
        self.tunnels.borrow_mut().insert(secret.token(), tunnel);
        tokio::select! {
            () = driver => {}
            () = end => {}
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "the order does not matter, and a tree would leak tokens by its timing"
        )]
        self.tunnels
            .borrow_mut()
            .retain(|_, tunnel| !tunnel.closed.is_cancelled());
    }

    /// Serves one connection from the internet.
    ///
    /// # Errors
    /// If there are too many connections, or the TLS handshake fails.
    pub async fn serve_browser(
        self: Rc<Self>,
        stream: TcpStream,
        certificate: Rc<Certificate>,
    ) -> io::Result<()> {
        let address = stream.peer_addr()?.ip().to_canonical();
        let end = CancellationToken::new();
        let slot = self
            .strangers
            .take(address, &end)
            .ok_or(io::ErrorKind::QuotaExceeded)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE_TIMEOUT / 2))?;
        socket.set_tcp_user_timeout(Some(SILENCE_TIMEOUT))?;
        let proxy = Proxy {
            gateway: self,
            certificate,
            address,
            backend: Cell::default(),
            upgrade: Cell::default(),
            stranger: Some(slot).into(),
            browser: RefCell::default(),
            end,
        };
        let serve = async {
            let handshake = proxy.certificate.acceptor.accept(stream);
            let _closed = proxy
                .exchange(timeout(REQUEST_TIMEOUT, handshake).await??)
                .await;
            Ok(())
        };
        proxy.end.run_until_cancelled(serve).await.unwrap_or(Ok(()))
    }
}

/// The reverse proxy for one connection of a browser.
struct Proxy {
    gateway: Rc<Gateway>,
    certificate: Rc<Certificate>,
    address: IpAddr,
    backend: Cell<Option<Backend>>,
    /// Both ends of a WebSocket that the service has accepted.
    upgrade: Cell<Option<[OnUpgrade; 2]>>,
    /// The connection's slot until its first request with a cookie, and its slot from then on.
    stranger: Cell<Option<Slot>>,
    browser: RefCell<Option<Slot>>,
    /// Cancelled when the share ends, or another address takes a slot of this connection.
    end: CancellationToken,
}

/// A connection to the service. It is never used for another browser or cookie.
struct Backend {
    cookie: Cookie,
    sender: SendRequest<Incoming>,
    _task: JoinSet<()>,
}

impl Proxy {
    /// Answers requests, and then carries the WebSocket if there is one.
    async fn exchange(&self, stream: TlsStream<TcpStream>) -> hyper::Result<()> {
        server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .max_buf_size(HEAD_MAX)
            .serve_connection(
                TokioIo::new(stream),
                service_fn(|request| self.answer(request)),
            )
            .with_upgrades()
            .await?;
        if let Some([browser, service]) = self.upgrade.take() {
            let mut browser = TokioIo::new(browser.await?);
            let mut service = TokioIo::new(service.await?);
            let _closed = copy_bidirectional(&mut browser, &mut service).await;
        }
        Ok(())
    }

    async fn answer(&self, request: Request<Incoming>) -> hyper::Result<Reply> {
        let Certificate {
            domain,
            is_wildcard,
            ..
        } = &*self.certificate;
        let find = |share: Token| {
            let is_its_host = reverse_proxy::host(request.headers())?
                .eq_ignore_ascii_case(&share.host(domain, *is_wildcard));
            self.gateway
                .tunnels
                .borrow()
                .get(&share)
                .cloned()
                .filter(|_| is_its_host)
        };
        if let Some(token) = request.uri().path().strip_prefix(LINK_PATH) {
            return Ok(
                match Token::parse(token).filter(|share| find(*share).is_some()) {
                    Some(share) => http::exchange_link(share, &request),
                    None => denial_page(Denial::Unknown),
                },
            );
        }
        let Some((cookie, tunnel)) =
            Cookie::find(request.headers()).and_then(|cookie| Some((cookie, find(cookie.share)?)))
        else {
            return Ok(denial_page(Denial::Unknown));
        };
        // A service worker would outlive its share, and see the links of all others at this origin.
        let is_shared_worker = !is_wildcard && request.headers().contains_key("service-worker");
        if is_shared_worker || request.method() == Method::CONNECT {
            let reason = "This gateway does not forward such requests.";
            return Ok(http::page(StatusCode::NOT_IMPLEMENTED, reason));
        }
        if let Some(backend) = self
            .backend
            .take()
            .filter(|old| old.cookie == cookie && old.sender.is_ready())
        {
            // If the service has just closed its idle connection, the error closes ours, and the
            // browser retries.
            return self.forward(request, backend).await;
        }
        Ok(match self.connect(cookie, tunnel).await {
            Ok(backend) => self
                .forward(request, backend)
                .await
                .unwrap_or_else(|_| denial_page(Denial::Unavailable)),
            Err(denial) => denial_page(denial),
        })
    }

    async fn connect(&self, cookie: Cookie, mut tunnel: Tunnel) -> Result<Backend, Denial> {
        let slot = self.take_slots(&tunnel).ok_or(Denial::Unavailable)?;
        let browser = Browser {
            id: cookie.browser.derive(&cookie.share.0).0,
            address: self.address,
        };
        let (sender, connection) = client::conn::http1::Builder::new()
            .max_buf_size(HEAD_MAX)
            .title_case_headers(true)
            .handshake(tunnel.open(browser).await?)
            .await
            .map_err(|_| Denial::Unavailable)?;
        let mut task = JoinSet::new();
        task.spawn_local(async move { drop(connection.with_upgrades().await) });
        task.spawn_local(async move {
            tunnel.closed.cancelled().await;
            slot.end().cancel();
        });
        Ok(Backend {
            cookie,
            sender,
            _task: task,
        })
    }

    /// Moves the connection from the strangers to the browsers, and returns its slot in the tunnel.
    fn take_slots(&self, tunnel: &Tunnel) -> Option<Slot> {
        let in_tunnel = tunnel.streams.take(self.address, &self.end)?;
        if self.browser.borrow().is_none() {
            let slot = self.gateway.browsers.take(self.address, &self.end)?;
            self.browser.replace(Some(slot));
            self.stranger.take();
        }
        Some(in_tunnel)
    }

    async fn forward(
        &self,
        mut request: Request<Incoming>,
        mut backend: Backend,
    ) -> hyper::Result<Reply> {
        let browser = upgrade::on(&mut request);
        http::rewrite_request(&mut request, self.address);
        let mut response = backend.sender.send_request(request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.upgrade
                .set(Some([browser, upgrade::on(&mut response)]));
        }
        http::rewrite_response(&mut response);
        self.backend.set(Some(backend));
        Ok(response.map(Either::Right))
    }
}
