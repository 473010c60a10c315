//! The public functions that add guests, and rename and remove those of any host.

use crate::commands::naming::NamingCommands;
use component::CommandError;
use ledger::{Decision, RemovedGuest};
use naming::GuestRequest;
use registry::ZoneGuest;
use std::time::Instant;
use wire::Name;

/// The result of [`NamingCommands::revoke_guest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestRevocation {
    pub guest: ZoneGuest,
}

impl NamingCommands<'_> {
    /// Adds a guest. It has no IPv4 address until an admin has granted us one for it; see
    /// [`crate::NamingQueries::hosted_guests`].
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn add_guest(&mut self, request: GuestRequest, now: Instant) -> Result<(), CommandError> {
        self.node.membership().must_be_invited()?;
        self.node
            .with_naming(
                |naming, context| naming.add_guest(request, false, context),
                now,
            )
            .map(drop)
    }

    /// Like [`Self::add_guest`], for a guest that ends with this Node. Returns its
    /// position.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn add_transient_guest(
        &mut self,
        request: GuestRequest,
        now: Instant,
    ) -> Result<u32, CommandError> {
        self.node.membership().must_be_invited()?;
        self.node.with_naming(
            |naming, context| naming.add_guest(request, true, context),
            now,
        )
    }

    /// Removes a guest. It loses access to the whole network at once.
    ///
    /// # Errors
    /// [`CommandError::NoSuchGuest`].
    pub fn remove_guest(&mut self, name: &Name, now: Instant) -> Result<(), CommandError> {
        self.node
            .with_naming(|naming, context| naming.remove_guest(name, context), now)
    }

    /// Replaces the key of one of our guests. It keeps its name and its IPv4 address. Its IPv6
    /// address, its user and its tags belong to the former key.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn rekey_guest(
        &mut self,
        name: &Name,
        key: wire::GuestKey,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.node.with_naming(
            |naming, context| naming.rekey_guest(name, key, context),
            now,
        )
    }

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
        let guest = self.node.membership().select_guest(selector)?;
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
        let guest = self.node.membership().select_guest(selector)?;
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
        self.node.membership_mut().command(
            |membership, context| membership.decide(removal, membership.command(), context),
            now,
        )?;
        Ok(GuestRevocation { guest })
    }
}
