//! Route approval: an admin puts a subnet router's prefixes into its credential, or removes them.

use super::{Context, Membership};
use crate::node::{CommandError, Selected};
use ipnet::IpNet;
use wire::credential::{Claims, PREFIXES_MAX, is_routable};

impl Membership {
    /// Approves a node as a router for a prefix.
    pub(in crate::node) fn approve_route(
        &mut self,
        selector: &str,
        prefix: IpNet,
        context: &mut Context<'_>,
    ) -> Result<Selected, CommandError> {
        self.must_be_admin()?;
        self.check_prefix(prefix)?;
        let (selected, mut claims) = self.select_claims(selector, context.naming)?;
        if claims.prefixes.contains(&prefix) {
            return Ok(selected);
        }
        claims.prefixes.push(prefix);
        claims.prefixes.sort_unstable();
        self.must_fit(&claims, context)?;
        self.reissue(&claims, claims.name.clone(), claims.ipv4.addr(), context)?;
        Ok(selected)
    }

    /// Revokes the approval of [`Membership::approve_route`].
    pub(in crate::node) fn reject_route(
        &mut self,
        selector: &str,
        prefix: IpNet,
        context: &mut Context<'_>,
    ) -> Result<Selected, CommandError> {
        self.must_be_admin()?;
        let (selected, mut claims) = self.select_claims(selector, context.naming)?;
        if !claims.routed_prefixes().any(|routed| routed == prefix) {
            return Err(CommandError::NoSuchRoute(selected.name, prefix));
        }
        claims.prefixes.retain(|kept| *kept != prefix);
        self.reissue(&claims, claims.name.clone(), claims.ipv4.addr(), context)?;
        Ok(selected)
    }

    /// Checks that nodes may route this prefix.
    pub(in crate::node) fn check_prefix(&self, prefix: IpNet) -> Result<(), CommandError> {
        if !is_routable(&prefix) {
            return Err(CommandError::Prefix(prefix));
        }
        match self.members.overlapping_network(&prefix) {
            Some(own) => Err(CommandError::PrefixOfNetwork(prefix, own)),
            None => Ok(()),
        }
    }

    /// Checks that a credential with these claims is within the size limits.
    fn must_fit(&self, claims: &Claims, context: &Context<'_>) -> Result<(), CommandError> {
        let full = CommandError::TooManyRoutes(claims.name.clone());
        if claims.prefixes.len() > PREFIXES_MAX {
            return Err(full);
        }
        match self.sign_claims(claims.clone(), self.binding_of(&claims.node)?, context) {
            Err(CommandError::TooLong) => Err(full),
            signed => signed.map(drop),
        }
    }
}
