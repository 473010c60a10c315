//! Keeps the tunnel of a share open, and admits its browsers.

use std::rc::Rc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use sdk::{control, printable};
use share_https::{Browser, Denial, Secret};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::{Offer, WebLink, site};
use crate::agent::Agent;
use crate::limits::{HTTPS_PORT, WEB_OFFER_BYTES_MAX, WEB_PORT, WEB_RETRY, WEB_RETRY_MAX, WEB_TIMEOUT};
use crate::shares::{Refusal, Shared, SocketPermit, Visit};
use crate::store::PathKind;

/// A connection to another agent, or to this one.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// Serves browsers until the share ends, if it has a link for them.
pub(crate) async fn serve(agent: Rc<Agent>, shared: Rc<Shared>) {
    let Some(link) = &shared.share.web else { return };
    tokio::select! {
        biased;
        _ = shared.ended() => {}
        never = keep_tunnel(&agent, &shared, link) => never,
    }
    agent.web.tunnels.borrow_mut().remove(&link.url);
}

async fn keep_tunnel(agent: &Rc<Agent>, shared: &Rc<Shared>, link: &WebLink) -> ! {
    let report = |state| agent.web.tunnels.borrow_mut().insert(link.url.clone(), state);
    let mut pause = WEB_RETRY;
    loop {
        agent.node.await_running(true).await;
        let reason = match register(agent, link).await {
            Ok(stream) => {
                report(Ok(()));
                pause = WEB_RETRY;
                let own = agent.clone();
                let shared = shared.clone();
                let tunnel = share_https::serve_tunnel(stream, async move |browser| {
                    admit(&own, &shared, browser).await
                });
                tokio::select! {
                    _broken = tunnel => anyhow!("the connection has ended, and is being opened again"),
                    () = agent.node_is_down() => anyhow!("this machine's node is down: run `sudo hopmesh up`"),
                }
            }
            Err(error) => error,
        };
        report(Err(format!("{} does not serve the link for browsers: {reason:#}", link.gateway)));
        sleep(pause).await;
        pause = WEB_RETRY_MAX.min(2 * pause);
    }
}

async fn register(agent: &Rc<Agent>, link: &WebLink) -> Result<Box<dyn Stream>> {
    let (mut stream, offer) = connect(agent, &link.gateway_id).await?;
    ensure!(offer.url(Secret(link.secret)) == link.url, "its domain or port has changed: create a new link");
    stream.write_all(&link.secret).await?;
    timeout(WEB_TIMEOUT, stream.read_u8()).await??;
    Ok(stream)
}

/// Connects to the gateway with this node ID, and reads its offer. Error messages refer to the gateway as
/// "it".
pub(super) async fn connect(agent: &Rc<Agent>, gateway: &str) -> Result<(Box<dyn Stream>, Offer)> {
    let greet = async {
        let mut stream: Box<dyn Stream> = if gateway == agent.node.id {
            let (ours, theirs) = UnixStream::pair()?;
            spawn_local(site::serve_owner(agent.clone(), gateway.to_owned(), theirs));
            Box::new(ours)
        } else {
            Box::new(dial(agent, gateway).await?)
        };
        let offer: Result<Offer, String> = control::read(&mut stream, WEB_OFFER_BYTES_MAX).await?;
        Ok((stream, offer.map_err(|reason| anyhow!(printable(&reason)))?))
    };
    let silent = || format!("it does not answer on tcp/{WEB_PORT}: check that it runs hopmesh-share");
    timeout(WEB_TIMEOUT, greet).await.ok().with_context(silent)?
}

async fn dial(agent: &Agent, gateway: &str) -> Result<TcpStream> {
    let peers = &agent.web.peers;
    let mut changes = agent.web.peers.changes();
    agent.web.needs_peers.notify_one();
    loop {
        if let Some(peer) = peers.all().into_iter().find(|peer| peer.id == gateway) {
            check_policy(agent, &peer.name).await?;
            return peers.connect(&peer, WEB_PORT).await.context("check that it runs hopmesh-share");
        }
        changes.changed().await?;
    }
}

async fn check_policy(agent: &Agent, gateway: &str) -> Result<()> {
    let client = agent.node.client()?;
    let request = api::AllowedRequest {
        source: String::new(),
        destination: gateway.into(),
        port: WEB_PORT.to_string(),
    };
    if client.policy().allowed(request).await.is_ok_and(|reply| !reply.get_ref().is_allowed) {
        let status = client.diagnosis().status(api::StatusRequest::default()).await?.into_inner();
        let own = status.node.unwrap_or_default().name;
        bail!(
            "the access policy lacks a rule; an admin adds it with `hopmesh policy edit`:\n\n\
             [[allow]]\nfrom = [\"node:{own}\"]\nto = [\"node:{gateway} tcp/{WEB_PORT}\"]"
        );
    }
    Ok(())
}

async fn admit(
    agent: &Agent,
    shared: &Rc<Shared>,
    browser: Browser,
) -> Result<(TcpStream, (Visit, SocketPermit)), Denial> {
    let denial = |refusal| match refusal {
        Refusal::Expired | Refusal::Stopped | Refusal::Unknown => Denial::Unknown,
        Refusal::UsedUp => Denial::UsedUp,
        Refusal::Busy => Denial::Unavailable,
    };
    if agent.is_paused() {
        return Err(Denial::Unavailable);
    }
    let visit = agent.shares.admit(shared, browser.id, browser.address, PathKind::Browser).map_err(denial)?;
    let (service, permit) = visit.connect(&agent.node).await.map_err(|_| Denial::Unavailable)?;
    Ok((service, (visit, permit)))
}

impl Offer {
    pub(super) fn url(&self, secret: Secret) -> String {
        let port = if self.port == HTTPS_PORT { String::new() } else { format!(":{}", self.port) };
        format!("https://{}{port}{}", secret.host(&self.domain, self.is_wildcard), secret.path())
    }
}
