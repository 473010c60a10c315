//! The commands and queries for the ledger as a whole.

use super::{MembershipCommands, MembershipQueries};
use crate::log::Log;
use crate::request::Dismissal;
use component::{CommandError, Selected};
use ledger::{Ledger, Legacy};
use std::time::Instant;

impl MembershipCommands<'_> {
    /// Admits a machine whose admission is void, lifts its revocation, or accepts the name and the
    /// address that it has got in a conflict.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn approve(&mut self, selector: &str, now: Instant) -> Result<Selected, CommandError> {
        self.command(
            |membership, context| membership.approve(selector, context),
            now,
        )
    }

    /// Lets a void entry of a former admin count, with its earlier ones. Returns the number of
    /// decisions that count because of it.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn approve_entry(&mut self, id_prefix: &str, now: Instant) -> Result<usize, CommandError> {
        self.command(
            |membership, context| membership.approve_entry(id_prefix, context),
            now,
        )
    }

    /// Accepts that the decisions in these entries do not hold, or all if none is named.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn dismiss(
        &mut self,
        id_prefixes: &[String],
        now: Instant,
    ) -> Result<Dismissal, CommandError> {
        self.command(
            |membership, context| membership.dismiss(id_prefixes, context),
            now,
        )
    }

    /// Answers [`crate::MembershipOutput::Proofs`]. `extend` gets the present legacy and the
    /// ledger, and returns a legacy with the valid proofs, if any of them is new.
    pub fn extend_legacy(
        &mut self,
        extend: impl FnOnce(&Legacy, &Ledger) -> Option<Legacy>,
        now: Instant,
    ) {
        let members = self.membership.members();
        if let Some(legacy) = extend(members.legacy(), &members.ledger) {
            self.with(
                |membership, context| membership.handle_legacy(legacy, context),
                now,
            );
        }
    }
}

impl<'a> MembershipQueries<'a> {
    /// This node's entries, and their verdict.
    #[must_use]
    pub fn ledger(self) -> &'a Ledger {
        &self.members().ledger
    }

    /// The decisions in the ledger, as events.
    ///
    /// # Errors
    /// [`CommandError::Public`] and [`CommandError::Revoked`].
    pub fn log(self) -> Result<Log, CommandError> {
        self.must_be_invited()?;
        Ok(Log::of(self.members()))
    }
}
