//! Epochs of the network secret. An entry commits to a secret without containing it; the secret
//! itself is only sent inside sessions.

use crate::secret::sha256;
use crate::{Commitment, NetworkId, NetworkSecret};
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

/// Domain separation for commitments.
const COMMITMENT_LABEL: &[u8] = b"hopmesh epoch ";

impl Commitment {
    /// Commits to a network's secret and its epoch number.
    #[must_use]
    pub fn of(network: &NetworkId, secret: &NetworkSecret) -> Self {
        Self(sha256(&[
            COMMITMENT_LABEL,
            &network.0,
            &secret.epoch().to_le_bytes(),
            secret.bytes(),
        ]))
    }
}

/// A message about the network secret, exchanged by two members inside a session.
#[derive(Clone, PartialEq, Eq, Encode, Decode, derive_more::Debug)]
pub enum EpochMessage {
    /// Requests the secret. The sender holds the entry of this epoch but not its secret.
    #[n(0)]
    #[debug("Ask({commitment:?})")]
    Ask {
        /// The commitment in the entry.
        #[n(0)]
        commitment: Commitment,
    },
    /// The secret. The receiver accepts it only if it holds an entry that commits to it.
    #[n(1)]
    #[debug("Secret(epoch {epoch})")]
    Secret {
        /// The epoch number.
        #[n(0)]
        epoch: u32,
        #[n(1)]
        secret: ByteArray<32>,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;
    use crate::control::Message;

    #[test]
    fn a_commitment_depends_on_network_epoch_and_secret() {
        let of = |network: u8, epoch, secret: u8| {
            Commitment::of(
                &NetworkId([network; 16]),
                &NetworkSecret::new(epoch, [secret; 32]),
            )
        };
        assert_eq!(of(1, 2, 3), of(1, 2, 3));
        for other in [of(2, 2, 3), of(1, 3, 3), of(1, 2, 4)] {
            assert_ne!(of(1, 2, 3), other);
        }
    }

    #[test]
    fn messages_round_trip_and_debug_shows_no_secret() {
        let secret = EpochMessage::Secret {
            epoch: 7,
            secret: [0xab; 32].into(),
        };
        assert_eq!(format!("{secret:?}"), "Secret(epoch 7)");
        for message in [
            EpochMessage::Ask {
                commitment: Commitment([1; 32]),
            },
            secret,
        ] {
            let message = Message::Epoch(message);
            assert_eq!(cbor::decode(&cbor::encode(&message)), Ok(message));
        }
    }
}
