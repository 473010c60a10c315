//! Reads whole Compose files, and compares the objects with Compose's reference.

mod documents;
mod groups;
mod names;
mod paths;
mod problems;
mod services;
mod volumes;

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use tempfile::TempDir;
use work_compose::{Project, Settings, default_files, load};
use work_model::{Container, Content, Key, Kind, Workload};

/// A project's folder `My_Shop`, in a temporary one.
struct Shop {
    path: PathBuf,
    _root: TempDir,
}

impl Shop {
    fn new(files: &[(&str, &str)]) -> Self {
        let root = tempfile::tempdir().expect("there is a temporary folder");
        let real = root.path().canonicalize().expect("it exists");
        let shop = Self {
            path: real.join("My_Shop"),
            _root: root,
        };
        for (name, content) in files {
            shop.write(name, content);
        }
        shop
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.path.join(name);
        fs::create_dir_all(path.parent().expect("it is absolute")).expect("it is writable");
        fs::write(path, content).expect("it is writable");
    }

    /// The shell has `HOME`, `FROM_SHELL` and an empty `EMPTY`.
    fn load(&self, yaml: &str) -> Result<Project> {
        self.write("compose.yaml", yaml);
        let variables = [
            ("HOME", "/home/ann"),
            ("FROM_SHELL", "shell"),
            ("EMPTY", ""),
        ];
        let check = |key: &Key, _: &Content| {
            ensure!(!key.name.starts_with("invalid"), "the agent refuses it");
            Ok(())
        };
        let settings = Settings {
            name: None,
            variables: variables
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            grace_s: 60,
            check,
        };
        load(&default_files(&self.path)?, &settings)
    }

    fn problems(&self, yaml: &str) -> String {
        format!("{:#}", self.load(yaml).expect_err(yaml))
    }
}

fn try_load(yaml: &str, others: &[(&str, &str)]) -> Result<Project> {
    Shop::new(others).load(yaml)
}

fn project(yaml: &str) -> Project {
    try_load(yaml, &[]).expect(yaml)
}

fn problems(yaml: &str) -> String {
    Shop::new(&[]).problems(yaml)
}

/// A file whose only service `a` has an image and these keys.
fn one(keys: &str) -> String {
    format!("services: {{a: {{image: box, {keys}}}}}")
}

fn object<'a>(project: &'a Project, kind: Kind, name: &str) -> &'a Content {
    let key = Key {
        kind,
        name: format!("{name}--{}", project.name),
    };
    let found = project.objects.iter().find(|(known, _)| *known == key);
    &found.expect("the project has this object").1
}

/// The sorted names of the objects of one kind.
fn names(project: &Project, kind: Kind) -> Vec<&str> {
    let keys = project.objects.iter().map(|(key, _)| key);
    let mut names: Vec<_> = keys
        .filter(|key| key.kind == kind)
        .map(|key| &*key.name)
        .collect();
    names.sort_unstable();
    names
}

fn workload(project: &Project, name: &str) -> Workload {
    let Content::Workload(workload) = object(project, Kind::Workload, name) else {
        unreachable!()
    };
    (**workload).clone()
}

fn container_of(project: &Project, service: &str) -> Container {
    workload(project, service).template.containers.remove(0)
}

/// The container of the service `a`.
fn container(project: &Project) -> Container {
    container_of(project, "a")
}

#[track_caller]
fn assert_note(project: &Project, part: &str) {
    let notes = &project.notes;
    assert!(
        notes.iter().any(|note| note.contains(part)),
        "{part} is missing in {notes:#?}"
    );
}
