//! Machines that were converted from version 0.2, each with its own facts.

use crate::lab::{Lab, any_member, fact};
use crate::policy::reaches;
use component::state::{self, StateFile};
use ledger::{Inherited, LegacyInvite};
use membership::InviteState;
use membership::limits::PROOFS_PER_BATCH;
use membership::state::IssuedInvite;
use std::time::Duration;
use wire::enrolment::EnrolmentRefusal;
use wire::{NodeId, cbor};

const SECOND: Duration = Duration::from_secs(1);

fn legacy_messages(lab: &Lab, at: usize) -> u64 {
    let sent = lab.node(at).peering().sent().clone();
    let mut tallies = sent.iter().filter(|(kind, _)| *kind == "legacy");
    tallies.next().map_or(0, |(_, tally)| tally.datagrams)
}

/// Lets only this machine know that another one was revoked.
fn know_revocation(lab: &mut Lab, at: usize, revoked: usize) {
    let fact = Inherited::RevokedKeys(lab.id(revoked));
    lab.inherit(at, &[fact]);
}

#[test]
fn machines_find_each_other_in_any_order_and_the_last_one_completes_the_upgrade() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let mut lab = Lab::converted(&["b", "c"]);
        lab.start_all(&order[..2]);
        assert!(reaches(&mut lab, order[0], order[1]), "{order:?}");
        assert!(!lab.ledger(order[0]).verdict().is_upgraded, "{order:?}");

        lab.start_all(&order[2..]);
        lab.run(60 * SECOND);
        lab.start_all(&order);
        for (at, name) in ["a", "b", "c"].into_iter().enumerate() {
            assert!(reaches(&mut lab, at, (at + 1) % 3), "{order:?}");
            assert_eq!(lab.view(at).own.name.as_str(), name);
            assert!(lab.ledger(at).verdict().is_upgraded, "{order:?}");
            assert!(
                lab.node(at)
                    .membership()
                    .members()
                    .legacy()
                    .proofs
                    .is_empty()
            );
            assert_eq!(lab.problems(at), [""; 0]);
        }
    }
}

#[test]
fn a_revocation_that_only_a_member_knows_holds_everywhere_and_replaces_the_network_key() {
    let mut lab = Lab::converted(&["witness", "c", "gone"]);
    know_revocation(&mut lab, 1, 3);
    lab.start_all(&[0, 2, 3]);
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, 3, 2));
    let epoch = lab.view(3).epoch;

    lab.start_all(&[1]);
    lab.run(120 * SECOND);
    assert!(!reaches(&mut lab, 3, 0) && !reaches(&mut lab, 3, 2) && reaches(&mut lab, 1, 2));
    assert!(lab.view(2).epoch > epoch && lab.view(3).epoch == epoch);
    assert!(lab.ledger(2).verdict().is_upgraded);
}

#[test]
fn without_the_root_key_facts_reach_members_and_newcomers_and_the_exchange_ends() {
    let mut lab = Lab::converted(&["witness", "c", "gone"]);
    let mut network = lab.network(0);
    network.root = None;
    lab.write_network(0, &network);
    know_revocation(&mut lab, 1, 3);
    // More than one batch, over a link that loses every fiftieth datagram.
    let stranger = |number: usize| {
        let id = wire::secret::sha256(&[&number.to_be_bytes()]);
        Inherited::RevokedKeys(NodeId(id))
    };
    lab.inherit(1, &Vec::from_iter((0..PROOFS_PER_BATCH).map(stranger)));
    let mut count = 0;
    lab.lose(move |_| {
        count += 1;
        count % 50 == 0
    });
    lab.start_all(&[0, 1, 2, 3]);
    lab.run(300 * SECOND);
    lab.lose(|_| false);

    let newcomer = lab.enrol("new");
    lab.run(60 * SECOND);
    lab.start_all(&[2, newcomer]);
    assert!(reaches(&mut lab, newcomer, 2));
    for at in [0, 2, newcomer] {
        assert!(lab.ledger(at).is_revoked_for_good(&lab.id(3)), "at {at}");
        assert_eq!(lab.ledger(at).assumed(), lab.ledger(1).assumed());
    }

    let before = legacy_messages(&lab, 1);
    lab.run(60 * SECOND);
    assert!(before > 0 && legacy_messages(&lab, 1) == before);
}

#[test]
fn a_founder_that_has_lost_its_records_waits_for_those_of_its_peers() {
    let mut lab = Lab::converted(&["b", "c"]);
    lab[0]
        .disk
        .files
        .retain(|file, _| *file == StateFile::Network);
    lab.inherit(0, &[fact(&lab.network(0).chain)]);
    lab.start_all(&[0]);
    assert!(!lab.ledger(0).verdict().is_upgraded);

    lab.start_all(&[1, 2]);
    lab.run(60 * SECOND);
    assert!(reaches(&mut lab, 2, 0) && lab.ledger(0).verdict().is_upgraded);
}

#[test]
fn after_the_upgrade_no_proof_counts_but_an_admin_signs_the_revocations_of_its_own_state() {
    let mut lab = Lab::converted(&["b", "c", "d"]);
    lab.start_all(&[0, 1, 2, 3]);
    lab.command(0, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.run(20 * SECOND);
    assert!(lab.ledger(2).verdict().is_upgraded);

    know_revocation(&mut lab, 2, 3);
    lab.start_all(&[2]);
    assert!(!reaches(&mut lab, 3, 2) && reaches(&mut lab, 3, 0));

    know_revocation(&mut lab, 1, 3);
    lab.start_all(&[1]);
    assert!(!reaches(&mut lab, 3, 0));
    lab.run(120 * SECOND);
    let entries = lab.ledger(1).len();
    lab.run(60 * SECOND);
    assert_eq!(lab.ledger(1).len(), entries);
}

#[test]
fn a_machine_adopts_the_credential_that_was_signed_while_it_was_off() {
    let mut lab = Lab::converted(&["b"]);
    let root = lab.network(0).root.unwrap();
    let earlier = lab.network(1).chain;
    let mut claims = earlier.claims().clone();
    claims.roles.admin = true;
    claims.serial += 1;
    let promoted = wire::Chain::of_root(claims, earlier.binding(), &root);
    lab.inherit(1, &[fact(&promoted)]);
    lab.edit_legacy(1, |legacy| {
        legacy.credential = Some(promoted.encode().into())
    });

    lab.start_all(&[1]);
    assert_eq!(*lab.node(1).membership().members().credential(), promoted);
}

/// A network whose founder has made an invite before the ledger, and so has stored only its secret
/// and its terms.
fn with_earlier_invite() -> (Lab, wire::Invite) {
    let mut lab = Lab::converted(&["b"]);
    let mut files = lab[0].disk.files.clone();
    lab.restart(0);
    let invite = lab.invite(0, &any_member());

    let mut issued: Vec<IssuedInvite> =
        state::decode(&lab[0].disk.files[&StateFile::Invites]).unwrap();
    issued[0].entry = None;
    files.insert(StateFile::Invites, cbor::encode(&issued));
    lab.world.kill(0);
    lab[0].disk.files = files;
    (lab, invite)
}

#[test]
fn an_invite_from_before_the_upgrade_works_once_and_without_its_issuer() {
    let (mut lab, invite) = with_earlier_invite();
    lab.start_all(&[0, 1]);
    lab.pause(0);
    let invite = wire::Invite {
        addresses: Vec::from_iter(lab.remote(1).candidate()),
        ..invite
    };

    let first = lab.apply(&invite, "c");
    lab.run(10 * SECOND);
    let c = lab.move_in(first);
    let second = lab.apply(&invite, "d");
    lab.run(21 * SECOND);
    assert!(reaches(&mut lab, 1, c));
    assert_eq!(lab.refusal_of(second), EnrolmentRefusal::Used.into());
}

#[test]
fn an_admin_cancels_again_an_invite_whose_maker_has_missed_that() {
    let (mut lab, invite) = with_earlier_invite();
    let closed = LegacyInvite {
        machines: vec![],
        is_closed: true,
    };
    lab.edit_legacy(1, |legacy| drop(legacy.invites.insert(invite.id, closed)));
    lab.start_all(&[0, 1]);
    let state = |lab: &Lab| lab.node(0).membership().invites(lab.now())[0].state;
    assert_eq!(state(&lab), InviteState::Open);

    lab.command(0, |node, now| node.membership_mut().promote("b", now))
        .unwrap();
    lab.run(20 * SECOND);
    assert_eq!(state(&lab), InviteState::Cancelled);
}
