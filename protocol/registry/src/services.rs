//! The live services by name, with their claims and instances: an index over the
//! [`Registry`](crate::Registry), updated with every record. The [`Zone`](crate::Zone) is derived
//! from it.
//!
//! The index contains unverified claims from records. Whether a claim or an instance is valid is
//! checked at each query, against the current credentials.

mod zone;

pub use zone::{MemberNames, ZoneInputs};

use crate::claim::{NameClaim, OwnershipBasis, holder, may_publish};
use std::collections::{BTreeMap, BTreeSet};
use wire::record::{Content, Key};
use wire::service::{Protocol, Sharing, Version};
use wire::{Claims, Kind, Name, NodeId, Record};

/// Claims to names, and published instances.
#[derive(Debug, Default)]
pub struct Services {
    claims: BTreeMap<Name, BTreeMap<NodeId, Sharing>>,
    /// Hosts with a guest of this name, which is also a claim to it.
    guests: BTreeMap<Name, BTreeMap<NodeId, ()>>,
    /// For each name, the admins that have attested a claim, and the attested nodes.
    attestations: BTreeMap<Name, BTreeMap<NodeId, NodeId>>,
    offers: BTreeMap<Name, BTreeMap<(NodeId, Option<Version>), Offer>>,
    /// Number of all instances.
    count: usize,
    chosen: SelectedInstances,
    reservations: Reservations,
    silent_hosts: BTreeSet<NodeId>,
}

/// The instance in use for each service. It stays first as long as it is healthy.
type SelectedInstances = BTreeMap<(Name, Option<Version>), NodeId>;

/// An instance, as its publisher describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Offer {
    protocol: Protocol,
    port: u16,
    labels: BTreeMap<String, String>,
    is_healthy: bool,
    ttl_s: u32,
}

/// The owner of a name, and who may publish under it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ownership<'a> {
    pub holder: NameClaim,
    /// The nodes that may publish under the name.
    pub sharing: &'a Sharing,
    /// Whether the name belongs to a guest of the owner, and not to a service.
    pub is_guest: bool,
    /// The nodes that may publish under this name, if it is reserved.
    pub hosts: Option<&'a BTreeSet<NodeId>>,
}

/// The sharing of guest names, under which other nodes cannot publish.
static UNSHARED: Sharing = Sharing::Owner;

impl Services {
    /// Applies the latest record of a key. Returns whether this changed anything.
    pub fn handle_record(&mut self, record: &Record, content: &Content) -> bool {
        // Each branch compares with the previous entry, so that a mere renewal is no change.
        if let Content::Claim {
            node,
            name,
            sharing,
        } = content
        {
            let claims = self.claims.entry(name.clone()).or_default();
            claims.insert(*node, sharing.clone()).as_ref() != Some(sharing)
        } else if let Content::Service {
            node,
            name,
            version,
            protocol,
            port,
            is_healthy,
        } = content
        {
            let offer = Offer {
                protocol: *protocol,
                port: *port,
                labels: record.body().labels.clone(),
                is_healthy: *is_healthy,
                ttl_s: record.body().ttl_s,
            };
            let offers = self.offers.entry(name.clone()).or_default();
            let before = offers.insert((*node, version.clone()), offer.clone());
            self.count += usize::from(before.is_none());
            before.as_ref() != Some(&offer)
        } else if let Content::Attestation { by, node, name } = content {
            let attestations = self.attestations.entry(name.clone()).or_default();
            attestations.insert(*by, *node) != Some(*node)
        } else if let Content::Guest { host, name, .. } = content {
            self.guests
                .entry(name.clone())
                .or_default()
                .insert(*host, ())
                .is_none()
        } else if let Content::Withdrawn { key } = content {
            self.handle_end(key)
        } else {
            false
        }
    }

    /// The record of a key has ended. Returns whether this changed anything.
    pub fn handle_end(&mut self, key: &Key) -> bool {
        let (name, version) = match key.name.split_once('/') {
            Some((name, version)) => (name, version.parse().ok()),
            None => (key.name.as_str(), None),
        };
        let Ok(name) = name.parse::<Name>() else {
            return false;
        };
        if key.kind == Kind::Claim {
            remove_nested(&mut self.claims, &name, &key.owner)
        } else if key.kind == Kind::Guest {
            remove_nested(&mut self.guests, &name, &key.owner)
        } else if key.kind == Kind::Attestation {
            remove_nested(&mut self.attestations, &name, &key.owner)
        } else if key.kind == Kind::Service {
            let was_there = remove_nested(&mut self.offers, &name, &(key.owner, version));
            self.count -= usize::from(was_there);
            was_there
        } else {
            false
        }
    }

    /// Replaces the reserved names. Returns whether they have changed.
    pub fn handle_reservations(&mut self, reservations: Reservations) -> bool {
        std::mem::replace(&mut self.reservations, reservations) != self.reservations
    }

    /// Replaces [`Zone::silent_hosts`](crate::Zone::silent_hosts). Returns whether they have
    /// changed.
    pub fn handle_silent_hosts(&mut self, hosts: BTreeSet<NodeId>) -> bool {
        std::mem::replace(&mut self.silent_hosts, hosts) != self.silent_hosts
    }

    /// The reserved names.
    #[must_use]
    pub fn reservations(&self) -> &Reservations {
        &self.reservations
    }

    /// A node is no longer a member.
    pub fn forget_owner(&mut self, node: NodeId) {
        self.claims
            .values_mut()
            .for_each(|claims| drop(claims.remove(&node)));
        self.claims.retain(|_, claims| !claims.is_empty());
        self.guests
            .values_mut()
            .for_each(|hosts| hosts.retain(|host, ()| *host != node));
        self.guests.retain(|_, hosts| !hosts.is_empty());
        self.attestations
            .values_mut()
            .for_each(|admins| admins.retain(|admin, _| *admin != node));
        self.attestations.retain(|_, admins| !admins.is_empty());
        self.offers
            .values_mut()
            .for_each(|offers| offers.retain(|(owner, _), _| *owner != node));
        self.offers.retain(|_, offers| !offers.is_empty());
        self.count = self.offers.values().map(BTreeMap::len).sum();
    }

    /// The owner of a name that services or guests claim, according to the current credentials.
    /// Names of nodes are resolved by [`Services::outranks_node`].
    pub fn ownership<'a, 'b>(
        &'a self,
        name: &Name,
        credentials: impl Fn(&NodeId) -> Option<&'b Claims>,
    ) -> Option<Ownership<'a>> {
        let claims = || self.claims.get(name).into_iter().flatten();
        let hosts = self.guests.get(name).into_iter().flat_map(BTreeMap::keys);
        let attestations = || self.attestations.get(name).into_iter().flatten();
        let name_claim = |node: &NodeId| {
            let admins = attestations().filter(|(_, attested)| *attested == node);
            let admins = admins.filter_map(|(admin, _)| credentials(admin));
            Some(NameClaim::new(credentials(node)?, name).attested_by(admins))
        };

        // A reservation excludes the claims of other nodes, but never a delegation.
        let reserved = self.reserved(name, &credentials);
        let counts = |claim: &NameClaim| {
            claim.is_delegated || !self.excludes(name, &claim.node, &credentials)
        };
        let claimants = claims().map(|(node, _)| node).chain(hosts);
        let mut holder = holder(claimants.filter_map(name_claim).filter(counts));

        // A name in the policy stays with its attested owner even while that node has no claim.
        // Otherwise another member could take the name, and the access that rules give to it.
        let is_open = holder.is_none_or(|holder| holder.basis() == OwnershipBasis::Claimed);
        if is_open && reserved.is_none() && self.reservations.in_rules.contains(name) {
            holder = self.attested(name, &credentials).or(holder);
        }

        let holder = holder?;
        let sharing = claims()
            .find(|(node, _)| **node == holder.node)
            .map(|(_, sharing)| sharing);
        Some(Ownership {
            holder,
            sharing: sharing.unwrap_or(&UNSHARED),
            is_guest: sharing.is_none() && self.has_guest(name, &holder.node),
            hosts: reserved.map(|reserved| &reserved.hosts),
        })
    }

    /// The reservation of this name. If the policy mentions the name, an owner that is none of its
    /// hosts keeps it.
    pub fn reserved<'b>(
        &self,
        name: &Name,
        credentials: impl Fn(&NodeId) -> Option<&'b Claims>,
    ) -> Option<&ReservedName> {
        let reserved = self.reservations.reserved(name)?;
        let Some(owner) = self.attested(name, credentials) else {
            return Some(reserved);
        };
        let is_kept =
            self.reservations.in_rules.contains(name) && !reserved.hosts.contains(&owner.node);
        (reserved.is_deployed && !is_kept).then_some(reserved)
    }

    /// Whether a name is reserved against this node: the node has no delegation for it, and it is
    /// reserved for other hosts, or the policy uses it and it has no owner yet.
    pub fn excludes<'b>(
        &self,
        name: &Name,
        node: &NodeId,
        credentials: impl Fn(&NodeId) -> Option<&'b Claims>,
    ) -> bool {
        let is_reserved = match self.reserved(name, &credentials) {
            Some(reserved) => !reserved.hosts.contains(node),
            None => {
                self.reservations.in_rules.contains(name)
                    && self.attested(name, &credentials).is_none()
                    && credentials(node).is_none_or(|claims| !claims.roles.admin)
            }
        };
        is_reserved && credentials(node).is_none_or(|claims| !claims.services.contains(name))
    }

    /// The node for which the most senior admin attests a name, with or without a claim.
    fn attested<'b>(
        &self,
        name: &Name,
        credentials: impl Fn(&NodeId) -> Option<&'b Claims>,
    ) -> Option<NameClaim> {
        let attestations = self.attestations.get(name)?.iter();
        let of_members = attestations.filter_map(|(by, node)| Some((credentials(by)?, node)));
        let of_admins = of_members.filter(|(by, _)| by.roles.admin);
        let (admin, node) = of_admins.min_by_key(|(admin, _)| (admin.not_before_s, admin.node))?;
        let is_delegated = credentials(node).is_some_and(|claims| claims.services.contains(name));
        Some(NameClaim::kept(*node, is_delegated, admin))
    }

    /// Whether a member's name belongs to a service or guest instead, because an admin has attested
    /// or delegated it. Admins do not attest the name of a node that they know, so in this case the
    /// admin that named the node did not know about the service. Names of admins always take
    /// precedence, because the root key has signed them. Those of provisional members never do,
    /// because the members have signed them themselves.
    pub fn outranks_node<'b>(
        &self,
        node: &Claims,
        credentials: impl Fn(&NodeId) -> Option<&'b Claims>,
    ) -> bool {
        let is_settled = |ownership: Ownership<'_>| {
            node.roles.is_provisional || ownership.holder.basis() != OwnershipBasis::Claimed
        };
        !node.roles.admin
            && self
                .ownership(&node.name, credentials)
                .is_some_and(is_settled)
    }

    /// All names that may have an owner: those that services or guests claim, and those in the
    /// policy.
    pub fn claimed_names(&self) -> impl Iterator<Item = &Name> {
        let in_rules = self
            .reservations
            .in_rules
            .iter()
            .filter(|name| !self.guests.contains_key(*name));
        let others = self.guests.keys().chain(in_rules);
        self.claims
            .keys()
            .chain(others.filter(|name| !self.claims.contains_key(*name)))
    }

    /// Whether a node has a guest of this name.
    #[must_use]
    pub fn has_guest(&self, name: &Name, host: &NodeId) -> bool {
        self.guests
            .get(name)
            .is_some_and(|hosts| hosts.contains_key(host))
    }

    /// Whether a node claims a name for a service.
    #[must_use]
    pub fn is_claimed_by(&self, name: &Name, node: &NodeId) -> bool {
        self.claims
            .get(name)
            .is_some_and(|claims| claims.contains_key(node))
    }

    /// Whether nodes other than the owner have valid instances under a name.
    pub fn has_other_publishers<'a, 'b>(
        &'a self,
        name: &Name,
        ownership: Ownership<'a>,
        credentials: impl Fn(&NodeId) -> Option<&'b Claims>,
    ) -> bool {
        let counts = |node: &NodeId| {
            let claims = credentials(node).filter(|claims| claims.node != ownership.holder.node);
            claims.is_some_and(|claims| ownership.admits(claims, name))
        };
        self.offers
            .get(name)
            .is_some_and(|offers| offers.keys().any(|(node, _)| counts(node)))
    }

    /// All nodes related to a name: claimants, hosts of guests, publishers, and admins that attest
    /// a claim.
    pub fn nodes_of(&self, name: &Name) -> impl Iterator<Item = NodeId> {
        let name_claims = self.claims.get(name).into_iter().flat_map(BTreeMap::keys);
        let publishers = self
            .offers
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .map(|(node, _)| node);
        let admins = self
            .attestations
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::keys);
        let hosts = self.guests.get(name).into_iter().flat_map(BTreeMap::keys);
        name_claims
            .chain(hosts)
            .chain(publishers)
            .chain(admins)
            .copied()
    }

    /// Number of instances, including invalid ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there are no claims and no instances.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.offers.is_empty() && self.claims.is_empty()
    }
}

impl Ownership<'_> {
    /// Whether instances of the member with this credential are valid.
    #[must_use]
    pub fn admits(&self, claims: &Claims, name: &Name) -> bool {
        let claim = NameClaim::new(claims, name);
        let is_shared = may_publish(&claim, self.holder.node, self.sharing);
        let Some(hosts) = self.hosts else {
            return is_shared;
        };
        // All hosts are equal: the one that happens to hold the name can neither add nor exclude
        // others.
        claim.is_delegated
            || (hosts.contains(&claim.node) && (is_shared || !self.holder.is_delegated))
    }
}

/// The names that not every member may claim. All nodes derive them from the policy and the records
/// of programs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reservations {
    /// The service names in the policy, and the targets of aliases. Only an admin gives one an owner.
    /// It then stays with that attested owner, even while the owner has no claim.
    pub in_rules: BTreeSet<Name>,
    /// Whether the policy is missing or unreadable, so that `in_rules` is incomplete.
    pub lacks_policy: bool,
    /// The names that programs have reserved for some hosts, and those of DNS records.
    pub for_hosts: BTreeMap<Name, ReservedName>,
}

/// A name under which only some hosts may publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReservedName {
    /// The node that has reserved it.
    pub publisher: NodeId,
    /// Whether that node may deploy it. A host's report alone does not take a name from an attested
    /// owner.
    pub is_deployed: bool,
    /// Whether the names `NAME-0`, `NAME-1` and so on are reserved too.
    pub has_replicas: bool,
    /// The nodes that may host it.
    pub hosts: BTreeSet<NodeId>,
}

impl Reservations {
    /// The reservation of this name, or of the set to which a replica of this name belongs.
    fn reserved(&self, name: &Name) -> Option<&ReservedName> {
        if self.for_hosts.is_empty() {
            return None;
        }
        let of_replica = name
            .as_str()
            .rsplit_once('-')
            .and_then(|(prefix, ordinal)| {
                let reserved = self.for_hosts.get(&prefix.parse::<Name>().ok()?)?;
                (reserved.has_replicas && ordinal.bytes().all(|byte| byte.is_ascii_digit()))
                    .then_some(reserved)
            });
        // Any host can report a name without replicas, even that of another set's replica.
        let candidates = of_replica.into_iter().chain(self.for_hosts.get(name));
        candidates.max_by_key(|reserved| (reserved.is_deployed, reserved.has_replicas))
    }
}

/// Removes an entry of an inner map, and that map if it becomes empty. Returns whether there was an
/// entry.
pub(crate) fn remove_nested<N: Ord, K: Ord, V>(
    names: &mut BTreeMap<N, BTreeMap<K, V>>,
    name: &N,
    key: &K,
) -> bool {
    let Some(all) = names.get_mut(name) else {
        return false;
    };
    let was_there = all.remove(key).is_some();
    if all.is_empty() {
        names.remove(name);
    }
    was_there
}

#[cfg(test)]
mod tests;
