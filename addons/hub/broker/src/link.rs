//! A link to the broker of another hub, from its opening to its end. `frame` defines its messages.

use std::mem::take;

use hub_engine::{Action, ConnectionId, Grants, NodeId};
use minicbor::{Decoder, decode};

use crate::context::Receiver;
use crate::frame::{Frame, Interest, Item, Outcome};
use crate::limits::{
    GREETING_INTERVAL, JOB_GRACE, JOB_PROBE_INTERVAL, LINK_UNSENT_MAX, PEER_FILTERS_MAX,
    SUBSCRIPTIONS_MAX, Time,
};
use crate::loss::Loss;
use crate::peer::{Absence, Link, Peer, PeerId, Record};
use crate::retained::Entry;
use crate::shared::{Job, Ticket};
use crate::store::Key;
use crate::{Broker, filter, system};

impl Broker {
    pub(crate) fn open_link(&mut self, connection: ConnectionId, node: NodeId, grants: Grants) {
        let id = self.find_peer(&node).unwrap_or_else(|| self.add_peer(node));
        self.close_link(id);
        let (peer, context) = self.peer(id);
        peer.link = Some(Link {
            connection,
            ..Link::default()
        });
        peer.absence = None;
        peer.next_probe = context.wake_after(JOB_PROBE_INTERVAL);
        context.sockets.entry(connection).or_default().receiver = Some(Receiver::Peer(id));
        self.greet(id, grants);
    }

    pub(crate) fn find_peer(&self, node: &str) -> Option<PeerId> {
        self.peers
            .values()
            .find(|peer| peer.record.node == node)
            .map(|peer| peer.id)
    }

    pub(crate) fn add_peer(&mut self, node: NodeId) -> PeerId {
        let id = self.context.next_serial();
        self.peers.insert(
            id,
            Peer::new(
                id,
                Record {
                    node,
                    ..Record::default()
                },
                self.seed,
                self.context.now,
            ),
        );
        id
    }

    /// Applies a peer's grants, and sends all filters. The peer answers with its wills and retained
    /// messages.
    pub(crate) fn greet(&mut self, id: PeerId, grants: Grants) {
        let (peer, context) = self.peer(id);
        let has_changed = std::mem::replace(&mut peer.record.grants, grants) != peer.record.grants;
        peer.store(context);

        let peer = &self.peers[&id];
        peer.send(
            &Frame::Hello(peer.record.own_epoch, peer.sequence),
            &mut self.context,
        );
        for (filter, _) in self
            .index
            .iter()
            .filter(|(_, subscribers)| !subscribers.sessions.is_empty())
        {
            peer.advertise(filter, self.interest(filter), &mut self.context);
        }
        let barrier = self.context.next_serial();
        peer.send(&Frame::Barrier(barrier), &mut self.context);
        if has_changed {
            self.remove_denied(id);
            self.send_state(id);
        }
        if let Some(link) = &mut self.peer(id).0.link {
            link.awaited = barrier;
            link.is_greeting = true;
        }
    }

    pub(crate) fn greet_if_due(&mut self, id: PeerId) {
        let (peer, context) = self.peer(id);
        if peer
            .link
            .as_mut()
            .is_some_and(|link| link.greet_at.take_if(|at| context.is_due(*at)).is_some())
        {
            self.resynchronise(id);
        }
    }

    /// Greets a peer again, so that it sends its state again.
    fn resynchronise(&mut self, id: PeerId) {
        self.greet(id, self.peers[&id].record.grants.clone());
    }

    /// Removes the retained messages that a peer may no longer publish. Other hubs may have valid
    /// ones instead.
    fn remove_denied(&mut self, id: PeerId) {
        self.withdraw_presumed_wills(id);
        let record = &self.peers[&id].record;
        let is_denied = |entry: &Entry| {
            entry.is_from(&record.node) && !record.may_publish(&entry.message.topic)
        };
        if self.retained.remove_where(is_denied, &mut self.context) {
            // One change of the policy may affect many hubs, so the greetings wait a moment and are
            // combined.
            let deadline = self.context.wake_after(GREETING_INTERVAL);
            for link in self
                .peers
                .values_mut()
                .filter(|peer| peer.id != id)
                .filter_map(|peer| peer.link.as_mut())
            {
                link.greet_at.get_or_insert(deadline);
            }
        }
    }

    /// Lists the wills and offers the retained messages that the peer may receive.
    fn send_state(&mut self, id: PeerId) {
        self.send_wills(id);
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        peer.offer_all(&self.retained, &mut self.context);
    }

    pub(crate) fn read_link(&mut self, id: PeerId, bytes: &[u8]) {
        let result = self.read_frames(id, bytes);
        self.correct_outdated(id);
        let (peer, context) = self.peer(id);
        // Store `received` together with the items' effects, so that an item that is resent after a
        // crash is ignored.
        if context.needs_sync {
            peer.store(context);
        }
        if let Err(error) = result {
            context.count("protocol_errors");
            let text = format!(
                "{} has sent an invalid message: update hopmesh-hub on both machines",
                peer.record
            );
            context.warn(text, error.to_string());
            self.close_link(id);
        }
    }

    fn read_frames(&mut self, id: PeerId, bytes: &[u8]) -> Result<(), decode::Error> {
        let mut decoder = Decoder::new(bytes);
        let sent = decoder.u64()?;
        let (peer, context) = self.peer(id);
        peer.record.clock = context.clock.observe(sent, context.now);
        peer.wills.heard = context.now;
        if peer
            .link
            .as_mut()
            .is_some_and(|link| take(&mut link.was_silent))
        {
            self.resynchronise(id);
        }
        let mut ack = None;
        while decoder.position() < bytes.len() {
            let (peer, context) = self.peer(id);
            let frame = decoder.decode()?;
            let is_costly = matches!(frame, Frame::Hello(..) | Frame::Item(_, Item::Wills(_)));
            if is_costly
                && !peer
                    .link
                    .as_mut()
                    .is_some_and(|link| link.admits_greeting(context.now))
            {
                return Err(decode::Error::message("too many greetings"));
            }
            match frame {
                Frame::Hello(epoch, sequence) => self.handle_hello(id, epoch, sequence),
                Frame::Interest(filter, interest) => self.handle_interest(id, filter, interest),
                Frame::Barrier(barrier) => self.handle_barrier(id, barrier),
                Frame::Probe => self.have_groups_changed = true,
                Frame::Heartbeat => {}
                Frame::Want(topic) => self.handle_want(id, topic),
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
        ack.iter()
            .for_each(|ack| self.peers[&id].send(ack, &mut self.context));
        self.context.ready.insert(Receiver::Peer(id));
        Ok(())
    }

    fn handle_hello(&mut self, id: PeerId, epoch: u64, sequence: u64) {
        let (peer, context) = self.peer(id);
        let Some(link) = &mut peer.link else { return };
        link.is_listing = true;
        link.is_greeted = true;
        peer.hellos += 1;
        let is_from_backup = sequence < peer.record.received;
        if peer.record.epoch != epoch || is_from_backup {
            peer.record.epoch = epoch;
            peer.record.received = 0;
            peer.store(context);
            let first_fresh = peer.first_fresh;
            self.abandon_jobs(id, |sequence, _| sequence < first_fresh);
        }
        self.have_groups_changed = true;
        self.send_state(id);
    }

    pub(crate) fn handle_interest(&mut self, id: PeerId, filter: &str, interest: Interest) {
        let Some(peer) = self
            .peers
            .get_mut(&id)
            .filter(|_| filter::is_filter(filter))
        else {
            return;
        };
        if interest.sessions == 0 {
            return self.remove_interest(id, filter);
        }
        let is_new = !peer.filters.contains_key(filter);
        let bytes = peer.filter_bytes + if is_new { filter.len() } else { 0 };
        if is_new && (peer.filters.len() >= SUBSCRIPTIONS_MAX || bytes > PEER_FILTERS_MAX) {
            self.context.count("subscriptions_refused");
            let text = format!(
                "ignored a filter of {}: it has too many; use wildcards there",
                peer.record
            );
            return self.context.warn(text, format!("filter {filter:?}"));
        }
        peer.filter_bytes = bytes;
        peer.filters.insert(filter.into(), peer.hellos);
        let earlier = self
            .index
            .update(filter, |subscribers| subscribers.peers.insert(id, interest));
        self.have_groups_changed |= filter::is_shared(filter);
        if peer.link.is_some()
            && earlier.is_none_or(|earlier| earlier.expiry_s != interest.expiry_s)
        {
            self.context.store(Key::Interest(id, filter), interest);
        }
    }

    pub(crate) fn remove_interest(&mut self, id: PeerId, filter: &str) {
        let (peer, context) = self.peer(id);
        if peer.filters.remove(filter).is_some() {
            peer.filter_bytes -= filter.len();
            context.delete_later(Key::Interest(id, filter));
            self.index
                .update(filter, |subscribers| subscribers.peers.remove(&id));
        }
    }

    fn handle_barrier(&mut self, id: PeerId, barrier: u64) {
        let Peer {
            link: Some(link),
            filters,
            hellos,
            ..
        } = self.peer(id).0
        else {
            return;
        };
        link.barrier = Some(barrier);
        if take(&mut link.is_listing) {
            let outdated = filters.iter().filter(|(_, hello)| **hello != *hellos);
            for filter in outdated
                .map(|(filter, _)| filter.clone())
                .collect::<Vec<_>>()
            {
                self.remove_interest(id, &filter);
            }
        }
    }

    fn handle_item(&mut self, id: PeerId, sequence: u64, item: Item, sent: Time) {
        let record = &self.peers[&id].record;
        let ticket = matches!(item, Item::Job(..))
            .then(|| Ticket(id, item.is_reliable().then_some(sequence)));
        if let Some(message) = item
            .message()
            .filter(|message| !record.may_publish(&message.topic))
        {
            let loss = if system::is_system(&message.topic) {
                Loss::SystemTopic
            } else {
                Loss::PublishDenied
            };
            self.context.lose(message, loss, record);
            return self.settle(ticket, Outcome::Refused);
        }
        match item.rebase(sent, self.context.now) {
            Item::Publish(message, version) => self.handle_publication(id, message, version),
            Item::Offer(topic, rank) => self.handle_offer(id, &topic, rank),
            Item::Copy(message, provenance) => self.merge_copy(id, message, provenance),
            Item::Confirm(barrier) => self.handle_confirm(id, barrier),
            Item::Job(message, group, may_wait)
                if filter::is_shared(&group)
                    && filter::is_filter(&group)
                    && filter::matches(&group, &message.topic) =>
            {
                self.dispatch(
                    &message,
                    Job {
                        may_wait,
                        ..Job::new(group, ticket)
                    },
                );
            }
            Item::Job(..) => self.context.count("protocol_errors"),
            Item::Outcome(sequence, outcome) => self.handle_outcome(id, sequence, outcome),
            Item::Will(will) => self.hold_will(id, will),
            Item::WillEnded(number) => self.release_will(id, number),
            Item::Wills(numbers) => self.keep_wills(id, &numbers.into_iter().collect()),
        }
    }

    fn handle_confirm(&mut self, id: PeerId, barrier: u64) {
        let (peer, context) = self.peer(id);
        let Some(link) = &mut peer.link else { return };
        if take(&mut link.replication.has_requested) {
            // The copies that we have requested since the barrier are still on their way.
            link.awaited = context.next_serial();
            let barrier = Frame::Barrier(link.awaited);
            peer.send(&barrier, context);
        } else if barrier >= link.awaited {
            link.confirmed = barrier;
            if take(&mut link.is_greeting) {
                self.withdraw_presumed_wills(id);
                self.resume_restored_wills();
            }
            self.answer_requests();
        }
    }

    pub(crate) fn flush_link(&mut self, id: PeerId) {
        let Some(peer) = self.peers.get_mut(&id) else {
            return;
        };
        let is_stuck = |link: &Link| {
            self.context.unsent(link.connection) > LINK_UNSENT_MAX || link.replication.is_overrun()
        };
        if peer.link.as_ref().is_some_and(is_stuck) || peer.queue.is_overrun(&self.context) {
            self.close_link(id);
            let (peer, context) = self.peer(id);
            if peer.queue.is_overrun(context) {
                peer.give_up(
                    |queued| matches!(queued.item, Item::Outcome(..)).then_some(Loss::Slow),
                    context,
                );
            }
            return;
        }
        for sequence in peer.flush(&self.retained, &mut self.context) {
            self.handle_outcome(id, sequence, Outcome::Refused);
        }
    }

    pub(crate) fn close_link(&mut self, id: PeerId) {
        let (peer, context) = self.peer(id);
        let Some(link) = peer.link.take() else { return };
        peer.absence = Some((context.now, Absence::Short));
        peer.rewind(context);
        context.close(link.connection);
        context.wake_after(JOB_GRACE);
        self.answer_requests();
    }
}

impl Record {
    pub(crate) fn may_publish(&self, topic: &str) -> bool {
        self.grants.allows(Action::Publish, topic) && !system::is_system(topic)
    }
}
