//! Ephemeral members: their leases, and what remains when these end.

mod administration;
mod returning;

use crate::lab::{Lab, any_member};
use crate::policy::reaches;
use crate::service::{name, publish, seen, web};
use component::Event;
use directory::limits::{ENDED_EPHEMERALS_MAX, EPHEMERAL_RENEWAL, LEASES_DELAY};
use keys::Identity;
use membership::InviteRequest;
use naming::PublishedService;
use std::time::Duration;
use wire::record::{AdvertisedRoute, EPHEMERAL_TTL_S};
use wire::{Kind, NodeId, Record};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(EPHEMERAL_TTL_S as u64);

pub(super) fn ephemeral() -> InviteRequest {
    InviteRequest {
        is_ephemeral: true,
        ..any_member()
    }
}

/// Lets a machine join with an invite of the founder, and returns its position.
pub(super) fn join(lab: &mut Lab, request: &InviteRequest, name: &str) -> usize {
    let invite = lab.invite(0, request);
    let applicant = lab.apply(&invite, name);
    lab.run(SECOND);
    let at = lab.move_in(applicant);
    lab.run(5 * SECOND);
    at
}

/// The founder, the member `b`, and the ephemeral member `ci` with a service and a subnet.
fn lab_with_runner() -> Lab {
    let mut lab = Lab::with(&["b"]);
    let runner = join(&mut lab, &ephemeral(), "ci");
    publish(&mut lab, runner, web()).unwrap();
    let prefix = "192.168.5.0/24".parse().unwrap();
    let offers = vec![AdvertisedRoute {
        prefix,
        behind: None,
        is_masqueraded: true,
    }];
    lab.command(runner, |node, now| {
        node.naming_mut().handle_offers(offers, now)
    });
    lab.run(MINUTE);
    assert_eq!(seen(&lab, 1), Some((lab.id(runner), vec![lab.id(runner)])));
    lab
}

fn shut_down(lab: &mut Lab, at: usize) {
    lab.command(at, |node, now| node.close(now));
    lab.pause(at);
}

fn knows(lab: &Lab, at: usize, other: usize) -> bool {
    lab.peer(at, other).is_some()
}

/// Asserts that a machine has nothing about a node, in memory or on disk.
#[track_caller]
fn assert_no_trace(lab: &Lab, at: usize, gone: NodeId) {
    let printed = gone.to_string();
    let address = wire::address::ipv6_address(&lab.network(at).id(), &gone).octets();
    let mentions = |bytes: &[u8]| {
        [&gone.0[..], printed.as_bytes(), &address]
            .iter()
            .any(|id| bytes.windows(id.len()).any(|part| part == *id))
    };
    let node = lab.node(at);
    assert!(
        node.membership().members().chain(&gone).is_none(),
        "credential at {at}"
    );
    assert!(
        !node.components().peering.peers().contains_key(&gone),
        "peer at {at}"
    );
    assert!(
        node.components().peering.topology().state(&gone).is_none(),
        "links at {at}"
    );
    assert!(
        node.naming()
            .zone()
            .nodes
            .values()
            .all(|named| named.node != gone),
        "name at {at}"
    );
    let is_trace = |record: &Record| mentions(record.bytes());
    let records = node
        .components()
        .directory
        .registry()
        .iter()
        .filter(|record| is_trace(record));
    assert_eq!(
        records.map(Record::key).collect::<Vec<_>>(),
        [],
        "records at {at}"
    );
    for (file, bytes) in &lab[at].disk.files {
        let has_trace = if *file == component::state::StateFile::Records {
            directory::state::decode_records(bytes)
                .unwrap()
                .records
                .iter()
                .any(is_trace)
        } else {
            mentions(bytes)
        };

        // The use of an invite with a limit must outlast its machine.
        let is_ledger = *file == component::state::StateFile::Ledger;
        assert!(!has_trace || is_ledger, "{file:?} at {at}");
    }
}

#[test]
fn it_stays_a_member_while_all_admins_are_off() {
    let mut lab = lab_with_runner();
    lab.pause(0);
    lab.run(4 * LEASE);
    assert!(lab.node(1).components().directory.has_lease(lab.id(2)));
    assert!(
        !lab[1]
            .outputs
            .events
            .iter()
            .any(|event| matches!(event, Event::Vanished(..)))
    );
    assert!(reaches(&mut lab, 1, 2) && reaches(&mut lab, 2, 1));
    lab.restart(0);
    lab.run(10 * SECOND);
    assert!(reaches(&mut lab, 0, 2));
    assert_eq!(seen(&lab, 0), Some((lab.id(2), vec![lab.id(2)])));
}

#[test]
fn its_leases_add_up_to_less_than_two_bytes_a_second() {
    let lab = lab_with_runner();
    let lease = lab
        .node(0)
        .components()
        .directory
        .registry()
        .of_owner(Kind::Member, lab.id(2))
        .next()
        .unwrap();
    // On average, each node forwards one copy of a new record.
    let length = lease.bytes().len() as u64;
    assert!(length < 2 * EPHEMERAL_RENEWAL.as_secs(), "{length} bytes");
}

#[test]
fn it_disappears_after_a_crash_without_a_new_secret() {
    let mut lab = lab_with_runner();
    let address = lab.mesh(2)[0];
    lab.pause(2);
    lab.run(LEASE - EPHEMERAL_RENEWAL);
    assert!(
        knows(&lab, 0, 2) && knows(&lab, 1, 2),
        "a reboot must not end the lease"
    );
    lab.run(EPHEMERAL_RENEWAL + LEASES_DELAY);
    for at in 0..2 {
        assert_no_trace(&lab, at, lab.id(2));
        assert_eq!((lab.view(at).epoch, seen(&lab, at)), (1, None));
        assert!(
            lab[at]
                .outputs
                .events
                .contains(&Event::Vanished(lab.id(2), name("ci")))
        );
    }

    let request = InviteRequest {
        name: Some(name("ci")),
        address: Some(address),
        ..ephemeral()
    };
    let next = join(&mut lab, &request, "other");
    publish(&mut lab, next, web()).unwrap();
    lab.run(15 * SECOND);
    assert_eq!(seen(&lab, 1), Some((lab.id(next), vec![lab.id(next)])));
    assert!(reaches(&mut lab, 1, next));
}

#[test]
fn it_disappears_at_once_when_it_stops_or_leaves() {
    for leaves in [false, true] {
        let mut lab = lab_with_runner();
        if leaves {
            lab.command(2, |node, now| node.membership_mut().leave(false, now))
                .unwrap();
        }
        shut_down(&mut lab, 2);
        lab.run(7 * SECOND);
        assert!(!knows(&lab, 0, 2) && !knows(&lab, 1, 2));
        lab.run(MINUTE);
        for at in 0..2 {
            assert_no_trace(&lab, at, lab.id(2));
            assert_eq!(lab.view(at).epoch, 1);
        }
    }
}

#[test]
fn a_joiner_that_never_starts_disappears_too() {
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(0, &ephemeral());
    let applicant = lab.apply(&invite, "ci");
    lab.run(MINUTE);
    lab.pause(0);
    lab.run(LEASE);
    lab.restart(0);
    lab.run(SECOND);
    assert!(
        lab.node(0).membership().select("ci").is_err(),
        "the used invite must not bring it back"
    );
    lab.run(MINUTE);
    (0..2).for_each(|at| assert_no_trace(&lab, at, lab[applicant].identity.clone().node()));
}

#[test]
fn a_node_that_was_off_does_not_bring_it_back() {
    // Without a battery, the clock starts where it stopped, or much earlier.
    for lag_s in [0, 7200, 1_000_000_000] {
        let mut lab = lab_with_runner();
        lab.pause(1);
        lab.pause(2);
        lab.run(120 * MINUTE);
        lab.set_clock(1, -lag_s);
        lab.restart(1);
        lab.run(MINUTE);
        assert!(lab.connected(0, 1) && !knows(&lab, 0, 2), "{lag_s}");
        lab.run(if lag_s == 7200 { LEASE } else { SECOND });
        (0..2).for_each(|at| assert_no_trace(&lab, at, lab.id(2)));
    }
}

#[test]
fn a_restarted_admin_still_knows_which_names_are_taken() {
    let mut lab = lab_with_runner();
    lab.run(2 * LEASE);
    lab.lose(|_| true);
    lab.restart(0);
    assert!(knows(&lab, 0, 2));
}

#[test]
fn a_wrong_clock_neither_ends_nor_prolongs_the_lease() {
    for ahead_s in [-86_400, -3000, 3000, 86_400] {
        let mut lab = lab_with_runner();
        lab.set_clock(2, ahead_s);
        lab.restart(2);
        lab.run(2 * LEASE);
        assert!(
            (0..2).all(|at| lab.node(at).components().directory.has_lease(lab.id(2))),
            "{ahead_s}"
        );
        lab.pause(2);
        lab.run(LEASE + MINUTE);
        (0..2).for_each(|at| assert_no_trace(&lab, at, lab.id(2)));
    }
}

/// Lets machines join in groups, each with its own name and service. Every other one crashes, and
/// the rest shut down.
fn come_and_go(lab: &mut Lab, invite: &wire::Invite, numbers: std::ops::Range<u16>) {
    const GROUP: usize = 5;
    let machines = lab.machines().len();
    let applicants = lab.applicants;
    for group in numbers.collect::<Vec<_>>().chunks(GROUP) {
        for number in group {
            let mut seed = [0xee; 32];
            seed[..2].copy_from_slice(&number.to_le_bytes());
            lab.apply_as(
                Identity::generate(seed),
                invite,
                &format!("ci-{number}"),
                true,
            );
        }
        lab.run(SECOND);
        for (place, number) in group.iter().enumerate() {
            let at = lab.move_in(machines + place);
            publish(
                lab,
                at,
                PublishedService {
                    name: name(&format!("job-{number}")),
                    ..web()
                },
            )
            .unwrap();
        }
        lab.run(15 * SECOND);
        assert!((machines..lab.machines().len()).all(|at| knows(lab, 1, at)));
        (machines..lab.machines().len())
            .step_by(2)
            .for_each(|at| shut_down(lab, at));
        lab.world.truncate_machines(machines);
        lab.applicants = applicants;
        lab.run(MINUTE);
        lab.forget_sent();
    }
    lab.run(LEASE + MINUTE);
}

/// The numbers of things that a machine holds, and the size of its state files in bytes.
fn state_of(lab: &Lab, at: usize) -> ([usize; 6], usize) {
    let node = lab.node(at);
    let registry = node.components().directory.registry();
    let remembered = |kind: Kind| {
        registry
            .sequences()
            .filter(|it| it.key.kind == kind)
            .count()
    };
    assert!(remembered(Kind::Member) <= ENDED_EPHEMERALS_MAX);
    // Each permanent member has an empty page, once it has been the first to report an absence.
    let sighting_pages = registry.of_kind(Kind::Sightings).count();
    assert!(sighting_pages <= 2 && node.presence().reported_sightings().is_empty());
    let counts = [
        lab.view(at).peers.len(),
        node.components().peering.peers().len(),
        node.components().peering.topology().states().count(),
        node.components().membership.issued_invites().len(),
        registry.len() - sighting_pages,
        registry.in_shard(),
    ];

    // The size of the records' file rises until it is compacted.
    let size = |(file, bytes): (&component::state::StateFile, &Vec<u8>)| {
        if *file != component::state::StateFile::Records {
            return bytes.len();
        }
        let stored = directory::state::decode_records(bytes).unwrap();
        assert!(stored.items <= 2 * stored.records.len());
        directory::state::encode_records(stored.records.iter()).len()
    };
    (counts, lab[at].disk.files.iter().map(size).sum())
}

fn assert_state_is_bounded(joins: u16) {
    /// The contacts of the two permanent members may gain an address.
    const SLACK_BYTES: usize = 64;
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(
        0,
        &InviteRequest {
            uses: None,
            life: 24 * 60 * MINUTE,
            ..ephemeral()
        },
    );
    come_and_go(&mut lab, &invite, 0..joins / 2);
    let halfway = [0, 1].map(|at| state_of(&lab, at));
    come_and_go(&mut lab, &invite, joins / 2..joins);
    for (at, (counts, bytes)) in halfway.into_iter().enumerate() {
        let (final_counts, final_bytes) = state_of(&lab, at);
        assert_eq!(final_counts, counts, "at {at}");
        assert!(
            final_bytes <= bytes + SLACK_BYTES,
            "{bytes} bytes have grown to {final_bytes} at {at}"
        );
        assert_eq!((lab.view(at).peers.len(), lab.view(at).epoch), (1, 1));
    }
}

#[test]
fn state_does_not_grow_with_the_number_of_joins() {
    assert_state_is_bounded(20);
}

mod long {
    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn state_does_not_grow_in_a_thousand_joins() {
        super::assert_state_is_bounded(1000);
    }
}
