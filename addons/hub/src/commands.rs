//! Answers `hopmesh hub` and `hopmesh topic` on the control socket.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::Result;
use hub_engine::Engine;
use sdk::Node;
use sdk::control::Caller;
use serde::{Deserialize, Serialize};

use crate::access::{Access, Subject};
use crate::clients::{Clients, Refusal};
use crate::limits::LINK_PORT;
use crate::links::Links;
use crate::names::{Claim, Names};
use crate::runner::{Engines, Runner};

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
    /// The reply is a list of [`Topic`]s.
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

/// A topic with a retained message, or a filter with subscribers.
#[derive(Serialize, Deserialize)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) retained_bytes: Option<usize>,
    pub(crate) subscribers: usize,
}

/// Answers the requests on the control socket. It has no state of its own.
pub(crate) struct Commands {
    pub(crate) mqtt_port: u16,
    pub(crate) websocket_port: u16,
    pub(crate) node: Node,
    pub(crate) access: Rc<Access>,
    pub(crate) engines: Rc<Engines>,
    pub(crate) names: Rc<Names>,
    pub(crate) clients: Rc<Clients>,
    pub(crate) links: Rc<Links>,
}

impl Commands {
    pub(crate) async fn answer(&self, request: Request, mut caller: Caller) {
        let user = Subject::User(caller.uid);
        match (request, caller.require_operator()) {
            (Request::Mqtt, _) => {
                caller.reply(self.access.grants(&user).await.map(drop).map_err(Into::into)).await;
                self.clients.serve_mqtt(&user, caller.stream).await;
            }
            (Request::Topics { filter }, _) => caller.reply(self.topics(&user, &filter).await).await,
            (_, refusal @ Err(_)) => caller.reply(refusal).await,
            (Request::Token { name, origins }, Ok(())) => {
                let url = |secret| format!("ws://127.0.0.1:{}/{secret}", self.websocket_port);
                caller.reply(self.names.register(&name, origins).await.map(url)).await;
            }
            (Request::Revoke { name }, Ok(())) => caller.reply(self.names.revoke(&name).await).await,
            (Request::Status, Ok(())) => caller.reply(Ok(self.status())).await,
        }
    }

    async fn topics(&self, user: &Subject, filter: &str) -> Result<Vec<Topic>> {
        let grants = self.access.grants(user).await?;
        let topics = self.engines.topics.with(|broker, _| broker.topics(filter, &grants)).into_iter();
        Ok(topics
            .map(|topic| Topic {
                name: topic.name,
                retained_bytes: topic.retained_bytes,
                subscribers: topic.subscribers,
            })
            .collect())
    }

    fn status(&self) -> Status {
        let mut status = Status {
            mqtt_port: self.mqtt_port,
            websocket_port: self.websocket_port,
            hubs: vec![],
            names: vec![],
            topics: statistics(&self.engines.topics),
            channels: statistics(&self.engines.channels),
            refused: self.clients.refusals(),
            problems: self.node.client().err().map(|error| error.message().to_owned()).into_iter().collect(),
        };
        for peer in self.links.peers().all() {
            let link = self.links.state(&peer);
            let node = peer.name;
            if let Some(error) = link.error.as_ref().filter(|_| !link.is_open()) {
                status.problems.push(format!(
                    "no link to {node} on tcp/{LINK_PORT} ({error}): run `hopmesh why {node}` here, and `hopmesh hub status` there"
                ));
            }
            status.hubs.push(OtherHub { node, is_linked: link.is_open() });
        }
        for claim in self.names.claims() {
            let is_owner = self.names.is_owner(&claim);
            let Claim { name, node, .. } = claim;
            if is_owner {
                let is_connected = self.engines.channels.with(|switch, _| switch.is_connected(&name));
                status.names.push(Name { name, node, is_connected });
            } else {
                status.problems.push(format!(
                    "{node} and another machine both claim the name {name}: run `hopmesh hub revoke {name}` on one of the machines"
                ));
            }
        }
        status
    }
}

fn statistics(runner: &Runner<impl Engine>) -> BTreeMap<String, u64> {
    runner
        .with(|engine, _| engine.statistics())
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}
