//! `run` and `on` replace a whole definition. They refuse to take away what the command does not
//! mention, if that protects data or belongs to another workload. They keep the number of
//! replicas, which `scale` changes outside the definition.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use work_model::{Cluster, Mode, Workload};

use crate::agent::Agent;
use crate::objects::workload_key;

/// A workload as `run` or `on` states it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Definition {
    pub(crate) workload: Box<Workload>,
    /// Whether its number of replicas comes from the command or its file.
    pub(crate) states_replicas: bool,
}

/// A setting that protects the data of a workload. No change can alter its etcd anyway.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Safeguard<'a> {
    /// The path and the name of a persistent volume.
    Volume(&'a str, &'a str),
    /// A claim, or a folder of the machine.
    Shared(&'a str),
    Exclusive,
}

/// The workload to submit under this name. Fails if it must not replace the current one.
pub(crate) async fn complete(
    agent: &Agent,
    name: &str,
    definition: Definition,
) -> Result<Box<Workload>> {
    let mut new = definition.workload;
    let key = workload_key(name);
    agent.check(&key, None).await?;
    let store = agent.store.borrow();
    let Some(old) = store.versions.get(&key).and_then(|it| it.workload()) else {
        ensure!(
            !store.exists(&key),
            "the manifest of {name} has not arrived: switch on a machine that has it, or first run \
             `hopmesh work stop {name}`"
        );
        return Ok(new);
    };

    // Different topics can result in the same name.
    let topic = &new.template.topic;
    let is_derived = topic.as_deref().map(name_for).as_deref() == Some(name);
    ensure!(
        !is_derived || *topic == old.template.topic,
        "the workload {name} does not handle this topic: choose another name with --name"
    );

    let kept = safeguards(&new);
    let dropped = Vec::from_iter(safeguards(old).difference(&kept).map(ToString::to_string));
    ensure!(
        dropped.is_empty(),
        "{name} would lose {}, so nothing has changed. State the whole definition, or first run \
         `hopmesh work stop {name}`, which keeps the data of its volumes",
        dropped.join(" and ")
    );

    if !definition.states_replicas && old.mode == Mode::Replicated {
        new.replicas = old.replicas;
    }
    Ok(new)
}

/// The default name of the workload for a topic filter.
pub(crate) fn name_for(topic: &str) -> String {
    let text = format!("on/{topic}")
        .to_lowercase()
        .replace('+', "any")
        .replace('#', "all");
    let parts = text.split(|character: char| !character.is_ascii_alphanumeric());
    parts
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("-")
}

fn safeguards(workload: &Workload) -> BTreeSet<Safeguard<'_>> {
    let mut all = BTreeSet::from_iter(workload.is_exclusive.then_some(Safeguard::Exclusive));
    for container in &workload.template.containers {
        for (path, volume) in &container.volumes {
            match &volume.claim {
                Some(claim) => all.insert(Safeguard::Shared(claim)),
                None if volume.is_persistent => {
                    all.insert(Safeguard::Volume(path.trim_end_matches('/'), &volume.name))
                }
                None => continue,
            };
        }
        let folders = container.folders.values();
        all.extend(folders.map(|folder| Safeguard::Shared(&folder.path)));
    }
    all
}

impl fmt::Display for Safeguard<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(path, _) => write!(formatter, "--volume {path}"),
            Self::Shared(name) => write!(formatter, "its mount of {name}"),
            Self::Exclusive => formatter.write_str("--exclusive"),
        }
    }
}
