//! Updates the images behind the tags of a Compose project.
//!
//! As in Docker, `pull` only fetches images, and the next `up` replaces the replicas whose image has
//! changed. Machines may have different images for a tag, so the template then names the digest.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use sdk::control::error_text;
use serde_json::json;
use work_model::{Container, Content, Manifest, NodeId, Pull, Template, Workload};
use work_runtime::Request;
use work_runtime::channel::Output;

use crate::access::{DEPLOY, HOST};
use crate::agent::Agent;
use crate::commands::{RESTARTED_AT, Report};
use crate::objects::{Change, workload_key};
use crate::operation::Operation;
use crate::project::{Target, origin};

/// The annotation that fixes the images of tags. Its value is a list of `IMAGE@DIGEST`, separated by
/// commas.
const PINS: &str = "hopmesh/images";

/// The digest that a template fixes for an image.
pub(crate) fn pinned<'a>(template: &'a Template, image: &str) -> Option<&'a str> {
    digest_in(template.annotations.get(PINS)?.split(','), image)
}

fn digest_in<'a>(pins: impl IntoIterator<Item = &'a str>, image: &str) -> Option<&'a str> {
    let mut pins = pins.into_iter().flat_map(|pin| pin.rsplit_once('@'));
    pins.find(|(name, _)| *name == image)
        .map(|(_, digest)| digest)
}

/// The image of a container, if a registry decides what it means.
fn tag(container: &Container) -> Option<&str> {
    let image = container.image.as_deref();
    image.filter(|image| container.pull != Pull::Never && !image.contains('@'))
}

pub(crate) async fn pull(agent: &Agent, target: &Target, client: &Output) -> Result<Report> {
    origin::require(agent, target).await?;
    origin::record(agent, target).await?;

    let project = &target.project;
    let mut lines = vec![];
    let mut updated = vec![];
    for (key, content) in &project.objects {
        let (Content::Workload(new), Some(mut manifest)) = (content, agent.manifest(key)) else {
            continue;
        };
        let Content::Workload(old) = &mut manifest.content else {
            continue;
        };
        old.pulled.clear();
        for image in new.template.containers.iter().filter_map(tag) {
            let digest = resolve(agent, &key.name, image, client).await?;
            if !is_running(agent, &key.name, &digest) {
                lines.push(format!("{} has a new image of {image}.", key.name));
                updated.push(&key.name);
            }
            old.pulled.push(format!("{image}@{digest}"));
        }
        agent.submit(key, Some(manifest), Change::Edit).await?;
    }

    let is_deployed = project
        .objects
        .iter()
        .any(|it| agent.manifest(&it.0).is_some());
    lines.push(match &updated[..] {
        _ if !is_deployed => "Nothing runs yet: `hopmesh work up` pulls the images.".into(),
        [] => "All images are up to date.".into(),
        _ => "`hopmesh work up` replaces the replicas.".into(),
    });
    Ok(Report {
        text: lines.join("\n"),
        json: json!({"name": project.name, "updated": updated}),
    })
}

/// Gives a workload from a Compose file the images that it should run after `up`. Its template
/// stays the same unless the file or an image has changed.
pub(crate) async fn carry_over(
    agent: &Agent,
    name: &str,
    new: &mut Workload,
    notes: &mut BTreeSet<String>,
    client: &Output,
) {
    let Some(Manifest {
        content: Content::Workload(old),
        ..
    }) = agent.manifest(&workload_key(name))
    else {
        return;
    };
    let restart = old.template.annotations.get_key_value(RESTARTED_AT);
    let restart = restart.map(|(key, time)| (key.clone(), time.clone()));
    new.template.annotations.extend(restart);

    let mut pins = vec![];
    for container in &new.template.containers {
        let Some(image) = tag(container) else {
            continue;
        };
        let latest = if container.pull == Pull::Always {
            // The new file may be the repair of a workload that no machine can run.
            let latest = resolve(agent, name, image, client).await;
            let note = |error| format!("{name} keeps its image of {image}: {}.", error_text(error));
            notes.extend(latest.as_ref().err().map(note));
            latest.ok()
        } else {
            digest_in(old.pulled.iter().map(String::as_str), image).map(Into::into)
        };
        let latest = latest.filter(|digest| !is_running(agent, name, digest));
        let digest = latest.as_deref().or(pinned(&old.template, image));
        pins.extend(digest.map(|digest| format!("{image}@{digest}")));
    }
    set_pins(&mut new.template, &pins);
}

/// Makes the next replicas run the current images of their tags. As in Kubernetes, a template from
/// kubectl follows only its pull policy.
pub(crate) async fn refresh(agent: &Agent, name: &str, manifest: &mut Manifest, client: &Output) {
    let Content::Workload(workload) = &mut manifest.content else {
        return;
    };
    let is_from_compose = work_compose::is_service(workload);
    let mut pins = vec![];
    for container in &workload.template.containers {
        if let Some(image) = tag(container).filter(|_| is_from_compose) {
            // An image that was loaded by hand has no registry.
            let latest = resolve(agent, name, image, client).await.ok();
            let digest = latest.as_deref().or(pinned(&workload.template, image));
            pins.extend(digest.map(|digest| format!("{image}@{digest}")));
        }
    }
    workload.pulled.clear();
    set_pins(&mut workload.template, &pins);
}

fn set_pins(template: &mut Template, pins: &[String]) {
    template.annotations.remove(PINS);
    if !pins.is_empty() {
        template.annotations.insert(PINS.into(), pins.join(","));
    }
}

fn is_running(agent: &Agent, workload: &str, digest: &str) -> bool {
    let state = agent.state.borrow();
    let mut replicas = state.replicas.iter().filter(|it| it.workload == workload);
    replicas.any(|it| it.is_current && it.digests.iter().any(|other| other == digest))
}

/// Lets a machine of the workload fetch the current image of a tag. Returns its digest.
async fn resolve(agent: &Agent, workload: &str, image: &str, client: &Output) -> Result<String> {
    let host = host_of(agent, workload);
    let host = host.with_context(|| {
        format!("no machine can pull for {workload}: see `hopmesh work why {workload}`")
    })?;
    client.show(format!("Pulling {image}"));
    let pull = Operation::Pull {
        workload: workload.into(),
        image: image.into(),
    };
    agent.delegate(&host, pull, client).await
}

/// A running machine that has a replica, or else one that could take one.
fn host_of(agent: &Agent, workload: &str) -> Option<NodeId> {
    let view = &agent.network.borrow().view;
    let mut verdicts = work_placement::why(view, workload);
    verdicts.retain(|verdict| {
        let has_replica = !verdict.ordinals.is_empty() && view.machines[&verdict.node].is_alive;
        has_replica || verdict.obstacle.is_none()
    });
    let best = verdicts.into_iter().max_by_key(|it| it.ordinals.len());
    best.map(|verdict| verdict.node)
}

/// See [`Operation::Pull`].
pub(crate) async fn fetch(
    agent: &Agent,
    caller: &str,
    workload: &str,
    image: String,
) -> Result<String> {
    agent.access.require(caller, DEPLOY, workload)?;
    agent.access.require(&agent.node.id, HOST, workload)?;
    ensure!(agent.settings.borrow().offer.is_some(), "it offers nothing");

    let no_digest = format!("{image} does not come from a registry");
    let pull = Request::Pull {
        image,
        policy: Pull::Always,
        logins: vec![],
    };
    let digest: Option<String> = agent.runner.call(pull).await?;
    digest.context(no_digest)
}
