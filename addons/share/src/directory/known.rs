//! The directory keys that a user knows. As with SSH's known hosts, a title belongs to the first
//! key that the user opened.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use data_encoding::BASE32_NOPAD;
use sdk::Options;
use sdk::durable;
use serde::{Deserialize, Serialize};

use crate::limits::{KNOWN_NODES_MAX, KNOWN_TITLES_MAX};
use crate::visitor::state_directory;

const FILE: &str = "directory.json";
/// An empty directory that writers lock. With `--state-dir`, a running node holds the lock of its
/// parent.
const LOCK: &str = "directory.lock";

#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// The fingerprint for each normalised title.
    used: BTreeMap<String, String>,
    /// The fingerprints and titles of recent results, newest first. `open` needs them, because a
    /// link has no title.
    seen: Vec<(String, String)>,
    /// DHT nodes from recent searches and their entries, newest first.
    nodes: Vec<SocketAddrV4>,
}

/// How a key relates to the one that the user knows for its title.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Trust {
    New,
    Known,
    Changed,
}

impl Known {
    /// Remembers a key that the user is about to use, or warns if its title belongs to another key.
    pub(crate) fn use_key(options: &Options, key: &[u8; 32]) {
        let key = fingerprint(key);
        // Without a directory there are no earlier results, so the link has no title.
        if state_directory(options).is_some() {
            Self::update(options, |known| {
                known
                    .pin(&key)
                    .unwrap_or_else(|error| eprintln!("warning: {error}"))
            });
        }
    }

    /// The stored DHT nodes. A later update reports any problem with the file.
    pub(super) fn nodes(options: &Options) -> Vec<SocketAddrV4> {
        let mut known = Self::default();
        let _missing =
            state_directory(options).map(|directory| known.update_in(&directory, |_| {}));
        known.nodes
    }

    /// Changes the file and returns its content. A failure is only a warning, because the commands
    /// work without it.
    pub(super) fn update(options: &Options, change: impl FnOnce(&mut Self)) -> Self {
        let mut known = Self::default();
        let directory = state_directory(options)
            .context("there is no state directory: set HOME or --state-dir");
        if let Err(error) = directory.and_then(|directory| known.update_in(&directory, change)) {
            eprintln!("warning: cannot remember keys: {error:#}");
        }
        known
    }

    fn update_in(&mut self, directory: &Path, change: impl FnOnce(&mut Self)) -> Result<()> {
        let lock = directory.join(LOCK);
        let path = directory.join(FILE);
        let _exists = std::fs::create_dir(&lock);
        // NFS cannot lock a directory. The write is atomic even then.
        let _held = File::open(lock).and_then(|lock| lock.lock().map(|()| lock));
        let advice = || format!("repair or delete {}", path.display());
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            bytes => {
                *self = serde_json::from_slice(&bytes.with_context(advice)?).with_context(advice)?
            }
        }
        let before = self.clone();
        change(self);
        if *self != before {
            durable::write(&path, &serde_json::to_vec(self)?, durable::PRIVATE)
                .with_context(advice)?;
        }
        Ok(())
    }

    pub(super) fn see(&mut self, key: &str, title: &str) {
        self.seen.retain(|(other, _)| other != key);
        self.seen.insert(0, (key.to_owned(), title.to_owned()));
        self.seen.truncate(KNOWN_TITLES_MAX);
    }

    pub(super) fn learn(&mut self, node: SocketAddrV4) {
        self.nodes.retain(|other| *other != node);
        self.nodes.insert(0, node);
        self.nodes.truncate(KNOWN_NODES_MAX);
    }

    pub(super) fn trust(&self, key: &str, title: &str) -> Trust {
        let compare = |first: &String| {
            if first == key {
                Trust::Known
            } else {
                Trust::Changed
            }
        };
        self.used.get(&normalise(title)).map_or(Trust::New, compare)
    }

    pub(super) fn warning(&self, key: &str, title: &str) -> Option<String> {
        let first = self
            .used
            .get(&normalise(title))
            .filter(|first| *first != key)?;
        Some(format!(
            "\"{title}\" has another key than the one that you used before, so it may be an \
             impostor. If its owner confirms the new key {key}, run \
             `hopmesh find --forget {first}`."
        ))
    }

    /// Returns whether the key was known.
    pub(super) fn forget(&mut self, key: &str) -> bool {
        self.used.extract_if(.., |_, used| used == key).count() > 0
    }

    fn pin(&mut self, key: &str) -> Result<()> {
        let Some((_, title)) = self.seen.iter().find(|(seen, _)| seen == key) else {
            return Ok(());
        };
        if let Some(warning) = self.warning(key, title) {
            anyhow::bail!(warning);
        }
        ensure!(
            self.used.len() < KNOWN_TITLES_MAX,
            "too many keys are known: use `hopmesh find --forget`"
        );
        self.used.insert(normalise(title), key.to_owned());
        Ok(())
    }
}

/// The first 120 bits of a key, which is too many to forge.
pub(super) fn fingerprint(key: &[u8; 32]) -> String {
    BASE32_NOPAD.encode(&key[..15]).to_ascii_lowercase()
}

/// Normalises a title by ignoring case, spaces and punctuation, unless the title has only symbols.
fn normalise(title: &str) -> String {
    let letters = title
        .to_lowercase()
        .replace(|c: char| !c.is_alphanumeric(), "");
    if letters.is_empty() {
        title.to_owned()
    } else {
        letters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With the same `--state-dir`, `open` and `find` waited forever for the lock of a running
    /// node.
    #[test]
    fn an_update_leaves_the_state_directory_unlocked() {
        let folder = tempfile::tempdir().unwrap();
        let is_free = |path: &Path| File::open(path).unwrap().try_lock().is_ok();
        let check =
            |_: &mut Known| assert!(is_free(folder.path()) && !is_free(&folder.path().join(LOCK)));
        Known::default().update_in(folder.path(), check).unwrap();
    }

    #[test]
    fn titles_with_only_symbols_stay_distinct() {
        assert_eq!(
            normalise("Chess, for Beginners!"),
            normalise("chess for beginners")
        );
        assert_ne!(normalise("♞"), normalise("♜"));
    }
}
