//! Services: published, claimed, renewed, withdrawn, and seen by others.

use crate::lab::{Lab, any_member};
use component::Event;
use component::state::StateFile;
use membership::InviteRequest;
use naming::{NameStatus, PublishError, PublishedService};
use node::fixture::Internals;
use std::time::Duration;
use wire::record::{LabelError, key_of_service};
use wire::service::{HealthCheck, Protocol, Sharing};
use wire::{Name, NodeId};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(super) fn web() -> PublishedService {
    PublishedService {
        name: name("web"),
        version: None,
        protocol: Protocol::Tcp,
        port: 80,
        labels: [("tier".to_owned(), "a".to_owned())].into(),
        ttl_s: 60,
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

fn shared() -> PublishedService {
    PublishedService {
        sharing: Sharing::Members,
        ..web()
    }
}

pub(super) fn publish(
    lab: &mut Lab,
    at: usize,
    published: PublishedService,
) -> Result<(), PublishError> {
    lab.command(at, |node, now| node.naming_mut().publish(published, now))
}

/// The owner of `web` as a machine sees it, and the nodes with valid instances, in order.
pub(super) fn seen(lab: &Lab, at: usize) -> Option<(NodeId, Vec<NodeId>)> {
    let zone = lab.node(at).naming().zone();
    let service = zone.services.get(&name("web"))?;
    Some((
        service.owner,
        service
            .instances
            .iter()
            .map(|instance| instance.node)
            .collect(),
    ))
}

#[test]
fn a_service_is_visible_everywhere_until_it_is_withdrawn() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SECOND);
    let b = lab.id(1);
    for at in 0..3 {
        assert_eq!(seen(&lab, at), Some((b, vec![b])), "{at}");
        let zone = lab.node(at).naming().zone();
        let instance = &zone.services[&name("web")].instances[0];
        assert_eq!(
            (instance.port, instance.is_healthy, instance.ttl_s),
            (80, true, 5)
        );
        assert_eq!(
            (instance.node_name.as_str(), &instance.labels),
            ("b", &web().labels)
        );
        assert_eq!(zone.nodes.len(), 3);
    }
    lab.command(1, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert!(
        (0..3).all(|at| seen(&lab, at).is_none()),
        "the name must be free again"
    );
    publish(&mut lab, 2, web()).unwrap();
    lab.run(SECOND);
    assert_eq!(seen(&lab, 0), Some((lab.id(2), vec![lab.id(2)])));
    let again = lab.command(1, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    });
    assert_eq!(again, Err(PublishError::NotPublished("web".to_owned())));
}

#[test]
fn an_unhealthy_instance_is_announced_at_once_and_sorted_last() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, shared()).unwrap();
    lab.run(SECOND);
    publish(&mut lab, 1, shared()).unwrap();
    lab.run(SECOND);
    let a = lab.id(0);
    let b = lab.id(1);
    assert_eq!(
        seen(&lab, 0),
        Some((a, vec![a, b])),
        "the local instance must come first"
    );
    lab.command(0, |node, now| {
        node.naming_mut()
            .handle_health(&name("web"), None, false, now)
    });
    lab.run(SECOND / 4);
    for at in 0..2 {
        assert_eq!(seen(&lab, at), Some((a, vec![b, a])), "{at}");
        let zone = lab.node(at).naming().zone();
        assert_eq!(
            zone.services[&name("web")]
                .healthy()
                .map(|i| i.node)
                .collect::<Vec<_>>(),
            [b]
        );
    }
}

#[test]
fn a_taken_name_is_rejected_with_its_owner_named() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SECOND);
    let taken = PublishError::Taken {
        name: name("web"),
        holder: name("b"),
    };
    assert_eq!(publish(&mut lab, 2, web()), Err(taken.clone()));
    assert!(taken.to_string().contains("belongs to b"));
    assert_eq!(lab.node(2).naming().published_services().count(), 0);
    let c = lab.id(2);
    publish(
        &mut lab,
        1,
        PublishedService {
            sharing: Sharing::Nodes(vec![c]),
            ..web()
        },
    )
    .unwrap();
    lab.run(SECOND);
    assert_eq!(publish(&mut lab, 0, web()), Err(taken));
    assert_eq!(
        publish(&mut lab, 2, web()),
        Ok(()),
        "a node that the name is shared with may publish"
    );
    lab.run(SECOND);
    assert_eq!(
        lab.node(2).naming().name_status(&name("web")),
        NameStatus::Shared(lab.id(1))
    );
    let (owner, instances) = seen(&lab, 0).unwrap();
    assert_eq!((owner, instances.len()), (lab.id(1), 2));
}

#[test]
fn an_invalid_service_is_rejected() {
    let mut lab = Lab::with(&["b"]);
    let mut ask = |published| publish(&mut lab, 0, published).unwrap_err();
    assert_eq!(
        ask(PublishedService {
            name: name("b"),
            ..web()
        }),
        PublishError::NodeName(name("b"))
    );
    assert_eq!(
        ask(PublishedService { port: 0, ..web() }),
        PublishError::Port
    );
    assert_eq!(
        ask(PublishedService { ttl_s: 4, ..web() }),
        PublishError::Ttl
    );
    assert_eq!(
        ask(PublishedService {
            ttl_s: 3601,
            ..web()
        }),
        PublishError::Ttl
    );
    let label = |value: &str| [("k".to_owned(), value.to_owned())].into();
    let escape = ask(PublishedService {
        labels: label("\u{1b}[0m"),
        ..web()
    });
    assert_eq!(
        escape,
        PublishError::Label(LabelError::Value("k".to_owned()))
    );
    let many = Sharing::Nodes(vec![NodeId([0; 32]); 25]);
    assert_eq!(
        ask(PublishedService {
            sharing: many,
            ..web()
        }),
        PublishError::TooManyShared
    );
    let long = (0..10).map(|n| (n.to_string(), "x".repeat(150))).collect();
    assert_eq!(
        ask(PublishedService {
            labels: long,
            ..web()
        }),
        PublishError::TooLong
    );
    for n in 0..registry::limits::OWNER_SERVICES_MAX {
        let service = PublishedService {
            name: name(&format!("s{n}")),
            ..web()
        };
        lab.command(0, |node, now| node.naming_mut().publish(service, now))
            .unwrap();
    }
    assert_eq!(publish(&mut lab, 0, web()), Err(PublishError::TooMany));
    lab.command(0, |node, now| {
        node.naming_mut().unpublish(&name("s0"), None, now)
    })
    .unwrap();
    assert_eq!(
        publish(&mut lab, 0, web()),
        Err(PublishError::TooMany),
        "the tombstone must count towards the limit"
    );
    assert_eq!(
        publish(
            &mut lab,
            0,
            PublishedService {
                name: name("s0"),
                ..web()
            }
        ),
        Ok(())
    );
}

#[test]
fn delegation_overrides_a_claim_until_the_delegate_withdraws() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, web()).unwrap();
    let invite = lab.invite(
        0,
        &InviteRequest {
            services: vec![name("web")],
            ..any_member()
        },
    );
    let applicant = lab.apply(&invite, "c");
    lab.run(SECOND);
    let c = lab.move_in(applicant);
    lab.run(3 * SECOND);
    publish(&mut lab, c, web()).unwrap();
    lab.run(2 * SECOND);
    let b = lab.id(1);
    let c_id = lab.id(c);
    assert!((0..3).all(|at| seen(&lab, at) == Some((c_id, vec![c_id]))));
    assert!(
        lab[1]
            .outputs
            .events
            .contains(&Event::NameLost(name("web"), c_id, name("c")))
    );
    assert_eq!(
        lab.node(1).naming().name_status(&name("web")),
        NameStatus::Taken(c_id)
    );
    assert!(
        lab.problems(1)
            .iter()
            .any(|problem| problem.contains("web belongs to c"))
    );
    lab.command(c, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert!(
        (0..3).all(|at| seen(&lab, at) == Some((b, vec![b]))),
        "the name must return to its former owner"
    );
    assert!(lab[1].outputs.events.contains(&Event::NameWon(name("web"))));
    lab.command(0, |node, now| {
        node.membership_mut().delegate("b", vec![name("db")], now)
    })
    .unwrap();
    lab.run(SECOND);
    let service = PublishedService {
        name: name("db"),
        ..web()
    };
    publish(&mut lab, 0, service.clone()).unwrap();
    lab.run(SECOND);
    publish(&mut lab, 1, service).unwrap();
    lab.run(SECOND);
    assert_eq!(
        lab.node(0).naming().zone().services[&name("db")].owner,
        b,
        "the delegate must own the name"
    );
}

#[test]
fn an_owner_keeps_its_name_while_others_publish_under_it() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 1, shared()).unwrap();
    lab.run(SECOND);
    publish(&mut lab, 2, shared()).unwrap();
    lab.run(SECOND);
    lab.command(1, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(SECOND);
    let b = lab.id(1);
    let c = lab.id(2);
    assert_eq!(seen(&lab, 0), Some((b, vec![c])));
    lab.command(2, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(seen(&lab, 0), None);
}

#[test]
fn leases_are_renewed_and_expire_after_their_publisher_crashes() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(600 * SECOND);
    let b = lab.id(1);
    assert_eq!(seen(&lab, 0), Some((b, vec![b])));
    lab.pause(1);
    lab.run(29 * SECOND);
    assert_eq!(
        seen(&lab, 0),
        Some((b, vec![b])),
        "the lease must last at least half its lifetime"
    );
    lab.run(32 * SECOND);
    assert_eq!(
        seen(&lab, 0),
        Some((b, vec![])),
        "the owner must keep the name after the instance expires"
    );
    assert!(matches!(
        publish(&mut lab, 0, web()),
        Err(PublishError::Taken { .. })
    ));
    lab.run(3600 * SECOND);
    assert_eq!(seen(&lab, 0), None, "the claim must expire eventually");
    assert_eq!(publish(&mut lab, 0, web()), Ok(()));
}

#[test]
fn services_are_withdrawn_at_shutdown_and_restored_at_start() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, web()).unwrap();
    let configured = PublishedService {
        name: name("db"),
        ..web()
    };
    lab.command(1, |node, now| {
        node.naming_mut().publish_configured(configured, now)
    })
    .unwrap();
    lab.run(SECOND);
    let b = lab.id(1);
    lab.command(1, |node, now| node.close(now));
    lab.pause(1);
    lab.run(SECOND);
    assert_eq!(seen(&lab, 0), Some((b, vec![])));
    lab.restart(1);
    lab.run(3 * SECOND);
    assert_eq!(seen(&lab, 0), Some((b, vec![b])));
    let zone = lab.node(0).naming().zone();
    assert!(
        !zone.services.contains_key(&name("db")),
        "a service removed from the configuration must be gone: {zone:?}"
    );
}

#[test]
fn an_instance_that_was_left_behind_by_a_crash_is_withdrawn() {
    let mut lab = Lab::with(&["b"]);
    let configured = PublishedService {
        ttl_s: 3600,
        ..web()
    };
    lab.command(1, |node, now| {
        node.naming_mut().publish_configured(configured, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert!(seen(&lab, 0).is_some());
    lab.restart(1);
    lab.run(3 * SECOND);
    assert_eq!(
        seen(&lab, 0),
        None,
        "a service removed from the configuration must be gone"
    );
}

#[test]
fn an_undelivered_withdrawal_is_sent_again_after_a_crash() {
    let mut lab = Lab::with(&["b"]);
    publish(
        &mut lab,
        1,
        PublishedService {
            ttl_s: 3600,
            ..web()
        },
    )
    .unwrap();
    lab.run(SECOND);
    lab.pause(0);
    lab.command(1, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    // Wait until the withdrawal is on disk.
    lab.run(60 * SECOND);
    lab.restart(1);
    lab.unpause(0);
    let key = key_of_service(lab.id(1), &name("web"), None);
    let is_held = |lab: &Lab| {
        lab.node(0)
            .components()
            .directory
            .registry()
            .get(&key)
            .is_some_and(|r| !r.is_tombstone())
    };
    assert!(is_held(&lab), "the peer must have missed the withdrawal");
    lab.run(10 * SECOND);
    assert!(!is_held(&lab));
}

#[test]
fn a_starting_node_claims_nothing_before_it_has_synchronized() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SECOND);
    // The founder is the older member: had it claimed the name, it would hold it.
    lab[0].disk.files.remove(&StateFile::Leases);
    lab.restart(0);
    lab.command(0, |node, now| {
        node.naming_mut().publish_configured(web(), now)
    })
    .unwrap();
    lab.run(20 * SECOND);
    let b = lab.id(1);
    assert_eq!(seen(&lab, 0), Some((b, vec![b])));
    assert_eq!(
        lab.node(0).naming().name_status(&name("web")),
        NameStatus::Taken(b)
    );
    lab.command(1, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(
        seen(&lab, 1),
        Some((lab.id(0), vec![lab.id(0)])),
        "the waiting node must get the name"
    );
}

#[test]
fn a_name_outlives_a_restart_of_all_nodes() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(40 * SECOND);
    (0..3).for_each(|at| lab.pause(at));
    lab.run(SECOND);
    lab.restart(0);
    lab.restart(2);
    lab.run(15 * SECOND);
    assert_eq!(seen(&lab, 2), Some((lab.id(1), vec![])));
    assert!(matches!(
        publish(&mut lab, 0, web()),
        Err(PublishError::Taken { .. })
    ));
}

#[test]
fn a_revoked_owner_loses_its_names_at_once() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SECOND);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    assert!([0, 2].into_iter().all(|at| seen(&lab, at).is_none()));
    let node = lab.node(0);
    assert!(!node.naming().zone().nodes.contains_key(&name("b")));
    assert!(
        node.components().naming.services().is_empty(),
        "no service of the revoked node must remain"
    );
    assert!(
        node.components()
            .directory
            .registry()
            .iter()
            .all(|record| !record.body().kind.can_be_withdrawn())
    );
    assert_eq!(publish(&mut lab, 2, web()), Ok(()));
    let refused = publish(&mut lab, 1, web());
    assert_eq!(refused, Err(PublishError::Revoked));
}

#[test]
fn an_old_record_is_rejected_after_the_new_one_was_seen() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SECOND);
    let b = lab.id(1);
    let key = key_of_service(lab.id(1), &name("web"), None);
    let old = lab
        .node(0)
        .components()
        .directory
        .registry()
        .get(&key)
        .unwrap()
        .bytes()
        .to_vec();
    let inject = |lab: &mut Lab, age_s| {
        lab.command(0, |node, now| {
            node.consume_record(&old, age_s, Some(b), now)
        });
    };
    lab.command(1, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(SECOND);
    for _ in 0..3 {
        inject(&mut lab, Some(0));
        assert_eq!(seen(&lab, 0), None);
        // The tombstone expires after an hour, and its sequence is forgotten after another.
        lab.run(3500 * SECOND);
    }
    lab.restart(0);
    inject(&mut lab, None);
    lab.run(SECOND);
    assert_eq!(
        seen(&lab, 0),
        None,
        "a long-expired record must be rejected by the wall clock"
    );
    let key = key_of_service(b, &name("web"), None);
    assert!(
        lab.node(0)
            .components()
            .directory
            .registry()
            .get(&key)
            .is_none()
    );
}

#[test]
fn withdrawals_survive_a_restart() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SECOND);
    let b = lab.id(1);
    let key = key_of_service(lab.id(1), &name("web"), None);
    let old = lab
        .node(0)
        .components()
        .directory
        .registry()
        .get(&key)
        .unwrap()
        .bytes()
        .to_vec();
    lab.command(1, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(60 * SECOND);
    lab.pause(1);
    lab.restart(0);
    lab.command(0, |node, now| node.consume_record(&old, None, Some(b), now));
    assert!(
        lab.node(0)
            .components()
            .directory
            .registry()
            .get(&key)
            .is_none(),
        "the replayed record must be rejected"
    );
}
