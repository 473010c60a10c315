//! Epochs of the network secret: members get the new secret, revoked nodes do not, and offline
//! members catch up.

use super::lab::{Disk, Store};
use crate::authority::revocation;
use crate::lab::{Flight, Lab, enter_dht};
use component::Event;
use keys::limits::EARLIER_SECRETS_MAX;
use ledger::{Decision, Entry};
use membership::limits::{EPOCH_PAUSE, SECRET_LOST_AFTER};
use node::DropReason;
use node::fixture::Internals;
use overlay::fixture;
use std::time::Duration;
use wire::control::Message;
use wire::datagram::{AddressRecordStage, Datagram, write_initiation};
use wire::epoch::EpochMessage;
use wire::mac::MacKeys;
use wire::{Commitment, NetworkSecret};

const SECOND: Duration = Duration::from_secs(1);

fn epoch(lab: &Lab, at: usize) -> u32 {
    lab.view(at).epoch
}

fn secret(lab: &mut Lab, at: usize) -> [u8; 32] {
    lab.command(at, |node, _| {
        *node
            .components()
            .membership
            .members()
            .network()
            .secrets
            .current()
            .bytes()
    })
}

/// The epoch of the latest key in a machine's ledger.
fn committed(lab: &Lab, at: usize) -> u32 {
    let ledger = &lab.node(at).membership().members().ledger();
    ledger.network_key().unwrap().epoch
}

fn cut_off(lab: &mut Lab, at: usize) {
    let remote = lab.remote(at);
    lab.lose(move |flight| flight.from == remote || flight.to == remote);
}

fn heal(lab: &mut Lab) {
    lab.lose(|_| false);
}

/// Starts a new epoch by enrolling a member with this name and revoking it.
fn roll(lab: &mut Lab, name: &str) {
    let before = epoch(lab, 0);
    lab.enrol(name);
    lab.command(0, |node, now| node.membership_mut().revoke(name, now))
        .unwrap();
    lab.run(EPOCH_PAUSE + SECOND);
    assert_eq!(epoch(lab, 0), before + 1);
}

fn tell(lab: &mut Lab, from: usize, to: usize, message: EpochMessage) {
    let to = lab.id(to);
    lab.command(from, |node, now| {
        node.send(&to, &Message::Epoch(message), now)
    });
    lab.run(SECOND / 10);
}

#[test]
fn a_revocation_gives_all_others_a_new_secret_at_once() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    let before = secret(&mut lab, 0);
    lab.command(0, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.run(SECOND);
    assert_eq!(
        (0..4).map(|at| epoch(&lab, at)).collect::<Vec<_>>(),
        [2, 2, 2, 1]
    );
    assert_ne!(secret(&mut lab, 0), before);
    for at in 1..3 {
        assert_eq!(secret(&mut lab, at), secret(&mut lab, 0));
        assert_eq!(committed(&lab, at), 2);
        assert!(lab[at].outputs.events.contains(&Event::Epoch(2)));
    }
    assert_eq!(
        secret(&mut lab, 3),
        before,
        "the revoked node must not have the new secret"
    );
    lab.send(1, 2, b"as before");
    lab.run(SECOND);
    assert_eq!(lab.received(2), [b"as before"]);
}

#[test]
fn a_new_secret_is_used_only_after_its_entry_is_on_disk() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.set_disk(0, Disk::Stalls);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.finish_writes(0);
    lab.run(SECOND);
    assert_eq!((committed(&lab, 0), committed(&lab, 1)), (2, 1));
    assert_eq!(epoch(&lab, 0), 1);

    lab.set_disk(0, Disk::Works);
    lab.finish_writes(0);
    lab.run(SECOND);
    assert_eq!((epoch(&lab, 0), epoch(&lab, 1)), (2, 2));
}

#[test]
fn secret_and_entry_survive_a_kill_at_any_moment() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    for at in [0, 1, 0, 1] {
        lab.restart(at);
        lab.run(SECOND / 50);
    }
    lab.run(3 * SECOND);
    for at in 0..2 {
        lab.restart(at);
        assert_eq!((epoch(&lab, at), committed(&lab, at)), (2, 2));
        lab.run(SECOND);
    }
    assert!(lab.connected(0, 1));
    assert_eq!(secret(&mut lab, 0), secret(&mut lab, 1));
    let stored = &lab.network(1).secrets;
    assert_eq!(
        stored.earlier().len(),
        1,
        "the file must include the earlier secret"
    );
}

#[test]
fn a_full_disk_only_delays_the_new_secret() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.set_disk(0, Disk::Fails);
    lab.command(2, |node, now| node.membership_mut().leave(false, now))
        .unwrap();
    lab.run(10 * SECOND);
    assert_eq!((epoch(&lab, 0), epoch(&lab, 1)), (1, 1));
    lab.set_disk(0, Disk::Works);
    lab.run(20 * SECOND);
    assert_eq!((epoch(&lab, 0), epoch(&lab, 1)), (2, 2));
    assert_eq!(secret(&mut lab, 0), secret(&mut lab, 1));
}

#[test]
fn a_burst_of_revocations_causes_few_rotations() {
    let names = ["b", "c", "d", "e", "f"];
    let mut lab = Lab::with(&names);
    for name in &names[1..] {
        lab.command(0, |node, now| node.membership_mut().revoke(name, now))
            .unwrap();
        lab.run(SECOND / 2);
    }
    lab.run(2 * EPOCH_PAUSE);
    assert_eq!(
        (epoch(&lab, 0), epoch(&lab, 1)),
        (3, 3),
        "the revocations must cause exactly two rotations"
    );
    lab.run(60 * SECOND);
    assert_eq!(epoch(&lab, 1), 3, "no further rotation must follow");
}

#[test]
fn an_admin_rotates_the_secret_when_a_member_leaves() {
    let mut lab = Lab::with_two_admins();
    lab.enrol("d");
    lab.run(3 * SECOND);
    lab.command(3, |node, now| node.membership_mut().leave(false, now))
        .unwrap();
    lab.run(10 * SECOND);
    for at in 0..3 {
        assert_eq!(epoch(&lab, at), 2, "{at}");
        assert_eq!(secret(&mut lab, at), secret(&mut lab, 0));
    }
    assert_eq!(epoch(&lab, 3), 1);
    lab.run(60 * SECOND);
    assert_eq!(epoch(&lab, 0), 2, "only one admin must rotate the secret");
}

#[test]
fn another_admin_rotates_the_secret_if_the_revoking_admin_vanishes() {
    let mut lab = Lab::with_two_admins();
    lab.enrol("d");
    lab.run(3 * SECOND);
    lab.set_disk(0, Disk::Stalls);
    lab.command(0, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.finish_writes(0);
    lab.run(SECOND);
    lab.pause(0);
    lab.run(15 * SECOND);
    assert_eq!((epoch(&lab, 1), epoch(&lab, 2)), (2, 2));
    lab.set_disk(0, Disk::Works);
    lab.restart(0);
    lab.run(10 * SECOND);
    assert_eq!(secret(&mut lab, 0), secret(&mut lab, 1));
    assert_eq!(epoch(&lab, 0), 2);
}

#[test]
fn a_node_reconnects_after_missing_one_or_many_epochs() {
    for rolls in [1, 3, EARLIER_SECRETS_MAX] {
        let mut lab = Lab::with(&["b", "c"]);
        lab.pause(2);
        (0..rolls).for_each(|n| roll(&mut lab, &format!("x{n}")));
        lab.restart(2);
        lab.run(3 * SECOND);
        let expected = 1 + rolls as u32;
        assert_eq!((epoch(&lab, 2), epoch(&lab, 1)), (expected, expected));
        assert!(lab.connected(2, 0) && lab.connected(2, 1), "{rolls}");
        assert_eq!(secret(&mut lab, 2), secret(&mut lab, 0));
        lab.send(2, 1, b"back");
        lab.run(SECOND);
        assert_eq!(lab.received(1), [b"back"]);
    }
}

#[test]
fn a_peer_with_an_earlier_secret_receives_the_latest_at_once() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    roll(&mut lab, "x");
    lab.restart(1);
    // Enough for a cookie, the handshake, the entries and a request, but not for a retry.
    lab.run(SECOND / 2);
    assert_eq!(epoch(&lab, 1), 2);
}

#[test]
fn a_returning_node_is_found_by_peers_that_it_cannot_find() {
    for rolls in [1, 4] {
        let mut lab = Lab::with(&["b", "c"]);
        lab.pause(2);
        (0..rolls).for_each(|n| roll(&mut lab, &format!("x{n}")));
        // After their restart, the peers do not know which secret the offline node used last.
        lab.restart(0);
        lab.restart(1);
        let c = lab.remote(2);
        let begins = move |flight: &Flight| {
            flight.from == c
                && matches!(
                    Datagram::parse(&flight.bytes),
                    Some(Datagram::Initiation(_))
                )
        };
        lab.lose(begins);
        lab.restart(2);
        lab.run(5 * SECOND);
        assert!(lab.connected(2, 0) || lab.connected(2, 1), "{rolls}");
        assert_eq!(epoch(&lab, 2), 1 + rolls);
    }
}

#[test]
fn a_node_reconnects_after_its_peers_have_forgotten_its_secret() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    for n in 0..EARLIER_SECRETS_MAX + 6 {
        roll(&mut lab, &format!("x{n}"));
        lab.world.truncate_machines(2);
    }

    lab.restart(0);
    lab.restart(1);
    lab.run(30 * SECOND);
    assert!(lab.connected(1, 0) && lab.connected(0, 1));
    assert_eq!(secret(&mut lab, 1), secret(&mut lab, 0));
    assert_eq!(lab.problems(1), [""; 0]);
}

#[test]
fn the_first_retry_after_a_partition_succeeds_although_both_sides_have_rotated() {
    for (apart_s, restarts) in [(20, true), (50, true), (20, false), (50, false)] {
        let mut lab = Lab::with_two_admins();
        let names: Vec<_> = (0..9).map(|n| format!("x{n}")).collect();
        for name in &names {
            lab.enrol(name);
        }
        lab.run(5 * SECOND);
        lab.world.truncate_machines(2);

        cut_off(&mut lab, 1);
        for (n, name) in names.iter().enumerate() {
            lab.command(n % 2, |node, now| node.membership_mut().revoke(name, now))
                .unwrap();
            lab.run(EPOCH_PAUSE);
        }
        if restarts {
            // Then neither knows the revision of the other, or the secret that it has used last.
            lab.restart(0);
            lab.restart(1);
        }
        lab.run(apart_s * SECOND);

        heal(&mut lab);
        lab.run(40 * SECOND);
        assert!(lab.connected(0, 1), "{apart_s} s, restarts: {restarts}");
    }
}

#[test]
fn partitioned_nodes_keep_communicating_under_their_old_secret() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    let apart = [lab.remote(2), lab.remote(3)];
    lab.lose(move |flight| apart.contains(&flight.from) != apart.contains(&flight.to));
    roll(&mut lab, "x");
    lab.send(2, 3, b"still here");
    lab.run(SECOND);
    assert_eq!(lab.received(3), [b"still here"]);
    heal(&mut lab);
    lab.run(40 * SECOND);
    assert_eq!((0..4).map(|at| epoch(&lab, at)).collect::<Vec<_>>(), [2; 4]);
    assert!(lab.connected(0, 3) && lab.connected(1, 2));
}

#[test]
fn concurrent_epochs_of_two_admins_converge_after_a_partition() {
    let mut lab = Lab::with_two_admins();
    let d = lab.enrol("d");
    let e = lab.enrol("e");
    lab.run(5 * SECOND);
    let side = [lab.remote(0), lab.remote(2), lab.remote(d)];
    lab.lose(move |flight| side.contains(&flight.from) != side.contains(&flight.to));
    lab.command(0, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.command(1, |node, now| node.membership_mut().revoke("e", now))
        .unwrap();
    lab.run(5 * SECOND);
    assert_eq!((epoch(&lab, 0), epoch(&lab, 1), epoch(&lab, 2)), (2, 2, 2));
    assert_ne!(secret(&mut lab, 0), secret(&mut lab, 1));
    assert_eq!(secret(&mut lab, 0), secret(&mut lab, 2));
    lab.pause(d);
    lab.pause(e);
    heal(&mut lab);
    lab.run(90 * SECOND);
    for at in 0..3 {
        // Neither admin knew of the other's revocation, so a third secret covers both.
        assert_eq!(epoch(&lab, at), 3, "{at}");
        assert_eq!(secret(&mut lab, at), secret(&mut lab, 0));
        assert_eq!(committed(&lab, at), 3);
    }
}

/// An entry of the founder that commits to a secret of epoch 2, whose bytes all have this value.
fn commit_to(lab: &Lab, byte: u8) -> Vec<Entry> {
    let secret = NetworkSecret::new(2, [byte; 32]);
    let commitment = Commitment::of(&lab.view(0).own.network, &secret);
    let decision = Decision::NetworkKey {
        epoch: 2,
        commitment,
    };
    lab.forge(0, &mut lab.ledger(0), decision)
}

#[test]
fn the_lower_commitment_wins_within_an_epoch_in_any_order() {
    for order in [[1, 2], [2, 1]] {
        let mut lab = Lab::with(&["b"]);
        let network = lab.view(0).own.network;
        let commitment = |byte: &u8| Commitment::of(&network, &NetworkSecret::new(2, [*byte; 32]));
        let lowest = order.into_iter().min_by_key(commitment).unwrap();

        for (byte, entries) in order.map(|byte| (byte, commit_to(&lab, byte))) {
            lab.deliver(0, 1, &entries);
            let secret = [byte; 32].into();
            tell(&mut lab, 0, 1, EpochMessage::Secret { epoch: 2, secret });
        }
        assert_eq!(secret(&mut lab, 1), [lowest; 32], "{order:?}");
    }
}

#[test]
fn a_secret_without_a_matching_commitment_is_rejected() {
    let mut lab = Lab::with(&["b", "c"]);
    let before = secret(&mut lab, 1);
    let lie = || EpochMessage::Secret {
        epoch: 2,
        secret: [9; 32].into(),
    };
    let refused = lab.drops(1, DropReason::Control);
    tell(&mut lab, 2, 1, lie());
    assert_eq!(
        (epoch(&lab, 1), lab.drops(1, DropReason::Control)),
        (1, refused + 1)
    );
    // The secret is also rejected if another one is expected, or if its epoch number is wrong.
    lab.deliver(0, 1, &commit_to(&lab, 8));
    tell(&mut lab, 2, 1, lie());
    tell(
        &mut lab,
        2,
        1,
        EpochMessage::Secret {
            epoch: 3,
            secret: [8; 32].into(),
        },
    );
    assert_eq!(secret(&mut lab, 1), before);
    tell(
        &mut lab,
        2,
        1,
        EpochMessage::Secret {
            epoch: 2,
            secret: [8; 32].into(),
        },
    );
    assert_eq!((epoch(&lab, 1), secret(&mut lab, 1)), (2, [8; 32]));
}

#[test]
fn a_revoked_node_passes_only_the_restricted_mac1_check() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(SECOND);
    lab.pause(2);
    let old = lab.command(2, |node, _| {
        node.components()
            .membership
            .members()
            .network()
            .secrets
            .current()
            .clone()
    });
    let from = lab.remote(2);
    let to = lab.remote(1);
    let keys = MacKeys::of_receiver(&old, &lab[1].identity.noise_key());
    let flood = |lab: &mut Lab, count: u32| {
        for sender in 0..count {
            let bytes = write_initiation(sender, b"", &keys, None);
            lab.arrive(&Flight {
                from,
                to,
                bytes,
                ttl: None,
            });
        }
    };
    // The revoked node cannot pass by putting the new epoch in its header.
    let mut pretended = write_initiation(1, b"", &keys, None);
    pretended[3] = 2;
    let gated = lab.drops(1, DropReason::BadMac1);
    lab.arrive(&Flight {
        from,
        to,
        bytes: pretended,
        ttl: None,
    });
    assert_eq!(lab.drops(1, DropReason::BadMac1), gated + 1);
    let floods = lab.drops(1, DropReason::HandshakeFlood);
    flood(&mut lab, 200);
    assert!(lab.drops(1, DropReason::HandshakeFlood) >= floods + 100);
    // Other nodes still connect at once.
    lab.restart(0);
    lab.run(SECOND / 5);
    assert!(lab.connected(0, 1) && lab.connected(1, 0));
}

#[test]
fn messages_under_earlier_secrets_are_accepted_again_after_the_node_has_run() {
    let mut lab = Lab::with(&["b"]);
    roll(&mut lab, "x");
    let keys = lab.tables(0).mac1_keys.clone();
    let accept_first_epoch = || keys.admit(1, |_| true);
    while accept_first_epoch().is_ok() {}
    assert_eq!(accept_first_epoch(), Err(DropReason::HandshakeFlood));
    lab.command(0, |_, _| {});
    assert_eq!(accept_first_epoch(), Ok(()));
}

#[test]
fn a_node_revoked_while_down_is_rejected_by_name_and_learns_nothing() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.pause(2);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(SECOND);
    lab.restart(2);
    lab.run(20 * SECOND);
    assert_eq!(epoch(&lab, 2), 1);
    assert!(!lab.connected(2, 0) && !lab.connected(2, 1));
    assert!(
        lab.problems(2)
            .iter()
            .any(|problem| problem.contains("that this machine was revoked"))
    );
}

#[test]
fn address_records_work_for_returning_nodes_but_not_for_revoked_ones() {
    let mut lab = Lab::with(&["b", "c", "d"]);
    lab.pause(3);
    lab.command(0, |node, now| node.membership_mut().revoke("c", now))
        .unwrap();
    lab.run(SECOND);
    lab.pause(2);
    let beacon = |lab: &mut Lab, at: usize| {
        lab.forget_sent();
        let carriers = overlay::Carriers {
            lan: true,
            dht: false,
        };
        lab.command(at, |node, now| {
            node.peering_mut().handle_carriers(carriers, now)
        });
        let is_beacon = |flight: &&Flight| matches!(Datagram::parse(&flight.bytes), Some(Datagram::AddressRecord(h)) if h.stage == AddressRecordStage::Beacon);
        let found = lab.sent().iter().find(is_beacon).cloned();
        found.expect("a beacon must be sent")
    };
    let have = beacon(&mut lab, 0);
    let old_beacon_key = {
        let first = lab.command(3, |node, _| {
            node.components()
                .membership
                .members()
                .network()
                .secrets
                .current()
                .clone()
        });
        wire::SealKey::lan(&first)
    };
    let Some(Datagram::AddressRecord(address_record)) = Datagram::parse(&have.bytes) else {
        panic!()
    };
    assert!(
        !old_beacon_key.opens(address_record.sealed),
        "the first secret must not open the beacon"
    );
    // The returning member cannot read the others' beacons either, but they can read its beacons.
    let c = lab.remote(3);
    lab.lose(move |flight| {
        flight.from == c
            && matches!(
                Datagram::parse(&flight.bytes),
                Some(Datagram::Initiation(_))
            )
    });
    lab.restart(3);
    lab.carry(3, 77);
    beacon(&mut lab, 3);
    lab.run(5 * SECOND);
    assert_eq!(epoch(&lab, 3), 2);
}

#[test]
fn epochs_of_a_revoked_admin_are_dropped() {
    let mut lab = Lab::with_two_admins();
    lab.enrol("d");
    lab.run(3 * SECOND);
    lab.command(1, |node, now| node.membership_mut().revoke("d", now))
        .unwrap();
    lab.run(EPOCH_PAUSE + SECOND);
    assert_eq!(epoch(&lab, 2), 2);
    let mut backup = lab.ledger(1);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);

    let late = Decision::NetworkKey {
        epoch: 9,
        commitment: Commitment([1; 32]),
    };
    lab.spread(1, &mut backup, late);
    for at in [0, 2] {
        assert_eq!((epoch(&lab, at), committed(&lab, at)), (3, 3), "at {at}");
    }
}

#[test]
fn a_lost_secret_is_replaced() {
    let mut lab = Lab::with_two_admins();
    let entries = commit_to(&lab, 7);
    for at in 0..3 {
        lab.deliver((at + 1) % 3, at, &entries);
    }
    lab.run(6 * SECOND);
    assert_eq!(epoch(&lab, 2), 1);
    assert!(
        lab.problems(2)
            .iter()
            .any(|problem| problem.contains("epoch 2"))
    );
    lab.run(SECRET_LOST_AFTER + 10 * SECOND);
    for at in 0..3 {
        assert_eq!(epoch(&lab, at), 3, "{at}");
        assert_eq!(secret(&mut lab, at), secret(&mut lab, 0));
    }
    assert!(lab.problems(2).is_empty());
}

#[test]
fn a_newcomer_gets_the_latest_secret_and_talks_to_all() {
    let mut lab = Lab::with(&["b"]);
    roll(&mut lab, "x");
    cut_off(&mut lab, 1);
    roll(&mut lab, "y");
    let n = lab.enrol("n");
    heal(&mut lab);
    lab.run(40 * SECOND);
    assert_eq!((epoch(&lab, n), epoch(&lab, 1)), (3, 3));
    assert!(lab.connected(n, 1) && lab.connected(n, 0));
}

/// The third machine is off, and has missed three secrets.
fn scattered_after_new_secrets() -> Lab {
    let mut lab = Lab::with(&["b", "c"]);
    lab.pause(2);
    (0..3).for_each(|n| roll(&mut lab, &format!("x{n}")));
    // All machines have moved.
    lab.carry(0, 70);
    lab.carry(1, 71);
    lab.carry(2, 72);
    lab.run(10 * SECOND);
    lab
}

#[test]
fn a_returning_node_calls_with_an_outdated_secret() {
    let mut lab = scattered_after_new_secrets();
    lab.restart(2);
    enter_dht(&mut lab);
    Store::default().run(&mut lab, 20);
    assert!(lab.connected(2, 0));
    assert_eq!(epoch(&lab, 2), 4);
}

#[test]
fn without_calls_a_returning_node_finds_only_an_anchor_in_the_dht() {
    let mut lab = scattered_after_new_secrets();
    for (is_anchor, rounds) in [(false, 40), (true, 200)] {
        lab.command(0, |node, _| {
            fixture::set_anchor(node.components_mut().peering, is_anchor)
        });
        lab.restart(2);
        enter_dht(&mut lab);
        let mut store = Store::default();
        store.is_jammed = true;
        for _ in 0..rounds {
            if lab.connected(2, 0) {
                break;
            }
            lab.command(0, |node, _| {
                fixture::set_anchor(node.components_mut().peering, is_anchor)
            });
            store.run(&mut lab, 8);
        }
        assert_eq!(lab.connected(2, 0), is_anchor);
    }
    assert_eq!(epoch(&lab, 2), 4);
    lab.run(20 * SECOND);
    assert!(
        lab.connected(2, 1),
        "the node must find the others through the anchor"
    );
}

#[test]
fn an_admin_that_another_has_revoked_without_the_root_key_still_gets_the_secret() {
    let mut lab = Lab::with_two_admins();
    lab.spread(1, &mut lab.ledger(1), revocation(lab.id(0)));
    lab.run(30 * SECOND);
    for at in 1..3 {
        assert_eq!(secret(&mut lab, at), secret(&mut lab, 0));
        assert!(lab.connected(0, at));
    }
}

#[test]
fn initiations_to_a_silent_peer_use_few_secrets_at_a_time() {
    let mut lab = Lab::with(&["b"]);
    // It answers knocks, but no initiation.
    let deaf = lab.remote(1);
    lab.lose(move |flight| {
        [flight.from, flight.to].contains(&deaf) && !nat::stun::looks_like_stun(&flight.bytes)
    });
    (0..4).for_each(|n| roll(&mut lab, &format!("x{n}")));
    lab.run(120 * SECOND);
    lab.forget_sent();
    lab.run(120 * SECOND);
    // The revoked nodes send initiations to it too, so count only the founder's.
    let [from, to] = [0, 1].map(|at| lab.remote(at));
    let is_initiation = |flight: &&Flight| {
        (flight.from, flight.to) == (from, to)
            && matches!(
                Datagram::parse(&flight.bytes),
                Some(Datagram::Initiation(_))
            )
    };
    let count = lab.sent().iter().filter(is_initiation).count();
    // One attempt every 30 s to 37.5 s, under the latest secret, the one that the peer last used,
    // and up to two more.
    assert!((4..=16).contains(&count), "{count}");
}
