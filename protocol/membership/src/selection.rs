//! Finds nodes and guests by name, address or id.

use super::Membership;
use crate::limits::ID_PREFIX_MIN;
use crate::members::Property;
use crate::view::Names;
use component::{CommandError, Selected};
use registry::ZoneGuest;
use std::collections::BTreeMap;
use std::net::IpAddr;
use wire::{Claims, Name, NodeId};

/// Machines of one name that an error lists.
const NAMESAKES_SHOWN_MAX: usize = 8;

impl Membership {
    /// Finds a node. If the selector refers to a guest, the error says so.
    pub fn select(&self, selector: &str, naming: &dyn Names) -> Result<Selected, CommandError> {
        let no_such_node = || match self.select_guest(selector, naming) {
            Ok(guest) => CommandError::IsGuest(guest.name, guest.host_name),
            Err(ambiguous @ CommandError::AmbiguousGuest(..)) => ambiguous,
            Err(_) => match self.select_suspended(selector) {
                Some(claims) => CommandError::Suspended(claims.name.clone()),
                None => CommandError::NoSuchNode(selector.to_owned()),
            },
        };
        if let Ok(address) = selector.parse::<IpAddr>() {
            let owns = |c: &&Claims| c.ipv4.addr() == address || c.ipv6() == address;
            return self
                .members
                .with_address(address)
                .find(owns)
                .map(Selected::from)
                .ok_or_else(no_such_node);
        }
        // A member can choose the id of another as its name, so a whole id is never read as one.
        let is_whole_id = NodeId::parse(selector).is_some();
        let former = |name: &Name| naming.zone().node(name).map(|node| node.node);
        if !is_whole_id
            && let Ok(name) = self.label_of(selector).parse::<Name>()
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
            .filter(|claims| has_id(&claims.node, selector));
        self.only_one(matching.map(Selected::from).collect(), selector)?
            .ok_or_else(no_such_node)
    }

    /// Finds a guest. If several have the name, it selects our own.
    pub fn select_guest(
        &self,
        selector: &str,
        naming: &dyn Names,
    ) -> Result<ZoneGuest, CommandError> {
        let mut guests = naming.guests(&self.members);
        guests.retain(|guest| is_selected(guest, selector, &self.members.network.name));
        let own = guests
            .iter()
            .find(|guest| guest.host == self.members.own_id());
        match (own, &guests[..]) {
            (Some(guest), _) | (None, [guest]) => Ok(guest.clone()),
            (None, []) => Err(CommandError::UnknownGuest(selector.to_owned())),
            (None, [first, ..]) => Err(CommandError::AmbiguousGuest(
                first.name.clone(),
                first.host_name.clone(),
            )),
        }
    }

    /// The claims of the selected member.
    pub(crate) fn select_claims(
        &self,
        selector: &str,
        naming: &dyn Names,
    ) -> Result<Claims, CommandError> {
        let claims = self.members.claims_of(&self.select(selector, naming)?.node);
        claims
            .cloned()
            .ok_or_else(|| CommandError::NoSuchNode(selector.to_owned()))
    }

    /// Like [`Membership::select_claims`], but also finds a machine that is suspended.
    pub(crate) fn select_even_suspended(
        &self,
        selector: &str,
        naming: &dyn Names,
    ) -> Result<Claims, CommandError> {
        match (
            self.select_claims(selector, naming),
            self.select_suspended(selector),
        ) {
            (Err(CommandError::Suspended(_)), Some(claims)) => Ok(claims.clone()),
            (selected, _) => selected,
        }
    }

    /// The only suspended machine with this name, mesh address or beginning of an id.
    fn select_suspended(&self, selector: &str) -> Option<&Claims> {
        let address = selector.parse::<IpAddr>().ok();
        let node = NodeId::parse(selector);
        let matches = |it: &&Claims| {
            if let Some(node) = node {
                return it.node == node;
            }
            it.name
                .as_str()
                .eq_ignore_ascii_case(self.label_of(selector))
                || address.is_some_and(|address| it.ipv4.addr() == address || it.ipv6() == address)
                || has_id(&it.node, selector)
        };
        let mut matching = self.members.suspended().filter(matches);
        let first = matching.next()?;
        matching.next().is_none().then_some(first)
    }

    /// Like [`Membership::outsiders`], for at most one node.
    pub(super) fn select_outsider(
        &self,
        selector: &str,
        is_wanted: impl Fn(&NodeId) -> bool,
    ) -> Result<Option<Selected>, CommandError> {
        self.only_one(self.outsiders(selector, is_wanted), selector)
    }

    /// The nodes that are not members, and have this name or an id with this beginning: former
    /// ones, and those that wait for an admin.
    pub(super) fn outsiders(
        &self,
        selector: &str,
        is_wanted: impl Fn(&NodeId) -> bool,
    ) -> Vec<Selected> {
        let members = &self.members;
        let undecided = members.known_with(Property::Undecided).cloned();
        let known: Vec<Claims> = members.revoked().chain(undecided).collect();
        let known = known.iter().map(|claims| (claims.node, &claims.name));
        let waiting = self.waiting();
        let waiting = waiting.iter().map(|(node, it)| (*node, &it.admission.name));
        let machines = members.ledger.machines();
        let ephemeral: Vec<_> = machines.filter(|it| it.is_ephemeral).collect();
        let absent = ephemeral
            .iter()
            .map(|machine| (machine.keys.node, &machine.name));

        let matches = |(node, name): &(NodeId, &Name)| {
            (name.as_str() == selector || has_id(node, selector))
                && members.credentials(node).is_none()
                && is_wanted(node)
        };
        let nodes: BTreeMap<NodeId, &Name> =
            known.chain(waiting).chain(absent).filter(matches).collect();
        let selected = nodes.into_iter().map(|(node, name)| Selected {
            node,
            name: name.clone(),
        });
        selected.collect()
    }

    /// The node that matches a selector, if any. Fails if there are several.
    pub(super) fn only_one(
        &self,
        mut matching: Vec<Selected>,
        selector: &str,
    ) -> Result<Option<Selected>, CommandError> {
        if matching.len() <= 1 {
            return Ok(matching.pop());
        }
        if matching.iter().any(|it| it.name.as_str() != selector) {
            return Err(CommandError::Ambiguous(selector.to_owned()));
        }

        let describe = |it: &Selected| {
            let state = match self.members.credentials(&it.node) {
                Some(_) => "a member",
                None if self.members.is_removed(&it.node) => "removed",
                None => "waiting",
            };
            format!("{} ({state})", it.node.short())
        };
        let nodes: Vec<String> = matching
            .iter()
            .take(NAMESAKES_SHOWN_MAX)
            .map(describe)
            .collect();
        Err(CommandError::AmbiguousName(
            selector.to_owned(),
            nodes.join(", "),
        ))
    }

    /// A node that we do not know, by its whole id. It may be an ephemeral member that could
    /// return.
    pub(super) fn select_unknown(&self, selector: &str) -> Option<Selected> {
        let node =
            NodeId::parse(selector).filter(|node| self.members.last_claims(node).is_none())?;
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

fn has_id(node: &NodeId, prefix: &str) -> bool {
    prefix.len() >= ID_PREFIX_MIN && node.to_string().starts_with(&prefix.to_ascii_lowercase())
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
