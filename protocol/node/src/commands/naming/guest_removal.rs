//! The public functions that find, rename and remove the guests of any host.

use crate::commands::naming::{NamingCommands, NamingQueries};
use component::CommandError;
use ledger::{Decision, RemovedGuest};
use policy::files::guest_tags;
use registry::ZoneGuest;
use std::time::Instant;
use wire::Name;

/// The result of [`crate::commands::naming::NamingCommands::revoke_guest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestRevocation {
    /// The guest.
    pub guest: ZoneGuest,
}

impl NamingCommands<'_> {
    /// Renames a guest of this node. It keeps its key, its addresses and its session. Returns its
    /// former name.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn rename_guest(
        &mut self,
        selector: &str,
        name: Name,
        now: Instant,
    ) -> Result<Name, CommandError> {
        let guest = self.node.naming().select_guest(selector)?;
        if guest.name == name {
            return Ok(name);
        }
        if guest.host != self.node.identity.node() {
            return Err(CommandError::GuestElsewhere(guest.name, guest.host_name));
        }

        self.node.naming().must_be_renamable(&guest)?;
        self.node.with_naming(
            |naming, context| naming.rename_guest(&guest.name, name, context),
            now,
        )?;
        Ok(guest.name)
    }

    /// Removes a guest of this node, or as an admin the guest of any host. The host need not be
    /// online. An admin's removal is an entry of the ledger, so it is in the log.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn revoke_guest(
        &mut self,
        selector: &str,
        now: Instant,
    ) -> Result<GuestRevocation, CommandError> {
        let guest = self.node.naming().select_guest(selector)?;
        let own = self.node.identity.node();
        let members = self.node.members();
        let host = match members.credentials(&guest.host) {
            Some(claims) if members.is_admin(&own) => claims.ipv6(),
            Some(_) | None if guest.host == own => {
                self.remove_guest(&guest.name, now)?;
                return Ok(GuestRevocation { guest });
            }
            Some(_) | None => {
                return Err(CommandError::NoSuchGuest(guest.name, Some(guest.host_name)));
            }
        };

        let removed = RemovedGuest {
            name: guest.name.clone(),
            host,
            key: guest.key,
            ipv4: guest.v4,
        };
        let removal = Decision::RemoveGuest(removed);
        self.node.command(
            |membership, context| membership.decide(removal, membership.command(), context),
            now,
        )?;
        Ok(GuestRevocation { guest })
    }
}

impl NamingQueries<'_> {
    /// Finds a guest by its name, also as `NAME.HOST`, `NAME@HOST` or in DNS form, or by its mesh
    /// address. If several guests have the name, it selects our own.
    ///
    /// # Errors
    /// [`CommandError::UnknownGuest`] and [`CommandError::AmbiguousGuest`].
    pub fn select_guest(self, selector: &str) -> Result<ZoneGuest, CommandError> {
        self.node
            .membership
            .select_guest(selector, &self.node.naming)
    }

    /// Fails if tags or services refer to a guest of this node. A new name would detach them.
    pub(crate) fn must_be_renamable(self, guest: &ZoneGuest) -> Result<(), CommandError> {
        let files = self
            .node
            .access()
            .policy()
            .files
            .clone()
            .unwrap_or_default();
        let has_tags = !guest_tags(&files, &guest.name, &guest.addresses()).is_empty();
        let mut services = self.published_services();
        if has_tags || services.any(|service| service.guest() == Some(guest.name.as_str())) {
            return Err(CommandError::GuestNameInUse(guest.name.clone()));
        }
        Ok(())
    }

    /// Whether a selector refers to a guest, and to no node.
    #[must_use]
    pub fn is_guest(self, selector: &str) -> bool {
        matches!(
            self.node.select(selector),
            Err(CommandError::IsGuest(..) | CommandError::AmbiguousGuest(..))
        )
    }
}
