//! Large networks, in which most members are off.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use ledger::limits::FORMER_NAME_LIFE_S;
use ledger::{Admission, Decision, Item, Keys};
use nat::Source;
use policy::limits::FLOW_AGE_INTERVAL;
use problem::{Limit, Problem};
use registry::Zone;
use wire::control::Message;
use wire::datagram::Datagram;
use wire::icmp::Unreachable;
use wire::ledger::LedgerMessage;
use wire::{Candidate, NodeId, Shard, ShardKey};

use crate::app_records;
use crate::handshake::is_initiation;
use crate::lab::{Flight, Lab, any_member, packet};
use crate::policy::{only, publish, publish_file};
use component::state::StateFile;
use component::{Event, PeerState};
use fastpath::{DropReason, Outbound};
use membership::limits::EVICTION_DELAY_MAX;
use membership::log::Log;
use node::fixture::Internals;
use overlay::limits::{CONNECTIONS_INTERVAL, IDLE_PEERS_MAX, USED_SESSION_LIFE};
use wire::enrolment::Contact;

const SECOND: Duration = Duration::from_secs(1);

/// The address of the absent member with this number.
fn absent_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 7, 0, 10).to_bits() + number)
}

fn absent_member(lab: &Lab, number: u32) -> Admission {
    let founder = &lab.network(0).chain;
    let mut id = [0x77; 32];
    id[..4].copy_from_slice(&number.to_le_bytes());
    Admission {
        keys: Keys {
            node: NodeId(id),
            ..Keys::of(founder)
        },
        name: format!("off-{number}").parse().unwrap(),
        ipv4: absent_address(number),
        ..Admission::of(founder.claims(), founder.binding())
    }
}

/// Lets the founder learn these decisions of its own, and pass them on.
fn decide(lab: &mut Lab, decisions: impl IntoIterator<Item = Decision>) {
    let mut ledger = lab.ledger(0);
    let entries = decisions
        .into_iter()
        .flat_map(|it| lab.forge(0, &mut ledger, it));
    let entries: Vec<_> = entries.collect();
    lab.deliver(0, 0, &entries);
    lab.run(5 * SECOND);
}

/// The founder `a`, the member `b`, and this many members that have never run.
fn crowded(range: &str, absent: u32) -> Lab {
    let mut lab = Lab::in_range(range);
    lab.enrol("b");
    add_absent_members(&mut lab, absent);
    lab
}

fn add_absent_members(lab: &mut Lab, count: u32) {
    let admissions = (0..count).map(|number| Decision::Admit(Box::new(absent_member(lab, number))));
    let admissions: Vec<_> = admissions.collect();
    decide(lab, admissions);
}

fn peer_count(lab: &Lab, at: usize) -> usize {
    lab.node(at).components().peering.peers().len()
}

fn send_to(lab: &mut Lab, from: usize, destination: impl Into<IpAddr>) {
    let packet = packet(lab.mesh(from)[0], destination.into(), b"anyone?");
    lab.outbound(from, &packet);
    lab.poll(from);
}

fn reaches(lab: &mut Lab, from: usize, to: usize) -> bool {
    lab.send(from, to, b"hello");
    lab.run(SECOND / 2);
    lab.received(to) == [b"hello"]
}

#[test]
fn a_newcomer_among_five_thousand_knows_all_and_has_few_peers() {
    let mut lab = crowded("10.7.0.0/16", 5000);
    let c = lab.enrol("c");
    lab.run(10 * SECOND);

    assert_eq!(lab.node(c).naming().zone().nodes.len(), 5003);
    assert!(reaches(&mut lab, c, 1) && reaches(&mut lab, 1, c));
    assert!(peer_count(&lab, c) < 30, "{} peers", peer_count(&lab, c));
    let view = lab.view(c);
    assert_eq!(view.peers.len() + view.omitted_members, 5002);
    assert_eq!(view.problems, []);
}

#[test]
fn a_newcomer_reaches_only_its_admin_while_the_ledger_arrives() {
    let mut lab = crowded("10.7.0.0/16", 1000);
    lab.set_latency(SECOND / 10);
    let c = lab.enrol_within("c", 2 * SECOND);
    lab.run(SECOND / 2);

    lab.send(c, 0, b"to the admin");
    lab.send(0, c, b"from the admin");
    lab.send(1, c, b"from a member");
    lab.run(SECOND);
    assert!(lab.node(c).membership().members().lacks_ledger());
    assert_eq!(lab.received(0), [b"to the admin"]);
    assert_eq!(lab.received(c), [b"from the admin"]);
}

/// The admin `b` was once revoked. Its newcomer `c` reaches no other machine, and has read the
/// revocation but not yet the approval. Returns both machines too.
fn between_revocation_and_approval() -> (Lab, usize, usize) {
    let mut lab = Lab::in_range("10.7.0.0/16");
    let b = lab.enrol("b");
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    add_absent_members(&mut lab, 1000);
    lab.command(0, |node, now| node.membership_mut().approve("b", now))
        .unwrap();
    lab.run(60 * SECOND);
    lab.command(0, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.run(10 * SECOND);

    lab.set_latency(SECOND / 10);
    lab.pause(0);
    let invite = lab.invite(b, &any_member());
    let applicant = lab.apply(&invite, "c");
    lab.run(2 * SECOND);
    let c = lab.move_in(applicant);

    lab.run(SECOND);
    assert!(lab.node(c).membership().members().is_removed(&lab.id(b)));
    (lab, b, c)
}

#[test]
fn a_newcomer_reads_past_the_undone_revocation_of_its_only_contact() {
    let (mut lab, b, c) = between_revocation_and_approval();
    assert!(matches!(lab.send(c, b, b"x"), Outbound::Unreachable(..)));

    lab.run(30 * SECOND);
    assert!(reaches(&mut lab, c, b));
}

#[test]
fn a_member_reads_past_the_undone_demotion_of_the_admitter_of_its_only_contact() {
    let mut lab = Lab::in_range("10.7.0.0/16");
    let admin = lab.enrol("admin");
    let c = lab.enrol("c");
    lab.command(0, |node, now| node.membership_mut().promote("admin", now))
        .unwrap();
    lab.run(5 * SECOND);
    lab.pause(c);

    lab.command(0, |node, now| node.membership_mut().demote("admin", now))
        .unwrap();
    add_absent_members(&mut lab, 1000);
    lab.command(0, |node, now| node.membership_mut().promote("admin", now))
        .unwrap();
    lab.run(60 * SECOND);
    let invite = lab.invite(admin, &any_member());
    let applicant = lab.apply(&invite, "b");
    lab.run(2 * SECOND);
    let b = lab.move_in(applicant);
    lab.run(30 * SECOND);

    lab.pause(0);
    lab.pause(admin);
    lab.unpause(c);
    lab.send(b, c, b"x");
    lab.run(120 * SECOND);
    assert!(reaches(&mut lab, c, b));
}

#[test]
fn a_revoked_peer_that_still_has_a_session_is_not_chosen_to_relay_enrolments() {
    let (mut lab, b, c) = between_revocation_and_approval();
    let relaying = |lab: &mut Lab| {
        lab.command(c, |node, now| {
            node.with_membership(|it, context| it.relaying_members(context), now)
        })
    };
    let peers = lab.node(c).components().peering.peers();
    assert_eq!(peers.links().len(), 1);
    assert_eq!(relaying(&mut lab), []);

    lab.run(60 * SECOND);
    assert_eq!(relaying(&mut lab), [lab.id(b)]);
}

#[test]
fn a_revoked_peer_that_withholds_the_rest_of_its_log_gets_nothing_and_loses_its_session() {
    let (mut lab, b, c) = between_revocation_and_approval();
    let is_peer = |lab: &Lab| {
        lab.node(c)
            .components()
            .peering
            .peers()
            .contains_key(&lab.id(b))
    };
    let remote = lab.remote(b);
    lab.lose(move |flight| flight.from == remote && flight.bytes.len() > 300);
    app_records::put(&mut lab, c, "hub/door", "open", None).unwrap();

    lab.run(EVICTION_DELAY_MAX / 2);
    assert!(is_peer(&lab) && !reaches(&mut lab, b, c));
    assert_eq!(app_records::seen(&lab, b, "hub/door"), []);

    let newcomer = lab.id(c);
    let refused = lab.drops(c, DropReason::Revoked);
    let whole_log = Message::Ledger(LedgerMessage::Want {
        from: 0,
        have: vec![],
    });
    lab.command(b, |node, _| {
        node.components_mut().peering.send(&newcomer, &whole_log)
    });
    let sent = lab.sent().len();
    lab.run(SECOND);
    assert!(lab.drops(c, DropReason::Revoked) > refused);
    let may_hold_entries = |flight: &Flight| {
        // A rekey may fall into this second.
        let is_handshake = matches!(
            Datagram::parse(&flight.bytes),
            Some(Datagram::Initiation(_) | Datagram::Response(_))
        );
        flight.from != remote && !is_handshake && flight.bytes.len() > 300
    };
    assert!(!lab.sent()[sent..].iter().any(may_hold_entries));

    lab.run(EVICTION_DELAY_MAX / 2 - SECOND);
    assert!(!is_peer(&lab));
}

#[test]
fn a_packet_makes_an_absent_member_a_peer_for_a_while() {
    let mut lab = crowded("10.7.0.0/16", 300);
    for number in 0..300 {
        send_to(&mut lab, 1, absent_address(number));
    }
    assert_eq!(peer_count(&lab, 1), 301);

    lab.run(2 * USED_SESSION_LIFE);
    assert_eq!(peer_count(&lab, 1), 1);
}

/// Gives `b` an address for each of the first 400 absent members, which makes them idle peers.
fn learn_many_contacts(lab: &mut Lab) {
    for number in 0..400 {
        let Keys {
            node, noise_key, ..
        } = absent_member(lab, number).keys;
        let candidates = Vec::from_iter(Candidate::new(([198, 51, 100, 1], 7000).into()));
        let contact = Contact {
            node,
            noise_key,
            candidates,
        };
        lab.command(1, |node, now| {
            node.peering_mut()
                .learn_contact(&contact, Source::Remembered, now)
        });
    }
}

/// Adds a member that talks to `b` and is then switched off, until `b` has forgotten it as a peer.
/// Returns its index and its last initiation to `b`.
fn forgotten_peer(lab: &mut Lab) -> (usize, Flight) {
    let c = lab.enrol("c");
    lab.run(10 * SECOND);
    lab.restart(c);
    assert!(reaches(lab, c, 1));
    let (from, to) = (lab.remote(c), lab.remote(1));
    let is_to_b = |it: &&Flight| it.from == from && it.to == to;
    let mut sent = lab.sent().iter().filter(is_to_b);
    let initiation = sent.rfind(|it| is_initiation(it)).cloned();

    lab.pause(c);
    lab.run(2 * USED_SESSION_LIFE);
    learn_many_contacts(lab);
    let is_peer = |lab: &Lab| {
        lab.node(1)
            .components()
            .peering
            .peers()
            .contains_key(&lab.id(c))
    };
    let has_forgotten = (0..3600).any(|_| {
        lab.run(SECOND);
        !is_peer(lab)
    });
    assert!(has_forgotten);
    (c, initiation.unwrap())
}

#[test]
fn the_initiation_of_a_forgotten_peer_cannot_be_replayed() {
    let mut lab = crowded("10.7.0.0/16", 400);
    let (_, initiation) = forgotten_peer(&mut lab);

    let refused = lab.drops(1, DropReason::Handshake);
    lab.arrive(&initiation);
    assert_eq!(lab.drops(1, DropReason::Handshake), refused + 1);
}

#[test]
fn the_revocation_of_a_forgotten_peer_is_reported() {
    let mut lab = crowded("10.7.0.0/16", 400);
    let (c, _) = forgotten_peer(&mut lab);

    let node = lab.id(c);
    let machine = node;
    decide(&mut lab, [Decision::Revoke { machine, node }]);
    let is_report = |event: &Event| matches!(event, Event::Revoked(revoked, _) if *revoked == node);
    assert!(lab[1].outputs.events.iter().any(is_report));
}

#[test]
fn a_node_remembers_a_limited_number_of_idle_peers() {
    let mut lab = crowded("10.7.0.0/16", 400);
    learn_many_contacts(&mut lab);

    lab.run(2 * CONNECTIONS_INTERVAL);
    let peers = lab.node(1).components().peering.peers().values();
    let idle = peers.filter(|peer| peer.is_idle(lab.now())).count();
    assert!(
        (IDLE_PEERS_MAX / 2..=IDLE_PEERS_MAX).contains(&idle),
        "{idle}"
    );
    assert!(reaches(&mut lab, 1, 0));
}

#[test]
fn a_packet_for_a_free_address_is_refused_and_makes_no_peer() {
    let mut lab = crowded("10.7.0.0/16", 30);
    let before = peer_count(&lab, 1);
    send_to(&mut lab, 1, Ipv4Addr::new(10, 7, 9, 9));

    let reasons = lab[1].outputs.unreachable.iter().map(|(_, reason)| *reason);
    assert_eq!(Vec::from_iter(reasons), [Unreachable::NoRoute]);
    assert_eq!(peer_count(&lab, 1), before);
}

#[test]
fn the_host_of_a_block_does_not_get_the_address_of_an_absent_member_inside_it() {
    let mut lab = crowded("10.7.0.0/16", 60);
    let block = Decision::Add {
        machine: lab.id(1),
        items: vec![Item::Prefix("10.7.0.64/28".parse().unwrap())],
    };
    decide(&mut lab, [block]);

    let routes = lab.tables(0).routes();
    let host = routes.next(lab.mesh(1)[0]).unwrap();
    let (of_member, of_guest) = (absent_address(59).into(), absent_address(60).into());
    assert!(routes.permits(of_guest, host));
    assert!(!routes.permits(of_member, host) && routes.next(of_member).is_none());
}

#[test]
fn a_revoked_member_that_was_never_a_peer_is_shown_and_has_no_name() {
    let mut lab = crowded("10.7.0.0/16", 300);
    let node = absent_member(&lab, 299).keys.node;
    decide(
        &mut lab,
        [Decision::Revoke {
            machine: node,
            node,
        }],
    );

    let shown = lab.view(1).peers.into_iter().find(|peer| peer.node == node);
    assert_eq!(shown.map(|peer| peer.state), Some(PeerState::Revoked));
    assert_eq!(lab.node(1).naming().zone().nodes.len(), 301);
}

#[test]
fn all_members_become_peers_when_a_network_shrinks() {
    let mut lab = crowded("10.7.0.0/16", 30);
    lab[0].disk.files.remove(&StateFile::Contacts);
    lab.restart(0);
    assert!(peer_count(&lab, 0) < 5);

    let nodes = (0..20).map(|number| absent_member(&lab, number).keys.node);
    let revocations: Vec<_> = nodes
        .map(|node| Decision::Revoke {
            machine: node,
            node,
        })
        .collect();
    decide(&mut lab, revocations);
    assert_eq!(peer_count(&lab, 0), 11);
}

#[test]
fn an_idle_admin_builds_no_routes() {
    let mut lab = crowded("10.7.0.0/16", 100);
    lab.run(300 * SECOND);
    let before = lab.tables(0).routes();

    lab.run(600 * SECOND);
    assert!(Arc::ptr_eq(&before, &lab.tables(0).routes()));
}

#[test]
fn an_admin_is_told_before_the_addresses_run_out() {
    let lab = crowded("10.7.0.0/24", 230);
    let problem = Problem::LimitNear {
        limit: Limit::Addresses,
        used: 232,
        max: 254,
    };
    assert_eq!(lab.view(0).problems, [problem]);
    assert_eq!(lab.view(1).problems, []);
}

#[test]
fn a_member_is_told_before_rego_leaves_machines_without_grants() {
    let mut lab = crowded("10.7.0.0/16", 3700);
    lab.command(1, |node, now| node.access_mut().handle_rego_support(now));
    publish(&mut lab, 0, &only(&[])).unwrap();
    publish_file(&mut lab, 0, "teams.rego", "package hopmesh\ngrants := []").unwrap();

    let problem = Problem::LimitNear {
        limit: Limit::RegoGrants,
        used: 3702,
        max: 4096,
    };
    assert!(lab.view(1).problems.contains(&problem));
}

#[test]
fn the_timer_outdates_the_inventory_only_when_a_former_name_expires() {
    let mut lab = crowded("10.7.0.0/16", 30);
    publish(&mut lab, 0, &only(&["node:a"])).unwrap();
    let name = "renamed".parse().unwrap();
    lab.command(0, |node, now| {
        node.membership_mut().rename(Some("off-1"), name, now)
    })
    .unwrap();
    lab.run(60 * SECOND);

    let (unix_s, now) = (lab.unix_s(), lab.now());
    let access = lab.node_mut(0).components_mut().access;
    access.handle_timeout(unix_s + 60, now + FLOW_AGE_INTERVAL);
    assert!(!access.needs_inventory());
    access.handle_timeout(unix_s + FORMER_NAME_LIFE_S, now + 2 * FLOW_AGE_INTERVAL);
    assert!(access.needs_inventory());
}

#[test]
fn a_zone_outdates_the_inventory_only_if_a_service_in_a_rule_differs() {
    let mut lab = Lab::new();
    let rule = "default = 'deny'\n[[allow]]\nfrom = 'everyone'\nto = 'service:web'\n";
    publish(&mut lab, 0, rule).unwrap();

    let node = lab.node_mut(0);
    let mut zone = Zone::clone(node.components().naming.zone());
    node.components_mut().access.handle_zone(&zone);
    assert!(!node.components().access.needs_inventory());

    zone.known = Shard::around(ShardKey::of_name("web"), 1).sibling();
    node.components_mut().access.handle_zone(&zone);
    assert!(node.components().access.needs_inventory());
}

#[test]
fn an_entry_is_described_without_the_entries_of_other_machines() {
    let mut lab = crowded("10.7.0.0/16", 100);
    let name = "renamed".parse().unwrap();
    lab.command(0, |node, now| {
        node.membership_mut().rename(Some("off-1"), name, now)
    })
    .unwrap();

    let members = lab.node(0).membership().members();
    let entry = members.ledger().entries().next_back().unwrap().id();
    assert!(members.ledger().background_of(&[entry]).count() < 10);
    let description = Log::of_entries(members, &[entry]).describe(&entry);
    assert_eq!(description, Log::of(members).describe(&entry));
    assert!(description.1.contains("off-1"), "{description:?}");
}
