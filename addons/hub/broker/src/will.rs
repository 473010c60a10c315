//! Wills. A client's own hub stores its will, and publishes it when the connection ends or when the
//! hub starts again.
//!
//! The other hubs hold a copy. If that hub falls silent, each of them *presumes* that its clients
//! are dead, and publishes their wills to its own subscribers. When the hub is heard again, the
//! presumed retained messages are withdrawn. Subscribers that got a presumed will do not get the
//! real one as well.

mod restart;
mod roaming;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;

use minicbor::{Decode, Encode};

pub(crate) use self::roaming::Testator;
use crate::Broker;
use crate::context::Context;
use crate::frame::{Frame, Item};
use crate::limits::{
    CLOCK_STORE_INTERVAL, HEARTBEAT_INTERVAL, SECOND, SESSIONS_MAX, Time, WILL_SILENCE, WILLS_MAX,
};
use crate::loss::Party;
use crate::message::{Content, Message, Source};
use crate::peer::{Peer, PeerId};
use crate::retained::Entry;
use crate::session::{Session, SessionId};
use crate::store::Key;

#[derive(Clone, Encode, Decode)]
pub(crate) struct Will {
    /// The will's message. Its expiry counts from time 0.
    #[n(0)]
    pub message: Message,
    #[n(1)]
    pub delay_s: u32,
}

/// The wills of another hub's clients, by number.
#[derive(Default)]
pub(crate) struct HeldWills {
    /// The time of the hub's last message, or of our start.
    pub heard: Time,
    waiting: BTreeMap<u64, Will>,
    /// The wills that we have published, as long as they are the last message of their hub on their
    /// topic.
    published: BTreeMap<u64, Will>,
    size: usize,
}

impl HeldWills {
    pub(crate) fn new(now: Time) -> Self {
        Self {
            heard: now,
            ..Self::default()
        }
    }

    pub(crate) fn insert(&mut self, number: u64, will: Will, is_published: bool) {
        self.size += will.message.size();
        if is_published {
            &mut self.published
        } else {
            &mut self.waiting
        }
        .insert(number, will);
    }

    fn iter(&self) -> impl Iterator<Item = &Will> {
        self.waiting.values().chain(self.published.values())
    }

    fn has_room(&self, will: &Will) -> bool {
        self.waiting.len() + self.published.len() < SESSIONS_MAX
            && self.size + will.message.size() <= WILLS_MAX
    }

    fn remove(&mut self, number: u64) -> Option<Will> {
        let will = self
            .waiting
            .remove(&number)
            .or_else(|| self.published.remove(&number))?;
        self.size -= will.message.size();
        Some(will)
    }
}

/// The wills of our own clients.
impl Broker {
    /// Gives a session the will from its CONNECT, and sends that to the other hubs.
    pub(crate) fn register_will(&mut self, id: SessionId, will: Option<Will>) {
        let Some(Will { message, delay_s }) = will else {
            return;
        };
        let (session, context) = self.session(id);
        let number = context.clock.tick(context.now);
        let message = Message::new(Content {
            will: Some(number),
            ..Content::clone(&message)
        });
        // The end of the session ends the delay too.
        let will = Will {
            message,
            delay_s: delay_s.min(session.record.expiry_s),
        };
        session.record.will = Some(will.clone());
        if will.delay_s > 0 {
            context.store_clock();
            context.wake_after(CLOCK_STORE_INTERVAL);
        }
        self.peers
            .values_mut()
            .for_each(|peer| peer.send_will(&will, &mut self.context));
    }

    /// Records that the hub is still running, as long as a will would need to know when it has
    /// stopped.
    pub(crate) fn record_uptime(&mut self) {
        let has_delay = |session: &Session| {
            session
                .record
                .will
                .as_ref()
                .is_some_and(|will| will.delay_s > 0)
        };
        if self.sessions.values().any(has_delay)
            && self
                .context
                .is_due(self.context.clock.stored_at() + CLOCK_STORE_INTERVAL)
        {
            self.context.store_clock();
            self.context.wake_after(CLOCK_STORE_INTERVAL);
        }
    }

    /// Publishes the will of a session, unless its client has moved to another hub.
    pub(crate) fn execute_will(&mut self, id: SessionId) {
        let is_superseded = self.is_will_superseded(id);
        let (session, context) = self.session(id);
        let Some(will) = session.record.will.take() else {
            return;
        };
        session.store_record(context);
        if is_superseded {
            let record = &session.record;
            let text = format!(
                "dropped the will of {}, which has connected to another hub",
                record.name()
            );
            context.count("wills_superseded");
            context.inform(text, record.detail());
        } else {
            self.publish(id, will.message.clone(), false);
        }
        self.cancel_will(&will);
    }

    /// Tells the other hubs that a will is cancelled or has been published.
    pub(crate) fn cancel_will(&mut self, will: &Will) {
        let Some(number) = will.message.will else {
            return;
        };
        for peer in self.peers.values_mut() {
            if peer
                .link
                .as_mut()
                .is_some_and(|link| link.wills.remove(&number))
            {
                peer.enqueue_unlimited(Item::WillEnded(number), &mut self.context);
            }
        }
    }

    /// Replaces all of our wills at a peer.
    pub(crate) fn send_wills(&mut self, id: PeerId) {
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.is_greeted()) else {
            return;
        };
        let wills = self
            .sessions
            .values()
            .filter_map(|session| session.record.will.as_ref());
        let wills: Vec<_> = wills
            .filter(|will| peer.may_receive(&will.message))
            .collect();
        // The list comes first, so that ended wills make room.
        peer.enqueue_unlimited(
            Item::Wills(wills.iter().filter_map(|will| will.message.will).collect()),
            &mut self.context,
        );
        peer.link.iter_mut().for_each(|link| link.wills.clear());
        for will in wills {
            // The peer would forget that it has published a deferred will.
            if !self.context.defers(&will.message) {
                peer.send_will(will, &mut self.context);
            }
        }
    }
}

impl Peer {
    fn send_will(&mut self, will: &Will, context: &mut Context) {
        if self.is_greeted()
            && self.may_receive(&will.message)
            && let Some((link, number)) = self.link.as_mut().zip(will.message.will)
        {
            if link.wills.is_empty() {
                link.next_heartbeat = context.wake_after(HEARTBEAT_INTERVAL);
            }
            link.wills.insert(number);
            self.enqueue_unlimited(Item::Will(will.clone()), context);
        }
    }
}

/// The wills of other hubs' clients.
impl Broker {
    pub(crate) fn hold_will(&mut self, id: PeerId, will: Will) {
        let waiting = &self.peers[&id].wills.waiting;
        let Some(number) = will
            .message
            .will
            .filter(|number| !waiting.contains_key(number))
        else {
            return;
        };
        self.release_will(id, number);
        let (peer, context) = self.peer(id);
        if peer.record.may_publish(&will.message.topic) && peer.wills.has_room(&will) {
            context.store(Key::Will(id, number), (&will, false));
            context.wake_after(WILL_SILENCE);
            peer.wills.insert(number, will.clone(), false);
            self.note_successor(&will.message);
        }
    }

    pub(crate) fn release_will(&mut self, id: PeerId, number: u64) {
        let (peer, context) = self.peer(id);
        if peer.wills.remove(number).is_some() {
            context.delete(Key::Will(id, number));
        }
    }

    /// Releases all wills of a peer but these.
    pub(crate) fn keep_wills(&mut self, id: PeerId, numbers: &BTreeSet<u64>) {
        let HeldWills {
            waiting, published, ..
        } = &self.peers[&id].wills;
        let ended = waiting
            .keys()
            .chain(published.keys())
            .filter(|number| !numbers.contains(number));
        ended
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|number| self.release_will(id, number));
    }

    /// Handles a message that a peer has published. Returns whether it is a will that our
    /// subscribers already have, or whose client has moved.
    pub(crate) fn note_publication(&mut self, id: PeerId, message: &Message) -> bool {
        let published = &self.peers[&id].wills.published;
        let is_repeated = message
            .will
            .is_some_and(|number| published.contains_key(&number));
        let overtaken = published
            .iter()
            .filter(|(_, will)| !is_repeated && will.message.topic == message.topic);
        let ended: Vec<_> = overtaken
            .map(|(number, _)| *number)
            .chain(message.will)
            .collect();
        ended
            .into_iter()
            .for_each(|number| self.release_will(id, number));
        is_repeated || self.is_superseded(id, message)
    }

    /// Publishes the wills of a peer that has been silent for too long.
    pub(crate) fn expire_wills(&mut self, id: PeerId) {
        let (peer, context) = self.peer(id);
        let heard = peer.wills.heard;
        let mut is_due = |will: &Will| {
            context.is_due(heard + WILL_SILENCE.max(Time::from(will.delay_s) * SECOND))
        };
        let due: Vec<_> = peer
            .wills
            .waiting
            .extract_if(.., |_, will| is_due(will))
            .collect();
        for (number, will) in due {
            let (peer, context) = self.peer(id);
            context.store(Key::Will(id, number), (&will, true));
            peer.wills.published.insert(number, will.clone());
            if peer.is_greeted()
                && peer
                    .link
                    .as_mut()
                    .is_some_and(|link| !replace(&mut link.was_silent, true))
            {
                // TCP notices a dead machine only when it has data to send.
                peer.send(&Frame::Heartbeat, context);
            }
            if peer.record.may_publish(&will.message.topic)
                && !self.is_superseded(id, &will.message)
            {
                self.presume(id, will.message);
            }
        }
    }

    fn presume(&mut self, id: PeerId, message: Message) {
        let message = message.rebase(0, self.context.now);
        let record = &self.peers[&id].record;
        let held = self.retained.get(&message.topic).filter(|_| message.retain);
        // The will follows all that its hub has published. It precedes whatever others have
        // published since then, such as the same client at another hub.
        let own_clock = held
            .filter(|held| held.origin == record.node)
            .map_or(0, |held| held.clock);
        let clock = record.clock.max(own_clock) + 1;
        let has_real_will =
            held.is_some_and(|held| !held.is_presumed && held.message.will == message.will);
        if has_real_will || held.is_some_and(|held| held.clock > clock) {
            return;
        }
        self.context.count("wills_of_silent_hubs");
        let text = format!("published a will on behalf of {record}, which is silent");
        self.context
            .inform(text, format!("topic {:?}", message.topic));
        let entry = Entry {
            is_presumed: true,
            ..Entry::new(message.clone(), &record.node, clock)
        };
        let is_known = held.is_some_and(|held| held.message.will == message.will);
        if !is_known {
            self.route(&message, Source::Hub);
        }
        if message.retain {
            self.context.clock.observe(clock, self.context.now);
            self.merge(entry, id);
        }
    }

    /// Removes the retained wills that were published for a peer, which has now sent its real
    /// values. Subscribers get those that differ.
    pub(crate) fn withdraw_presumed_wills(&mut self, id: PeerId) {
        for will in self
            .retained
            .withdraw(&self.peers[&id].record.node, &mut self.context)
        {
            let Some(real) = self
                .retained
                .get(&will.topic)
                .map(|real| real.message.clone())
            else {
                continue;
            };
            self.peers
                .values_mut()
                .for_each(|peer| peer.offer_later(&real.topic, &mut self.context));
            if real.payload != will.payload {
                self.route(&real, Source::Correction);
            }
        }
    }
}
