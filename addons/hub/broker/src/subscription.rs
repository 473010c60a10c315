//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! 1. The subscription enters the index and receives new messages at once.
//! 2. The other hubs receive the filter and a barrier. They store the filter, bring our retained
//!    messages up to date, and confirm the barrier.
//! 3. After all confirmations or a timeout, the client receives SUBACK and then a replay of the
//!    retained messages.

use hub_engine::{Action, ConnectionId};
use minicbor::{Decode, Encode};
use mqtt_protocol_core::mqtt::packet::{RetainHandling, SubEntry};
use mqtt_protocol_core::mqtt::result_code::{SubackReasonCode, UnsubackReasonCode};

use crate::client::Client;
use crate::context::Receiver;
use crate::delivery::Delivery;
use crate::eviction::{Demand, Resource};
use crate::frame::{Frame, Interest};
use crate::limits::{NAME_MAX, SUBSCRIBE_TIMEOUT, SUBSCRIPTIONS_MAX, Time};
use crate::loss::Party;
use crate::packet::Reason;
use crate::retained::Retained;
use crate::session::SessionId;
use crate::store::Key;
use crate::{Broker, filter};

#[derive(Clone, Copy, Encode, Decode)]
pub(crate) struct Subscription {
    #[n(0)]
    pub qos: u8,
    #[n(1)]
    pub no_local: bool,
    #[n(2)]
    pub retain_as_published: bool,
    #[n(3)]
    pub wants_retained: bool,
    #[n(4)]
    pub identifier: Option<u32>,
    #[cbor(skip)]
    pub awaits_replay: bool,
}

/// A SUBSCRIBE that waits for other hubs.
pub(crate) struct Request {
    barrier: u64,
    deadline: Time,
    connection: ConnectionId,
    session: SessionId,
    packet_id: u16,
    codes: Vec<u8>,
    /// The filters that get a replay.
    replays: Vec<String>,
}

/// The progress of a new subscription through the retained messages.
pub(crate) struct Replay {
    subscription: Subscription,
    last_topic: String,
    /// The serial number from which the subscription has received published messages directly.
    subscribed: u64,
    /// The serial number from which the subscription has also received fetched messages directly.
    started: u64,
}

impl Replay {
    pub(crate) fn next(
        &mut self,
        filter: &str,
        retained: &Retained,
        now: Time,
    ) -> Option<Delivery> {
        let entry = retained.matching(filter, &self.last_topic).find(|entry| {
            entry.is_current(now)
                && entry.serial
                    < if entry.is_fetched {
                        self.started
                    } else {
                        self.subscribed
                    }
        })?;
        self.last_topic.clone_from(&entry.message.topic);
        Some(Delivery {
            retain: true,
            ..Delivery::new(&entry.message, &self.subscription)
        })
    }
}

impl Broker {
    pub(crate) fn subscribe(
        &mut self,
        client: &Client,
        session: SessionId,
        packet_id: u16,
        entries: &[SubEntry],
        identifier: Option<u32>,
    ) -> Result<(), Reason> {
        if entries
            .iter()
            .any(|entry| entry.sub_opts().nl() && filter::is_shared(entry.topic_filter()))
        {
            return Err(Reason::ProtocolError);
        }
        let mut codes = vec![];
        let mut replays = vec![];
        for entry in entries {
            let filter = entry.topic_filter();
            let options = entry.sub_opts();
            let earlier = self
                .index
                .get(filter)
                .and_then(|subscribers| subscribers.sessions.get(&session).copied());
            if let Err(refusal) = self.admit_filter(session, filter, earlier.is_none()) {
                self.report_refusal(session, filter, refusal);
                codes.push(refusal as u8);
                continue;
            }
            let wants_retained =
                options.rh() != RetainHandling::DoNotSendRetained && !filter::is_shared(filter);
            let is_new = earlier.is_none_or(|earlier| earlier.awaits_replay);
            let awaits_replay =
                wants_retained && (is_new || options.rh() == RetainHandling::SendRetained);
            let subscription = Subscription {
                qos: options.qos() as u8,
                no_local: options.nl() || client.dialect.is_bridge,
                retain_as_published: options.rap() || client.dialect.is_bridge,
                wants_retained,
                identifier,
                awaits_replay,
            };
            let key = Key::Subscription(session, filter);
            self.sessions[&session].store(key, subscription, &mut self.context);
            self.add_subscription(session, filter, subscription);
            codes.push(subscription.qos);
            replays.extend(awaits_replay.then(|| filter.to_owned()));
        }
        let barrier = self.context.next_serial();
        let deadline = self.context.now + SUBSCRIBE_TIMEOUT;
        self.peers
            .values()
            .for_each(|peer| peer.send(&Frame::Barrier(barrier), &mut self.context));
        self.requested_filters += codes.len();
        self.requests.push_back(Request {
            barrier,
            deadline,
            connection: client.id,
            session,
            packet_id,
            codes,
            replays,
        });
        self.answer_requests();
        Ok(())
    }

    /// Checks a filter, and makes room for it if it is new.
    fn admit_filter(
        &mut self,
        session: SessionId,
        filter: &str,
        is_new: bool,
    ) -> Result<(), SubackReasonCode> {
        let record = &self.sessions[&session].record;
        let demand = Demand {
            owner: &record.owner.clone(),
            resource: Resource::Subscriptions,
            amount: 1,
            replaced: None,
        };
        if !filter::is_filter(filter) {
            Err(SubackReasonCode::TopicFilterInvalid)
        } else if !filter::overlaps(&record.grants, Action::Subscribe, filter) {
            Err(SubackReasonCode::NotAuthorized)
        } else if is_new && !self.make_room(&demand) {
            Err(SubackReasonCode::QuotaExceeded)
        } else {
            Ok(())
        }
    }

    fn report_refusal(&mut self, session: SessionId, filter: &str, refusal: SubackReasonCode) {
        let (session, context) = self.session(session);
        let reason = if refusal == SubackReasonCode::NotAuthorized {
            "the access policy or the device's rules allow none of its topics"
        } else if refusal == SubackReasonCode::QuotaExceeded {
            "connected clients have too many subscriptions; see `hopmesh hub session list`"
        } else {
            "the filter is not valid"
        };
        context.count("subscriptions_refused");
        let detail = format!(
            "filter {:?}",
            &filter[..filter.floor_char_boundary(NAME_MAX)]
        );
        context.inform(
            format!(
                "refused a subscription of {}: {reason}",
                session.record.name()
            ),
            detail,
        );
    }

    pub(crate) fn subscriptions(&self) -> usize {
        self.owners.values().map(|owner| owner.subscriptions).sum()
    }

    pub(crate) fn add_subscription(
        &mut self,
        id: SessionId,
        filter: &str,
        subscription: Subscription,
    ) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        self.index.update(filter, |subscribers| {
            subscribers.sessions.insert(id, subscription)
        });
        if session.filters.insert(filter.into()) {
            self.owners
                .entry(session.record.owner.clone())
                .or_default()
                .subscriptions += 1;
        }
        self.advertise(filter);
        self.follow_system(filter);
    }

    /// Sends the SUBACKs that no longer have to wait.
    pub(crate) fn answer_requests(&mut self) {
        while let Some(&Request {
            barrier,
            deadline,
            ref replays,
            ..
        }) = self.requests.front()
        {
            // A hub that has just started may hold outdated retained messages until its links are
            // back.
            let awaits_links = !replays.is_empty()
                && self.peers.values().any(|peer| peer.link.is_none())
                && !self.context.is_due(self.started.1 + SUBSCRIBE_TIMEOUT);
            let links = self
                .peers
                .values_mut()
                .filter_map(|peer| peer.link.as_mut());
            let awaited: Vec<_> = links
                .filter(|link| (link.missed..barrier).contains(&link.confirmed))
                .collect();
            if (awaits_links || !awaited.is_empty())
                && self.requested_filters <= SUBSCRIPTIONS_MAX
                && !self.context.is_due(deadline)
            {
                return;
            }
            awaited.into_iter().for_each(|link| link.missed = barrier);
            if let Some(request) = self.requests.pop_front() {
                self.answer(request);
            }
        }
    }

    fn answer(&mut self, request: Request) {
        self.requested_filters -= request.codes.len();
        let Some(session) = self.sessions.get_mut(&request.session) else {
            return;
        };
        if let Some((id, dialect)) = session
            .connection
            .filter(|(id, _)| *id == request.connection)
        {
            dialect.subscribed(self.context.buffer(id), request.packet_id, &request.codes);
        }
        let subscribed = request.barrier;
        let started = self.context.next_serial();
        for filter in &request.replays {
            let replay = self.index.update(filter, |subscribers| {
                let subscription = subscribers.sessions.get_mut(&session.id)?;
                subscription.awaits_replay = false;
                Some(Replay {
                    subscription: *subscription,
                    last_topic: String::new(),
                    subscribed,
                    started,
                })
            });
            session
                .replays
                .extend(replay.map(|replay| (filter.clone(), replay)));
        }
        self.context.ready.insert(Receiver::Session(session.id));
        self.replay_system(request.session, &request.replays);
    }

    pub(crate) fn unsubscribe(&mut self, id: SessionId, filter: &str) -> UnsubackReasonCode {
        let (session, context) = self.session(id);
        if !session.filters.remove(filter) {
            return UnsubackReasonCode::NoSubscriptionExisted;
        }
        session.replays.remove(filter);
        session.delete(Key::Subscription(id, filter), context);
        let owner = session.record.owner.clone();
        self.owners.entry(owner).or_default().subscriptions -= 1;
        self.index
            .update(filter, |subscribers| subscribers.sessions.remove(&id));
        self.advertise(filter);
        UnsubackReasonCode::Success
    }

    /// Advertises the shared subscriptions of a session that has connected or disconnected. If its
    /// expiry interval is no longer `earlier_expiry_s`, advertises all of them.
    pub(crate) fn advertise_session(&mut self, id: SessionId, earlier_expiry_s: u32) {
        let session = &self.sessions[&id];
        let has_changed = session.record.expiry_s != earlier_expiry_s;
        let filters = session
            .filters
            .iter()
            .filter(|filter| has_changed || filter::is_shared(filter));
        for filter in filters.cloned().collect::<Vec<_>>() {
            self.advertise(&filter);
        }
    }

    fn advertise(&mut self, filter: &str) {
        let interest = self.interest(filter);
        self.peers
            .values()
            .for_each(|peer| peer.advertise(filter, interest, &mut self.context));
        self.have_groups_changed |= filter::is_shared(filter);
    }

    pub(crate) fn interest(&self, filter: &str) -> Interest {
        let Some(subscribers) = self.index.get(filter) else {
            return Interest::default();
        };
        let is_connected =
            |id: &&SessionId| filter::is_shared(filter) && self.sessions[*id].connection.is_some();
        let connected = subscribers.sessions.keys().filter(is_connected).count() as u16;
        let queueing = subscribers
            .sessions
            .iter()
            .filter(|(_, subscription)| subscription.qos > 0);
        let expiry_s = queueing
            .map(|(id, _)| self.sessions[id].record.expiry_s)
            .max()
            .unwrap_or(0);
        Interest {
            sessions: subscribers.sessions.len() as u16,
            connected,
            expiry_s,
        }
    }
}
