//! The topics below `$SYS`, with mosquitto's names. Each hub describes only itself, and only to its
//! own clients.

use std::collections::BTreeMap;

use hub_engine::{Engine, covers};

use crate::delivery::Delivery;
use crate::limits::{SECOND, SYSTEM_INTERVAL, Time};
use crate::message::{Content, Message, Source};
use crate::session::SessionId;
use crate::{Broker, filter};

#[derive(Default)]
pub(crate) struct System {
    /// The values of the last update, by topic. Subscribers get only changes.
    published: BTreeMap<String, Vec<u8>>,
    /// `None` while there is no subscriber.
    next_update: Option<Time>,
}

/// Whether a topic or filter is below `$SYS`.
pub(crate) fn is_system(name: &str) -> bool {
    name.split('/').next() == Some("$SYS")
}

/// Whether this is the topic for which a mosquitto bridge sends a will and a message by default.
/// The hub discards both, because a refusal would end the bridge.
pub(crate) fn is_bridge_state(topic: &str) -> bool {
    is_system(topic) && covers("$SYS/broker/connection/+/state", topic)
}

impl Broker {
    /// Sends the current values to new subscriptions, as if they were retained.
    pub(crate) fn replay_system(&mut self, id: SessionId, filters: &[String]) {
        for filter in filters.iter().filter(|filter| is_system(filter)) {
            let subscribers = self.index.get(filter);
            let Some(&subscription) =
                subscribers.and_then(|subscribers| subscribers.sessions.get(&id))
            else {
                continue;
            };
            for message in self.system_messages() {
                let (session, context) = self.session(id);
                if filter::matches(filter, &message.topic) && session.may_receive(&message) {
                    session.enqueue(
                        Delivery {
                            retain: true,
                            ..Delivery::new(&message, &subscription)
                        },
                        context,
                    );
                }
            }
        }
    }

    /// Starts the updates, if this is their first subscription.
    pub(crate) fn follow_system(&mut self, filter: &str) {
        if is_system(filter) && self.system.next_update.is_none() {
            let values = self.system_messages().into_iter();
            self.system.published = values
                .map(|message| (message.topic.clone(), message.payload.clone()))
                .collect();
            self.system.next_update = Some(self.context.wake_after(SYSTEM_INTERVAL));
        }
    }

    /// Publishes the values that have changed, if an update is due.
    pub(crate) fn update_system(&mut self) {
        if self
            .system
            .next_update
            .take_if(|at| self.context.is_due(*at))
            .is_none()
        {
            return;
        }
        for message in self.system_messages() {
            let earlier = self
                .system
                .published
                .insert(message.topic.clone(), message.payload.clone());
            if earlier.as_ref() != Some(&message.payload) {
                self.route(&message, Source::Hub);
            }
        }
        if self
            .index
            .iter()
            .any(|(filter, subscribers)| is_system(filter) && !subscribers.sessions.is_empty())
        {
            self.system.next_update = Some(self.context.wake_after(SYSTEM_INTERVAL));
        }
    }

    fn system_messages(&self) -> Vec<Message> {
        let statistics = self.statistics();
        let value = |name| statistics.get(name).copied().unwrap_or(0);
        let dropped = statistics
            .iter()
            .filter(|(name, _)| name.starts_with("dropped_"));
        let connected = self
            .sessions
            .values()
            .filter(|session| session.connection.is_some())
            .count() as u64;
        let numbers = [
            ("clients/connected", connected),
            ("clients/disconnected", value("sessions") - connected),
            ("clients/total", value("sessions")),
            ("subscriptions/count", value("subscriptions")),
            ("retained messages/count", value("retained")),
            ("store/messages/bytes", value("queued_bytes")),
            ("bytes/received", self.context.received.bytes),
            ("bytes/sent", self.context.sent.bytes),
            ("messages/received", self.context.received.packets),
            ("messages/sent", self.context.sent.packets),
            ("publish/messages/received", value("messages_published")),
            ("publish/messages/sent", value("messages_delivered")),
            (
                "publish/messages/dropped",
                dropped.map(|(_, count)| count).sum(),
            ),
        ];
        let texts = [
            (
                "version",
                format!("hopmesh-hub version {}", env!("CARGO_PKG_VERSION")),
            ),
            (
                "uptime",
                format!("{} seconds", (self.context.now - self.started.1) / SECOND),
            ),
        ];
        let message = |(name, text): (&str, String)| {
            let topic = format!("$SYS/broker/{name}");
            Message::new(Content {
                topic,
                payload: text.into(),
                retain: true,
                ..Content::default()
            })
        };
        texts
            .into_iter()
            .chain(numbers.map(|(name, number)| (name, number.to_string())))
            .map(message)
            .collect()
    }
}
