//! Records: how nodes learn of each other, and the effects of changes.

use crate::lab::{Flight, Lab};
use component::Event;
use node::{DropReason, Node};
use std::time::Duration;
use wire::datagram::Datagram;
use wire::{Candidate, Kind, Name};

const SECOND: Duration = Duration::from_secs(1);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn is_control(flight: &Flight) -> bool {
    matches!(Datagram::parse(&flight.bytes), Some(Datagram::Control(_)))
}

/// Names and IPv4 addresses of all members that a node knows, including itself.
fn known(lab: &Lab, at: usize) -> Vec<(String, String)> {
    let view = lab.view(at);
    let own = (view.own.name.to_string(), view.own.ipv4.addr().to_string());
    let peers = view
        .peers
        .iter()
        .map(|peer| (peer.name.to_string(), peer.addresses[0].to_string()));
    let mut all: Vec<_> = peers.chain([own]).collect();
    all.sort();
    all
}

#[test]
fn members_learn_of_each_other_and_talk_directly() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    for at in 1..4 {
        assert_eq!(known(&lab, at), known(&lab, 0));
    }
    lab.pause(0);
    lab.send(1, 3, b"without the founder");
    lab.run(SECOND);
    assert_eq!(lab.received(3), [b"without the founder"]);
    assert_eq!(lab.peer(1, 3).unwrap().remote, Some(lab.remote(3)));
}

#[test]
fn gossip_passes_through_nodes_that_are_not_admins() {
    let mut lab = Lab::with(&["b", "c"]);
    let a = lab.remote(0);
    let c = lab.remote(2);
    lab.lose(move |flight| {
        (flight.from, flight.to) == (a, c) || (flight.from, flight.to) == (c, a)
    });
    lab.command(0, |node, now| {
        node.membership_mut()
            .assign("b", "10.7.0.77".parse().unwrap(), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(
        lab.peer(2, 1).unwrap().addresses[0].to_string(),
        "10.7.0.77"
    );
}

#[test]
fn a_lost_record_is_recovered_by_anti_entropy() {
    let mut lab = Lab::with(&["b", "c"]);
    let c = lab.remote(2);
    lab.lose(move |flight| flight.to == c && is_control(flight));
    lab.command(0, |node, now| {
        node.membership_mut()
            .assign("b", "10.7.0.77".parse().unwrap(), now)
    })
    .unwrap();
    lab.run(SECOND / 10);
    assert_eq!(
        lab.peer(2, 1).unwrap().addresses[0].to_string(),
        "10.7.0.2",
        "the record must be lost at first"
    );
    lab.lose(|_| false);
    lab.run(30 * SECOND);
    assert_eq!(
        lab.peer(2, 1).unwrap().addresses[0].to_string(),
        "10.7.0.77"
    );
    for at in 1..3 {
        assert_eq!(known(&lab, at), known(&lab, 0));
    }
}

#[test]
fn changes_on_both_sides_of_a_partition_merge_afterwards() {
    let mut lab = Lab::with(&["b", "c"]);
    let c = lab.remote(2);
    lab.lose(move |flight| flight.from == c || flight.to == c);
    lab.command(0, |node, now| {
        node.membership_mut()
            .assign("b", "10.7.0.77".parse().unwrap(), now)
    })
    .unwrap();
    let moved = vec![Candidate::new("192.0.2.12:7000".parse().unwrap()).unwrap()];
    lab.command(2, |node, now| {
        node.peering_mut().handle_candidates(moved, now)
    });
    lab.run(200 * SECOND);
    assert!(!lab.connected(0, 2));
    lab.lose(|_| false);
    lab.run(60 * SECOND);
    for at in 1..3 {
        assert_eq!(known(&lab, at), known(&lab, 0));
        assert!(lab.connected(0, at));
    }
}

#[test]
fn malformed_records_and_control_messages_are_dropped() {
    let mut lab = Lab::with(&["b"]);
    let message = wire::control::Message::Record {
        bytes: vec![1, 2, 3].into(),
        age_s: None,
    };
    let session = lab.session(0, 1).unwrap().local_index;
    let from = lab.remote(1);
    for (message, reason) in [
        (wire::cbor::encode(&message), DropReason::Record),
        (vec![0xff], DropReason::Control),
    ] {
        let input = fastpath::SlowInput::Control { session, message };
        lab.command(0, |node, now| node.handle_slow(input, from, now));
        assert_eq!(lab.drops(0, reason), 1, "{reason:?}");
    }
}

#[test]
fn an_assigned_address_takes_effect_on_all_nodes() {
    let mut lab = Lab::with(&["b", "c"]);
    let old = lab.mesh(1)[0];
    lab.command(0, |node, now| {
        node.membership_mut()
            .assign("b", "10.7.0.77".parse().unwrap(), now)
    })
    .unwrap();
    lab.run(SECOND);
    let new = lab.mesh(1)[0];
    assert_eq!(new.to_string(), "10.7.0.77");
    assert_eq!(
        lab[1].outputs.addresses,
        [lab.mesh(1).to_vec()],
        "the interface must get the new address"
    );
    assert_eq!(lab.tables(1).own_addresses(), lab.mesh(1));
    assert!(
        lab[0]
            .outputs
            .events
            .contains(&Event::Reissued(lab.id(1), name("b"), new))
    );
    for at in [0, 2] {
        lab.send(at, 1, b"by the new address");
        let late = crate::lab::packet(lab.mesh(at)[0], old, b"by the old one");
        lab.outbound(at, &late);
    }
    lab.run(SECOND);
    assert_eq!(
        lab.received(1),
        [b"by the new address", b"by the new address"]
    );
    assert_eq!(
        lab.drops(0, DropReason::NoRoute),
        1,
        "the old address must have no route"
    );
    lab.restart(1);
    lab.run(SECOND);
    assert_eq!(lab.mesh(1)[0], new, "the address must survive a restart");
}

#[test]
fn an_admin_can_assign_its_own_address() {
    let mut lab = Lab::with(&["b"]);
    lab.command(0, |node, now| {
        node.membership_mut()
            .assign("a", "10.7.0.9".parse().unwrap(), now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(lab.mesh(0)[0].to_string(), "10.7.0.9");
    assert_eq!(lab[0].outputs.addresses.len(), 1);
    lab.send(1, 0, b"hello");
    lab.run(SECOND);
    assert_eq!(lab.received(0), [b"hello"]);
}

#[test]
fn a_revocation_ends_all_sessions_and_notifies_the_node() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(SECOND / 10);
    for at in [0, 1] {
        assert!(!lab.connected(at, 2), "{at}");
        assert!(lab.session(at, 2).is_none());
        assert!(
            lab[at]
                .outputs
                .events
                .contains(&Event::Revoked(lab.id(2), name("c")))
        );
    }
    assert!(lab.view(2).is_revoked);
    assert_eq!(lab[2].outputs.events.last(), Some(&Event::SelfRevoked));
    assert!(lab.problems(2)[0].contains("revoked"));
    assert!(lab.tables(2).own_addresses().is_empty());
    lab.forget_sent();
    lab.run(300 * SECOND);
    let c = lab.remote(2);
    let b = lab.remote(1);
    let is_between = |it: &Flight| [(b, c), (c, b)].contains(&(it.from, it.to));
    assert!(
        !lab.sent().iter().any(is_between),
        "the revoked node must dial only admins"
    );
    let attempts = lab.sent().iter().filter(|flight| flight.from == c).count();
    assert!(
        attempts <= 60 && !lab.connected(2, 0),
        "{attempts} datagrams"
    );
    lab.restart(2);
    assert!(
        lab.view(2).is_revoked,
        "the revocation must survive a restart"
    );
}

#[test]
fn a_node_that_missed_its_revocation_learns_it_from_a_handshake() {
    let mut lab = Lab::with(&["b", "c"]);
    let c = lab.remote(2);
    lab.lose(move |flight| flight.from == c || flight.to == c);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(SECOND);
    lab.lose(|_| false);
    lab.run(60 * SECOND);
    assert!(!lab.connected(2, 0) && !lab.connected(2, 1));
    assert!(
        lab.problems(2)
            .iter()
            .any(|p| p.contains("that this machine was revoked"))
    );
    lab.send(2, 0, b"still here?");
    lab.run(SECOND);
    assert!(lab.received(0).is_empty());
}

#[test]
fn an_address_conflict_from_a_partition_is_resolved() {
    // Two admins, cut off from each other, assign the same address.
    let mut lab = Lab::new();
    let admin = membership::InviteRequest {
        role: wire::invite::InviteRole::Admin,
        ..crate::lab::any_member()
    };
    let invite = lab.invite(0, &admin);
    let b = lab.apply(&invite, "b");
    lab.run(SECOND);
    let b = lab.move_in(b);
    let c = lab.enrol("c");
    let invite = lab.invite(b, &crate::lab::any_member());
    let d = lab.apply(&invite, "d");
    lab.run(SECOND);
    let d = lab.move_in(d);
    lab.run(5 * SECOND);
    let side = [lab.remote(0), lab.remote(c)];
    lab.lose(move |flight| side.contains(&flight.from) != side.contains(&flight.to));
    let wish = "10.7.0.50".parse().unwrap();
    lab.command(0, |node, now| node.membership_mut().assign("c", wish, now))
        .unwrap();
    lab.run(2 * SECOND);
    lab.command(b, |node, now| node.membership_mut().assign("d", wish, now))
        .unwrap();
    lab.run(SECOND);
    assert_eq!(lab.mesh(c)[0], lab.mesh(d)[0]);
    lab.lose(|_| false);
    lab.run(90 * SECOND);
    assert_eq!(lab.mesh(c)[0], wish, "the earlier assignment must win");
    assert_ne!(lab.mesh(d)[0], wish);
    for at in 1..4 {
        assert_eq!(known(&lab, at), known(&lab, 0));
    }
    lab.send(c, d, b"one owner each");
    lab.run(SECOND);
    assert_eq!(lab.received(d), [b"one owner each"]);
}

#[test]
fn a_former_member_leaves_no_links_behind() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(5 * SECOND);
    let c = lab.id(2);
    let tells = |node: &mut Node, _| {
        node.components()
            .directory
            .registry()
            .iter()
            .any(|r| r.body().kind == Kind::LinkState && r.body().owner == c)
    };
    assert!((0..2).all(|at| lab.command(at, tells)));
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(SECOND);
    // Otherwise a node's records would depend on whether the revocation or the links arrived first.
    assert!((0..2).all(|at| !lab.command(at, tells)));
    assert!((0..2).all(|at| lab.command(at, |node, _| {
        node.components().peering.topology().state(&c).is_none()
    })));
}
