//! The files of a restic repository. All functions may block.

use std::fs;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use data_encoding::HEXLOWER;
use sdk::durable;
use serde::Serialize;

const CONFIG: &str = "config";
const DATA: &str = "data";
const KEYS: &str = "keys";
const KINDS: [&str; 5] = [DATA, "index", KEYS, "locks", "snapshots"];
/// Each file takes at least one block of the disk.
const BLOCK_BYTES: u64 = 4096;

/// Its directory.
#[derive(Clone)]
pub(super) struct Repository(pub(super) PathBuf);

/// What the path of a request names.
pub(super) enum Target {
    Top,
    Kind(&'static str),
    File(File),
}

pub(super) enum File {
    Config,
    /// Its kind, and the SHA-256 of its content.
    Named(&'static str, String),
}

#[derive(Serialize)]
pub(super) struct Listed {
    name: String,
    size: u64,
}

impl Target {
    pub(super) fn parse(path: &str) -> Option<Self> {
        let kind = |name| KINDS.into_iter().find(|kind| *kind == name);
        match Vec::from_iter(path.strip_prefix('/')?.split('/'))[..] {
            [""] => Some(Self::Top),
            [CONFIG] => Some(Self::File(File::Config)),
            [name, ""] => Some(Self::Kind(kind(name)?)),
            [name, digest] if is_digest(digest) => {
                Some(Self::File(File::Named(kind(name)?, digest.into())))
            }
            _ => None,
        }
    }
}

impl File {
    pub(super) fn is_data(&self) -> bool {
        matches!(self, Self::Named(DATA, _))
    }
}

impl Repository {
    pub(super) fn exists(&self) -> bool {
        self.path(&File::Config).exists()
    }

    /// restic refuses to continue a creation that has left a key.
    pub(super) fn create(&self) -> Result<()> {
        if !self.exists() {
            if_exists(fs::remove_dir_all(self.0.join(KEYS)))?;
        }
        for kind in KINDS {
            durable::create_directory(&self.0.join(kind), 0o700)?;
        }
        Ok(())
    }

    pub(super) fn delete(&self) -> Result<()> {
        if_exists(fs::remove_dir_all(&self.0))?;
        Ok(())
    }

    pub(super) fn list(&self, kind: &str) -> Result<Vec<Listed>> {
        let mut listed = vec![];
        for (path, size) in if_exists(walk(&self.0.join(kind)))?.unwrap_or_default() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if is_digest(&name) {
                let name = name.into();
                listed.push(Listed { name, size });
            }
        }
        Ok(listed)
    }

    pub(super) fn size(&self, file: &File) -> Result<Option<u64>> {
        Ok(if_exists(self.path(file).metadata())?.map(|metadata| metadata.len()))
    }

    pub(super) fn read(
        &self,
        file: &File,
        range: Option<RangeInclusive<u64>>,
    ) -> Result<Option<Vec<u8>>> {
        let Some(mut file) = if_exists(fs::File::open(self.path(file)))? else {
            return Ok(None);
        };
        let (first, last) = range.unwrap_or(0..=u64::MAX).into_inner();
        let mut bytes = vec![];
        file.seek(SeekFrom::Start(first))?;
        let length = last.saturating_sub(first).saturating_add(1);
        file.take(length).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    /// The file appears complete, or not at all.
    pub(super) fn write(&self, file: &File, bytes: &[u8]) -> Result<()> {
        match file {
            File::Config => ensure!(!self.exists(), "the repository exists already"),
            File::Named(_, name) => {
                let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
                let is_intact = HEXLOWER.encode(digest.as_ref()) == *name;
                ensure!(is_intact, "a file was damaged on its way");
            }
        }
        let path = self.path(file);
        durable::create_directory(path.parent().unwrap_or(&self.0), 0o700)?;
        Ok(durable::write(&path, bytes, durable::PRIVATE)?)
    }

    /// Returns the size that it had.
    pub(super) fn remove(&self, file: &File) -> Result<u64> {
        let size = self.size(file)?;
        if_exists(fs::remove_file(self.path(file)))?;
        Ok(size.unwrap_or(0))
    }

    /// Deletes the files whose writing a power cut has interrupted. Nobody may write meanwhile.
    pub(super) fn remove_unfinished(&self) {
        for (path, _) in walk(&self.0).unwrap_or_default() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.contains(durable::TEMPORARY) {
                let _next_time = fs::remove_file(&path);
            }
        }
    }

    fn path(&self, file: &File) -> PathBuf {
        match file {
            File::Config => self.0.join(CONFIG),
            File::Named(DATA, name) => self.0.join(DATA).join(&name[..2]).join(name),
            File::Named(kind, name) => self.0.join(kind).join(name),
        }
    }
}

pub(super) fn is_digest(text: &str) -> bool {
    text.len() == 64 && HEXLOWER.decode(text.as_bytes()).is_ok()
}

/// Parses `bytes=FIRST-LAST`, whose end is optional (RFC 9110, section 14.1.2).
pub(super) fn parse_range(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
    let last = if last.is_empty() {
        u64::MAX
    } else {
        last.parse().ok()?
    };
    Some(first.parse().ok()?..=last)
}

/// The disk space of all files below a directory.
pub(super) fn measure(directory: &Path) -> u64 {
    let files = walk(directory).unwrap_or_default();
    files.iter().map(|(_, size)| (*size).max(BLOCK_BYTES)).sum()
}

/// The files below a directory, with their sizes.
fn walk(directory: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut files = vec![];
    for entry in directory.read_dir()? {
        let entry = entry?;
        match if_exists(entry.metadata())? {
            Some(metadata) if metadata.is_dir() => {
                files.extend(if_exists(walk(&entry.path()))?.unwrap_or_default());
            }
            Some(metadata) => files.push((entry.path(), metadata.len())),
            None => {}
        }
    }
    Ok(files)
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leads_out_of_the_repository() {
        let digest = "0".repeat(64);
        assert!(Target::parse(&format!("/data/{digest}")).is_some());
        for path in ["/../config", "/data/../config", "/keys/x", "//", "/../"] {
            assert!(Target::parse(path).is_none(), "{path}");
        }
        assert!(Target::parse(&format!("/../{digest}")).is_none());
    }
}
