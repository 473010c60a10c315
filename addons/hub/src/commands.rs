//! Answers `hopmesh hub` and `hopmesh topic` on the control socket.

use std::collections::BTreeMap;

use anyhow::Result;
use hub_broker::TopicSummary;
use hub_engine::Engine;
use sdk::control::Caller;
use serde::{Deserialize, Serialize};

use crate::access::Subject;
use crate::clients::Refusal;
use crate::limits::LINK_PORT;
use crate::names::Claim;
use crate::runner::Runner;
use crate::service::Hub;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// The reply is the URL.
    Token {
        name: String,
        origins: Vec<String>,
    },
    Revoke {
        name: String,
    },
    /// The reply is a [`Status`].
    Status,
    /// The reply is a list of [`TopicSummary`].
    Topics {
        filter: String,
    },
    /// After the reply, the connection carries MQTT.
    Mqtt,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) mqtt_port: u16,
    pub(crate) websocket_port: u16,
    pub(crate) hubs: Vec<OtherHub>,
    pub(crate) names: Vec<Name>,
    pub(crate) topics: BTreeMap<String, u64>,
    pub(crate) channels: BTreeMap<String, u64>,
    pub(crate) refused: BTreeMap<Refusal, u64>,
    /// Each problem is one sentence that names the remedy.
    pub(crate) problems: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OtherHub {
    pub(crate) node: String,
    pub(crate) is_linked: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Name {
    pub(crate) name: String,
    pub(crate) node: String,
    /// Whether its program is connected to this hub.
    pub(crate) is_connected: bool,
}

pub(crate) async fn answer(hub: &Hub, request: Request, mut caller: Caller) {
    let user = Subject::User(caller.uid);
    match (request, caller.require_operator()) {
        (Request::Mqtt, _) => {
            caller.reply(hub.access.grants(&user).await.map(drop).map_err(Into::into)).await;
            hub.clients.serve_mqtt(&user, caller.stream).await;
        }
        (Request::Topics { filter }, _) => caller.reply(topics(hub, &user, &filter).await).await,
        (_, refusal @ Err(_)) => caller.reply(refusal).await,
        (Request::Token { name, origins }, Ok(())) => {
            let url = |secret| format!("ws://127.0.0.1:{}/{secret}", hub.settings.websocket_port);
            caller.reply(hub.names.register(&name, origins).await.map(url)).await;
        }
        (Request::Revoke { name }, Ok(())) => caller.reply(hub.names.revoke(&name).await).await,
        (Request::Status, Ok(())) => caller.reply(Ok(status(hub))).await,
    }
}

async fn topics(hub: &Hub, user: &Subject, filter: &str) -> Result<Vec<TopicSummary>> {
    let grants = hub.access.grants(user).await?;
    Ok(hub.engines.topics.with(|broker, _| broker.topics(filter, &grants)))
}

fn status(hub: &Hub) -> Status {
    let node_problem = hub.access.node.client().err().map(|error| error.message().to_owned());
    let mut status = Status {
        mqtt_port: hub.settings.mqtt_port,
        websocket_port: hub.settings.websocket_port,
        hubs: vec![],
        names: vec![],
        topics: statistics(&hub.engines.topics),
        channels: statistics(&hub.engines.channels),
        refused: hub.clients.refusals.borrow().clone(),
        problems: Vec::from_iter(node_problem),
    };
    for peer in hub.links.peers().all() {
        let link = hub.links.state(&peer);
        let node = peer.name;
        if let Some(error) = link.error.as_ref().filter(|_| !link.is_open()) {
            status.problems.push(format!(
                "no link to {node} on tcp/{LINK_PORT} ({error}): run `hopmesh why {node}` here, and `hopmesh hub status` there"
            ));
        }
        status.hubs.push(OtherHub { node, is_linked: link.is_open() });
    }
    for claim in hub.names.claims() {
        let is_owner = hub.names.is_owner(&claim);
        let Claim { name, node, .. } = claim;
        if is_owner {
            let is_connected = hub.engines.channels.with(|switch, _| switch.is_connected(&name));
            status.names.push(Name { name, node, is_connected });
        } else {
            status.problems.push(format!(
                "{node} and another machine both claim the name {name}: run `hopmesh hub revoke {name}` on one of the machines"
            ));
        }
    }
    status
}

fn statistics(runner: &Runner<impl Engine>) -> BTreeMap<String, u64> {
    let statistics = runner.with(|engine, _| engine.statistics());
    statistics.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
