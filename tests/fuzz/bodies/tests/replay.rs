//! Checks that the corpus is complete and up to date, and that neither it nor damaged variants
//! break a guarantee.
//!
//! After a change to the formats, run `HOPMESH_WRITE_CORPUS=1 cargo test -p hopmesh-fuzz-bodies`.
//! Inputs found by a fuzzer stay next to the generated ones and are tested in the same way.

use fuzz_bodies::corpus::corpus;
use fuzz_bodies::{Body, TARGETS, body};
use sample::sample;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use wire::SplitMix64;

fn fuzz() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}

fn names_in(folder: &str) -> BTreeSet<String> {
    let entries = std::fs::read_dir(fuzz().join(folder)).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// Runs a fuzz function and reports the input that made it panic.
fn run(body: Body, what: &str, bytes: &[u8]) {
    let outcome = std::panic::catch_unwind(|| body(bytes));
    assert!(
        outcome.is_ok(),
        "{what} violates an invariant: {bytes:02x?}"
    );
}

#[test]
fn the_committed_corpus_matches_the_generated_one() {
    let writes = std::env::var_os("HOPMESH_WRITE_CORPUS").is_some();
    for (target, name, bytes) in corpus() {
        let path = fuzz().join("corpus").join(target).join(name);
        if writes {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, &bytes).unwrap();
        }
        let read = std::fs::read(&path).unwrap_or_else(|e| panic!("{target}/{name}: {e}"));
        assert!(
            read == bytes,
            "{target}/{name} is outdated: rerun with HOPMESH_WRITE_CORPUS=1"
        );
    }
}

#[test]
fn corpus_entries_pass_the_parsers_unless_marked_as_refused() {
    for (target, name, bytes) in corpus() {
        assert_eq!(
            body(target)(&bytes),
            !name.starts_with("refused-"),
            "{target}/{name}"
        );
    }
}

#[test]
fn every_body_has_a_target_and_a_corpus() {
    let known: BTreeSet<String> = TARGETS.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(names_in("corpus"), known);
    let files: BTreeSet<String> = known.iter().map(|name| format!("{name}.rs")).collect();
    assert_eq!(names_in("fuzz_targets"), files);
    let manifest = std::fs::read_to_string(fuzz().join("Cargo.toml")).unwrap();
    for name in &known {
        assert!(
            manifest.contains(&format!("name = \"{name}\"\n")),
            "tests/fuzz/Cargo.toml has no {name}"
        );
        let source =
            std::fs::read_to_string(fuzz().join(format!("fuzz_targets/{name}.rs"))).unwrap();
        assert!(
            source.contains(&format!("body(\"{name}\")")),
            "{name}.rs must run the body of that name"
        );
    }
}

#[test]
fn the_corpus_and_its_damaged_variants_keep_the_invariants() {
    for &(target, body) in TARGETS {
        for name in names_in(&format!("corpus/{target}")) {
            let what = format!("{target}/{name}");
            let bytes = std::fs::read(fuzz().join("corpus").join(target).join(&name)).unwrap();
            run(body, &what, &bytes);
            for length in 0..bytes.len() {
                run(body, &format!("{what} cut to {length}"), &bytes[..length]);
            }
            let masks = |at| [0x01, 0x80, 0xff].into_iter().cycle().skip(at % 3).take(3);
            let flips = |at| sample(masks(at)).map(move |flip| (at, flip));
            for (at, flip) in (0..bytes.len()).flat_map(flips) {
                let mut damaged = bytes.clone();
                damaged[at] ^= flip;
                run(
                    body,
                    &format!("{what} with byte {at} flipped by {flip:#x}"),
                    &damaged,
                );
            }
            run(
                body,
                &format!("{what} and a byte"),
                &[&bytes[..], &[0]].concat(),
            );
        }
    }
}

#[test]
fn arbitrary_packet_batches_keep_the_invariants() {
    let mut random = SplitMix64::new(7);
    let mut rng = |sides: usize| random.below(sides);
    let batches: Vec<Vec<u8>> = corpus()
        .into_iter()
        .filter(|(target, ..)| *target == "merge")
        .map(|(.., bytes)| bytes)
        .collect();
    let mut joined = 0;
    for _ in 0..4000 {
        let mut bytes = Vec::new();
        for _ in 0..1 + rng(40) {
            if bytes.is_empty() || rng(6) == 0 {
                // The first packet of a batch: flags, length and data.
                let segment_batch = &batches[rng(batches.len())];
                bytes.extend(
                    &segment_batch[..3 + usize::from(u16::from_le_bytes([
                        segment_batch[1],
                        segment_batch[2],
                    ]))],
                );
            }
            // The next packet. It is mostly correct, but sometimes a checksum is left out or a byte
            // is changed.
            let flags = if rng(3) == 0 { rng(16) as u8 | 8 } else { 14 };
            let changes: Vec<u8> = match rng(4) {
                0 => vec![rng(60) as u8, 1 << rng(8)],
                _ => vec![],
            };
            bytes.extend([flags, changes.len() as u8, 0]);
            bytes.extend(changes);
        }
        joined += u32::from(body("merge")(&bytes));
    }
    assert!(
        joined > 2000,
        "most batches must be coalesced, but only {joined} of 4000 were"
    );
}

#[test]
fn datagrams_and_packets_of_every_length_keep_the_invariants() {
    for first in [0x45, 0x60, 0xa1, 0xa2, 0xa3, 0xa4, 0xa5, 0xa6, 0xa7, 0xa8] {
        let mut bytes = vec![0; 65_507];
        SplitMix64::new(1).fill(&mut bytes);
        bytes[..4].copy_from_slice(&[first, 1, 0, 0]);
        for length in 0..=bytes.len() {
            body("datagram")(&bytes[..length]);
            body("packet")(&bytes[..length]);
        }
    }
}
