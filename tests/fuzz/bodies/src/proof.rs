//! Fuzzes the proofs of decisions from before the ledger. The corpus has records of version 0.2.

use ledger::{Ledger, Legacy};

use crate::{entry, world};

/// A proof that counts is kept, and counts only once.
pub(crate) fn proof(bytes: &[u8]) -> bool {
    let (own, ledger) = (world::node(&world::member()), Ledger::new(entry::scope()));
    let proofs = [bytes.to_vec().into()];
    let Some(legacy) = migrate::extend(&Legacy::default(), &proofs, own, &ledger) else {
        return false;
    };
    assert_eq!(legacy.proofs.len(), 1);
    assert_eq!(migrate::extend(&legacy, &proofs, own, &ledger), None);
    true
}
