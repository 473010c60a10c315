//! Answers `hopmesh hub` and `hopmesh topic` on the control socket.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::Result;
use bytes::BytesMut;
use hub_broker::TopicSummary;
use hub_engine::Engine;
use sdk::control::Caller;
use sdk::report::{Kind, Problem, Report, count};
use serde::{Deserialize, Serialize};

use crate::access::{Subject, device_owner};
use crate::clients::Refusal;
use crate::devices::{Password, Rules};
use crate::lan::Listener;
use crate::limits::LINK_PORT;
use crate::names::Claim;
use crate::runner::Runner;
use crate::service::Hub;
use crate::sessions::{self, Selection};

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
    /// The reply is a [`DeviceSettings`].
    AddDevice {
        name: String,
        rules: Rules,
        password: Password,
    },
    RemoveDevice {
        name: String,
    },
    /// Without names, it moves all devices. The reply has the names of those that it has moved.
    MoveDevices {
        names: Vec<String>,
    },
    /// The reply is the [`Rules`] of each device, by name.
    Devices,
    /// The reply is a list of [`hub_broker::SessionSummary`].
    Sessions {
        owner: Option<String>,
    },
    /// The reply is the same list, of the sessions that were removed.
    RemoveSessions {
        owner: Option<String>,
        selection: Selection,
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
    #[serde(default)]
    pub(crate) device_listeners: Vec<Listener>,
    pub(crate) hubs: Vec<OtherHub>,
    pub(crate) names: Vec<Name>,
    pub(crate) topics: BTreeMap<String, u64>,
    pub(crate) channels: BTreeMap<String, u64>,
    pub(crate) refused: BTreeMap<Refusal, u64>,
    /// Likely causes of something that may be a problem.
    #[serde(default)]
    pub(crate) hints: Vec<String>,
    #[serde(flatten, with = "sdk::report::two_lists")]
    pub(crate) problems: Vec<Problem>,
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

/// The settings to enter in a device.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeviceSettings {
    pub(crate) hosts: Vec<IpAddr>,
    pub(crate) port: u16,
    pub(crate) user: String,
    /// `None` unless the hub has just chosen it.
    pub(crate) password: Option<String>,
    #[serde(flatten)]
    pub(crate) rules: Rules,
    /// For TLS, the certificate to trust, in PEM.
    pub(crate) certificate: Option<String>,
}

pub(crate) async fn answer(hub: &Hub, request: Request, mut caller: Caller) {
    let user = Subject::User(caller.uid);
    match (request, caller.require_operator()) {
        (Request::Mqtt, _) => {
            caller
                .reply(hub.access.grants(&user).await.map(drop).map_err(Into::into))
                .await;
            hub.clients
                .serve_mqtt(&user, caller.stream, BytesMut::new())
                .await;
        }
        (Request::Topics { filter }, _) => caller.reply(topics(hub, &user, &filter).await).await,
        (Request::Sessions { owner }, _) => {
            let listed = sessions::list(&hub.engines.topics, &caller, owner);
            caller.reply(listed).await;
        }
        (Request::RemoveSessions { owner, selection }, _) => {
            let removed = sessions::remove(&hub.engines.topics, &caller, owner, &selection);
            caller.reply(removed).await;
        }
        (_, refusal @ Err(_)) => caller.reply(refusal).await,
        (Request::Token { name, origins }, Ok(())) => {
            let url = |secret| format!("ws://127.0.0.1:{}/{secret}", hub.settings.websocket_port);
            caller
                .reply(hub.names.register(&name, origins).await.map(url))
                .await;
        }
        (Request::Revoke { name }, Ok(())) => caller.reply(hub.names.revoke(&name).await).await,
        (
            Request::AddDevice {
                name,
                rules,
                password,
            },
            Ok(()),
        ) => {
            caller
                .reply(add_device(hub, name, rules, password).await)
                .await;
        }
        (Request::RemoveDevice { name }, Ok(())) => caller.reply(remove_device(hub, &name)).await,
        (Request::MoveDevices { names }, Ok(())) => {
            caller.reply(move_devices(hub, names).await).await;
        }
        (Request::Devices, Ok(())) => {
            let devices = hub.lan.devices.watch().borrow().clone();
            let rules = devices
                .into_iter()
                .map(|(name, device)| (name, device.rules));
            caller.reply(Ok(rules.collect::<BTreeMap<_, _>>())).await;
        }
        (Request::Status, Ok(())) => {
            let mut status = status(hub);
            status.problems.extend(link_problems(hub));
            caller.reply(Ok(status)).await;
        }
    }
}

async fn topics(hub: &Hub, user: &Subject, filter: &str) -> Result<Vec<TopicSummary>> {
    let grants = hub.access.grants(user).await?;
    Ok(hub
        .engines
        .topics
        .with(|broker, _| broker.topics(filter, &grants)))
}

async fn add_device(
    hub: &Hub,
    user: String,
    rules: Rules,
    password: Password,
) -> Result<DeviceSettings> {
    let here = hub.lan.locate().await;
    let (rules, password) = hub.lan.devices.add(&user, rules, password, &here)?;
    let certificate = rules.needs_tls.then(|| hub.lan.certificate()).transpose()?;
    let port = hub.settings.device_port(rules.needs_tls);

    hub.lan.update_listeners();
    let listeners = hub
        .lan
        .listeners()
        .into_iter()
        .filter(|listener| listener.has_tls == rules.needs_tls);
    let hosts = listeners.map(|listener| listener.address.ip()).collect();
    Ok(DeviceSettings {
        hosts,
        port,
        user,
        password,
        rules,
        certificate,
    })
}

async fn move_devices(hub: &Hub, names: Vec<String>) -> Result<Vec<String>> {
    let here = hub.lan.locate().await;
    let moved = hub.lan.devices.relocate(names, &here)?;
    hub.lan.update_listeners();
    Ok(moved)
}

fn remove_device(hub: &Hub, name: &str) -> Result<()> {
    hub.lan.devices.remove(name)?;
    hub.lan.update_listeners();
    hub.engines
        .topics
        .with(|broker, now| broker.remove_owner(&device_owner(name), now));
    Ok(())
}

/// The hub's part of `hopmesh status`, `hopmesh doctor` and the node's metrics. A missing link is
/// no problem there, because its usual cause is a machine that sleeps.
pub(crate) fn report(hub: &Hub) -> Report {
    let Status {
        hubs,
        topics,
        channels,
        refused,
        problems,
        ..
    } = status(hub);
    let clients: u64 = topics
        .get("clients")
        .into_iter()
        .chain(channels.get("programs"))
        .sum();
    let linked = hubs.iter().filter(|hub| hub.is_linked).count();
    let mut summary = format!(
        "{}, linked to {}",
        count(clients, "client"),
        count(linked, "other hub")
    );
    if linked < hubs.len() {
        summary += &format!(
            ", and not to {} (`hopmesh hub status`)",
            hubs.len() - linked
        );
    }
    let mut report = Report {
        summary,
        problems,
        ..Report::default()
    };
    report.add(
        Kind::Gauge,
        "other_hubs",
        "Hubs on other machines.",
        hubs.len(),
    );
    report.add(
        Kind::Gauge,
        "linked_hubs",
        "Other hubs that have a link to this one.",
        linked,
    );
    let refused = serde_json::from_value(serde_json::json!(refused)).unwrap_or_default();
    // The engines do not say which of their statistics are counters.
    for (group, numbers) in [
        ("topics", topics),
        ("channels", channels),
        ("refused", refused),
    ] {
        for (name, value) in numbers {
            let help = format!("The number {name} under {group} in `hopmesh hub status`.");
            report.add(Kind::Untyped, &format!("{group}_{name}"), &help, value);
        }
    }
    report
}

fn status(hub: &Hub) -> Status {
    let node_problem = hub
        .access
        .node
        .client()
        .err()
        .map(|error| Problem::new("node-unreachable", error.message()));
    let mut status = Status {
        mqtt_port: hub.settings.mqtt_port,
        websocket_port: hub.settings.websocket_port,
        device_listeners: hub.lan.listeners(),
        hubs: vec![],
        names: vec![],
        topics: statistics(&hub.engines.topics),
        channels: statistics(&hub.engines.channels),
        refused: hub.clients.refusals.borrow().clone(),
        hints: hub.engines.channels.with(|switch, _| switch.hints()),
        problems: Vec::from_iter(node_problem),
    };
    for peer in hub.links.peers().all() {
        let is_linked = hub.links.state(&peer).is_open();
        status.hubs.push(OtherHub {
            node: peer.name,
            is_linked,
        });
    }
    for claim in hub.names.claims() {
        let is_owner = hub.names.is_owner(&claim);
        let Claim { name, node, .. } = claim;
        if is_owner {
            let is_connected = hub
                .engines
                .channels
                .with(|switch, _| switch.is_connected(&name));
            status.names.push(Name {
                name,
                node,
                is_connected,
            });
        } else {
            let text = format!(
                "{node} and another machine both claim the name {name}: run \
                 `hopmesh hub revoke {name}` on the wrong one, or revoke that machine"
            );
            status
                .problems
                .push(Problem::new("hub-name-claimed-twice", text));
        }
    }
    status.problems.extend(hub.reports.problems());
    status
}

fn link_problems(hub: &Hub) -> Vec<Problem> {
    let problem = |peer: sdk::Peer| {
        let link = hub.links.state(&peer);
        let error = link.error.as_ref().filter(|_| !link.is_open())?;
        let node = peer.name;
        let text = format!(
            "no link to {node} on tcp/{LINK_PORT} ({error}): run `hopmesh why {node}` here, and \
             `hopmesh hub status` there"
        );
        Some(Problem::new("hub-link-missing", text))
    };
    hub.links
        .peers()
        .all()
        .into_iter()
        .filter_map(problem)
        .collect()
}

fn statistics(runner: &Runner<impl Engine>) -> BTreeMap<String, u64> {
    let statistics = runner.with(|engine, _| engine.statistics());
    statistics
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}
