//! Finds nodes and guests by name, address or id.

use super::Membership;
use crate::limits::ID_PREFIX_MIN;
use crate::node::naming::Naming;
use crate::node::{CommandError, Selected};
use registry::ZoneGuest;
use std::net::IpAddr;
use wire::{Claims, Name, NodeId};

impl Membership {
    /// Finds a node. If the selector refers to a guest, the error says so.
    pub(crate) fn select(&self, selector: &str, naming: &Naming) -> Result<Selected, CommandError> {
        let no_such_node = || match self.select_guest(selector, naming) {
            Ok(guest) => CommandError::IsGuest(guest.name, guest.host_name),
            Err(ambiguous @ CommandError::AmbiguousGuest(..)) => ambiguous,
            Err(_) => CommandError::NoSuchNode(selector.to_owned()),
        };
        if let Ok(address) = selector.parse::<IpAddr>() {
            let owns = |c: &&Claims| c.ipv4.addr() == address || c.ipv6() == address;
            return self
                .members
                .iter()
                .find(owns)
                .map(Selected::from)
                .ok_or_else(no_such_node);
        }
        let former = |name: &Name| naming.zone().node(name).map(|node| node.node);
        if let Ok(name) = self.label_of(selector).parse::<Name>()
            && let Some(node) = self.members.holder_of_name(&name).or_else(|| former(&name))
        {
            return Ok(Selected {
                node,
                name: self.members.name_of(&node),
            });
        }
        let matching = self
            .members
            .iter()
            .filter(|claims| has_id(claims, selector));
        only_one(matching, selector)?.ok_or_else(no_such_node)
    }

    /// Finds a guest. If several have the name, it selects our own.
    pub(crate) fn select_guest(
        &self,
        selector: &str,
        naming: &Naming,
    ) -> Result<ZoneGuest, CommandError> {
        let mut guests = naming.guests(&self.members);
        guests.retain(|guest| is_selected(guest, selector, &self.members.network.name));
        let own = guests
            .iter()
            .find(|guest| guest.host == self.members.own().claims().node);
        match (own, &guests[..]) {
            (Some(guest), _) | (None, [guest]) => Ok(guest.clone()),
            (None, []) => Err(CommandError::UnknownGuest(selector.to_owned())),
            (None, [first, ..]) => Err(CommandError::AmbiguousGuest(
                first.name.clone(),
                first.host_name.clone(),
            )),
        }
    }

    /// The claims in the credential of the selected node.
    pub(crate) fn select_claims(
        &self,
        selector: &str,
        naming: &Naming,
    ) -> Result<Claims, CommandError> {
        let chain = self.members.chain(&self.select(selector, naming)?.node);
        Ok(chain
            .ok_or_else(|| CommandError::NoSuchNode(selector.to_owned()))?
            .claims()
            .clone())
    }

    /// Like [`Membership::select`], but also finds nodes that have left, if they match `is_wanted`
    /// and no other node has revoked them.
    pub(super) fn select_or_departed(
        &self,
        selector: &str,
        naming: &Naming,
        is_wanted: impl Fn(&Claims) -> bool,
    ) -> Result<Selected, CommandError> {
        let matches_selector = |claims: &&Claims| {
            let is_revoked = self
                .members
                .is_revoked_by_others(&claims.node, claims.roles.admin);
            (claims.name.as_str() == selector || has_id(claims, selector))
                && is_wanted(claims)
                && !is_revoked
        };
        let departed = self.members.revoked().filter(matches_selector);
        self.select(selector, naming)
            .or_else(|error| only_one(departed, selector)?.ok_or(error))
    }

    /// A node that we do not know, by its whole id. It may be an ephemeral member that could
    /// return.
    pub(super) fn select_unknown(&self, selector: &str) -> Option<Selected> {
        let node = NodeId::parse(selector).filter(|node| self.members.chain(node).is_none())?;
        Some(Selected {
            node,
            name: self.members.name_of(&node),
        })
    }

    /// The first label of a name in the network's domain, such as `laptop.home.internal`. Returns
    /// other selectors unchanged.
    fn label_of<'a>(&self, selector: &'a str) -> &'a str {
        let mut labels = selector.splitn(3, '.');
        let label = labels.next();
        let network = labels.next();
        let is_ours = network.is_some_and(|network| {
            network.eq_ignore_ascii_case(self.members.network.name.as_str())
        });
        label.filter(|_| is_ours).unwrap_or(selector)
    }
}

fn has_id(claims: &Claims, prefix: &str) -> bool {
    prefix.len() >= ID_PREFIX_MIN
        && claims
            .node
            .to_string()
            .starts_with(&prefix.to_ascii_lowercase())
}

/// The node that matches a selector, if any. Fails if there are several.
fn only_one<'a>(
    mut matching: impl Iterator<Item = &'a Claims>,
    selector: &str,
) -> Result<Option<Selected>, CommandError> {
    let first = matching.next().map(Selected::from);
    if matching.next().is_none() {
        Ok(first)
    } else {
        Err(CommandError::Ambiguous(selector.to_owned()))
    }
}

fn is_selected(guest: &ZoneGuest, selector: &str, network: &Name) -> bool {
    if let Ok(address) = selector.parse() {
        return guest.addresses().contains(&address);
    }
    let selector = selector.to_ascii_lowercase();
    let mut labels = selector.split(['.', '@']);
    let is_named = labels.next() == Some(guest.name.as_str());
    is_named
        && labels
            .next()
            .is_none_or(|second| second == guest.host_name.as_str() || second == network.as_str())
}
