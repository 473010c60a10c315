//! Links for browsers (`--https`).
//!
//! An agent with a `certificate` runs a site, and announces its domain in a record. The `owner` of
//! a share chooses one of these gateways, and keeps one connection to it through the mesh:
//!
//! 1. Both agents prove their identity ([`Peers`]).
//! 2. The gateway sends an [`Offer`] or the reason why it has none.
//! 3. The gateway proves its certificate in a TLS handshake. The rest of the connection is inside
//!    that session.
//! 4. The owner sends the 16 bytes of its secret, and the gateway confirms with one byte.
//! 5. The connection becomes a tunnel of the crate `https`.
//!
//! Because the owner connects, the access policy decides which members may put pages under a
//! gateway's domain.

pub(crate) mod certificate;
pub(crate) mod owner;
mod proof;

use std::cell::RefCell;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use sdk::{Node, Peers, Quota, Records, control};
use serde::{Deserialize, Serialize};
use share_https::{Certificate, Gateway, receive_secret};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::PROGRAM;
use crate::agent::Agent;
use crate::limits::{
    DOMAIN_BYTES_MAX, SHARES_MAX, WEB_PORT, WEB_RETRY_MAX, WEB_TIMEOUT, WEB_TUNNELS_MAX,
};

/// The record that contains the domain of a gateway.
const DOMAIN_RECORD: &str = "share/https";

/// The state of both roles.
pub(crate) struct Web {
    peers: Peers,
    /// An agent announces itself to `peers` only when it first needs them.
    needs_peers: Notify,
    records: watch::Receiver<Records>,
    gateway: Rc<Gateway>,
    certificate: watch::Sender<Option<Rc<Certificate>>>,
    listeners: RefCell<JoinSet<()>>,
    /// The tunnels that the site serves, by node ID.
    served: Quota<String>,
}

/// The web address of a share. It is stored with the share.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WebLink {
    pub(crate) url: String,
    /// The name that the gateway had when it was chosen.
    pub(crate) gateway: String,
    gateway_id: String,
    secret: [u8; 16],
}

/// The domain and addresses at which browsers reach a gateway.
#[derive(Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) domain: String,
    is_wildcard: bool,
    port: u16,
    addresses: Vec<IpAddr>,
    /// Always true. Owners with version 0.3 require it.
    has_proof: bool,
}

impl Web {
    pub(crate) async fn new(node: &Node) -> Result<Self> {
        Ok(Self {
            peers: Peers::new(node.clone(), PROGRAM).await?,
            needs_peers: Notify::new(),
            records: node.records(&format!("{PROGRAM}/")).await?,
            gateway: Rc::default(),
            certificate: watch::Sender::new(None),
            listeners: RefCell::default(),
            served: Quota::with_total(SHARES_MAX, WEB_TUNNELS_MAX),
        })
    }

    fn domain(&self) -> Option<String> {
        self.certificate
            .borrow()
            .as_ref()
            .map(|certificate| certificate.domain.clone())
    }
}

/// Runs the site if there is a certificate, and keeps the records up to date.
pub(crate) async fn run(agent: &Rc<Agent>) -> Result<()> {
    let web = &agent.web;
    let present = async {
        web.needs_peers.notified().await;
        web.peers.announce().await
    };
    tokio::select! {
        failure = run_site(agent) => failure,
        never = present => never,
    }
}

/// Parses a domain, from the user or from a record.
pub(crate) fn domain(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        label.starts_with(char::is_alphanumeric)
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_valid =
        text.len() <= DOMAIN_BYTES_MAX && text.contains('.') && text.split('.').all(is_label);
    is_valid
        .then(|| text.to_ascii_lowercase())
        .ok_or("expected a domain such as share.example.org")
}

/// Starts the site for browsers, and announces its domain. Without a certificate, it listens on no
/// port and announces nothing.
async fn run_site(agent: &Rc<Agent>) -> Result<()> {
    while let Err(error) = reload(agent) {
        tracing::warn!("browsers are not served: {error:#}");
        sleep(WEB_RETRY_MAX).await;
    }
    let web = &agent.web;
    let mut changes = web.certificate.subscribe();
    loop {
        tokio::select! {
            failure = agent.announce(DOMAIN_RECORD, || web.domain().unwrap_or_default().into()) => return failure,
            _ = changes.changed() => {}
        }
    }
}

/// Reads the certificate again, and starts or stops listening. A renewal ends no connection.
pub(crate) fn reload(agent: &Rc<Agent>) -> Result<()> {
    let web = &agent.web;
    let certificate = certificate::read(&agent.directory)?;
    if certificate.is_none() {
        web.listeners.take();
    } else if web.listeners.borrow().is_empty() {
        web.listeners.replace(listen(agent)?);
        web.needs_peers.notify_one();
    }
    web.certificate.send_replace(certificate.map(Rc::new));
    Ok(())
}

fn listen(agent: &Rc<Agent>) -> Result<JoinSet<()>> {
    let port = agent.settings.https_port;
    let listener = match sdk::bind((Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(error) if error.kind() != ErrorKind::AddrInUse => {
            sdk::bind((Ipv4Addr::UNSPECIFIED, port).into())
        }
        listener => listener,
    };
    let listener = listener.with_context(|| {
        format!(
            "cannot listen on tcp/{port}; free it, or choose another port with \
            HOPMESH_SHARE_HTTPS_PORT"
        )
    })?;
    let mut tasks = JoinSet::new();
    let own = agent.clone();
    tasks.spawn_local(sdk::accept(listener, async move |stream| {
        serve_browser(&own.web, stream).await
    }));
    let own = agent.clone();
    let serve = async move |mut stream| {
        let Some(node) = own
            .web
            .peers
            .accept(&mut stream)
            .await
            .map(|(peer, _)| peer.id)
        else {
            return;
        };
        let _gone = serve_owner(own.clone(), node, stream).await;
    };
    tasks.spawn_local(sdk::listen_on_mesh(agent.node.clone(), WEB_PORT, serve));
    Ok(tasks)
}

async fn serve_browser(web: &Web, stream: TcpStream) {
    let Some(certificate) = web.certificate.borrow().clone() else {
        return;
    };
    if let Err(error) = web.gateway.clone().serve_browser(stream, certificate).await {
        tracing::debug!(%error, "a browser was not served");
    }
}

/// Serves a connection from the agent of `node`, until it ends or the site has another domain.
async fn serve_owner(
    agent: Rc<Agent>,
    node: String,
    mut stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
) -> Result<()> {
    let web = &agent.web;
    let permit = web.served.acquire(node);
    let offer = permit
        .as_ref()
        .context("it serves too many shares: try again later")
        .and_then(|_| offer(&agent));
    control::write(&mut stream, &offer.as_ref().map_err(ToString::to_string)).await?;
    let offer = offer?;
    let certificate = web
        .certificate
        .borrow()
        .clone()
        .context("the certificate was removed")?;
    let (secret, stream) = timeout(WEB_TIMEOUT, receive_secret(stream, &certificate)).await??;
    let mut certificates = web.certificate.subscribe();
    let is_same =
        |new: &Rc<Certificate>| new.domain == offer.domain && new.is_wildcard == offer.is_wildcard;
    let replaced = async {
        drop(
            certificates
                .wait_for(|new| !new.as_ref().is_some_and(is_same))
                .await,
        )
    };
    web.gateway.serve_owner(secret, stream, replaced).await;
    Ok(())
}

fn offer(agent: &Agent) -> Result<Offer> {
    let certificate = agent
        .web
        .certificate
        .borrow()
        .clone()
        .context("it no longer has a certificate")?;
    ensure!(
        !certificate.is_expired(),
        "its certificate has expired: run `sudo certbot renew` there"
    );
    Ok(Offer {
        domain: certificate.domain.clone(),
        is_wildcard: certificate.is_wildcard,
        port: agent.settings.https_port,
        addresses: agent
            .public_addresses()
            .iter()
            .map(|address| address.ip())
            .collect(),
        has_proof: true,
    })
}
