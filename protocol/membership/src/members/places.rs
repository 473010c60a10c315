//! Which member has which name and which addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use routing::Taken;
use wire::{Claims, Name, NodeId};

use super::{Members, Property};
use crate::members::index::Claimant;

impl Members {
    /// Prefixes outside the network's own, and the nodes whose credentials permit them to route
    /// each of them, in order.
    pub fn routers(&self) -> BTreeMap<IpNet, Vec<NodeId>> {
        let mut routers = BTreeMap::<IpNet, Vec<NodeId>>::new();
        for claims in self.with(Property::Prefixes) {
            for prefix in claims.routed_prefixes() {
                routers.entry(prefix).or_default().push(claims.node);
            }
        }
        routers
    }

    /// The first of the network's own prefixes that overlaps with a prefix.
    pub fn overlapping_network(&self, prefix: &IpNet) -> Option<IpNet> {
        let prefixes = self.own().network_prefixes();
        prefixes
            .into_iter()
            .find(|own| own.contains(prefix) || prefix.contains(own))
    }

    /// A prefix and those inside it, as far as they have owners.
    pub fn owners_within(&self, outer: IpNet) -> impl Iterator<Item = (IpNet, NodeId)> + '_ {
        let owners = self.index.addresses.within(outer);
        owners
            .filter(|(prefix, owner)| !self.is_enclosed(*prefix, owner.claims()))
            .map(|(prefix, owner)| (prefix, owner.claims().node))
    }

    /// The owner of exactly this prefix.
    pub fn owner(&self, prefix: IpNet) -> Option<NodeId> {
        let owner = self.index.addresses.owner(prefix)?.claims();
        (!self.is_enclosed(prefix, owner)).then_some(owner.node)
    }

    /// The owner of the longest prefix that contains this one, which may be an address.
    pub fn owner_around(&self, inner: impl Into<IpNet>) -> Option<NodeId> {
        let inner = inner.into();
        let is_inside = |prefix: &IpNet| self.own().is_of_network(prefix);
        self.owner(inner).or_else(|| {
            let blocks = std::iter::successors(inner.supernet(), IpNet::supernet);
            blocks
                .take_while(is_inside)
                .find_map(|block| self.owner(block))
        })
    }

    /// Whether exactly this prefix belongs to a node.
    pub fn owns(&self, node: &NodeId, prefix: IpNet) -> bool {
        self.owner(prefix) == Some(*node)
    }

    /// The node that owns a name. Services and guests are not considered.
    pub fn holder_of_name(&self, name: &Name) -> Option<NodeId> {
        Some(self.named(name).next()?.node)
    }

    /// The members that claim exactly this address, its owner first.
    pub fn with_address(&self, address: IpAddr) -> impl Iterator<Item = &Claims> {
        let claimants = self.index.addresses.claimants(address.into());
        claimants.map(Claimant::claims)
    }

    /// The members that claim a name, its holder first.
    pub(crate) fn named(&self, name: &Name) -> impl Iterator<Item = &Claims> + use<'_> {
        self.index.named(name)
    }

    /// Whether the name or an address in these claims belongs to another node.
    pub(crate) fn has_lost(&self, claims: &Claims) -> bool {
        let is_others = |prefix: IpNet| !self.owns(&claims.node, prefix);
        self.holder_of_name(&claims.name) != Some(claims.node)
            || claims.exclusive_prefixes().into_iter().any(is_others)
    }

    /// Whether a prefix of an ephemeral member lies in a guest block that another node has got
    /// while it was away.
    fn is_enclosed(&self, prefix: IpNet, claims: &Claims) -> bool {
        if !claims.roles.is_ephemeral || !prefix.addr().is_ipv4() {
            return false;
        }
        let blocks = std::iter::successors(prefix.supernet(), IpNet::supernet);
        let mut hosts = blocks.filter_map(|block| self.index.addresses.owner(block));
        hosts.any(|host| host.claims().precedence() < claims.precedence())
    }

    /// Addresses and blocks of the network's range that are in use, or claimed in the ledger.
    pub(crate) fn taken(&self) -> Taken {
        let claimants = || self.iter().chain(self.held());
        let addresses = claimants().map(|claims| claims.ipv4.addr());
        let lost = self.ledger.displaced().map(|(.., address)| address);
        let pools = self.ledger.scope().pools.iter().copied();
        Taken {
            addresses: addresses.chain(lost).collect(),
            blocks: claimants()
                .flat_map(Claims::guest_blocks)
                .chain(pools)
                .collect(),
        }
    }

    /// The machine that claims a name in the ledger although it cannot use it: it has lost a
    /// conflict, it is suspended, or we hold its revocation.
    pub fn claimant_of_name(&self, name: &Name) -> Option<NodeId> {
        let held = self.held().map(|claims| (claims.node, &claims.name));
        let lost = self.ledger.displaced();
        let lost =
            lost.filter_map(|(id, name, _)| Some((self.ledger.machine(&id)?.keys.node, name)));
        held.chain(lost)
            .find(|(_, it)| *it == name)
            .map(|(node, _)| node)
    }

    /// The machines that keep their places for their return: the suspended ones, and those whose
    /// revocation is void, but held here.
    pub(super) fn held(&self) -> impl Iterator<Item = &Claims> {
        let undecided = self.known_with(Property::Undecided);
        undecided.filter(|claims| self.ledger.has_machine(&claims.node))
    }
}
