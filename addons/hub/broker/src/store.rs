//! The state that survives a restart. Keys and values are CBOR.

use std::collections::BTreeMap;

use hub_engine::{Bytes, Output};
use minicbor::{Decode, Encode, decode};

use crate::clock::Readings;
use crate::delivery::Delivery;
use crate::frame::Item;
use crate::limits::{CLOCK_STORE_INTERVAL, SECOND};
use crate::peer::{Peer, PeerId};
use crate::retained::Entry;
use crate::session::{self, Session, SessionId};
use crate::{Broker, system};

/// Encoded keys sort by their variant's number, so sessions and peers are restored before their
/// parts.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) enum Key<'a> {
    #[n(0)]
    Session(#[n(0)] SessionId),
    #[n(1)]
    Subscription(#[n(0)] SessionId, #[b(1)] &'a str),
    #[n(2)]
    Delivery(#[n(0)] SessionId, #[n(1)] u64),
    #[n(3)]
    Unreleased(#[n(0)] SessionId, #[n(1)] u16),
    #[n(4)]
    Peer(#[n(0)] PeerId),
    /// A peer's filter. Storing it lets the broker queue messages for the peer before its link is
    /// back.
    #[n(5)]
    Interest(#[n(0)] PeerId, #[b(1)] &'a str),
    #[n(6)]
    Retained(#[b(0)] &'a str),
    /// An item in the queue of an old hub, whose sequence numbers did not survive a restart.
    #[n(7)]
    Unnumbered(#[n(0)] PeerId, #[n(1)] u64),
    /// An item for a peer, by sequence number.
    #[n(8)]
    Queued(#[n(0)] PeerId, #[n(1)] u64),
    /// The will of a peer's client, by number, and whether we have published it.
    #[n(9)]
    Will(#[n(0)] PeerId, #[n(1)] u64),
    /// A will that hides the retained message of this topic.
    #[n(10)]
    Presumed(#[b(0)] &'a str),
    /// The [`Readings`] of the clocks.
    #[n(11)]
    Clock,
    /// The current `packet_id` and `is_received` of a delivery. Storing the whole message again
    /// would make a queue need more disk space while it drains.
    #[n(12)]
    Progress(#[n(0)] SessionId, #[n(1)] u64),
}

/// Reads the value that all stored times depend on.
pub(crate) fn readings(stored: &BTreeMap<Bytes, Bytes>) -> Option<Readings> {
    decode(stored.get(&hub_engine::encode(Key::Clock))?).ok()
}

impl Broker {
    pub(crate) fn restore(&mut self, stored: BTreeMap<Bytes, Bytes>) {
        for (key, value) in stored {
            if self.restore_value(&key, &value).is_none() {
                self.context.count("dropped_unreadable");
                let text = "deleted a stored entry that this version cannot read: update \
                    hopmesh-hub if it was downgraded";
                self.context.warn(
                    text.into(),
                    format!("key {:02x?}", &key[..key.len().min(size_of::<u128>())]),
                );
                self.context
                    .outputs
                    .push_back(Output::Store { key, value: None });
            }
        }
        self.context.clock.at_start = self.context.mesh_time();
        for session in self.sessions.values_mut() {
            session.detach(&mut self.context);
        }
        self.defer_restored_wills();
        self.expire();
    }

    /// Returns `None` if the value is unreadable.
    fn restore_value(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let key = decode(key).ok()?;
        if let Key::Session(serial) | Key::Delivery(_, serial) | Key::Peer(serial) = key {
            self.context.serial = self.context.serial.max(serial);
        }
        match key {
            Key::Session(id) => {
                let mut record: session::Record = decode(value).ok()?;
                // The clock may have been set back.
                record.disconnected = record.disconnected.map(|since| since.min(self.context.now));
                if let Some(will) = record
                    .will
                    .as_mut()
                    .filter(|_| record.disconnected.is_none())
                {
                    // The connection ended with the last run, so the delay has been running since
                    // then.
                    let last_alive = self.context.clock.stored_at() + CLOCK_STORE_INTERVAL;
                    let downtime_s = self.context.now.saturating_sub(last_alive) / SECOND;
                    will.delay_s = will
                        .delay_s
                        .saturating_sub(downtime_s.try_into().unwrap_or(u32::MAX));
                }
                if let Some(number) = record.will.as_ref().and_then(|will| will.message.will) {
                    self.context.clock.observe(number, self.context.now);
                }
                let owner = self.owners.entry(record.owner.clone()).or_default();
                owner.sessions.insert(record.client_id.clone(), id);
                self.sessions.insert(id, Session::new(id, record, true));
            }
            Key::Subscription(id, filter) => {
                self.add_subscription(self.sessions.get(&id)?.id, filter, decode(value).ok()?)
            }
            Key::Delivery(id, _) => {
                let delivery = decode::<Delivery>(value).ok()?;
                // A job may belong to a session that has ended with the last run. This stand-in
                // passes it on.
                let ended = || Session::new(id, session::Record::default(), true);
                let session = self.sessions.entry(id).or_insert_with(ended);
                session.backlog.add(delivery.size(), &mut self.context);
                session.queue.push_back(delivery);
            }
            Key::Progress(id, serial) => {
                let queue = &mut self.sessions.get_mut(&id)?.queue;
                let index = queue
                    .binary_search_by_key(&serial, |delivery| delivery.serial)
                    .ok()?;
                (queue[index].packet_id, queue[index].is_received) = decode(value).ok()?;
            }
            Key::Unreleased(id, packet_id) => {
                self.sessions.get_mut(&id)?.unreleased.extend([packet_id])
            }
            Key::Peer(id) => {
                let peer = Peer::new(id, decode(value).ok()?, self.seed, self.context.now);
                self.context
                    .clock
                    .observe(peer.record.clock, self.context.now);
                self.peers.insert(id, peer);
            }
            Key::Interest(id, filter) => {
                self.handle_interest(self.peers.get(&id)?.id, filter, decode(value).ok()?)
            }
            Key::Retained(topic) => {
                let entry: Entry = decode(value).ok()?;
                if entry.is_stale || system::is_system(topic) {
                    self.context.delete_later(key);
                } else {
                    self.context.clock.observe(entry.clock, self.context.now);
                    self.retained.restore(entry);
                }
            }
            Key::Presumed(_) => self.retained.restore_presumed(decode(value).ok()?),
            Key::Clock => {}
            Key::Unnumbered(id, _) => {
                self.context.delete(key);
                self.peers
                    .get_mut(&id)?
                    .enqueue_unlimited(decode::<Item>(value).ok()?, &mut self.context);
            }
            Key::Queued(id, _) => self
                .peers
                .get_mut(&id)?
                .restore(decode(value).ok()?, &mut self.context),
            Key::Will(id, number) => {
                let (will, is_published) = decode(value).ok()?;
                self.peers
                    .get_mut(&id)?
                    .wills
                    .insert(number, will, is_published);
            }
        }
        Some(())
    }
}

/// Encodes grants as two lists of patterns: for publishing and for subscribing.
pub(crate) mod grants {
    use hub_engine::{Action, Grants};
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder};

    const ACTIONS: [Action; 2] = [Action::Publish, Action::Subscribe];

    pub(crate) fn encode<C, W: encode::Write>(
        grants: &Grants,
        to: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        to.encode(ACTIONS.map(|action| grants.patterns(action).collect::<Vec<_>>()))?
            .ok()
    }

    pub(crate) fn decode<C>(from: &mut Decoder<'_>, _: &mut C) -> Result<Grants, decode::Error> {
        let lists = ACTIONS.into_iter().zip(from.decode::<[Vec<String>; 2]>()?);
        Ok(Grants(
            lists
                .flat_map(|(action, patterns)| std::iter::repeat(action).zip(patterns))
                .collect(),
        ))
    }
}
