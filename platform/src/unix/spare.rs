//! The spare directory of a state directory. It is below `/run`, and holds the files that a full or
//! read-only disk has rejected. It survives a restart of the node, but not a reboot. A user who may
//! not write there gets one in `/tmp`.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};

use super::folders::RUN_ROOT;
use super::{durable, socket};

/// The spare directory of `state_dir`, if it exists and only the owner of `state_dir` can enter it.
#[must_use]
pub fn find(state_dir: &Path) -> Option<PathBuf> {
    let state = fs::metadata(state_dir).ok()?;
    let is_private = |spare: Metadata| {
        spare.is_dir() && spare.mode() & 0o777 == 0o700 && spare.uid() == state.uid()
    };
    paths_of(state_dir, &state)
        .ok()?
        .into_iter()
        .find(|path| fs::symlink_metadata(path).is_ok_and(is_private))
}

/// Returns the spare directory of `state_dir`, and creates it if necessary.
///
/// # Errors
/// The system's, or [`io::ErrorKind::AlreadyExists`] if another user has taken its place.
pub fn create(state_dir: &Path) -> io::Result<PathBuf> {
    let [of_system, of_user] = paths_of(state_dir, &fs::metadata(state_dir)?)?;
    let created = socket::create_directory(Path::new(RUN_ROOT))
        .and_then(|()| durable::create_directory(&of_system, 0o700));
    match created {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            durable::create_directory(&of_user, 0o700)?
        }
        created => created?,
    }
    find(state_dir).ok_or_else(|| io::ErrorKind::AlreadyExists.into())
}

/// Containers may share `/run` and use the same path for different directories, so the path alone
/// is not enough.
fn paths_of(state_dir: &Path, state: &Metadata) -> io::Result<[PathBuf; 2]> {
    let key = format!(
        "{} {} {} {}",
        state.dev(),
        state.ino(),
        state.uid(),
        state_dir.canonicalize()?.display()
    );
    let hash = digest(&SHA256, key.as_bytes());
    let name: String = hash
        .as_ref()
        .iter()
        .take(8)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    Ok([
        Path::new(RUN_ROOT).join(format!("unsaved-{name}")),
        format!("/tmp/hopmesh-{name}").into(),
    ])
}
