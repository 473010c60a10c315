//! The reverse proxy for one connection of a browser.

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;

use http_body_util::Either;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper::upgrade::{self, OnUpgrade};
use hyper::{Method, Request, StatusCode, client, server};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_rustls::server::TlsStream;

use crate::headers::{self, Cookie};
use crate::limits::{HEAD_MAX, REQUEST_TIMEOUT};
use crate::page::{self, Reply};
use crate::token::{ENTRANCE, Token};
use crate::tunnel::Tunnel;
use crate::{Browser, Certificate, Denial, Gateway};

pub(crate) struct Proxy {
    gateway: Rc<Gateway>,
    certificate: Rc<Certificate>,
    address: IpAddr,
    backend: Cell<Option<Backend>>,
    /// Both ends of a WebSocket that the service has accepted.
    upgrade: Cell<Option<[OnUpgrade; 2]>>,
    share_ended: Rc<Notify>,
}

/// A connection to the service. It is never used for another browser or cookie.
struct Backend {
    cookie: Cookie,
    sender: SendRequest<Incoming>,
    _task: JoinSet<()>,
}

impl Proxy {
    pub(crate) fn new(gateway: Rc<Gateway>, certificate: Rc<Certificate>, address: IpAddr) -> Self {
        Self {
            gateway,
            certificate,
            address,
            backend: Cell::default(),
            upgrade: Cell::default(),
            share_ended: Rc::default(),
        }
    }

    pub(crate) async fn serve(&self, stream: TlsStream<TcpStream>) {
        tokio::select! {
            _ = self.exchange(stream) => {}
            () = self.share_ended.notified() => {}
        }
    }

    /// Answers requests, and then carries the WebSocket if there is one.
    async fn exchange(&self, stream: TlsStream<TcpStream>) -> hyper::Result<()> {
        server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIMEOUT)
            .max_buf_size(HEAD_MAX)
            .serve_connection(TokioIo::new(stream), service_fn(|request| self.answer(request)))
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
        let Certificate { domain, is_wildcard, .. } = &*self.certificate;
        let find = |share: Token| {
            let is_its_host =
                headers::host(request.headers())?.eq_ignore_ascii_case(&share.host(domain, *is_wildcard));
            self.gateway.tunnel(share).filter(|_| is_its_host)
        };
        if let Some(token) = request.uri().path().strip_prefix(ENTRANCE) {
            let share = Token::parse(token).filter(|share| find(*share).is_some());
            return Ok(
                share.map_or_else(|| page::denial(Denial::Unknown), |share| page::entrance(share, &request))
            );
        }
        let Some((cookie, tunnel)) =
            Cookie::find(request.headers()).and_then(|cookie| Some((cookie, find(cookie.share)?)))
        else {
            return Ok(page::denial(Denial::Unknown));
        };
        // A service worker would outlive its share, and see the links of all others at this origin.
        let is_shared_worker = !is_wildcard && request.headers().contains_key("service-worker");
        if is_shared_worker || request.method() == Method::CONNECT {
            return Ok(page::text(
                StatusCode::NOT_IMPLEMENTED,
                "This gateway does not forward such requests.",
            ));
        }
        if let Some(backend) = self.backend.take().filter(|old| old.cookie == cookie && old.sender.is_ready())
        {
            // If the service has just closed its idle connection, the error closes ours, and the browser retries.
            return self.forward(request, backend).await;
        }
        Ok(match self.connect(cookie, tunnel).await {
            Ok(backend) => {
                self.forward(request, backend).await.unwrap_or_else(|_| page::denial(Denial::Unavailable))
            }
            Err(denial) => page::denial(denial),
        })
    }

    async fn connect(&self, cookie: Cookie, mut tunnel: Tunnel) -> Result<Backend, Denial> {
        let browser = Browser { id: cookie.browser.derive(&cookie.share.0).0, address: self.address };
        let (sender, connection) = client::conn::http1::Builder::new()
            .max_buf_size(HEAD_MAX)
            .title_case_headers(true)
            .handshake(tunnel.open(browser).await?)
            .await
            .map_err(|_| Denial::Unavailable)?;
        let mut task = JoinSet::new();
        let share_ended = self.share_ended.clone();
        task.spawn_local(async move { drop(connection.with_upgrades().await) });
        task.spawn_local(async move {
            tunnel.closed().await;
            share_ended.notify_one();
        });
        Ok(Backend { cookie, sender, _task: task })
    }

    async fn forward(&self, mut request: Request<Incoming>, mut backend: Backend) -> hyper::Result<Reply> {
        let browser = upgrade::on(&mut request);
        headers::rewrite_request(&mut request, self.address);
        let mut response = backend.sender.send_request(request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.upgrade.set(Some([browser, upgrade::on(&mut response)]));
        }
        headers::rewrite_response(&mut response);
        self.backend.set(Some(backend));
        Ok(response.map(Either::Right))
    }
}
