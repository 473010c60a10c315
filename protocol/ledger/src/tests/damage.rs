//! Ledgers that are salvaged from damaged files.

use super::*;
use crate::StoredLedger;

/// A ledger that ends with a revocation, and its file.
fn with_a_revocation() -> (View, Vec<u8>) {
    let mut view = View::empty();
    view.promote("a");
    view.admit("a", "laptop");
    view.admit("a", "web");
    view.revoke("a", "laptop");
    let file = view.stored().into_bytes();
    (view, file)
}

fn salvaged(files: &[Vec<u8>]) -> View {
    let stored = StoredLedger::salvage(files, &scope().network());
    View {
        ledger: Ledger::restore(scope(), &stored),
        clock_s: NOW_S,
    }
}

fn flipped(file: &[u8], at: usize) -> Vec<u8> {
    let mut file = file.to_vec();
    file[at] ^= 1;
    file
}

#[test]
fn a_flipped_bit_loses_only_its_own_entry_and_a_peer_can_replace_that() {
    let (whole, file) = with_a_revocation();
    for at in 0..file.len() {
        let file = flipped(&file, at);
        let is_hit = |entry: &Entry| {
            let encoded = entry.encode();
            !file.windows(encoded.len()).any(|it| *it == **encoded)
        };

        let mut view = salvaged(std::slice::from_ref(&file)).restarted();
        assert!(view.is_in_doubt(), "byte {at}");
        whole
            .entries()
            .filter(is_hit)
            .for_each(|it| view.receive(&it));
        view.ledger.attach();

        assert!(!view.has_detached(), "byte {at}");
        assert_eq!(view.full_verdict(), whole.full_verdict(), "byte {at}");
    }
}

#[test]
fn two_damaged_files_complete_each_other() {
    let (whole, file) = with_a_revocation();
    let view = salvaged(&[flipped(&file, 100), flipped(&file, file.len() - 100)]);
    assert_eq!(view.full_verdict(), whole.full_verdict());
}

#[test]
fn only_the_detached_removals_of_admins_are_repeated() {
    let (mut whole, _) = with_a_revocation();
    let lost = whole.admit("a", "db");
    whole.admit("a", "mail");
    whole.revoke("laptop", "mail");
    let revocation = whole.revoke("a", "web");
    let kept = whole.entries().filter(|it| it.id() != lost);
    let file = StoredLedger::of(kept.map(|it| it.encode())).into_bytes();

    let removals = salvaged(&[file]).detached_removals();
    assert_eq!(removals, [whole.decision(&revocation).unwrap()]);
}

#[test]
fn a_salvaged_ledger_holds_its_void_removals() {
    let mut view = View::founded();
    view.admit("a", "laptop");
    let mut root = view.clone();
    view.revoke("b", "laptop");
    root.demote("b");
    view.learn(&root);
    assert!(root.accepts("laptop") && !view.accepts("laptop"));

    assert!(!salvaged(&[view.stored().into_bytes()]).accepts("laptop"));
}
