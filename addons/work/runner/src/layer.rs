//! Gives a container places to write that belong to the runner, instead of podman's.
//!
//! They cover podman's only while it prepares the container, which keeps its own mounts. So all
//! that a replica writes is in its network's directory. And podman, which reads the accounts for
//! each command, sees only the unchanged image: a replica could turn those files into FIFOs.

use std::ffi::CString;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind, unmount};

use crate::rootfs::Rootfs;
use crate::task::Task;
use crate::volumes::{self, reopened};

/// The mounts over podman's directories. Dropping it removes them.
pub(crate) struct Layer {
    /// The root file system of the container.
    pub(crate) root: Rootfs,
    /// The volumes that the image declares.
    volumes: Vec<Cover>,
    _root_cover: Cover,
}

/// A mount that is removed when it is dropped.
struct Cover(PathBuf);

impl Layer {
    /// Covers the image with an overlay, and each of its `volumes` with an empty directory.
    pub(crate) fn cover(task: &Task, image: &Rootfs, volumes: &[&str]) -> Result<Self> {
        let scratch = volumes::scratch(task);
        let root_cover = cover_root(&image.mount_point, &scratch.join("layer"))
            .context("cannot mount the image as an overlay; does the kernel have overlayfs?")?;

        let cover_volume = |(number, path): (usize, &&str)| {
            let own = scratch.join(format!("volume-{number}"));
            create_like(&own, path.as_ref())?;
            mount_bind(own, *path)?;
            Ok(Cover(path.into()))
        };
        let covers = volumes.iter().enumerate().map(cover_volume);
        Ok(Self {
            root: Rootfs::open(&image.mount_point)?,
            volumes: covers.collect::<Result<_>>()?,
            _root_cover: root_cover,
        })
    }

    /// Makes a prepared container safe to start, and removes the covers. `pid` is its process.
    pub(crate) async fn hand_over(self, pid: i64) -> Result<()> {
        ensure!(
            self.root.is_at(format!("/proc/{pid}/root").as_ref()),
            "podman has lost the mount of the image"
        );
        for Cover(volume) in &self.volumes {
            volumes::remove_devices(volume).await?;
        }
        Ok(())
    }
}

impl Drop for Cover {
    fn drop(&mut self) {
        let _not_mounted = unmount(&self.0, UnmountFlags::DETACH);
    }
}

/// Mounts an overlay over `image`, whose changes go to `changes`.
fn cover_root(image: &Path, changes: &Path) -> Result<Cover> {
    fs::create_dir_all(changes)?;
    match mount_overlay(image, changes) {
        // The file system cannot hold the changes of an overlay, like NFS or ZFS before 2.2. They
        // then count as memory of the container.
        Err(error) if error.downcast_ref() == Some(&Errno::INVAL) => {
            mount("tmpfs", changes, "tmpfs", MountFlags::empty(), None)?;
            // The overlay keeps the tmpfs alive.
            let _unmounted_on_return = Cover(changes.into());
            mount_overlay(image, changes)
        }
        result => result,
    }
}

/// The image's device nodes, which may name the machine's disk, do not open.
fn mount_overlay(image: &Path, changes: &Path) -> Result<Cover> {
    let (upper, work) = (changes.join("upper"), changes.join("work"));
    create_like(&upper, image)?;
    fs::create_dir(&work)?;

    // The path of the image may contain the separators of the options.
    let lower = File::open(image)?;
    let options = CString::new(format!(
        "lowerdir={},upperdir={},workdir={}",
        reopened(&lower).display(),
        upper.display(),
        work.display()
    ))?;
    mount("overlay", image, "overlay", MountFlags::NODEV, &*options)?;
    Ok(Cover(image.into()))
}

/// Creates a directory with the owner and the mode of `model`.
fn create_like(directory: &Path, model: &Path) -> Result<()> {
    let model = model.metadata()?;
    fs::create_dir(directory)?;
    chown(directory, Some(model.uid()), Some(model.gid()))?;
    Ok(fs::set_permissions(directory, model.permissions())?)
}
