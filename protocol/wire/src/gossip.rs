//! Messages that broadcast new records along a tree: Plumtree (Leitão, Pereira, Rodrigues,
//! "Epidemic Broadcast Trees", SRDS 2007).
//!
//! A node sends a new record to some neighbours and only announces it to the others. A node that
//! receives a record twice prunes the second link, so that this sender only announces records from
//! then on. A node that receives an announcement but not the record requests it and restores the
//! link. The remaining links form a tree that repairs itself.

use crate::control::HaveEntry;
use minicbor::{Decode, Encode};

/// Maximum number of records in a message, so that it fits in a datagram.
pub const OFFER_MAX: usize = 60;

/// A message about new records.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum GossipMessage {
    /// Announces records that the sender has (IHave in the paper); at most [`OFFER_MAX`].
    #[n(0)]
    IHave {
        /// Key hashes and sequences of the records.
        #[n(0)]
        have: Vec<HaveEntry>,
    },
    /// Requests these records, and all new records from now on; at most [`OFFER_MAX`].
    #[n(1)]
    Graft {
        /// Records that were announced but have not arrived.
        #[n(0)]
        have: Vec<HaveEntry>,
    },
    /// The sender receives records from other neighbours. The receiver should only announce them.
    #[n(2)]
    Prune,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::Message;
    use crate::{cbor, datagram};

    #[test]
    fn messages_round_trip_and_the_longest_fits_in_a_datagram() {
        let have = HaveEntry {
            key: u64::MAX,
            sequence: u64::MAX,
        };
        let have = vec![have; OFFER_MAX];
        let offer = GossipMessage::IHave { have: have.clone() };
        for message in [offer, GossipMessage::Graft { have }, GossipMessage::Prune] {
            let message = Message::Gossip(message);
            let bytes = cbor::encode(&message);
            assert!(bytes.len() + datagram::OVERHEAD <= datagram::SLOW_LENGTH_MAX);
            assert_eq!(cbor::decode(&bytes), Ok(message));
        }
    }
}
