//! The gateway for browsers. Without a certificate, it listens on no port and announces nothing.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use sdk::{Quota, control};
use share_https::{Certificate, Gateway, Secret};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{DOMAIN_RECORD, Offer, certificate};
use crate::agent::Agent;
use crate::limits::{SHARES_MAX, WEB_PORT, WEB_RETRY_MAX, WEB_TIMEOUT, WEB_TUNNELS_MAX};

pub(super) struct Site {
    gateway: Rc<Gateway>,
    certificate: watch::Sender<Option<Rc<Certificate>>>,
    listeners: RefCell<JoinSet<()>>,
    tunnels: Quota<()>,
    tunnels_by_node: Quota<String>,
}

impl Site {
    pub(super) fn new() -> Self {
        Self {
            gateway: Rc::default(),
            certificate: watch::Sender::new(None),
            listeners: RefCell::default(),
            tunnels: Quota::new(WEB_TUNNELS_MAX),
            tunnels_by_node: Quota::new(SHARES_MAX),
        }
    }

    pub(super) fn domain(&self) -> Option<String> {
        self.certificate.borrow().as_ref().map(|certificate| certificate.domain.clone())
    }
}

/// Starts the site, and announces its domain.
pub(super) async fn run(agent: &Rc<Agent>) -> Result<()> {
    while let Err(error) = reload(agent) {
        tracing::warn!("browsers are not served: {error:#}");
        sleep(WEB_RETRY_MAX).await;
    }
    let site = &agent.web.site;
    let mut changes = site.certificate.subscribe();
    loop {
        tokio::select! {
            failure = agent.announce(DOMAIN_RECORD, || site.domain().unwrap_or_default().into()) => return failure,
            _ = changes.changed() => {}
        }
    }
}

/// Reads the certificate again, and starts or stops listening. A renewal ends no connection.
pub(crate) fn reload(agent: &Rc<Agent>) -> Result<()> {
    let site = &agent.web.site;
    let certificate = certificate::read(&agent.directory)?;
    if certificate.is_none() {
        site.listeners.take();
    } else if site.listeners.borrow().is_empty() {
        site.listeners.replace(listen(agent)?);
        agent.web.needs_peers.notify_one();
    }
    site.certificate.send_replace(certificate.map(Rc::new));
    Ok(())
}

fn listen(agent: &Rc<Agent>) -> Result<JoinSet<()>> {
    let port = agent.settings.https_port;
    let listener = match sdk::bind((Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(error) if error.kind() != ErrorKind::AddrInUse => sdk::bind((Ipv4Addr::UNSPECIFIED, port).into()),
        listener => listener,
    };
    let listener = listener.with_context(|| {
        format!("cannot listen on tcp/{port}; free it, or choose another port with HOPMESH_SHARE_HTTPS_PORT")
    })?;
    let mut tasks = JoinSet::new();
    let own = agent.clone();
    tasks.spawn_local(sdk::accept(listener, async move |stream| serve_browser(&own.web.site, stream).await));
    let own = agent.clone();
    let serve = async move |mut stream| {
        let Some(node) = own.web.peers.accept(&mut stream).await.map(|(peer, _)| peer.id) else { return };
        let _gone = serve_owner(own.clone(), node, stream).await;
    };
    tasks.spawn_local(sdk::listen_on_mesh(agent.node.clone(), WEB_PORT, serve));
    Ok(tasks)
}

async fn serve_browser(site: &Site, stream: TcpStream) {
    let Some(certificate) = site.certificate.borrow().clone() else { return };
    if let Err(error) = site.gateway.clone().serve_browser(stream, certificate).await {
        tracing::debug!(%error, "a browser was not served");
    }
}

/// Serves a connection from the agent of `node`, until it ends or the site has another domain.
pub(super) async fn serve_owner(
    agent: Rc<Agent>,
    node: String,
    mut stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
) -> Result<()> {
    let site = &agent.web.site;
    let permits = site.tunnels.acquire(()).zip(site.tunnels_by_node.acquire(node));
    let offer =
        permits.as_ref().context("it serves too many shares: try again later").and_then(|_| offer(&agent));
    control::write(&mut stream, &offer.as_ref().map_err(ToString::to_string)).await?;
    let offer = offer?;
    let mut secret = Secret([0; 16]);
    timeout(WEB_TIMEOUT, stream.read_exact(&mut secret.0)).await??;
    stream.write_u8(0).await?;
    let mut certificates = site.certificate.subscribe();
    let is_same = |new: &Rc<Certificate>| new.domain == offer.domain && new.is_wildcard == offer.is_wildcard;
    let replaced = async { drop(certificates.wait_for(|new| !new.as_ref().is_some_and(is_same)).await) };
    site.gateway.serve_owner(secret, stream, replaced).await;
    Ok(())
}

fn offer(agent: &Agent) -> Result<Offer> {
    let certificate =
        agent.web.site.certificate.borrow().clone().context("it no longer has a certificate")?;
    ensure!(!certificate.is_expired(), "its certificate has expired: run `sudo certbot renew` there");
    Ok(Offer {
        domain: certificate.domain.clone(),
        is_wildcard: certificate.is_wildcard,
        port: agent.settings.https_port,
        addresses: agent.public_addresses().iter().map(|address| address.ip()).collect(),
    })
}
