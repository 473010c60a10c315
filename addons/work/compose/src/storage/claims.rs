//! The volumes that replace paths in the project's folder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use work_model::{Container, Key, Kind, Volume, claim_id};

use super::mount::{Mount, Source};
use super::{claim_volume, utf8};
use crate::findings::Findings;
use crate::limits::PATH_NAME_MAX;
use crate::service::Context;
use crate::{Seed, key, label};

pub(super) struct Claims<'a> {
    project: &'a str,
    folder: &'a Path,
    /// The paths that services write to. None lies below another.
    written: Vec<PathBuf>,
    /// The names of the claims of named and anonymous volumes.
    taken: BTreeSet<String>,
    /// The paths that have become volumes so far.
    replaced: BTreeMap<PathBuf, Key>,
}

impl<'a> Claims<'a> {
    pub(super) fn new(context: &'a Context<'a>, mounts: &[&Mount]) -> Self {
        let mut written: Vec<_> = mounts.iter().copied().filter_map(written_path).collect();
        written.sort();
        written.dedup_by(|inner, outer| inner.starts_with(outer));
        let sources = mounts
            .iter()
            .map(|mount| &mount.source)
            .chain(context.declared.volumes());
        Self {
            project: context.project,
            folder: &context.document.folder,
            written,
            taken: sources.filter_map(claim_name).collect(),
            replaced: BTreeMap::new(),
        }
    }

    /// The written path that is this one, or contains it.
    pub(super) fn written_above(&self, path: &Path) -> Option<PathBuf> {
        self.written
            .iter()
            .find(|top| path.starts_with(top))
            .cloned()
    }

    pub(super) fn written_below(&self, path: &Path) -> Vec<PathBuf> {
        let below = self.written.iter().filter(|part| part.starts_with(path));
        below.cloned().collect()
    }

    /// Mounts `path` from the volume that replaces `top`.
    pub(super) fn mount(
        &mut self,
        top: &Path,
        path: &Path,
        (target, is_read_only): (&Path, bool),
        container: &mut Container,
    ) -> Result<()> {
        let claim = self.claim(top);
        // The volume of a single file holds it under its own name.
        let root = if top.is_file() {
            top.parent().unwrap_or(top)
        } else {
            top
        };
        let sub_path = utf8(path.strip_prefix(root)?)?;
        let volume = Volume {
            sub_path: (!sub_path.is_empty()).then_some(sub_path),
            is_read_only,
            ..claim_volume(&claim.name)
        };
        container.volumes.insert(utf8(target)?, volume);
        self.replaced.insert(top.into(), claim);
        Ok(())
    }

    /// Tells the user about the volumes, and returns the content that they start with.
    pub(super) fn finish(self, findings: &Findings) -> Vec<Seed> {
        let describe =
            |(path, claim): (&PathBuf, &Key)| format!("./{} ({})", self.relative(path), claim.name);
        let list: Vec<_> = self.replaced.iter().map(describe).collect();
        if !list.is_empty() {
            findings.note(format!(
                "These paths are volumes: {}. Each starts with the path's content; later changes \
                 in this folder have no effect. If all its mounts have `:ro`, `up` copies a path \
                 with small files each time instead.",
                list.join(", ")
            ));
        }
        let with_content = self
            .replaced
            .into_iter()
            .filter(|(path, _)| has_content(path));
        with_content
            .map(|(path, claim)| Seed { claim, path })
            .collect()
    }

    /// Only a path that is a free name keeps it. Others get a hash, so that no path takes the name
    /// of another, whatever the file contains later.
    fn claim(&self, path: &Path) -> Key {
        let relative = self.relative(path);
        let mut name = label(&relative);
        name.truncate(PATH_NAME_MAX);
        if name.is_empty() {
            name = "folder".into();
        }
        let plain = key(Kind::Claim, &name, self.project);
        if label(&name) == relative && !self.taken.contains(&plain.name) {
            return plain;
        }
        let hash = claim_id(&relative, 0) & 0xff_ffff;
        key(Kind::Claim, &format!("{name}-{hash:06x}"), self.project)
    }

    fn relative(&self, path: &Path) -> String {
        let relative = path.strip_prefix(self.folder).unwrap_or(path);
        relative.to_string_lossy().into()
    }
}

fn written_path(mount: &Mount) -> Option<PathBuf> {
    let Source::Project(path) = &mount.source else {
        return None;
    };
    (!mount.is_read_only).then(|| path.clone())
}

fn claim_name(source: &Source) -> Option<String> {
    let (Source::Named(volume) | Source::Anonymous(volume)) = source else {
        return None;
    };
    volume.claim.clone()
}

/// A folder that cannot be read counts, so that its import fails instead of being skipped.
fn has_content(path: &Path) -> bool {
    match path.read_dir() {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}
