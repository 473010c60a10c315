//! More services than a node may hold: each holds a shard, and queries others for the rest.

use crate::lab::Lab;
use naming::{NameStatus, PublishedService};
use node::fixture::Internals;
use problem::{Limit, Problem};
use registry::zone::Zone;
use std::sync::Arc;
use std::time::Duration;
use wire::service::{HealthCheck, Protocol, Sharing};
use wire::{Kind, Name};

const SECOND: Duration = Duration::from_secs(1);
/// Machines of a lab.
pub(super) const MACHINES: usize = 12;
/// Services that each publishes under a name of its own.
const EACH: usize = 6;
/// Maximum number of service records and claims that a machine holds, of 144 in total.
const MAX: usize = 100;

fn name(machine: usize, n: usize) -> Name {
    format!("service-{machine}-{n}").parse().unwrap()
}

fn service(name: Name, port: u16) -> PublishedService {
    PublishedService {
        name,
        version: None,
        protocol: Protocol::Tcp,
        port,
        labels: [].into(),
        ttl_s: 3600,
        sharing: Sharing::Owner,
        health: HealthCheck::None,
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    }
}

/// Machines without services.
pub(super) fn machines() -> Lab {
    let mut lab = Lab::new();
    lab.full_replication_max = MAX;
    lab[0].full_replication_max = MAX;
    lab.restart(0);
    for n in 1..MACHINES {
        lab.enrol(&format!("m{n}"));
    }
    lab.run(15 * SECOND);
    lab
}

/// Machines that publish more than each of them holds.
pub(super) fn crowded() -> Lab {
    let mut lab = machines();
    for at in 0..MACHINES {
        publish_all(&mut lab, at);
    }
    lab.run(20 * SECOND);
    lab
}

fn publish_all(lab: &mut Lab, at: usize) {
    for n in 0..EACH {
        lab.command(at, |node, now| {
            node.naming_mut().publish(service(name(at, n), 80), now)
        })
        .unwrap();
        lab.run(SECOND / 20);
    }
}

/// The result of a machine's lookup of a name.
fn find(lab: &mut Lab, at: usize, name: &Name) -> Option<Arc<Zone>> {
    assert!(lab.command(at, |node, now| node.directory_mut().find(name, now)));
    for _ in 0..25 {
        if let Some(zone) = lab[at].found.remove(name) {
            return zone;
        }
        lab.run(SECOND / 10);
    }
    panic!("the lookup of {name} at {at} must finish within 2.5 s");
}

/// Whether a machine finds a name of another, with its instance.
fn finds(lab: &mut Lab, at: usize, of: usize, n: usize) -> bool {
    let zone = find(lab, at, &name(of, n));
    let service = zone
        .as_ref()
        .and_then(|zone| zone.services.get(&name(of, n)));
    service.is_some_and(|service| {
        service.owner == lab.id(of) && service.instances.iter().map(|i| i.node).eq([lab.id(of)])
    })
}

#[test]
fn nodes_stay_within_their_record_limit_and_find_every_name() {
    let mut lab = crowded();
    for (at, node) in lab.nodes().enumerate() {
        let held = node.directory().held();
        assert!(
            held.sharded <= MAX && held.shards >= 2 && held.is_complete,
            "{held:?}"
        );
        let zone = node.naming().zone();
        assert!(zone.services.len() < MACHINES * EACH && zone.knows(&name(at, 0)));
        assert!(
            (0..EACH).all(|n| zone.services.contains_key(&name(at, n))),
            "node {at} must hold its own services"
        );
    }
    for at in 0..MACHINES {
        for of in 0..MACHINES {
            assert!((0..EACH).all(|n| finds(&mut lab, at, of, n)), "{at} {of}");
        }
    }
    let nothing =
        find(&mut lab, 3, &"nobody".parse().unwrap()).expect("the lookup must be answered");
    assert!(nothing.services.is_empty());
}

#[test]
fn lookup_results_are_cached_and_kept_current() {
    let mut lab = crowded();
    let other = (1..MACHINES)
        .find(|of| !lab.node(0).naming().zone().knows(&name(*of, 0)))
        .unwrap();
    assert!(finds(&mut lab, 0, other, 0));
    let shows = |lab: &Lab| {
        lab.node(0)
            .naming()
            .zone()
            .services
            .contains_key(&name(other, 0))
    };
    lab.run(SECOND);
    assert!(shows(&lab));
    lab.command(other, |node, now| {
        node.naming_mut().unpublish(&name(other, 0), None, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert!(!shows(&lab), "the withdrawal must update the cache");
    assert!(
        find(&mut lab, 0, &name(other, 0))
            .unwrap()
            .services
            .is_empty()
    );
    lab.command(other, |node, now| {
        node.naming_mut().publish(service(name(other, 0), 81), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert!(shows(&lab), "the new publication must update the cache");
    lab.run(40 * SECOND);
    assert!(!shows(&lab), "an unused cache entry must expire");
    assert!(finds(&mut lab, 0, other, 0));
}

#[test]
fn a_name_in_another_shard_is_not_claimed_twice() {
    let mut lab = crowded();
    let taken = name(5, 0);
    let other = (0..MACHINES)
        .find(|at| !lab.node(*at).naming().zone().knows(&taken))
        .unwrap();
    // It does not know the owner, so the command succeeds; but it looks the name up before claiming
    // it.
    lab.command(other, |node, now| {
        node.naming_mut().publish(service(taken.clone(), 9), now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    assert_eq!(
        lab.node(other).naming().name_status(&taken),
        NameStatus::Taken(lab.id(5))
    );
    let claims = |lab: &Lab, at: usize| {
        let registry = lab.node(at).components().directory.registry();
        registry
            .of_kind(Kind::Claim)
            .filter(|record| record.body().name == taken.as_str())
            .count()
    };
    assert!((0..MACHINES).all(|at| claims(&lab, at) <= 1));
    let free: Name = "free".parse().unwrap();
    let third = (0..MACHINES)
        .find(|at| !lab.node(*at).naming().zone().knows(&free))
        .unwrap();
    lab.command(third, |node, now| {
        node.naming_mut().publish(service(free.clone(), 9), now)
    })
    .unwrap();
    lab.run(3 * SECOND);
    assert_eq!(
        lab.node(third).naming().name_status(&free),
        NameStatus::Held
    );
    for at in 0..MACHINES {
        assert!(
            find(&mut lab, at, &free)
                .unwrap()
                .services
                .contains_key(&free),
            "{at}"
        );
    }
}

#[test]
fn a_restarted_node_adopts_and_fetches_the_shard_of_its_replicas() {
    let mut lab = crowded();
    for at in [1, 4, 7] {
        lab.restart(at);
        lab.run(20 * SECOND);
        let held = lab.node(at).directory().held();
        assert!(held.sharded <= MAX && held.shards >= 2, "{held:?}");
        for of in 0..MACHINES {
            assert!((0..EACH).all(|n| finds(&mut lab, at, of, n)), "{at} {of}");
            assert!((0..EACH).all(|n| finds(&mut lab, of, at, n)), "{of} {at}");
        }
    }
}

#[test]
fn a_shard_recovers_after_all_its_replicas_restart() {
    let mut lab = crowded();
    let shard = lab.node(0).components().directory.registry().shard();
    let (like, unlike): (Vec<usize>, Vec<usize>) = (0..MACHINES)
        .partition(|at| shard.covers(lab.node(*at).components().directory.registry().position()));
    assert!(!unlike.is_empty(), "some nodes must hold other shards");
    like.iter().for_each(|at| lab.pause(*at));
    lab.run(30 * SECOND);
    like.iter().for_each(|at| lab.restart(*at));
    lab.run(30 * SECOND);
    for of in like {
        assert!((0..EACH).all(|n| finds(&mut lab, unlike[0], of, n)), "{of}");
    }
}

#[test]
fn anti_entropy_stops_once_records_agree() {
    let mut lab = crowded();
    lab.run(60 * SECOND);
    let tally = |lab: &Lab| -> u64 {
        let kinds = ["have", "digests", "want", "record"];
        let sent = lab.nodes().flat_map(|node| node.peering().sent().iter());
        sent.filter(|(kind, _)| kinds.contains(kind))
            .map(|(_, tally)| tally.datagrams)
            .sum()
    };
    let before = tally(&lab);
    lab.run(300 * SECOND);
    assert_eq!(
        tally(&lab),
        before,
        "converged nodes must exchange no records"
    );
}

#[test]
fn shards_merge_when_records_shrink_without_reviving_old_ones() {
    let mut lab = crowded();
    for at in 0..MACHINES {
        for n in 1..EACH {
            lab.command(at, |node, now| {
                node.naming_mut().unpublish(&name(at, n), None, now)
            })
            .unwrap();
        }
    }
    // Tombstones live an hour, and are remembered for another.
    lab.run(3 * 3600 * SECOND);
    for (at, node) in lab.nodes().enumerate() {
        let held = node.directory().held();
        let zone = node.naming().zone();
        assert_eq!(
            (held.shards, held.is_complete, zone.services.len()),
            (1, true, MACHINES),
            "{at} {held:?}"
        );
        assert!(
            (0..MACHINES).all(|of| zone.services.contains_key(&name(of, 0))),
            "{at}"
        );
    }
}

#[test]
fn excessive_queries_are_not_answered() {
    let mut lab = crowded();
    let at = 1;
    let other = lab.id(2);
    for nonce in 0..2000 {
        let name = (&name(3, usize::from(nonce) % EACH)).into();
        lab.command(at, |node, now| {
            node.send(&other, &wire::control::Message::Find { nonce, name }, now)
        });
    }
    let answers = |lab: &Lab| {
        let sent = lab
            .node(2)
            .peering()
            .sent()
            .iter()
            .find(|(kind, _)| *kind == "found");
        sent.map_or(0, |(_, tally)| tally.datagrams)
    };
    let before = answers(&lab);
    lab.run(SECOND / 2);
    assert!(answers(&lab) - before <= u64::from(directory::limits::LOOKUP_RECORDS_PER_SECOND));
}

#[test]
fn a_machine_is_told_before_it_holds_more_services_than_others_can_share() {
    let mut lab = Lab::new();
    lab[0].full_replication_max = MAX;
    lab.restart(0);
    let is_warned = |lab: &Lab| {
        let mut problems = lab.view(0).problems.into_iter();
        problems
            .any(|it| matches!(it, Problem::LimitNear { limit, .. } if limit == Limit::Services))
    };

    for n in 0..MAX {
        if is_warned(&lab) {
            break;
        }
        let service = service(name(0, n), 80);
        lab.command(0, |node, now| node.naming_mut().publish(service, now))
            .unwrap();
        lab.run(15 * SECOND);
    }
    assert!(is_warned(&lab));
    assert_eq!(
        lab.node(0).components().directory.registry().in_shard(),
        MAX * 9 / 10
    );
}
