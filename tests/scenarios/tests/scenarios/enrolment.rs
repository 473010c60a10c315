//! Enrolment with an invite, and the reasons for refusing it.

use crate::lab::{Disk, Flight, Lab, UNIX_S, any_member};
use component::{CommandError, Event};
use keys::Identity;
use membership::{InviteRequest, JoinError};
use node::DropReason;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use wire::datagram::Datagram;
use wire::enrolment::EnrolmentRefusal;
use wire::invite::InviteRole;
use wire::{Invite, InviteId};

const SECOND: Duration = Duration::from_secs(1);

fn stage(flight: &Flight) -> Option<u8> {
    let Some(Datagram::Enrolment(enrolment)) = Datagram::parse(&flight.bytes) else {
        return None;
    };
    Some(enrolment.stage)
}

fn stages_sent(lab: &Lab) -> Vec<u8> {
    lab.sent().iter().filter_map(stage).collect()
}

#[test]
fn a_founder_and_a_joiner_become_a_network() {
    let mut lab = Lab::new();
    let b = lab.enrol("b");
    lab.run(SECOND);
    assert_eq!(stages_sent(&lab), [1, 2, 3, 4]);
    let own = lab.view(b).own;
    assert_eq!(
        (own.name.as_str(), own.ipv4.to_string().as_str()),
        ("b", "10.7.0.2/24")
    );
    assert_eq!((own.roles.admin, lab.view(b).has_root_key), (false, false));
    assert!(lab.connected(0, b) && lab.connected(b, 0));
    let enrolled = Event::Enrolled(lab.id(b), own.name);
    assert!(lab[0].outputs.events.contains(&enrolled));
    lab.send(0, b, b"welcome");
    lab.send(b, 0, b"thanks");
    lab.run(SECOND);
    assert_eq!(lab.received(b), [b"welcome"]);
    assert_eq!(lab.received(0), [b"thanks"]);
}

#[test]
fn a_used_invite_is_refused_to_others_and_idempotent_for_its_joiner() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &any_member());
    let first = lab.apply(&invite, "b");
    lab.run(SECOND);
    let other = lab.apply(&invite, "c");
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(other),
        JoinError::Refused(EnrolmentRefusal::Used)
    );
    let again = lab.apply_as(lab[first].identity.clone(), &invite, "b", false);
    lab.run(SECOND);
    lab.restart(0);
    let later = lab.apply_as(lab[first].identity.clone(), &invite, "another-wish", false);
    lab.run(SECOND);
    let places = [first, again, later].map(|a| match &lab.outcome(a) {
        Some(Ok((network, _))) => {
            let claims = network.chain.claims();
            (claims.name.clone(), claims.ipv4)
        }
        _ => panic!("applicant {a} was not accepted"),
    });
    assert_eq!(places[0], places[1]);
    assert_eq!(
        places[0], places[2],
        "the name and the address must be the same after the issuer restarts"
    );
}

#[test]
fn an_address_assigned_during_enrolment_applies_on_all_nodes() {
    let mut lab = Lab::with(&["d"]);
    let invite = lab.invite(0, &any_member());
    let lost = lab.apply(&invite, "b");
    lab.run(SECOND);
    let address = "10.7.0.77".parse().unwrap();
    lab.command(0, |node, now| {
        node.membership_mut().assign("b", address, now)
    })
    .unwrap();
    let again = lab.apply_as(lab[lost].identity.clone(), &invite, "b", false);
    lab.run(SECOND);
    let b = lab.move_in(again);
    lab.run(3 * SECOND);
    assert_eq!(lab.mesh(b)[0], address);
    let id = lab.id(b);
    for at in [0, 1] {
        let view = lab.view(at);
        let peer = view.peers.iter().find(|peer| peer.node == id).unwrap();
        assert_eq!(peer.addresses[0], address, "at {at}");
    }
}

#[test]
fn an_invite_expires_by_the_issuers_clock() {
    let mut lab = Lab::new();
    let invite = lab.invite(
        0,
        &InviteRequest {
            life: 60 * SECOND,
            ..any_member()
        },
    );
    assert_eq!(invite.expires_s, UNIX_S + 60);
    lab.run(62 * SECOND);
    let late = lab.apply(&invite, "b");
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(late),
        JoinError::Refused(EnrolmentRefusal::Expired)
    );
}

#[test]
fn a_joiner_without_the_secret_gets_no_answer() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &any_member());
    let guessed = Invite {
        secret: [7; 16].into(),
        ..invite.clone()
    };
    let unknown = Invite {
        id: InviteId([7; 16]),
        ..invite
    };
    let applicants = [lab.apply(&guessed, "b"), lab.apply(&unknown, "c")];
    lab.run(21 * SECOND);
    for applicant in applicants {
        assert_eq!(lab.refusal_of(applicant), JoinError::NoAnswer);
    }
    assert!(stages_sent(&lab).iter().all(|stage| *stage == 1));
    assert_eq!(
        lab.drops(0, DropReason::BadMac1),
        stages_sent(&lab).len() as u64
    );
}

#[test]
fn a_taken_name_is_refused_if_required_and_numbered_otherwise() {
    let mut lab = Lab::new();
    let invites = [0; 3].map(|_| lab.invite(0, &any_member()));
    let firm = lab.apply_as(Identity::generate([50; 32]), &invites[0], "a", true);
    let soft = lab.apply_as(Identity::generate([51; 32]), &invites[1], "a", false);
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(firm),
        JoinError::Refused(EnrolmentRefusal::NameTaken)
    );
    let second = lab.move_in(soft);
    assert_eq!(lab.view(second).own.name.as_str(), "a-2");
    let other = lab.apply_as(Identity::generate([50; 32]), &invites[0], "b", true);
    lab.run(SECOND);
    let other = lab.move_in(other);
    assert_eq!(
        lab.view(other).own.name.as_str(),
        "b",
        "a refusal must not use up the invite"
    );
}

#[test]
fn an_invite_reserves_its_name_and_address() {
    let mut lab = Lab::new();
    let name = Some("printer".parse().unwrap());
    let address = Some("10.7.0.2".parse().unwrap());
    let promise = InviteRequest {
        name,
        address,
        ..any_member()
    };
    let invite = lab.invite(0, &promise);
    let again = lab
        .command(0, |node, now| node.membership_mut().invite(&promise, now))
        .unwrap_err();
    assert_eq!(again, CommandError::NameTaken("printer".parse().unwrap()));
    let unnamed = InviteRequest {
        name: None,
        ..promise
    };
    let again = lab
        .command(0, |node, now| node.membership_mut().invite(&unnamed, now))
        .unwrap_err();
    assert!(matches!(again, CommandError::Address(_)), "{again}");
    let b = lab.enrol("printer");
    assert_eq!(lab.view(b).own.name.as_str(), "printer-2");
    assert_eq!(lab.view(b).own.ipv4.to_string(), "10.7.0.3/24");
    let promised = lab.apply(&invite, "whatever");
    lab.run(SECOND);
    let promised = lab.move_in(promised);
    assert_eq!(lab.view(promised).own.name.as_str(), "printer");
    assert_eq!(lab.view(promised).own.ipv4.to_string(), "10.7.0.2/24");
}

#[test]
fn an_invite_with_an_invalid_address_or_expiry_is_rejected() {
    let mut lab = Lab::new();
    let mut ask = |request: InviteRequest| {
        lab.command(0, |node, now| node.membership_mut().invite(&request, now))
            .unwrap_err()
    };
    for address in ["10.7.0.1", "10.7.0.255", "10.8.0.1"] {
        let request = InviteRequest {
            address: Some(address.parse().unwrap()),
            ..any_member()
        };
        assert!(
            matches!(ask(request), CommandError::Address(_)),
            "{address}"
        );
    }
    let request = InviteRequest {
        address: Some("fd00::1".parse().unwrap()),
        ..any_member()
    };
    assert!(matches!(ask(request), CommandError::Ipv6(..)));
    assert_eq!(
        ask(InviteRequest {
            life: 31 * 24 * 3600 * SECOND,
            ..any_member()
        }),
        CommandError::Expiry
    );
    assert_eq!(
        ask(InviteRequest {
            life: Duration::ZERO,
            ..any_member()
        }),
        CommandError::Expiry
    );
}

#[test]
fn an_invited_admin_can_invite_members_but_not_admins() {
    let mut lab = Lab::new();
    let admin = InviteRequest {
        role: InviteRole::Admin,
        ..any_member()
    };
    let invite = lab.invite(0, &admin);
    let b = lab.apply(&invite, "b");
    lab.run(SECOND);
    let b = lab.move_in(b);
    let early = lab.command(b, |node, now| {
        node.membership_mut().invite(&any_member(), now)
    });
    assert_eq!(early, Err(CommandError::LedgerMissing));

    lab.run(SECOND);
    assert!(lab.view(b).own.roles.admin);
    let refused = lab
        .command(b, |node, now| node.membership_mut().invite(&admin, now))
        .unwrap_err();
    assert_eq!(refused, CommandError::NotRoot);
    let invite = lab.invite(b, &any_member());
    let c = lab.apply(&invite, "c");
    lab.run(SECOND);
    let c = lab.move_in(c);
    lab.run(3 * SECOND);
    assert!(
        lab.connected(c, b) && lab.connected(c, 0),
        "the founder must accept credentials from its admin"
    );
    let refused = lab
        .command(c, |node, now| {
            node.membership_mut().invite(&any_member(), now)
        })
        .unwrap_err();
    assert_eq!(refused, CommandError::NotAdmin);
}

#[test]
fn the_credential_waits_for_the_journal() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &any_member());
    lab.set_disk(0, Disk::Stalls);
    let b = lab.apply(&invite, "b");
    lab.run(2 * SECOND);
    assert!(
        !stages_sent(&lab).contains(&4),
        "the credential must not be sent before the write completes"
    );
    lab.world.finish_writes(0, 1);
    lab.run(SECOND);
    assert!(matches!(lab[b].joined, Some(Ok(_))));
}

#[test]
fn a_failed_write_refuses_the_joiner_and_leaves_the_invite_usable() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &any_member());
    lab.set_disk(0, Disk::Fails);
    let b = lab.apply(&invite, "b");
    lab.run(SECOND);
    assert_eq!(
        lab.refusal_of(b),
        JoinError::Refused(EnrolmentRefusal::Unable)
    );
    lab.set_disk(0, Disk::Works);
    let c = lab.apply(&invite, "c");
    lab.run(SECOND);
    let c = lab.move_in(c);
    assert_eq!(
        lab.view(c).own.name.as_str(),
        "c",
        "another machine must be able to use the invite"
    );
}

#[test]
fn an_invite_is_unused_on_disk_after_a_failed_enrolment_write() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    lab.set_disk(0, Disk::Stalls);
    lab.apply(&invite, "b");
    lab.run(SECOND);
    lab.invite(0, &any_member());
    // The write for the joiner fails. The disk then works, but the next write continues that one.
    lab.set_disk(0, Disk::Fails);
    lab.world.finish_writes(0, 1);
    lab.set_disk(0, Disk::Works);
    lab.finish_writes(0);
    lab.restart(0);

    let views = lab.node(0).membership().invites(lab.now());
    assert!(views.len() == 1 && views[0].use_count == 0, "{views:?}");
    assert!(lab.view(0).peers.is_empty());
}

#[test]
fn each_lost_message_costs_only_one_retry() {
    for lost in 1..=4 {
        let mut lab = Lab::new();
        let mut left = 2;
        lab.lose(move |flight| {
            let hit = left > 0 && stage(flight) == Some(lost);
            left -= usize::from(hit);
            hit
        });
        let b = lab.enrol_within("b", 3 * SECOND);
        lab.run(SECOND);
        assert!(lab.connected(0, b), "message {lost} lost twice");
        assert_eq!(lab.view(0).peers.len(), 1);
    }
}

#[test]
fn exactly_one_of_two_simultaneous_joiners_is_admitted() {
    // The result must be the same while the journal write for the first joiner is still pending.
    for slow_disk in [false, true] {
        let mut lab = Lab::new();
        let invite = lab.invite(0, &any_member());
        lab[0].disk.is_stalled = slow_disk;
        let both = [lab.apply(&invite, "b"), lab.apply(&invite, "c")];
        lab.run(SECOND);
        lab.finish_writes(0);
        lab.run(SECOND);
        let accepted = both.map(|a| matches!(lab[a].joined, Some(Ok(_))));
        assert_eq!(
            accepted.iter().filter(|accepted| **accepted).count(),
            1,
            "slow disk: {slow_disk}"
        );
        let refused = both[accepted.iter().position(|accepted| !accepted).unwrap()];
        assert_eq!(
            lab.refusal_of(refused),
            JoinError::Refused(EnrolmentRefusal::Used)
        );
        assert_eq!(lab.view(0).peers.len(), 1);
    }
}

#[test]
fn an_answered_joiner_makes_room_for_a_waiting_one() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &any_member());
    for n in 0..20 {
        let applicant = lab.apply(&invite, "b");
        lab.run(SECOND / 10);
        assert!(lab[applicant].joined.is_some(), "applicant {n}");
    }
}

#[test]
fn tampered_messages_are_ignored_and_genuine_ones_still_work() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &any_member());
    let flights = Rc::new(RefCell::new(vec![]));
    let caught = flights.clone();
    lab.lose(move |flight| {
        let is_enrolment = stage(flight).is_some();
        if is_enrolment {
            caught.borrow_mut().push(flight.clone());
        }
        is_enrolment
    });
    let b = lab.apply(&invite, "b");
    for _ in 1..=4 {
        let flight = flights.borrow_mut().remove(0);
        for at in (0..flight.bytes.len()).step_by(7) {
            let mut bytes = flight.bytes.clone();
            bytes[at] ^= 1;
            lab.arrive(&Flight {
                bytes,
                ..flight.clone()
            });
        }
        assert!(
            flights.borrow().is_empty() && lab[b].joined.is_none(),
            "a tampered message must get no answer"
        );
        lab.arrive(&flight);
    }
    assert!(matches!(lab[b].joined, Some(Ok(_))));
}
