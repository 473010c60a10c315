//! The public functions for the root key: print it, restore it, erase it, and lend it.

use std::time::Instant;

use problem::Warning;
use wire::Name;
use wire::handshake::HandshakeRefusal;
use wire::recovery::{RecoveryKey, SHARES};

use super::Node;
use component::{CommandError, Selected};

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
        self.with_membership(|membership, context| membership.recover(keys, context), now)
    }

    /// The warnings for [`Node::recover`], which must follow. The root key may have revoked this
    /// machine, and a recovery can only lift a revocation that it knows.
    #[must_use]
    pub fn recovery_warnings(&self) -> Vec<Warning> {
        let mut peers = self.transport.peers.values();
        let is_refused = peers.any(|peer| peer.refusal == Some(HandshakeRefusal::Revoked));
        if is_refused && !self.membership.is_revoked() {
            vec![Warning::RevocationUnknown]
        } else {
            vec![]
        }
    }

    /// Erases the root key from this machine.
    ///
    /// # Errors
    /// [`CommandError::NoRootKeyStored`], and [`CommandError::NoRootCopy`] unless a copy was printed.
    pub fn erase_root_key(&mut self, now: Instant) -> Result<(), CommandError> {
        self.renew_intermediates(now);
        self.command(
            |membership, context| membership.erase_root_key(context),
            now,
        )
    }

    /// Whether this machine has stored the root key, and has erased it.
    #[must_use]
    pub fn has_erased_root_key(&self) -> bool {
        let network = &self.members().network;
        network.root.is_none() && network.has_root_copy
    }

    /// Keeps the root key in memory until [`Node::return_root_key`], which must follow the next
    /// command.
    ///
    /// # Errors
    /// [`CommandError::Recovery`] if the copies do not give this network's root key.
    pub fn lend_root_key(&mut self, keys: &[RecoveryKey]) -> Result<(), CommandError> {
        self.membership.lend_root_key(keys)
    }

    /// Does the work that has waited for the root key, if that is lent. The key then stays in memory
    /// for [`membership::limits::ROOT_KEY_LOAN_FOR_DUTIES`], only for what other admins need.
    pub fn use_lent_root_key(&mut self, now: Instant) {
        if self.membership.keep_root_key_for_duties(now) {
            self.renew_intermediates(now);
            self.review_legacy(now);
            self.assign_pools(now);
        }
    }

    /// Forgets the lent root key, except for the invites that wait for it.
    pub fn return_root_key(&mut self) {
        self.membership.return_root_key();
    }

    /// Checks that the root key is stored or lent.
    ///
    /// # Errors
    /// [`CommandError`] if it is not, or this machine is revoked.
    pub fn must_have_root_key(&self) -> Result<(), CommandError> {
        let key = self.membership.root_key().map(drop);
        key.map_err(|error| self.with_root_key_holder(error))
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
        let members = self.members();
        let mut admins = members.admins().filter_map(|it| members.credentials(&it));
        let holder = admins.find(|claims| self.presence().holds_root_key(&claims.node));
        holder.map(|claims| &claims.name)
    }
}
