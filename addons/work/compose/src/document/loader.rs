//! Follows `extends` and `include`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_norway::Value;

use super::{Document, folder_of, merge, rebase, yaml};
use crate::findings::Findings;
use crate::keys::{Item, Keys};
use crate::limits::{COMPOSE_FILES_MAX, EXTENSIONS_MAX};

pub(super) struct Loader<'a> {
    findings: &'a Findings,
    files_read: usize,
}

/// An item of `include`.
struct Inclusion {
    files: Vec<PathBuf>,
    origin: Document,
}

impl<'a> Loader<'a> {
    pub(super) fn new(findings: &'a Findings) -> Self {
        Self {
            findings,
            files_read: 0,
        }
    }

    /// Merges files whose paths are all relative to the folder of `origin`.
    pub(super) fn read_all(&mut self, files: &[PathBuf], origin: &Document) -> Result<Value> {
        let mut merged = Value::Null;
        for file in files {
            let mut tree = self.read(file, origin)?;
            self.extend_all(&mut tree, origin);
            self.include_all(&mut merged, &mut tree, origin)?;
            merge::files(&mut merged, tree);
        }
        merge::remove_tags(&mut merged);
        Ok(merged)
    }

    fn read(&mut self, file: &Path, origin: &Document) -> Result<Value> {
        self.files_read += 1;
        ensure!(
            self.files_read <= COMPOSE_FILES_MAX,
            "a project has at most {COMPOSE_FILES_MAX} Compose files: does {} include itself?",
            file.display()
        );
        let mut tree = yaml::parse(file)?;
        yaml::interpolate(&mut tree, "", &origin.variables, self.findings);
        Ok(tree)
    }

    fn extend_all(&mut self, tree: &mut Value, origin: &Document) {
        let written = tree.clone();
        let services = tree.get_mut("services").and_then(Value::as_mapping_mut);
        for (name, service) in services.into_iter().flatten() {
            let place = format!("services.{}.extends", name.as_str().unwrap_or_default());
            let result = self.extend(service, &written, origin, 0);
            self.findings.check(&place, result);
        }
    }

    /// Replaces `extends` in a service of the file `tree` with the keys that it stands for.
    fn extend(
        &mut self,
        service: &mut Value,
        tree: &Value,
        origin: &Document,
        depth: usize,
    ) -> Result<()> {
        let Some(reference) = remove(service, "extends") else {
            return Ok(());
        };
        ensure!(
            depth < EXTENSIONS_MAX,
            "the service extends itself: remove one step of the cycle"
        );
        let name = reference.as_str().or(reference["service"].as_str());
        let name = name.context("give the name of a `service`")?;

        let mut base = match reference["file"].as_str() {
            Some(file) => self.foreign_service(&origin.path(file)?, name, origin, depth)?,
            None => self.base_service(tree, name, origin, depth)?,
        };
        merge::services(&mut base, std::mem::take(service));
        *service = base;
        Ok(())
    }

    fn foreign_service(
        &mut self,
        file: &Path,
        name: &str,
        referrer: &Document,
        depth: usize,
    ) -> Result<Value> {
        let origin = Document {
            folder: folder_of(file)?,
            ..referrer.clone()
        };
        let tree = self.read(file, &origin)?;
        let mut service = self.base_service(&tree, name, &origin, depth)?;
        rebase::service(&mut service, &origin);
        Ok(service)
    }

    fn base_service(
        &mut self,
        tree: &Value,
        name: &str,
        origin: &Document,
        depth: usize,
    ) -> Result<Value> {
        let service = tree["services"].get(name).cloned();
        let mut service = service.with_context(|| format!("there is no service {name}"))?;
        self.extend(&mut service, tree, origin, depth + 1)?;
        merge::remove_tags(&mut service);
        Ok(service)
    }

    /// Adds the projects that `tree` includes to `merged`.
    fn include_all(
        &mut self,
        merged: &mut Value,
        tree: &mut Value,
        origin: &Document,
    ) -> Result<()> {
        let list = remove(tree, "include").map(|list| ("include".into(), list));
        let mut keys = Keys::new(
            "",
            Value::Mapping(list.into_iter().collect()),
            self.findings,
        );
        for inclusion in keys.items("include", |item| Inclusion::read(item, origin)) {
            let mut included = self.read_all(&inclusion.files, &inclusion.origin)?;
            rebase::file(&mut included, &inclusion.origin);
            merge::files(merged, included);
        }
        Ok(())
    }
}

impl Inclusion {
    fn read(item: Item<'_, '_>, referrer: &Document) -> Result<Self> {
        let path = |written: String| referrer.path(&written);
        let (files, folder, variable_files) = match item {
            Item::Short(file) => (vec![referrer.path(file)?], None, vec![]),
            Item::Long(keys) => (
                keys.each("path", path),
                keys.take("project_directory", |folder| {
                    Ok(path(folder)?.canonicalize()?)
                }),
                keys.each("env_file", path),
            ),
        };
        let first = files.first().context("give the `path` of a file")?;
        let mut origin = Document {
            folder: folder.map_or_else(|| folder_of(first), Ok)?,
            variables: referrer.variables.clone(),
        };

        if variable_files.is_empty() {
            origin.read_defaults()?;
        }
        let defaults = origin.variables.read_files(&variable_files)?;
        origin.variables.add_defaults(defaults);
        Ok(Self { files, origin })
    }
}

fn remove(mapping: &mut Value, key: &str) -> Option<Value> {
    let value = mapping.as_mapping_mut()?.shift_remove(key);
    value.filter(|value| !value.is_null())
}
