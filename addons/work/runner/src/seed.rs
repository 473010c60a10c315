//! Gives a new volume the files that the image has at its path, as Docker does.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use rustix::fs::{CWD, Mode, OFlags, RenameFlags, ResolveFlags, openat2, renameat_with};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use crate::libpod::call;
use crate::limits::FREE_SPACE_INTERVAL;
use crate::offer::{self, FreeSpace};
use crate::podman::remove;
use crate::specification::specification;
use crate::task::Task;
use crate::{name, volumes};

/// Creates the volumes of a container that are seeded and do not exist yet. `image` is podman's description of it.
pub(crate) async fn seed(task: &Task, image: &Value) -> Result<()> {
    let is_new = |(_, volume, top): &(&str, &work_model::Volume, std::path::PathBuf)| {
        volume.is_seeded
            && volume.sub_path.is_none()
            && volumes::stored(&task.name, volume).is_some()
            && !top.exists()
    };
    let new: Vec<_> = volumes::sources(task).filter(is_new).collect();
    if new.is_empty() {
        return Ok(());
    }
    // This container never starts, so nothing changes its files. They have the IDs of its user namespace.
    let mut unmounted = specification(task, image)?;
    unmounted["mounts"] = json!([]);
    call("POST", "containers/create", unmounted).await?;
    let copied = async {
        let root = call("POST", &format!("containers/{}/mount", task.id()), Value::Null).await?;
        let root =
            File::open(root.as_ref().and_then(Value::as_str).context("podman cannot mount the image")?)?;
        // The offer's measurement stops only running replicas, and each volume can be a copy of the whole image.
        let room = offer::require_room(&task.name.network)?;
        let free = FreeSpace::now();
        for (path, _, top) in new {
            copy(&root, path, &top, &task.id(), || free.consumed() <= room)
                .await
                .with_context(|| format!("cannot copy the image's {path}"))?;
        }
        anyhow::Ok(())
    };
    copied.await.and(remove(&task.id()).await)
}

/// Copies to a place that no pod sees, because another pod of the same claim could put links in the way.
async fn copy(root: &File, path: &str, top: &Path, container: &str, fits: impl Fn() -> bool) -> Result<()> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let source = match openat2(
        root,
        path,
        flags,
        Mode::empty(),
        ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
    ) {
        Err(rustix::io::Errno::NOENT | rustix::io::Errno::NOTDIR) => return Ok(()),
        source => File::from(source?),
    };
    let partial = top.with_file_name(format!(".{container}"));
    name::remove(partial.clone()).await?;
    DirBuilder::new().recursive(true).mode(0o700).create(&partial)?;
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
        let copy = File::open(&partial)?;
        tokio::task::spawn_blocking(|| rustix::fs::syncfs(copy)).await??;
        let _another_pod_was_first = renameat_with(CWD, &partial, CWD, top, RenameFlags::NOREPLACE);
    }
    name::remove(partial).await?;
    ensure!(is_copied, "it does not fit: raise `work offer --disk`, or free the disk");
    Ok(())
}
