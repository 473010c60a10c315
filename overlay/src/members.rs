//! Membership: the credentials of all nodes, and revocations.
//!
//! Every node computes the same result from the same records, whatever their order. If a node has
//! several credentials, one that the root key signed takes precedence, then the one with the
//! highest serial. If two nodes have the same address or name, [`Claims::precedence`] decides.

mod demotion;
mod invites;
mod open;
mod provisional;

pub(crate) use invites::{InvalidUse, KnownInvite, is_outdated_invite, is_remembered, may_admit};
pub use open::found_open;
pub(crate) use open::has_lease_ended;
pub(crate) use provisional::{Objection, PROVISIONAL_OFF};

use crate::identity::Identity;
use crate::limits::CREDENTIAL_LIFE_S;
use crate::random::Random;
use crate::secrets::Secrets;
use crate::state::Network;
use ed25519_dalek::SigningKey;
use ipnet::{IpNet, Ipv4Net};
use routing::{AddressBook, Taken};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use wire::credential::{Chain, Claims, Roles, SERIAL_BITS};
use wire::{InviteId, Name, NetworkId, NetworkSecret, NodeId, Revisions};

/// Creates a network with this node as its founder: the root key, the network secret and the
/// founder's credential.
///
/// # Panics
/// If `range` has no host address. The configuration only allows prefixes up to /30.
#[must_use]
pub fn found(
    network_name: Name,
    node_name: Name,
    range: Ipv4Net,
    identity: &Identity,
    unix_s: u64,
    seed: [u8; 32],
) -> Network {
    let mut random = Random::new(seed);
    let root = SigningKey::from_bytes(&random.bytes());
    let secret = NetworkSecret::new(1, random.bytes());
    let first = range.hosts().next().expect("a range has host addresses");
    let network = NetworkId::of_root(&root.verifying_key().to_bytes());
    let claims = Claims {
        network,
        node: identity.node(),
        noise_key: identity.noise_key(),
        name: node_name,
        ipv4: Ipv4Net::new(first, range.prefix_len()).expect("the range's own length"),
        kept_ipv6: None,
        former_name: None,
        prefixes: vec![],
        tags: vec![],
        services: vec![],
        roles: Roles {
            admin: true,
            ..Roles::default()
        },
        serial: serial(unix_s, &mut random),
        not_before_s: unix_s,
        expires_s: unix_s + CREDENTIAL_LIFE_S,
    };
    let chain = Chain::of_root(claims, identity.binding(&network), &root);
    let secrets = Secrets::new(secret);
    Network {
        name: network_name,
        chain,
        secrets,
        root: Some(root),
        has_root_copy: false,
        replaces: None,
        policy_number: None,
    }
}

/// The serial of a node's first credential. The lower bits are random, because two admins may issue
/// credentials in the same second.
pub(crate) fn serial(unix_s: u64, random: &mut Random) -> u64 {
    unix_s << SERIAL_BITS | u64::from(random.u32() >> (u32::BITS - SERIAL_BITS))
}

/// The nodes and keys that revoked a node.
#[derive(Debug, Clone, Default)]
struct Revocation {
    by_itself: bool,
    by_root: bool,
    /// Each admin with the serial of the credential that it has used.
    admins: BTreeMap<NodeId, u64>,
}

/// All known credentials and revocations, including our own.
pub(crate) struct Members {
    pub(crate) network: Network,
    chains: BTreeMap<NodeId, Chain>,
    revocations: BTreeMap<NodeId, Revocation>,
    /// Demoted admins, each with the highest serial of its void credentials.
    demotions: BTreeMap<NodeId, u64>,
    /// Number of void revocations that count without being in `revocations`.
    untracked_revocations: u32,
    book: AddressBook<NodeId>,
    /// Public members whose member record we hold, and when its credential expires, in seconds
    /// since 1970.
    listed: BTreeMap<NodeId, u64>,
    invites: BTreeMap<InviteId, KnownInvite>,
    /// Nodes whose provisional chains do not make them members at present.
    suspended: BTreeSet<NodeId>,
    /// Whether something has changed that may affect invites or provisional members.
    pub(crate) needs_review: bool,
    /// Node names in the rules of the access policy.
    pub(crate) policy_names: BTreeSet<Name>,
    /// Whether the access policy allows provisional members; `None` while we lack it.
    pub(crate) allows_provisional: Option<bool>,
}

impl Members {
    pub(crate) fn new(network: Network) -> Self {
        let chain = network.chain.clone();
        let mut members = Self {
            network,
            chains: BTreeMap::new(),
            revocations: BTreeMap::new(),
            demotions: BTreeMap::new(),
            untracked_revocations: 0,
            book: AddressBook::default(),
            listed: BTreeMap::new(),
            invites: BTreeMap::new(),
            suspended: BTreeSet::new(),
            needs_review: false,
            policy_names: BTreeSet::new(),
            allows_provisional: None,
        };
        members.note_chain(chain);
        members
    }

    pub(crate) fn own(&self) -> &Chain {
        &self.network.chain
    }

    /// Those of our revisions in which peers can read our credential.
    pub(crate) fn usable(&self, supported: Revisions) -> Revisions {
        supported.at_least(self.own().revision())
    }

    pub(crate) fn id(&self) -> NetworkId {
        self.network.id()
    }

    pub(crate) fn range(&self) -> Ipv4Net {
        self.own().claims().ipv4.trunc()
    }

    /// Whether this is a mesh address.
    pub(crate) fn is_inside(&self, ip: IpAddr) -> bool {
        self.own().claims().is_of_network(&ip.into())
    }

    /// Adds a verified credential. Returns true if it takes precedence over the known one.
    pub(crate) fn note_chain(&mut self, chain: Chain) -> bool {
        let node = chain.claims().node;
        let better = self
            .chains
            .get(&node)
            .is_none_or(|known| self.outranks(&chain, known));
        if better {
            self.book.remove(node);
            self.needs_review = true;
            self.suspended.remove(&node);
            if self.suspends(&chain) {
                self.suspended.insert(node);
            }
            if !self.is_revoked(&chain) {
                self.book.claim(
                    node,
                    chain.claims().precedence(),
                    &chain.claims().exclusive_prefixes(),
                );
            }
            self.chains.insert(node, chain);
        }
        better
    }

    /// Whether the first of two credentials of a node takes precedence. Those of a revoked or
    /// demoted admin rank lowest, then provisional ones, those signed by the root key highest, and
    /// otherwise the higher serial wins. A permanent member never becomes ephemeral.
    pub(crate) fn outranks(&self, first: &Chain, second: &Chain) -> bool {
        let rank = |chain: &Chain| {
            let Claims { roles, serial, .. } = *chain.claims();
            (
                !self.signer_is_revoked(chain),
                !roles.is_provisional,
                chain.is_of_root(),
                !roles.is_ephemeral,
                serial,
            )
        };
        // Two admins may use the same serial for one node. Then any order will do that all nodes
        // compute alike.
        rank(first)
            .cmp(&rank(second))
            .then_with(|| first.encode().cmp(&second.encode()))
            .is_gt()
    }

    /// The credential of a node that takes precedence: the one that it presents, or the one that we
    /// know.
    pub(crate) fn best<'a>(&'a self, shown: &'a Chain) -> &'a Chain {
        let known = self.chains.get(&shown.claims().node);
        known
            .filter(|known| self.outranks(known, shown))
            .unwrap_or(shown)
    }

    /// Forgets the credential of a node. Its revocation, if any, stays.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.chains.remove(node);
        self.suspended.remove(node);
        self.book.remove(*node);
    }

    /// Replaces our own credential.
    pub(crate) fn adopt(&mut self, chain: Chain) {
        self.network.chain = chain.clone();
        self.note_chain(chain);
    }

    /// Adds a revocation from a record. `serial` is that of the signer's credential.
    pub(crate) fn note_revocation(&mut self, node: NodeId, by: NodeId, serial: u64, by_root: bool) {
        let revocation = self.revocations.entry(node).or_default();
        revocation.by_itself |= by == node;
        if by != node {
            let known = revocation.admins.entry(by).or_default();
            *known = serial.max(*known);
        }
        revocation.by_root |= by_root;
        self.needs_review = true;
        self.rebuild_book();
    }

    fn rebuild_book(&mut self) {
        let mut book = AddressBook::default();
        for claims in self.iter() {
            book.claim(
                claims.node,
                claims.precedence(),
                &claims.exclusive_prefixes(),
            );
        }
        self.book = book;
    }

    /// Number of known revocations. Revocations of one node count once if it left by itself, once
    /// if any admin revoked it, and once if the root key did. The number only grows, and nodes that
    /// know the same revocations have the same number.
    pub(crate) fn revocation_count(&self) -> u32 {
        let count = |revocation: &Revocation| {
            let Revocation {
                by_itself,
                by_root,
                admins,
            } = revocation;
            u32::from(*by_itself) + u32::from(!admins.is_empty()) + u32::from(*by_root)
        };
        self.revocations
            .values()
            .map(count)
            .fold(self.untracked_revocations, u32::saturating_add)
    }

    /// Whether a credential is invalid because the node left or was revoked, or because the admin
    /// that signed it was revoked or demoted. Only the root key can revoke an admin. A suspended
    /// provisional member counts as revoked.
    pub(crate) fn is_revoked(&self, chain: &Chain) -> bool {
        let is_suspended = chain.is_provisional() && self.suspended.contains(&chain.claims().node);
        is_suspended || self.is_revoked_itself(chain.claims()) || self.signer_is_revoked(chain)
    }

    /// Whether a node has revoked itself.
    pub(crate) fn has_left(&self, node: &NodeId) -> bool {
        self.revocations
            .get(node)
            .is_some_and(|revocation| revocation.by_itself)
    }

    /// Whether the node itself left or was revoked, so that no new credential can restore it.
    /// Revocations by an admin that the root key revoked or demoted do not count, because that
    /// admin could continue to issue them.
    pub(crate) fn is_revoked_itself(&self, claims: &Claims) -> bool {
        self.has_left(&claims.node) || self.is_revoked_by_others(&claims.node, claims.roles.admin)
    }

    /// Whether others have revoked a node. If it is an admin, the credentials that it signed are
    /// then invalid too, unlike after it left by itself.
    pub(crate) fn is_revoked_by_others(&self, node: &NodeId, is_admin: bool) -> bool {
        let Some(own) = self.revocations.get(node) else {
            return false;
        };
        let by_admin = || {
            own.admins
                .iter()
                .any(|(admin, serial)| self.may_revoke(admin, *serial))
        };
        own.by_root || (!is_admin && by_admin())
    }

    /// Whether a member may know more about a node that was revoked by admins but not by the root
    /// key: those admins may have been revoked themselves. This is only assumed of members whose
    /// credential the root key signed, and not of those admins.
    pub(crate) fn may_know_better(&self, member: &NodeId, revoked: &NodeId) -> bool {
        let Some(revocation) = self.revocations.get(revoked) else {
            return false;
        };
        let is_final =
            revocation.by_itself || revocation.by_root || revocation.admins.contains_key(member);
        !is_final && self.chains.get(member).is_some_and(Chain::is_of_root)
    }

    /// Whether the root key has revoked or demoted the admin that signed a credential, or voided
    /// the credential itself.
    pub(crate) fn signer_is_revoked(&self, chain: &Chain) -> bool {
        chain
            .admin()
            .is_some_and(|admin| self.is_revoked_by_root(&admin.node))
            || self.is_void(chain)
    }

    fn may_revoke(&self, admin: &NodeId, serial: u64) -> bool {
        !self.is_revoked_by_root(admin) && !self.is_void_serial(admin, serial)
    }

    fn is_revoked_by_root(&self, node: &NodeId) -> bool {
        self.revocations
            .get(node)
            .is_some_and(|revocation| revocation.by_root)
    }

    /// Nodes whose revocation is only valid because of this admin.
    pub(crate) fn revoked_only_by(&self, admin: &NodeId) -> Vec<NodeId> {
        let is_only = |revocation: &Revocation| {
            let valid = revocation
                .admins
                .iter()
                .filter(|(by, serial)| self.may_revoke(by, **serial));
            valid.map(|(by, _)| by).eq([admin]) && !revocation.by_itself && !revocation.by_root
        };
        // Its revocations of other admins were never valid.
        let revoked = self
            .revocations
            .iter()
            .filter(|(node, it)| is_only(it) && !self.has_admin_role(node));
        revoked.map(|(node, _)| *node).collect()
    }

    /// Whether an admin has revoked any node.
    pub(crate) fn has_revoked_others(&self, admin: &NodeId) -> bool {
        self.revocations
            .values()
            .any(|revocation| revocation.admins.contains_key(admin))
    }

    pub(crate) fn chain(&self, node: &NodeId) -> Option<&Chain> {
        self.chains.get(node)
    }

    /// The credentials of all nodes, also of former members.
    pub(crate) fn chains(&self) -> impl Iterator<Item = &Chain> {
        self.chains.values()
    }

    /// The claims in a node's credential; `None` if it is not a member.
    pub(crate) fn credentials(&self, node: &NodeId) -> Option<&Claims> {
        let chain = self.chain(node)?;
        (!self.is_revoked(chain)).then(|| chain.claims())
    }

    /// Whether a node is an admin now: it has neither left, nor been revoked or demoted.
    pub(crate) fn is_admin(&self, node: &NodeId) -> bool {
        self.credentials(node)
            .is_some_and(|claims| claims.roles.admin)
    }

    /// Whether a node's credential has the admin role, even if it was revoked.
    pub(crate) fn has_admin_role(&self, node: &NodeId) -> bool {
        self.chain(node)
            .is_some_and(|chain| chain.claims().roles.admin)
    }

    /// Whether we know a node to be ephemeral.
    pub(crate) fn is_ephemeral(&self, node: &NodeId) -> bool {
        self.chain(node)
            .is_some_and(|chain| chain.claims().roles.is_ephemeral)
    }

    /// The ephemeral nodes, including revoked ones.
    pub(crate) fn ephemerals(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.chains
            .iter()
            .filter(|(_, chain)| chain.claims().roles.is_ephemeral)
            .map(|(node, _)| *node)
    }

    /// Whether we know a node's credential to be revoked. If an admin revokes another admin without
    /// the root key, that has no effect.
    pub(crate) fn is_former(&self, node: &NodeId) -> bool {
        self.chain(node).is_some_and(|chain| self.is_revoked(chain))
    }

    /// A node's name, or its short id if we do not have its credential.
    pub(crate) fn name_of(&self, node: &NodeId) -> Name {
        let short = || node.short().parse().expect("base32 digits make a label");
        self.chain(node)
            .map_or_else(short, |chain| chain.claims().name.clone())
    }

    /// Whether it is this admin's task to sign the successor of a credential. An ephemeral member
    /// does not live long enough to wait for a particular admin.
    pub(crate) fn signs(&self, chain: &Chain) -> bool {
        match chain.admin() {
            Some(_) if chain.is_provisional() => false,
            Some(_) if chain.claims().roles.is_ephemeral => true,
            Some(admin) => admin.node == self.own().claims().node,
            None => self.network.root.is_some(),
        }
    }

    /// All nodes with a valid credential, including this one, in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Claims> {
        self.chains
            .values()
            .filter(|chain| !self.is_revoked(chain))
            .map(Chain::claims)
    }

    /// Former members.
    pub(crate) fn revoked(&self) -> impl Iterator<Item = &Claims> {
        self.chains
            .values()
            .filter(|chain| self.is_revoked(chain))
            .map(Chain::claims)
    }

    /// The credentials that an admin has signed.
    pub(crate) fn chains_signed_by(&self, admin: NodeId) -> Vec<Chain> {
        let is_signed = |chain: &&Chain| {
            !chain.is_provisional() && chain.admin().is_some_and(|a| a.node == admin)
        };
        self.chains.values().filter(is_signed).cloned().collect()
    }

    /// Prefixes outside the network's own, and the nodes whose credentials permit them to route
    /// each of them, in order.
    pub(crate) fn routers(&self) -> BTreeMap<IpNet, Vec<NodeId>> {
        let mut routers = BTreeMap::<IpNet, Vec<NodeId>>::new();
        for claims in self.iter() {
            for prefix in claims.routed_prefixes() {
                routers.entry(prefix).or_default().push(claims.node);
            }
        }
        routers
    }

    /// The first of the network's own prefixes that overlaps with a prefix.
    pub(crate) fn overlapping_network(&self, prefix: &IpNet) -> Option<IpNet> {
        let prefixes = self.own().claims().network_prefixes();
        prefixes
            .into_iter()
            .find(|own| own.contains(prefix) || prefix.contains(own))
    }

    /// All prefixes and their owners.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (IpNet, NodeId)> + '_ {
        self.book
            .iter()
            .filter(|(prefix, node)| !self.is_enclosed(*prefix, node))
    }

    /// Whether exactly this prefix belongs to a node.
    pub(crate) fn owns(&self, node: &NodeId, prefix: IpNet) -> bool {
        self.book.owner(prefix) == Some(*node) && !self.is_enclosed(prefix, node)
    }

    /// Whether a prefix of an ephemeral member lies in a guest block that another node has got
    /// while it was away.
    fn is_enclosed(&self, prefix: IpNet, node: &NodeId) -> bool {
        let claims = self.chain(node).map(Chain::claims);
        let Some(claims) = claims.filter(|it| it.roles.is_ephemeral && prefix.addr().is_ipv4())
        else {
            return false;
        };
        let blocks = std::iter::successors(prefix.supernet(), IpNet::supernet);
        let mut hosts = blocks.filter_map(|block| self.chain(&self.book.owner(block)?));
        hosts.any(|host| host.claims().precedence() < claims.precedence())
    }

    /// Addresses and blocks of the network's range that are in use.
    pub(crate) fn taken(&self) -> Taken {
        let pools = crate::open::pools(self.range()).filter(|_| self.is_open());
        Taken {
            addresses: self.iter().map(|claims| claims.ipv4.addr()).collect(),
            blocks: self
                .iter()
                .flat_map(Claims::guest_blocks)
                .chain(pools)
                .collect(),
        }
    }

    /// The node that owns a name. Services and guests are not considered.
    pub(crate) fn holder_of_name(&self, name: &Name) -> Option<NodeId> {
        self.iter()
            .filter(|c| c.name == *name)
            .min_by_key(|c| (c.precedence(), c.node))
            .map(|c| c.node)
    }

    /// Nodes whose name or address belongs to another node.
    pub(crate) fn losers(&self) -> Vec<NodeId> {
        self.invited()
            .filter(|claims| self.has_lost(claims))
            .map(|claims| claims.node)
            .collect()
    }

    /// Whether the name or an address in these claims belongs to another node.
    pub(crate) fn has_lost(&self, claims: &Claims) -> bool {
        let is_others = |prefix: IpNet| !self.owns(&claims.node, prefix);
        self.holder_of_name(&claims.name) != Some(claims.node)
            || claims.exclusive_prefixes().into_iter().any(is_others)
    }
}

#[cfg(test)]
mod tests;
