//! Measures the disk space that replicas use. Nothing here follows a link that a pod can change.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use rustix::fs::{statfs, statvfs};

use crate::limits::INODE_BYTES;
use crate::name::{Name, PRIVATE, entries};

/// Replicas write only below these paths: volumes, temporary files, and podman's layers.
const WRITABLE_PATHS: [&str; 4] = [PRIVATE, "/tmp", "/var/tmp", "/var/lib/containers"];
/// TMPFS_MAGIC (statfs(2)). Files in a tmpfs count as memory.
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

/// The free bytes of each file system that replicas write to, at one moment. Reading it is cheap.
pub(crate) struct FreeSpace([u64; WRITABLE_PATHS.len()]);

impl FreeSpace {
    pub(crate) fn now() -> Self {
        Self(WRITABLE_PATHS.map(free_bytes))
    }

    /// The largest drop in free space on any file system since this reading, whichever program caused it.
    pub(crate) fn consumed(&self) -> u64 {
        self.0.iter().zip(Self::now().0).map(|(before, now)| before.saturating_sub(now)).max().unwrap_or(0)
    }
}

/// The free bytes of the file system at `path`, or 0 if the path does not exist.
pub(crate) fn free_bytes(path: &str) -> u64 {
    statvfs(path).map_or(0, |space| space.f_bavail * space.f_frsize)
}

/// The disk use of each pod in bytes: its directories, and the deleted files that it keeps open. This call
/// blocks.
pub(crate) fn measure(directories: &BTreeMap<PathBuf, Name>) -> Result<BTreeMap<Name, u64>> {
    let mut usage: BTreeMap<Name, u64> = directories.values().map(|name| (name.clone(), 0)).collect();
    if usage.is_empty() {
        return Ok(usage);
    }
    let mut find = Command::new("find");
    find.args(directories.keys()).args(["-xdev", "-printf", "%b %H\\n"]);
    let mut find = find.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().context("cannot run find")?;
    for line in
        find.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines().map_while(Result::ok))
    {
        let Some((blocks, directory)) = line.split_once(' ') else { continue };
        if let Some(bytes) = directories.get(Path::new(directory)).and_then(|name| usage.get_mut(name)) {
            *bytes += INODE_BYTES.max(blocks.parse().unwrap_or(0) * 512);
        }
    }
    // Ignore the exit code: `find` fails whenever a file disappears during the scan.
    find.wait()?;
    add_deleted_files(&mut usage);
    Ok(usage)
}

fn add_deleted_files(usage: &mut BTreeMap<Name, u64>) {
    let slices: BTreeMap<String, Name> = usage.keys().map(|name| (name.slice(), name.clone())).collect();
    let mut seen = BTreeSet::new();
    for process in entries("/proc") {
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).unwrap_or_default();
        let Some(name) = groups.split('/').find_map(|group| slices.get(group)) else { continue };
        let links = ["fd", "map_files"].map(|kind| fs::read_dir(format!("/proc/{process}/{kind}")));
        for link in links.into_iter().flatten().flatten().flatten().map(|link| link.path()) {
            if let Ok(file) = fs::metadata(&link)
                && file.is_file()
                && file.nlink() == 0
                && seen.insert((file.dev(), file.ino()))
                && statfs(&link).is_ok_and(|system| system.f_type != TMPFS)
            {
                *usage.entry(name.clone()).or_default() += file.blocks() * 512;
            }
        }
    }
}
