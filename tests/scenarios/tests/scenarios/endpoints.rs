//! The DNS names and URLs of members: their record, and their way into invites.

use crate::lab::{Lab, any_member};
use crate::open::garden;
use nat::Remote;
use std::net::SocketAddr;
use std::time::Duration;
use wire::{Endpoint, Kind};

const SECOND: Duration = Duration::from_secs(1);

fn parse(texts: &[&str]) -> Vec<Endpoint> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn publish(lab: &mut Lab, at: usize, texts: &[&str]) {
    lab.command(at, |node, _| {
        node.peering_mut().handle_endpoints(parse(texts))
    });
    lab.run(5 * SECOND);
}

fn known(lab: &Lab, at: usize) -> Vec<Endpoint> {
    lab.node(at)
        .peering()
        .endpoints()
        .map(|(_, endpoint)| endpoint)
        .collect()
}

#[test]
fn endpoints_spread_survive_a_restart_and_can_be_removed() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, &[]);
    assert_eq!(
        lab.node(1)
            .components()
            .directory
            .registry()
            .of_kind(Kind::Endpoints)
            .count(),
        0
    );
    publish(&mut lab, 1, &["b.example:1"]);
    assert!(
        known(&lab, 1).is_empty(),
        "a node must not list its own endpoints"
    );
    lab.run(60 * SECOND);
    lab.restart(0);
    assert_eq!(known(&lab, 0), parse(&["b.example:1"]));
    lab.run(60 * SECOND);
    publish(&mut lab, 1, &[]);
    assert!(known(&lab, 0).is_empty());
}

#[test]
fn a_node_replaces_the_record_that_it_has_lost_in_a_crash() {
    let mut lab = Lab::with(&["b"]);
    lab.run(60 * SECOND);
    let files = lab[1].disk.files.clone();
    publish(&mut lab, 1, &["old.example:1"]);
    lab[1].disk.files = files;
    lab.restart(1);
    publish(&mut lab, 1, &[]);
    lab.run(120 * SECOND);
    assert!(known(&lab, 0).is_empty());
}

#[test]
fn an_invite_has_the_issuers_endpoints_first_and_always_a_url() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, &["a.example:1", "a.example:2"]);
    publish(
        &mut lab,
        1,
        &["b.example:1", "b.example:2", "wss://b.example"],
    );
    let expected = parse(&[
        "a.example:1",
        "a.example:2",
        "b.example:1",
        "wss://b.example",
    ]);
    assert_eq!(lab.invite(0, &any_member()).endpoints, expected);
}

#[test]
fn a_link_has_no_endpoints_of_public_members() {
    let (mut lab, _) = garden();
    publish(&mut lab, 0, &["a.example:1"]);
    publish(&mut lab, 1, &["b.example:1"]);
    for at in [0, 1] {
        let link = lab
            .command(at, |node, now| node.membership_mut().link(now))
            .unwrap();
        assert_eq!(link.endpoints, parse(&["a.example:1"]));
    }
}

#[test]
fn a_public_member_is_told_that_its_url_is_not_published() {
    let (mut lab, _) = garden();
    for (at, is_told) in [(0, false), (1, true)] {
        publish(&mut lab, at, &["wss://mesh.example"]);
        assert_eq!(lab.problems(at).concat().contains("`stream.url`"), is_told);
    }
}

/// The founder moves, and cannot reach the other two, which stay connected. Returns its new
/// address.
fn move_founder(lab: &mut Lab) -> SocketAddr {
    lab.pause(0);
    lab.run(3600 * SECOND);
    lab.carry(0, 100);
    let moved = lab.remote(0);
    lab.lose(move |flight| flight.from == moved);
    lab.restart(0);
    lab.run(3600 * SECOND);
    // Its pauses between attempts are long by now.
    lab.lose(|_| false);
    assert!(lab.connected(1, 2) && !lab.connected(1, 0));
    moved.address().unwrap()
}

#[test]
fn a_name_is_resolved_only_while_its_member_is_missing() {
    let mut lab = Lab::with(&["b", "c"]);
    publish(&mut lab, 0, &["a.example:7000", "wss://a.example"]);
    assert!(lab.node(1).peering().names_of_missing_peers().is_empty());
    let address = move_founder(&mut lab);
    let founder = lab.id(0);
    assert_eq!(
        lab.node(1).peering().names_of_missing_peers(),
        [(founder, "a.example:7000".parse().unwrap())]
    );
    lab.command(1, |node, now| {
        node.peering_mut().handle_resolved(founder, &[address], now)
    });
    lab.run(SECOND);
    assert!(lab.connected(1, 0));
    assert!(lab.node(1).peering().names_of_missing_peers().is_empty());
}

#[test]
fn a_seed_leads_to_a_missing_member_while_others_are_connected() {
    let mut lab = Lab::with(&["b", "c"]);
    assert!(!lab.node(1).peering().needs_seed(&[]));
    let address = move_founder(&mut lab);
    assert!(lab.node(1).peering().needs_seed(&[]));
    assert!(
        !lab.node(1)
            .peering()
            .needs_seed(&[lab.remote(2).address().unwrap()])
    );
    lab.command(1, |node, now| {
        node.peering_mut().handle_seed(&[address], now)
    });
    lab.run(3 * SECOND);
    assert!(lab.connected(1, 0));
}

#[test]
fn a_hostile_name_causes_no_flood_and_reaches_neither_loopback_nor_the_mesh() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.pause(0);
    lab.run(600 * SECOND);
    lab.forget_sent();
    let hostile = lab.id(0);
    let forbidden: [SocketAddr; 2] = [([127, 0, 0, 1], 53).into(), (lab.mesh(2)[0], 53).into()];
    let victim = |round: u8| SocketAddr::from(([198, 51, 100, round], 53));
    for round in 1..=30 {
        lab.command(1, |node, now| {
            node.peering_mut().handle_resolved(
                hostile,
                &[forbidden[0], forbidden[1], victim(round)],
                now,
            )
        });
        lab.run(20 * SECOND);
    }
    let sent_to = |address| {
        lab.sent()
            .iter()
            .filter(|flight| flight.to == Remote::udp(address))
            .count()
    };
    assert_eq!(forbidden.map(sent_to), [0, 0]);
    let in_ten_minutes: usize = (1..=30).map(victim).map(sent_to).sum();
    assert!((1..=60).contains(&in_ten_minutes), "{in_ten_minutes}");
}
