//! The messages with which two nodes exchange the entries of the ledger.
//!
//! Each node numbers its entries in the order in which it has stored them: its *log*. A peer reads
//! that log once, and skips what it already has. The crate `hopmesh-ledger` parses the entries.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::EntryId;

/// Maximum length of an entry in bytes, so that it fits in one datagram with its message.
pub const ENTRY_LENGTH_MAX: usize = 1150;
/// Maximum number of ids in a [`LedgerMessage::Want`], so that it fits in a datagram.
pub const HAVE_MAX: usize = 32;

/// A message about the ledger, exchanged by two nodes inside a session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum LedgerMessage {
    /// The state of the sender's log.
    #[n(0)]
    Status(#[n(0)] Status),
    /// Requests the receiver's log.
    #[n(1)]
    Want {
        /// The number of entries to skip.
        #[n(0)]
        from: u32,
        /// Entries that the sender has, with their ancestors; at most [`HAVE_MAX`].
        #[n(1)]
        have: Vec<EntryId>,
    },
    /// Requests an entry and its nearest ancestors, the latest first.
    #[n(2)]
    Fetch {
        #[n(0)]
        id: EntryId,
    },
    /// Encoded entries: new ones, or a part of the answer to a request.
    #[n(3)]
    Entries {
        #[n(0)]
        entries: Vec<ByteVec>,
        /// Whether this is the last part of an answer.
        #[n(1)]
        is_last: bool,
        /// In the answer to a [`LedgerMessage::Want`], the numbers of entries before and after this
        /// part of the log.
        #[n(2)]
        span: Option<(u32, u32)>,
    },
}

/// The state of a node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Status {
    /// Its end.
    #[n(0)]
    pub end: LogPosition,
    /// The first 16 bytes of SHA-256 over the ids of the entries that no other entry names, in
    /// ascending order. Nodes with the same digest have the same entries.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub digest: [u8; 16],
    /// Whether the receiver should answer with its own status.
    #[n(2)]
    pub is_request: bool,
    /// How far the sender has read the receiver's log.
    #[n(3)]
    pub read: Option<LogPosition>,
}

/// A position in a node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct LogPosition {
    /// A random number, chosen at each start of that node. A restored log has other positions.
    #[n(0)]
    pub run: u32,
    /// The number of entries before the position.
    #[n(1)]
    pub length: u32,
}
