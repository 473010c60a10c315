//! Verifies that an address record comes from a member, or that a datagram answers our knock.
//!
//! The number of datagrams that pass is limited, so that a flood of replayed address records leaves
//! room for handshakes.

use crate::drops::DropReason;
use crate::knock_token::KnockToken;
use crate::limits::EARLIER_HANDED_OVER_MAX;
use crate::tables::Tables;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use wire::address_record::SealKey;
use wire::datagram::{AddressRecordMessage, AddressRecordStage};

/// Address records that workers may queue each time before the Node runs: a fraction of their
/// channel's capacity.
const HANDED_OVER_MAX: u32 = 16;

/// The current keys, and a counter for queued datagrams.
pub struct AddressRecordLimiter {
    /// Keys of queries, under the current and previous network secrets, in the order of
    /// [`keys::Secrets::all`].
    pub asks: Vec<SealKey>,
    /// Keys of the replies to our latest queries.
    pub answers: Vec<SealKey>,
    /// Recognize the answers to our knocks: at absent peers, and in meetings.
    pub knocks: [KnockToken; 2],
    /// Reset each time the Node runs.
    pub handed_over: Arc<AtomicU32>,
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

    /// Verifies that a datagram answers a knock, and that the limit allows it.
    pub(crate) fn admit_knock_answer(&self, bytes: &[u8]) -> Result<(), DropReason> {
        if self.answers_knock(bytes) {
            self.take_room(HANDED_OVER_MAX)
        } else {
            Err(DropReason::Unknown)
        }
    }

    fn answers_knock(&self, datagram: &[u8]) -> bool {
        self.knocks.iter().any(|token| token.is_in(datagram))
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
    /// [`crate::inbound`].
    #[must_use]
    pub fn expects_stun(&self, datagram: &[u8]) -> bool {
        self.address_records.answers_knock(datagram)
    }
}

/// Whether a message was sealed with this key.
pub fn opens(key: &SealKey, message: &AddressRecordMessage<'_>) -> bool {
    key.mark() == message.mark && key.opens(message.sealed)
}
