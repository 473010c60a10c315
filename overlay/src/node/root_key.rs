//! The public functions for the root key: print it, restore it, erase it, and lend it.

use std::time::Instant;

use wire::Name;
use wire::recovery::{RecoveryKey, SHARES};

use super::{CommandError, Node, Selected};

impl Node {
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
        self.with_membership(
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
        let own =
            self.with_membership(|membership, context| membership.recover(keys, context), now)?;
        self.presence_mut().report_machine(now);
        self.renew_intermediates(now);
        Ok(own)
    }

    /// Erases the root key from this machine.
    ///
    /// # Errors
    /// [`CommandError::NotRoot`], and [`CommandError::NoRootCopy`] unless a copy was printed.
    pub fn erase_root_key(&mut self, now: Instant) -> Result<(), CommandError> {
        self.renew_intermediates(now);
        self.command(
            |membership, context| membership.erase_root_key(context),
            now,
        )?;
        self.presence_mut().report_machine(now);
        Ok(())
    }

    /// Keeps the root key in memory for the following commands, for at most
    /// [`crate::limits::ROOT_KEY_LOAN`]. It also does the work that has waited for it.
    ///
    /// # Errors
    /// [`CommandError::Recovery`] if the copies do not give this network's root key.
    pub fn lend_root_key(
        &mut self,
        keys: &[RecoveryKey],
        now: Instant,
    ) -> Result<(), CommandError> {
        self.membership.lend_root_key(keys, now)?;
        self.renew_intermediates(now);
        self.review_upgrade(now);
        Ok(())
    }

    /// Forgets the lent root key, except for the invites that wait for it.
    pub fn return_root_key(&mut self, now: Instant) {
        self.assign_pools(now);
        self.membership.return_root_key();
    }

    /// Whether the root key is stored or lent.
    #[must_use]
    pub fn can_use_root_key(&self) -> bool {
        self.membership.root_key().is_ok()
    }

    /// Adds the machine that holds the root key to [`CommandError::NotRoot`], if we know it.
    pub(super) fn with_root_key_holder(&self, error: CommandError) -> CommandError {
        match self.root_key_holder() {
            Some(holder) if error == CommandError::NotRoot => {
                CommandError::RootKeyElsewhere(holder.clone())
            }
            Some(_) | None => error,
        }
    }

    /// The name of a member that stores the root key.
    pub(super) fn root_key_holder(&self) -> Option<&Name> {
        let mut admins = self.members().invited().filter(|claims| claims.roles.admin);
        let holder = admins.find(|claims| self.presence().holds_root_key(&claims.node));
        holder.map(|claims| &claims.name)
    }
}
