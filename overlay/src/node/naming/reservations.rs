//! Derives the reserved names from the access policy and the workloads, and passes them to naming.

use crate::node::NamingCommands;
use crate::node::naming;
use policy::dns::Entries;
use policy::{Document, Grant, Table};
use registry::{Reservations, WorkloadName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::{Name, NodeId};

/// One node's statement about a workload, or about a Service that selects workloads. The statement is
/// unverified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadHead {
    /// The name in DNS.
    pub name: Name,
    /// Whether it is about a Service.
    pub is_service: bool,
    /// The node that has signed it.
    pub publisher: NodeId,
    /// The head with the highest generation wins.
    pub generation: u64,
    /// Whether it deletes the object.
    pub is_deleted: bool,
}

/// The inputs of the current reservations.
#[derive(Default)]
pub(crate) struct Workloads {
    heads: Vec<WorkloadHead>,
    /// `None` after a change of the heads.
    table: Option<Arc<Table>>,
    dns: Arc<Entries>,
}

impl NamingCommands<'_> {
    /// Replaces the heads of all nodes. Only machines that may host a workload count in its names.
    pub fn handle_workloads(&mut self, heads: Vec<WorkloadHead>) {
        if heads != self.node.naming.workloads.heads {
            self.node.naming.workloads = Workloads { heads, ..Workloads::default() };
            self.node.access.handle_workload();
            self.node.access.outdate_inventory();
        }
    }

    /// Replaces the hosts of workloads that no longer renew their lease. The instances on their guests count as
    /// unhealthy, long before they expire.
    pub fn handle_silent_hosts(&mut self, hosts: BTreeSet<NodeId>) {
        self.node.naming.handle_silent_hosts(hosts);
    }

    /// Updates the reservations if grants, heads or DNS entries have changed.
    pub(crate) fn reserve_names(&mut self) {
        let Some(table) = self.node.access.table() else { return };
        let dns = &self.node.access.policy().dns;
        let has_same_dns =
            Arc::ptr_eq(&std::mem::replace(&mut self.node.naming.workloads.dns, dns.clone()), dns);
        let has_same_grants = self
            .node
            .naming
            .workloads
            .table
            .replace(table.clone())
            .is_some_and(|old| old.has_same_grants(table));
        if has_same_dns && has_same_grants {
            return;
        }
        let document = &self.node.access.policy().document;
        let in_rules = document.services().cloned().chain(dns.alias_targets()).collect();
        let mut workloads = workload_names(&self.node.naming.workloads.heads, table, &in_rules);
        for name in dns.reserved_names() {
            workloads.entry(name).or_insert_with(name_of_record);
        }
        let lacks_policy = **document == Document::default();
        let context = naming::Context::new(
            &self.node.membership,
            &self.node.directory,
            &self.node.peering,
            &self.node.transport.peers,
        );
        let alias_targets = dns.alias_targets().collect();
        self.node
            .naming
            .handle_reservations(Reservations { in_rules, alias_targets, lacks_policy, workloads }, context);
    }
}

/// The name of a DNS record is like that of a workload that no machine may host. An attested owner keeps its name.
fn name_of_record() -> WorkloadName {
    WorkloadName {
        publisher: NodeId([0; 32]),
        is_deployed: false,
        has_replicas: false,
        hosts: BTreeSet::new(),
    }
}

/// The grants for workloads, of the nodes that have any.
struct Grants(BTreeMap<NodeId, Vec<Grant>>);

impl Grants {
    fn new(table: &Table) -> Self {
        let nodes =
            table.inventory().machines.iter().enumerate().filter(|(_, machine)| machine.host.is_none());
        let of_node = |at| table.grants(at).into_iter().filter(Grant::is_for_workloads).collect::<Vec<_>>();
        let all = nodes.map(|(at, machine)| (machine.node, of_node(at)));
        Self(all.filter(|(_, grants)| !grants.is_empty()).collect())
    }

    fn may_deploy(&self, node: &NodeId, head: &WorkloadHead) -> bool {
        self.0.get(node).into_iter().flatten().any(|grant| grant.allows("deploy", head.name.as_str(), None))
    }

    /// No record says which workloads a Service selects, so the hosts of any workload count.
    fn may_host(&self, node: &NodeId, head: &WorkloadHead) -> bool {
        self.0.get(node).into_iter().flatten().any(|grant| {
            let name = if head.is_service { &grant.pattern } else { head.name.as_str() };
            grant.allows("host", name, None)
        })
    }
}

/// A name in the rules stays reserved after the deletion of its workload.
fn workload_names(
    heads: &[WorkloadHead],
    table: &Table,
    in_rules: &BTreeSet<Name>,
) -> BTreeMap<Name, WorkloadName> {
    let mut names = BTreeMap::new();
    if heads.is_empty() {
        return names;
    }
    let grants = Grants::new(table);
    let (deployed, mut reported): (Vec<_>, Vec<_>) =
        heads.iter().partition(|head| grants.may_deploy(&head.publisher, head));
    // Hosts report the workloads whose deployers are gone.
    reported.retain(|head| !head.is_deleted && grants.may_host(&head.publisher, head));
    // Later entries replace earlier ones.
    let reported = latest(reported).into_iter().map(|head| (head, false));
    let all = reported.chain(latest(deployed).into_iter().map(|head| (head, true)));
    for (head, is_deployed) in all.filter(|(head, _)| !head.is_deleted || in_rules.contains(&head.name)) {
        let hosts = grants.0.keys().filter(|node| grants.may_host(node, head)).copied().collect();
        let name =
            WorkloadName { publisher: head.publisher, is_deployed, has_replicas: !head.is_service, hosts };
        if let (false, Ok(etcd)) = (head.is_service, format!("{}-etcd", head.name).parse()) {
            names.insert(etcd, name.clone());
        }
        names.insert(head.name.clone(), name);
    }
    names
}

/// The latest head of each object: deletions first, then Services, then workloads.
fn latest(mut heads: Vec<&WorkloadHead>) -> Vec<&WorkloadHead> {
    heads.sort_by_key(|head| {
        std::cmp::Reverse((&head.name, head.is_service, head.generation, head.is_deleted))
    });
    heads.dedup_by_key(|head| (&head.name, head.is_service));
    heads.sort_by_key(|head| (!head.is_deleted, !head.is_service));
    heads
}
