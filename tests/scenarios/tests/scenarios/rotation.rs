//! Key rotation: the machine keeps its name and addresses, and the old keys become invalid.

use crate::lab::{Lab, any_member};
use component::CommandError;
use keys::Identity;
use membership::InviteRequest;
use naming::GuestRequest;
use std::time::Duration;
use wire::{GuestKey, Invite};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn replacing(name: &str) -> InviteRequest {
    InviteRequest {
        replaces: Some(name.to_owned()),
        ..any_member()
    }
}

fn next() -> Identity {
    Identity::generate([99; 32])
}

/// Replaces the keys of a machine by an invite, as its daemon does.
pub(super) fn rotate(lab: &mut Lab, at: usize, invite: &Invite) {
    let next = next();
    let applicant = lab.apply_as(next.clone(), invite, "any", false);
    lab.run(SECOND);
    let (network, _) = lab.outcome(applicant).unwrap().unwrap();
    lab.world.truncate_machines(applicant);
    lab.command(at, |node, now| node.membership_mut().leave(true, now))
        .unwrap();
    lab.restart_as(at, next, &network);
    lab.run(5 * SECOND);
}

fn all_connected(lab: &Lab) -> bool {
    let count = lab.machines().len();
    (0..count).all(|at| (0..count).all(|other| at == other || lab.connected(at, other)))
}

#[test]
fn key_rotation_keeps_a_members_name_addresses_and_guests() {
    let mut lab = Lab::with(&["b", "c"]);
    let guest = GuestRequest {
        name: "phone".parse().unwrap(),
        key: GuestKey([5; 32]),
        address: None,
    };
    lab.command(1, |node, now| node.naming_mut().add_guest(guest, now))
        .unwrap();
    lab.run(5 * SECOND);
    let id = lab.id(1);
    let name = lab.view(1).own.name;
    let mesh = lab.mesh(1);
    let guests = lab[1].outputs.hosted.clone();
    let guest_key = lab[1].identity.clone().guest_key();
    assert!(guests[&0].v4.is_some());
    let epoch = lab.view(0).epoch;
    let invite = lab.invite(0, &replacing("b"));
    rotate(&mut lab, 1, &invite);
    assert_ne!(lab.id(1), id);
    assert_eq!((lab.view(1).own.name, lab.mesh(1)), (name, mesh));
    assert_eq!(
        lab.command(1, |node, _| node.naming().hosted_guests()),
        guests
    );
    assert_ne!(lab[1].identity.clone().guest_key(), guest_key);
    assert!(all_connected(&lab));
    for at in 0..3 {
        assert!(lab.view(at).epoch > epoch, "{at}");
        let old = lab
            .view(at)
            .peers
            .into_iter()
            .find(|peer| peer.node == id)
            .unwrap();
        assert_eq!(old.state, component::PeerState::Revoked, "{at}");
    }
    lab.send(2, 1, b"still you");
    lab.run(SECOND);
    assert_eq!(lab.received(1), [b"still you"]);
}

#[test]
fn rotating_an_admin_needs_the_root_and_keeps_its_invitees() {
    let mut lab = Lab::new();
    let b = lab.enrol_admin("b");
    let invite = lab.invite(b, &any_member());
    let c = lab.apply(&invite, "c");
    lab.run(SECOND);
    lab.move_in(c);
    lab.enrol_admin("d");
    lab.run(3 * SECOND);
    let refused = lab
        .command(3, |node, now| {
            node.membership_mut().invite(&replacing("b"), now)
        })
        .unwrap_err();
    assert_eq!(refused, CommandError::NotRoot);
    let next = next();
    let refused = lab
        .command(b, |node, now| {
            node.membership_mut().successor(&next, now).map(drop)
        })
        .unwrap_err();
    assert_eq!(
        refused,
        CommandError::NotRoot,
        "an admin must not sign its own successor"
    );
    let invite = lab.invite(0, &replacing("b"));
    rotate(&mut lab, b, &invite);
    assert!(lab.view(b).own.roles.admin && all_connected(&lab));
}

#[test]
fn a_founder_signs_its_own_successor_and_revokes_itself() {
    let mut lab = Lab::with_two_admins();
    let id = lab.id(0);
    let mesh = lab.mesh(0);
    let next = next();
    let network = lab
        .command(0, |node, now| node.membership_mut().successor(&next, now))
        .unwrap();
    lab.restart_as(0, next, &network);
    lab.run(5 * SECOND);
    assert_eq!(lab.mesh(0), mesh);
    assert!(lab.view(0).has_root_key && all_connected(&lab));
    let old = lab
        .view(2)
        .peers
        .into_iter()
        .find(|peer| peer.node == id)
        .unwrap();
    assert_eq!(old.state, component::PeerState::Revoked);
    lab.restart(0);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    assert!(lab.view(1).is_revoked && lab.connected(0, 2));
}

#[test]
fn a_replacement_invite_fails_for_the_issuer_itself_and_works_for_a_revoked_machine() {
    let mut lab = Lab::with(&["b", "c"]);
    let oneself = lab
        .command(0, |node, now| {
            node.membership_mut().invite(&replacing("a"), now)
        })
        .unwrap_err();
    assert_eq!(oneself, CommandError::Oneself("a".parse().unwrap()));
    let mesh = lab.mesh(1);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    let invite = lab.invite(0, &replacing("b"));
    let applicant = lab.apply(&invite, "laptop");
    lab.run(SECOND);
    let owner = lab.move_in(applicant);
    lab.run(3 * SECOND);
    assert_eq!(
        (lab.view(owner).own.name.as_str(), lab.mesh(owner)),
        ("b", mesh)
    );
    assert!(lab.connected(owner, 2) && !lab.connected(1, 2));
}

#[test]
fn leaving_with_stolen_keys_does_not_prevent_the_owners_rotation() {
    let mut lab = Lab::with(&["b", "c"]);
    let name = lab.view(1).own.name;
    let mesh = lab.mesh(1);
    lab.command(1, |node, now| node.membership_mut().leave(false, now))
        .unwrap();
    lab.run(2 * SECOND);
    let invite = lab.invite(0, &replacing("b"));
    let applicant = lab.apply(&invite, "laptop");
    lab.run(SECOND);
    let owner = lab.move_in(applicant);
    assert_eq!((lab.view(owner).own.name, lab.mesh(owner)), (name, mesh));
}
