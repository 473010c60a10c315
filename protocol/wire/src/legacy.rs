//! The messages with which machines that were converted from version 0.2 exchange the proofs of
//! decisions that the ledger lacks. A proof is opaque here.
//!
//! ```text
//! Offer ─▶              repeated until it is answered with `Done`
//!       ◀─ Want 0
//! Proof 0 ─▶
//!       ◀─ Want 1 …
//! Proof n, empty ─▶
//!       ◀─ Done
//! ```

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// One step of the exchange.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum LegacyMessage {
    /// The sender has facts that the root key has not signed.
    #[n(0)]
    Offer {
        /// Identifies its facts.
        #[n(0)]
        digest: u64,
    },
    /// Requests one proof.
    #[n(1)]
    Want {
        /// Its position in the receiver's list.
        #[n(0)]
        index: u16,
    },
    /// Answers [`LegacyMessage::Want`].
    #[n(2)]
    Proof {
        /// The requested position.
        #[n(0)]
        index: u16,
        /// The proof; empty after the last one.
        #[n(1)]
        proof: ByteVec,
    },
    /// The sender needs nothing more of an offer.
    #[n(3)]
    Done {
        /// The digest of the offer.
        #[n(0)]
        digest: u64,
    },
}
