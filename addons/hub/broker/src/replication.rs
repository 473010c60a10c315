//! Gives every hub a copy of each retained message that it may receive, whether or not it has a
//! subscriber.
//!
//! 1. The publisher's hub sends a new message to all linked hubs at once.
//! 2. A hub that receives a newer message offers it to the others a little later. They request it
//!    only if they lack it, like the lazy push of Plumtree (Leitão, Pereira and Rodrigues, 2007).
//! 3. A new link starts with offers for all topics, which repairs whatever a partition or a crash
//!    has lost.

use std::collections::BTreeSet;
use std::mem::take;

use hub_engine::Action;

use crate::context::{Context, Receiver};
use crate::frame::{Frame, Item, Provenance, Rank};
use crate::limits::{BATCH, LINK_TOPICS_MAX, NODE_ID_MAX, OFFER_DELAY, Time};
use crate::message::{Message, Source};
use crate::peer::{Link, Peer, PeerId};
use crate::retained::{Entry, Retained};
use crate::{Broker, filter};

/// The retained messages that a link still has to carry.
#[derive(Default)]
pub(crate) struct Replication {
    /// The topics to send a copy of.
    copies: BTreeSet<String>,
    /// The topics to offer.
    offers: BTreeSet<String>,
    /// The topics to offer from a deadline on.
    delayed: Option<(Time, BTreeSet<String>)>,
    /// The sequence number of the last item of the latest batch.
    batch_end: u64,
    /// The topics on which the current message of the peer has delivered an outdated value last.
    outdated: BTreeSet<String>,
    /// Whether we have requested a copy since the peer's last confirmation.
    pub has_requested: bool,
}

impl Replication {
    /// Returns whether delayed offers have become due.
    pub(crate) fn handle_timeout(&mut self, context: &mut Context) -> bool {
        let due = self
            .delayed
            .take_if(|(deadline, _)| context.is_due(*deadline));
        due.map(|(_, topics)| self.offers.extend(topics)).is_some()
    }

    /// Whether the peer does not read while topics come and go.
    pub(crate) fn is_overrun(&self) -> bool {
        self.copies.len().max(self.offers.len()) > LINK_TOPICS_MAX
    }

    fn is_idle(&self) -> bool {
        self.copies.is_empty() && self.offers.is_empty()
    }
}

impl Peer {
    /// Sends the value that a topic has when the link has room. Without a link, the next one will
    /// offer it.
    pub(crate) fn send_copy(&mut self, topic: &str, context: &mut Context) {
        let Some(link) = self.greeted_link() else {
            return;
        };
        link.replication.copies.insert(topic.into());
        context.ready.insert(Receiver::Peer(self.id));
    }

    fn greeted_link(&mut self) -> Option<&mut Link> {
        self.link.as_mut().filter(|link| link.is_greeted)
    }

    pub(crate) fn offer_all(&mut self, retained: &Retained, context: &mut Context) {
        let Some(link) = self.greeted_link() else {
            return;
        };
        let topics = retained.iter().map(|entry| entry.message.topic.clone());
        link.replication.offers.extend(topics);
        context.ready.insert(Receiver::Peer(self.id));
    }

    pub(crate) fn offer_later(&mut self, topic: &str, context: &mut Context) {
        if let Some(Link { replication, .. }) = self.greeted_link() {
            let first = || (context.wake_after(OFFER_DELAY), BTreeSet::new());
            replication
                .delayed
                .get_or_insert_with(first)
                .1
                .insert(topic.into());
        }
    }

    /// Queues a batch of items once the previous batch has been sent, and confirms the peer's
    /// barrier after the last one. Using the queue keeps retained messages from overtaking older
    /// values.
    pub(crate) fn replicate(&mut self, retained: &Retained, context: &mut Context) {
        let next = self.queue.next().unwrap_or(u64::MAX);
        let link = self.link.as_ref();
        if link.is_none_or(|link| link.replication.batch_end >= next) {
            return;
        }
        let mut size = 0;
        while size < BATCH
            && let Some(item) = self.next_retained(retained)
        {
            size += item.size();
            self.enqueue_in_batch(item, context);
        }
        if context.defers_wills {
            return;
        }
        let barrier = self
            .link
            .as_mut()
            .and_then(|link| link.barrier.take_if(|_| link.replication.is_idle()));
        barrier
            .into_iter()
            .for_each(|barrier| self.enqueue_in_batch(Item::Confirm(barrier), context));
    }

    fn enqueue_in_batch(&mut self, item: Item, context: &mut Context) {
        self.enqueue_unlimited(item, context);
        self.link
            .iter_mut()
            .for_each(|link| link.replication.batch_end = self.sequence);
    }

    fn next_retained(&mut self, retained: &Retained) -> Option<Item> {
        let replication = &mut self.link.as_mut()?.replication;
        let is_allowed = |entry: &&Entry| {
            self.record
                .grants
                .allows(Action::Subscribe, &entry.message.topic)
        };
        while let Some(topic) = replication.copies.pop_first() {
            if let Some(entry) = retained.get(&topic).filter(is_allowed) {
                return Some(Item::Copy(entry.message.clone(), entry.provenance()));
            }
        }
        while let Some(topic) = replication.offers.pop_first() {
            if let Some(entry) = retained.get(&topic).filter(is_allowed) {
                return Some(Item::Offer(topic, entry.rank()));
            }
        }
        None
    }
}

impl Broker {
    pub(crate) fn handle_offer(&mut self, id: PeerId, topic: &str, rank: Rank) {
        let is_held = self
            .retained
            .get(topic)
            .is_some_and(|held| held.rank() == rank);
        let is_newer = !is_held
            && self
                .retained
                .real(topic)
                .is_none_or(|held| held.rank() < rank);
        let (peer, context) = self.peer(id);
        if is_newer && filter::is_topic(topic) && peer.record.may_publish(topic) {
            peer.link
                .iter_mut()
                .for_each(|link| link.replication.has_requested = true);
            peer.send(&Frame::Want(topic), context);
        }
    }

    pub(crate) fn handle_want(&mut self, id: PeerId, topic: &str) {
        if self.retained.get(topic).is_some() {
            let (peer, context) = self.peer(id);
            peer.send_copy(topic, context);
        }
    }

    /// Delivers a message that was published at a peer, with its clock if it is retained.
    pub(crate) fn handle_publication(
        &mut self,
        id: PeerId,
        message: Message,
        version: Option<Time>,
    ) {
        let is_withheld = self.note_publication(id, &message);
        if !is_withheld {
            self.route(&message, Source::Hub);
        }
        let Some(version) = version else { return };
        let clock = self.context.clock.observe(version, self.context.now);
        let entry = Entry {
            version,
            ..Entry::new(message.clone(), &self.peers[&id].record.node, clock)
        };
        let is_outdated = self
            .retained
            .get(&message.topic)
            .is_some_and(|held| entry.compare(held).is_lt());
        self.merge(entry, id);
        let Some(link) = self.peer(id).0.link.as_mut().filter(|_| !is_withheld) else {
            return;
        };
        if is_outdated {
            link.replication.outdated.insert(message.topic.clone());
        } else {
            link.replication.outdated.remove(&message.topic);
        }
    }

    /// Sends the newest values again to subscribers that have just received outdated ones from a
    /// peer.
    pub(crate) fn correct_outdated(&mut self, id: PeerId) {
        let Some(link) = &mut self.peer(id).0.link else {
            return;
        };
        for topic in take(&mut link.replication.outdated) {
            if let Some(newest) = self.retained.get(&topic) {
                self.route(&newest.message.clone(), Source::Correction);
            }
        }
    }

    /// Retains a copy from a peer that may publish its topic. The origin is only that peer's claim.
    pub(crate) fn merge_copy(&mut self, id: PeerId, message: Message, provenance: Provenance) {
        let Provenance {
            origin,
            clock,
            is_presumed,
        } = provenance;
        let at_origin = self.find_peer(&origin).map(|id| &self.peers[&id]);
        let is_alive =
            origin == self.retained.node || at_origin.is_some_and(|peer| peer.link.is_some());
        let is_denied = at_origin.is_some_and(|peer| !peer.record.may_publish(&message.topic));
        if origin.len() > NODE_ID_MAX || is_denied || (is_presumed && is_alive) {
            return;
        }
        let clock = self.context.clock.observe(clock, self.context.now);
        let supplier = Some(self.peers[&id].record.node.clone()).filter(|sender| *sender != origin);
        self.merge(
            Entry {
                supplier,
                is_presumed,
                is_fetched: true,
                ..Entry::new(message, &origin, clock)
            },
            id,
        );
    }

    /// Keeps an entry if it is the newest, and offers it to all hubs but `sender`. If it was
    /// fetched, subscribers get it now.
    pub(crate) fn merge(&mut self, entry: Entry, sender: PeerId) {
        let held = self.retained.get(&entry.message.topic);
        let beats = |held: Option<&Entry>| held.is_none_or(|held| entry.compare(held).is_gt());
        let is_visible = beats(held);
        let is_hidden_by_will =
            !entry.is_presumed && beats(self.retained.real(&entry.message.topic));
        if !is_visible && !is_hidden_by_will {
            return;
        }
        let is_change = match held {
            // Each hub that has published a will has given it a slightly different clock.
            Some(held) if held.is_presumed => held.message.payload != entry.message.payload,
            Some(held) if !held.message.payload.is_empty() => true,
            Some(_) | None => entry.is_current(self.context.now),
        };
        let message = entry.message.clone();
        let is_update = entry.is_fetched && is_visible && is_change;
        if self
            .retained
            .replace(entry, &self.peers[&sender].record, &mut self.context)
        {
            let others = self.peers.values_mut().filter(|peer| peer.id != sender);
            others.for_each(|peer| peer.offer_later(&message.topic, &mut self.context));
        }
        if is_update {
            self.route(&message, Source::Retained);
        }
    }
}
