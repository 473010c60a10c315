//! The root file system of a container that has not started. Its files have the IDs of its user
//! namespace.

use std::fs::{self, File};
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::mount::{MountFlags, mount_remount};
use serde_json::Value;

use crate::libpod::call;
use crate::podman::ROOT;
use crate::task::Task;
use crate::volumes::reopened;

pub(crate) struct Rootfs(File);

impl Rootfs {
    /// Mounts it until the container is removed. The image's device nodes, which may name the
    /// machine's disk, do not open.
    pub(crate) async fn mount(task: &Task) -> Result<Self> {
        let reply = call(
            "POST",
            &format!("containers/{}/mount", task.id()),
            Value::Null,
        )
        .await?;
        let path = reply
            .as_ref()
            .and_then(Value::as_str)
            .context("podman cannot mount the image")?;
        match mount_remount(path, MountFlags::BIND | MountFlags::NODEV, "") {
            // The storage drivers vfs and btrfs mount nothing. There, only the container's cgroup
            // denies devices.
            Ok(()) | Err(Errno::INVAL) => Ok(Self(File::open(path)?)),
            Err(error) => Err(error).context("cannot disable the devices of the image"),
        }
    }

    /// Opens a directory, if it exists. No link leads out of the container.
    pub(crate) fn directory(&self, path: &Path) -> Result<Option<File>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        match openat2(
            &self.0,
            path,
            flags,
            Mode::empty(),
            ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
        ) {
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
            opened => Ok(Some(opened?.into())),
        }
    }

    /// Creates a directory and its parents for the container's root, unless a file is in the way.
    pub(crate) fn create_directory(&self, path: &str) -> Result<()> {
        let mut above = PathBuf::from("/");
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let Some(parent) = self.directory(&above)? else {
                break;
            };
            let new = reopened(&parent).join(name);
            if fs::create_dir(&new).is_ok() {
                lchown(new, Some(ROOT), Some(ROOT))?;
            }
            above.push(name);
        }
        Ok(())
    }
}
