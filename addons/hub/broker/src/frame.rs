//! The messages between the brokers of two hubs.
//!
//! A link message is a CBOR sequence: the sender's mesh clock in microseconds, then any number of
//! [`Frame`]s. A variant is `[number, [fields]]`, and a struct is an array. Receivers ignore
//! additional fields, and close the link on anything else that they cannot parse. All times in a
//! message are by the sender's mesh clock.
//!
//! Each side starts with `Hello`, an `Interest` for each filter, and a `Barrier`. After the other
//! side's `Hello`, it resends its unacknowledged items, lists its wills and offers its retained
//! messages. A link is silent unless there are messages, changes of subscriptions, unfinished jobs
//! or wills.

use hub_engine::NodeId;
use minicbor::{Decode, Encode};

use crate::limits::{MESSAGE_OVERHEAD, Time};
use crate::message::Message;
use crate::will::Will;

#[derive(Encode, Decode)]
pub(crate) enum Frame<'a> {
    /// The sender's epoch and its latest sequence number. The epoch is the random start of these
    /// numbers, and changes when the sender has lost its queue. The filters up to the next
    /// `Barrier` replace all earlier ones. `Hello` is sent again when the policy changes.
    #[n(0)]
    Hello(#[n(0)] u64, #[n(1)] u64),
    /// The sender's subscribers of a filter.
    #[n(1)]
    Interest(#[b(0)] &'a str, #[n(1)] Interest),
    /// Requests an [`Item::Confirm`] with this number. Numbers increase.
    #[n(2)]
    Barrier(#[n(0)] u64),
    /// An item with its sequence number. Numbers increase, with gaps. The receiver ignores an item
    /// whose number does not increase.
    #[n(3)]
    Item(#[n(0)] u64, #[n(1)] Item),
    /// Acknowledges all items up to a sequence number. Their effects are on disk.
    #[n(4)]
    Ack(#[n(0)] u64),
    /// The sender is waiting for outcomes. The receiver returns the jobs that a connected member on
    /// another hub can take, because such a member may have connected while the jobs were in
    /// flight.
    #[n(5)]
    Probe,
    /// Requests an [`Item::Copy`] of a topic that was offered.
    #[n(6)]
    Want(#[b(0)] &'a str),
    /// Shows that the sender is alive, and carries its clock.
    #[n(7)]
    Heartbeat,
}

#[derive(Clone, Copy, Default, Encode, Decode)]
pub(crate) struct Interest {
    /// The number of sessions. 0 removes the filter.
    #[n(0)]
    pub sessions: u16,
    /// For a shared subscription, the number of sessions with a connection.
    #[n(1)]
    pub connected: u16,
    /// The longest expiry interval of the sessions that subscribe with QoS 1 or 2. Stored ones
    /// may lack it.
    #[cbor(n(2), default)]
    pub expiry_s: u32,
}

/// An entry in the queue for another hub.
#[derive(Clone, Encode, Decode)]
pub(crate) enum Item {
    /// A new message for all subscriptions that are not shared, with its clock if it is retained.
    #[n(0)]
    Publish(#[n(0)] Message, #[n(1)] Option<Time>),
    /// The sender knows all filters before this barrier, and has offered or sent its retained
    /// messages.
    #[n(2)]
    Confirm(#[n(0)] u64),
    /// A message for one member of a shared subscription, and whether that member may be
    /// disconnected.
    #[n(3)]
    Job(#[n(0)] Message, #[n(1)] String, #[n(2)] bool),
    /// The outcome of the job with this sequence number, if its QoS is 1 or 2.
    #[n(4)]
    Outcome(#[n(0)] u64, #[n(1)] Outcome),
    /// The sender has this version of a topic's retained message.
    #[n(5)]
    Offer(#[n(0)] String, #[n(1)] Rank),
    /// A retained message or tombstone from any hub.
    #[n(6)]
    Copy(#[n(0)] Message, #[n(1)] Provenance),
    /// The will of one of the sender's clients.
    #[n(7)]
    Will(#[n(0)] Will),
    /// The will with this number is cancelled or has been published.
    #[n(8)]
    WillEnded(#[n(0)] u64),
    /// The numbers of all of the sender's wills. Any others have ended.
    #[n(9)]
    Wills(#[n(0)] Vec<u64>),
}

/// The order of the retained messages of one topic: the clock, and then a hash of the origin's node
/// ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Rank(#[n(0)] pub Time, #[n(1)] pub u32);

/// The publication of a retained message.
#[derive(Clone, Encode, Decode)]
pub(crate) struct Provenance {
    /// The publisher's hub.
    #[n(0)]
    pub origin: NodeId,
    #[n(1)]
    pub clock: Time,
    /// Whether the message is a will that another hub has published because the origin was silent.
    #[n(2)]
    pub is_presumed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Outcome {
    /// A member has acknowledged the job, or it was dropped and counted.
    #[n(0)]
    Finished,
    /// The member has disconnected.
    #[n(1)]
    Returned,
    /// No member could take the job.
    #[n(2)]
    Refused,
}

impl Item {
    /// The message that the item delivers to subscribers.
    pub(crate) fn message(&self) -> Option<&Message> {
        match self {
            Self::Publish(message, _) | Self::Job(message, ..) | Self::Copy(message, _) => {
                Some(message)
            }
            Self::Confirm(_)
            | Self::Outcome(..)
            | Self::Offer(..)
            | Self::Will(_)
            | Self::WillEnded(_)
            | Self::Wills(_) => None,
        }
    }

    /// The message of a `Publish` or `Job`. Dropping it is a loss, whereas retained copies are
    /// offered again.
    pub(crate) fn publication(&self) -> Option<&Message> {
        self.message()
            .filter(|_| matches!(self, Self::Publish(..) | Self::Job(..)))
    }

    /// See [`Message::rebase`].
    pub(crate) fn rebase(mut self, then: Time, now: Time) -> Self {
        if then != now
            && let Self::Publish(message, _) | Self::Job(message, ..) | Self::Copy(message, _) =
                &mut self
        {
            *message = message.clone().rebase(then, now);
        }
        self
    }

    /// Whether the item is stored, acknowledged, and resent on the next link if necessary.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "each link starts the other exchanges again"
    )]
    pub(crate) fn is_reliable(&self) -> bool {
        match self {
            Self::Publish(message, _) => message.qos > 0 || message.will.is_some(),
            Self::Job(message, ..) => message.qos > 0,
            Self::Outcome(..) => true,
            _ => false,
        }
    }

    /// The memory that the item needs, in bytes.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other items have a message or a few numbers"
    )]
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Offer(topic, _) => MESSAGE_OVERHEAD + topic.len(),
            Self::Will(will) => will.message.size(),
            Self::Wills(numbers) => MESSAGE_OVERHEAD + size_of_val(numbers.as_slice()),
            _ => self
                .message()
                .map_or(MESSAGE_OVERHEAD, |message| message.size()),
        }
    }
}
