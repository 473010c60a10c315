//! The requests that read or fill whole volumes.
//!
//! New data is only *staged*, beside the volume. [`crate::Action::InstallStaged`] then replaces the
//! volume, so a transfer that fails changes nothing.

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use crate::check::{is_word, label};
use crate::limits::VOLUMES_MAX;

/// A volume claim, or the persistent volumes of one slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Volume {
    /// The name of the claim, or `WORKLOAD-ORDINAL`.
    pub name: String,
    /// The DNS label under which the runner stores it.
    pub label: String,
    /// Whether it is a claim.
    pub is_claim: bool,
}

/// Converts between volumes and a tar archive, whose owners are the IDs that containers see.
///
/// The archive of one volume has its files at the top. That of several has each volume at its
/// [`Volume::path`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transfer {
    /// Sends the archive.
    Pack(Vec<Volume>),
    /// Receives the archive, and stages its files.
    Unpack {
        /// The volumes that it contains.
        volumes: Vec<Volume>,
        /// Whether it is compressed with gzip.
        is_compressed: bool,
    },
}

/// One run of restic.
#[derive(Debug, Serialize, Deserialize)]
pub struct Restic {
    /// The password of the repository.
    pub password: String,
    /// What it does.
    pub command: ResticCommand,
}

/// A command of restic. IDs of snapshots and tags are hexadecimal.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResticCommand {
    /// Creates the repository.
    Init,
    /// Removes the locks that an interrupted run has left.
    Unlock,
    /// Prints the snapshots as JSON.
    Snapshots,
    /// Makes a snapshot. It fails if a file cannot be read.
    Backup {
        /// Its content.
        volumes: Vec<Volume>,
        /// Files that have not changed since this snapshot are not read again.
        parent: Option<String>,
        /// Its tag. Without one, it is a draft, in which files may be missing.
        tag: Option<String>,
    },
    /// Replaces this tag with [`COMPLETE`].
    Complete(String),
    /// Deletes these snapshots, and the files that only they need. This needs no free space.
    Forget(Vec<String>),
    /// Rewrites the files that are partly unused.
    Prune,
    /// Stages these volumes from a snapshot.
    Restore {
        snapshot: String,
        /// Volumes that it contains.
        volumes: Vec<Volume>,
    },
}

/// The tag of the snapshots that may be restored.
pub const COMPLETE: &str = "complete";

impl Volume {
    /// Its absolute path in snapshots and archives.
    pub fn path(&self) -> String {
        let kind = if self.is_claim { "claims" } else { "replicas" };
        format!("/{kind}/{}", self.name)
    }
}

/// Checks that the names of volumes are safe in paths and patterns.
///
/// # Errors
/// If they are not, or there are none or too many.
pub fn check(volumes: &[Volume]) -> Result<()> {
    ensure!(
        (1..=VOLUMES_MAX).contains(&volumes.len()),
        "1 to {VOLUMES_MAX} volumes can be copied together"
    );
    for volume in volumes {
        let name = &volume.name;
        label(&volume.label)?;
        ensure!(
            is_word(name, "._-") && !name.starts_with('.'),
            "{name:?} is not the name of a volume"
        );
    }
    Ok(())
}
