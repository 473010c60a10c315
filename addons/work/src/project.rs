//! `hopmesh work up` and `down`: the objects of a Compose project, changed together.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use serde_json::json;
use work_compose::{Project, owns};
use work_model::{Cluster, Content, Key, Kind, Manifest, NodeId, Phase, Workload};
use work_runtime::channel::Output;

use crate::agent::Agent;
use crate::commands::Report;
use crate::objects::Change;
use crate::operation::FIRST_VERSION;
use crate::pull;
use crate::volumes::groups::takers;

/// What `down` does with the volumes.
#[derive(Clone, Copy, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Volumes {
    Keep,
    Delete,
}

/// Creates the claims of a project, and chooses a machine for each seed whose volume has no data.
pub(crate) async fn prepare(agent: &Agent, mut project: Project) -> Result<Report> {
    drop_impossible_companions(agent, &mut project);
    require_permitted(agent, &project, &[]).await?;

    let mut holders = holders(agent, &project);
    let mut seeds = project.seeds.clone();
    seeds.retain(|seed| !holders.contains_key(seed.claim.name.as_str()));
    let mut placed = vec![];
    for seed in &seeds {
        let claim = seed.claim.name.as_str();
        let node = machine_for(agent, &project, claim, &holders)
            .with_context(|| format!("no machine can take a copy of {}", seed.path.display()))?;
        placed.push((seed, agent.network.borrow().name_of(&node)));
        holders.insert(claim, node);
    }

    let is_new_claim = |key: &Key| key.kind == Kind::Claim && agent.manifest(key).is_none();
    let claims = project.objects.iter().filter(|(key, _)| is_new_claim(key));
    submit(agent, claims.map(|(key, content)| (key, Some(content)))).await?;
    Ok(Report {
        text: String::new(),
        json: json!(placed),
    })
}

fn workloads(project: &Project) -> impl Iterator<Item = (&str, &Workload)> {
    project.objects.iter().filter_map(|(key, content)| {
        let Content::Workload(workload) = content else {
            return None;
        };
        Some((key.name.as_str(), &**workload))
    })
}

/// The machine of each claim that the project uses and that has data.
fn holders<'a>(agent: &Agent, project: &'a Project) -> BTreeMap<&'a str, NodeId> {
    let holder = |claim: &'a str| {
        let entry = agent.entry(&agent.claim_volume(claim)?);
        Some((claim, entry.custody.holders.into_keys().next()?))
    };
    let claims = workloads(project).flat_map(|(_, workload)| workload.claims());
    claims.filter_map(holder).collect()
}

/// The best machine for a new claim, and for all that must be with it.
fn machine_for(
    agent: &Agent,
    project: &Project,
    claim: &str,
    holders: &BTreeMap<&str, NodeId>,
) -> Result<NodeId> {
    let mut claims = BTreeSet::from([claim]);
    let mut users = BTreeMap::new();
    while let Some((name, user)) = workloads(project).find(|(name, workload)| {
        !users.contains_key(name) && workload.claims().any(|it| claims.contains(it))
    }) {
        claims.extend(user.claims());
        users.insert(name, agent.preview(name, user));
    }
    if let Some(holder) = claims.iter().find_map(|claim| holders.get(claim)) {
        return Ok(holder.clone());
    }
    let users = Vec::from_iter(users.iter().map(|(name, spec)| (*name, spec)));
    Ok(takers(&agent.network.borrow().view, &users, |_| true)?.remove(0))
}

/// A project from version 0.2 may have its volumes on several machines, and the agents of that
/// version cannot keep volumes together.
fn drop_impossible_companions(agent: &Agent, project: &mut Project) {
    let machines = BTreeSet::from_iter(holders(agent, project).into_values());
    let network = agent.network.borrow();
    let mut offers = network.view.machines.values().flat_map(|it| &it.offer);
    let reason = if machines.len() > 1 {
        "`hopmesh work volumes move` brings them together"
    } else if offers.any(|offer| offer.version < FIRST_VERSION) {
        "upgrade hopmesh-work on all machines"
    } else {
        return;
    };

    for (_, content) in &mut project.objects {
        if let Content::Workload(workload) = content
            && !std::mem::take(&mut workload.companions).is_empty()
        {
            let note = format!("The volumes are not kept on one machine: {reason}.");
            project.notes.insert(note);
        }
    }
}

/// Changes nothing unless this machine may make all changes.
pub(crate) async fn up(agent: &Agent, mut project: Project, client: &Output) -> Result<Report> {
    drop_impossible_companions(agent, &mut project);
    for (key, content) in &mut project.objects {
        if let Content::Workload(workload) = content {
            pull::carry_over(agent, &key.name, workload, &mut project.notes, client).await;
        }
    }

    let name = &project.name;
    let is_dropped = |key: &Key| {
        agent
            .manifest(key)
            .is_some_and(|old| project.has_dropped(key, &old.content))
    };
    // As in Compose, other services stay. They may come from another file, or have another profile.
    let unlisted = owned(agent, name, Volumes::Keep)
        .into_iter()
        .filter(|key| !project.has(key));
    let (gone, orphans): (Vec<_>, Vec<_>) = unlisted.partition(is_dropped);
    require_permitted(agent, &project, &gone).await?;
    let repeated = project
        .objects
        .iter()
        .filter(|(key, content)| must_start_over(agent, key, content));
    submit(
        agent,
        gone.iter()
            .chain(repeated.map(|(key, _)| key))
            .map(|key| (key, None)),
    )
    .await?;
    // A replica must find its volumes and the names of the others.
    let (workloads, others): (Vec<_>, Vec<_>) = project
        .objects
        .iter()
        .partition(|(key, _)| key.kind == Kind::Workload);
    let is_missing = |key: &Key| key.kind != Kind::Claim || agent.manifest(key).is_none();
    submit(
        agent,
        others
            .iter()
            .filter(|(key, _)| is_missing(key))
            .map(|(key, content)| (key, Some(content))),
    )
    .await?;
    let warning = submit(
        agent,
        workloads.iter().map(|(key, content)| (key, Some(content))),
    )
    .await?;
    let report = report(agent, &project, &workload_names(&orphans));
    Ok(Report {
        text: report.text + warning,
        ..report
    })
}

fn report(agent: &Agent, project: &Project, orphans: &[&str]) -> Report {
    let keys: Vec<_> = project.objects.iter().map(|(key, _)| key.clone()).collect();
    let submitted = workload_names(&keys);
    let mut text = format!(
        "Submitted {}; `hopmesh work list` shows the replicas.\n",
        submitted.join(", ")
    );
    for (key, content) in &project.objects {
        let Content::Service { ports, .. } = content else {
            continue;
        };
        for (port, _) in ports {
            let protocol = if port.is_udp { "/udp" } else { "" };
            text += &format!(
                "{}.{}.internal:{}{protocol}\n",
                key.name, agent.options.network, port.number
            );
        }
    }
    for orphan in orphans {
        text += &format!(
            "{orphan} is not in the file, and remains: `hopmesh work stop {orphan}` deletes it.\n"
        );
    }
    text.extend(missing_offer(agent, project));
    text.extend(project.notes.iter().map(|note| format!("{note}\n")));
    let json = json!({"name": project.name, "workloads": submitted, "orphans": orphans, "notes": project.notes});
    Report { text, json }
}

/// The command with which a machine gives a project the folders and devices that none offers yet.
fn missing_offer(agent: &Agent, project: &Project) -> Option<String> {
    let containers = workloads(project).flat_map(|(_, it)| &it.template.containers);
    let mut missing = BTreeSet::from_iter(containers.flat_map(|it| it.shares()));
    let network = agent.network.borrow();
    for offer in network.view.machines.values().flat_map(|it| &it.offer) {
        missing.retain(|share| share.find_in(&offer.shares).is_none());
    }
    let options = Vec::from_iter(missing.iter().map(ToString::to_string)).join(" ");
    (!missing.is_empty())
        .then(|| format!("It waits until a machine runs `sudo hopmesh work offer {options}`.\n"))
}

pub(crate) async fn down(agent: &Agent, name: &str, volumes: Volumes) -> Result<Report> {
    let keys = owned(agent, name, volumes);
    let claims = owned(agent, name, Volumes::Delete)
        .iter()
        .filter(|key| key.kind == Kind::Claim)
        .count();
    ensure!(
        !keys.is_empty() || claims > 0,
        "there is no project {name}: `hopmesh work list` shows all workloads"
    );
    for key in &keys {
        agent.check(key, None).await?;
    }
    let warning = submit(agent, keys.iter().map(|key| (key, None))).await?;
    let text = match volumes {
        _ if claims == 0 => format!("Deleted {name}; its replicas are stopping.\n"),
        Volumes::Keep => format!(
            "Deleted {name}; its replicas are stopping. Its volumes remain until you add \
             --volumes.\n"
        ),
        Volumes::Delete => format!("Deleted {name} and its volumes.\n"),
    };
    Ok(Report {
        text: text + warning,
        json: json!({"name": name, "deleted": workload_names(&keys)}),
    })
}

/// The objects of a project that a deletion includes.
fn owned(agent: &Agent, project: &str, volumes: Volumes) -> Vec<Key> {
    let store = agent.store.borrow();
    let all = store
        .versions
        .iter()
        .filter(|(key, version)| owns(project, key, &version.manifest));
    all.map(|(key, _)| key.clone())
        .filter(|key| key.kind != Kind::Claim || volumes == Volumes::Delete)
        .collect()
}

async fn require_permitted(agent: &Agent, project: &Project, gone: &[Key]) -> Result<()> {
    let mut problems = vec![];
    for (key, content) in &project.objects {
        problems.extend(
            agent
                .check(key, Some(content))
                .await
                .err()
                .map(|error| error.to_string()),
        );
        if key.kind != Kind::Claim
            && agent
                .manifest(key)
                .is_some_and(|old| !owns(&project.name, key, &old))
        {
            problems.push(format!(
                "{} does not come from a Compose file: delete it, or use --project-name",
                key.name
            ));
        }
    }
    for key in gone {
        problems.extend(
            agent
                .check(key, None)
                .await
                .err()
                .map(|error| error.to_string()),
        );
    }
    let missing = project
        .external
        .iter()
        .filter(|key| agent.manifest(key).is_none());
    problems.extend(missing.map(|key| {
        format!(
            "the volume {} does not exist: replace `external` with `name`",
            key.name
        )
    }));
    problems.dedup();
    ensure!(
        problems.is_empty(),
        "nothing has changed:\n  {}",
        problems.join("\n  ")
    );
    Ok(())
}

/// Whether a workload must be created again. As in Compose, `up` starts the services that have
/// ended.
fn must_start_over(agent: &Agent, key: &Key, content: &Content) -> bool {
    let old = agent.manifest(key).map(|manifest| manifest.content);
    let (Some(Content::Workload(old)), Content::Workload(new)) = (old, content) else {
        return false;
    };
    let has_ended = |replica: &work_model::Replica| {
        replica.workload == key.name && matches!(replica.phase, Phase::Succeeded | Phase::Failed)
    };
    std::mem::discriminant(&old.mode) != std::mem::discriminant(&new.mode)
        || agent.state.borrow().replicas.iter().any(has_ended)
}

/// Makes all changes at once, because each waits for its copies. Returns a warning, which may be
/// empty.
async fn submit<'a>(
    agent: &Agent,
    changes: impl Iterator<Item = (&'a Key, Option<&'a Content>)>,
) -> Result<&'static str> {
    let change = |(key, content): (&'a Key, Option<&Content>)| {
        agent.submit(
            key,
            content.map(|content| Manifest {
                content: content.clone(),
                kubernetes: None,
                reach: None,
            }),
            Change::Whole,
        )
    };
    let copies: Result<Vec<_>, _> = join_all(changes.map(change)).await.into_iter().collect();
    let copies = copies.context("the change is incomplete: repeat the command")?;
    Ok(if copies.iter().any(Vec::is_empty) {
        "No other machine has this change yet: keep this one on."
    } else {
        ""
    })
}

fn workload_names(keys: &[Key]) -> Vec<&str> {
    keys.iter()
        .filter(|key| key.kind == Kind::Workload)
        .map(|key| &*key.name)
        .collect()
}
