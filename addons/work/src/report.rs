//! The output of `list` and `why`.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use serde_json::json;
use work_model::{Content, Key, Kind, Machine, Offer, Phase, Replica, State};
use work_placement::{Head, Obstacle, Verdict};

use crate::agent::Agent;
use crate::calls::Call;
use crate::commands::Report;
use crate::consensus;

pub(crate) fn list(agent: &Agent) -> Report {
    let state = &*agent.state.borrow();
    let problems = problems(agent);
    let mut rows = vec![];
    let mut workloads = vec![];
    for (Key { name, .. }, object) in &state.objects {
        let Content::Workload(workload) = &object.manifest.content else { continue };
        let ready =
            state.replicas.iter().filter(|one| one.workload == *name && one.phase == Phase::Ready).count();
        rows.push([name.clone(), format!("{ready}/{}", workload.replicas), object.author.clone()]);
        workloads.push(
            json!({"name": name, "replicas": workload.replicas, "ready": ready, "author": object.author}),
        );
    }
    let hint = if rows.is_empty() && problems.is_empty() {
        "No workloads. Start one with `hopmesh work run`.\n\n"
    } else {
        ""
    };
    let machine = |one: &Machine| {
        [
            one.name.clone(),
            condition(state, one).into(),
            if one.is_alive { share(one.offer.as_ref()) } else { String::new() },
        ]
    };
    let machines = table(["MACHINE", "STATE", "OFFER"], state.machines.iter().map(machine).collect());
    Report {
        text: table(["WORKLOAD", "READY", "AUTHOR"], rows)
            + hint
            + &table(
                ["WORKLOAD", "PROBLEM"],
                problems.iter().map(|(name, text)| [name.clone(), text.clone()]).collect(),
            )
            + &replica_table(&state.replicas)
            + &machines,
        json: json!({"workloads": workloads, "problems": problems, "replicas": state.replicas, "machines": state.machines}),
    }
}

/// The workloads whose last version this machine lacks.
fn problems(agent: &Agent) -> BTreeMap<String, String> {
    let store = agent.store.borrow();
    let state = agent.state.borrow();
    let mut problems = BTreeMap::new();
    let is_shown = |(key, head): &(&Key, &Head)| {
        key.kind == Kind::Workload && !head.is_gone() && agent.may_read(&agent.node.id, key)
    };
    for (key, head) in store.heads.iter().filter(is_shown).filter(|(key, _)| store.current(key).is_none()) {
        let author =
            state.machines.iter().find(|one| one.id == head.author).map_or("its author", |one| &one.name);
        problems
            .insert(key.name.clone(), format!("waiting for the manifest from {author}: see the agent's log"));
    }
    for (key, _) in agent.orphans().iter().filter(is_shown) {
        problems
            .insert(key.name.clone(), "its author may no longer deploy it: stop it, or run it again".into());
    }
    problems
}

fn condition(state: &State, machine: &Machine) -> &'static str {
    let settings = state.objects.get(&Key { kind: Kind::Node, name: machine.name.clone() });
    match settings.map(|object| &object.manifest.content) {
        _ if !machine.is_alive => "silent",
        Some(Content::Node { is_drained: true, .. }) => "drained",
        Some(Content::Node { is_cordoned: true, .. }) => "cordoned",
        _ if machine.offer.is_none() => "-",
        _ => "ready",
    }
}

pub(crate) fn share(offer: Option<&Offer>) -> String {
    let Some(offer) = offer else { return "nothing".into() };
    let mut amounts = format!("{} MiB, {} CPUs", offer.memory_bytes >> 20, f64::from(offer.millicpus) / 1e3);
    if offer.disk_bytes > 0 {
        amounts += &format!(", {} MiB of disk", offer.disk_bytes >> 20);
    }
    offer.labels.iter().fold(amounts, |text, (key, value)| format!("{text}, {key}={value}"))
}

pub(crate) async fn why(agent: &Agent, name: &str) -> Result<Report> {
    agent.require_workload(consensus::owner(name))?;
    let verdicts = work_placement::why(&agent.network.borrow().view, name);
    ensure!(!verdicts.is_empty(), "this machine lacks the manifest of {name}: ask on one that may deploy it");
    let obstacles = join_all(verdicts.iter().map(|verdict| obstacle(agent, name, verdict))).await;
    let mut rows = vec![];
    let mut machines = vec![];
    for (verdict, obstacle) in verdicts.into_iter().zip(obstacles) {
        machines.push(json!({"name": verdict.name, "ordinals": verdict.ordinals, "obstacle": obstacle}));
        let answer = obstacle.map_or("yes".into(), |obstacle| format!("no: it {obstacle}"));
        rows.push([verdict.name, verdict.ordinals.len().to_string(), answer]);
    }
    let mut replicas = agent.state.borrow().replicas.clone();
    replicas.retain(|one| [&one.workload, consensus::owner(&one.workload)].contains(&name));
    replicas
        .iter_mut()
        .filter(|one| one.node.is_none() && one.workload == name)
        .for_each(|one| one.problem = None);
    let text = replica_table(&replicas) + &table(["MACHINE", "REPLICAS", "CAN TAKE ANOTHER"], rows);
    Ok(Report { text, json: json!({"replicas": replicas, "machines": machines}) })
}

/// Only a machine itself knows why it cannot start a workload.
async fn obstacle(agent: &Agent, name: &str, verdict: &Verdict) -> Option<String> {
    let obstacle = verdict.obstacle.as_ref()?;
    if *obstacle != Obstacle::Unable {
        return Some(obstacle.to_string());
    }
    let answer = agent.call(&verdict.node, Call::Explain(name.into())).await;
    let reason = answer.map_or_else(|error| error.to_string(), |(reason, _)| reason);
    Some(if reason.is_empty() { "is still checking it".into() } else { format!("cannot start it: {reason}") })
}

fn replica_table(replicas: &[Replica]) -> String {
    let row = |one: &Replica| {
        let state =
            format!("{:?}{}", one.phase, if one.is_current { "" } else { ", outdated" }).to_lowercase();
        [
            format!("{}.{}", one.ordinal, one.workload),
            one.node.clone().unwrap_or("-".into()),
            one.addresses.first().map_or("-".into(), ToString::to_string),
            one.restarts.to_string(),
            one.problem.iter().fold(state, |state, problem| format!("{state}: {problem}")),
        ]
    };
    table(["REPLICA", "MACHINE", "ADDRESS", "RESTARTS", "STATE"], replicas.iter().map(row).collect())
}

/// A table and an empty line, or nothing if there are no rows.
fn table<const N: usize>(headings: [&str; N], rows: Vec<[String; N]>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut table = sdk::Table::with_headings(headings);
    for row in rows {
        // A problem may have several lines, whose words must stay apart.
        table.row(row.map(|cell| sdk::printable(&cell)));
    }
    table.lines().join("\n") + "\n\n"
}
