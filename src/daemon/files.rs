//! The state directory, and the writes that failed.

use std::collections::BTreeMap;

use super::refusal::{CallError, CallErrorKind};
use super::state::{self, GuestEndpoint};
use crate::store::StateDirectory;

/// The state directory while the node runs.
pub(super) struct StateFiles {
    directory: StateDirectory,
    /// The last write error. Commands clear it first, to learn whether their own changes were saved.
    failure: Option<String>,
    /// State files whose last write failed, with the error.
    unwritten: BTreeMap<overlay::state::StateFile, String>,
    /// The guests' last known addresses, as last saved.
    guest_places: Vec<GuestEndpoint>,
}

impl StateFiles {
    pub(super) fn new(directory: StateDirectory) -> Self {
        let guest_places = state::load_places(&directory);
        Self { directory, failure: None, unwritten: BTreeMap::new(), guest_places }
    }

    /// One sentence if a state file cannot be saved.
    pub(super) fn problem(&self) -> Option<String> {
        let (_, why) = self.unwritten.first_key_value()?;
        let others = match self.unwritten.len() {
            1 => String::new(),
            2 => " and another file".to_owned(),
            all => format!(" and {} other files", all - 1),
        };
        Some(format!(
            "Cannot save a state file{others}: {why}. The node retries every few seconds; until then, a restart loses new changes."
        ))
    }

    pub(super) fn directory(&self) -> &StateDirectory {
        &self.directory
    }

    /// Saves a file for the Node. Returns whether it was written.
    pub(super) fn write(&mut self, file: overlay::state::StateFile, bytes: &[u8]) -> bool {
        let Err(error) = state::write(&self.directory, file, bytes) else {
            self.unwritten.remove(&file);
            return true;
        };
        tracing::error!("{error}");
        self.failure = Some(error.to_string());
        self.unwritten.insert(file, error.to_string());
        false
    }

    /// Forgets earlier write errors, so that a command sees only its own.
    pub(super) fn clear_failure(&mut self) {
        self.failure = None;
    }

    /// Takes the last write error since [`Self::clear_failure`].
    pub(super) fn take_failure(&mut self) -> Option<String> {
        self.failure.take()
    }

    /// Returns an error if the last change could not be saved and would be lost in a restart.
    pub(super) fn check_saved(&mut self) -> Result<(), CallError> {
        match self.failure.take() {
            None => Ok(()),
            Some(failure) => Err(CallError::new(
                CallErrorKind::Internal,
                format!("done, but not saved, so a restart would undo it: {failure}"),
            )),
        }
    }

    pub(super) fn guest_places(&self) -> &[GuestEndpoint] {
        &self.guest_places
    }

    /// Saves the guests' addresses if they have changed.
    pub(super) fn save_guest_places(&mut self, places: Vec<GuestEndpoint>) {
        if places != self.guest_places {
            self.guest_places = places;
            if let Err(error) = state::save_places(&self.directory, &self.guest_places) {
                tracing::warn!("cannot save the guests' addresses: {error}");
            }
        }
    }

    /// Deletes the node's state.
    pub(super) fn wipe(self) -> anyhow::Result<()> {
        let wiped = self.directory.wipe()?;
        if !wiped.left.is_empty() {
            tracing::warn!(left = ?wiped.left, "kept files in the state directory that do not belong to Hopmesh");
        }
        Ok(())
    }
}
