//! The spare directory of a state directory. It is below `/run`, and holds the files that a full or read-only disk has
//! rejected. It survives a restart of the node, but not a reboot.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};

use super::{durable, socket};
use crate::paths::RUN_ROOT;

/// The spare directory of `state_dir`, if it exists and only the owner of `state_dir` can enter it.
#[must_use]
pub fn find(state_dir: &Path) -> Option<PathBuf> {
    let state = fs::metadata(state_dir).ok()?;
    let path = path_of(state_dir, &state).ok()?;
    let spare = fs::symlink_metadata(&path).ok()?;
    let is_private = spare.mode() & 0o777 == 0o700;
    (spare.is_dir() && is_private && spare.uid() == state.uid()).then_some(path)
}

/// Returns the spare directory of `state_dir`, and creates it if necessary.
///
/// # Errors
/// The system's, or [`io::ErrorKind::AlreadyExists`] if another user has taken its place.
pub fn create(state_dir: &Path) -> io::Result<PathBuf> {
    socket::create_directory(Path::new(RUN_ROOT))?;
    durable::create_directory(&path_of(state_dir, &fs::metadata(state_dir)?)?, 0o700)?;
    find(state_dir).ok_or_else(|| io::ErrorKind::AlreadyExists.into())
}

/// Containers may share `/run` and use the same path for different directories, so the path alone is not enough.
fn path_of(state_dir: &Path, state: &Metadata) -> io::Result<PathBuf> {
    let key =
        format!("{} {} {} {}", state.dev(), state.ino(), state.uid(), state_dir.canonicalize()?.display());
    let hash = digest(&SHA256, key.as_bytes());
    let name: String = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    Ok(Path::new(RUN_ROOT).join(format!("unsaved-{name}")))
}
