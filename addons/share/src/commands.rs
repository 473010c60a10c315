//! Answers `hopmesh share` on the control socket.

use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use sdk::control::Caller;
use sdk::report::Problem;
use sdk::{random, unix_time};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::agent::{Agent, maintain};
use crate::directory::{self, Listing};
use crate::limits::{READY_INTERVAL, READY_TIMEOUT};
use crate::link::{Protocol, derive};
use crate::shares::{Refusal, Share, Shared, VisitEntry};
use crate::web::{self, owner};
use crate::{poll_while, target};

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Creates a share. The reply is a [`Summary`].
    Create(Box<CreateRequest>),
    /// Lists the shares. The reply is a list of [`Summary`].
    List,
    /// Ends the shares with this name or ID. The reply is their IDs.
    Stop(String),
    /// Fails unless this domain points to this machine.
    CheckDomain(String),
    /// The certificate in the agent's directory has changed.
    ReloadCertificate,
}

/// The user's choices for a new share.
#[derive(Serialize, Deserialize)]
pub(crate) struct CreateRequest {
    pub(crate) name: String,
    /// A port on loopback, in place of a published service.
    pub(crate) port: Option<(u16, Protocol)>,
    /// The user who has run the command, or sudo.
    #[serde(default)]
    pub(crate) creator: u32,
    pub(crate) lifetime_s: Option<u64>,
    /// Whether browsers get a link, and the domain for it if the user has named one.
    pub(crate) wants_https: bool,
    pub(crate) domain: Option<String>,
    pub(crate) uses_max: Option<u32>,
    pub(crate) listing: Option<Listing>,
    /// The node's `[dht] enabled`; `None` if the node does not answer.
    pub(crate) node_uses_dht: Option<bool>,
}

/// A share as the owner sees it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    pub(crate) state: ShareState,
    pub(crate) link: String,
    pub(crate) public: Option<Listing>,
    /// The link for browsers, and the member that serves it.
    pub(crate) url: Option<String>,
    pub(crate) url_gateway: Option<String>,
    pub(crate) expires_unix: Option<u64>,
    /// The number of uses. It is counted only if there is a maximum.
    pub(crate) uses: Option<usize>,
    pub(crate) uses_max: Option<u32>,
    pub(crate) visits: Vec<VisitEntry>,
    #[serde(flatten, with = "sdk::report::two_lists")]
    pub(crate) problems: Vec<Problem>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ShareState {
    Open,
    Expired,
    Stopped,
}

/// All requests need an operator: even the list contains links.
pub(crate) async fn answer(agent: &Rc<Agent>, request: Request, mut caller: Caller) {
    match (request, caller.require_operator()) {
        (_, refusal @ Err(_)) => caller.reply(refusal).await,
        (Request::Create(request), Ok(())) => caller.reply(create(agent, *request).await).await,
        (Request::Stop(name), Ok(())) => caller.reply(stop(agent, &name)).await,
        (Request::CheckDomain(domain), Ok(())) => {
            caller
                .reply(owner::check_own_domain(agent, &domain).await)
                .await
        }
        (Request::ReloadCertificate, Ok(())) => caller.reply(web::reload(agent)).await,
        (Request::List, Ok(())) => {
            let all: Vec<_> = agent
                .shares
                .all()
                .iter()
                .map(|shared| summarize(agent, shared))
                .collect();
            caller.reply(Ok(all)).await;
        }
    }
}

async fn create(agent: &Rc<Agent>, request: CreateRequest) -> Result<Summary> {
    let no_dht = node_forbids_dht(agent, &request)?;
    let protocol = match request.port {
        Some((_, protocol)) => protocol,
        None => target::await_published(&agent.node, &request.name).await?,
    };
    let user = match request.port {
        Some((port, protocol)) => Some(target::choose_user(port, protocol, request.creator).await?),
        None => None,
    };
    let web = if request.wants_https {
        Some(owner::create_link(agent, request.domain.as_deref(), protocol).await?)
    } else {
        None
    };
    let all = agent.shares.all();
    let is_public = request.listing.is_some();
    let public_seed = || {
        derive(
            &agent.shares.seed,
            format!("public {}", request.name).as_bytes(),
        )
    };
    let shared = agent.shares.add(Share {
        seed: if is_public { public_seed() } else { random() },
        secret: random(),
        rendezvous: agent.shares.choose_rendezvous(is_public),
        port: request.port.map(|(port, _)| port),
        user: user.into(),
        expires_unix: request
            .lifetime_s
            .map(|lifetime| unix_time().as_secs().saturating_add(lifetime)),
        uses_max: request.uses_max,
        name: request.name,
        web,
        no_dht,
        protocol,
        listing: request.listing,
    })?;
    // A key has one entry in the directory, so a public share replaces its predecessor.
    for old in all
        .iter()
        .filter(|old| old.share.seed == shared.share.seed && old.end().is_none())
    {
        agent.shares.stop(old);
    }
    spawn_local(maintain(agent.clone(), shared.clone()));
    let _incomplete = timeout(READY_TIMEOUT, await_location(agent, &shared)).await;
    Ok(summarize(agent, &shared))
}

/// Whether the node's configuration forbids the DHT. The agent's own setting takes precedence.
fn node_forbids_dht(agent: &Agent, request: &CreateRequest) -> Result<bool> {
    if !agent.settings.follows_node() {
        return Ok(false);
    }
    let uses_dht = request
        .node_uses_dht
        .context("the node does not answer: run `sudo hopmesh up`")?;
    ensure!(
        uses_dht || request.listing.is_none(),
        "the public directory needs the DHT, but this node has `[dht] enabled = false`: enable \
         it, or leave out --public"
    );
    Ok(!uses_dht)
}

async fn await_location(agent: &Agent, shared: &Shared) {
    let has_tried_listing = || shared.share.listing.is_none() || shared.is_listed.get().is_some();
    let has_dht =
        || !agent.uses_dht(&shared.share) || (shared.has_tried_dht.get() && has_tried_listing());
    let lacks_tunnel = || shared.share.web.is_some() && shared.tunnel.borrow().is_none();
    let lacks_gateway = || agent.registrations.is_pending(shared.rendezvous);
    poll_while(READY_INTERVAL, || {
        !has_dht() || lacks_tunnel() || lacks_gateway()
    })
    .await;
}

fn stop(agent: &Agent, name: &str) -> Result<Vec<String>> {
    let mut named = agent.shares.all();
    named.retain(|shared| {
        shared.end().is_none() && (shared.share.name == name || shared.share.id() == name)
    });
    ensure!(
        !named.is_empty(),
        "{name} is not shared: see `hopmesh share list`"
    );
    named.iter().for_each(|shared| agent.shares.stop(shared));
    agent
        .shares
        .save()
        .context("the share has ended, but would return if the agent restarted now")?;
    Ok(named.iter().map(|shared| shared.share.id()).collect())
}

pub(crate) fn summarize(agent: &Agent, shared: &Shared) -> Summary {
    let share = &shared.share;
    let history = shared.history.borrow();
    let link = agent.link(&shared.share);
    let ended = |reason| {
        if reason == Refusal::Expired {
            ShareState::Expired
        } else {
            ShareState::Stopped
        }
    };
    let state = shared.end().map_or(ShareState::Open, ended);
    let location = &link.location;
    let mut problems = vec![];
    if state == ShareState::Open && agent.is_paused() {
        let text = "the link admits nobody while the node is down: run `sudo hopmesh up`";
        problems.push(Problem::new("share-paused", text));
    }
    if state == ShareState::Open
        && [&location.direct, &location.gateways, &location.reflexive]
            .iter()
            .all(|way| way.is_empty())
    {
        let cause = if agent.uses_dht(share) {
            "is offline, blocks UDP or is behind a strict NAT"
        } else {
            "has no public address and does not use the DHT"
        };
        let text = format!(
            "most visitors cannot reach this machine, because it {cause}: run hopmesh-share on a \
             member with a public address"
        );
        problems.push(Problem::new("share-unreachable", text));
    }
    if state == ShareState::Open {
        problems.extend(share.port_problem());
    }
    let tunnel_error = shared.tunnel.borrow().clone().and_then(Result::err);
    problems.extend(tunnel_error.map(|text| Problem::new("share-gateway-failed", text)));
    problems.extend(directory::problem(agent, shared));
    Summary {
        id: share.id(),
        name: share.name.clone(),
        protocol: share.protocol,
        link: link.to_string(),
        public: share.listing.clone(),
        url: share.web.as_ref().map(|web| web.url.clone()),
        url_gateway: share.web.as_ref().map(|web| web.gateway.clone()),
        expires_unix: share.expires_unix,
        uses: share.uses_max.map(|_| history.users.len()),
        uses_max: share.uses_max,
        visits: history.visits.clone(),
        state,
        problems,
    }
}
