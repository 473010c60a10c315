//! Sets of replicas: the guests `NAME-0`, `NAME-1` and so on, which rules select with `work:NAME`.
//!
//! Any member can add a guest with such a name, so it counts only on a node with the grant
//! `host:NAME`. A set can have *private replicas*, such as a store without passwords. They accept
//! only their set and its hosts, regardless of the rules.

use crate::selector::Selector;
use crate::table::Origin;
use crate::{Ports, Table};
use std::collections::BTreeMap;
use wire::Name;

/// Follows the name of a set in the names of its private replicas. It is a part of the protocol,
/// because all versions must protect the same guests.
const PRIVATE_SUFFIX: &str = "-etcd";

/// The parties of one set.
#[derive(Default)]
pub(crate) struct ReplicaSet {
    /// The nodes that may run it.
    hosts: Vec<usize>,
    replicas: Vec<usize>,
    private: Vec<usize>,
}

impl Table {
    /// Finds the sets, and lets `work:NAME` match their replicas.
    pub(crate) fn match_replicas(&mut self) -> BTreeMap<Name, ReplicaSet> {
        let mut sets = BTreeMap::<Name, ReplicaSet>::new();
        let mut grants = BTreeMap::new();
        for guest in self
            .matching(&Selector::Guest {
                name: None,
                host: None,
            })
            .to_vec()
        {
            let machine = &self.inventory.machines[guest];
            let Some((name, is_private)) = set_of(&machine.name) else {
                continue;
            };
            // The name alone makes a guest private, even if its host lacks the grant.
            self.is_private[guest] = is_private;

            let set = sets.entry(name).or_insert_with_key(|name| {
                let may_host = |node: &usize| {
                    let grants = grants.entry(*node).or_insert_with(|| self.grants(*node));
                    grants
                        .iter()
                        .any(|grant| grant.allows("host", name.as_str(), None))
                };
                let hosts = self
                    .matching(&Selector::Node(None))
                    .iter()
                    .copied()
                    .filter(may_host)
                    .collect();
                ReplicaSet {
                    hosts,
                    ..ReplicaSet::default()
                }
            });

            // Any member can give a guest such a name, so it joins the set only on a permitted
            // host.
            let host = self.position_of(machine.node);
            if host.is_some_and(|host| set.hosts.binary_search(&host).is_ok()) {
                let parties = if is_private {
                    &mut set.private
                } else {
                    &mut set.replicas
                };
                parties.push(guest);
            }
        }

        for (name, set) in &sets {
            self.matches
                .insert(Selector::Work(name.clone()), set.replicas.clone());
        }
        sets
    }

    /// Allows the traffic to private replicas, and the health checks of the others.
    pub(crate) fn add_replica_rows(&mut self, sets: &BTreeMap<Name, ReplicaSet>) {
        for ReplicaSet {
            hosts,
            replicas,
            private,
        } in sets.values()
        {
            self.add_row(
                &[&hosts[..], replicas, private].concat(),
                private,
                &Ports::all(),
                Origin::Replicas,
            );
            for &replica in replicas {
                let host = self.position_of(self.inventory.machines[replica].node);
                self.add_row(host.as_slice(), &[replica], &Ports::all(), Origin::Replicas);
            }
        }
    }
}

/// Whether a guest is named like a replica, private or not.
#[must_use]
pub fn is_replica(guest: &Name) -> bool {
    set_of(guest).is_some()
}

/// Whether a guest is named like a private replica.
#[must_use]
pub fn is_private_replica(guest: &Name) -> bool {
    set_of(guest).is_some_and(|(_, is_private)| is_private)
}

/// The name that the private replicas of a set share; `None` if it would be too long.
#[must_use]
pub fn private_set(set: &Name) -> Option<Name> {
    format!("{set}{PRIVATE_SUFFIX}").parse().ok()
}

/// The set that a guest is named after, and whether the guest is a private replica.
fn set_of(guest: &Name) -> Option<(Name, bool)> {
    let (prefix, ordinal) = guest.as_str().rsplit_once('-')?;
    if !ordinal.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let of_private = prefix.strip_suffix(PRIVATE_SUFFIX);
    Some((
        of_private.unwrap_or(prefix).parse().ok()?,
        of_private.is_some(),
    ))
}
