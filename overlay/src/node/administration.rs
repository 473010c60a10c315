//! The public functions for members and keys.

use super::{CommandError, Node, Selected};
use crate::identity::Identity;
use crate::log::Verb;
use crate::state::{Network, StateFile};
use ipnet::{IpNet, Ipv4Net};
use std::net::IpAddr;
use std::time::Instant;
use wire::credential::{PREFIXES_MAX, is_routable};
use wire::recovery::SHARES;
use wire::{Claims, Name, RecoveryKey};

/// This machine.
impl Node {
    /// The claims in this node's credential.
    #[must_use]
    pub fn claims(&self) -> &Claims {
        self.members().own().claims()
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

    /// Leaves the network by publishing our own revocation. All peers refuse us afterwards.
    ///
    /// # Errors
    /// [`CommandError::LastRoot`] if we hold the root key and there are other members, unless
    /// `force` is set.
    pub fn leave(&mut self, force: bool, now: Instant) -> Result<(), CommandError> {
        self.with_membership(
            |membership, context| membership.leave(force, context, now),
            now,
        )
    }

    /// New keys for this machine. Its guests continue to use the key in their configuration.
    #[must_use]
    pub fn next_identity(&self, seed: [u8; 32]) -> Identity {
        Identity {
            kept_guest_key: Some(self.identity.guest_key().into()),
            ..Identity::generate(seed)
        }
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
    /// Finds a node by its name, also in DNS form, its mesh address, or the beginning of its id.
    ///
    /// # Errors
    /// [`CommandError`] if no node matches, or several do; [`CommandError::IsGuest`] for a guest.
    pub fn select(&self, selector: &str) -> Result<Selected, CommandError> {
        self.membership.select(selector, &self.naming)
    }

    /// Renames a node, or this one if `selector` is `None`. If this requires another admin, the new
    /// name takes effect within [`crate::limits::RENAME_TIMEOUT`] or not at all: see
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
        self.with_membership(
            |membership, context| membership.rename(selector, name, context, now),
            now,
        )
        .map_err(|error| self.with_root_key_holder(error))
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
        let mut claims = match self.membership.select_claims(selector, &self.naming) {
            Err(CommandError::IsGuest(guest, host)) => {
                return Err(CommandError::GuestAddress(guest, host, address));
            }
            claims => claims?,
        };
        let requested = self.membership.requested_ipv4(address)?;
        if claims.ipv4.addr() != requested {
            let address = self.membership.free_address(Some(requested), None)?;
            claims.ipv4 = Ipv4Net::new_assert(address, claims.ipv4.prefix_len());
        }
        self.amend(claims, now)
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
        self.amend(Claims { services, ..claims }, now)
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
        let mut claims = self.membership.select_claims(selector, &self.naming)?;
        if !claims.prefixes.contains(&prefix) {
            claims.prefixes.push(prefix);
            claims.prefixes.sort_unstable();
        }
        let full = CommandError::TooManyRoutes(claims.name.clone());
        if claims.prefixes.len() > PREFIXES_MAX {
            return Err(full);
        }
        self.amend(claims, now).map_err(|error| {
            if error == CommandError::TooLong {
                full
            } else {
                error
            }
        })
    }

    /// Revokes the approval of [`Node::approve_route`].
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
        let mut claims = self.membership.select_claims(selector, &self.naming)?;
        if !claims.routed_prefixes().any(|routed| routed == prefix) {
            return Err(CommandError::NoSuchRoute(claims.name, prefix));
        }
        claims.prefixes.retain(|other| *other != prefix);
        self.amend(claims, now)
    }

    /// Issues a credential with these claims, unless their node already has it.
    pub(super) fn amend(&mut self, claims: Claims, now: Instant) -> Result<Selected, CommandError> {
        let selected = Selected::from(&claims);
        if self
            .members()
            .chain(&claims.node)
            .is_none_or(|chain| *chain.claims() != claims)
        {
            self.with_membership(
                |membership, context| membership.reissue(claims, context),
                now,
            )
            .map_err(|error| self.with_root_key_holder(error))?;
        }
        Ok(selected)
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

/// The network.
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
        let mut action = Verb::CopiedRootKey.of_network();
        if let Some(holders) = &holders {
            action = action.with("shares for", holders.each_ref().map(Name::as_str).join(","));
        }
        let keys = self.membership.recovery_keys(holders, &mut self.random)?;
        self.log_action(action, now);
        self.persist(StateFile::Network, self.members().network.encode());
        Ok(keys)
    }

    /// Restores the root key from its copies. This node then becomes an admin and can do everything
    /// that requires the root key.
    ///
    /// The clock does not matter: a network whose credentials have all expired can be recovered
    /// too.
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
        self.log_action(Verb::RecoveredRootKey.of_network(), now);
        self.presence_mut().report_machine(now);
        Ok(own)
    }
}
