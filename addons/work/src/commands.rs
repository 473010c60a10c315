//! The agent's answers to the command line.

use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use sdk::control::Caller;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use work_model::{Attach, Cluster, Content, Key, Kind, Labels, Manifest, Offer, Phase, Replica, Workload};

use crate::agent::Agent;
use crate::objects::workload_key;
use crate::{consensus, links, report, validation};

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Run(String, Box<Workload>),
    List,
    Scale(String, u32),
    Stop(String),
    Drain {
        node: String,
        is_drained: bool,
    },
    Why(String),
    Offer(Option<Offer>),
    Kubeconfig,
    /// Lists the reachable replicas of `WORKLOAD` or `ORDINAL.WORKLOAD`.
    Find(String),
    /// Attaches to a replica. Frames follow the reply.
    Attach(Replica, Attach),
}

/// The result of a command, for people and for programs.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) text: String,
    pub(crate) json: Value,
}

pub(crate) async fn answer(agent: &Rc<Agent>, request: Request, mut caller: Caller) {
    if let Err(error) = caller.require_operator() {
        return caller.reply::<Report>(Err(error)).await;
    }
    let report = match request {
        Request::Run(name, workload) => run(agent, &name, workload).await,
        Request::List => Ok(report::list(agent)),
        Request::Scale(name, replicas) => scale(agent, &name, replicas).await,
        Request::Stop(name) => stop(agent, &name).await,
        Request::Drain { node, is_drained } => drain(agent, &node, is_drained).await,
        Request::Why(name) => report::why(agent, &name).await,
        Request::Offer(share) => offer(agent, share).await,
        Request::Kubeconfig => Ok(kubeconfig(agent)),
        Request::Find(name) => find(agent, &name),
        Request::Attach(replica, request) => match agent.attach(&replica, request).await {
            Ok(stream) => {
                caller.reply(Ok(Report::default())).await;
                return links::splice(Box::new(caller.stream), stream).await;
            }
            Err(error) => Err(error.into()),
        },
    };
    caller.reply(report).await;
}

async fn run(agent: &Agent, name: &str, mut workload: Box<Workload>) -> Result<Report> {
    // This label lets a service select the workload, as after `kubectl create deployment`.
    workload.template.labels.insert("app".into(), name.into());
    let manifest = Manifest { content: Content::Workload(workload), kubernetes: None };
    let has_offers = agent.state.borrow().machines.iter().any(|machine| machine.offer.is_some());
    let next = if has_offers {
        "`hopmesh work list` shows its replicas"
    } else {
        "it starts when a machine runs `hopmesh work offer`"
    };
    submit(agent, workload_key(name), Some(manifest), format!("Submitted {name}; {next}.")).await
}

async fn scale(agent: &Agent, name: &str, replicas: u32) -> Result<Report> {
    let key = agent.require_workload(name)?;
    agent.access.require_deploy(&agent.node.id, name)?;
    let mut manifest =
        agent.manifest(&key).with_context(|| format!("the manifest of {name} has not arrived: try again"))?;
    if let Content::Workload(workload) = &mut manifest.content {
        workload.replicas = replicas;
    }
    submit(agent, key, Some(manifest), format!("Scaled {name} to {replicas}.")).await
}

async fn stop(agent: &Agent, name: &str) -> Result<Report> {
    submit(agent, agent.require_workload(name)?, None, format!("Deleted {name}; its replicas are stopping."))
        .await
}

async fn drain(agent: &Agent, node: &str, is_drained: bool) -> Result<Report> {
    let key = Key { kind: Kind::Node, name: node.into() };
    let is_known = agent.state.borrow().machines.iter().any(|machine| machine.name == node);
    let (labels, kubernetes) = match agent.manifest(&key) {
        Some(Manifest { content: Content::Node { labels, .. }, kubernetes }) => (labels, kubernetes),
        _ if is_known => (Labels::new(), None),
        _ => bail!("{node} has no agent: `hopmesh work list` shows the machines"),
    };
    let content = Content::Node { is_cordoned: is_drained, is_drained, labels };
    let text = if is_drained {
        format!("Draining {node} until `hopmesh work drain {node} --undo`. Replicas with volumes stay.")
    } else {
        format!("{node} takes replicas again.")
    };
    submit(agent, key, Some(Manifest { content, kubernetes }), text).await
}

async fn submit(agent: &Agent, key: Key, manifest: Option<Manifest>, mut text: String) -> Result<Report> {
    let copies = agent.submit(&key, manifest).await?;
    if copies.is_empty() {
        text += "\nNo other machine has this change yet: keep this one on.";
    }
    Ok(Report { text, json: json!({"name": key.name, "copies": copies}) })
}

async fn offer(agent: &Agent, offer: Option<Offer>) -> Result<Report> {
    let mut text = format!("This machine offers {}.", report::share(offer.as_ref()));
    if let Some(offer) = &offer {
        ensure!(
            !offer.labels.contains_key("node"),
            "the label `node` is always the machine's name: choose another"
        );
        validation::check_labels(&offer.labels)?;
        agent.runner.limit(offer).await?;
        if !agent.access.may_host_any(&agent.node.id) {
            let name = agent.mirror.borrow().node_name.clone();
            text += &format!(
                "\nIt runs nothing until an admin adds this rule with `hopmesh policy edit`:\n[[allow]]\nfrom = \"node:{name}\"\nto = \"host:*\""
            );
        }
        if let Err(error) = agent.reserve_addresses().await {
            text += &format!("\nIts replicas cannot get addresses yet: {}", crate::error_text(&error));
        }
    }
    agent.change_settings(|settings| settings.offer.clone_from(&offer))?;
    Ok(Report { text, json: json!({"offer": offer}) })
}

fn kubeconfig(agent: &Agent) -> Report {
    let settings = agent.settings.borrow();
    let text = work_kube::kubeconfig(&agent.options.network, settings.kube_port, &settings.kube_secret);
    Report { json: json!({"kubeconfig": text}), text }
}

fn find(agent: &Agent, name: &str) -> Result<Report> {
    let workload = name.rsplit('.').next().unwrap_or(name);
    agent.require_workload(consensus::owner(workload))?;
    let mut replicas = agent.state.borrow().replicas.clone();
    replicas.retain(|replica| {
        let is_named =
            name == replica.workload || name == format!("{}.{}", replica.ordinal, replica.workload);
        is_named && !matches!(replica.phase, Phase::Pending | Phase::Lost)
    });
    ensure!(!replicas.is_empty(), "{name} is not running: see `hopmesh work why {workload}`");
    Ok(Report { text: String::new(), json: json!(replicas) })
}
