//! Turns a Compose file into the objects of `hopmesh-work`. `addons/work/compose.md` describes it
//! for users.
//!
//! 1. `document` parses the YAML, and replaces its `variables`.
//! 2. `keys` gives each key to `docker-compose-types` separately, so that one mistake hides no
//!    other.
//! 3. `service` builds a workload, with its `container`, `mounts` and `network`.
//!
//! **Must never** ignore a key that changes how a service behaves: a key that no module takes is a
//! problem.

mod container;
mod document;
mod keys;
mod limits;
mod mounts;
mod network;
mod service;
mod units;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use serde_norway::Value;
use work_model::{Content, Key, Kind, Labels, Manifest};

use document::Document;
use keys::{Keys, Problems};
use mounts::Sources;
use service::Service;

/// The labels of a replica, as Docker names them.
const PROJECT_LABEL: &str = "com.docker.compose.project";
const SERVICE_LABEL: &str = "com.docker.compose.service";

/// The inputs besides the file.
pub struct Settings {
    /// The project's name, if the user has given one.
    pub name: Option<String>,
    /// The variables of the user's shell.
    pub variables: Labels,
    /// [`work_model::Workload::grace_s`].
    pub grace_s: u32,
    /// Checks an object. Each line of the error is a problem.
    pub check: fn(&Key, &Content) -> Result<()>,
}

/// The objects of one Compose file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Project {
    /// The name, which is also the namespace.
    pub name: String,
    /// The workloads, services and claims.
    pub objects: Vec<(Key, Content)>,
    /// The claims that must exist already.
    pub external: Vec<Key>,
    /// The differences from Docker that concern this file, as sentences.
    pub notes: BTreeSet<String>,
}

/// Reads a Compose file, and the files that it names.
///
/// # Errors
/// All problems of the file, one in each line.
pub fn load(path: &Path, settings: &Settings) -> Result<Project> {
    let problems = Problems::default();
    let mut document = Document::read(path, &settings.variables, &problems)?;
    let name = problems
        .note("name", document.name(settings.name.as_deref()))
        .unwrap_or("project".into());
    let mut project = Project {
        name,
        ..Project::default()
    };
    let mut top = Keys::new("", std::mem::take(&mut document.tree), &problems);
    top.ignore(&["name", "version"]);
    let sources = Sources::read(&mut top, &document, &project.name);
    let networks = network::declared(&mut top, &mut project);
    let mut services = BTreeMap::new();
    for (name, mut keys) in top.sections("services") {
        if service::is_active(&mut keys, &document) {
            let service = Service::read(&name, &mut keys, &sources, &networks, &mut project);
            services.insert(name, service);
            keys.finish();
        }
    }
    top.finish();
    problems.note(
        "services",
        services
            .keys()
            .next()
            .ok_or(anyhow!("the file has none that is active")),
    );
    service::connect(&mut services, &project.name, &problems);
    for (name, service) in services {
        let place = format!("services.{name}");
        for (key, content) in service.into_objects(&project.name, settings.grace_s) {
            problems.note(&place, (settings.check)(&key, &content));
            problems.note(&place, project.add(key, content));
        }
    }
    problems.finish(path).map(|()| project)
}

/// The name of the project of a file, even if the file has problems.
///
/// # Errors
/// If the file is not YAML, or the name is invalid.
pub fn name_of(path: &Path, variables: &Labels) -> Result<String> {
    Document::read(path, variables, &Problems::default())?.name(None)
}

/// The namespace of a project.
///
/// # Errors
/// If the name cannot be a namespace.
pub fn namespace(name: &str) -> Result<String> {
    let namespace = label(name);
    ensure!(
        !["", "default"].contains(&namespace.as_str()),
        "a project cannot have the name {name:?}: choose another with --project-name"
    );
    Ok(namespace)
}

/// Whether an object comes from a Compose file of this project. kubectl may have put others into
/// its namespace.
pub fn owns(project: &str, key: &Key, manifest: &Manifest) -> bool {
    let is_labelled = |labels: &Labels| {
        labels
            .get(PROJECT_LABEL)
            .is_some_and(|name| name == project)
    };
    Key::split(&key.name).1 == project
        && match &manifest.content {
            Content::Workload(workload) => is_labelled(&workload.template.labels),
            Content::Service { selector, .. } => is_labelled(selector),
            Content::Empty => key.kind == Kind::Claim && manifest.kubernetes.is_none(),
            Content::Data(_) | Content::Node { .. } | Content::Policy { .. } => false,
        }
}

impl Project {
    /// Whether an object of this project is a name that one of the file's services no longer has.
    pub fn has_dropped(&self, key: &Key, content: &Content) -> bool {
        let Content::Service { selector, .. } = content else {
            return false;
        };
        let workload = selector
            .get(SERVICE_LABEL)
            .map(|service| self::key(Kind::Workload, service, &self.name));
        !self.has(key) && workload.is_some_and(|workload| self.has(&workload))
    }

    /// Whether the file defines an object.
    pub fn has(&self, key: &Key) -> bool {
        self.objects.iter().any(|(known, _)| known == key)
    }

    fn add(&mut self, key: Key, content: Content) -> Result<()> {
        let is_new = !self.has(&key);
        let name = Key::split(&key.name).0;
        ensure!(
            is_new || key.kind == Kind::Claim,
            "another service also has the name {name}: rename one"
        );
        self.objects.extend(is_new.then_some((key, content)));
        Ok(())
    }
}

/// The key of an object of a project.
fn key(kind: Kind, name: &str, project: &str) -> Key {
    Key {
        kind,
        name: format!("{}--{project}", label(name)),
    }
}

/// Makes a name a DNS label without `--`.
fn label(name: &str) -> String {
    let words = name
        .split(|letter: char| !letter.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// A value that is not empty or false.
fn is_set(value: &Value) -> bool {
    !value.is_null()
        && !matches!(value.as_str(), Some("" | "false"))
        && value.as_sequence().is_none_or(|list| !list.is_empty())
}
