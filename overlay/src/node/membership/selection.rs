//! Finds nodes by name, address or id.

use super::Membership;
use crate::node::naming::Naming;
use crate::node::{CommandError, Selected};
use std::net::IpAddr;
use wire::{Claims, Name};

/// Shortest prefix of an id that selects a node, in characters.
const ID_PREFIX_MIN: usize = 4;

impl Membership {
    /// Finds a node by its name, also in DNS form, its mesh address, or the beginning of its id.
    pub(in crate::node) fn select(&self, selector: &str, naming: &Naming) -> Result<Selected, CommandError> {
        let selected = |claims: &Claims| Selected { node: claims.node, name: claims.name.clone() };
        let address: Option<IpAddr> = selector.parse().ok();
        let name: Option<Name> = match address {
            Some(_) => None,
            None => self.label_of(selector).parse().ok(),
        };
        let former = |name: &Name| naming.zone().node(name).map(|node| node.node);
        if let Some(node) = name.and_then(|name| self.members.holder_of_name(&name).or_else(|| former(&name)))
        {
            return Ok(Selected { node, name: self.members.name_of(&node) });
        }
        if let Some(address) = address {
            let owns = |c: &&Claims| IpAddr::V4(c.ipv4.addr()) == address || IpAddr::V6(c.ipv6()) == address;
            let found = self.members.iter().find(owns).map(selected);
            return found.ok_or_else(|| CommandError::NoSuchNode(selector.to_owned()));
        }
        let prefix = selector.to_ascii_lowercase();
        let begins = |c: &&Claims| prefix.len() >= ID_PREFIX_MIN && c.node.to_string().starts_with(&prefix);
        let mut matching = self.members.iter().filter(begins);
        match (matching.next(), matching.next()) {
            (Some(claims), None) => Ok(selected(claims)),
            (Some(_), Some(_)) => Err(CommandError::Ambiguous(selector.to_owned())),
            (None, _) => Err(CommandError::NoSuchNode(selector.to_owned())),
        }
    }

    /// The selected node, and the claims of its credential.
    pub(super) fn select_claims(
        &self,
        selector: &str,
        naming: &Naming,
    ) -> Result<(Selected, Claims), CommandError> {
        let selected = self.select(selector, naming)?;
        let no_such = || CommandError::NoSuchNode(selector.to_owned());
        let claims = self.members.chain(&selected.node).ok_or_else(no_such)?.claims().clone();
        Ok((selected, claims))
    }

    /// Like [`Membership::select`], but also finds nodes that have left, if they match `is_wanted` and no other node has
    /// revoked them.
    pub(super) fn select_or_departed(
        &self,
        selector: &str,
        naming: &Naming,
        is_wanted: impl Fn(&Claims) -> bool,
    ) -> Result<Selected, CommandError> {
        let id = selector.to_ascii_lowercase();
        let matches_selector = |claims: &&Claims| {
            let has_id = id.len() >= ID_PREFIX_MIN && claims.node.to_string().starts_with(&id);
            let is_revoked = self.members.is_revoked_by_others(&claims.node, claims.roles.admin);
            (claims.name.as_str() == selector || has_id) && is_wanted(claims) && !is_revoked
        };
        self.select(selector, naming).or_else(|error| {
            let mut departed = self.members.revoked().filter(matches_selector);
            match (departed.next(), departed.next()) {
                (Some(claims), None) => Ok(Selected { node: claims.node, name: claims.name.clone() }),
                (Some(_), Some(_)) => Err(CommandError::Ambiguous(selector.to_owned())),
                (None, _) => Err(error),
            }
        })
    }

    /// The first label of a name in the network's domain, such as `laptop.home.internal`. Returns other selectors
    /// unchanged.
    fn label_of<'a>(&self, selector: &'a str) -> &'a str {
        let mut labels = selector.splitn(3, '.');
        let label = labels.next();
        let network = labels.next();
        let is_ours =
            network.is_some_and(|network| network.eq_ignore_ascii_case(self.members.network.name.as_str()));
        label.filter(|_| is_ours).unwrap_or(selector)
    }
}
