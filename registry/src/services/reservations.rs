//! Names that the access policy protects beyond the order of claims.

use std::collections::{BTreeMap, BTreeSet};
use wire::{Name, NodeId};

/// The names that not every member may claim. All nodes derive them from the policy and the records of workloads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reservations {
    /// The service names in the policy. Each stays with its attested owner, even while the owner has no claim.
    pub in_rules: BTreeSet<Name>,
    /// Whether the policy is missing or unreadable, so that `in_rules` is incomplete.
    pub lacks_policy: bool,
    /// The names of workloads, of their etcds, and of the Services that select them.
    pub workloads: BTreeMap<Name, WorkloadName>,
}

/// A name under which only the hosts of a workload may publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadName {
    /// The node that has published the workload.
    pub publisher: NodeId,
    /// Whether that node may deploy it. A host's report alone does not take a name from an attested owner.
    pub is_deployed: bool,
    /// Whether the names `NAME-0`, `NAME-1` and so on are reserved too.
    pub has_replicas: bool,
    /// The nodes that may host the workload.
    pub hosts: BTreeSet<NodeId>,
}

impl Reservations {
    /// The workload with this name, or with a replica of this name.
    pub(super) fn workload(&self, name: &Name) -> Option<&WorkloadName> {
        if self.workloads.is_empty() {
            return None;
        }
        let of_replica = name.as_str().rsplit_once('-').and_then(|(prefix, ordinal)| {
            let workload = self.workloads.get(&prefix.parse::<Name>().ok()?)?;
            (workload.has_replicas && ordinal.bytes().all(|byte| byte.is_ascii_digit())).then_some(workload)
        });
        // The host of any workload can report a Service, even one with the name of another workload's replica.
        let candidates = of_replica.into_iter().chain(self.workloads.get(name));
        candidates.max_by_key(|workload| (workload.is_deployed, workload.has_replicas))
    }
}
