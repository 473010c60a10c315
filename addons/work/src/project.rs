//! `hopmesh work up` and `down`: the objects of a Compose project, changed together.

pub(crate) mod origin;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use work_compose::{Project, owns};
use work_model::{
    Cluster, Content, Key, Kind, Manifest, NodeId, Origin, Phase, PortRange, Workload,
};
use work_runtime::channel::Output;

use crate::agent::Agent;
use crate::commands::Report;
use crate::objects::Change;
use crate::pull;
use crate::volumes::groups::takers;
use crate::volumes::listing;

/// The project that a command means, and the place of its files.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Target {
    /// For `down`, it may have only a name.
    pub(crate) project: Project,
    /// [`work_model::Location::path`]. It is absent if `down` has got a name instead of files.
    pub(crate) path: Option<String>,
    /// Whether the user wants the project even if it comes from elsewhere.
    pub(crate) takes_over: bool,
}

/// What `down` does with the volumes.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Volumes {
    Keep,
    Delete,
}

/// Creates the claims of a project, and chooses a machine for each seed whose volume has no data.
pub(crate) async fn prepare(agent: &Agent, mut target: Target) -> Result<Report> {
    origin::require(agent, &target).await?;
    drop_impossible_companions(agent, &mut target.project);
    let project = &target.project;
    require_permitted(agent, project, &[]).await?;

    let mut holders = holders(agent, project);
    let mut seeds = project.seeds.clone();
    seeds.retain(|seed| !holders.contains_key(seed.claim.name.as_str()));
    let mut placed = vec![];
    for seed in &seeds {
        let claim = seed.claim.name.as_str();
        let node = machine_for(agent, project, claim, &holders)
            .with_context(|| format!("no machine can take a copy of {}", seed.path.display()))?;
        placed.push((seed, agent.network.borrow().name_of(&node)));
        holders.insert(claim, node);
    }

    let origin = origin::record(agent, &target).await?;
    let is_new_claim = |key: &Key| key.kind == Kind::Claim && agent.manifest(key).is_none();
    let claims = project.objects.iter().filter(|(key, _)| is_new_claim(key));
    put(agent, claims, &origin).await?;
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
    let homes = users.values().flat_map(|spec| &spec.homes);
    let of_replicas = homes.flat_map(|home| home.holders.keys());
    let of_claims = claims.iter().filter_map(|claim| holders.get(claim));
    if let Some(holder) = of_claims.chain(of_replicas).next() {
        return Ok(holder.clone());
    }
    let users = Vec::from_iter(users.iter().map(|(name, spec)| (*name, spec)));
    Ok(takers(&agent.network.borrow().view, &users, |_| true)?.remove(0))
}

/// A project from version 0.2 may have its volumes on several machines. A service that gets its
/// first claim may have the volumes of its image elsewhere.
fn drop_impossible_companions(agent: &Agent, project: &mut Project) {
    let with_claims = workloads(project).filter(|(_, it)| it.claims().next().is_some());
    let homes = with_claims.flat_map(|(name, it)| agent.preview(name, it).homes);
    let machines = BTreeSet::from_iter(homes.filter_map(|it| it.holders.into_keys().next()));
    if machines.len() <= 1 {
        return;
    }

    for (_, content) in &mut project.objects {
        if let Content::Workload(workload) = content
            && !std::mem::take(&mut workload.companions).is_empty()
        {
            let note = "The volumes are not kept on one machine: `hopmesh work volumes move` \
                brings them together.";
            project.notes.insert(note.into());
        }
    }
}

/// Changes nothing unless this machine may make all changes.
pub(crate) async fn up(agent: &Agent, mut target: Target, client: &Output) -> Result<Report> {
    origin::require(agent, &target).await?;
    let Project { objects, notes, .. } = &mut target.project;
    for (key, content) in objects {
        if let Content::Workload(workload) = content {
            pull::carry_over(agent, &key.name, workload, notes, client).await;
        }
    }
    drop_impossible_companions(agent, &mut target.project);

    let project = &target.project;
    let name = &project.name;
    let is_dropped = |key: &Key| {
        agent
            .manifest(key)
            .is_some_and(|old| project.has_dropped(key, &old.content))
    };
    // As in Compose, other services stay. They may come from another file, or have another profile.
    let unlisted = owned(agent, name, Volumes::Delete)
        .into_iter()
        .filter(|key| !project.has(key));
    let (gone, orphans): (Vec<_>, Vec<_>) = unlisted.partition(is_dropped);
    require_permitted(agent, project, &gone).await?;

    let origin = origin::record(agent, &target).await?;
    let repeated = project
        .objects
        .iter()
        .filter(|(key, content)| must_start_over(agent, key, content));
    delete(agent, gone.iter().chain(repeated.map(|(key, _)| key))).await?;
    // A replica must find its volumes and the names of the others.
    let (workloads, mut others): (Vec<_>, Vec<_>) = project
        .objects
        .iter()
        .partition(|(key, _)| key.kind == Kind::Workload);
    others.retain(|(key, _)| key.kind != Kind::Claim || agent.manifest(key).is_none());
    put(agent, others, &origin).await?;
    let warning = put(agent, workloads, &origin).await?;

    let report = report(agent, project, &workload_names(&orphans));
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
        let Content::Service { ports, options, .. } = content else {
            continue;
        };
        let listed = ports.iter().map(|(port, _)| PortRange::from(*port));
        for range in listed.chain(options.ranges.clone()) {
            let protocol = if range.is_udp { "/udp" } else { "" };
            text += &format!(
                "{}.{}.internal:{range}{protocol}\n",
                key.name, agent.options.network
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

pub(crate) async fn down(
    agent: &Agent,
    target: &Target,
    volumes: Volumes,
    client: &Output,
) -> Result<Report> {
    let name = &target.project.name;
    ensure!(
        !owned(agent, name, Volumes::Delete).is_empty(),
        "there is no project {name}: `hopmesh work list` shows all workloads"
    );
    origin::require(agent, target).await?;
    for key in &owned(agent, name, volumes) {
        agent.check(key, None).await?;
    }

    let origin = origin::record(agent, target).await?;
    let services = origin::service_names(agent, name);
    let keys = owned(agent, name, Volumes::Keep);
    let mut warning = delete(agent, &keys).await?;

    // The volumes of replicas are no objects. An empty config map with the name of their service
    // keeps them in the project.
    let with_volumes = listing::with_own_volumes(agent, &services).await;
    let placeholder = |name| {
        let kind = Kind::ConfigMap;
        (Key { kind, name }, Content::Data(BTreeMap::new()))
    };
    let mut placeholders = Vec::from_iter(with_volumes.into_iter().map(placeholder));
    placeholders.retain(|(key, _)| !agent.store.borrow().exists(key));
    put(agent, &placeholders, &origin).await?;

    let storage = owned(agent, name, Volumes::Delete);
    let text = match volumes {
        _ if storage.is_empty() => format!("Deleted {name}; its replicas are stopping.\n"),
        Volumes::Keep => format!(
            "Deleted {name}; its replicas are stopping. Its volumes remain until you add \
             --volumes.\n"
        ),
        Volumes::Delete => {
            listing::delete_own_volumes(agent, &services, client).await?;
            warning = delete(agent, &storage).await?;
            format!("Deleted {name} and its volumes.\n")
        }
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
    let is_storage = |key: &Key| [Kind::Claim, Kind::ConfigMap].contains(&key.kind);
    all.map(|(key, _)| key.clone())
        .filter(|key| !is_storage(key) || volumes == Volumes::Delete)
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

async fn put<'a>(
    agent: &Agent,
    objects: impl IntoIterator<Item = &'a (Key, Content)>,
    origin: &Option<Origin>,
) -> Result<&'static str> {
    let change = |(key, content): &'a (Key, Content)| {
        let manifest = Manifest {
            content: content.clone(),
            kubernetes: None,
            reach: None,
            origin: origin.clone(),
        };
        (key, Some(manifest))
    };
    submit(agent, objects.into_iter().map(change), Change::Whole).await
}

async fn delete<'a>(
    agent: &Agent,
    keys: impl IntoIterator<Item = &'a Key>,
) -> Result<&'static str> {
    let changes = keys.into_iter().map(|key| (key, None));
    submit(agent, changes, Change::Whole).await
}

/// Makes all changes at once, because each waits for its copies. Returns a warning, which may be
/// empty.
async fn submit<'a>(
    agent: &Agent,
    changes: impl Iterator<Item = (&'a Key, Option<Manifest>)>,
    kind: Change,
) -> Result<&'static str> {
    let change = |(key, manifest)| agent.submit(key, manifest, kind);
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
