//! `hopmesh work volumes`: lists the data that the machines have, and deletes it.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use sdk::Screen;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{sleep, timeout};
use work_consensus::owner;
use work_model::{Error, Machine, VolumeUse};
use work_runtime::Request;
use work_runtime::channel::Output;

use super::access::Lock;
use super::commands::abandon;
use super::register::Entry;
use super::{claim_key, is_claim_of};
use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::backups::Coverage;
use crate::calls::{Call, unavailable};
use crate::commands::{Report, table};
use crate::limits::{COPY_TIMEOUT, PAUSE_TIMEOUT, RETRY};
use crate::objects::Change;

/// The data of a volume on one machine.
#[derive(Serialize, Deserialize)]
pub(crate) struct Stored {
    /// The name of its claim, or else its label.
    name: String,
    label: String,
    is_claim: bool,
    bytes: u64,
    is_used: bool,
}

/// The answers of all machines.
pub(super) struct Inventory {
    stored: Vec<(Machine, Stored)>,
    /// The running machines whose answer is missing.
    unknown: Vec<String>,
    /// A sentence for each machine that has not answered.
    problems: Vec<String>,
}

/// A row of the list.
#[derive(Serialize)]
struct Line {
    name: String,
    machine: String,
    is_claim: bool,
    /// Unknown if the machine has not answered.
    bytes: Option<u64>,
    is_used: bool,
    state: &'static str,
    copied_unix: Option<u64>,
    #[serde(skip)]
    last_copy: String,
}

impl Line {
    /// The workload whose replica has this volume for itself.
    fn workload(&self) -> Option<&str> {
        let (workload, _) = self.name.rsplit_once('-')?;
        (!self.is_claim && !is_claim_of(&self.name, workload)).then_some(workload)
    }
}

impl Inventory {
    /// Whether a running holder has the data of a volume, or may have it.
    pub(super) fn has_current_data(&self, entry: &Entry) -> bool {
        let has_it = |(machine, stored): &(Machine, Stored)| {
            stored.label == entry.volume.label && entry.is_held_by(&machine.id)
        };
        self.stored.iter().any(has_it) || self.unknown.iter().any(|node| entry.is_held_by(node))
    }
}

impl Agent {
    /// The volumes of this machine that belong to names which `caller` may deploy.
    pub(crate) async fn local_volumes(&self, caller: &str) -> Result<Vec<Stored>, Error> {
        let measured = match self.runner.call::<Vec<VolumeUse>>(Request::VolumeUse).await {
            // A machine that only submits needs no runner.
            Err(_) if self.settings.borrow().offer.is_none() => vec![],
            measured => measured.map_err(unavailable)?,
        };
        let claims = self.claim_labels();
        let describe = |size: VolumeUse| {
            let label = size.name;
            let claim = claims.get(&label).map(|(claim, _)| claim.as_str());
            let workload = owner(label.rsplit_once('-').unwrap_or_default().0);
            let is_visible = self
                .access
                .allows(caller, DEPLOY, claim.unwrap_or(workload));
            is_visible.then(|| Stored {
                name: claim.unwrap_or(&label).into(),
                label: label.clone(),
                is_claim: claim.is_some(),
                bytes: size.bytes,
                is_used: size.is_used,
            })
        };
        Ok(measured.into_iter().filter_map(describe).collect())
    }

    pub(crate) async fn delete_local_volume(&self, caller: &str, label: &str) -> Result<()> {
        let visible = self.local_volumes(caller).await?;
        if visible.iter().all(|stored| stored.label != label) {
            return Ok(());
        }
        let entry = self.settings.borrow().register.entries.get(label).cloned();
        let _lock = Lock::take(self, Vec::from_iter(entry.clone().map(|it| it.volume)))?;
        self.remove_data(label).await?;

        let Some(entry) = entry.filter(|entry| entry.is_held_by(&self.node.id)) else {
            return Ok(());
        };
        let without_us = entry.with(entry.custody.without(|node| node == self.node.id));
        self.change_settings(|settings| settings.register.merge(&without_us))
    }
}

pub(crate) async fn list(agent: &Agent, screen: Screen) -> Report {
    let inventory = collect(agent).await;
    let lines = lines(agent, &inventory);
    let row = |line: &Line| {
        let size = line.bytes.map(|it| format!("{} MiB", it.div_ceil(1 << 20)));
        [
            line.name.clone(),
            if line.is_claim { "claim" } else { "replica" }.into(),
            line.machine.clone(),
            size.unwrap_or("-".into()),
            line.state.into(),
            line.last_copy.clone(),
        ]
    };
    let headings = ["VOLUME", "OWNER", "MACHINE", "SIZE", "STATE", "LAST COPY"];
    let text = match &lines[..] {
        [] => "No volumes.\n".into(),
        _ => table(screen, headings, lines.iter().map(row).collect()),
    };
    Report {
        text: text + &inventory.problems.join("\n"),
        json: json!({"volumes": lines, "problems": inventory.problems}),
    }
}

/// The data that the machines have, and the volumes whose current data none of them has shown.
fn lines(agent: &Agent, inventory: &Inventory) -> Vec<Line> {
    let network = agent.network.borrow();
    let coverage = Coverage::of(agent);
    let mut lines = vec![];
    for (machine, stored) in &inventory.stored {
        let entry = network.volumes.get(&stored.label);
        let is_outdated = entry.is_some_and(|it| it.is_outdated_on(&machine.id));
        let current = entry.filter(|_| !is_outdated);
        lines.push(Line {
            name: stored.name.clone(),
            machine: machine.name.clone(),
            is_claim: stored.is_claim,
            bytes: Some(stored.bytes),
            is_used: stored.is_used,
            state: match (is_outdated, stored.is_used) {
                (true, _) => "outdated",
                (false, true) => "in use",
                (false, false) => "unused",
            },
            copied_unix: current.and_then(|entry| coverage.copied_unix(entry)),
            last_copy: current.map_or("-".into(), |entry| coverage.last_copy(entry)),
        });
    }

    let is_absent = |entry: &&Entry| entry.has_data() && !inventory.has_current_data(entry);
    for entry in agent.visible_volumes().iter().filter(is_absent) {
        lines.push(Line {
            name: entry.volume.name.clone(),
            machine: entry.machines(&network.view),
            is_claim: entry.volume.is_claim,
            bytes: None,
            is_used: false,
            state: match entry.running_holder(&network.view) {
                Some(_) => "missing",
                None if entry.is_lost(&network.view) => "lost",
                None => "silent",
            },
            copied_unix: coverage.copied_unix(entry),
            last_copy: coverage.last_copy(entry),
        });
    }
    lines.sort_by(|a, b| a.name.cmp(&b.name));
    lines
}

pub(crate) async fn delete(agent: &Agent, name: &str, machine: Option<&str>) -> Result<Report> {
    let Inventory {
        mut stored,
        problems,
        ..
    } = collect(agent).await;
    stored.retain(|(_, volume)| volume.name == name);
    let copies = stored.len();
    stored.retain(|(host, _)| machine.is_none_or(|wanted| host.name == wanted));
    let (host, volume) = match &stored[..] {
        [] => bail!(
            "there is no volume {name}: `hopmesh work volumes` shows all\n{}",
            problems.join("\n")
        ),
        [one] => one,
        _ => bail!("several machines have a volume {name}: choose one with --machine"),
    };
    ensure!(
        !volume.is_used,
        "a replica uses {name}: stop its workload first"
    );

    let entry = agent.network.borrow().volumes.get(&volume.label).cloned();
    let is_outdated = entry.is_some_and(|entry| entry.is_outdated_on(&host.id));
    let is_last_copy = copies == 1 && !is_bound_elsewhere(agent, name, host);
    let label = volume.label.clone();
    agent.call(&host.id, Call::DeleteVolume(label)).await?;
    if volume.is_claim && is_last_copy && !is_outdated {
        agent.submit(&claim_key(name), None, Change::Whole).await?;
    }
    Ok(Report {
        text: format!("Deleted {name} on {}, with its data.", host.name),
        json: json!({"name": name, "machine": host.name}),
    })
}

/// The workloads among these whose replicas have volumes of their own.
pub(crate) async fn with_own_volumes(agent: &Agent, workloads: &[String]) -> BTreeSet<String> {
    let lines = own_volumes(agent, workloads).await;
    let owners = lines.iter().filter_map(Line::workload);
    owners.map(Into::into).collect()
}

/// Deletes those volumes, after the deletion of their workloads. Data on a machine that does not
/// answer is abandoned.
pub(crate) async fn delete_own_volumes(
    agent: &Agent,
    workloads: &[String],
    client: &Output,
) -> Result<()> {
    let unused = async {
        loop {
            let lines = own_volumes(agent, workloads).await;
            match lines.iter().find(|line| line.is_used) {
                Some(line) => client.show(format!("Waiting for {} to stop", line.name)),
                None => return lines,
            }
            sleep(RETRY).await;
        }
    };
    let lines = timeout(PAUSE_TIMEOUT, unused).await.ok();
    let lines = lines.context("a replica does not stop: see `hopmesh work list`")?;

    for line in &lines {
        match line.bytes {
            Some(_) => delete(agent, &line.name, Some(&line.machine)).await?,
            None => abandon(agent, &line.name).await?,
        };
    }

    // The next command must not find the data in the register.
    let is_deleted = |entry: &Entry| lines.iter().any(|line| line.name == entry.volume.name);
    let mut network = agent.network.subscribe();
    let is_forgotten = network.wait_for(|network| {
        let mut entries = network.volumes.values();
        !entries.any(|entry| entry.has_data() && !entry.volume.is_claim && is_deleted(entry))
    });
    drop(timeout(COPY_TIMEOUT, is_forgotten).await);
    Ok(())
}

async fn own_volumes(agent: &Agent, workloads: &[String]) -> Vec<Line> {
    let mut lines = lines(agent, &collect(agent).await);
    lines.retain(|line| workloads.iter().any(|name| line.workload() == Some(name)));
    lines
}

/// Whether another machine, which may be silent, has current or outdated data of a claim.
fn is_bound_elsewhere(agent: &Agent, claim: &str, host: &Machine) -> bool {
    let uid = agent.claim_uid(claim);
    let bindings = &agent.network.borrow().bindings;
    bindings
        .iter()
        .any(|it| it.0 != host.id && Some(it.1) == uid)
}

pub(super) async fn collect(agent: &Agent) -> Inventory {
    let machines = agent.state.borrow().machines.clone();
    let ask = async |machine: &Machine| -> Result<Vec<Stored>> {
        ensure!(machine.is_alive, "it does not answer");
        let (reply, _) = agent.call(&machine.id, Call::Volumes).await?;
        Ok(serde_json::from_str(&reply)?)
    };
    let answers = join_all(machines.iter().map(ask)).await;

    let mut inventory = Inventory {
        stored: vec![],
        unknown: vec![],
        problems: vec![],
    };
    for (machine, answer) in machines.iter().zip(answers) {
        match answer {
            Ok(found) => {
                let found = found.into_iter().map(|stored| (machine.clone(), stored));
                inventory.stored.extend(found);
            }
            Err(error) => {
                let problem = format!("The volumes of {} are unknown: {error}", machine.name);
                inventory.problems.push(problem);
                inventory
                    .unknown
                    .extend(machine.is_alive.then(|| machine.id.clone()));
            }
        }
    }
    inventory
}
