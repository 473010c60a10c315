//! Chooses the gateway for a new link, or explains why there is none.
//!
//! A gateway sees the traffic and can use the service, and any member can announce any domain. So by default
//! the agent chooses only this machine or an admin. It chooses another member only if the user names a domain
//! that this member alone announces.

use std::net::IpAddr;
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use share_https::Secret;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::{DOMAIN_RECORD, WebLink, owner};
use crate::agent::Agent;
use crate::gateway::GATEWAY_RECORD;
use crate::limits::WEB_TIMEOUT;
use crate::link::Protocol;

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
    ensure!(protocol == Protocol::Tcp, "browsers cannot use a UDP service: leave out --https");
    let Candidate { name, id, domain } = choose(agent, domain).await?;
    let (_, offer) =
        owner::connect(agent, &id).await.with_context(|| format!("{name} cannot serve {domain}"))?;
    ensure!(offer.domain == domain, "{name} no longer serves {domain}: run this command again");
    let secret = Secret(sdk::random());
    check_dns(&secret.host(&domain, offer.is_wildcard), &name, &offer.addresses).await?;
    Ok(WebLink { url: offer.url(secret), gateway: name, gateway_id: id, secret: secret.0 })
}

/// Checks that a domain points to this machine.
pub(crate) async fn check_own_domain(agent: &Agent, domain: &str) -> Result<()> {
    let addresses: Vec<_> = agent.public_addresses().iter().map(|address| address.ip()).collect();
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
            "both {} and {} claim {domain}: run `sudo hopmesh share certificate --remove` on the wrong one",
            first.name,
            second.name
        ),
        ([Candidate { name, domain, .. }, ..], None) => {
            bail!(
                "{name} can serve this link, but is not an admin and would see the traffic: to agree, use `--https {domain}`"
            )
        }
    }
}

/// The members that announce a domain, with this machine first.
fn candidates(agent: &Agent) -> Vec<Candidate> {
    let own = |domain| Candidate { name: THIS_MACHINE.into(), id: agent.node.id.clone(), domain };
    let parse = |record: &api::Record| {
        let domain = super::domain(str::from_utf8(&record.value).ok()?).ok()?;
        Some(Candidate { name: record.owner.clone(), id: record.owner_id.clone(), domain })
    };
    let records = agent.web.records.borrow();
    let others =
        records.values().filter(|record| record.name == DOMAIN_RECORD && record.owner_id != agent.node.id);
    agent.web.site.domain().map(own).into_iter().chain(others.filter_map(parse)).collect()
}

fn explain_absence(agent: &Agent, wanted: Option<&str>) -> String {
    let records = agent.web.records.borrow();
    let other =
        records.values().find(|record| record.name == GATEWAY_RECORD).map(|record| record.owner.as_str());
    let public = if agent.public_addresses().is_empty() { other } else { Some(THIS_MACHINE) };
    let reason = match (public, wanted) {
        (None, _) => {
            "browsers need a member that has a public address and runs hopmesh-share, and there is none"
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

async fn check_dns(host: &str, machine: &str, addresses: &[IpAddr]) -> Result<()> {
    let Some(expected) = addresses.first() else {
        bail!(
            "{machine} has no public address: if a router forwards ports to it, set HOPMESH_SHARE_PUBLIC_ADDRESS there"
        );
    };
    let found = timeout(WEB_TIMEOUT, lookup_host((host, 0))).await.ok().and_then(Result::ok);
    let found: Vec<_> = found.into_iter().flatten().map(|address| address.ip()).collect();
    let Some(actual) = found.first() else {
        bail!(
            "{host} was not found in the DNS: add a record that points to {expected}, the address of {machine}"
        );
    };
    // Debian maps a machine's own name to 127.0.1.1, which hides the answer of the DNS.
    ensure!(
        found.iter().any(|address| addresses.contains(address) || address.is_loopback()),
        "{host} points to {actual}, but {machine} has the address {expected}: change the DNS record"
    );
    Ok(())
}
