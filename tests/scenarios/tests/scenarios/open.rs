//! Hostile strangers in an open network. `tests/sim/tests/open` covers its ordinary life.

mod availability;
mod consent;

use crate::lab::{Flight, Lab, UNIX_S};
use component::state::StateFile;
use keys::{Identity, Noise, Random};
use naming::PublishedService;
use node::DropReason;
use node::fixture::Internals;
use registry::limits::RESTRICTED_RECORDS_MAX;
use std::time::Duration;
use wire::control::Message;
use wire::datagram::{Datagram, write_enrolment};
use wire::enrolment::FIRST_LENGTH;
use wire::record::{Content, Lease};
use wire::service::{HealthCheck, Protocol, Sharing};
use wire::{GuestKey, Invite, Kind, Name};

const SECOND: Duration = Duration::from_secs(1);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// A founder, one public member, and the link.
pub(super) fn garden() -> (Lab, Invite) {
    let mut lab = Lab::new();
    let identity = Identity::generate([3; 32]);
    let range = "10.160.0.0/12".parse().unwrap();
    let network =
        membership::found_open(name("garden"), name("a"), range, &identity, UNIX_S, [4; 32]);
    lab[0].disk.files.clear();
    lab.restart_as(0, identity, &network);
    let link = lab
        .command(0, |node, now| node.membership_mut().link(now))
        .unwrap();
    let applicant = lab.apply(&link, &"b".repeat(63));
    lab.run(SECOND);
    lab.move_in(applicant);
    lab.run(3 * SECOND);
    assert!(lab.connected(0, 1));
    (lab, link)
}

/// Lets the public member sign a record and send it to the founder. Returns whether the founder
/// holds it.
fn is_accepted(lab: &mut Lab, content: &Content, ttl_s: u32) -> bool {
    let lease = Lease {
        sequence: (1 << 60) + lab.sent().len() as u64,
        not_before_s: UNIX_S,
        ttl_s,
        labels: [].into(),
    };
    let record = content
        .sign_lease(lease, &lab.node(1).components().identity.signing)
        .unwrap();
    record
        .content(&lab.view(0).own.network)
        .expect("the record is well-formed");
    let to = lab.id(0);
    let message = Message::Record {
        bytes: record.bytes().to_vec().into(),
        age_s: None,
    };
    lab.command(1, |node, now| node.send(&to, &message, now));
    lab.run(SECOND / 50);
    lab.node(0)
        .components()
        .directory
        .registry()
        .get(&record.key())
        == Some(&record)
}

fn instance(lab: &Lab, service: &str) -> Content {
    Content::Service {
        node: lab.id(1),
        name: name(service),
        version: None,
        protocol: Protocol::Tcp,
        port: 1,
        is_healthy: true,
    }
}

fn shared_service(text: &str) -> PublishedService {
    PublishedService {
        name: name(text),
        version: None,
        protocol: Protocol::Tcp,
        port: 1,
        labels: [].into(),
        ttl_s: 60,
        sharing: Sharing::Members,
        health: HealthCheck::None,
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    }
}

fn list(lab: &mut Lab) {
    for at in [0, 1] {
        lab.command(at, |node, now| {
            node.naming_mut().publish(shared_service("chess"), now)
        })
        .unwrap();
        lab.run(3 * SECOND);
    }
}

#[test]
fn a_public_member_publishes_only_instances_and_only_while_it_is_listed() {
    let (mut lab, _) = garden();
    let node = lab.id(1);
    let chain = lab.network(1).chain.clone();
    let service = instance(&lab, "go");
    assert!(!is_accepted(
        &mut lab,
        &Content::Member {
            chain,
            candidates: vec![]
        },
        0
    ));
    assert!(!is_accepted(&mut lab, &service, 60));
    list(&mut lab);
    for (content, ttl_s) in [
        (
            Content::Claim {
                node,
                name: name("forum"),
                sharing: Sharing::Owner,
            },
            60,
        ),
        (
            Content::Routes {
                node,
                offers: vec![],
            },
            0,
        ),
        (
            Content::Guest {
                host: node,
                name: name("phone"),
                key: GuestKey([9; 32]),
                ipv4: None,
            },
            0,
        ),
        (
            Content::AppRecord {
                node,
                name: "hub/x".parse().unwrap(),
                value: vec![1],
                is_leased: false,
            },
            0,
        ),
    ] {
        assert!(!is_accepted(&mut lab, &content, ttl_s), "{content:?}");
    }
    assert!(is_accepted(&mut lab, &service, 60));
}

/// Otherwise its filter would reject a peer that connects at once.
#[test]
fn a_publisher_lists_a_new_instance_as_soon_as_it_signs_the_record() {
    let (mut lab, _) = garden();
    for service in ["chess", "go"] {
        lab.command(0, |node, now| {
            node.naming_mut().publish(shared_service(service), now)
        })
        .unwrap();
    }
    let node = lab.node(0);
    assert_eq!(
        node.components()
            .directory
            .registry()
            .of_kind(Kind::Service)
            .count(),
        2
    );
    assert_eq!(
        node.naming()
            .zone()
            .services
            .values()
            .flat_map(|service| service.healthy())
            .count(),
        2
    );
}

#[test]
fn the_records_of_a_public_member_are_bounded_and_rate_limited() {
    let (mut lab, _) = garden();
    list(&mut lab);
    // Each name is lower than the last, so it displaces another one.
    let services: Vec<Content> = (10..60)
        .rev()
        .map(|number| instance(&lab, &format!("s{number}")))
        .collect();
    let accepted = services
        .iter()
        .filter(|service| is_accepted(&mut lab, service, 60))
        .count();
    assert!(accepted <= 16, "{accepted}");
    let held = lab
        .node(0)
        .components()
        .directory
        .registry()
        .of_owner(Kind::Service, lab.id(1))
        .count();
    assert_eq!(held, RESTRICTED_RECORDS_MAX);
}

#[test]
fn a_joiner_with_the_link_continues_only_with_an_admin() {
    let (mut lab, link) = garden();
    let applicant = lab.apply(&link, "c");
    let sent = lab.sent().last().unwrap().bytes.clone();
    let Some(Datagram::Enrolment(first)) = Datagram::parse(&sent) else {
        panic!()
    };
    // The member answers first, with the admin's credential and then with its own.
    for shown in [0, 1] {
        let secret = &lab.node(1).components().identity.noise;
        let psk = &link.psk();
        let noise = Noise::enrolment(secret, &link.network, &link.id, *psk);
        let mut handshake = noise.responder(&mut Random::new([9; 32]));
        handshake.read(&first.body[..FIRST_LENGTH]).unwrap();
        let second = handshake.write(&lab.network(shown).chain.encode()).unwrap();
        let bytes = write_enrolment(2, &link.id, first.conversation, &second, &link.mac_key());
        lab.arrive(&Flight {
            from: lab.remote(1),
            to: lab.remote(applicant),
            bytes,
            ttl: None,
        });
        assert_eq!(lab[applicant].joiner().unwrap().answered_by(), None);
    }
    lab.run(SECOND / 10);
    lab.move_in(applicant);

    // As a relay, it could invent the prefixes of joiners.
    let to = lab.id(0);
    let before = lab.drops(0, DropReason::Enrolment);
    lab.command(1, |node, now| {
        node.send(
            &to,
            &Message::Enrolment {
                joiner: 1,
                bytes: sent.into(),
            },
            now,
        )
    });
    lab.run(SECOND);
    assert_eq!(lab.drops(0, DropReason::Enrolment), before + 1);
}

#[test]
fn a_member_of_an_open_network_denies_everything_without_a_policy() {
    let (mut lab, _) = garden();
    lab.pause(0);
    let network = membership::state::Network {
        policy_number: None,
        ..lab.network(1)
    };
    lab[1].disk.files.remove(&StateFile::Records);
    lab.restart_as(1, lab.node(1).components().identity.clone(), &network);
    assert!(!lab.node(1).access().policy().document.allows_all());
    assert!(lab.tables(1).peer(0).unwrap().filter.is_some());
}

#[test]
fn an_admin_assigns_no_address_twice_after_a_crash() {
    let (mut lab, link) = garden();
    let addresses = ["c", "d"].map(|name| {
        let applicant = lab.apply(&link, name);
        lab.run(SECOND);
        lab.restart(0);
        let member = lab.move_in(applicant);
        lab.mesh(member)[0]
    });
    assert_ne!(addresses[0], addresses[1]);
}
