//! The messages between the brokers of two hubs.
//!
//! A link message is a CBOR sequence: the sender's clock in microseconds since 1970, then any number of [`Frame`]s. A
//! variant is `[number, [fields]]`, and a struct is an array. Receivers ignore additional fields, and close the link
//! on anything else that they cannot parse. All times in a message are by the sender's clock.
//!
//! Each side starts with `Hello`, an `Interest` for each filter, and a `Barrier`. It then resends its unacknowledged
//! items. A link is silent unless there are messages, changes of subscriptions or unfinished jobs.

use minicbor::{Decode, Encode};

use crate::limits::{MESSAGE_OVERHEAD, Time};
use crate::message::Message;

#[derive(Encode, Decode)]
pub(crate) enum Frame<'a> {
    /// The sender's epoch: the random start of its sequence numbers, which changes when the sender has lost
    /// its queue. The filters up to the next `Barrier` replace all earlier ones. `Hello` is sent again when
    /// the policy changes.
    #[n(0)]
    Hello(#[n(0)] u64),
    /// The sender's subscribers of a filter. A new filter also requests its retained messages.
    #[n(1)]
    Interest(#[b(0)] &'a str, #[n(1)] Interest),
    /// Requests an [`Item::Confirm`] with this number. Numbers increase.
    #[n(2)]
    Barrier(#[n(0)] u64),
    /// An item with its sequence number. Numbers increase, with gaps. The receiver ignores an item whose
    /// number does not increase.
    #[n(3)]
    Item(#[n(0)] u64, #[n(1)] Item),
    /// Acknowledges all items up to a sequence number.
    #[n(4)]
    Ack(#[n(0)] u64),
    /// The sender is waiting for outcomes. The receiver returns the jobs that a connected member on another
    /// hub can take, because such a member may have connected while the jobs were in flight.
    #[n(5)]
    Probe,
}

#[derive(Clone, Copy, Default, Encode, Decode)]
pub(crate) struct Interest {
    /// The number of sessions. 0 removes the filter.
    #[n(0)]
    pub sessions: u16,
    /// For a shared subscription, the number of sessions with a connection.
    #[n(1)]
    pub connected: u16,
}

/// An entry in the queue for another hub.
#[derive(Clone, Encode, Decode)]
pub(crate) enum Item {
    /// A new message for all subscriptions that are not shared, with its clock if it is retained.
    #[n(0)]
    Publish(#[n(0)] Message, #[n(1)] Option<Time>),
    /// A requested retained message or tombstone that was published at the sender, with its clock.
    #[n(1)]
    Retained(#[n(0)] Message, #[n(1)] Time),
    /// The sender knows all filters before this barrier, and has sent their retained messages.
    #[n(2)]
    Confirm(#[n(0)] u64),
    /// A message for one member of a shared subscription, and whether that member may be disconnected.
    #[n(3)]
    Job(#[n(0)] Message, #[n(1)] String, #[n(2)] bool),
    /// The outcome of the job with this sequence number, if its QoS is 1 or 2.
    #[n(4)]
    Outcome(#[n(0)] u64, #[n(1)] Outcome),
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
    pub(crate) fn message(&self) -> Option<&Message> {
        match self {
            Self::Publish(message, _) | Self::Retained(message, _) | Self::Job(message, ..) => Some(message),
            Self::Confirm(_) | Self::Outcome(..) => None,
        }
    }

    /// See [`Message::rebase`].
    pub(crate) fn rebase(mut self, then: Time, now: Time) -> Self {
        if then != now
            && let Self::Publish(message, _) | Self::Retained(message, _) | Self::Job(message, ..) = &mut self
        {
            *message = message.clone().rebase(then, now);
        }
        self
    }

    /// Whether the item is acknowledged, and resent on the next link if necessary.
    pub(crate) fn is_reliable(&self) -> bool {
        match self {
            Self::Publish(message, _) | Self::Job(message, ..) => message.qos > 0,
            Self::Retained(..) | Self::Confirm(_) => false,
            Self::Outcome(..) => true,
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.message().map_or(MESSAGE_OVERHEAD, |message| message.size())
    }
}
