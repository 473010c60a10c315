//! The state directory, and the writes that failed.

use problem::Problem;
use std::collections::{BTreeMap, BTreeSet};

use super::guest_endpoints::GuestCode;
use super::state::{self, GuestEndpoint};
use crate::error::CallError;
use crate::proxy::SavedOwners;
use crate::store::{Fate, StateDirectory, StateFile, StoreError};

/// The state directory while the node runs.
pub(super) struct StateFiles {
    directory: StateDirectory,
    /// The files whose writes the running command has caused, each with its first error.
    tried: BTreeMap<node::state::StateFile, Option<String>>,
    /// State files whose last write failed, with the error.
    unwritten: BTreeMap<node::state::StateFile, String>,
    /// Why deferred writes could not be saved at the last attempt.
    behind: Option<String>,
    /// The guests' last known addresses, as last saved.
    guest_places: Vec<GuestEndpoint>,
    /// The endpoints and the tunnel mode in each guest's configuration.
    guest_codes: Vec<GuestCode>,
    /// The saved users of the published ports.
    port_owners: SavedOwners,
}

impl StateFiles {
    pub(super) fn new(directory: StateDirectory) -> Self {
        let guest_places = state::load_places(&directory);
        let guest_codes = state::load_guest_codes(&directory);
        let port_owners = state::load_port_owners(&directory);
        let mut files = Self {
            directory,
            tried: BTreeMap::new(),
            unwritten: BTreeMap::new(),
            behind: None,
            guest_places,
            guest_codes,
            port_owners,
        };
        files.catch_up();
        files
    }

    /// Tries to save the deferred writes. The Node also repeats its own writes.
    pub(super) fn catch_up(&mut self) {
        let behind = self
            .directory
            .catch_up()
            .err()
            .map(|error| CallError::from(error).to_string());
        match (&self.behind, &behind) {
            (None, Some(error)) => tracing::warn!("{error}"),
            (Some(_), None) => tracing::info!("saved the state files that the disk had rejected"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        self.behind = behind;
    }

    /// Whether [`Self::catch_up`] has failed.
    pub(super) fn is_behind(&self) -> bool {
        self.behind.is_some()
    }

    /// The state files that cannot be saved, if there are any.
    pub(super) fn problem(&self) -> Option<Problem> {
        let why = self.unwritten.values().chain(&self.behind).next()?;
        let unwritten = self.unwritten.keys().map(|file| file.name().to_owned());
        let names: BTreeSet<String> = unwritten.chain(self.directory.deferred()).collect();
        Some(Problem::StateNotSaved {
            files: Vec::from_iter(names),
            reason: why.clone(),
        })
    }

    /// The damaged files whose remains the owner has not deleted yet.
    pub(super) fn damage(&self) -> Vec<Problem> {
        let mut problems = vec![];
        for fate in [Fate::Lost, Fate::Repaired] {
            let directory = self.directory.path().display().to_string();
            let files = self.directory.remains(fate);
            problems.extend((!files.is_empty()).then_some(match fate {
                Fate::Lost => Problem::StateLost { directory, files },
                Fate::Repaired => Problem::StateDamaged { directory, files },
            }));
        }
        problems
    }

    pub(super) fn directory(&self) -> &StateDirectory {
        &self.directory
    }

    /// Carries out an [`node::Output::Persist`]. Returns whether it is on the disk. If not, the
    /// write is deferred, so that a revocation or a policy still applies after a restart of the node.
    ///
    /// The Node takes its own new entries back when the ledger is not on the disk. Its next write
    /// then replaces the deferred one.
    pub(super) fn write(
        &mut self,
        file: node::state::StateFile,
        offset: usize,
        bytes: &[u8],
    ) -> bool {
        let stored = state::store_file(file);
        let written = self.save_conversion_before(file).and_then(|()| {
            if offset == 0 {
                self.replace(stored, bytes)
            } else {
                self.append(stored, offset, bytes)
            }
        });

        let failure = self.tried.entry(file).or_default();
        let Err(error) = written else {
            if stored.has_reserve() {
                log_reserve(self.directory.reserve(stored, offset + bytes.len()));
            }
            if self.unwritten.remove(&file).is_some() && self.unwritten.is_empty() {
                self.catch_up();
            }
            return true;
        };

        let error = CallError::from(error);
        failure.get_or_insert_with(|| error.to_string());
        if self.unwritten.insert(file, error.to_string()).is_none() {
            tracing::error!("{error}");
        }
        false
    }

    /// The records on the disk are the only copy of a conversion that the disk has rejected.
    fn save_conversion_before(&self, file: node::state::StateFile) -> Result<(), StoreError> {
        use node::state::StateFile::{Legacy, Records};

        let is_deferred = || {
            self.directory
                .deferred()
                .iter()
                .any(|it| it == Legacy.name())
        };
        if file == Records && self.is_behind() && is_deferred() {
            self.directory.catch_up()?;
        }
        Ok(())
    }

    /// Appends to a file. If that is not possible, the file is replaced with its whole new content.
    fn append(&self, file: StateFile, offset: usize, bytes: &[u8]) -> Result<(), StoreError> {
        self.directory.append(file, offset, bytes).or_else(|error| {
            tracing::debug!(%error, "cannot append to a state file");
            self.replace(
                file,
                &self.directory.read_with_appended(file, offset, bytes)?,
            )
        })
    }

    fn replace(&self, file: StateFile, content: &[u8]) -> Result<(), StoreError> {
        self.directory.write(file, content).inspect_err(|_| {
            if file.has_reserve() {
                log_reserve(self.directory.write_reserve(file, content));
            }
            let _retried_from_memory = self.directory.defer(file, content);
        })
    }

    /// Forgets earlier writes, so that a command sees only its own.
    pub(super) fn forget_writes(&mut self) {
        self.tried.clear();
    }

    /// Whether a file was to be written since [`Self::forget_writes`].
    pub(super) fn has_tried(&self, file: node::state::StateFile) -> bool {
        self.tried.contains_key(&file)
    }

    /// The error of such a write.
    pub(super) fn failure_of(&self, file: node::state::StateFile) -> Option<&str> {
        self.tried.get(&file)?.as_deref()
    }

    pub(super) fn guest_places(&self) -> &[GuestEndpoint] {
        &self.guest_places
    }

    /// Saves the guests' addresses for the next start, if they have changed. `seen` lists those
    /// that have sent something.
    pub(super) fn save_guest_places(
        &mut self,
        seen: Vec<GuestEndpoint>,
        hosted: &node::HostedGuests,
    ) {
        // The other guests may still be at their saved address.
        let is_silent = |key: &wire::GuestKey| {
            !seen.iter().any(|(known, _)| known == key)
                && hosted.values().any(|guest| guest.key == *key)
        };
        let silent = self.guest_places.iter().filter(|(key, _)| is_silent(key));
        let places: Vec<GuestEndpoint> = silent.chain(&seen).copied().collect();
        if places != self.guest_places {
            self.guest_places = places;
            if let Err(error) = state::save_places(&self.directory, &self.guest_places) {
                tracing::warn!("cannot save the guests' addresses: {error}");
            }
        }
    }

    pub(super) fn guest_codes(&self) -> &[GuestCode] {
        &self.guest_codes
    }

    pub(super) fn save_guest_codes(&mut self, codes: Vec<GuestCode>) {
        self.guest_codes = codes;
        if let Err(error) = state::save_guest_codes(&self.directory, &self.guest_codes) {
            tracing::warn!("cannot save the guests' endpoints: {error}");
        }
    }

    pub(super) fn port_owners(&self) -> &SavedOwners {
        &self.port_owners
    }

    /// Saves the users of the published ports, if they have changed.
    pub(super) fn save_port_owners(&mut self, owners: SavedOwners) {
        if owners != self.port_owners {
            self.port_owners = owners;
            if let Err(error) = state::save_port_owners(&self.directory, &self.port_owners) {
                tracing::warn!("cannot save the users of the published ports: {error}");
            }
        }
    }

    /// Deletes the node's state.
    pub(super) fn wipe(self) -> Result<(), StoreError> {
        state::wipe(self.directory)
    }
}

fn log_reserve(result: std::io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "cannot use the reserve");
    }
}
