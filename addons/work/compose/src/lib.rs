//! Turns Compose files into the objects of `hopmesh-work`. `addons/work/compose.md` describes it
//! for users.
//!
//! 1. `document` parses and merges the files, and replaces their `variables`.
//! 2. `service` reads each service, with its `container`, `deploy` and `network`. It takes the
//!    `keys` one by one, so that one mistake hides no other.
//! 3. `storage`, `dependency` and `group` decide what concerns several services.
//!
//! **Must never** silently ignore a key that changes how a service behaves: a key that no module
//! takes is a problem, and one without effect gets a note.

mod container;
mod dependency;
mod deploy;
mod document;
mod findings;
mod group;
mod health;
mod keys;
mod limits;
mod network;
mod ports;
mod security;
mod service;
mod storage;
mod units;
mod variables;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use work_model::{Content, Key, Kind, Labels, Manifest};

pub use document::{default_files, location};

use document::Document;
use findings::Findings;
use keys::Keys;
use service::{Context, Services};
use storage::{Declared, Storage};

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

/// The objects of one Compose project.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Project {
    /// The name, which is also the namespace.
    pub name: String,
    /// The workloads, services and claims.
    pub objects: Vec<(Key, Content)>,
    /// The claims that must exist already.
    pub external: Vec<Key>,
    /// The first content of the claims that replace paths in the project's folder.
    pub seeds: Vec<Seed>,
    /// The differences from Docker that concern this file, as sentences.
    pub notes: BTreeSet<String>,
}

/// A file or folder that `up` imports into a volume that has no data yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Seed {
    /// The claim of the volume.
    pub claim: Key,
    /// An absolute path without links. A folder's content becomes the volume's content. A file
    /// becomes the entry with its own name.
    pub path: PathBuf,
}

/// Reads Compose files, and the files that they name. A later file overrides the earlier ones.
///
/// # Errors
/// All problems of the files, one in each line.
pub fn load(files: &[PathBuf], settings: &Settings) -> Result<Project> {
    translate(files, settings).map_err(|error| match document::lookalike(files) {
        Some(cause) => anyhow::anyhow!("{error:#}\n  Perhaps the cause: {cause}"),
        None => error,
    })
}

fn translate(files: &[PathBuf], settings: &Settings) -> Result<Project> {
    let findings = Findings::default();
    let mut shell = settings.variables.clone();
    if let Some(name) = &settings.name {
        shell.insert(document::NAME_VARIABLE.into(), name.clone());
    }
    let (document, tree) = Document::read(files, shell, &findings)?;
    let name = findings.check("name", document.name());
    let mut project = Project {
        name: name.unwrap_or("project".into()),
        ..Project::default()
    };

    let top = Keys::new("", tree, &findings);
    let mut services = read_services(top, &document, &mut project, &findings);
    dependency::connect(&mut services, &project.name, &findings);
    network::assign_aliases(&mut services, &findings);
    group::keep_together(&mut services, &project, &findings);

    for service in services.into_values() {
        let place = service.place();
        deploy::note_missing_overlap(&service.workload, &place, &findings);
        for (key, content) in service.into_objects(&project.name, settings.grace_s) {
            findings.check(&place, (settings.check)(&key, &content));
            findings.check(&place, project.add(key, content));
        }
    }
    project.notes = findings.finish(files)?;
    Ok(project)
}

/// The name of the project of these files, even if they have problems.
///
/// # Errors
/// If a file is not YAML, or the name is invalid.
pub fn name_of(files: &[PathBuf], variables: &Labels) -> Result<String> {
    Document::open(files, variables.clone(), &Findings::default())?.name()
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
    let is_labelled = |labels| project_of(&key.name, labels).is_some();
    Key::split(&key.name).1 == project
        && match &manifest.content {
            Content::Workload(workload) => is_labelled(&workload.template.labels),
            Content::Service { selector, .. } => is_labelled(selector),
            Content::Empty => key.kind == Kind::Claim && manifest.origin().is_some(),
            Content::Data(_) => key.kind == Kind::ConfigMap && manifest.origin().is_some(),
            Content::Node { .. }
            | Content::Policy { .. }
            | Content::Backup(_)
            | Content::Ingress(_) => false,
        }
}

/// The project of the object or replica with this [`Key::name`] and these labels.
pub fn project_of<'a>(name: &'a str, labels: &Labels) -> Option<&'a str> {
    let namespace = Key::split(name).1;
    (labels.get(PROJECT_LABEL)? == namespace).then_some(namespace)
}

/// Whether a workload is a service of some Compose project.
pub fn is_service(workload: &work_model::Workload) -> bool {
    workload.template.labels.contains_key(PROJECT_LABEL)
}

impl Project {
    /// Whether an object of this project is a name that one of the file's services no longer has,
    /// or the placeholder that `down` has left for one of them.
    pub fn has_dropped(&self, key: &Key, content: &Content) -> bool {
        if key.kind == Kind::ConfigMap {
            return self.has(&Key {
                kind: Kind::Workload,
                name: key.name.clone(),
            });
        }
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
        if self.has(&key) {
            let name = Key::split(&key.name).0;
            ensure!(
                key.kind == Kind::Claim,
                "another service also has the name {name}: rename one"
            );
        } else if !self.external.contains(&key) {
            self.objects.push((key, content));
        }
        Ok(())
    }
}

/// Reads the active services with their storage. The project gets its seeds and external claims.
fn read_services(
    mut top: Keys<'_>,
    document: &Document,
    project: &mut Project,
    findings: &Findings,
) -> Services {
    let context = Context {
        project: &project.name,
        document,
        declared: Declared::read(&mut top, document, &project.name),
        networks: network::declared(&mut top),
    };
    let (mut services, inactive_mounts) = service::read_all(&mut top, &context);
    if services.is_empty() {
        findings.refuse("services", "the file has none that is active");
    }
    top.ignore(&["name", "version"]);
    top.finish();

    let mut storage = Storage::new(&context, &services, &inactive_mounts);
    storage.mount_all(&mut services, findings);
    project.seeds = storage.finish(findings);
    project.external = context.declared.external_claims(&services);
    services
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
