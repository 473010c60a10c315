//! Handles damaged and missing state files at the start, if the store cannot restore them from
//! their mirrors.
//!
//! | file | result |
//! |---|---|
//! | the keys or the membership | the node does not start, and changes nothing |
//! | the ledger | it keeps the entries that still verify, and is in doubt |
//! | any other | it is set aside, and the node starts without it |

use std::path::{Path, PathBuf};

use anyhow::Result;
use node::Identity;
use node::state::{self, StateError, StateFile, StoredLedger};
use wire::NetworkId;

use super::store_file;
use crate::error::CallError;
use crate::store::{StateDirectory, StoreError};

/// The remedy for keys or a membership that cannot be read.
pub(crate) const RESTORE_KEYS: &str = "restore it from a backup; if you have none, keep a copy of \
    that folder, run `hopmesh leave --force`, and join again with a new invite";

/// Files that only a member has, and that a new membership would overwrite.
const OF_MEMBERS: [StateFile; 5] = [
    StateFile::Ledger,
    StateFile::Invites,
    StateFile::Services,
    StateFile::Guests,
    StateFile::AppRecords,
];

/// Refuses a directory without a membership if it has had one.
pub(super) fn must_be_unused(directory: &StateDirectory, keys: Option<&Identity>) -> Result<()> {
    // A machine creates its keys before it joins, but starts only as a member.
    if keys.is_some_and(|keys| keys.starts > 0) || has_had_membership(directory.path()) {
        return Err(missing(directory, StateFile::Network));
    }
    Ok(())
}

/// The file that a member's directory lacks for a start, if it has no mirror either.
#[must_use]
pub fn missing_essential(directory: &Path) -> Option<PathBuf> {
    let essential = [StateFile::Identity, StateFile::Network].map(store_file);
    let missing = essential.iter().find(|file| !file.exists_in(directory))?;
    has_had_membership(directory).then(|| missing.path_in(directory))
}

fn has_had_membership(directory: &Path) -> bool {
    let exists = |file| store_file(file).exists_in(directory);
    OF_MEMBERS.into_iter().any(exists)
}

/// The error for a file without which a member cannot start.
pub(super) fn missing(directory: &StateDirectory, file: StateFile) -> anyhow::Error {
    let path = store_file(file).path_in(directory.path());
    let message = format!(
        "{} is missing, although its folder has the other state of a member",
        path.display()
    );
    CallError::precondition(message, RESTORE_KEYS).into()
}

/// The error for an intact file that this version cannot decode.
pub(super) fn unreadable(
    directory: &StateDirectory,
    file: &str,
    error: StateError,
) -> anyhow::Error {
    let advice = match error {
        StateError::Obsolete => {
            "run `hopmesh leave --force` on every machine, create the network again with \
             `hopmesh up`, and invite the others"
        }
        StateError::Credential => RESTORE_KEYS,
        StateError::Malformed => {
            "if a later version of Hopmesh wrote it, install that version again; otherwise restore \
             it from a backup"
        }
    };
    let message = format!(
        "cannot use {}/{file}.state: {error}",
        directory.path().display()
    );
    CallError::precondition(message, advice).into()
}

/// Reads the ledger, or else salvages it from its damaged files.
pub(super) fn load_ledger(directory: &StateDirectory, network: &NetworkId) -> Result<StoredLedger> {
    let file = store_file(StateFile::Ledger);
    // A reserve may hold later content than its file.
    directory.resume_reserve(file);

    if let Some(mut bytes) = directory.read_or_set_aside(file)? {
        match state::decode_ledger(std::mem::take(&mut *bytes)) {
            Ok(ledger) => return Ok(ledger),
            Err(error) => directory.give_up(file, error),
        }
    }

    // The remains are still there if a start has ended before the next write.
    let mut remains = directory.read_remains(file).peekable();
    if remains.peek().is_none() && !directory.has_had(file) {
        return Ok(StoredLedger::default());
    }
    let salvaged = StoredLedger::salvage(remains, network);
    if let Err(error) = directory.write_or_defer(file, &salvaged.clone().into_bytes()) {
        tracing::warn!("{error}");
    }
    Ok(salvaged)
}

/// Reads a list that exists only on this machine. A missing or lost one counts as empty.
pub(super) fn load_precious<T: Default>(
    directory: &StateDirectory,
    file: StateFile,
    decode: impl Fn(&[u8]) -> Result<T, StateError>,
) -> Result<T> {
    let Some(bytes) = directory.read_or_set_aside(store_file(file))? else {
        return Ok(T::default());
    };
    decode(&bytes).map_err(|error| unreadable(directory, file.name(), error))
}

/// Reads a file that can be rebuilt from other nodes, and so is also set aside if it cannot be
/// decoded.
pub(super) fn load_rebuildable<T: Default>(
    directory: &StateDirectory,
    file: StateFile,
    decode: impl Fn(&[u8]) -> Result<T, StateError>,
) -> Result<T, StoreError> {
    let file = store_file(file);
    directory.resume_reserve(file);

    let Some(bytes) = directory.read_or_set_aside(file)? else {
        return Ok(T::default());
    };
    let decoded = decode(&bytes).inspect_err(|error| directory.give_up(file, error));
    Ok(decoded.unwrap_or_default())
}
