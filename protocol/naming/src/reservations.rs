//! Derives the reserved names from the access policy and the requests of programs.

use crate::{Context, Naming};
use policy::dns::Entries;
use policy::{Document, Grant, Table};
use registry::{Reservations, ReservedName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::{Name, NodeId};

/// One node's request to reserve a name for the nodes with the grant `host:NAME`. It counts only if
/// its publisher has the grant `deploy:NAME` or `host:NAME`. For a name without replicas, the host
/// of any set counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameReservation {
    /// The name in DNS.
    pub name: Name,
    /// Whether it names a set of replicas, so that `NAME-0`, `NAME-1` and so on are reserved too.
    pub has_replicas: bool,
    /// The sets behind a name without replicas. Their hosts may publish under it too. If one
    /// publisher has no list, the hosts of all sets may.
    pub sets: Option<Vec<Name>>,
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

impl Naming {
    /// Replaces the requests of all nodes for reserved names. Returns whether they have changed.
    pub fn handle_requests(&mut self, requests: Vec<NameReservation>) -> bool {
        let has_changed = requests != self.reserved.requests;
        if has_changed {
            self.reserved = Inputs {
                requests,
                ..Inputs::default()
            };
        }
        has_changed
    }

    /// Updates the reservations if grants, requests or DNS entries have changed.
    pub fn reserve_names(
        &mut self,
        table: &Arc<Table>,
        document: &Document,
        dns: &Arc<Entries>,
        context: Context<'_>,
    ) {
        let reserved = &mut self.reserved;
        let old_dns = std::mem::replace(&mut reserved.dns, dns.clone());
        let old_table = reserved.table.replace(table.clone());
        let has_same_dns = Arc::ptr_eq(&old_dns, dns);
        let has_same_grants = old_table.is_some_and(|old| old.has_same_grants(table));
        if has_same_dns && has_same_grants {
            return;
        }

        // The target of an alias must keep its owner, like a service name in a rule.
        let in_rules = document
            .services()
            .cloned()
            .chain(dns.alias_targets())
            .collect();
        let mut for_hosts = reserved_names(&self.reserved.requests, table, &in_rules);
        for name in dns.reserved_names() {
            for_hosts.entry(name).or_insert_with(name_of_record);
        }

        // The default document stands in for a policy that is missing or unreadable.
        let lacks_policy = *document == Document::default();
        self.handle_reservations(
            Reservations {
                in_rules,
                lacks_policy,
                for_hosts,
            },
            context,
        );
    }
}

/// The name of a DNS record is reserved for no host at all. An attested owner keeps its name.
pub(crate) fn name_of_record() -> ReservedName {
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

    /// Whether a node may host a name, or one of the sets behind it. `None` stands for all sets.
    fn may_host(&self, node: &NodeId, request: &NameReservation, sets: Option<&[Name]>) -> bool {
        let behind = if request.has_replicas {
            Some(&[][..])
        } else {
            sets
        };
        self.0.get(node).into_iter().flatten().any(|grant| {
            let allows = |name: &str| grant.allows("host", name, None);
            match behind {
                Some(sets) => sets
                    .iter()
                    .chain([&request.name])
                    .any(|set| allows(set.as_str())),
                None => allows(&grant.pattern),
            }
        })
    }
}

/// A name in the rules stays reserved after the end of its reservation.
pub(crate) fn reserved_names(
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
    // Hosts repeat the requests whose deployers are gone. Every host's report counts, even if it
    // hosts none of the listed sets.
    reported.retain(|it| !it.is_deleted && grants.may_host(&it.publisher, it, None));

    // Later entries replace earlier ones.
    for (requests, is_deployed) in [(reported, false), (deployed, true)] {
        for (request, sets) in latest(requests, is_deployed) {
            if request.is_deleted && !in_rules.contains(&request.name) {
                continue;
            }

            let nodes = grants.0.keys().copied();
            let hosts = nodes.filter(|node| grants.may_host(node, request, sets.as_deref()));
            let name = ReservedName {
                publisher: request.publisher,
                is_deployed,
                has_replicas: request.has_replicas,
                hosts: hosts.collect(),
            };

            if request.has_replicas
                && let Some(private) = policy::private_set(&request.name)
            {
                names.insert(private, name.clone());
            }
            names.insert(request.name.clone(), name);
        }
    }

    names
}

/// The latest request for each name: deletions first, and sets of replicas last. Each comes with
/// the sets that any request of its generation lists, because no node need know all. The reports of
/// hosts count in any generation, so that no host can exclude another.
fn latest(
    mut requests: Vec<&NameReservation>,
    is_deployed: bool,
) -> Vec<(&NameReservation, Option<Vec<Name>>)> {
    requests.sort_by_key(|request| {
        std::cmp::Reverse((
            &request.name,
            !request.has_replicas,
            request.generation,
            request.is_deleted,
        ))
    });
    let by_name = requests.chunk_by(|a, b| a.name == b.name && a.has_replicas == b.has_replicas);
    let mut latest = vec![];
    for group in by_name {
        let mut current = group.to_vec();
        current.retain(|it| !is_deployed || it.generation == group[0].generation);
        latest.push((group[0], listed_sets(&current)));
    }
    latest.sort_by_key(|(request, _)| (!request.is_deleted, request.has_replicas));
    latest
}

/// The sets in the lists of these requests. `None` if a publisher lists nothing, because the others
/// may not know its sets.
fn listed_sets(requests: &[&NameReservation]) -> Option<Vec<Name>> {
    let with_lists = requests.iter().filter(|it| it.sets.is_some());
    let listers: BTreeSet<_> = with_lists.map(|it| it.publisher).collect();
    let is_complete = requests.iter().all(|it| listers.contains(&it.publisher));
    let sets = requests.iter().flat_map(|it| it.sets.iter().flatten());
    is_complete.then(|| sets.cloned().collect())
}
