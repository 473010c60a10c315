//! The commands and queries for this machine, and for the names and addresses of members.

use super::{MembershipCommands, MembershipQueries};
use crate::state::Network;
use component::{CommandError, Selected};
use ipnet::IpNet;
use keys::Identity;
use ledger::Item;
use std::net::IpAddr;
use std::time::Instant;
use wire::credential::is_routable;
use wire::{Claims, Name, NodeId};

impl MembershipCommands<'_> {
    /// Leaves the network with an entry in the ledger. All peers refuse us afterwards.
    ///
    /// # Errors
    /// [`CommandError::LastRoot`] if we hold the root key and there are other members, unless
    /// `force` is set.
    pub fn leave(&mut self, force: bool, now: Instant) -> Result<(), CommandError> {
        self.with(|membership, context| membership.leave(force, context), now)
    }

    /// This machine's membership under its new keys, signed with the root key that it holds. The
    /// node that starts with it revokes this one.
    ///
    /// # Errors
    /// [`CommandError`]. Without the root key, an admin has to agree by creating an invite that
    /// replaces this node.
    pub fn successor(&mut self, next: &Identity, now: Instant) -> Result<Network, CommandError> {
        self.with(
            |membership, context| membership.successor(next, context),
            now,
        )
    }

    /// Renames a node, or this one if `selector` is `None`. If this requires another admin, the new
    /// name takes effect within [`crate::limits::RENAME_TIMEOUT`] or not at all: see
    /// [`MembershipQueries::name`].
    ///
    /// # Errors
    /// [`CommandError`]; nothing has changed then.
    pub fn rename(
        &mut self,
        selector: Option<&str>,
        name: Name,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        // No admin serves a machine of a suspended user.
        if self.queries().needs_admin() {
            self.queries().must_be_active()?;
        }
        self.command(
            |membership, context| membership.rename(selector, name, context, now),
            now,
        )
    }

    /// Assigns an IPv4 mesh address to a node.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn assign(
        &mut self,
        selector: &str,
        address: IpAddr,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        self.membership.must_be_admin()?;
        let claims = match self.membership.select_claims(selector, self.view.names) {
            Err(CommandError::IsGuest(guest, host)) => {
                return Err(CommandError::GuestAddress(guest, host, address));
            }
            claims => claims?,
        };
        let requested = self.membership.requested_ipv4(address)?;
        if claims.ipv4.addr() != requested {
            let address = self.membership.free_address(Some(requested), None)?;
            self.command(
                |membership, context| {
                    membership.assign(claims.node, address, membership.command(), context)
                },
                now,
            )?;
        }
        Ok(Selected::from(&claims))
    }

    /// Replaces the service names that are delegated to a node. No other node can own a delegated
    /// name.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn delegate(
        &mut self,
        selector: &str,
        services: Vec<Name>,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        self.membership.must_be_admin()?;
        self.membership
            .check_delegation(&services, self.view.names)?;
        let claims = self.membership.select_claims(selector, self.view.names)?;
        let wanted = services.into_iter().map(Item::Service).collect();
        self.replace_items(
            &claims,
            |item| matches!(item, Item::Service(_)),
            wanted,
            now,
        )
    }

    /// Replaces those items of a member that `is_replaced` selects.
    pub fn replace_items(
        &mut self,
        of: &Claims,
        is_replaced: impl Fn(&Item) -> bool,
        wanted: Vec<Item>,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        let cause = self.membership.command();
        self.command(
            |membership, context| {
                membership.replace_items(of.node, is_replaced, wanted, cause, context)
            },
            now,
        )?;
        Ok(Selected::from(of))
    }
}

impl<'a> MembershipQueries<'a> {
    /// This node's present name, addresses, role and tags.
    #[must_use]
    pub fn claims(self) -> &'a Claims {
        self.members().own()
    }

    /// The name of this machine.
    #[must_use]
    pub fn name(self) -> &'a Name {
        &self.claims().name
    }

    /// The number of the epoch whose secret this node uses.
    #[must_use]
    pub fn epoch(self) -> u32 {
        self.members().network.secrets.current().epoch()
    }

    /// The addresses of a former member and of its guests, unless a member has them now, as after
    /// new keys.
    #[must_use]
    pub fn abandoned_prefixes(self, node: &NodeId) -> Vec<IpNet> {
        let Some(claims) = self.members().last_claims(node) else {
            return vec![];
        };
        let mut prefixes = claims.exclusive_prefixes();
        prefixes.retain(|prefix| self.members().owner(*prefix).is_none());
        prefixes
    }

    /// Checks that nodes may route this prefix.
    ///
    /// # Errors
    /// [`CommandError::Prefix`] and [`CommandError::PrefixOfNetwork`].
    pub fn check_prefix(self, prefix: IpNet) -> Result<(), CommandError> {
        if !is_routable(&prefix) {
            return Err(CommandError::Prefix(prefix));
        }
        self.members()
            .overlapping_network(&prefix)
            .map_or(Ok(()), |own| {
                Err(CommandError::PrefixOfNetwork(prefix, own))
            })
    }

    /// Fails if this machine may exchange no packets because of its user. It still has sessions, so
    /// its paths would look healthy.
    ///
    /// # Errors
    /// [`CommandError::Suspended`], or [`CommandError::LedgerMissing`] while its user is unknown.
    pub fn must_be_active(self) -> Result<(), CommandError> {
        let members = self.members();
        if !members.is_suspended(&self.members().own_id()) {
            Ok(())
        } else if members.lacks_ledger() {
            Err(CommandError::LedgerMissing)
        } else {
            Err(CommandError::Suspended(self.name().clone()))
        }
    }

    /// Whether this machine belongs to a user, and is no admin.
    #[must_use]
    pub fn needs_admin(self) -> bool {
        let own = self.members().own_id();
        self.members().ownership_of(&own).is_some() && !self.membership.is_admin()
    }
}
