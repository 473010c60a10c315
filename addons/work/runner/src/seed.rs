//! Gives an empty volume the files that the image has at its path, as Docker does.
//!
//! The files are first copied to a place that no pod sees. A complete copy gets the name
//! [`complete`], and is then moved into the volume. A start finishes a move that was interrupted.

use std::fs::{DirBuilder, File, set_permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use sdk::durable::rename_new;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use crate::libpod::call;
use crate::limits::FREE_SPACE_INTERVAL;
use crate::offer::{self, FreeSpace};
use crate::podman::remove;
use crate::rootfs::Rootfs;
use crate::specification::specification;
use crate::task::Task;
use crate::{name, volumes};

/// Fills the volumes of a container that are seeded and still empty. `image` is podman's
/// description of it.
pub(crate) async fn seed(task: &Task, image: &Value) -> Result<()> {
    for (_, _, top) in volumes::sources(task).filter(|(_, volume, _)| volume.sub_path.is_none()) {
        publish(&top).await?;
    }

    let is_new = |(_, volume, top): &(&str, &work_model::Volume, PathBuf)| {
        volume.is_seeded
            && volume.sub_path.is_none()
            && volumes::stored(&task.name, volume).is_some()
            && is_empty(top)
    };
    let new: Vec<_> = volumes::sources(task).filter(is_new).collect();
    if new.is_empty() {
        return Ok(());
    }
    // This container never starts, so nothing changes its files.
    let mut unmounted = specification(task, image)?;
    unmounted["mounts"] = json!([]);
    unmounted["volumes"] = json!([]);
    call("POST", "containers/create", unmounted).await?;
    let copied = async {
        let root = Rootfs::mount(task).await?;
        // The offer's measurement stops only running replicas, and each volume can be a copy of the
        // whole image.
        let room = offer::require_room(&task.name.network)?;
        let free = FreeSpace::now(&task.name.network);
        for (path, _, top) in new {
            copy(&root, path, &top, &task.id(), || free.consumed() <= room)
                .await
                .with_context(|| format!("cannot copy the image's {path}"))?;
        }
        anyhow::Ok(())
    };
    copied.await.and(remove(&task.id()).await)
}

/// Copies to a place that no pod sees, because another pod of the same claim could put links in the
/// way.
async fn copy(
    root: &Rootfs,
    path: &str,
    top: &Path,
    container: &str,
    fits: impl Fn() -> bool,
) -> Result<()> {
    let Some(source) = root.directory(path.as_ref())? else {
        return Ok(());
    };
    if top.exists() && is_empty(&volumes::reopened(&source)) {
        return Ok(());
    }
    let partial = top.with_file_name(format!(".{container}"));
    name::remove(partial.clone()).await?;
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&partial)?;
    let mut cp = Command::new("cp");
    cp.current_dir(volumes::reopened(&source)).args([
        "-RP",
        "--preserve=mode,ownership,timestamps,links",
        ".",
    ]);
    let mut cp = cp.arg(&partial).kill_on_drop(true).spawn()?;
    while fits() && timeout(FREE_SPACE_INTERVAL, cp.wait()).await.is_err() {}
    let _has_ended = cp.kill().await;
    let is_copied = cp.wait().await?.success() && fits();
    if is_copied {
        volumes::remove_devices(&partial).await?;
        let copied = File::open(&partial)?;
        tokio::task::spawn_blocking(move || rustix::fs::syncfs(copied)).await??;
        if is_empty(top) {
            let _another_pod_was_first = rename_new(&partial, &complete(top));
        }
        publish(top).await?;
    }
    name::remove(partial).await?;
    ensure!(
        is_copied,
        "it does not fit: raise `work offer --disk`, or free the disk"
    );
    Ok(())
}

/// Moves a complete copy into its volume, if there is one. Nothing is replaced, because another pod
/// may already have mounted the empty volume.
async fn publish(top: &Path) -> Result<()> {
    let copy = complete(top);
    if !copy.exists() || rename_new(&copy, top).is_ok() {
        return Ok(());
    }
    let original = copy.metadata()?;
    chown(top, Some(original.uid()), Some(original.gid()))?;
    set_permissions(top, original.permissions())?;
    for entry in copy.read_dir()? {
        let entry = entry?;
        match rename_new(&entry.path(), &top.join(entry.file_name())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            moved => moved.context("cannot move the image's files into the volume")?,
        }
    }
    name::remove(copy).await
}

/// The place of a complete copy for a volume. No volume's name begins with a dot.
fn complete(top: &Path) -> PathBuf {
    let name = top.file_name().unwrap_or_default().to_string_lossy();
    top.with_file_name(format!(".seed.{name}"))
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().into_iter().flatten().next().is_none()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_move_that_was_interrupted_is_finished_and_replaces_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().join("claim");
        fs::create_dir(&top).unwrap();
        fs::write(top.join("moved"), "changed").unwrap();
        fs::create_dir(complete(&top)).unwrap();
        for name in ["moved", "left"] {
            fs::write(complete(&top).join(name), "original").unwrap();
        }

        publish(&top).await.unwrap();

        let read = |name| fs::read_to_string(top.join(name)).unwrap();
        assert_eq!(["moved", "left"].map(read), ["changed", "original"]);
        assert!(!complete(&top).exists());
    }
}
