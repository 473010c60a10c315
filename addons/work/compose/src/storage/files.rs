//! The read-only files that are copied into a manifest.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use data_encoding::BASE64;
use work_model::Container;

use super::utf8;
use crate::document::read;
use crate::limits::{ENTRIES_MAX, FILES_BYTES_MAX};

pub(super) struct File {
    pub(super) target: String,
    pub(super) content: Vec<u8>,
    /// The permission bits. By default, all users can read the file.
    pub(super) mode: Option<u32>,
}

impl File {
    pub(super) fn new(target: String, content: Vec<u8>) -> Self {
        Self {
            target,
            content,
            mode: None,
        }
    }

    pub(super) fn add_to(self, container: &mut Container) -> Result<()> {
        ensure!(
            has_room(container, self.content.len() as u64),
            "the files exceed {} MiB: put them into the image",
            FILES_BYTES_MAX >> 20
        );
        container
            .modes
            .insert(self.target.clone(), self.mode.unwrap_or(0o444));
        container
            .files
            .insert(self.target, BASE64.encode(&self.content));
        Ok(())
    }
}

/// The container with a copy of a file or folder of the project, except for the `skipped` parts.
/// `None` if the source is missing or too large.
pub(super) fn with_copy(
    container: &Container,
    (source, target): (&Path, &Path),
    project_folder: &Path,
    skipped: &[PathBuf],
) -> Result<Option<Container>> {
    if !source.exists() {
        return Ok(None);
    }
    let mut container = container.clone();
    let mut pending = vec![(source.to_owned(), target.to_owned())];
    while let Some((from, to)) = pending.pop() {
        if skipped.contains(&from) {
            continue;
        }
        let real = resolve_within(&from, project_folder)?;
        let metadata = real.metadata()?;
        if metadata.is_dir() {
            container.directories.insert(utf8(&to)?);
            for entry in real.read_dir()?.take(ENTRIES_MAX) {
                let name = entry?.file_name();
                pending.push((real.join(&name), to.join(name)));
            }
        } else if has_room(&container, metadata.len()) {
            // Entry points such as that of PostgreSQL source a script unless it is executable.
            let mode = (metadata.mode() & 0o111 != 0).then_some(0o555);
            File {
                mode,
                ..File::new(utf8(&to)?, read(&real)?)
            }
            .add_to(&mut container)?;
        } else {
            return Ok(None);
        }
        if container.files.len() + container.directories.len() + pending.len() > ENTRIES_MAX {
            return Ok(None);
        }
    }
    Ok(Some(container))
}

/// A link must not send another file of the submitter to the replica.
fn resolve_within(path: &Path, folder: &Path) -> Result<PathBuf> {
    let real = path.canonicalize().ok();
    real.filter(|real| real.starts_with(folder))
        .with_context(|| {
            format!(
                "{} leads out of the project's folder: replace the link with a copy",
                path.display()
            )
        })
}

fn has_room(container: &Container, bytes: u64) -> bool {
    let used: usize = container
        .files
        .values()
        .map(|text| text.len() / 4 * 3)
        .sum();
    bytes <= FILES_BYTES_MAX.saturating_sub(used) as u64
}
