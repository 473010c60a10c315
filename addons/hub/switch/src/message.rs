//! The messages between the switches of two hubs, in CBOR.

use std::collections::BTreeMap;

use hub_engine::{Bytes, MESSAGE_MAX};
use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};

use crate::limits::{HUB_NAMES_MAX, TEXT_MAX};
use crate::msgpack;

/// Maps each name to the registered name of the program that it belongs to. A program's own name maps to
/// itself.
pub(crate) type Names = BTreeMap<String, String>;

/// A channel, as one of its ends sees it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Address {
    #[n(0)]
    pub(crate) local: String,
    #[n(1)]
    pub(crate) remote: String,
    #[n(2)]
    pub(crate) name: String,
}

#[derive(Encode, Decode)]
pub(crate) enum Message<'a> {
    /// All names that are connected to the sender. The receiver answers with an `Open` for each shared channel.
    #[n(0)]
    Names(#[n(0)] Names),
    #[n(1)]
    Broadcast {
        #[b(0)]
        source: &'a str,
        #[b(1)]
        channel: &'a str,
        #[b(2)]
        payload: &'a ByteSlice,
    },
    #[n(2)]
    Channel {
        /// The channel, from the receiver's point of view.
        #[n(0)]
        address: Address,
        /// Whether the policy allows the sending program to open the channel. Only its hub knows its user.
        #[n(1)]
        is_granted: bool,
        #[b(2)]
        event: Event<'a>,
    },
}

#[derive(Clone, Copy, Encode, Decode)]
pub(crate) enum Event<'a> {
    /// The sender has this channel, and requests all unacknowledged messages.
    #[n(0)]
    Open {
        #[n(0)]
        is_reply: bool,
    },
    /// A message. `previous` is the number of the unacknowledged one before it, or zero.
    #[n(1)]
    Data {
        #[n(0)]
        position: Position,
        #[n(1)]
        previous: u64,
        #[b(2)]
        payload: &'a ByteSlice,
    },
    /// The receiving program has all messages up to this one.
    #[n(2)]
    Ack(#[n(0)] Position),
}

/// Identifies a message of a channel.
#[derive(Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Position {
    /// A random number. It changes if the sending hub forgets the channel.
    #[n(0)]
    pub(crate) epoch: u64,
    /// Increases within an epoch, with gaps.
    #[n(1)]
    pub(crate) number: u64,
}

impl<'a> Message<'a> {
    /// Decodes a message whose contents are safe to pass to a program.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let fit = |texts: &[&str]| texts.iter().all(|text| text.len() <= TEXT_MAX);
        let is_safe = |payload: &[u8]| payload.len() <= MESSAGE_MAX && msgpack::is_valid(payload);
        minicbor::decode(bytes).ok().filter(|message| match message {
            Self::Names(names) => {
                names.len() <= HUB_NAMES_MAX && names.iter().all(|(name, program)| fit(&[name, program]))
            }
            Self::Broadcast { source, channel, payload } => fit(&[source, channel]) && is_safe(payload),
            Self::Channel { event: Event::Data { payload, .. }, .. } if !is_safe(payload) => false,
            Self::Channel { address, .. } => fit(&[&address.local, &address.remote, &address.name]),
        })
    }
}

pub(crate) fn encode(value: impl Encode<()>) -> Bytes {
    minicbor::to_vec(value).expect("writing to a vector cannot fail").into()
}

/// FNV-1a, which is the same in every release. A program that crafts a collision loses only its own message.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
