//! An application message, in the form that queues, links and the store share.

use std::ops::Deref;
use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::limits::{MESSAGE_OVERHEAD, Time};
use crate::{filter, packet};

/// A message that is cheap to clone.
#[derive(Clone)]
pub(crate) struct Message(Arc<Content>);

#[derive(Clone, Default, Encode, Decode)]
pub(crate) struct Content {
    #[n(0)]
    pub topic: String,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub payload: Vec<u8>,
    /// The MQTT 5 properties that subscribers receive unchanged, in MQTT's encoding.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub properties: Vec<u8>,
    #[n(3)]
    pub qos: u8,
    #[n(4)]
    pub retain: bool,
    #[n(5)]
    pub expires: Option<Time>,
}

impl Content {
    /// The memory that the message needs, in bytes.
    pub(crate) fn size(&self) -> usize {
        MESSAGE_OVERHEAD + self.topic.len() + self.payload.len() + self.properties.len()
    }

    pub(crate) fn is_expired(&self, now: Time) -> bool {
        self.expires.is_some_and(|expires| expires < now)
    }

    /// Whether a subscriber can parse the message.
    pub(crate) fn is_valid(&self) -> bool {
        self.qos <= 2
            && self.size() <= hub_engine::MESSAGE_MAX + MESSAGE_OVERHEAD
            && filter::is_topic(&self.topic)
            && packet::are_forwardable(&self.properties)
    }
}

impl Message {
    pub(crate) fn new(content: Content) -> Self {
        Self(Arc::new(content))
    }

    /// Converts the expiry from a clock that reads `then` to a clock that reads `now`.
    pub(crate) fn rebase(mut self, then: Time, now: Time) -> Self {
        if let Some(expires) = self.expires {
            Arc::make_mut(&mut self.0).expires = Some(expires.saturating_add(now).saturating_sub(then));
        }
        self
    }
}

impl Deref for Message {
    type Target = Content;

    fn deref(&self) -> &Content {
        &self.0
    }
}

impl<C> Encode<C> for Message {
    fn encode<W: encode::Write>(
        &self,
        to: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        self.0.encode(to, context)
    }
}

impl<C> Decode<'_, C> for Message {
    fn decode(from: &mut Decoder<'_>, context: &mut C) -> Result<Self, decode::Error> {
        let content = Content::decode(from, context)?;
        if !content.is_valid() {
            return Err(decode::Error::message("invalid message"));
        }
        Ok(Self::new(content))
    }
}
