//! The path of a message from its publisher into the queues of sessions and other hubs.

use engine::Action;
use mqtt_protocol_core::mqtt::result_code::PubackReasonCode;

use crate::frame::Item;
use crate::limits::Time;
use crate::message::Message;
use crate::session::{Delivery, SessionId};
use crate::shared::Job;
use crate::{Broker, filter};

/// The source of a message, which decides the subscriptions that receive it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client of this hub, with the clock of a retained message. Only these go to other hubs and to groups.
    Client(SessionId, Option<Time>),
    /// A client of another hub.
    Hub,
    /// A retained message that was published earlier.
    Retained,
}

impl Broker {
    /// Publishes a client's message or will, whose expiry counts from time 0.
    pub(crate) fn publish(&mut self, session: SessionId, message: Message) -> PubackReasonCode {
        if !self.sessions[&session].record.grants.allows(Action::Publish, &message.topic) {
            self.context.count("dropped_not_authorized");
            return PubackReasonCode::NotAuthorized;
        }
        let message = message.rebase(0, self.context.now);
        let clock = if message.retain { self.retained.publish(&message, &mut self.context) } else { None };
        if message.retain && clock.is_none() {
            return PubackReasonCode::QuotaExceeded;
        }
        self.context.count("messages_published");
        self.route(&message, Source::Client(session, clock));
        PubackReasonCode::Success
    }

    pub(crate) fn route(&mut self, message: &Message, source: Source) {
        let (mut matched, mut peers, mut groups) = (vec![], vec![], vec![]);
        for (filter, subscribers) in self.index.matching(&message.topic) {
            if filter::is_shared(filter) {
                groups.push(filter.clone());
                continue;
            }
            peers.extend(subscribers.peers.keys().copied());
            matched.extend(subscribers.sessions.iter().filter(|(id, subscription)| match source {
                Source::Client(publisher, _) => !subscription.no_local || publisher != **id,
                Source::Hub => true,
                Source::Retained => subscription.wants_retained && !subscription.awaits_replay,
            }));
        }
        matched.sort_by_key(|(id, _)| **id);
        for overlapping in matched.chunk_by(|first, second| first.0 == second.0) {
            let (id, first) = overlapping[0];
            let Some(session) = self.sessions.get_mut(id).filter(|session| session.may_receive(message))
            else {
                continue;
            };
            let mut delivery = Delivery::new(message, first);
            overlapping[1..].iter().for_each(|(_, subscription)| delivery.merge(subscription));
            delivery.retain |= source == Source::Retained;
            session.enqueue(delivery, &mut self.context);
        }

        let Source::Client(_, clock) = source else { return };
        peers.sort_unstable();
        peers.dedup();
        for id in peers {
            let (peer, context) = self.peer(id);
            if peer.may_receive(message) {
                peer.offer(Item::Publish(message.clone(), clock), context);
            }
        }
        for group in groups {
            self.dispatch(message, Job::new(group, None));
        }
    }
}
