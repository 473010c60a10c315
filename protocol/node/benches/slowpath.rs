//! Operations that only the Node performs: handshakes and the verification of credentials.

use crate::pair::{Pair, memberships};
use divan::Bencher;
use divan::counter::ItemsCount;
use wire::Chain;
use wire::handshake::Suite;

/// From the initiation until both nodes are connected, have each other's records and send nothing
/// more. Includes the work of both sides.
#[divan::bench]
fn handshake(bencher: Bencher) {
    bencher
        .counter(ItemsCount::new(1usize))
        .with_inputs(|| Pair::strangers(Suite::Aes256Gcm))
        .bench_local_refs(Pair::connect);
}

/// Verifies the credential of the founder, with one signature, and of a member, with two.
#[divan::bench(args = [1, 2])]
fn verify_chain(bencher: Bencher, signatures: usize) {
    let memberships = memberships();
    let (_, network) = &memberships[signatures - 1];
    let id = network.id();
    let bytes = network.chain.encode();
    assert_eq!(Chain::verify(&bytes, &id).as_ref(), Ok(&network.chain));
    bencher
        .counter(ItemsCount::new(1usize))
        .bench_local(|| Chain::verify(divan::black_box(&bytes), &id));
}
