//! A client's session, and its queue of messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

use hub_engine::{Action, ConnectionId, Grants};
use minicbor::{Decode, Encode};
use mqtt_protocol_core::mqtt::packet::FixedHeader;

use crate::backlog::Backlog;
use crate::context::{Context, Receiver};
use crate::delivery::Delivery;
use crate::limits::{EVICTION_INTERVAL, LONG_ABSENCE, SESSION_DRAIN_TIMEOUT, Time};
use crate::loss::{Loss, Party};
use crate::message::Message;
use crate::packet::{Acknowledgement, Dialect, Reason};
use crate::reply::SUCCESS;
use crate::retained::Retained;
use crate::shared::{self, Ticket};
use crate::store::Key;
use crate::subscription::Replay;
use crate::will::Will;

pub(crate) type SessionId = u64;

#[derive(Default)]
pub(crate) struct Session {
    pub id: SessionId,
    pub record: Record,
    pub connection: Option<(ConnectionId, Dialect)>,
    pub filters: BTreeSet<String>,
    /// The subscriptions that still have retained messages to receive, by filter.
    pub replays: BTreeMap<String, Replay>,
    /// The IDs of QoS 2 messages from the client that wait for PUBREL.
    pub unreleased: BTreeSet<u16>,
    /// The size of `queue` and `in_flight`.
    pub backlog: Backlog,
    pub queue: VecDeque<Delivery>,
    /// Whether the session survives a restart. If it has started without an expiry interval, only
    /// its will and its jobs are stored.
    pub is_persistent: bool,
    /// Whether the client has retained a message since our last acknowledgement.
    pub has_unsynced_retained: bool,
    /// The mesh clock at the client's last packet in this run.
    pub last_heard: Option<Time>,
    /// Whether the client has connected to another hub since that packet.
    pub has_moved: bool,
    /// Whether `record` is in the store.
    has_stored_record: bool,
    in_flight: BTreeMap<u16, Delivery>,
    /// While the session is disconnected, the topics whose last message in the queue is a will.
    will_topics: BTreeSet<String>,
    last_packet_id: u16,
    next_eviction: Time,
}

/// The part of a session that changes only with its connection.
#[derive(Default, Encode, Decode)]
pub(crate) struct Record {
    #[n(0)]
    pub owner: String,
    #[n(1)]
    pub client_id: String,
    #[cbor(n(2), with = "crate::store::grants")]
    pub grants: Grants,
    /// MQTT's value for "never" is 136 years, so it needs no special case.
    #[n(3)]
    pub expiry_s: u32,
    #[n(4)]
    pub will: Option<Will>,
    #[n(5)]
    pub disconnected: Option<Time>,
}

impl Party for Record {
    fn name(&self) -> String {
        format!("a client of {}", self.owner)
    }

    fn detail(&self) -> String {
        format!("client ID {:?}", self.client_id)
    }
}

impl Session {
    pub(crate) fn new(id: SessionId, record: Record, is_persistent: bool) -> Self {
        Self {
            id,
            backlog: Backlog::of(&record.owner),
            record,
            is_persistent,
            ..Self::default()
        }
    }

    /// Notes a packet from the client.
    pub(crate) fn hear(&mut self, context: &Context) {
        self.last_heard = Some(context.mesh_time());
        self.has_moved = false;
    }

    pub(crate) fn will(&self) -> Option<&Message> {
        self.record.will.as_ref().map(|will| &will.message)
    }

    pub(crate) fn is_long_abandoned(&self, now: Time) -> bool {
        let since = self.record.disconnected;
        since.is_some_and(|since| now >= since + LONG_ABSENCE)
    }

    /// Brings the stored record up to date.
    pub(crate) fn store_record(&mut self, context: &mut Context) {
        let is_needed = self.is_persistent || self.record.will.is_some();
        if is_needed {
            context.store(Key::Session(self.id), &self.record);
        } else if self.has_stored_record {
            context.delete(Key::Session(self.id));
        }
        self.has_stored_record = is_needed;
    }

    pub(crate) fn store(&self, key: Key<'_>, value: impl Encode<()>, context: &mut Context) {
        if self.is_persistent {
            context.store(key, value);
        }
    }

    pub(crate) fn delete(&self, key: Key<'_>, context: &mut Context) {
        if self.is_persistent {
            context.delete(key);
        }
    }

    pub(crate) fn may_receive(&self, message: &Message) -> bool {
        self.record.grants.allows(Action::Subscribe, &message.topic)
    }

    pub(crate) fn fits(&self, delivery: &Delivery, context: &Context) -> bool {
        let may_grow =
            !self.backlog.is_long() || (self.is_persistent && delivery.is_kept_while_offline());
        (may_grow && self.fits_owner(context) && self.backlog.fits(delivery.size(), context))
            || (self.connection.is_some() && self.backlog.is_short())
    }

    fn fits_owner(&self, context: &Context) -> bool {
        if self.is_long_abandoned(context.now) {
            return self.backlog.fits_owner_share(context);
        }
        self.backlog.fits_recent_share(context)
            || (self.connection.is_some() && self.backlog.fits_owner_reserve())
    }

    pub(crate) fn enqueue(&mut self, mut delivery: Delivery, context: &mut Context) {
        // A client that returns after its will must not stay "offline" only because "online" has
        // QoS 0.
        delivery.is_correction |=
            self.connection.is_none() && self.will_topics.remove(&delivery.message.topic);
        if self.connection.is_none() && !delivery.is_kept_while_offline() {
            return context.count("dropped_offline");
        }
        if !self.fits(&delivery, context) && context.now >= self.next_eviction {
            let now = context.now;
            self.next_eviction = now + EVICTION_INTERVAL;
            // Expired messages stay if the client or another hub waits to complete them.
            let is_useless = |held: &Delivery| {
                held.message.is_expired(now) && held.packet_id == 0 && held.job.is_none()
            };
            if self.queue.iter().any(is_useless) {
                for expired in self.extract(is_useless, context) {
                    context.lose(&expired.message, Loss::Expired, &self.record);
                }
            }
        }
        if !self.fits(&delivery, context) {
            let is_stored = self.is_persistent && delivery.is_kept_while_offline();
            let loss = if self.backlog.is_long() && !is_stored {
                Loss::Slow
            } else {
                Loss::DiskLimit
            };
            return context.lose(&delivery.message, loss, &self.record);
        }
        if self.connection.is_none() && delivery.message.will.is_some() {
            self.will_topics.insert(delivery.message.topic.clone());
        }
        if self.connection.is_none() && !self.backlog.fits_owner_share(context) {
            context.crowded_owners.insert(self.record.owner.clone());
        }
        self.push(delivery, context);
    }

    fn push(&mut self, mut delivery: Delivery, context: &mut Context) {
        delivery.serial = context.next_serial();
        self.backlog.add(delivery.size(), context);
        if self.stores(&delivery) {
            context.store(Key::Delivery(self.id, delivery.serial), &delivery);
        }
        self.queue.push_back(delivery);
        if let Some((connection, _)) = self.connection {
            self.backlog
                .push_back(connection, SESSION_DRAIN_TIMEOUT, context);
            context.ready.insert(Receiver::Session(self.id));
        }
    }

    /// Sends as much as the client and its socket accept. Returns the tickets of the jobs that this
    /// call has finished.
    pub(crate) fn flush(&mut self, retained: &Retained, context: &mut Context) -> Vec<Ticket> {
        let mut finished = vec![];
        let Some((connection, dialect)) = self.connection else {
            return finished;
        };
        while context.has_room(connection) {
            self.replay(retained, context);
            let has_window = self.in_flight.len() < dialect.in_flight_max.into();
            let Some(mut delivery) = self.queue.pop_front_if(|next| has_window || next.qos == 0)
            else {
                break;
            };
            let is_bound = shared::is_bound(&delivery);
            let result = self.send(&mut delivery, context);
            match result {
                Ok(()) => context.count("messages_delivered"),
                Err(loss) => context.lose(&delivery.message, loss, &self.record),
            }
            if result.is_err() && is_bound {
                // The client may hold this packet ID, and would take the next message with it for a
                // repetition.
                delivery.is_received = true;
                self.queue.push_front(delivery);
            } else if result.is_ok() && delivery.qos > 0 {
                self.store_progress(&delivery, context);
                self.in_flight.insert(delivery.packet_id, delivery);
            } else {
                self.forget(&delivery, context);
                finished.extend(delivery.job.and_then(|job| job.ticket));
            }
        }
        if self.queue.is_empty() {
            self.queue.shrink_to(dialect.in_flight_max.into());
        }
        finished
    }

    /// Refills an empty queue with one retained message, so that a replay of any length fits.
    fn replay(&mut self, retained: &Retained, context: &mut Context) {
        while self.queue.is_empty()
            && (self.backlog.is_short()
                || (!self.backlog.is_long() && self.backlog.fits(0, context)))
            && let Some((filter, mut replay)) = self.replays.pop_first()
        {
            if !retained.may_scan(context) {
                self.replays.insert(filter, replay);
                context.deferred.insert(Receiver::Session(self.id));
                break;
            }
            let Some(delivery) = replay.next(&filter, retained, context.now) else {
                continue;
            };
            self.replays.insert(filter, replay);
            if self.may_receive(&delivery.message) {
                self.push(delivery, context);
            }
        }
    }

    /// Sends one delivery to the connected client.
    fn send(&mut self, delivery: &mut Delivery, context: &mut Context) -> Result<(), Loss> {
        let (to, dialect) = self.connection.ok_or(Loss::SessionEnded)?;
        let is_duplicate = delivery.packet_id != 0;
        let now = context.now;
        if delivery.is_received {
            dialect.acknowledge(
                context.buffer(to),
                FixedHeader::Pubrel,
                delivery.packet_id,
                SUCCESS,
            );
            return Ok(());
        }
        if !self.may_receive(&delivery.message) {
            return Err(Loss::SubscribeDenied);
        }
        if !is_duplicate && delivery.message.is_expired(now) {
            return Err(Loss::Expired);
        }
        while delivery.qos > 0
            && (delivery.packet_id == 0 || self.in_flight.contains_key(&delivery.packet_id))
        {
            self.last_packet_id = self.last_packet_id.wrapping_add(1);
            delivery.packet_id = self.last_packet_id;
        }
        let is_sent = dialect.publish(context.buffer(to), delivery, is_duplicate, now);
        if is_sent { Ok(()) } else { Err(Loss::TooLarge) }
    }

    /// Returns the ticket of another hub's job that is now finished. Ignores an unknown ID, which a
    /// client may repeat after it has reconnected.
    pub(crate) fn handle_acknowledgement(
        &mut self,
        kind: Acknowledgement,
        packet_id: u16,
        context: &mut Context,
    ) -> Result<Option<Ticket>, Reason> {
        let delivery = self.in_flight.get_mut(&packet_id);
        let Some((delivery, (connection, dialect))) = delivery.zip(self.connection) else {
            return Ok(None);
        };
        match (kind, delivery.qos, delivery.is_received) {
            (Acknowledgement::Pubrec, 2, _) => {
                delivery.is_received = true;
                self.store_progress(&self.in_flight[&packet_id], context);
                dialect.acknowledge(
                    context.buffer(connection),
                    FixedHeader::Pubrel,
                    packet_id,
                    SUCCESS,
                );
                Ok(None)
            }
            (Acknowledgement::Puback, 1, _)
            | (Acknowledgement::FailedPubrec, 2, false)
            | (Acknowledgement::Pubcomp, 2, true) => Ok(self.complete(packet_id, context)),
            _ => Err(Reason::ProtocolError),
        }
    }

    fn complete(&mut self, packet_id: u16, context: &mut Context) -> Option<Ticket> {
        let delivery = self.in_flight.remove(&packet_id)?;
        self.forget(&delivery, context);
        context.ready.insert(Receiver::Session(self.id));
        delivery.job?.ticket
    }

    /// Ends the connection. Unacknowledged messages return to the queue in their original order.
    pub(crate) fn detach(&mut self, context: &mut Context) {
        self.connection = None;
        self.record.disconnected.get_or_insert(context.now);
        self.store_record(context);
        self.queue.extend(take(&mut self.in_flight).into_values());
        self.queue
            .make_contiguous()
            .sort_by_key(|delivery| delivery.serial);
        self.will_topics.clear();
        for message in self.queue.iter().map(|delivery| &delivery.message) {
            if message.will.is_some() {
                self.will_topics.insert(message.topic.clone());
            } else {
                self.will_topics.remove(&message.topic);
            }
        }
    }

    /// Removes the queued deliveries that `select` accepts.
    pub(crate) fn extract(
        &mut self,
        select: impl FnMut(&Delivery) -> bool,
        context: &mut Context,
    ) -> VecDeque<Delivery> {
        let (selected, rest) = take(&mut self.queue).into_iter().partition(select);
        self.queue = rest;
        selected
            .iter()
            .for_each(|delivery| self.forget(delivery, context));
        selected
    }

    /// Whether a delivery is in the store. A job always is, because it must find another member
    /// after a crash.
    fn stores(&self, delivery: &Delivery) -> bool {
        (self.is_persistent && delivery.is_kept_while_offline())
            || (delivery.job.is_some() && delivery.message.qos > 0)
    }

    fn store_progress(&self, delivery: &Delivery, context: &mut Context) {
        if self.stores(delivery) {
            // A client recognises a repeated QoS 2 message only by its packet ID. With QoS 1, a new
            // ID does no harm.
            context.needs_sync |= delivery.qos == 2;
            context.store_later(
                Key::Progress(self.id, delivery.serial),
                (delivery.packet_id, delivery.is_received),
            );
        }
    }

    /// After a crash, a QoS 1 message or a PUBREL may be repeated. MQTT allows both.
    fn forget(&mut self, delivery: &Delivery, context: &mut Context) {
        self.backlog.remove(delivery.size(), context);
        if self.stores(delivery) {
            context.delete_later(Key::Delivery(self.id, delivery.serial));
            context.delete_later(Key::Progress(self.id, delivery.serial));
        }
    }
}
