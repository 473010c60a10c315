//! The owner's side: chooses the gateway for a new link, keeps the tunnel to it open, and admits
//! its browsers.
//!
//! A gateway sees the traffic and can use the service, and any member can announce any domain. So
//! by default the agent chooses only this machine or an admin. It chooses another member only if
//! the user names a domain that this member alone announces. Another machine gets the secret of a
//! link only after a `proof` of its certificate.

use std::net::IpAddr;
use std::rc::Rc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use sdk::{control, printable};
use share_https::{Browser, Denial, Secret, send_secret};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;

use super::{DOMAIN_RECORD, Offer, WebLink, proof, serve_owner};
use crate::agent::Agent;
use crate::gateway::GATEWAY_RECORD;
use crate::limits::{
    HTTPS_PORT, WEB_OFFER_BYTES_MAX, WEB_PORT, WEB_RETRY, WEB_RETRY_MAX, WEB_TIMEOUT,
};
use crate::link::Protocol;
use crate::shares::{PathKind, Refusal, Shared};

const THIS_MACHINE: &str = "this machine";

/// A member that announces a domain.
#[derive(Clone)]
struct Candidate {
    name: String,
    id: String,
    domain: String,
}

/// Creates a link at a gateway that answers and whose domain points to it.
pub(crate) async fn create_link(
    agent: &Rc<Agent>,
    domain: Option<&str>,
    protocol: Protocol,
) -> Result<WebLink> {
    ensure!(
        protocol == Protocol::Tcp,
        "browsers cannot use a UDP service: leave out --https"
    );
    let Candidate { name, id, domain } = choose(agent, domain).await?;
    let failure = || format!("{name} cannot serve {domain}");
    let (stream, offer) = connect(agent, &id).await.with_context(failure)?;
    ensure!(
        offer.domain == domain,
        "{name} no longer serves {domain}: run this command again"
    );
    let secret = Secret(sdk::random());
    let host = secret.host(&domain, offer.is_wildcard);
    if id != agent.node.id {
        proof::demand_unrevoked(&host, stream)
            .await
            .with_context(failure)?;
    }
    check_dns(&host, &name, &offer.addresses).await?;
    Ok(WebLink {
        url: offer.url(secret),
        gateway: name,
        gateway_id: id,
        secret: secret.0,
    })
}

/// Checks that a domain points to this machine.
pub(crate) async fn check_own_domain(agent: &Agent, domain: &str) -> Result<()> {
    let addresses: Vec<_> = agent
        .public_addresses()
        .iter()
        .map(|address| address.ip())
        .collect();
    check_dns(domain, THIS_MACHINE, &addresses).await
}

async fn choose(agent: &Agent, wanted: Option<&str>) -> Result<Candidate> {
    let mut candidates = candidates(agent);
    candidates.retain(|candidate| wanted.is_none_or(|wanted| wanted == candidate.domain));
    for candidate in &candidates {
        if candidate.id == agent.node.id || agent.is_admin(&candidate.id).await == Some(true) {
            return Ok(candidate.clone());
        }
    }
    match (&candidates[..], wanted) {
        ([], _) => bail!(explain_absence(agent, wanted)),
        ([only], Some(_)) => Ok(only.clone()),
        ([first, second, ..], Some(domain)) => bail!(
            "both {} and {} claim {domain}: run `sudo hopmesh share certificate --remove` on the \
             wrong one",
            first.name,
            second.name
        ),
        ([Candidate { name, domain, .. }, ..], None) => {
            bail!(
                "{name} can serve this link, but is not an admin and would see the traffic: to \
                 agree, use `--https {domain}`"
            )
        }
    }
}

/// The members that announce a domain, with this machine first.
fn candidates(agent: &Agent) -> Vec<Candidate> {
    let own = |domain| Candidate {
        name: THIS_MACHINE.into(),
        id: agent.node.id.clone(),
        domain,
    };
    let parse = |record: &api::Record| {
        let domain = super::domain(str::from_utf8(&record.value).ok()?).ok()?;
        Some(Candidate {
            name: record.owner.clone(),
            id: record.owner_id.clone(),
            domain,
        })
    };
    let records = agent.web.records.borrow();
    let others = records
        .values()
        .filter(|record| record.name == DOMAIN_RECORD && record.owner_id != agent.node.id);
    agent
        .web
        .domain()
        .map(own)
        .into_iter()
        .chain(others.filter_map(parse))
        .collect()
}

fn explain_absence(agent: &Agent, wanted: Option<&str>) -> String {
    let records = agent.web.records.borrow();
    let other = records
        .values()
        .find(|record| record.name == GATEWAY_RECORD)
        .map(|record| record.owner.as_str());
    let public = if agent.public_addresses().is_empty() {
        other
    } else {
        Some(THIS_MACHINE)
    };
    let reason = match (public, wanted) {
        (None, _) => {
            "browsers need a member that has a public address and runs hopmesh-share, and there \
             is none"
                .into()
        }
        (Some(name), None) => format!(
            "{name} has a public address, but no domain: point one to it, and run \
             `sudo hopmesh share certificate DOMAIN` there"
        ),
        (Some(name), Some(domain)) => format!(
            "no member has a certificate for {domain}: point it to {name}, and run \
             `sudo hopmesh share certificate {domain}` there"
        ),
    };
    format!("{reason}. Without --https, visitors use `hopmesh open`")
}

/// Checks that an address of `host` is among those of the machine.
async fn check_dns(host: &str, machine: &str, addresses: &[IpAddr]) -> Result<()> {
    let Some(expected) = addresses.first() else {
        bail!(
            "{machine} has no public address: if a router forwards ports to it, set \
             HOPMESH_SHARE_PUBLIC_ADDRESS there"
        );
    };
    let found = timeout(WEB_TIMEOUT, lookup_host((host, 0)))
        .await
        .ok()
        .and_then(Result::ok);
    let found: Vec<_> = found
        .into_iter()
        .flatten()
        .map(|address| address.ip())
        .collect();
    let Some(actual) = found.first() else {
        bail!(
            "{host} was not found in the DNS: add a record that points to {expected}, the address \
             of {machine}"
        );
    };
    // Debian maps a machine's own name to 127.0.1.1, which hides the answer of the DNS.
    ensure!(
        found
            .iter()
            .any(|address| addresses.contains(address) || address.is_loopback()),
        "{host} points to {actual}, but {machine} has the address {expected}: change the DNS record"
    );
    Ok(())
}

/// A connection to another agent, or to this one.
type Stream = Either<TcpStream, UnixStream>;

/// Serves browsers until the share ends, if it has a link for them.
pub(crate) async fn serve(agent: Rc<Agent>, shared: Rc<Shared>) {
    let Some(link) = &shared.share.web else {
        return;
    };
    tokio::select! {
        biased;
        _ = shared.ended() => {}
        never = keep_tunnel(&agent, &shared, link) => never,
    }
    shared.tunnel.take();
}

async fn keep_tunnel(agent: &Rc<Agent>, shared: &Rc<Shared>, link: &WebLink) -> ! {
    let report = |state| shared.tunnel.replace(Some(state));
    let mut pause = WEB_RETRY;
    loop {
        agent.node.await_running(true).await;
        let reason = match register(agent, link).await {
            Ok(stream) => {
                report(Ok(()));
                pause = WEB_RETRY;
                let own = agent.clone();
                let shared = shared.clone();
                let admit = async move |browser| admit(&own, &shared, browser).await;
                let tunnel = share_https::serve_tunnel(stream, admit);
                tokio::select! {
                    _broken = tunnel => anyhow!("the connection has ended, and is being opened again"),
                    () = agent.node_is_down() => anyhow!("this machine's node is down: run `sudo hopmesh up`"),
                }
            }
            Err(error) => error,
        };
        report(Err(format!(
            "{} does not serve the link for browsers: {reason:#}",
            link.gateway
        )));
        sleep(pause).await;
        pause = WEB_RETRY_MAX.min(2 * pause);
    }
}

async fn register(
    agent: &Rc<Agent>,
    link: &WebLink,
) -> Result<impl AsyncRead + AsyncWrite + Unpin + use<>> {
    let (stream, offer) = connect(agent, &link.gateway_id).await?;
    let secret = Secret(link.secret);
    ensure!(
        offer.url(secret) == link.url,
        "its domain or port has changed: create a new link"
    );
    let mut stream = if link.gateway_id != agent.node.id {
        Either::Left(proof::demand(&secret.host(&offer.domain, offer.is_wildcard), stream).await?)
    } else {
        Either::Right(stream)
    };
    timeout(WEB_TIMEOUT, send_secret(&mut stream, secret)).await??;
    Ok(stream)
}

/// Connects to the gateway with this node ID, and reads its offer. Error messages refer to the
/// gateway as "it".
async fn connect(agent: &Rc<Agent>, gateway: &str) -> Result<(Stream, Offer)> {
    let greet = async {
        let mut stream = if gateway == agent.node.id {
            let (ours, theirs) = UnixStream::pair()?;
            spawn_local(serve_owner(agent.clone(), gateway.to_owned(), theirs));
            Either::Right(ours)
        } else {
            Either::Left(dial(agent, gateway).await?)
        };
        let offer: Result<Offer, String> = control::read(&mut stream, WEB_OFFER_BYTES_MAX).await?;
        Ok((stream, offer.map_err(|reason| anyhow!(printable(&reason)))?))
    };
    let silent =
        || format!("it does not answer on tcp/{WEB_PORT}: check that it runs hopmesh-share");
    timeout(WEB_TIMEOUT, greet)
        .await
        .ok()
        .with_context(silent)?
}

async fn dial(agent: &Agent, gateway: &str) -> Result<TcpStream> {
    let peers = &agent.web.peers;
    let mut changes = agent.web.peers.changes();
    agent.web.needs_peers.notify_one();
    loop {
        if let Some(peer) = peers.all().into_iter().find(|peer| peer.id == gateway) {
            check_policy(agent, &peer.name).await?;
            return peers
                .connect(&peer, WEB_PORT)
                .await
                .context("check that it runs hopmesh-share");
        }
        changes.changed().await?;
    }
}

async fn check_policy(agent: &Agent, gateway: &str) -> Result<()> {
    let client = agent.node.client()?;
    let port = WEB_PORT.to_string();
    let request = api::AllowedRequest {
        source: String::new(),
        destination: gateway.into(),
        port,
    };
    if client
        .policy()
        .allowed(request)
        .await
        .is_ok_and(|reply| !reply.get_ref().is_allowed)
    {
        let status = client
            .diagnosis()
            .status(api::StatusRequest::default())
            .await?
            .into_inner();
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
) -> Result<(TcpStream, impl Future<Output = ()> + use<>), Denial> {
    let denial = |refusal| match refusal {
        Refusal::Expired | Refusal::Stopped | Refusal::Unknown => Denial::Unknown,
        Refusal::UsedUp => Denial::UsedUp,
        Refusal::Busy => Denial::Unavailable,
    };
    if agent.is_paused() {
        return Err(Denial::Unavailable);
    }
    let visit = agent
        .shares
        .admit(shared, browser.id, browser.address, PathKind::Browser)
        .map_err(denial)?;
    let (service, slot) = visit
        .connect(&agent.node)
        .await
        .map_err(|_| Denial::Unavailable)?;
    let displaced = async move {
        slot.end().cancelled().await;
        drop(visit);
    };
    Ok((service, displaced))
}

impl Offer {
    pub(crate) fn url(&self, secret: Secret) -> String {
        let port = if self.port == HTTPS_PORT {
            String::new()
        } else {
            format!(":{}", self.port)
        };
        format!(
            "https://{}{port}{}",
            secret.host(&self.domain, self.is_wildcard),
            secret.path()
        )
    }
}
