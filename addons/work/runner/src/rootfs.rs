//! The root file system of a container that has not started. Its files have the IDs of its user
//! namespace.

use std::fs::{self, File};
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount, unmount};
use serde_json::Value;
use work_runtime::check::ACCOUNTS;

use crate::libpod::call;
use crate::limits::ACCOUNTS_BYTES_MAX;
use crate::podman::ROOT;
use crate::task::Task;
use crate::volumes::reopened;

/// Even with the driver overlay, podman can name a path that is not mounted.
const MOUNT_ATTEMPTS: usize = 3;

pub(crate) struct Rootfs {
    top: File,
    mount_point: PathBuf,
}

impl Rootfs {
    /// Mounts it until the container is removed. The image's device nodes, which may name the
    /// machine's disk, do not open.
    pub(crate) async fn mount(task: &Task) -> Result<Self> {
        let url = |action| format!("containers/{}/{action}", task.id());
        for _ in 0..MOUNT_ATTEMPTS {
            let reply = call("POST", &url("mount"), Value::Null).await?;
            let path = reply
                .as_ref()
                .and_then(Value::as_str)
                .context("podman cannot mount the image")?;
            match mount_remount(path, MountFlags::BIND | MountFlags::NODEV, "") {
                // The path is no mount point.
                Err(Errno::INVAL) => drop(call("POST", &url("unmount"), Value::Null).await),
                result => {
                    result.context("cannot disable the devices of the image")?;
                    return Ok(Self {
                        top: File::open(path)?,
                        mount_point: path.into(),
                    });
                }
            }
        }

        // The drivers vfs and btrfs mount nothing, so podman would read the replica's own files.
        bail!(
            "podman's storage driver cannot confine images: set `driver = \"overlay\"` in \
             /etc/containers/storage.conf on that machine"
        )
    }

    /// Fails if podman could hang or run out of memory when it reads the accounts.
    pub(crate) fn check_accounts(&self) -> Result<()> {
        ACCOUNTS
            .into_iter()
            .try_for_each(|path| self.read_accounts(path).map(drop))
    }

    /// Replaces podman's mount with a copy of the accounts, once the container has its own mount.
    /// podman reads them for each command, and the replica could turn the originals into FIFOs.
    pub(crate) fn leave_only_accounts(self, task: &Task) -> Result<()> {
        let copy = task.file(".accounts");
        fs::create_dir_all(format!("{copy}/etc"))?;
        for path in ACCOUNTS {
            fs::write(format!("{copy}{path}"), self.read_accounts(path)?)?;
        }
        unmount(&self.mount_point, UnmountFlags::DETACH)?;
        Ok(mount_bind(copy, &self.mount_point)?)
    }

    /// Opens a directory, if it exists. No link leads out of the container.
    pub(crate) fn directory(&self, path: &Path) -> Result<Option<File>> {
        match self.open(path, OFlags::DIRECTORY, ResolveFlags::NO_MAGICLINKS) {
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
            opened => Ok(Some(opened?)),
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

    /// A missing file is empty. A link must lead to a file, because podman would also follow one
    /// such as `missing/../fifo`.
    fn read_accounts(&self, path: &str) -> Result<Vec<u8>> {
        let open = |links| self.open(path.as_ref(), OFlags::empty(), links);
        if matches!(
            open(ResolveFlags::NO_SYMLINKS),
            Err(Errno::NOENT | Errno::NOTDIR)
        ) {
            return Ok(vec![]);
        }
        let is_small = |file: &File| {
            file.metadata()
                .is_ok_and(|it| it.is_file() && it.len() <= ACCOUNTS_BYTES_MAX)
        };
        let file = open(ResolveFlags::NO_MAGICLINKS)
            .ok()
            .filter(is_small)
            .with_context(|| {
                format!(
                    "the {path} of its image must be a file of up to {} KiB",
                    ACCOUNTS_BYTES_MAX >> 10
                )
            })?;
        Ok(fs::read(reopened(&file))?)
    }

    /// A handle that opens nothing, so it also suits a FIFO or a device.
    fn open(&self, path: &Path, flags: OFlags, links: ResolveFlags) -> Result<File, Errno> {
        let flags = flags | OFlags::PATH | OFlags::CLOEXEC;
        openat2(
            &self.top,
            path,
            flags,
            Mode::empty(),
            links | ResolveFlags::IN_ROOT,
        )
        .map(File::from)
    }
}
