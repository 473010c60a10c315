//! Verifies that an address record comes from a member, or a datagram from a DHT node that we
//! queried or from an address at which we knocked.
//!
//! The number of datagrams that pass is limited, so that a flood of replayed address records leaves
//! room for handshakes.

use crate::drops::DropReason;
use crate::limits::EARLIER_HANDED_OVER_MAX;
use crate::node::KnockToken;
use crate::tables::Tables;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use wire::address_record::SealKey;
use wire::datagram::{AddressRecordMessage, AddressRecordStage};

/// Address records that workers may queue each time before the Node runs: a fraction of their
/// channel's capacity.
const HANDED_OVER_MAX: u32 = 16;

/// The current keys, and a counter for queued datagrams.
pub(crate) struct AddressRecordLimiter {
    /// Keys of queries, under the current and previous network secrets, in the order of
    /// [`crate::Secrets::all`].
    pub(crate) asks: Vec<SealKey>,
    /// Keys of the replies to our latest queries.
    pub(crate) answers: Vec<SealKey>,
    /// DHT nodes that we asked for our reflexive address.
    pub(crate) servers: Vec<SocketAddr>,
    /// Recognizes the answers to our knocks.
    pub(crate) knocks: KnockToken,
    /// Reset each time the Node runs.
    pub(crate) handed_over: Arc<AtomicU32>,
}

impl AddressRecordLimiter {
    /// Verifies that an address record comes from a member, and that the limit allows it.
    pub(crate) fn admit(&self, message: &AddressRecordMessage<'_>) -> Result<(), DropReason> {
        let keys = match message.stage {
            AddressRecordStage::Ask => &self.asks[..],
            AddressRecordStage::Answer => &self.answers,
            // Beacons are only received by the multicast socket.
            AddressRecordStage::Beacon => &[],
        };
        match keys.iter().position(|key| opens(key, message)) {
            None => Err(DropReason::BadMac1),
            Some(place) if place > 0 && message.stage == AddressRecordStage::Ask => {
                self.take_room(EARLIER_HANDED_OVER_MAX)
            }
            Some(_) => self.take_room(HANDED_OVER_MAX),
        }
    }

    /// Whether this may be the reply of a DHT node that we queried or the answer to a knock, and
    /// the limit allows it.
    pub(crate) fn admit_server(
        &self,
        from: Option<SocketAddr>,
        bytes: &[u8],
    ) -> Result<(), DropReason> {
        let is_bencoded =
            bytes.first() == Some(&b'd') && bytes.len() <= wire::bep5::ANSWER_LENGTH_MAX;
        let is_of_server = is_bencoded && from.is_some_and(|from| self.servers.contains(&from));
        if is_of_server || self.knocks.is_in(bytes) {
            self.take_room(HANDED_OVER_MAX)
        } else {
            Err(DropReason::Unknown)
        }
    }

    fn take_room(&self, most: u32) -> Result<(), DropReason> {
        let is_free = self.handed_over.fetch_add(1, Relaxed) < most;
        if is_free {
            Ok(())
        } else {
            Err(DropReason::AddressRecordFlood)
        }
    }
}

impl Tables {
    /// Whether a STUN message answers a request of the Node, and so belongs to
    /// [`crate::fastpath::inbound`].
    #[must_use]
    pub fn expects_stun(&self, datagram: &[u8]) -> bool {
        self.address_records.knocks.is_in(datagram)
    }
}

/// Whether a message was sealed with this key.
pub(crate) fn opens(key: &SealKey, message: &AddressRecordMessage<'_>) -> bool {
    key.mark() == message.mark && key.opens(message.sealed)
}
