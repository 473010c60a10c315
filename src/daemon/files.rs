//! The state directory, and the writes that failed.

use std::collections::BTreeMap;

use super::state::{self, GuestEndpoint};
use crate::store::StateDirectory;

/// The state directory while the node runs.
pub(super) struct StateFiles {
    pub(super) directory: StateDirectory,
    /// The last write error. Commands clear it first, to learn whether their own changes were saved.
    pub(super) failure: Option<String>,
    /// State files whose last write failed, with the error.
    pub(super) unwritten: BTreeMap<overlay::state::StateFile, String>,
    /// The guests' last known addresses, as last saved.
    pub(super) guest_places: Vec<GuestEndpoint>,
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
}
