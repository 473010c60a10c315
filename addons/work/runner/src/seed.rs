//! Gives an empty volume the files that the image has at its path, as Docker does.

use std::fs::{DirBuilder, File, set_permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::Path;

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
    let is_new = |(_, volume, top): &(&str, &work_model::Volume, std::path::PathBuf)| {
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
        let partial = partial.clone();
        let top = top.to_owned();
        tokio::task::spawn_blocking(move || publish(&partial, &top)).await??;
    }
    name::remove(partial).await?;
    ensure!(
        is_copied,
        "it does not fit: raise `work offer --disk`, or free the disk"
    );
    Ok(())
}

/// Moves the copy into the volume, and replaces nothing. Another pod may already have mounted the
/// empty volume.
fn publish(partial: &Path, top: &Path) -> Result<()> {
    rustix::fs::syncfs(File::open(partial)?)?;
    if rename_new(partial, top).is_err() && is_empty(top) {
        let original = partial.metadata()?;
        chown(top, Some(original.uid()), Some(original.gid()))?;
        set_permissions(top, original.permissions())?;
        for entry in partial.read_dir()? {
            let entry = entry?;
            let _another_pod_was_first = rename_new(&entry.path(), &top.join(entry.file_name()));
        }
    }
    Ok(())
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().into_iter().flatten().next().is_none()
}
