//! Every command that changes something is a transaction: it is whole or absent, and its result says
//! which.
//!
//! * Decisions count once the ledger is on disk. Otherwise the Node takes them back.
//! * A command that adds something to another state file first calls [`Driver::must_have_room`].
//! * A local removal applies even on a full disk, because its owner may be locking someone out. It
//!   is then [`Effect::Unsaved`].

use node::Node;
use node::state::StateFile;
use platform::clock;

use super::{Driver, state};
use crate::error::{CallError, CallErrorKind};

/// The effect of a command that has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// Everything was as the command wanted it.
    Unchanged,
    /// It has changed something.
    Changed,
    /// Its change applies, but a reboot undoes it until the disk accepts it.
    Unsaved,
}

impl From<bool> for Effect {
    fn from(is_changed: bool) -> Self {
        if is_changed {
            Self::Changed
        } else {
            Self::Unchanged
        }
    }
}

impl Driver {
    /// Runs a command, and saves its changes. [`Driver::take_effect`] then has its effect.
    ///
    /// # Errors
    /// That of the command, or the disk's. None of its decisions counts then.
    pub fn transact<T>(
        &mut self,
        command: impl FnOnce(&mut Self) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        self.drain_outputs();
        self.files.forget_writes();
        let _of_earlier_entries = self.node.take_unsaved();

        self.node.begin_transaction();
        let done = command(self).inspect_err(|_| self.node.roll_back(clock::now()))?;
        let has_entries = self.node.commit(clock::now());

        // Timers run only afterwards: their ledger entries and writes must not count as the command's.
        self.drain_outputs_while(Node::has_queued_output);
        let effect = self.effect_of_writes(has_entries);
        self.drain_outputs();
        self.note_effect(effect?);
        Ok(done)
    }

    /// The effect of a command whose writes have just been tried.
    fn effect_of_writes(&mut self, has_entries: bool) -> Result<Effect, CallError> {
        if self.node.take_unsaved() {
            let failure = self.files.failure_of(StateFile::Ledger);
            let failure = failure.unwrap_or("the disk has rejected the ledger");
            let message =
                format!("nothing has changed, because the decision cannot be saved: {failure}");
            return Err(CallError::new(CallErrorKind::Internal, message));
        }

        // The other files follow from the ledger, or from the network.
        let written = [
            StateFile::Services,
            StateFile::Guests,
            StateFile::AppRecords,
            StateFile::Invites,
        ];
        let written = Vec::from_iter(written.into_iter().filter(|it| self.files.has_tried(*it)));
        let is_unsaved = written
            .iter()
            .any(|it| self.files.failure_of(*it).is_some());
        Ok(if is_unsaved {
            Effect::Unsaved
        } else {
            (has_entries || !written.is_empty()).into()
        })
    }

    /// Checks that a command can save a larger version of a state file.
    ///
    /// # Errors
    /// The disk's.
    pub fn must_have_room(&self, file: StateFile) -> Result<(), CallError> {
        Ok(self.files.directory().probe(state::store_file(file))?)
    }

    /// Notes an effect of the running command that [`Driver::transact`] cannot see.
    pub fn note_effect(&mut self, effect: Effect) {
        self.effect = self.effect.max(Some(effect));
    }

    /// The effect of the commands since the last call; `None` if they could change nothing.
    pub fn take_effect(&mut self) -> Option<Effect> {
        self.effect.take()
    }

    /// Whether a command has made this removal on this machine. Repeating that is no error.
    #[must_use]
    pub fn has_completed(&self, removal: &str) -> bool {
        state::load_removals(self.files.directory())
            .iter()
            .any(|it| it == removal)
    }

    /// Remembers a removal for [`Driver::has_completed`].
    pub fn note_completed(&mut self, removal: String) {
        let mut removals = state::load_removals(self.files.directory());
        if !removals.contains(&removal) {
            removals.insert(0, removal);
            removals.truncate(REMOVALS_MAX);
            state::save_removals(self.files.directory(), &removals);
        }
    }
}

/// Number of removals that a machine remembers: more than one playbook lists.
const REMOVALS_MAX: usize = 1024;
