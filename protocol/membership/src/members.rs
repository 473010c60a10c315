//! The members as this node sees them: the ledger's machines, and the nodes with a lease or a pending
//! join. The crate `ledger` has the rules. This module turns its results into [`Claims`], which the
//! other components read.

pub(crate) mod founding;
mod index;
mod invites;
mod legacy;
mod open;
mod places;
mod provisional;
mod records;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use ledger::{
    AuthorityTerms, Changes, Item, Ledger, Legacy, Machine, MachineState, Standing, StoredLedger,
};
use wire::{Admission, Chain, Claims, Name, NetworkId, NodeId, Roles};

pub use self::founding::grant;
pub use self::founding::scope_of;
pub(crate) use self::founding::serial;
use self::index::Index;
pub use self::index::Property;
pub(crate) use self::invites::is_remembered;
pub(crate) use self::invites::may_admit;
pub use self::invites::seconds_left;
use self::legacy::HeldLegacy;
pub use self::open::has_lease_ended;
pub use self::provisional::Objection;
pub use self::provisional::PROVISIONAL_OFF;
use crate::limits::{
    ADMIN_DAYS_DEFAULT, ADMIN_DAYS_MAX, FULL_MESH_MAX, LARGE_NETWORK_MEMBERS, NEVER_S,
};
use crate::state::Network;

/// Whether we accept a node as a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Member,
    /// It may exchange entries and records, but no packets; see [`Standing::Undecided`] and
    /// [`Standing::Suspended`]. All members have this status while our ledger is in doubt.
    Undecided,
    /// It gets no session.
    Refused,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Known {
    claims: Claims,
    status: Status,
    has_provisional_credential: bool,
    /// Whether the ledger does not know it.
    is_outside: bool,
    /// The user whose access it has.
    user: Option<Name>,
    is_suspended: bool,
}

/// All present and former members, including this node.
pub struct Members {
    pub(crate) network: Network,
    /// The network's name on the other members. This machine may use another one.
    pub(crate) common_name: Name,
    /// Call [`Members::refresh`] after a change of it.
    pub(crate) ledger: Ledger,
    legacy: HeldLegacy,
    /// The credential that each node has shown.
    chains: BTreeMap<NodeId, Chain>,
    /// All nodes, except for the machines that have left or were revoked and have no credential here.
    known: BTreeMap<NodeId, Arc<Known>>,
    index: Index,
    /// The number of changes of `known`.
    version: u64,
    /// Public members whose member record we hold, and when its credential expires, in seconds
    /// since 1970.
    listed: BTreeMap<NodeId, u64>,
    /// The changes since [`Members::take_changes`]. Its nodes are those that differ here.
    changes: Changes,
    /// [`Members::lacks_ledger`] at the last refresh.
    has_lacked_ledger: bool,
    /// Whether something has changed that may affect provisional members.
    pub(crate) needs_review: bool,
    /// Node names in the rules of the access policy.
    pub(crate) policy_names: BTreeSet<Name>,
    /// Whether the access policy allows provisional members; `None` while we lack it.
    pub(crate) allows_provisional: Option<bool>,
}

impl Members {
    /// This node's entries, and their verdict.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// This node's credential, and the network's name and secrets.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Whether a rule of the access policy names a node with this name.
    #[must_use]
    pub fn is_in_policy(&self, name: &Name) -> bool {
        self.policy_names.contains(name)
    }

    /// The generation of the CA, and how long admins may certify.
    #[must_use]
    pub fn authority_terms(&self) -> AuthorityTerms {
        let ledger = &self.ledger;
        let admin_days = if ledger.has_inheritance() {
            ADMIN_DAYS_MAX
        } else {
            ADMIN_DAYS_DEFAULT
        };
        ledger.verdict().authority.unwrap_or(AuthorityTerms {
            generation: 0,
            admin_days,
        })
    }
}

/// Changes.
impl Members {
    /// The members according to the state files.
    pub fn new(network: Network, stored: &StoredLedger, legacy: Legacy) -> Self {
        let chain = network.chain.clone();
        let mut members = Self {
            ledger: network.restore_ledger(stored),
            common_name: network.name.clone(),
            network,
            legacy: HeldLegacy::new(legacy),
            chains: BTreeMap::new(),
            known: BTreeMap::new(),
            index: Index::default(),
            version: 0,
            listed: BTreeMap::new(),
            changes: Changes::default(),
            has_lacked_ledger: false,
            needs_review: false,
            policy_names: BTreeSet::new(),
            allows_provisional: None,
        };
        members.assume_facts();
        members.note_chain(chain);
        members.refresh();

        // Single insertions leave a B-tree up to half empty, whereas `collect` fills it.
        members.known = members.known.into_iter().collect();
        members.index.shrink_to_fit();
        members
    }

    /// Adds a verified credential, unless we know a better one of its node.
    pub(crate) fn note_chain(&mut self, chain: Chain) {
        let node = chain.claims().node;
        let known = self.chains.get(&node);
        if known.is_none_or(|known| self.outranks(&chain, known)) {
            self.chains.insert(node, chain);
            self.needs_review = true;
            self.review(node);
        }
    }

    /// Whether the first of two credentials of a node is the better one.
    pub(crate) fn outranks(&self, first: &Chain, second: &Chain) -> bool {
        let rank = |chain: &Chain| {
            let Claims { roles, serial, .. } = *chain.claims();
            let has_guarantor = !self.ledger.is_former_admin(&chain.guarantor())
                || self.ledger.lacks_grant_of(chain);
            (
                has_guarantor,
                !roles.is_provisional,
                !roles.has_lease(),
                serial,
            )
        };
        let order = rank(first).cmp(&rank(second));
        order
            .then_with(|| first.encode().cmp(&second.encode()))
            .is_gt()
    }

    /// The credential of a node that takes precedence: the one that it presents, or the one that we
    /// know.
    pub fn best<'a>(&'a self, shown: &'a Chain) -> &'a Chain {
        let known = self.chains.get(&shown.claims().node);
        known
            .filter(|known| self.outranks(known, shown))
            .unwrap_or(shown)
    }

    /// Forgets the credential of a node. What the ledger says about it stays.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.chains.remove(node);
        self.needs_review = true;
        self.review(*node);
    }

    /// Replaces our own credential.
    pub(crate) fn adopt(&mut self, chain: Chain) {
        let own = chain.claims().node;
        self.network.chain = chain.clone();
        self.chains.remove(&own);
        self.note_chain(chain);
    }

    /// Applies the changes of the ledger.
    pub(crate) fn refresh(&mut self) {
        let Changes {
            mut nodes,
            offices,
            invites,
            guests,
            users,
            versions,
            authority,
            network_key,
            setbacks,
        } = self.ledger.take_changes();

        if offices {
            nodes.extend(self.ledger.verdict().offices.keys());
        }
        if offices || invites || setbacks {
            nodes.extend(self.index.with(Property::Outside));
        }
        self.needs_review |= !nodes.is_empty();
        nodes.into_iter().for_each(|node| self.review(node));

        // The invite of a provisional member arrives without a change of its claims.
        let lacks_ledger = self.lacks_ledger();
        if std::mem::replace(&mut self.has_lacked_ledger, lacks_ledger) != lacks_ledger {
            self.changes.nodes.insert(self.own_id());
        }

        self.version += u64::from(users);
        let changes = &mut self.changes;
        changes.offices |= offices;
        changes.invites |= invites;
        changes.guests |= guests;
        changes.users |= users;
        changes.versions |= versions;
        changes.authority |= authority;
        changes.network_key |= network_key;
        changes.setbacks |= setbacks;
    }

    /// Accepts the verdict of a ledger that was in doubt.
    pub(crate) fn end_doubt(&mut self) {
        self.ledger.end_doubt();
        let nodes: Vec<NodeId> = self.known.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.review(node));
        self.refresh();
    }

    /// A number that changes with the claims or the status of any node, and with the users.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The changes since the last call.
    pub(crate) fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    /// Finds the claims and the status of one node again.
    fn review(&mut self, node: NodeId) {
        let known = self.find(node).map(Arc::new);
        // A removed node may be unknown here, and still have records or a place.
        let is_unknown_and_removed = known.is_none() && self.is_removed(&node);
        if self.known.get(&node) == known.as_ref() && !is_unknown_and_removed {
            return;
        }

        if let Some(before) = self.known.remove(&node) {
            self.index.remove(&before);
        }
        if let Some(known) = known {
            self.index.insert(&known);
            self.known.insert(node, known);
        }
        self.changes.nodes.insert(node);
        self.version += 1;
    }

    fn find(&self, node: NodeId) -> Option<Known> {
        let chain = self.chains.get(&node);
        // Only the ledger remembers a former machine.
        let state = self.ledger.state_of(&node);
        if chain.is_none() && matches!(state, Some(MachineState::Left | MachineState::Revoked)) {
            return None;
        }

        // An ephemeral machine exists only while it runs.
        let machine = self.ledger.machine_of(&node);
        let claims = match &machine {
            Some(machine) if !machine.is_ephemeral || chain.is_some() => {
                self.claims_in(machine, node)
            }
            Some(_) | None => {
                let mut claims = chain?.claims().clone();
                claims.roles.admin = false;
                claims
            }
        };

        // This node never doubts itself: it may only lack some entries.
        let status = match node == self.own_id() {
            true if self.is_removed(&node) => Status::Refused,
            true => Status::Member,
            false => self.status_of(&node, chain),
        };
        Some(Known {
            claims,
            status,
            has_provisional_credential: chain.is_some_and(Chain::is_provisional),
            is_outside: machine.is_none(),
            user: self.user_of(&node).map(|owner| owner.user),
            is_suspended: self.is_suspended(&node),
        })
    }

    /// The claims of a machine's present or former keys.
    pub(crate) fn claims_in(&self, machine: &Machine, node: NodeId) -> Claims {
        let network = self.id();
        let mut claims = Claims {
            network,
            node,
            noise_key: machine.keys.noise_key,
            name: machine.name.clone(),
            former_name: machine.former_name.clone(),
            ipv4: Ipv4Net::new_assert(machine.ipv4, self.range().prefix_len()),
            kept_ipv6: Some(machine.ipv6)
                .filter(|ipv6| *ipv6 != wire::address::ipv6_address(&network, &node)),
            prefixes: vec![],
            tags: vec![],
            services: vec![],
            roles: Roles {
                admin: self.ledger.is_admin(&node),
                admission: self.admission_of_invited(),
                is_ephemeral: machine.is_ephemeral,
                needs_ledger: true,
                ..Roles::default()
            },
            serial: machine.serial,
            not_before_s: machine.joined_s,
            expires_s: NEVER_S,
            invite: None,
        };

        for item in self.ledger.items_of(machine).cloned() {
            match item {
                Item::Tag(tag) => claims.tags.push(tag),
                Item::Service(name) => claims.services.push(name),
                Item::Prefix(prefix) => claims.prefixes.push(prefix),
            }
        }
        claims
    }

    pub(crate) fn admission_of_invited(&self) -> Admission {
        if self.is_open() {
            Admission::Invited
        } else {
            Admission::Private
        }
    }

    /// The status of a node with this credential.
    pub(crate) fn status_of(&self, node: &NodeId, chain: Option<&Chain>) -> Status {
        let is_member = match (self.ledger.standing(node, chain), chain) {
            (Standing::Undecided | Standing::Suspended, _) => return Status::Undecided,
            (Standing::Member | Standing::Leased, _) => true,
            (Standing::Pending(_), Some(chain)) => self.objection(chain).is_none(),
            (Standing::Refused | Standing::Pending(_), _) => false,
        };
        if !is_member {
            Status::Refused
        } else if self.ledger.is_in_doubt() {
            Status::Undecided
        } else {
            Status::Member
        }
    }
}

/// This node.
impl Members {
    /// Our credential, which handshakes show. Its claims may be outdated.
    pub fn credential(&self) -> &Chain {
        &self.network.chain
    }

    /// The id of this node.
    pub fn own_id(&self) -> NodeId {
        self.credential().claims().node
    }

    /// Our present claims.
    pub fn own(&self) -> &Claims {
        self.claims_of(&self.own_id())
            .unwrap_or(self.credential().claims())
    }

    /// Whether our ledger lacks the entry on which our own membership rests, or has lost entries. It
    /// may then lack revocations too.
    pub fn lacks_ledger(&self) -> bool {
        let own = self.own_id();
        let lacks_admission = !self.ledger.has_machine(&own)
            && self.ledger.standing(&own, Some(self.credential())) == Standing::Undecided;
        lacks_admission || self.ledger.is_in_doubt()
    }

    /// While we lack the ledger, the only node that packets may flow with: the admin that admitted
    /// us, unless an entry removes or suspends it. Any other may have been revoked earlier.
    pub fn sole_partner(&self) -> Option<&Claims> {
        let admin = self.credential().guarantor();
        let is_newcomer = self.lacks_ledger() && !self.ledger.is_in_doubt();
        if !is_newcomer || admin == self.own_id() || self.is_former(&admin) {
            return None;
        }

        let standing = self.ledger.standing(&admin, None);
        let is_unknown = standing == Standing::Undecided && !self.ledger.has_machine(&admin);
        if standing == Standing::Member || is_unknown {
            self.claims_of(&admin)
        } else {
            None
        }
    }

    pub fn id(&self) -> NetworkId {
        self.network.id()
    }

    /// The network's IPv4 range.
    pub fn range(&self) -> Ipv4Net {
        self.ledger.scope().range
    }

    /// Whether this is a mesh address.
    pub fn is_inside(&self, ip: IpAddr) -> bool {
        self.credential().claims().is_of_network(&ip.into())
    }
}

/// Any node.
impl Members {
    /// The credential that a node has shown.
    pub fn chain(&self, node: &NodeId) -> Option<&Chain> {
        self.chains.get(node)
    }

    /// The credentials that nodes have shown.
    pub(crate) fn chains(&self) -> impl Iterator<Item = &Chain> {
        self.chains.values()
    }

    /// The claims of a member; `None` for other nodes.
    pub fn credentials(&self, node: &NodeId) -> Option<&Claims> {
        let known = self.known.get(node)?;
        (known.status == Status::Member).then_some(&known.claims)
    }

    /// The last claims of any node that is or was a permanent member, or that we know.
    pub fn last_claims(&self, node: &NodeId) -> Option<Claims> {
        let machine = || self.ledger.machine_of(node).filter(|it| !it.is_ephemeral);
        let known = self.claims_of(node).cloned();
        known.or_else(|| Some(self.claims_in(&machine()?, *node)))
    }

    /// The claims of a member, or of a node that has shown a credential.
    pub fn claims_of(&self, node: &NodeId) -> Option<&Claims> {
        Some(&self.known.get(node)?.claims)
    }

    /// A node's tags, service names and prefixes, also those whose removal is only held here.
    pub fn granted_items(&self, node: &NodeId) -> Vec<Item> {
        match self.ledger.machine_of(node) {
            Some(machine) => machine.items,
            None => self
                .claims_of(node)
                .into_iter()
                .flat_map(Item::all_of)
                .collect(),
        }
    }

    /// The id of a node's machine in the ledger.
    pub fn machine_id(&self, node: &NodeId) -> NodeId {
        self.ledger.machine_id(node)
    }

    /// Whether a node is an admin now.
    pub fn is_admin(&self, node: &NodeId) -> bool {
        self.credentials(node)
            .is_some_and(|claims| claims.roles.admin)
    }

    /// The present admins, in the order of their ids.
    pub fn admins(&self) -> impl Iterator<Item = NodeId> + '_ {
        let nodes = self.ledger.verdict().offices.keys().copied();
        nodes.filter(|node| self.is_admin(node))
    }

    /// The credential with which an admin signs those of others.
    pub fn admin_credential(&self, admin: NodeId) -> Option<Chain> {
        let shown = self.chain(&admin).filter(|chain| chain.is_of_root());
        shown
            .cloned()
            .or_else(|| self.ledger.granted_credential(admin))
    }

    /// Whether we know a node to be ephemeral.
    pub fn is_ephemeral(&self, node: &NodeId) -> bool {
        self.claims_of(node)
            .is_some_and(|claims| claims.roles.is_ephemeral)
    }

    /// The ephemeral nodes, including revoked ones.
    pub fn ephemerals(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.index.with(Property::Ephemeral)
    }

    /// Whether a node gets no session.
    pub fn is_former(&self, node: &NodeId) -> bool {
        let known = self.known.get(node);
        known.map_or_else(|| self.is_removed(node), |it| it.status == Status::Refused)
    }

    /// Whether these keys have left, or were revoked or replaced.
    pub fn is_removed(&self, node: &NodeId) -> bool {
        self.ledger.is_removed(node)
    }

    /// A node's name, or its short id if we do not know it.
    pub fn name_of(&self, node: &NodeId) -> Name {
        let in_ledger = || self.ledger.machine_of(node).map(|machine| machine.name);
        let name = self.claims_of(node).map(|it| it.name.clone());
        let short = || node.short().parse().expect("base32 digits make a label");
        name.or_else(in_ledger).unwrap_or_else(short)
    }

    /// The admin that has admitted a node; `None` for the root key.
    pub fn admitter_of(&self, node: &NodeId) -> Option<NodeId> {
        match self.ledger.machine_of(node) {
            Some(machine) => machine.admitted_by,
            None => self.chain(node)?.admin().map(|admin| admin.node),
        }
    }

    /// Whether this admin acts for a member before the others do.
    pub fn is_responsible_for(&self, node: &NodeId) -> bool {
        match self.ledger.machine_of(node).filter(|it| !it.is_ephemeral) {
            Some(Machine {
                admitted_by: Some(admin),
                ..
            }) => admin == self.own_id(),
            Some(_) => self.network.root.is_some(),
            // An ephemeral member does not live long enough to wait for a particular admin.
            None => self.is_ephemeral(node),
        }
    }

    /// All members, including this one, in the order of their ids. No timer may walk over them.
    pub fn iter(&self) -> impl Iterator<Item = &Claims> {
        let members = self.known.values().filter(|it| it.status == Status::Member);
        members.map(|known| &known.claims)
    }

    /// The members with a property, in the order of their ids.
    pub fn with(&self, property: Property) -> impl Iterator<Item = &Claims> {
        let nodes = self.index.with(property);
        nodes.filter_map(|node| self.credentials(&node))
    }

    /// The same for all nodes that we know.
    pub fn known_with(&self, property: Property) -> impl Iterator<Item = &Claims> {
        let nodes = self.index.with(property);
        nodes.filter_map(|node| self.claims_of(&node))
    }

    /// The last claims of the nodes that get no session, starting with the latest removal.
    pub fn revoked(&self) -> impl Iterator<Item = Claims> {
        let mut seen = BTreeSet::new();
        let nodes = self
            .ledger
            .removed_keys()
            .chain(self.index.with(Property::Refused));
        nodes
            .filter(move |node| self.is_former(node) && seen.insert(*node))
            .filter_map(|node| self.last_claims(&node))
    }

    /// The number of nodes that were invited and may get a session, including this one.
    pub fn invited_count(&self) -> usize {
        self.index.invited
    }

    /// The number of nodes that all members know, including this one.
    pub fn listed_count(&self) -> usize {
        self.invited_count() + self.listed.len()
    }

    /// Whether only lighthouses and admins hold the soft state of all members. An open network
    /// bounds it by listing few members.
    pub fn is_large(&self) -> bool {
        self.invited_count() > LARGE_NETWORK_MEMBERS && !self.is_open()
    }

    /// Whether a credential makes its node a member although the ledger does not name it yet.
    pub fn is_pending(&self, chain: &Chain) -> bool {
        let standing = self.ledger.standing(&chain.claims().node, Some(chain));
        matches!(standing, Standing::Pending(_))
    }

    /// Whether the network is so small that each node has a session with all others.
    pub fn is_small(&self) -> bool {
        self.listed_count() <= FULL_MESH_MAX + 1
    }
}
