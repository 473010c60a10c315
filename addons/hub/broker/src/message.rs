//! An application message, and its path from the publisher into the queues of sessions and other
//! hubs.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use hub_engine::Action;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use mqtt_protocol_core::mqtt::result_code::PubackReasonCode;

use crate::delivery::Delivery;
use crate::frame::Item;
use crate::limits::{MESSAGE_OVERHEAD, Time};
use crate::loss::Loss;
use crate::peer::PeerId;
use crate::session::SessionId;
use crate::shared::Job;
use crate::will::Testator;
use crate::{Broker, filter, packet, system};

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
    /// For a will, its number at the client's hub.
    #[n(6)]
    pub will: Option<u64>,
    /// For a will, its client.
    #[n(7)]
    pub testator: Option<Testator>,
}

impl Content {
    /// The memory that the message needs, in bytes.
    pub(crate) fn size(&self) -> usize {
        let testator = self.testator.as_ref().map_or(0, Testator::size);
        MESSAGE_OVERHEAD + self.topic.len() + self.payload.len() + self.properties.len() + testator
    }

    pub(crate) fn is_expired(&self, now: Time) -> bool {
        self.expires.is_some_and(|expires| expires < now)
    }

    /// Whether a subscriber can parse the message.
    pub(crate) fn is_valid(&self) -> bool {
        self.qos <= 2
            && self.size() <= hub_engine::PACKET_MAX + MESSAGE_OVERHEAD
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
            Arc::make_mut(&mut self.0).expires =
                Some(expires.saturating_add(now).saturating_sub(then));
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

/// The source of a message, which decides the subscriptions that receive it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client of this hub, with the clock of a retained message. Only messages from this source
    /// go to other hubs and to groups.
    Client(SessionId, Option<Time>),
    /// A client of another hub, or the hub itself.
    Hub,
    /// A retained message that was published earlier.
    Retained,
    /// The newest retained message of a topic, after subscribers have received an outdated one.
    Correction,
}

impl Broker {
    /// Publishes a client's message or will, whose expiry counts from time 0. A message that cannot
    /// be retained still reaches subscribers, unless the client `learns_result`.
    pub(crate) fn publish(
        &mut self,
        session: SessionId,
        message: Message,
        learns_result: bool,
    ) -> PubackReasonCode {
        let record = &self.sessions[&session].record;
        if system::is_bridge_state(&message.topic) {
            return PubackReasonCode::Success;
        }
        if system::is_system(&message.topic) {
            self.context.lose(&message, Loss::SystemTopic, record);
            return PubackReasonCode::NotAuthorized;
        }
        if !record.grants.allows(Action::Publish, &message.topic) {
            self.context.lose(&message, Loss::PublishDenied, record);
            return PubackReasonCode::NotAuthorized;
        }
        let message = message.rebase(0, self.context.now);
        let clock = if message.retain {
            let backdated = self.backdate_will(session, &message);
            self.retained
                .publish(&message, backdated, record, &mut self.context)
        } else {
            None
        };
        if message.retain && clock.is_none() && learns_result {
            return PubackReasonCode::QuotaExceeded;
        }
        self.context.count("messages_published");
        self.route(&message, Source::Client(session, clock));
        if let Some(newer) = clock.and_then(|clock| {
            self.retained
                .get(&message.topic)
                .filter(|held| held.clock > clock)
        }) {
            self.route(&newer.message.clone(), Source::Correction);
        }
        PubackReasonCode::Success
    }

    pub(crate) fn route(&mut self, message: &Message, source: Source) {
        let is_from_client = matches!(source, Source::Client(..));
        let mut matched = vec![];
        // Each hub, with the longest expiry interval of its matching sessions.
        let mut peers = BTreeMap::<PeerId, u32>::new();
        let mut groups = vec![];
        for (filter, subscribers) in self.index.matching(&message.topic) {
            if filter::is_shared(filter) {
                groups.extend(is_from_client.then(|| filter.clone()));
                continue;
            }
            for (id, interest) in subscribers.peers.iter().filter(|_| is_from_client) {
                let expiry_s = peers.entry(*id).or_default();
                *expiry_s = interest.expiry_s.max(*expiry_s);
            }
            matched.extend(
                subscribers
                    .sessions
                    .iter()
                    .filter(|(id, subscription)| match source {
                        Source::Client(publisher, _) => !subscription.no_local || publisher != **id,
                        Source::Hub | Source::Correction => true,
                        Source::Retained => {
                            subscription.wants_retained && !subscription.awaits_replay
                        }
                    }),
            );
        }
        matched.sort_by_key(|(id, _)| **id);
        peers.retain(|id, _| self.peers[id].may_receive(message));
        let by_session = matched.chunk_by(|first, second| first.0 == second.0);
        let sessions = by_session.clone().map(|same| &self.sessions[same[0].0]);
        let sessions =
            sessions.filter(|session| session.connection.is_some() && session.may_receive(message));
        let hubs = peers
            .keys()
            .map(|id| &self.peers[id])
            .filter(|peer| peer.link.is_some());
        let backlogs = sessions
            .map(|session| &session.backlog)
            .chain(hubs.map(|peer| &peer.backlog));
        self.context.fast_receivers = backlogs.filter(|backlog| !backlog.is_slow()).count();
        for overlapping in by_session {
            let (id, first) = overlapping[0];
            let Some(session) = self
                .sessions
                .get_mut(id)
                .filter(|session| session.may_receive(message))
            else {
                continue;
            };
            let mut delivery = Delivery::new(message, first);
            overlapping[1..]
                .iter()
                .for_each(|(_, subscription)| delivery.merge(subscription));
            if matches!(source, Source::Retained | Source::Correction) {
                // The publication itself may arrive as well, so this cannot promise "exactly once".
                delivery.qos = delivery.qos.min(1);
                delivery.retain = true;
                delivery.is_correction = source == Source::Correction;
            }
            session.enqueue(delivery, &mut self.context);
        }

        if let Source::Client(_, clock) = source {
            for peer in self.peers.values_mut() {
                let id = peer.id;
                let publish = |expiry_s: &u32| {
                    peer.queue_message(
                        Item::Publish(message.clone(), clock),
                        *expiry_s,
                        &mut self.context,
                    )
                };
                let is_queued = peers.get(&id).is_some_and(publish);
                if clock.is_some() && !is_queued && peer.may_receive(message) {
                    peer.send_copy(&message.topic, &mut self.context);
                }
            }
        }
        self.context.fast_receivers = 0;
        for group in groups {
            self.dispatch(message, Job::new(group, None));
        }
    }
}
