//! A project belongs to one Compose file on one machine.
//!
//! Its name counts in the whole network, but usually is only that of the file's folder. So each of
//! its objects records the location, and a command with another file changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use work_compose::{Project, owns};
use work_model::{Cluster, Container, Content, Key, Kind, Location, Origin, Workload};

use super::{Target, Volumes, owned, submit, workloads};
use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::images::repository;
use crate::objects::{Change, workload_key};
use crate::volumes::register::slot_of;

/// Fails if a command would use, replace or delete something that does not come from its file.
pub(crate) async fn require(agent: &Agent, target: &Target) -> Result<()> {
    agent.load_grants().await?;
    let project = &target.project;
    let name = &project.name;
    let Some(own) = location(agent, target).filter(|_| !target.takes_over) else {
        return Ok(());
    };

    let store = agent.store.borrow();
    let is_missing = |key: &&Key| store.exists(key) && !store.versions.contains_key(key);
    if let Some(Key { name, .. }) = project.objects.iter().map(|(key, _)| key).find(is_missing) {
        agent.access.require(&agent.node.id, DEPLOY, name)?;
        bail!(
            "the manifest of {name} has not arrived: switch on a machine that has it, or add \
             --take-over to replace it"
        );
    }

    let advice = "For another application, choose another name with --project-name. If it is the \
                  same application, add --take-over";
    let recorded = recorded_locations(agent, name);
    if let Some(other) = recorded.iter().find(|other| !is_same(other, &own)) {
        let Location { path, machine, .. } = other;
        bail!(
            "the project {name} belongs to {path} on {machine}, so nothing has changed. {advice}"
        );
    }

    let mut strangers = foreign_volumes(agent, project);
    if recorded.is_empty() && !is_recognised(agent, project) {
        let keys = owned(agent, name, Volumes::Delete);
        strangers.extend(keys.into_iter().map(|key| key.name));
    }
    ensure!(
        strangers.is_empty(),
        "{} may not come from this file, so nothing has changed. {advice}",
        Vec::from_iter(strangers).join(", ")
    );
    Ok(())
}

/// Gives the command's location to the existing objects of its project, after [`require`]. Returns
/// the origin for new objects.
pub(crate) async fn record(agent: &Agent, target: &Target) -> Result<Option<Origin>> {
    let project = &target.project;
    let Some(own) = location(agent, target) else {
        let recorded = recorded_locations(agent, &project.name);
        return Ok(recorded.into_iter().next().map(Origin::File));
    };

    let mut keys = BTreeSet::from_iter(owned(agent, &project.name, Volumes::Delete));
    keys.extend(claims(project).cloned());
    let mut changes = vec![];
    for key in &keys {
        if let Some(mut manifest) = agent.manifest(key)
            && !matches!(&manifest.origin, Some(Origin::File(old)) if is_same(old, &own))
        {
            agent.check(key, None).await?;
            manifest.origin = Some(Origin::File(own.clone()));
            changes.push((key, Some(manifest)));
        }
    }
    submit(agent, changes.into_iter(), Change::Edit).await?;
    Ok(Some(Origin::File(own)))
}

/// The names under which the replicas of a project can have volumes of their own. Another object of
/// the project keeps the name of a service whose workload has been deleted.
pub(super) fn service_names(agent: &Agent, project: &str) -> Vec<String> {
    let keys = owned(agent, project, Volumes::Delete);
    let is_foreign = |name: &String| {
        let workload = workload_key(name);
        agent.store.borrow().exists(&workload) && !keys.contains(&workload)
    };
    let of_services = keys.iter().filter(|key| key.kind != Kind::Claim);
    let names = of_services.map(|key| key.name.clone());
    names.filter(|name| !is_foreign(name)).collect()
}

fn location(agent: &Agent, target: &Target) -> Option<Location> {
    Some(Location {
        path: target.path.clone()?,
        disk: agent.settings.borrow().disk,
        machine: agent.mirror.borrow().node_name.clone(),
    })
}

fn is_same(one: &Location, other: &Location) -> bool {
    (one.disk, &one.path) == (other.disk, &other.path)
}

/// The location of each object that has one. They differ only after concurrent commands.
fn recorded_locations(agent: &Agent, project: &str) -> Vec<Location> {
    let store = agent.store.borrow();
    let location = |key: &Key| match store.versions[key].manifest.origin()? {
        Origin::File(location) => Some(location.clone()),
        Origin::Command => None,
    };
    let keys = owned(agent, project, Volumes::Delete);
    keys.iter().filter_map(location).collect()
}

/// The existing volumes that the file's services would mount, although no Compose file of this
/// project has made them.
fn foreign_volumes(agent: &Agent, project: &Project) -> BTreeSet<String> {
    let is_foreign = |key: &&Key| {
        let manifest = agent.manifest(key);
        manifest.is_some_and(|manifest| !owns(&project.name, key, &manifest))
    };
    let foreign_claims = claims(project).filter(is_foreign);
    let mut names = BTreeSet::from_iter(foreign_claims.map(|key| key.name.clone()));

    let known = service_names(agent, &project.name);
    for entry in agent.visible_volumes() {
        if let Some((workload, _)) = slot_of(&entry.volume)
            && project.has(&workload_key(workload))
            && !known.iter().any(|name| name == workload)
        {
            names.insert(entry.volume.name.clone());
        }
    }
    names
}

/// Whether the stored objects of a project, which record no location, evidently come from this
/// file: this machine has submitted them, and the file has the same containers and volumes.
fn is_recognised(agent: &Agent, project: &Project) -> bool {
    let store = agent.store.borrow();
    let keys = owned(agent, &project.name, Volumes::Delete);
    let stored = keys.iter().filter_map(|key| {
        let Content::Workload(workload) = &store.versions[key].manifest.content else {
            return None;
        };
        Some((key.name.as_str(), &**workload))
    });
    let stored = without_versions(stored);

    !stored.is_empty()
        && stored == without_versions(workloads(project))
        && keys.iter().any(|key| store.submitted.contains(key))
        && keys
            .iter()
            .all(|key| key.kind != Kind::Claim || project.has(key))
}

/// The containers of each workload, without the tags and digests of their images.
fn without_versions<'a>(
    workloads: impl Iterator<Item = (&'a str, &'a Workload)>,
) -> BTreeMap<&'a str, Vec<Container>> {
    let plain = |container: &Container| Container {
        image: container.image.as_deref().map(|it| repository(it).into()),
        ..container.clone()
    };
    let containers = |workload: &Workload| workload.template.containers.iter().map(plain).collect();
    workloads.map(|(name, it)| (name, containers(it))).collect()
}

/// The claims of a file that belong to its project. Those with their own `name` are shared.
fn claims(project: &Project) -> impl Iterator<Item = &Key> {
    let keys = project.objects.iter().map(|(key, _)| key);
    keys.filter(|key| key.kind == Kind::Claim && Key::split(&key.name).1 == project.name)
}
