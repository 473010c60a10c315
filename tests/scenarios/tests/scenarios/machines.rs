//! The list of machines: systems, who is online, and when the others were last seen.

use crate::guest::request;
use crate::lab::Lab;
use component::state::{self, StateFile};
use component::{CommandError, PeerState};
use membership::limits::FULL_MESH_MAX;
use node::fixture::Internals;
use node::{MachineDetails, MachineView};
use presence::LastSeen;
use std::time::Duration;
use wire::record::{Content, MachineReport, Sighting};
use wire::{Kind, Name};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn machine(lab: &Lab, at: usize, name: &str) -> MachineView {
    let machines = lab.node(at).presence().machines(lab.now());
    machines
        .into_iter()
        .find(|machine| machine.name.as_str() == name)
        .unwrap()
}

/// The names of the machines that are not online.
fn offline(lab: &Lab, at: usize) -> Vec<String> {
    let machines = lab.node(at).presence().machines(lab.now()).into_iter();
    machines
        .filter(|it| it.presence.is_online != Some(true))
        .map(|it| it.name.to_string())
        .collect()
}

fn assert_seen_about(lab: &Lab, at: usize, name: &str, unix_s: u64) {
    let presence = machine(lab, at, name).presence;
    assert_eq!(presence.is_online, Some(false), "{name} at {at}");
    assert!(
        presence
            .last_seen_s
            .is_some_and(|seen_s| seen_s.abs_diff(unix_s) <= 45),
        "{presence:?} at {at}"
    );
}

fn stop(lab: &mut Lab, at: usize) {
    lab.command(at, |node, now| node.close(now));
    lab.pause(at);
}

fn set_guest_session(lab: &mut Lab, age: Option<Duration>) {
    lab.command(1, |node, now| {
        node.presence_mut().handle_guest_sessions(|_| age, now)
    });
    lab.run(6 * SECOND);
}

/// A network that is too large for sessions between all nodes. The node at position `n` is called
/// `mn`.
pub(super) fn large() -> Lab {
    let mut lab = Lab::new();
    for at in 1..FULL_MESH_MAX + 8 {
        lab.enrol(&format!("m{at}"));
    }
    lab.run(5 * MINUTE);
    lab
}

#[test]
fn the_system_and_the_last_sighting_survive_a_restart() {
    let mut lab = Lab::with(&["b"]);
    let report = MachineReport::new("Debian 12", "1.2.3");
    lab.command(1, |node, _| {
        node.presence_mut().handle_machine_report(report.clone())
    });
    lab.run(10 * MINUTE);
    let gone_s = lab.unix_s();
    stop(&mut lab, 1);
    lab.run(10 * MINUTE);
    lab.restart(0);
    assert_seen_about(&lab, 0, "b", gone_s);
    assert!(
        matches!(machine(&lab, 0, "b").details, MachineDetails::Node { report: Some(it), .. } if it == report)
    );

    // The report shows only that the revision is at least the sixth.
    let details = machine(&lab, 0, "b").details;
    assert!(matches!(
        details,
        MachineDetails::Node { revision: None, .. }
    ));
}

#[test]
fn a_machine_that_was_off_learns_when_another_was_last_online() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    stop(&mut lab, 0);
    lab.run(10 * MINUTE);
    let gone_s = lab.unix_s();
    lab.pause(1);
    lab.run(10 * MINUTE);
    lab.restart(0);
    lab.run(MINUTE);
    assert_seen_about(&lab, 0, "b", gone_s);
    assert_eq!(offline(&lab, 2), ["b"]);
}

#[test]
fn nodes_without_a_session_know_whether_each_other_is_online() {
    let mut lab = large();
    let count = lab.machines().len();
    assert!(
        lab.view(5)
            .peers
            .iter()
            .any(|peer| peer.state == PeerState::Idle)
    );
    assert!((0..count).all(|at| offline(&lab, at).is_empty()));
    let gone_s = lab.unix_s();
    lab.pause(1);
    stop(&mut lab, 2);
    lab.run(2 * MINUTE);
    for at in 3..count {
        assert_eq!(offline(&lab, at), ["m1", "m2"], "at {at}");
        assert_seen_about(&lab, at, "m1", gone_s);
    }
    // The reporters leave the network, and their records with them.
    let registry = lab.node(0).components().directory.registry();
    let reporters: Vec<_> = registry
        .of_kind(Kind::Sightings)
        .map(|record| record.body().owner)
        .collect();
    let remaining: Vec<usize> = (3..count)
        .filter(|at| !reporters.contains(&lab.id(*at)))
        .collect();
    for reporter in reporters {
        let _is_founder = lab.command(0, |node, now| {
            node.membership_mut().revoke(&reporter.to_string(), now)
        });
    }
    lab.restart(2);
    lab.run(2 * MINUTE);
    for at in remaining.into_iter().chain([2]) {
        assert_eq!(offline(&lab, at), ["m1"], "at {at}");
    }
}

#[test]
fn a_node_refutes_the_report_that_it_is_gone() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(MINUTE);
    let node = lab.id(1);
    let link_state = lab
        .node(0)
        .components()
        .directory
        .registry()
        .of_owner(Kind::LinkState, node)
        .next();
    let lie = Sighting::NodeGone {
        node,
        seen_s: u64::MAX,
        link_sequence: link_state.unwrap().body().sequence,
    };
    let content = Content::Sightings {
        node: lab.id(2),
        page: 0,
        sightings: vec![lie],
    };
    let record = content
        .sign(1, lab.unix_s(), &lab[2].identity.clone().signing, None)
        .unwrap();
    lab.command(0, |node, now| {
        node.consume_record(record.bytes(), None, None, now)
    });
    assert_eq!(lab.node(0).presence().absent_node(&lie), Some(node));
    lab.run(10 * SECOND);
    assert!(
        lab.nodes()
            .all(|node| node.presence().absent_node(&lie).is_none())
    );
}

#[test]
fn a_report_that_its_author_withdraws_is_not_repeated() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(MINUTE);
    let node = lab.id(1);
    let reporter = lab.id(2);
    let link_state = lab
        .node(0)
        .components()
        .directory
        .registry()
        .of_owner(Kind::LinkState, node)
        .next();
    let lie = Sighting::NodeGone {
        node,
        seen_s: 1,
        link_sequence: link_state.unwrap().body().sequence,
    };
    for (sequence, sightings) in [(1, vec![lie]), (2, vec![])] {
        let content = Content::Sightings {
            node: reporter,
            page: 0,
            sightings,
        };
        let record = content
            .sign(
                sequence,
                lab.unix_s(),
                &lab[2].identity.clone().signing,
                None,
            )
            .unwrap();
        lab.command(0, |node, now| {
            node.consume_record(record.bytes(), None, None, now);
            node.presence_mut().review_sightings(now);
        });
    }
    assert_eq!(
        lab.node(0)
            .components()
            .directory
            .registry()
            .of_owner(Kind::Sightings, lab.id(0))
            .count(),
        0
    );
}

#[test]
fn a_guest_is_online_while_it_and_its_host_are() {
    let mut lab = Lab::with(&["b"]);
    lab.command(1, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    set_guest_session(&mut lab, None);
    assert_eq!(machine(&lab, 0, "phone").presence.last_seen_s, None);
    set_guest_session(&mut lab, Some(SECOND));
    assert!(offline(&lab, 0).is_empty());
    let gone_s = lab.unix_s();
    set_guest_session(&mut lab, None);
    lab.run(10 * MINUTE);
    assert_seen_about(&lab, 0, "phone", gone_s);
    set_guest_session(&mut lab, Some(SECOND));
    let gone_s = lab.unix_s();
    stop(&mut lab, 1);
    lab.run(10 * MINUTE);
    assert_seen_about(&lab, 0, "phone", gone_s);
}

#[test]
fn sightings_are_seldom_written_and_forget_former_members() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.run(MINUTE);
    lab[0].disk.files.remove(&StateFile::LastSeen).unwrap();
    lab.run(30 * MINUTE);
    assert!(!lab[0].disk.files.contains_key(&StateFile::LastSeen));
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    stop(&mut lab, 0);
    let stored: Vec<LastSeen> = state::decode(&lab[0].disk.files[&StateFile::LastSeen]).unwrap();
    assert!(stored.len() == 2 && stored.iter().all(|seen| seen.address != lab.mesh(1)[1]));
}

#[test]
fn any_admin_renames_a_member_that_is_off() {
    let mut lab = Lab::with_two_admins();
    let name = |text: &str| text.parse::<Name>().unwrap();
    lab.command(2, |node, now| {
        node.naming_mut().add_guest(request("phone", 5, None), now)
    })
    .unwrap();
    lab.run(SECOND);
    stop(&mut lab, 2);
    lab.command(1, |node, now| {
        node.membership_mut().rename(Some("c"), name("nas"), now)
    })
    .unwrap();
    lab.run(MINUTE);
    assert_eq!(offline(&lab, 0), ["nas", "phone"]);
    let guest = lab.command(1, |node, now| {
        node.naming_mut().rename_guest("phone", name("mobile"), now)
    });
    assert_eq!(
        guest,
        Err(CommandError::GuestElsewhere(name("phone"), name("nas")))
    );
    lab.restart(2);
    lab.run(10 * SECOND);
    assert_eq!(lab.view(2).own.name, name("nas"));
}
