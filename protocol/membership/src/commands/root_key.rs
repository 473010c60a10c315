//! The commands and queries for the root key: print it, and restore it.

use super::{MembershipCommands, MembershipQueries};
use component::{CommandError, Selected};
use std::time::Instant;
use wire::Name;
use wire::recovery::{RecoveryKey, SHARES};

impl MembershipCommands<'_> {
    /// Copies of the root key for printing: one complete key, or one share for each of three
    /// holders.
    ///
    /// # Errors
    /// [`CommandError::NotRoot`].
    pub fn recovery_keys(
        &mut self,
        holders: Option<[Name; SHARES]>,
        now: Instant,
    ) -> Result<Vec<RecoveryKey>, CommandError> {
        self.with(
            |membership, context| membership.recovery_keys(holders, context),
            now,
        )
    }

    /// Restores the root key from its copies. This node then becomes an admin and can do everything
    /// that requires the root key.
    ///
    /// # Errors
    /// [`CommandError`]; nothing has changed in that case.
    pub fn recover(
        &mut self,
        keys: &[RecoveryKey],
        now: Instant,
    ) -> Result<Selected, CommandError> {
        self.with(|membership, context| membership.recover(keys, context), now)
    }
}

impl<'a> MembershipQueries<'a> {
    /// Whether this machine has stored the root key, and has erased it.
    #[must_use]
    pub fn has_erased_root_key(self) -> bool {
        let network = &self.members().network;
        network.root.is_none() && network.has_root_copy
    }

    /// Checks that the root key is stored or lent.
    ///
    /// # Errors
    /// [`CommandError`] if it is not, or this machine is revoked.
    pub fn must_have_root_key(self) -> Result<(), CommandError> {
        let key = self.membership.root_key().map(drop);
        key.map_err(|error| self.with_root_key_holder(error))
    }

    /// Whether the root key is stored or lent.
    #[must_use]
    pub fn can_use_root_key(self) -> bool {
        self.membership.root_key().is_ok()
    }

    /// Adds the machine that holds the root key to [`CommandError::NotRoot`], if we know it.
    pub(crate) fn with_root_key_holder(self, error: CommandError) -> CommandError {
        match self.root_key_holder() {
            Some(holder) if error == CommandError::NotRoot => {
                CommandError::RootKeyElsewhere(holder.clone())
            }
            Some(_) | None => error,
        }
    }

    /// The name of a member that stores the root key.
    pub fn root_key_holder(self) -> Option<&'a Name> {
        let members = self.members();
        let mut admins = members.admins().filter_map(|it| members.credentials(&it));
        let holder =
            admins.find(|claims| self.membership.holds_root_key(claims.node, self.registry));
        holder.map(|claims| &claims.name)
    }
}
