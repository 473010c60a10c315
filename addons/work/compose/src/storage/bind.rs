//! Finds out what the source of a bind mount is.

use std::path::{Component, Path, PathBuf};

use anyhow::{Result, bail, ensure};

use super::mount::Source;
use super::utf8;
use crate::document::{Document, read};
use crate::limits::PATH_BYTES_MAX;

pub(super) fn locate(written: &str, document: &Document) -> Result<Source> {
    ensure!(
        written.len() <= PATH_BYTES_MAX,
        "a path has at most {PATH_BYTES_MAX} bytes"
    );
    let path = normalize(&document.path(written)?);
    let real = resolve_links(&path);
    if real.starts_with(&document.folder) {
        Ok(Source::Project(real))
    } else if path.starts_with(&document.folder) {
        outside(&real)
    } else {
        // The replica's machine may have other links than this one.
        outside(&path)
    }
}

/// Checks a path in the project's folder. As in Docker, a missing one is an empty folder, but not
/// if it looks like a file.
pub(super) fn require_source(path: &Path, target: &Path) -> Result<()> {
    let name = path.display();
    if path.try_exists().unwrap_or(true) {
        let is_special = path.exists() && !path.is_file() && !path.is_dir();
        ensure!(
            !is_special,
            "{name} is neither a file nor a folder: move it out of the project's folder"
        );
        return Ok(());
    }
    ensure!(
        !path.ancestors().any(Path::is_symlink),
        "{name} leads through a broken link: write the path that it stands for"
    );
    let extension = path.extension().filter(|extension| *extension != "d");
    ensure!(
        extension.is_none() || extension != target.extension(),
        "{name} is missing: create it"
    );
    Ok(())
}

/// Removes `.` and `..` from an absolute path, without a look at the disk.
pub(super) fn normalize(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            result.pop();
        } else {
            result.push(part);
        }
    }
    result
}

/// Resolves the links in the part of a path that exists.
fn resolve_links(path: &Path) -> PathBuf {
    let resolve = |start: &Path| {
        Some(
            start
                .canonicalize()
                .ok()?
                .join(path.strip_prefix(start).ok()?),
        )
    };
    let real = path.ancestors().find_map(resolve);
    normalize(real.as_deref().unwrap_or(path))
}

fn outside(path: &Path) -> Result<Source> {
    let text = utf8(path)?;
    Ok(match text.as_str() {
        // These give a replica the submitter's time zone.
        "/etc/localtime" | "/etc/timezone" if path.is_file() => Source::Content(read(path)?),
        "/etc/localtime" | "/etc/timezone" => Source::Nothing,
        // Files mount these to hide a file of the image, and to get more shared memory.
        "/dev/null" => Source::Content(vec![]),
        "/dev/shm" => Source::Memory,
        "/dev" => {
            bail!("a machine does not offer all of /dev: list the `devices` that the service needs")
        }
        _ if path.starts_with("/dev") && !path.starts_with("/dev/shm") => Source::Device(text),
        _ => Source::Machine(text),
    })
}
