//! The guests of workloads: replicas are named `NAME-0`, and the members of their etcd `NAME-etcd-0`.
//!
//! Any member can add a guest with such a name, so it counts only on a node with the grant `host:NAME`. An etcd has
//! no passwords, so it accepts only its workload, regardless of the rules.

use crate::selector::Selector;
use crate::table::Origin;
use crate::{Ports, Table};
use std::collections::BTreeMap;
use wire::Name;

/// The parties of one workload.
#[derive(Default)]
pub(crate) struct Workload {
    /// The nodes that may run it.
    hosts: Vec<usize>,
    replicas: Vec<usize>,
    etcd: Vec<usize>,
}

impl Table {
    /// Finds the workloads, and lets `work:NAME` match their replicas.
    pub(crate) fn match_workloads(&mut self) -> BTreeMap<Name, Workload> {
        let mut workloads = BTreeMap::<Name, Workload>::new();
        let mut grants = BTreeMap::new();
        for guest in self.matching(&Selector::Guest { name: None, host: None }).to_vec() {
            let machine = &self.inventory.machines[guest];
            let Some((name, is_etcd)) = workload_of(&machine.name) else { continue };
            self.is_etcd[guest] = is_etcd;
            let workload = workloads.entry(name).or_insert_with_key(|name| {
                let may_host = |node: &usize| {
                    let grants = grants.entry(*node).or_insert_with(|| self.grants(*node));
                    grants.iter().any(|grant| grant.allows("host", name.as_str(), None))
                };
                let hosts = self.matching(&Selector::Node(None)).iter().copied().filter(may_host).collect();
                Workload { hosts, ..Workload::default() }
            });
            if workload.hosts.iter().any(|host| self.inventory.machines[*host].node == machine.node) {
                (if is_etcd { &mut workload.etcd } else { &mut workload.replicas }).push(guest);
            }
        }
        self.matches
            .extend(workloads.iter().map(|(name, it)| (Selector::Work(name.clone()), it.replicas.clone())));
        workloads
    }

    /// Allows the traffic to each etcd, and the health checks of replicas.
    pub(crate) fn add_workload_rows(&mut self, workloads: &BTreeMap<Name, Workload>) {
        for Workload { hosts, replicas, etcd } in workloads.values() {
            self.add_row(&[&hosts[..], replicas, etcd].concat(), etcd, &Ports::all(), Origin::Workload);
            for &replica in replicas {
                let host = self.inventory.position_of(self.inventory.machines[replica].node);
                self.add_row(host.as_slice(), &[replica], &Ports::all(), Origin::Workload);
            }
        }
    }
}

/// Whether a guest is named like a replica or a member of an etcd.
#[must_use]
pub fn is_replica(guest: &Name) -> bool {
    workload_of(guest).is_some()
}

/// Whether a guest is named like a member of an etcd.
#[must_use]
pub fn is_etcd_member(guest: &Name) -> bool {
    workload_of(guest).is_some_and(|(_, is_etcd)| is_etcd)
}

/// The workload that a guest is named after, and whether the guest is a member of its etcd.
fn workload_of(guest: &Name) -> Option<(Name, bool)> {
    let (prefix, _) = guest
        .as_str()
        .rsplit_once('-')
        .filter(|(_, ordinal)| ordinal.bytes().all(|it| it.is_ascii_digit()))?;
    let of_etcd = prefix.strip_suffix("-etcd");
    Some((of_etcd.unwrap_or(prefix).parse().ok()?, of_etcd.is_some()))
}
