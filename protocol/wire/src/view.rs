//! Messages by which nodes find neighbours: HyParView (Leitão, Pereira, Rodrigues, DSN 2007).
//!
//! Each node has a few neighbours, its active view, and knows some more members, its passive view.
//! These messages maintain both views. They keep the network connected, although no node knows more
//! than a few others.

use crate::NodeId;
use minicbor::{Decode, Encode};

/// Maximum number of members in a sample: the origin itself, three of its neighbours and four
/// members of its passive view, as in the paper.
pub const SAMPLE_MAX: usize = 8;

/// A member in a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Sampled {
    /// The member's id.
    #[n(0)]
    pub node: NodeId,
    /// The member's uptime: the number of binary digits of its minutes. It is unverified, so it
    /// must only influence preferences.
    #[n(1)]
    pub age: u8,
}

/// A message about views. Except for [`ViewMessage::Join`] and its answer, the messages are only
/// exchanged by nodes that are neighbours or of which one wants the other as a neighbour.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ViewMessage {
    /// The sender is new. The receiver becomes its neighbour and announces it to others.
    #[n(0)]
    Join,
    /// Announces a new node on a random walk. The last node of the walk becomes its neighbour.
    #[n(1)]
    ForwardJoin {
        /// The new node.
        #[n(0)]
        node: NodeId,
        /// The remaining number of steps.
        #[n(1)]
        ttl: u8,
    },
    /// Asks the receiver to become a neighbour. Between neighbours, it checks that both still are.
    #[n(2)]
    Neighbour {
        /// Whether the receiver must make room, because the sender has no neighbours or needs one
        /// outside its own neighbourhood.
        #[n(0)]
        is_high_priority: bool,
    },
    /// Answers a join or a neighbour message.
    #[n(3)]
    NeighbourAnswer {
        /// Whether the sender is now a neighbour of the receiver.
        #[n(0)]
        is_accepted: bool,
    },
    /// The sender is no longer a neighbour of the receiver.
    #[n(4)]
    Disconnect,
    /// A sample of members that the origin knows, sent on a random walk. The last node of the walk
    /// answers with a sample of the same size.
    #[n(5)]
    Shuffle {
        /// The node that started the shuffle.
        #[n(0)]
        origin: NodeId,
        /// The remaining number of steps.
        #[n(1)]
        ttl: u8,
        /// Members known to the origin, at most [`SAMPLE_MAX`].
        #[n(2)]
        sample: Vec<Sampled>,
    },
    /// Answers a shuffle. It returns along the path of the shuffle, because the answering node may
    /// have no session with the origin.
    #[n(6)]
    ShuffleAnswer {
        /// The node that started the shuffle.
        #[n(0)]
        origin: NodeId,
        /// Members known to the answering node, at most [`SAMPLE_MAX`].
        #[n(1)]
        sample: Vec<Sampled>,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::Message;
    use crate::{cbor, datagram};

    #[test]
    fn messages_round_trip_and_the_longest_fits_in_a_datagram() {
        let node = NodeId([7; 32]);
        let sample = vec![
            Sampled {
                node: NodeId([9; 32]),
                age: 255
            };
            SAMPLE_MAX
        ];
        for message in [
            ViewMessage::Join,
            ViewMessage::ForwardJoin { node, ttl: 6 },
            ViewMessage::Neighbour {
                is_high_priority: true,
            },
            ViewMessage::NeighbourAnswer { is_accepted: false },
            ViewMessage::Disconnect,
            ViewMessage::Shuffle {
                origin: node,
                ttl: u8::MAX,
                sample: sample.clone(),
            },
            ViewMessage::ShuffleAnswer {
                origin: node,
                sample,
            },
        ] {
            let message = Message::View(message);
            let bytes = cbor::encode(&message);
            assert!(bytes.len() + datagram::OVERHEAD <= datagram::SLOW_LENGTH_MAX);
            assert_eq!(cbor::decode(&bytes), Ok(message));
        }
    }
}
