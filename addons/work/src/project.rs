//! `hopmesh work up` and `down`: the objects of a Compose project, changed together.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, ensure};
use futures_util::future::join_all;
use serde_json::json;
use work_compose::{Project, Settings, owns};
use work_model::{Cluster, Content, Key, Kind, Labels, Manifest, Phase};

use crate::agent::Agent;
use crate::commands::{Report, Request};
use crate::limits::GRACE_DEFAULT_S;
use crate::objects::Change;
use crate::validation::check_submitted;

/// The files that Compose looks for, in its order.
const FILE_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// Selects a project.
#[derive(Debug, clap::Args)]
pub(crate) struct Selection {
    /// The Compose file [default: compose.yaml]
    file: Option<PathBuf>,
    /// Name of the project [default: the file's `name`, or its folder]
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
}

/// What `down` does with the volumes.
#[derive(Clone, Copy, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Volumes {
    Keep,
    Delete,
}

impl Selection {
    pub(crate) fn up(self) -> Result<Request> {
        let file = self.file()?;
        let settings = Settings {
            name: self.project_name,
            variables: variables(),
            grace_s: GRACE_DEFAULT_S,
            check: check_submitted,
        };
        Ok(Request::Up(work_compose::load(&file, &settings)?))
    }

    pub(crate) fn down(self, volumes: Volumes) -> Result<Request> {
        let name = match &self.project_name {
            Some(name) => work_compose::namespace(name)?,
            None => work_compose::name_of(&self.file()?, &variables())?,
        };
        Ok(Request::Down(name, volumes))
    }

    fn file(&self) -> Result<PathBuf> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let file = FILE_NAMES
            .into_iter()
            .map(PathBuf::from)
            .find(|file| file.exists());
        let file = file.context("this folder has no compose.yaml: name the file")?;
        let mut overrides = ["override.yaml", "override.yml"]
            .map(|end| file.with_extension(end))
            .into_iter();
        let found = overrides.find(|other| other.exists());
        found.map_or(Ok(file), |other| {
            Err(anyhow!(
                "{} would be ignored: name one file, such as the output of `docker compose config`",
                other.display()
            ))
        })
    }
}

fn variables() -> Labels {
    std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect()
}

/// Changes nothing unless this machine may make all changes.
pub(crate) async fn up(agent: &Agent, project: Project) -> Result<Report> {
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
    text.extend(project.notes.iter().map(|note| format!("{note}\n")));
    let json = json!({"name": project.name, "workloads": submitted, "orphans": orphans, "notes": project.notes});
    Report { text, json }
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
