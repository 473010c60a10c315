//! Networks from before the ledger. The Node does not read proofs, so here each one is an encoded
//! fact. The crate `migrate` tests the real ones.

use ledger::Legacy;
use minicbor::bytes::ByteVec;

/// Adds a proof and its fact, unless they are known.
///
/// # Panics
/// If the proof is not an encoded fact.
pub fn add_proof(legacy: &mut Legacy, proof: ByteVec) {
    if let Err(at) = legacy.proofs.binary_search(&proof) {
        let fact = wire::cbor::decode(&proof).expect("a proof is an encoded fact");
        legacy.facts.insert(at, fact);
        legacy.proofs.insert(at, proof);
    }
}

/// The legacy with these proofs; `None` if it has them all.
pub(crate) fn extended(known: &Legacy, proofs: &[ByteVec]) -> Option<Legacy> {
    let mut legacy = known.clone();
    for proof in proofs {
        add_proof(&mut legacy, proof.clone());
    }
    (legacy != *known).then_some(legacy)
}
