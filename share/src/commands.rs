//! Answers `hopmesh share` on the control socket.

use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use program::control::Caller;
use program::{random, unix_time};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::agent::{Agent, maintain};
use crate::limits::{READY_INTERVAL, READY_TIMEOUT};
use crate::link::{Protocol, derive};
use crate::shares::{Refusal, Shared};
use crate::store::{RendezvousKey, Share, VisitEntry};
use crate::target;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// The reply is a [`Summary`].
    Create(Box<Order>),
    /// The reply is a list of them.
    List,
    /// Ends the shares with this name or ID. The reply is their IDs.
    Stop(String),
}

/// The user's choices for a new share.
#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) name: String,
    /// A port on loopback, in place of a published service.
    pub(crate) port: Option<(u16, Protocol)>,
    pub(crate) lifetime_s: Option<u64>,
    pub(crate) uses_max: Option<u32>,
    pub(crate) is_public: bool,
}

/// A share as the owner sees it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    pub(crate) state: ShareState,
    pub(crate) link: String,
    pub(crate) expires_unix: Option<u64>,
    /// Counted only if there is a maximum.
    pub(crate) uses: Option<usize>,
    pub(crate) uses_max: Option<u32>,
    pub(crate) visits: Vec<VisitEntry>,
    /// One sentence each, with the solution.
    pub(crate) problems: Vec<String>,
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
        (Request::Create(order), Ok(())) => caller.reply(create(agent, *order).await).await,
        (Request::Stop(name), Ok(())) => caller.reply(stop(agent, &name)).await,
        (Request::List, Ok(())) => {
            let all: Vec<_> = agent.shares.all().iter().map(|shared| summarize(agent, shared)).collect();
            caller.reply(Ok(all)).await;
        }
    }
}

async fn create(agent: &Rc<Agent>, order: Order) -> Result<Summary> {
    let protocol = match order.port {
        Some((_, protocol)) => protocol,
        None => target::resolve(&agent.node, &order.name).await?.1,
    };
    let (all, is_public) = (agent.shares.all(), order.is_public);
    // Each rendezvous causes idle traffic, so shares have one in common. Public ones must not reveal that of the others.
    let sibling = all.iter().find(|other| other.share.is_public == is_public);
    let shared = agent.shares.add(Share {
        seed: if is_public {
            derive(&agent.shares.seed, format!("public {}", order.name).as_bytes())
        } else {
            random()
        },
        secret: random(),
        rendezvous: sibling.map_or_else(|| RendezvousKey(random()), |sibling| sibling.share.rendezvous),
        port: order.port.map(|(port, _)| port),
        expires_unix: order.lifetime_s.map(|lifetime| unix_time().as_secs().saturating_add(lifetime)),
        uses_max: order.uses_max,
        name: order.name,
        protocol,
        is_public,
    })?;
    // A key has one entry in the directory, so a public share replaces its predecessor.
    for old in all.iter().filter(|old| old.share.seed == shared.share.seed && old.end().is_none()) {
        agent.shares.stop(old);
    }
    spawn_local(maintain(agent.clone(), shared.clone()));
    let _incomplete = timeout(READY_TIMEOUT, await_location(agent, &shared)).await;
    Ok(summarize(agent, &shared))
}

async fn await_location(agent: &Agent, shared: &Shared) {
    let has_dht = || agent.settings.no_dht || shared.has_tried_dht.get();
    while !has_dht() || agent.registrations.is_pending(shared.rendezvous) {
        sleep(READY_INTERVAL).await;
    }
}

fn stop(agent: &Agent, name: &str) -> Result<Vec<String>> {
    let mut named = agent.shares.all();
    named.retain(|shared| shared.end().is_none() && (shared.share.name == name || shared.share.id() == name));
    ensure!(!named.is_empty(), "{name} is not shared: see `hopmesh share list`");
    named.iter().for_each(|shared| agent.shares.stop(shared));
    agent.shares.save().context("the share has ended, but would return if the agent restarted now")?;
    Ok(named.iter().map(|shared| shared.share.id()).collect())
}

fn summarize(agent: &Agent, shared: &Shared) -> Summary {
    let (share, history, link) = (&shared.share, shared.history.borrow(), agent.link(&shared.share));
    let ended = |reason| if reason == Refusal::Expired { ShareState::Expired } else { ShareState::Stopped };
    let (state, location) = (shared.end().map_or(ShareState::Open, ended), &link.location);
    let mut problems = vec![];
    if state == ShareState::Open
        && [&location.direct, &location.gateways, &location.reflexive].iter().all(|way| way.is_empty())
    {
        problems.push(
            "most visitors cannot reach this machine, because it is offline, blocks UDP or is behind a \
             strict NAT: run hopmesh-share on a member with a public address"
                .into(),
        );
    }
    Summary {
        id: share.id(),
        name: share.name.clone(),
        protocol: share.protocol,
        link: link.to_string(),
        expires_unix: share.expires_unix,
        uses: share.uses_max.map(|_| history.users.len()),
        uses_max: share.uses_max,
        visits: history.visits.clone(),
        state,
        problems,
    }
}
