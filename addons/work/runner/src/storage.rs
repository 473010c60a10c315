//! The directory of a network, below which lies everything that its replicas can write to disk.
//!
//! Linux can cap a directory only if it is a file system. A *reservation* is one: ext4 in a file
//! whose space is allocated at once. A sparse file would lose writes when the machine's disk is
//! full.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::fs::{FallocateFlags, fallocate, statvfs, syncfs};
use rustix::mount::UnmountFlags;
use sdk::durable;
use tokio::process::Command;
use tokio::task::spawn_blocking;

use crate::limits::{DISK_RESERVE_BYTES, INODE_BYTES};
use crate::name::{self, PRIVATE, entries};

const CANNOT_MOUNT: &str = "this machine cannot mount a file";

/// The networks that have a directory, a reservation or records of images.
pub(crate) fn networks() -> BTreeSet<String> {
    let names = entries(directory(""));
    let stems = names.iter().filter_map(|name| name.split('.').next());
    let labels = stems.filter_map(|stem| work_runtime::check::label(stem).ok());
    labels.map(Into::into).collect()
}

pub(crate) fn directory(network: &str) -> PathBuf {
    [PRIVATE, "hopmesh-work-runner", network].iter().collect()
}

pub(crate) fn create_directory(network: &str) -> Result<()> {
    // Only root may enter the outer directory, and systemd expects the usual mode inside it.
    durable::create_directory(PRIVATE.as_ref(), 0o700)?;
    Ok(fs::create_dir_all(directory(network))?)
}

/// The free bytes of the file system at `path`, or 0 if the path does not exist.
pub(crate) fn free_bytes(path: impl AsRef<Path>) -> u64 {
    let Ok(space) = statvfs(path.as_ref()) else {
        return 0;
    };
    let free = space.f_bavail * space.f_frsize;
    // A reservation has an inode for each `INODE_BYTES`, so that empty files count here too.
    if space.f_files.saturating_mul(INODE_BYTES) >= space.f_blocks * space.f_frsize {
        free.min(space.f_favail.saturating_mul(INODE_BYTES))
    } else {
        free
    }
}

/// The size of a network's reservation, if it has one.
pub(crate) fn reserved_bytes(network: &str) -> Option<u64> {
    Some(reservation(network).metadata().ok()?.len())
}

/// Mounts the reservation, if there is one. Until that succeeds, its volumes would look empty. Also
/// deletes the copy that [`reserve`] has left behind, so the two must not run at once.
pub(crate) async fn mount(network: &str) -> Result<()> {
    let (file, home) = (reservation(network), directory(network));
    let transfer = Transfer::new(network);
    if file.try_exists()? && !is_mounted(&home) {
        // After a transfer, the mount point may contain a copy of the reservation's files.
        if transfer.directory.exists() {
            name::remove(home.clone()).await?;
        }
        mount_file(&file, &home)
            .await
            .with_context(|| format!("cannot mount {}: check it with e2fsck", file.display()))?;
    }
    transfer.discard().await
}

/// Allocates the parts of the reservation again that `fstrim` has freed.
pub(crate) async fn keep_allocated(network: &str) -> Result<()> {
    let file = reservation(network);
    match file.metadata() {
        Ok(size) if size.blocks() * 512 < size.len() => allocate(&file).await,
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Unmounts the reservation, if there is one.
pub(crate) fn unmount(network: &str) -> Result<()> {
    if reservation(network).exists() {
        detach(&directory(network))?;
    }
    Ok(())
}

/// The bytes of the machine's disk that a reservation may take.
pub(crate) fn room() -> u64 {
    let existing = directory("")
        .ancestors()
        .find(|path| path.exists())
        .map(free_bytes);
    existing.unwrap_or(0).saturating_sub(DISK_RESERVE_BYTES)
}

/// Fails at once if this machine cannot create such a reservation.
pub(crate) async fn require_possible(network: &str, bytes: Option<u64>) -> Result<()> {
    let Some(bytes) = bytes else {
        return Ok(());
    };
    create_directory(network)?;
    let home = directory(network);
    ensure!(
        reservation(network).exists() || !is_mounted(&home),
        "{} is a file system already, which caps the replicas",
        home.display()
    );
    run(Command::new("losetup").arg("--find"))
        .await
        .context(CANNOT_MOUNT)?;
    require_room(bytes)
}

/// Enlarges a reservation in place, while replicas use it. With equal sizes, it completes what a
/// power failure has interrupted.
pub(crate) async fn grow(network: &str, old_bytes: u64, new_bytes: u64) -> Result<()> {
    require_room(new_bytes - old_bytes)?;
    let (path, home) = (reservation(network), directory(network));
    let file = File::options().write(true).open(&path)?;
    let blocks = statvfs(&home)?.f_blocks;

    file.set_len(new_bytes)?;
    let grown = async {
        allocate(&path).await?;
        let script = r#"losetup --set-capacity "$device" && resize2fs "$device""#;
        with_device(&home, script).await
    };
    let grown = grown.await;

    // The file must never be shorter than its file system.
    if grown.is_err() && statvfs(&home)?.f_blocks == blocks {
        file.set_len(old_bytes)?;
        with_device(&home, r#"losetup --set-capacity "$device""#).await?;
    }
    grown
}

/// Moves a network's files into a new reservation, or back to the machine's disk. No replica may
/// run meanwhile. After an error or a power failure, the files are complete in one of the places.
pub(crate) async fn reserve(network: &str, bytes: Option<u64>) -> Result<()> {
    mount(network).await?;
    create_directory(network)?;
    let home = directory(network);

    let transfer = Transfer::new(network);
    let moved = async {
        transfer.fill(&home, bytes).await?;
        unmount(network)?;
        transfer.publish(network, bytes.is_some()).await
    };
    moved.await.and(mount(network).await)
}

/// The files of a network on their way to another place.
struct Transfer {
    /// Contains the other two, and exists until the transfer is cleaned up.
    directory: PathBuf,
    /// The copy of the files. A new reservation is mounted here meanwhile.
    copy: PathBuf,
    reservation: PathBuf,
}

impl Transfer {
    fn new(network: &str) -> Self {
        let directory = directory(&format!("{network}.new"));
        Self {
            copy: directory.join("copy"),
            reservation: directory.join("reservation"),
            directory,
        }
    }

    async fn fill(&self, source: &Path, reserved_bytes: Option<u64>) -> Result<()> {
        durable::create_directory(&self.copy, 0o700)?;
        if let Some(bytes) = reserved_bytes {
            create_file_system(&self.reservation, bytes).await?;
            mount_file(&self.reservation, &self.copy)
                .await
                .context(CANNOT_MOUNT)?;
        }

        let mut cp = Command::new("cp");
        cp.args(["--archive", "--no-target-directory"]);
        run(cp.arg(source).arg(&self.copy)).await.context(
            "cannot copy the volumes; if they do not fit, offer more disk or delete some",
        )?;
        let copied = File::open(&self.copy)?;
        spawn_blocking(move || syncfs(copied)).await??;
        detach(&self.copy)
    }

    /// The files are in the reservation for as long as that exists, so one step switches over.
    async fn publish(&self, network: &str, is_reserved: bool) -> Result<()> {
        if is_reserved {
            return Ok(durable::rename(&self.reservation, &reservation(network))?);
        }
        let home = directory(network);
        name::remove(home.clone()).await?;
        durable::rename(&self.copy, &home)?;
        fs::remove_file(reservation(network))?;
        Ok(durable::sync_directory(&directory(""))?)
    }

    async fn discard(&self) -> Result<()> {
        if !self.directory.exists() {
            return Ok(());
        }
        detach(&self.copy)?;
        name::remove(self.directory.clone()).await
    }
}

fn require_room(bytes: u64) -> Result<()> {
    let room = room();
    ensure!(
        bytes <= room,
        "this machine can reserve {} MiB of disk now: offer less, or free some",
        room >> 20
    );
    Ok(())
}

async fn create_file_system(path: &Path, bytes: u64) -> Result<()> {
    let mut options = File::options();
    let options = options.write(true).create_new(true);
    options.mode(durable::PRIVATE).open(path)?.set_len(bytes)?;
    // With an inode for each size that a file is charged, the offer runs out before the inodes.
    let mut mkfs = Command::new("mkfs.ext4");
    mkfs.args(["-q", "-m0", &format!("-i{INODE_BYTES}")]);
    run(mkfs.arg(path))
        .await
        .context("cannot create a file system; is e2fsprogs installed?")?;

    // This comes last, because mkfs.ext4 frees the space of the file.
    allocate(path).await
}

async fn allocate(path: &Path) -> Result<()> {
    let file = File::options().write(true).open(path)?;
    let allocated = spawn_blocking(move || {
        fallocate(&file, FallocateFlags::empty(), 0, file.metadata()?.len())?;
        file.sync_all()
    });
    allocated.await?.context("cannot allocate the disk space")
}

async fn mount_file(file: &Path, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    let mut mount = Command::new("mount");
    mount.args(["--types", "ext4", "--options", "loop,nodev,nosuid"]);
    run(mount.arg(file).arg(directory)).await?;

    // Without direct I/O, all data is cached twice, and large writes take four times as long.
    let _not_supported = with_device(directory, r#"losetup --direct-io=on "$device""#).await;
    Ok(())
}

/// Runs a line of shell in which `$device` is the loop device that is mounted at a directory.
async fn with_device(directory: &Path, line: &str) -> Result<()> {
    let script = format!(r#"device=$(findmnt --noheadings --output SOURCE "$0") && {line}"#);
    run(Command::new("sh").args(["-c", &script]).arg(directory)).await
}

/// Leaves nothing mounted there, so that deleting the directory is safe.
fn detach(directory: &Path) -> Result<()> {
    while is_mounted(directory) {
        rustix::mount::unmount(directory, UnmountFlags::DETACH)
            .with_context(|| format!("cannot unmount {}", directory.display()))?;
    }
    Ok(())
}

fn is_mounted(directory: &Path) -> bool {
    let device = |path: &Path| path.metadata().map(|it| it.dev()).ok();
    device(directory) != device(&directory.join(".."))
}

fn reservation(network: &str) -> PathBuf {
    directory(&format!("{network}.ext4"))
}

/// Runs a program. An error is the first line of its complaint.
async fn run(command: &mut Command) -> Result<()> {
    let output = command.kill_on_drop(true).output().await?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{}",
        complaint.lines().next().unwrap_or_default()
    );
    Ok(())
}
