//! The differences between two zones, for clients that watch services.
//!
//! Round trips and the order of instances are ignored, because they change with every probe.

use std::collections::BTreeMap;

use wire::service::Version;
use wire::{Name, NodeId};

use crate::zone::{Instance, Zone, ZoneService};

/// A change to a service name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZoneChange<'a> {
    /// It has a new owner.
    Owned(NodeId),
    /// It no longer has an owner.
    Released,
    /// An instance was added.
    Added(&'a Instance),
    /// The description of an instance changed.
    Changed(&'a Instance),
    /// An instance was removed; this is its last description.
    Removed(&'a Instance),
}

/// The changes from `before` to `after`, ordered by name. For each name, the owner comes first,
/// then removed instances, then added and changed ones.
#[must_use]
pub fn changes<'a>(before: &'a Zone, after: &'a Zone) -> Vec<(&'a Name, ZoneChange<'a>)> {
    let mut changes = Vec::new();
    let gone = before
        .services
        .iter()
        .filter(|(name, _)| !after.services.contains_key(*name));
    for (service, old) in gone {
        let removed = old.instances.iter().map(ZoneChange::Removed);
        let kinds = removed.chain([ZoneChange::Released]);
        changes.extend(kinds.map(|change| (service, change)));
    }
    for (service, new) in &after.services {
        let kinds = service_changes(before.services.get(service), new);
        changes.extend(kinds.into_iter().map(|change| (service, change)));
    }
    // The sort is stable, so the order within a name is preserved.
    changes.sort_by_key(|(service, _)| *service);
    changes
}

fn service_changes<'a>(old: Option<&'a ZoneService>, new: &'a ZoneService) -> Vec<ZoneChange<'a>> {
    let mut kinds = Vec::new();
    if old.is_none_or(|old| old.owner != new.owner) {
        kinds.push(ZoneChange::Owned(new.owner));
    }
    let before = old.map(by_identity).unwrap_or_default();
    let after = by_identity(new);
    let gone = before
        .iter()
        .filter(|(identity, _)| !after.contains_key(identity));
    kinds.extend(gone.map(|(_, instance)| ZoneChange::Removed(instance)));
    for (identity, instance) in after {
        match before.get(&identity) {
            None => kinds.push(ZoneChange::Added(instance)),
            Some(earlier) if !is_equivalent(earlier, instance) => {
                kinds.push(ZoneChange::Changed(instance));
            }
            Some(_) => {}
        }
    }
    kinds
}

/// A node publishes at most one instance per name and version.
fn by_identity(service: &ZoneService) -> BTreeMap<(NodeId, Option<&Version>), &Instance> {
    service
        .instances
        .iter()
        .map(|instance| ((instance.node, instance.version.as_ref()), instance))
        .collect()
}

/// Whether two states of an instance differ only in their round trip.
fn is_equivalent(a: &Instance, b: &Instance) -> bool {
    a == b
        || Instance {
            round_trip: b.round_trip,
            ..a.clone()
        } == *b
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};
    use std::time::Duration;

    use wire::service::Protocol;

    use super::*;
    use crate::claim::OwnershipBasis;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn node(number: u8) -> NodeId {
        NodeId([number; NodeId::LENGTH])
    }

    fn instance(number: u8, version: &str) -> Instance {
        Instance {
            node: node(number),
            node_name: name(&format!("n{number}")),
            v4: Ipv4Addr::new(10, 7, 0, number),
            v6: Ipv6Addr::LOCALHOST,
            version: Some(version.parse().unwrap()),
            protocol: Protocol::Tcp,
            port: 80,
            labels: BTreeMap::new(),
            is_healthy: true,
            is_checked: true,
            round_trip: None,
            ttl_s: 60,
        }
    }

    fn zone<const N: usize>(services: [(&str, u8, Vec<Instance>); N]) -> Zone {
        let service = |(text, owner, instances): (&str, u8, Vec<Instance>)| {
            (
                name(text),
                ZoneService {
                    owner: node(owner),
                    basis: OwnershipBasis::Claimed,
                    instances,
                },
            )
        };
        Zone {
            services: services.into_iter().map(service).collect(),
            ..Zone::empty(name("home"), node(1))
        }
    }

    fn kinds<'a>(changes: &[(&Name, ZoneChange<'a>)]) -> Vec<ZoneChange<'a>> {
        changes.iter().map(|(_, change)| *change).collect()
    }

    #[test]
    fn a_diff_against_an_empty_zone_lists_everything() {
        let empty = zone([]);
        let full = zone([
            ("db", 2, vec![]),
            ("web", 1, vec![instance(2, "1"), instance(1, "1")]),
        ]);
        let first = instance(1, "1");
        let second = instance(2, "1");
        assert_eq!(
            changes(&empty, &full),
            [
                (&name("db"), ZoneChange::Owned(node(2))),
                (&name("web"), ZoneChange::Owned(node(1))),
                (&name("web"), ZoneChange::Added(&first)),
                (&name("web"), ZoneChange::Added(&second)),
            ]
        );
        assert_eq!(changes(&full, &full), []);
        assert_eq!(
            kinds(&changes(&full, &empty)),
            [
                ZoneChange::Released,
                ZoneChange::Removed(&second),
                ZoneChange::Removed(&first),
                ZoneChange::Released,
            ]
        );
    }

    #[test]
    fn health_counts_as_a_change_and_the_path_does_not() {
        let before = zone([("web", 1, vec![instance(1, "1"), instance(2, "1")])]);
        let nearer = Instance {
            round_trip: Some(Duration::from_millis(1)),
            ..instance(2, "1")
        };
        assert_eq!(
            changes(&before, &zone([("web", 1, vec![nearer, instance(1, "1")])])),
            []
        );
        let sick = Instance {
            is_healthy: false,
            ..instance(2, "1")
        };
        let after = zone([("web", 1, vec![instance(1, "1"), sick.clone()])]);
        assert_eq!(
            kinds(&changes(&before, &after)),
            [ZoneChange::Changed(&sick)]
        );
    }

    #[test]
    fn reports_a_new_owner_and_treats_a_new_version_as_a_new_instance() {
        let before = zone([("web", 1, vec![instance(1, "1")])]);
        let after = zone([("web", 2, vec![instance(1, "2")])]);
        let old = instance(1, "1");
        let new = instance(1, "2");
        assert_eq!(
            kinds(&changes(&before, &after)),
            [
                ZoneChange::Owned(node(2)),
                ZoneChange::Removed(&old),
                ZoneChange::Added(&new)
            ]
        );
    }
}
