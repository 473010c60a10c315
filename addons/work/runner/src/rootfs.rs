//! The root file system of a container that has not started. Its files have the IDs of its user
//! namespace.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use serde_json::Value;
use work_runtime::check::ACCOUNTS;

use crate::libpod::call;
use crate::limits::ACCOUNTS_BYTES_MAX;
use crate::podman::ROOT;
use crate::task::Task;
use crate::volumes::reopened;

pub(crate) struct Rootfs {
    top: File,
    pub(crate) mount_point: PathBuf,
}

impl Rootfs {
    /// Lets podman mount the image, until the container is removed.
    pub(crate) async fn mount(task: &Task) -> Result<Self> {
        let url = format!("containers/{}/mount", task.id());
        let reply = call("POST", &url, Value::Null).await?.unwrap_or_default();
        let path = reply.as_str().context("podman cannot mount the image")?;
        Self::open(path.as_ref())
    }

    pub(crate) fn open(mount_point: &Path) -> Result<Self> {
        Ok(Self {
            top: File::open(mount_point)?,
            mount_point: mount_point.into(),
        })
    }

    /// Whether `path` leads to its top directory.
    pub(crate) fn is_at(&self, path: &Path) -> bool {
        let identity = |path: &Path| path.metadata().map(|it| (it.dev(), it.ino())).ok();
        identity(path) == identity(&reopened(&self.top))
    }

    /// Fails if podman could hang or run out of memory when it reads the accounts.
    pub(crate) fn check_accounts(&self) -> Result<()> {
        ACCOUNTS
            .into_iter()
            .try_for_each(|path| self.check_file(path))
    }

    /// Opens a directory, if it exists. No link leads out of the container.
    pub(crate) fn directory(&self, path: &Path) -> Result<Option<File>> {
        match self.handle(path, OFlags::DIRECTORY, ResolveFlags::NO_MAGICLINKS) {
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

    /// The file may be missing. A link must lead to a file, because podman would also follow one
    /// such as `missing/../fifo`.
    fn check_file(&self, path: &str) -> Result<()> {
        let open = |links| self.handle(path.as_ref(), OFlags::empty(), links);
        if matches!(
            open(ResolveFlags::NO_SYMLINKS),
            Err(Errno::NOENT | Errno::NOTDIR)
        ) {
            return Ok(());
        }
        let is_small = |file: File| {
            file.metadata()
                .is_ok_and(|it| it.is_file() && it.len() <= ACCOUNTS_BYTES_MAX)
        };
        ensure!(
            open(ResolveFlags::NO_MAGICLINKS).is_ok_and(is_small),
            "the {path} of its image must be a file of up to {} KiB",
            ACCOUNTS_BYTES_MAX >> 10
        );
        Ok(())
    }

    /// A handle that opens nothing, so it also suits a FIFO or a device.
    fn handle(&self, path: &Path, flags: OFlags, links: ResolveFlags) -> Result<File, Errno> {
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
