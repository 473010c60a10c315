//! The path of a message from its publisher into the queues of sessions and other hubs.

use hub_engine::Action;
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
    /// A client of this hub, with the clock of a retained message. Only messages from this source go to other
    /// hubs and to groups.
    Client(SessionId, Option<Time>),
    /// A client of another hub.
    Hub,
    /// A retained message that was published earlier.
    Retained,
}

impl Broker {
    /// Publishes a client's message or will, whose expiry counts from time 0. A message that cannot be
    /// retained still reaches subscribers, unless the client `learns_result`.
    pub(crate) fn publish(
        &mut self,
        session: SessionId,
        message: Message,
        learns_result: bool,
    ) -> PubackReasonCode {
        if !self.sessions[&session].record.grants.allows(Action::Publish, &message.topic) {
            self.context.count("dropped_not_authorized");
            return PubackReasonCode::NotAuthorized;
        }
        let message = message.rebase(0, self.context.now);
        let owner = &self.sessions[&session].record.owner;
        let clock =
            if message.retain { self.retained.publish(&message, owner, &mut self.context) } else { None };
        if message.retain && clock.is_none() && learns_result {
            return PubackReasonCode::QuotaExceeded;
        }
        self.context.count("messages_published");
        self.route(&message, Source::Client(session, clock));
        PubackReasonCode::Success
    }

    pub(crate) fn route(&mut self, message: &Message, source: Source) {
        let is_from_client = matches!(source, Source::Client(..));
        let mut matched = vec![];
        let mut peers = vec![];
        let mut groups = vec![];
        for (filter, subscribers) in self.index.matching(&message.topic) {
            if filter::is_shared(filter) {
                groups.extend(is_from_client.then(|| filter.clone()));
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
        peers.retain(|id| is_from_client && self.peers[id].may_receive(message));
        peers.sort_unstable();
        peers.dedup();
        let by_session = matched.chunk_by(|first, second| first.0 == second.0);
        let sessions = by_session.clone().map(|same| &self.sessions[same[0].0]);
        let sessions =
            sessions.filter(|session| session.connection.is_some() && session.may_receive(message));
        let hubs = peers.iter().map(|id| &self.peers[id]).filter(|peer| peer.link.is_some());
        let backlogs = sessions.map(|session| &session.backlog).chain(hubs.map(|peer| &peer.backlog));
        self.context.fast_receivers = backlogs.filter(|backlog| !backlog.is_slow()).count();
        for overlapping in by_session {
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

        if let Source::Client(_, clock) = source {
            for id in peers {
                let (peer, context) = self.peer(id);
                peer.offer(Item::Publish(message.clone(), clock), context);
            }
        }
        self.context.fast_receivers = 0;
        for group in groups {
            self.dispatch(message, Job::new(group, None));
        }
    }
}
