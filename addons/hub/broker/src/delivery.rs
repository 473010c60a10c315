//! A message in the queue of a session.

use minicbor::{Decode, Encode};

use crate::message::Message;
use crate::shared::Job;
use crate::subscription::Subscription;

#[derive(Encode, Decode)]
pub(crate) struct Delivery {
    #[n(0)]
    pub serial: u64,
    #[n(1)]
    pub message: Message,
    #[n(2)]
    pub qos: u8,
    #[n(3)]
    pub retain: bool,
    #[n(4)]
    pub identifiers: Vec<u32>,
    /// 0 until the message is sent.
    #[n(5)]
    pub packet_id: u16,
    /// Whether the client has sent PUBREC.
    #[n(6)]
    pub is_received: bool,
    #[n(7)]
    pub job: Option<Box<Job>>,
    /// Whether the message makes an earlier one of this session obsolete.
    #[cbor(n(8), default)]
    pub is_correction: bool,
}

impl Delivery {
    pub(crate) fn new(message: &Message, subscription: &Subscription) -> Self {
        Self {
            serial: 0,
            message: message.clone(),
            qos: message.qos.min(subscription.qos),
            retain: message.retain && subscription.retain_as_published,
            identifiers: subscription.identifier.into_iter().collect(),
            packet_id: 0,
            is_received: false,
            job: None,
            is_correction: false,
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.message.size() + size_of_val(self.identifiers.as_slice())
    }

    /// Whether the delivery waits for a disconnected session. A will does so at any QoS, because it
    /// may be published at the hub's start, before any client is back. So does a correction.
    pub(crate) fn is_kept_while_offline(&self) -> bool {
        self.qos > 0 || self.message.will.is_some() || self.is_correction
    }

    /// Adds another matching subscription of the same session.
    pub(crate) fn merge(&mut self, subscription: &Subscription) {
        self.qos = self.qos.max(self.message.qos.min(subscription.qos));
        self.retain |= self.message.retain && subscription.retain_as_published;
        self.identifiers.extend(subscription.identifier);
    }
}
