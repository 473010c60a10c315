//! Machines that are restored from a backup, cloned, or renamed.

use crate::lab::Lab;
use crate::service::{publish, web};
use component::{CommandError, PeerState};
use nat::{Remote, SocketId};
use node::fixture::Internals;
use overlay::fixture;
use std::time::Duration;
use wire::record::key_of_service;
use wire::{Dependence, NodeId};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_machine_with_a_stale_start_counter_reconnects_at_once() {
    let mut lab = Lab::with(&["b"]);
    lab.restart_as_start(1, 300);
    lab.run(3 * SECOND);
    assert!(lab.connected(0, 1) && lab.connected(1, 0));
    // Restore a backup. The founder no longer knows the machine's address, as after a NAT restart.
    lab.pause(1);
    lab.run(300 * SECOND);
    lab.restart_as_start(1, 7);
    lab.run(SECOND / 2);
    assert!(
        lab.connected(1, 0),
        "the machine must reconnect with the timestamp from the founder"
    );
    lab.send(1, 0, b"back");
    lab.run(SECOND / 2);
    assert_eq!(lab.received(0), [b"back"]);
}

#[test]
fn sequences_are_not_reused_when_the_start_counter_cannot_be_written() {
    let mut lab = Lab::with(&["b"]);
    let key = wire::record::Key::only(wire::Kind::Member, lab.id(1));
    let counted = 7;
    lab.restart_as_start(1, counted);
    lab.run(30 * SECOND);
    let files = lab[1].disk.files.clone();
    let mut highest = lab
        .node(1)
        .components()
        .directory
        .next_sequence(&key, lab.now());
    for port in 81..84 {
        lab[1].disk.files.clone_from(&files);
        let unix_s = lab.unix_s();
        lab[1].identity.start_uncounted(unix_s);
        lab.restart_as_start(1, counted);
        let sequence = lab
            .node(1)
            .components()
            .directory
            .next_sequence(&key, lab.now());
        assert!(
            highest < sequence && sequence < (counted + 1) << 32,
            "{highest} {sequence}"
        );
        publish(&mut lab, 1, naming::PublishedService { port, ..web() }).unwrap();
        lab.run(30 * SECOND);
        assert_eq!(
            lab.node(0).naming().zone().services[&web().name].instances[0].port,
            port
        );
        highest = lab
            .node(1)
            .components()
            .directory
            .next_sequence(&key, lab.now());
    }
}

#[test]
fn a_machine_with_neither_a_disk_nor_a_clock_is_reachable_after_each_start() {
    let mut lab = Lab::with(&["b"]);
    let counted = 7;
    lab.restart_as_start(1, counted);
    lab.run(30 * SECOND);
    let files = lab[1].disk.files.clone();
    for (port, unix_s) in [(81, 9), (82, 8), (83, 7)] {
        lab[1].disk.files.clone_from(&files);
        lab[1].identity.start_uncounted(unix_s);
        lab.restart_as_start(1, counted);
        publish(&mut lab, 1, naming::PublishedService { port, ..web() }).unwrap();
        lab.run(60 * SECOND);
        assert!(lab.connected(0, 1) && lab.connected(1, 0));
        assert_eq!(
            lab.node(0).naming().zone().services[&web().name].instances[0].port,
            port
        );
    }
}

#[test]
fn cloned_keys_are_reported_everywhere_and_cause_little_traffic() {
    let mut lab = Lab::with(&["b", "c"]);
    let clone = lab.clone_machine(1);
    lab.run(200 * SECOND);
    let tells = |lab: &Lab, at: usize| {
        lab.problems(at)
            .iter()
            .any(|problem| problem.contains("same keys"))
    };
    for at in [0, 1, 2, clone] {
        assert!(tells(&lab, at), "{at}: {:?}", lab.problems(at));
    }
    let sent = lab.sent().len();
    lab.run(60 * SECOND);
    assert!(
        lab.sent().len() - sent < 600,
        "{} datagrams in a minute",
        lab.sent().len() - sent
    );
    // The reports end after the clone has stopped.
    lab.pause(clone);
    lab.run(700 * SECOND);
    assert!([0, 1, 2].iter().all(|at| !tells(&lab, *at)));
    assert!(lab.connected(0, 1) && lab.connected(1, 2));
}

#[test]
fn a_restart_is_not_mistaken_for_a_clone() {
    let mut lab = Lab::with(&["b"]);
    for _ in 0..20 {
        lab.restart(1);
        lab.run(2 * SECOND);
        assert_eq!(lab.peer(0, 1).unwrap().state, PeerState::Connected);
    }
    assert!(lab.problems(0).is_empty() && lab.problems(1).is_empty());
}

#[test]
fn a_renamed_member_can_still_be_selected_by_its_old_name() {
    let mut lab = Lab::with(&["b", "c"]);
    let taken = lab
        .command(1, |node, now| {
            node.membership_mut()
                .rename(None, "c".parse().unwrap(), now)
        })
        .unwrap_err();
    assert!(matches!(taken, CommandError::NameTaken(_)));
    lab.command(1, |node, now| {
        node.membership_mut()
            .rename(None, "desk".parse().unwrap(), now)
    })
    .unwrap();
    lab.run(2 * SECOND);
    assert_eq!(lab.node(1).membership().name().as_str(), "desk");
    assert!(!lab.node(1).membership().wants_name());
    let too_soon = lab.command(1, |node, now| {
        node.membership_mut()
            .rename(None, "table".parse().unwrap(), now)
    });
    assert!(
        matches!(too_soon, Err(CommandError::RenamedRecently(_))),
        "{too_soon:?}"
    );
    for selector in ["desk", "b", "desk.home.internal", "B.home"] {
        let selected = lab
            .command(2, |node, _| node.membership().select(selector))
            .unwrap();
        assert_eq!(selected.node, lab.id(1), "{selector}");
    }
    let refused = lab
        .command(0, |node, now| {
            node.membership_mut()
                .rename(Some("c"), "b".parse().unwrap(), now)
        })
        .unwrap_err();
    assert!(
        matches!(refused, CommandError::NameTaken(_)),
        "a former name must not go to another node"
    );
    lab.run(100 * SECOND);
    lab.command(1, |node, now| {
        node.membership_mut()
            .rename(None, "b".parse().unwrap(), now)
    })
    .unwrap();
    lab.run(2 * SECOND);
    assert_eq!(
        lab.node(1).membership().name().as_str(),
        "b",
        "a node must be able to take its former name back"
    );
    lab.restart(1);
    lab.run(2 * SECOND);
    assert_eq!(lab.node(1).membership().name().as_str(), "b");
}

#[test]
fn without_an_admin_a_member_keeps_its_name() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(0);
    lab.command(1, |node, now| {
        node.membership_mut()
            .rename(None, "desk".parse().unwrap(), now)
    })
    .unwrap();
    assert!(lab.node(1).membership().wants_name());
    lab.run(30 * SECOND);
    assert!(!lab.node(1).membership().wants_name());
    assert_eq!(lab.node(1).membership().name().as_str(), "b");
}

/// Runs in small steps until a condition holds.
fn run_until(lab: &mut Lab, holds: impl Fn(&Lab) -> bool) {
    let soon = (0..500).any(|_| {
        lab.run(SECOND / 100);
        holds(lab)
    });
    assert!(soon, "the condition must hold within five seconds");
}

#[test]
fn records_received_just_before_shutdown_survive_it() {
    let mut lab = Lab::with(&["b"]);
    let newcomer = lab.enrol_within("c", SECOND / 10);
    run_until(&mut lab, |lab| lab.peer(1, newcomer).is_some());
    lab.command(1, |node, now| node.close(now));
    lab.restart(1);
    assert!(lab.peer(1, newcomer).is_some());
}

#[test]
fn a_revocation_received_just_before_a_crash_survives_it() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.pause(2);
    lab[2]
        .disk
        .files
        .remove(&component::state::StateFile::Records);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    lab.restart(2);
    let sees_it = |lab: &Lab| {
        lab.peer(2, 1)
            .is_some_and(|peer| peer.state == PeerState::Revoked)
    };
    run_until(&mut lab, sees_it);
    lab.restart(2);
    assert!(sees_it(&lab));
}

#[test]
fn no_circuit_is_requested_for_a_directly_reachable_peer() {
    let mut lab = Lab::with(&["b", "c"]);
    let circuits = |lab: &Lab| {
        lab.node(1)
            .peering()
            .sent()
            .iter()
            .find(|(kind, _)| *kind == "circuit")
            .map_or(0, |(_, tally)| tally.bytes)
    };
    let before = circuits(&lab);
    let other = lab.id(2);
    lab.command(1, |node, now| node.disconnect(other, now));
    run_until(&mut lab, |lab| lab.connected(1, 2));
    assert_eq!(circuits(&lab), before);
    // A circuit is requested if the peer does not answer directly.
    let ends = [1, 2].map(|at| lab.remote(at));
    lab.lose(move |flight| ends.contains(&flight.from) && ends.contains(&flight.to));
    lab.command(1, |node, now| node.disconnect(other, now));
    run_until(&mut lab, |lab| lab.connected(1, 2));
    assert!(circuits(&lab) > before);
}

#[test]
fn an_untranslated_address_means_no_nat_on_any_socket() {
    let mut lab = Lab::new();
    let own = lab.remote(0).candidate();
    let remote = Remote::Udp {
        socket: SocketId(0xff00),
        address: "198.51.100.7:7000".parse().unwrap(),
    };
    lab.command(0, |node, now| {
        fixture::observe(&mut node.peering_mut(), NodeId([7; 32]), remote, own, now)
    });
    assert_eq!(
        lab.node(0).peering().netcheck(lab.now()).profile.mapping,
        Dependence::EndpointIndependent
    );
}

#[test]
fn a_machine_that_was_suspended_replaces_its_sessions_and_renews_its_services() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, web()).unwrap();
    lab.run(3 * SECOND);
    let key = key_of_service(lab.id(0), &web().name, None);
    let sequence = |lab: &Lab| {
        lab.node(1)
            .components()
            .directory
            .registry()
            .get(&key)
            .unwrap()
            .body()
            .sequence
    };
    let before = (lab.session(0, 1).unwrap().local_index, sequence(&lab));
    lab.command(0, |node, now| node.handle_resume(now));
    assert!(
        lab.session(0, 1).is_none(),
        "the old keys must be discarded"
    );
    lab.run(3 * SECOND);
    assert!(lab.connected(0, 1) && lab.connected(1, 0));
    let after = (lab.session(0, 1).unwrap().local_index, sequence(&lab));
    assert!(after.0 != before.0 && after.1 > before.1);
}
