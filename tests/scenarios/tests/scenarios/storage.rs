//! A change of the ledger or of the records writes about its own size.

use crate::lab::{Disk, Lab};
use component::state::StateFile;
use directory::state::{decode_records, encode_records};
use ledger::Ledger;
use membership::state::decode_ledger;
use std::time::Duration;
use wire::ledger::ENTRY_LENGTH_MAX;
use wire::record::RECORD_LENGTH_MAX;
use wire::{Kind, Record};

const SECOND: Duration = Duration::from_secs(1);

fn lab() -> Lab {
    let mut lab = Lab::with(&["b", "c", "d", "e", "f", "g", "h"]);
    lab.run(5 * SECOND);
    for at in 0..lab.machines().len() {
        lab[at].outputs.writes.clear();
    }
    lab
}

/// The offset and the size of each write of a file.
fn writes(lab: &Lab, at: usize, wanted: StateFile) -> Vec<(usize, usize)> {
    let all = lab[at].outputs.writes.iter();
    let of_file = all.filter(|(file, ..)| *file == wanted);
    of_file.map(|(_, offset, size)| (*offset, *size)).collect()
}

fn rename(lab: &mut Lab, name: &str) {
    let name = name.parse().unwrap();
    lab.command(0, |node, now| {
        node.membership_mut().rename(Some("b"), name, now)
    })
    .unwrap();
    lab.run(2 * SECOND);
}

fn publish_endpoint(lab: &mut Lab, number: usize) {
    let endpoints = vec![format!("host{number}.example.org:7000").parse().unwrap()];
    lab.command(1, |node, _| {
        node.peering_mut().handle_endpoints(endpoints);
    });
    lab.run(5 * SECOND);
}

fn assert_files_are_current(lab: &Lab, at: usize) {
    let files = &lab[at].disk.files;
    let stored = decode_ledger(files[&StateFile::Ledger].clone()).unwrap();
    let ledger = lab.ledger(at);
    let restored = Ledger::restore(ledger.scope().clone(), &stored);
    assert_eq!(restored.stored(), ledger.stored());

    let stored = decode_records(&files[&StateFile::Records]).unwrap();
    let held = lab.node(at).components().directory.registry().for_file();
    assert!(stored.records.iter().eq(held));
}

#[test]
fn an_entry_is_appended_also_after_a_restart() {
    let mut lab = lab();
    for at in [0, 2] {
        lab.restart(at);
    }
    lab.run(5 * SECOND);
    rename(&mut lab, "nas");

    for at in [0, 2] {
        let written = writes(&lab, at, StateFile::Ledger);
        assert!(
            matches!(written[..], [(1.., ..ENTRY_LENGTH_MAX)]),
            "{written:?}"
        );
        assert_files_are_current(&lab, at);
    }
}

#[test]
fn records_are_appended_until_most_are_dead() {
    let mut lab = lab();
    let live = lab
        .node(0)
        .components()
        .directory
        .registry()
        .count_for_file();
    for number in 0..3 * live {
        publish_endpoint(&mut lab, number);
        assert_files_are_current(&lab, 0);
    }

    let written = writes(&lab, 0, StateFile::Records);
    let (whole, appended): (Vec<_>, Vec<_>) = written.iter().partition(|(offset, _)| *offset == 0);
    let sizes = appended.into_iter().map(|(_, size): (usize, usize)| size);
    assert!(sizes.max().unwrap() < RECORD_LENGTH_MAX, "{written:?}");
    assert!((2..=3).contains(&whole.len()), "{written:?}");
}

#[test]
fn a_removed_record_leaves_the_file() {
    let mut lab = lab();
    let id = lab.id(1);
    publish_endpoint(&mut lab, 0);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(5 * SECOND);

    assert_files_are_current(&lab, 2);
    let stored = decode_records(&lab[2].disk.files[&StateFile::Records]).unwrap();
    let is_gone = |it: &Record| it.body().owner == id && it.body().kind == Kind::Endpoints;
    assert!(!stored.records.iter().any(is_gone));
}

#[test]
fn files_are_replaced_after_a_failed_write_or_if_they_were_changed() {
    let mut lab = lab();
    lab.set_disk(2, Disk::Fails);
    lab[3].disk.files.remove(&StateFile::Ledger);
    lab[3].disk.files.remove(&StateFile::Records);
    rename(&mut lab, "nas");
    publish_endpoint(&mut lab, 0);
    lab.set_disk(2, Disk::Works);
    lab.run(10 * SECOND);

    for at in [2, 3] {
        assert!(matches!(writes(&lab, at, StateFile::Ledger)[..], [(0, _)]));
        assert_files_are_current(&lab, at);
    }
}

#[test]
fn the_signatures_of_stored_records_are_not_verified_again() {
    let lab = lab();
    let registry = lab.node(0).components().directory.registry();
    let record = registry.of_owner(Kind::Member, lab.id(1)).next().unwrap();
    let network = lab.ledger(0).scope().network();
    let chain = lab.network(1).chain.encode();

    // A chain ends with a signature, and so does a record.
    let mut bytes = record.bytes().to_vec();
    let start = bytes.windows(chain.len()).position(|it| it == chain);
    bytes[start.unwrap() + chain.len() - 1] ^= 1;
    Record::verify(&bytes).unwrap_err();

    let file = encode_records([Record::restore(&bytes).unwrap()].iter());
    let stored = decode_records(&file).unwrap().records.remove(0);
    stored.content(&network).unwrap_err();
    stored.accepted_content(&network).unwrap();
}
