//! Keeps the containers and images in the offer that version 0.2.0 has left.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use sdk::durable;

use crate::name::entries;
use crate::task::Task;
use crate::{images, storage, systemd, volumes};

/// Moves the records of images out of the directories that replicas can fill.
pub(crate) fn move_image_records() {
    for network in storage::networks() {
        if let Err(error) = move_records_of(&network) {
            tracing::warn!("cannot move the records of images; check the disk: {error:#}");
        }
    }
}

/// The network's directory may be a file system of its own.
fn move_records_of(network: &str) -> Result<()> {
    let old = storage::directory(network).join("images");
    let new = images::records(network);
    for id in entries(&old) {
        fs::create_dir_all(&new)?;
        durable::write(&new.join(&id), &fs::read(old.join(&id))?, durable::PRIVATE)?;
        fs::remove_file(old.join(&id))?;
    }
    Ok(())
}

/// The places outside its volumes to which a container writes, if that version has started it.
pub(crate) fn directories(task: &Task) -> Vec<PathBuf> {
    if volumes::scratch(task).exists() {
        return vec![];
    }
    if task.container.image.is_none() {
        return temporary_directories(task);
    }
    let recorded = fs::read_to_string(task.file(".directories")).unwrap_or_default();
    recorded.lines().map(PathBuf::from).collect()
}

/// The host paths of the `/tmp` and `/var/tmp` that systemd has created for a container.
fn temporary_directories(task: &Task) -> Vec<PathBuf> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let boot = boot.trim().replace('-', "");
    let prefix = format!("systemd-private-{boot}-{}-", systemd::unit(task));

    let mut paths = vec![];
    for parent in ["/tmp", "/var/tmp"].map(Path::new) {
        let mut names = entries(parent);
        names.retain(|name| name.starts_with(&prefix));
        paths.extend(names.into_iter().map(|name| parent.join(name)));
    }
    // Any user can create a directory with such a name, so check the owner.
    paths.retain(|path| path.symlink_metadata().is_ok_and(|it| it.uid() == 0));
    paths
}
