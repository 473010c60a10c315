//! Derives the reserved names from the access policy and the requests of programs.

use crate::node::NamingCommands;
use crate::node::naming;
use policy::dns::Entries;
use policy::{Document, Grant, Table};
use registry::{Reservations, ReservedName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::{Name, NodeId};

/// One node's request to reserve a name for the nodes with the grant `host:NAME`. It counts only if
/// its publisher has the grant `deploy:NAME`, or is such a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameReservation {
    /// The name in DNS.
    pub name: Name,
    /// Whether it names a set of replicas, so that `NAME-0`, `NAME-1` and so on are reserved too.
    /// Otherwise, the hosts of any name may publish under it.
    pub has_replicas: bool,
    /// The node that has signed it.
    pub publisher: NodeId,
    /// The request with the highest generation wins.
    pub generation: u64,
    /// Whether it ends the reservation.
    pub is_deleted: bool,
}

/// The inputs of the current reservations.
#[derive(Default)]
pub(crate) struct Inputs {
    requests: Vec<NameReservation>,
    /// `None` after a change of the requests.
    table: Option<Arc<Table>>,
    dns: Arc<Entries>,
}

impl NamingCommands<'_> {
    /// Replaces the requests of all nodes for reserved names.
    pub fn handle_reserved_names(&mut self, requests: Vec<NameReservation>) {
        if requests != self.node.naming.reserved.requests {
            self.node.naming.reserved = Inputs {
                requests,
                ..Inputs::default()
            };
            self.node.access.require_table();
            self.node.access.outdate_inventory();
        }
    }

    /// Replaces the nodes that no longer renew the lease of their guests. The instances on their
    /// guests count as unhealthy, long before they expire.
    pub fn handle_silent_hosts(&mut self, hosts: BTreeSet<NodeId>) {
        self.node.naming.handle_silent_hosts(hosts);
    }

    /// Updates the reservations if grants, requests or DNS entries have changed.
    pub(crate) fn reserve_names(&mut self) {
        let Some(table) = self.node.access.table() else {
            return;
        };

        let dns = &self.node.access.policy().dns;
        let reserved = &mut self.node.naming.reserved;
        let old_dns = std::mem::replace(&mut reserved.dns, dns.clone());
        let old_table = reserved.table.replace(table.clone());
        let has_same_dns = Arc::ptr_eq(&old_dns, dns);
        let has_same_grants = old_table.is_some_and(|old| old.has_same_grants(table));
        if has_same_dns && has_same_grants {
            return;
        }

        // The target of an alias must keep its owner, like a service name in a rule.
        let document = &self.node.access.policy().document;
        let in_rules = document
            .services()
            .cloned()
            .chain(dns.alias_targets())
            .collect();
        let mut for_hosts = reserved_names(&self.node.naming.reserved.requests, table, &in_rules);
        for name in dns.reserved_names() {
            for_hosts.entry(name).or_insert_with(name_of_record);
        }

        // The default document stands in for a policy that is missing or unreadable.
        let lacks_policy = **document == Document::default();
        let context = naming::Context::new(
            &self.node.membership,
            &self.node.directory,
            &self.node.peering,
            &self.node.transport.peers,
        );
        let alias_targets = dns.alias_targets().collect();
        self.node.naming.handle_reservations(
            Reservations {
                in_rules,
                alias_targets,
                lacks_policy,
                for_hosts,
            },
            context,
        );
    }
}

/// The name of a DNS record is reserved for no host at all. An attested owner keeps its name.
fn name_of_record() -> ReservedName {
    ReservedName {
        publisher: NodeId([0; 32]),
        is_deployed: false,
        has_replicas: false,
        hosts: BTreeSet::new(),
    }
}

/// The grants `deploy` and `host`, of the nodes that have any.
struct Grants(BTreeMap<NodeId, Vec<Grant>>);

impl Grants {
    fn new(table: &Table) -> Self {
        let nodes = table
            .inventory()
            .machines
            .iter()
            .enumerate()
            .filter(|(_, machine)| machine.host.is_none());
        let of_node = |at| {
            table
                .grants(at)
                .into_iter()
                .filter(Grant::is_privileged)
                .collect::<Vec<_>>()
        };
        let all = nodes.map(|(at, machine)| (machine.node, of_node(at)));
        Self(all.filter(|(_, grants)| !grants.is_empty()).collect())
    }

    fn may_deploy(&self, node: &NodeId, request: &NameReservation) -> bool {
        self.0
            .get(node)
            .into_iter()
            .flatten()
            .any(|grant| grant.allows("deploy", request.name.as_str(), None))
    }

    /// A name without replicas of its own can lead to those of any set, so every host counts.
    fn may_host(&self, node: &NodeId, request: &NameReservation) -> bool {
        self.0.get(node).into_iter().flatten().any(|grant| {
            let name = if request.has_replicas {
                request.name.as_str()
            } else {
                &grant.pattern
            };
            grant.allows("host", name, None)
        })
    }
}

/// A name in the rules stays reserved after the end of its reservation.
fn reserved_names(
    requests: &[NameReservation],
    table: &Table,
    in_rules: &BTreeSet<Name>,
) -> BTreeMap<Name, ReservedName> {
    let mut names = BTreeMap::new();
    if requests.is_empty() {
        return names;
    }

    let grants = Grants::new(table);
    let (deployed, mut reported): (Vec<_>, Vec<_>) = requests
        .iter()
        .partition(|request| grants.may_deploy(&request.publisher, request));
    // Hosts repeat the requests whose deployers are gone.
    reported.retain(|request| !request.is_deleted && grants.may_host(&request.publisher, request));

    // Later entries replace earlier ones.
    let reported = latest(reported).into_iter().map(|request| (request, false));
    let all = reported.chain(latest(deployed).into_iter().map(|request| (request, true)));
    for (request, is_deployed) in
        all.filter(|(request, _)| !request.is_deleted || in_rules.contains(&request.name))
    {
        let hosts = grants
            .0
            .keys()
            .filter(|node| grants.may_host(node, request))
            .copied()
            .collect();
        let name = ReservedName {
            publisher: request.publisher,
            is_deployed,
            has_replicas: request.has_replicas,
            hosts,
        };

        if request.has_replicas
            && let Some(private) = policy::private_set(&request.name)
        {
            names.insert(private, name.clone());
        }
        names.insert(request.name.clone(), name);
    }

    names
}

/// The latest request for each name: deletions first, and sets of replicas last.
fn latest(mut requests: Vec<&NameReservation>) -> Vec<&NameReservation> {
    requests.sort_by_key(|request| {
        std::cmp::Reverse((
            &request.name,
            !request.has_replicas,
            request.generation,
            request.is_deleted,
        ))
    });
    requests.dedup_by_key(|request| (&request.name, !request.has_replicas));
    requests.sort_by_key(|request| (!request.is_deleted, request.has_replicas));
    requests
}
