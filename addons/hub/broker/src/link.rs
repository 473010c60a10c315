//! A link to the broker of another hub: its messages, their handling, and the grace period after it closes.
//!
//! A link message is a CBOR sequence: the sender's clock in microseconds since 1970, then any number of [`Frame`]s. A
//! variant is `[number, [fields]]`, and a struct is an array. Receivers ignore additional fields, and close the link
//! on anything else that they cannot parse. All times in a message are by the sender's clock.
//!
//! Each side starts with `Hello`, an `Interest` for each filter, and a `Barrier`. It then resends its unacknowledged
//! items. A link is silent unless there are messages, changes of subscriptions or unfinished jobs.

use std::mem::take;

use hub_engine::{Action, ConnectionId, Grants, NodeId};
use minicbor::{Decode, Decoder, Encode, decode};

use crate::context::Receiver;
use crate::limits::{
    JOB_GRACE, LINK_GRACE, LINK_UNSENT_MAX, LOST_PEER_RETENTION, MESSAGE_OVERHEAD, PEER_FILTERS_MAX,
    SUBSCRIPTIONS_MAX, Time,
};
use crate::message::{Message, Source};
use crate::peer::{Absence, Link, Peer, PeerId, Record};
use crate::retained::{self, Entry};
use crate::shared::{Job, Ticket};
use crate::store::Key;
use crate::{Broker, filter};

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

impl Broker {
    pub(crate) fn open_link(&mut self, connection: ConnectionId, node: NodeId, grants: Grants) {
        let known = self.peers.values().find(|peer| peer.record.node == node);
        let id = known.map_or_else(|| self.context.next_serial(), |peer| peer.id);
        let record = Record { node, ..Record::default() };
        self.peers.entry(id).or_insert_with(|| Peer::new(id, record, self.seed));
        self.close_link(id);
        let (peer, context) = self.peer(id);
        peer.link = Some(Link { connection, ..Link::default() });
        peer.absence = None;
        context.sockets.entry(connection).or_default().receiver = Some(Receiver::Peer(id));
        self.greet(id, grants);
    }

    /// Applies a peer's grants, and sends all filters. The peer answers with its retained messages.
    pub(crate) fn greet(&mut self, id: PeerId, grants: Grants) {
        let (peer, context) = self.peer(id);
        let barrier = context.next_serial();
        if let Some(link) = &mut peer.link {
            link.greeting = Some(barrier);
            link.needs_scan |= peer.record.grants != grants;
        }
        peer.record.grants = grants;
        context.store(Key::Peer(id), &peer.record);
        context.ready.insert(Receiver::Peer(id));

        let peer = &self.peers[&id];
        peer.send(&Frame::Hello(peer.epoch), &mut self.context);
        for (filter, _) in self.index.iter().filter(|(_, subscribers)| !subscribers.sessions.is_empty()) {
            peer.advertise(filter, self.interest(filter), &mut self.context);
        }
        peer.send(&Frame::Barrier(barrier), &mut self.context);
        let Record { node, grants, .. } = &peer.record;
        let is_denied =
            |entry: &Entry| entry.origin == *node && !grants.allows(Action::Publish, &entry.message.topic);
        self.retained.remove_where(is_denied, &mut self.context);
    }

    pub(crate) fn read_link(&mut self, id: PeerId, bytes: &[u8]) {
        self.context.has_stored = false;
        let result = self.read_frames(id, bytes);
        let (peer, context) = self.peer(id);
        // After a restart, a resent message can only be a duplicate if its first copy was stored.
        if context.has_stored {
            context.store(Key::Peer(id), &peer.record);
        }
        if peer.backlog.is_overrun() {
            peer.rewind(|_| false, context);
            self.close_link(id);
            self.abandon_jobs(id, u64::MAX);
        } else if result.is_err() {
            context.count("protocol_errors");
            self.close_link(id);
        }
    }

    fn read_frames(&mut self, id: PeerId, bytes: &[u8]) -> Result<(), decode::Error> {
        let mut decoder = Decoder::new(bytes);
        let sent = decoder.u64()?;
        let mut ack = None;
        while decoder.position() < bytes.len() {
            let (peer, context) = self.peer(id);
            match decoder.decode()? {
                Frame::Hello(epoch) => self.handle_hello(id, epoch),
                Frame::Interest(filter, interest) => self.handle_interest(id, filter, interest),
                Frame::Barrier(barrier) => self.handle_barrier(id, barrier),
                Frame::Probe => self.have_groups_changed = true,
                Frame::Ack(sequence) => peer.handle_ack(sequence, context),
                Frame::Item(sequence, item) => {
                    ack = item.is_reliable().then_some(Frame::Ack(sequence)).or(ack);
                    if sequence > peer.record.received {
                        peer.record.received = sequence;
                        self.handle_item(id, sequence, item, sent);
                    }
                }
            }
        }
        ack.iter().for_each(|ack| self.peers[&id].send(ack, &mut self.context));
        self.context.ready.insert(Receiver::Peer(id));
        Ok(())
    }

    fn handle_hello(&mut self, id: PeerId, epoch: u64) {
        let (peer, _) = self.peer(id);
        peer.link.iter_mut().for_each(|link| link.is_listing = true);
        peer.hellos += 1;
        if peer.record.epoch != epoch {
            peer.record.epoch = epoch;
            peer.record.received = 0;
            let first_fresh = peer.first_fresh;
            self.abandon_jobs(id, first_fresh);
        }
        self.have_groups_changed = true;
    }

    pub(crate) fn handle_interest(&mut self, id: PeerId, filter: &str, interest: Interest) {
        let Some(peer) = self.peers.get_mut(&id).filter(|_| filter::is_filter(filter)) else { return };
        if interest.sessions == 0 {
            return self.remove_interest(id, filter);
        }
        let is_new = !peer.filters.contains_key(filter);
        let bytes = peer.filter_bytes + if is_new { filter.len() } else { 0 };
        if is_new && (peer.filters.len() >= SUBSCRIPTIONS_MAX || bytes > PEER_FILTERS_MAX) {
            return self.context.count("subscriptions_refused");
        }
        peer.filter_bytes = bytes;
        let is_repeated = peer.filters.insert(filter.into(), peer.hellos) == Some(peer.hellos);
        self.index.update(filter, |subscribers| subscribers.peers.insert(id, interest));
        self.have_groups_changed |= filter::is_shared(filter);
        let Some(link) = &mut peer.link else { return };
        if is_new {
            self.context.store(Key::Interest(id, filter), interest);
        }
        if !is_repeated && peer.record.gets_retained(filter) {
            link.scans.insert(filter.into(), String::new());
        }
    }

    fn remove_interest(&mut self, id: PeerId, filter: &str) {
        let (peer, context) = self.peer(id);
        if peer.filters.remove(filter).is_some() {
            peer.filter_bytes -= filter.len();
            peer.link.iter_mut().for_each(|link| drop(link.scans.remove(filter)));
            context.delete(Key::Interest(id, filter));
            self.index.update(filter, |subscribers| subscribers.peers.remove(&id));
        }
    }

    fn handle_barrier(&mut self, id: PeerId, barrier: u64) {
        let Peer { link: Some(link), filters, hellos, .. } = self.peer(id).0 else { return };
        link.barrier = Some(barrier);
        if take(&mut link.is_listing) {
            let outdated = filters.iter().filter(|(_, hello)| **hello != *hellos);
            for filter in outdated.map(|(filter, _)| filter.clone()).collect::<Vec<_>>() {
                self.remove_interest(id, &filter);
            }
        }
    }

    fn handle_item(&mut self, id: PeerId, sequence: u64, item: Item, sent: Time) {
        let record = &self.peers[&id].record;
        let now = self.context.now;
        let ticket =
            matches!(item, Item::Job(..)).then(|| Ticket(id, item.is_reliable().then_some(sequence)));
        if item.message().is_some_and(|message| !record.grants.allows(Action::Publish, &message.topic)) {
            self.context.count("dropped_not_authorized");
            return self.settle(ticket, Outcome::Refused);
        }
        let entry = |message: Message, version| {
            let clock = retained::local_clock(version, sent, self.context.wall_clock());
            Entry { version, ..Entry::new(message.rebase(sent, now), &record.node, clock) }
        };
        match item {
            Item::Publish(message, None) => self.route(&message.rebase(sent, now), Source::Hub),
            Item::Publish(message, Some(version)) => self.merge(entry(message, version)),
            Item::Retained(message, version) => {
                self.merge(Entry { is_fetched: true, ..entry(message, version) })
            }
            Item::Confirm(barrier) => self.handle_confirm(id, barrier),
            Item::Job(message, group, may_wait)
                if filter::is_shared(&group) && filter::matches(&group, &message.topic) =>
            {
                self.dispatch(&message.rebase(sent, now), Job { may_wait, ..Job::new(group, ticket) });
            }
            Item::Job(..) => self.context.count("protocol_errors"),
            Item::Outcome(sequence, outcome) => self.handle_outcome(id, sequence, outcome),
        }
    }

    /// Delivers another hub's retained message, so that subscribers receive the newest value last.
    fn merge(&mut self, entry: Entry) {
        if !entry.is_fetched {
            self.route(&entry.message, Source::Hub);
        }
        if let Some(correction) = self.retained.merge(entry, &self.index, &mut self.context) {
            self.route(&correction, Source::Retained);
        }
    }

    fn handle_confirm(&mut self, id: PeerId, barrier: u64) {
        let Some(Peer { link: Some(link), record, .. }) = self.peers.get_mut(&id) else { return };
        link.confirmed = barrier;
        if let Some(greeting) = link.greeting.take_if(|greeting| *greeting <= barrier) {
            self.retained.mark_stale(&record.node, greeting, &mut self.context);
        }
        self.answer_requests();
    }

    pub(crate) fn flush_link(&mut self, id: PeerId) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if peer.link.as_ref().is_some_and(|link| self.context.unsent(link.connection) > LINK_UNSENT_MAX) {
            return self.close_link(id);
        }
        for sequence in peer.flush(&self.retained, &mut self.context) {
            self.handle_outcome(id, sequence, Outcome::Refused);
        }
    }

    pub(crate) fn close_link(&mut self, id: PeerId) {
        let (peer, context) = self.peer(id);
        let Some(link) = peer.link.take() else { return };
        peer.absence = Some((context.now, Absence::Short));
        peer.rewind(Item::is_reliable, context);
        context.close(link.connection);
        context.wake_after(JOB_GRACE);
        self.answer_requests();
    }

    pub(crate) fn expire_peer(&mut self, id: PeerId) {
        while let Some((since, absence)) = self.peers.get(&id).and_then(|peer| peer.absence) {
            let (peer, context) = self.peer(id);
            match absence {
                Absence::Short if context.is_due(since + JOB_GRACE) => {
                    peer.absence = Some((since, Absence::Long));
                    self.have_groups_changed = true;
                }
                Absence::Long if context.is_due(since + LINK_GRACE) => {
                    peer.absence = Some((since, Absence::Gone));
                    peer.rewind(|_| false, context);
                    peer.start_epoch(peer.epoch ^ context.next_serial().reverse_bits());
                    peer.filters.clone().keys().for_each(|filter| self.remove_interest(id, filter));
                    self.abandon_jobs(id, u64::MAX);
                    self.retained.mark_stale(&self.peers[&id].record.node, u64::MAX, &mut self.context);
                }
                Absence::Gone if context.is_due(since + LOST_PEER_RETENTION) => {
                    peer.rewind(|_| false, context);
                    context.delete(Key::Peer(id));
                    self.peers.remove(&id);
                }
                Absence::Short | Absence::Long | Absence::Gone => return,
            }
        }
    }
}
