//! The directories behind volumes.
//!
//! A pod controls everything inside a volume, even while this code runs. So each step opens one
//! name without following a link, and continues with the descriptor.

use std::fs::{self, DirBuilder, File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::fs::{Mode, OFlags, open};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind, unmount};
use tokio::task::spawn_blocking;
use work_model::Volume;

use crate::limits::DEPTH_MAX;
use crate::name::{self, Name, PODS, PRIVATE, entries};
use crate::podman::ROOT;
use crate::task::{Task, claims, tasks, users};

/// The only volume in the directory of a claim.
pub(crate) const CLAIM: &str = "claim";

/// The directory of a volume relative to [`PRIVATE`], unless it is in memory.
pub(crate) fn stored(name: &Name, volume: &Volume) -> Option<String> {
    match &volume.claim {
        Some(claim) => Some(format!(
            "{}/{claim}/{CLAIM}",
            name::volumes(&name.network, true)
        )),
        None if volume.is_memory && !volume.is_persistent => None,
        None => Some(format!(
            "{}/{}",
            name.volumes(volume.is_persistent),
            volume.name
        )),
    }
}

/// The path of each volume in the container, and the path on the host that a runtime may safely
/// mount there.
pub(crate) fn sources(task: &Task) -> impl Iterator<Item = (&str, &Volume, PathBuf)> {
    task.container
        .volumes
        .iter()
        .enumerate()
        .map(|(number, (path, volume))| {
            let source = match volume.sub_path {
                Some(_) => mounts(&task.name).join(format!("{}.{number}", task.container.name)),
                None => top(&task.name, volume),
            };
            (&**path, volume, source)
        })
}

/// The directory for all that a container writes outside its volumes, during one run. No volume's
/// name begins with a dot.
pub(crate) fn scratch(task: &Task) -> PathBuf {
    Path::new(PRIVATE)
        .join(task.name.volumes(false))
        .join(format!(".scratch.{}", task.container.name))
}

pub(crate) async fn remove_scratch(task: &Task) -> Result<()> {
    name::remove(scratch(task)).await
}

/// Fails if a start would take the files of a claim away from another pod's user.
pub(crate) fn require_same_owner(task: &Task) -> Result<()> {
    let owner = |task: &Task| task.container.image.is_none().then(|| task.user.clone());
    for claim in claims(&task.container) {
        for other in users(&Name::new(&task.name.network, claim)?)
            .iter()
            .flat_map(tasks)
        {
            ensure!(
                owner(&other) == owner(task),
                "{} uses the same claim as another user: give both an image, or both the same \
                 claims and no image",
                other.name.pod
            );
        }
    }
    Ok(())
}

/// Creates the container's volumes, before each of its starts.
pub(crate) async fn prepare(task: &Task) -> Result<()> {
    for (path, volume, source) in sources(task) {
        let top = top(&task.name, volume);
        let is_new = !top.exists();
        DirBuilder::new().recursive(true).mode(0o700).create(&top)?;
        if is_new && stored(&task.name, volume).is_none() {
            // The kernel charges the content to the container that writes it.
            mount(
                "tmpfs",
                &top,
                "tmpfs",
                MountFlags::NOSUID | MountFlags::NODEV,
                c"mode=1777",
            )?;
        }
        if task.container.image.is_some() {
            give_to_image(&top).await?;
        }
        // A backup must not change the modes of a running database's files.
        let only_reads_claim = volume.is_read_only && volume.claim.is_some();
        if let Some(group) = task
            .container
            .security
            .volume_group
            .filter(|_| !only_reads_claim)
        {
            let top = top.clone();
            spawn_blocking(move || share(&open_name(&top)?, ROOT + group, 0)).await??;
        }
        if let Some(sub_path) = &volume.sub_path {
            open_beneath(open_name(&top)?, sub_path)
                .and_then(|part| pin(&part, &source))
                .with_context(|| format!("cannot mount {sub_path} at {path}"))?;
        }
    }
    Ok(())
}

/// Deletes the device nodes in a copy of an image's files, before a pod can change it. They may
/// name the machine's disk, and podman mounts an image's own volumes without `nodev`.
pub(crate) async fn remove_devices(directory: &Path) -> Result<()> {
    let mut find = tokio::process::Command::new("find");
    find.arg(directory)
        .args(["-type", "b,c", "-delete"])
        .kill_on_drop(true);
    ensure!(
        find.status().await?.success(),
        "cannot delete the device nodes of its image"
    );
    Ok(())
}

/// Removes the mounts of a pod. Nothing here is recursive, because a mount may show a persistent
/// volume.
pub(crate) fn release(name: &Name) -> Result<()> {
    for entry in entries(mounts(name)) {
        remove_mount(&mounts(name).join(entry))?;
    }
    let _never_created = fs::remove_dir(mounts(name));
    Ok(())
}

/// Deletes the temporary or the persistent volumes of a pod.
pub(crate) async fn remove(name: &Name, is_persistent: bool) -> Result<()> {
    // systemd creates a symbolic link to each volume there.
    name::remove(Path::new("/var/lib").join(name.volumes(is_persistent))).await?;
    name::remove(Path::new(PRIVATE).join(name.volumes(is_persistent))).await
}

fn top(name: &Name, volume: &Volume) -> PathBuf {
    stored(name, volume).map_or_else(
        || mounts(name).join(&volume.name),
        |path| Path::new(PRIVATE).join(path),
    )
}

/// It lies outside the pod's directory, which is deleted recursively.
pub(crate) fn mounts(name: &Name) -> PathBuf {
    [PODS, &name.network, ".mounts", &name.pod].iter().collect()
}

/// Changes the owner if the volume is new, or if a version without an image has used it.
async fn give_to_image(top: &Path) -> Result<()> {
    if top.metadata()?.uid() < ROOT {
        // chown follows no link, and changes the top directory last.
        let mut chown = tokio::process::Command::new("chown");
        chown
            .args(["-RPh", &format!("+{ROOT}:+{ROOT}")])
            .arg(top)
            .kill_on_drop(true);
        ensure!(
            chown.status().await?.success(),
            "cannot change the owner of {}",
            top.display()
        );
        // The image may name any user.
        fs::set_permissions(top, Permissions::from_mode(0o777))?;
    }
    Ok(())
}

/// Lets a group read and write a tree, like Kubernetes' `fsGroup`. The top changes last, and marks
/// the tree as done.
fn share(file: &File, group: u32, depth: usize) -> Result<()> {
    let metadata = file.metadata()?;
    if metadata.is_symlink() || depth == 0 && metadata.gid() == group {
        return Ok(());
    }
    let mut mode = metadata.mode() & 0o1777 | 0o660;
    if metadata.is_dir() {
        ensure!(
            depth < DEPTH_MAX,
            "a volume with a group may have {DEPTH_MAX} levels of directories"
        );
        mode |= 0o2110;
        for entry in fs::read_dir(reopened(file))? {
            // Another container may have deleted the entry.
            open_name(&entry?.path()).map_or(Ok(()), |child| share(&child, group, depth + 1))?;
        }
    }
    chown(reopened(file), None, Some(group))?;
    Ok(fs::set_permissions(
        reopened(file),
        Permissions::from_mode(mode),
    )?)
}

/// Mounts a part of a volume or folder at `target`, where the pod cannot exchange it for a link.
pub(crate) fn pin(part: &File, target: &Path) -> Result<()> {
    if target.exists() {
        remove_mount(target)?;
    }
    target.parent().map_or(Ok(()), fs::create_dir_all)?;
    if part.metadata()?.is_dir() {
        fs::create_dir(target)
    } else {
        fs::write(target, "")
    }?;
    Ok(mount_bind(reopened(part), target)?)
}

/// Opens a directory or a regular file. Missing directories are created like the top one.
pub(crate) fn open_beneath(top: File, sub_path: &str) -> Result<File> {
    let mut current = top;
    let model = current.metadata()?;
    for name in sub_path.split_terminator('/') {
        let path = reopened(&current).join(name);
        let is_new = fs::create_dir(&path).is_ok();
        current = open_name(&path)?;
        let metadata = current.metadata()?;
        ensure!(
            metadata.is_dir() || metadata.is_file(),
            "{name} is a symbolic link or a special file"
        );
        if is_new && metadata.is_dir() {
            chown(reopened(&current), Some(model.uid()), Some(model.gid()))?;
            fs::set_permissions(reopened(&current), model.permissions())?;
        }
    }
    Ok(current)
}

pub(crate) fn remove_mount(target: &Path) -> Result<()> {
    let _not_mounted = unmount(target, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    Ok(fs::remove_dir(target).or_else(|_| fs::remove_file(target))?)
}

/// A handle of the last name in `path` itself, even if that is a link or a FIFO.
fn open_name(path: &Path) -> Result<File> {
    Ok(open(
        path,
        OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )?
    .into())
}

/// A path that always leads to this open file.
pub(crate) fn reopened(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_in_a_volume_are_never_followed() {
        let volume = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let top = || open_name(volume.path()).unwrap();
        let before = outside.path().metadata().unwrap();
        open_beneath(top(), "a/b").unwrap();
        symlink(outside.path(), volume.path().join("a/link")).unwrap();
        open_beneath(top(), "a/link").unwrap_err();
        open_beneath(top(), "a/link/new").unwrap_err();
        share(&top(), before.gid(), 1).unwrap();

        assert_eq!(
            volume.path().join("a/b").metadata().unwrap().mode() & 0o2070,
            0o2070
        );
        assert_eq!(outside.path().metadata().unwrap().mode(), before.mode());
        assert!(entries(outside.path()).is_empty());
    }
}
