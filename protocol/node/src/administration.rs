//! The public functions for members and keys.

use super::Node;
use component::{CommandError, Selected};
use ipnet::IpNet;
use keys::Identity;
use ledger::{Cause, Item};
use membership::log::Log;
use membership::state::Network;
use membership::{Context, Dismissal, Membership};
use std::net::IpAddr;
use std::time::Instant;
use wire::credential::is_routable;
use wire::record::SUBNETS_MAX;
use wire::{Claims, Name, NodeId};

/// This machine.
impl Node {
    /// This node's present name, addresses, role and tags.
    #[must_use]
    pub fn claims(&self) -> &Claims {
        self.members().own()
    }

    /// The name of this machine.
    #[must_use]
    pub fn name(&self) -> &Name {
        &self.claims().name
    }

    /// Whether this machine is waiting for a new name.
    #[must_use]
    pub fn wants_name(&self) -> bool {
        self.membership.wants_name()
    }

    /// The number of the epoch whose secret this node uses.
    #[must_use]
    pub fn epoch(&self) -> u32 {
        self.members().network.secrets.current().epoch()
    }

    /// Leaves the network with an entry in the ledger. All peers refuse us afterwards.
    ///
    /// # Errors
    /// [`CommandError::LastRoot`] if we hold the root key and there are other members, unless
    /// `force` is set.
    pub fn leave(&mut self, force: bool, now: Instant) -> Result<(), CommandError> {
        self.with_membership(|membership, context| membership.leave(force, context), now)
    }

    /// Names the local account for which the following commands are logged.
    pub fn set_caller(&mut self, user: Option<String>) {
        self.membership.replace_cause(Cause::Command { user });
    }

    /// Whether decisions were taken back since the last call, because they could not be written.
    pub fn take_unsaved(&mut self) -> bool {
        self.membership.take_unsaved()
    }

    /// Whether this node has read the whole ledger of a connected peer, or is the only member.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.membership.is_caught_up()
    }

    /// This machine's membership under its new keys, signed with the root key that it holds. The
    /// node that starts with it revokes this one.
    ///
    /// # Errors
    /// [`CommandError`]. Without the root key, an admin has to agree by creating an invite that
    /// replaces this node.
    pub fn successor(&mut self, next: &Identity, now: Instant) -> Result<Network, CommandError> {
        self.with_membership(
            |membership, context| membership.successor(next, context),
            now,
        )
    }
}

/// Other members.
impl Node {
    /// Whether a member is an admin.
    #[must_use]
    pub fn is_admin(&self, node: &NodeId) -> bool {
        self.members().is_admin(node)
    }

    /// Finds a node by its name, also in DNS form, its mesh address, or the beginning of its id.
    ///
    /// # Errors
    /// [`CommandError`] if no node matches, or several do; [`CommandError::IsGuest`] for a guest.
    pub fn select(&self, selector: &str) -> Result<Selected, CommandError> {
        self.membership.select(selector, &self.naming)
    }

    /// The name of a present or former member, or else its short id.
    #[must_use]
    pub fn name_of_node(&self, node: &NodeId) -> Name {
        self.name_of(node)
    }

    /// The addresses of a former member and of its guests, unless a member has them now, as after
    /// new keys.
    #[must_use]
    pub fn abandoned_prefixes(&self, node: &NodeId) -> Vec<IpNet> {
        let Some(claims) = self.members().last_claims(node) else {
            return vec![];
        };
        let mut prefixes = claims.exclusive_prefixes();
        prefixes.retain(|prefix| self.members().owner(*prefix).is_none());
        prefixes
    }

    /// Renames a node, or this one if `selector` is `None`. If this requires another admin, the new
    /// name takes effect within [`membership::limits::RENAME_TIMEOUT`] or not at all: see
    /// [`Node::name`].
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
        if self.users().needs_admin() {
            self.users().must_be_active()?;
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
        let claims = match self.membership.select_claims(selector, &self.naming) {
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
        self.membership.check_delegation(&services, &self.naming)?;
        let claims = self.membership.select_claims(selector, &self.naming)?;
        let wanted = services.into_iter().map(Item::Service).collect();
        self.replace_items(
            &claims,
            |item| matches!(item, Item::Service(_)),
            wanted,
            now,
        )
    }

    /// Approves a node as a router for a prefix. The route becomes active when the node also
    /// advertises it.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn approve_route(
        &mut self,
        selector: &str,
        prefix: IpNet,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        self.membership.must_be_admin()?;
        self.check_prefix(prefix)?;
        let claims = self.membership.select_claims(selector, &self.naming)?;
        if !claims.prefixes.contains(&prefix) && claims.routed_prefixes().count() >= SUBNETS_MAX {
            return Err(CommandError::TooManyRoutes(claims.name));
        }
        self.naming_mut().reconsider_route(&claims, prefix, now)?;
        self.replace_items(&claims, |_| false, vec![Item::Prefix(prefix)], now)
    }

    /// Revokes the approval of [`Node::approve_route`]. An advertised route is also declined, so that
    /// it does not wait for an admin.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn reject_route(
        &mut self,
        selector: &str,
        prefix: IpNet,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        self.membership.must_be_admin()?;
        let claims = self.membership.select_claims(selector, &self.naming)?;
        let is_approved = self
            .members()
            .granted_items(&claims.node)
            .contains(&Item::Prefix(prefix));
        if self.naming.is_advertised(&claims.node, &prefix) {
            self.naming_mut().decline_route(&claims, prefix, now)?;
        } else if !is_approved || claims.is_of_network(&prefix) {
            return Err(CommandError::NoSuchRoute(claims.name, prefix));
        }
        self.replace_items(&claims, |item| *item == Item::Prefix(prefix), vec![], now)
    }

    /// Replaces those items of a member that `is_replaced` selects.
    pub(super) fn replace_items(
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

    /// Checks that nodes may route this prefix.
    ///
    /// # Errors
    /// [`CommandError::Prefix`] and [`CommandError::PrefixOfNetwork`].
    pub fn check_prefix(&self, prefix: IpNet) -> Result<(), CommandError> {
        if !is_routable(&prefix) {
            return Err(CommandError::Prefix(prefix));
        }
        self.members()
            .overlapping_network(&prefix)
            .map_or(Ok(()), |own| {
                Err(CommandError::PrefixOfNetwork(prefix, own))
            })
    }
}

/// The ledger.
impl Node {
    /// This node's entries, and their verdict.
    #[must_use]
    pub fn ledger(&self) -> &ledger::Ledger {
        &self.members().ledger
    }

    /// The decisions in the ledger, as events.
    ///
    /// # Errors
    /// [`CommandError::Public`] and [`CommandError::Revoked`].
    pub fn log(&self) -> Result<Log, CommandError> {
        self.must_be_invited()?;
        Ok(Log::of(self.members()))
    }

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

    /// Runs a command of membership. If it lacks the root key, the error names a holder.
    pub(super) fn command<T>(
        &mut self,
        command: impl FnOnce(&mut Membership, &mut Context<'_>) -> Result<T, CommandError>,
        now: Instant,
    ) -> Result<T, CommandError> {
        let result = self.with_membership(command, now);
        result.map_err(|error| self.with_root_key_holder(error))
    }
}
