//! Names in the access policy, the names of workloads, and their etcd.

use crate::guest::request;
use crate::lab::{Lab, packet};
use crate::rotation::{replacing, rotate};
use crate::service::{name, publish, seen, web};
use component::CommandError;
use naming::{NameReservation, PublishError, PublishedService};
use std::time::Duration;
use wire::service::Sharing;

/// Enough for every admin to attest a name.
const SETTLE: Duration = Duration::from_secs(20);
const RULE: &str = "default = 'deny'\n[[allow]]\nfrom = 'everyone'\nto = 'service:web'";
const HOSTS: &str = "default = 'allow'\n[[allow]]\nfrom = 'node:b'\nto = 'host:*'";

fn shared() -> PublishedService {
    PublishedService {
        sharing: Sharing::Members,
        ..web()
    }
}

fn head(lab: &Lab, publisher: usize, generation: u64, is_deleted: bool) -> NameReservation {
    NameReservation {
        name: name("web"),
        has_replicas: true,
        sets: None,
        publisher: lab.id(publisher),
        generation,
        is_deleted,
    }
}

fn show(lab: &mut Lab, machines: &[usize], heads: &[NameReservation]) {
    for at in machines {
        lab.command(*at, |node, _| {
            node.naming_mut().handle_reserved_names(heads.to_vec())
        });
    }
    lab.run(SETTLE);
}

fn unpublish(lab: &mut Lab, at: usize) {
    lab.command(at, |node, now| {
        node.naming_mut().unpublish(&name("web"), None, now)
    })
    .unwrap();
    lab.run(SETTLE);
}

#[test]
fn only_an_admin_gives_a_name_in_a_rule_an_owner() {
    let mut lab = Lab::with(&["b", "c"]);
    // Like a hostile member, b ignores the rule when it publishes.
    lab.pause(1);
    crate::policy::publish(&mut lab, 0, RULE).unwrap();
    publish(&mut lab, 1, web()).unwrap();
    lab.unpause(1);
    lab.run(3 * SETTLE);
    assert_eq!(seen(&lab, 0), None);
    assert_eq!(
        publish(&mut lab, 2, web()),
        Err(PublishError::ReservedName(name("web")))
    );

    lab.command(0, |node, now| {
        node.membership_mut().delegate("b", vec![name("web")], now)
    })
    .unwrap();
    lab.run(SETTLE);
    assert_eq!(seen(&lab, 2), Some((lab.id(1), vec![lab.id(1)])));
}

#[test]
fn a_name_in_a_rule_stays_with_its_owner_until_an_admin_moves_it() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 2, web()).unwrap();
    // The rule comes before the automatic attestation.
    lab.run(Duration::from_secs(1));
    crate::policy::publish(&mut lab, 0, RULE).unwrap();
    lab.run(SETTLE);
    unpublish(&mut lab, 2);
    lab.restart(0);
    lab.run(40 * SETTLE);
    let taken = |holder| {
        Err(PublishError::Taken {
            name: name("web"),
            holder: name(holder),
        })
    };
    assert_eq!(publish(&mut lab, 1, web()), taken("c"));
    let guest = lab.command(1, |node, now| {
        node.naming_mut().add_guest(request("web", 5, None), now)
    });
    assert_eq!(guest, Err(CommandError::NameTaken(name("web"))));

    let invite = lab.invite(0, &replacing("c"));
    rotate(&mut lab, 2, &invite);
    lab.run(SETTLE);
    publish(&mut lab, 2, web()).unwrap();
    lab.run(SETTLE);
    assert_eq!(
        seen(&lab, 1),
        Some((lab.id(2), vec![lab.id(2)])),
        "new keys keep the name"
    );

    // The former owner goes on claiming the name.
    for names in [vec![name("web")], vec![]] {
        lab.command(0, |node, now| {
            node.membership_mut().delegate("b", names, now)
        })
        .unwrap();
        lab.run(SETTLE);
        assert_eq!(seen(&lab, 0), Some((lab.id(1), vec![])));
    }
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(10 * SETTLE);
    assert_eq!(
        seen(&lab, 0),
        Some((lab.id(1), vec![])),
        "a revocation gives the name to no other member"
    );
    crate::policy::publish(&mut lab, 0, "default = 'allow'").unwrap();
    lab.run(SETTLE);
    assert_eq!(seen(&lab, 0), Some((lab.id(2), vec![lab.id(2)])));
}

/// `eve` never gets the heads, like a modified node.
#[test]
fn only_hosts_can_publish_under_the_names_of_a_workload() {
    let mut lab = Lab::with(&["b", "eve", "d"]);
    crate::policy::publish(&mut lab, 0, HOSTS).unwrap();
    let host = lab.id(1);
    let eve = lab.id(2);
    let honest = [0, 1, 3];
    publish(&mut lab, 2, shared()).unwrap();
    let labels = [("type".to_owned(), "web".to_owned())].into();
    publish(
        &mut lab,
        2,
        PublishedService {
            name: name("bait"),
            labels,
            ..web()
        },
    )
    .unwrap();
    for (guest, key) in [("web-0", 5), ("web-etcd", 6)] {
        lab.command(2, |node, now| {
            node.naming_mut().add_guest(request(guest, key, None), now)
        })
        .unwrap();
    }
    lab.run(SETTLE);
    let [deployed, reported, forged] = [
        head(&lab, 0, 1, false),
        head(&lab, 1, 1, false),
        head(&lab, 2, 9, true),
    ];
    show(&mut lab, &honest, std::slice::from_ref(&reported));
    assert_eq!(
        seen(&lab, 3),
        Some((eve, vec![eve])),
        "a host alone takes no attested name"
    );

    show(&mut lab, &honest, &[deployed.clone(), forged]);
    let zone = lab.node(3).naming().zone();
    assert!(zone.guests.is_empty() && zone.services[&name("bait")].instances[0].labels.is_empty());
    assert_eq!(
        seen(&lab, 3),
        None,
        "the name is reserved while no replica runs"
    );
    assert_eq!(
        publish(&mut lab, 3, web()),
        Err(PublishError::ReservedName(name("web")))
    );
    let renamed = lab.command(0, |node, now| {
        node.membership_mut().rename(Some("d"), name("web-1"), now)
    });
    assert_eq!(renamed, Err(CommandError::NameTaken(name("web-1"))));
    publish(&mut lab, 1, shared()).unwrap();
    show(&mut lab, &honest, &[reported]);
    assert_eq!(
        seen(&lab, 3),
        Some((host, vec![host])),
        "the workload outlives its deployer"
    );

    unpublish(&mut lab, 1);
    let deleted = head(&lab, 0, 2, true);
    show(&mut lab, &honest, &[deployed, deleted]);
    assert_eq!(seen(&lab, 3), Some((eve, vec![eve])));
}

#[test]
fn the_host_of_another_workload_takes_no_name_of_a_replica() {
    let mut lab = Lab::with(&["eve"]);
    let policy = "default = 'allow'\n[[allow]]\nfrom = 'node:eve'\nto = 'host:site'";
    crate::policy::publish(&mut lab, 0, policy).unwrap();
    let mut heads = vec![head(&lab, 0, 1, false)];
    for (guest, key) in [("web-0", 5), ("web-etcd-0", 6)] {
        lab.command(1, |node, now| {
            node.naming_mut().add_guest(request(guest, key, None), now)
        })
        .unwrap();
        heads.push(NameReservation {
            name: name(guest),
            has_replicas: false,
            ..head(&lab, 1, 1, false)
        });
    }
    show(&mut lab, &[0], &heads);
    assert_eq!(lab.node(0).naming().guests().len(), 2);
    assert!(lab.node(0).naming().zone().guests.is_empty());
}

#[test]
fn only_the_hosts_of_the_listed_sets_publish_under_a_name_without_replicas() {
    let mut lab = Lab::with(&["b", "eve"]);
    let policy = "default = 'allow'\n[[allow]]\nfrom = 'node:b'\nto = 'host:shop'
        [[allow]]\nfrom = 'node:eve'\nto = 'host:site'";
    crate::policy::publish(&mut lab, 0, policy).unwrap();
    let service = |publisher, generation, set: Option<&str>| NameReservation {
        has_replicas: false,
        sets: set.map(|set| vec![name(set)]),
        ..head(&lab, publisher, generation, false)
    };
    let of_0_2 = service(0, 2, None);
    let current = [
        of_0_2.clone(),
        service(0, 2, Some("other")),
        service(0, 2, Some("shop")),
        service(0, 1, Some("site")),
        service(2, 9, Some("site")),
    ];
    let reported = [service(1, 2, Some("shop")), service(2, 9, Some("site"))];
    let mixed = [service(1, 2, Some("shop")), service(2, 2, None)];
    let by_bystander = [service(2, 2, Some("shop")), service(2, 2, None)];

    show(&mut lab, &[0], std::slice::from_ref(&of_0_2));
    for at in [1, 2] {
        publish(&mut lab, at, shared()).unwrap();
    }
    let mut publishers = |requests: &[NameReservation]| {
        show(&mut lab, &[0], requests);
        let nodes = seen(&lab, 0).unwrap().1;
        [1, 2].map(|at| nodes.contains(&lab.id(at)))
    };
    assert_eq!(publishers(&[of_0_2]), [true, true]);
    assert_eq!(publishers(&current), [true, false]);
    assert_eq!(publishers(&by_bystander), [true, false]);
    assert_eq!(
        publishers(&reported),
        [true, true],
        "no host excludes another"
    );
    assert_eq!(
        publishers(&mixed),
        [true, true],
        "a list does not exclude the sets of version 0.2"
    );
}

/// Otherwise its filter would reject a peer that connects at once.
#[test]
fn a_host_lists_a_new_guest_as_soon_as_it_signs_the_record() {
    let mut lab = Lab::with(&["b"]);
    for (guest, key) in [("db-0", 5), ("db-1", 6)] {
        lab.command(0, |node, now| {
            node.naming_mut()
                .add_transient_guest(request(guest, key, None), now)
        })
        .unwrap();
    }
    let naming = lab.node(0).naming();
    assert_eq!((naming.guests().len(), naming.zone().guests.len()), (2, 2));
}

#[test]
fn an_etcd_accepts_only_its_workload_without_a_policy() {
    let mut lab = Lab::with(&["eve"]);
    for (guest, key) in [("db-etcd-0", 5), ("db-0", 6)] {
        lab.command(0, |node, now| {
            node.naming_mut()
                .add_transient_guest(request(guest, key, None), now)
        })
        .unwrap();
    }
    lab.run(SETTLE);
    let source = lab.mesh(1)[1];
    for guest in lab.node(1).naming().guests() {
        let address = *guest.addresses().last().unwrap();
        lab.outbound(1, &packet(source, address, guest.name.as_str().as_bytes()));
    }
    lab.send(1, 0, b"hello");
    lab.run(SETTLE);
    let delivered = &lab[0].outputs.for_guests;
    assert!(
        delivered.len() == 1 && delivered[0].1.ends_with(b"db-0"),
        "{delivered:?}"
    );
    assert_eq!(lab.received(0), [b"hello"]);
}
