//! Another hub, and the queue of items for it. Both outlast a link.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

use hub_engine::{Action, ConnectionId, Grants, NodeId};
use minicbor::{Decode, Encode};

use crate::backlog::Backlog;
use crate::context::{Context, Receiver};
use crate::filter;
use crate::limits::{BATCH, IN_FLIGHT_MAX, JOB_PROBE_INTERVAL, LINK_DRAIN_TIMEOUT, LINK_UNSENT_MAX, Time};
use crate::link::{Frame, Interest, Item};
use crate::message::Message;
use crate::retained::Retained;
use crate::shared::Job;
use crate::store::Key;

pub(crate) type PeerId = u64;

#[derive(Default)]
pub(crate) struct Peer {
    pub id: PeerId,
    pub record: Record,
    pub link: Option<Link>,
    /// The time at which the link was lost, and the stage of the absence.
    pub absence: Option<(Time, Absence)>,
    /// Each filter, with the value of `hellos` when the peer last sent it.
    pub filters: BTreeMap<String, u64>,
    pub filter_bytes: usize,
    pub hellos: u64,
    /// The sequence numbers of the queued items that are in the store.
    stored: BTreeSet<u64>,
    /// The jobs without an outcome, by sequence number.
    pub jobs: BTreeMap<u64, (Message, Job)>,
    /// Our epoch towards this hub.
    pub epoch: u64,
    /// The size of `queue` and `unacknowledged`.
    pub backlog: Backlog,
    /// The first sequence number that no earlier link has carried.
    pub first_fresh: u64,
    job_backlog: Backlog,
    queue: VecDeque<(u64, Item)>,
    unacknowledged: VecDeque<(u64, Item)>,
    sequence: u64,
    next_probe: Time,
}

/// The stored part of a peer.
#[derive(Default, Encode, Decode)]
pub(crate) struct Record {
    #[n(0)]
    pub node: NodeId,
    #[cbor(n(1), with = "crate::store::grants")]
    pub grants: Grants,
    /// The peer's epoch.
    #[n(2)]
    pub epoch: u64,
    /// The highest sequence number that we have received in that epoch.
    #[n(3)]
    pub received: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Absence {
    /// All items wait for the next link.
    Short,
    /// Jobs go to other members.
    Long,
    /// Only the peer's sequence number is kept.
    Gone,
}

#[derive(Default)]
pub(crate) struct Link {
    pub connection: ConnectionId,
    /// The barrier after our `Hello`, until it is confirmed.
    pub greeting: Option<u64>,
    /// Our highest barrier that the peer has confirmed.
    pub confirmed: u64,
    /// A barrier that timed out. No SUBACK waits for the peer until it confirms this one.
    pub missed: u64,
    /// Whether the peer is between its `Hello` and the barrier that ends its filters.
    pub is_listing: bool,
    /// The filters whose retained messages we still have to send, each with the last topic sent.
    pub scans: BTreeMap<String, String>,
    /// The peer's barrier, to confirm after the scans.
    pub barrier: Option<u64>,
    /// Whether the peer may have missed a retained message, so that all filters need a scan.
    pub needs_scan: bool,
    /// The sequence number of the last item from a scan.
    pub scanned: u64,
}

impl Record {
    pub(crate) fn gets_retained(&self, filter: &str) -> bool {
        !filter::is_shared(filter) && filter::overlaps(&self.grants, Action::Subscribe, filter)
    }
}

impl Peer {
    pub(crate) fn new(id: PeerId, record: Record, seed: u64) -> Self {
        let mut peer = Self { id, record, ..Self::default() };
        peer.start_epoch(seed ^ id.reverse_bits());
        peer
    }

    /// Starts an epoch far from earlier sequence numbers, so that an old outcome matches no new job.
    pub(crate) fn start_epoch(&mut self, random: u64) {
        [self.epoch, self.sequence, self.first_fresh] = [random / 2; 3];
    }

    pub(crate) fn may_receive(&self, message: &Message) -> bool {
        self.record.grants.allows(Action::Subscribe, &message.topic)
    }

    /// Sends a filter, unless the peer may publish nothing that matches it.
    pub(crate) fn advertise(&self, filter: &str, interest: Interest, context: &mut Context) {
        if filter::overlaps(&self.record.grants, Action::Publish, filter) {
            self.send(&Frame::Interest(filter, interest), context);
        }
    }

    /// Sends a frame ahead of the queue, if there is a link.
    pub(crate) fn send(&self, frame: &Frame<'_>, context: &mut Context) {
        let Some(link) = &self.link else { return };
        let now = context.wall_clock();
        if context.unsent(link.connection) > LINK_UNSENT_MAX {
            // The next flush closes the link.
            context.ready.insert(Receiver::Peer(self.id));
        }
        let buffer = context.buffer(link.connection);
        let header = if buffer.is_empty() { minicbor::encode(now, &mut *buffer) } else { Ok(()) };
        header.and_then(|()| minicbor::encode(frame, buffer)).expect("writing to a vector cannot fail");
    }

    pub(crate) fn takes_job(&self, message: &Message, context: &Context) -> bool {
        let fits = |backlog: &Backlog| backlog.fits(message.size(), self.link.is_some(), context);
        fits(&self.backlog) && fits(&self.job_backlog)
    }

    /// Queues a job for a peer that [takes it](Peer::takes_job).
    pub(crate) fn assign(&mut self, message: &Message, job: Job, may_wait: bool, context: &mut Context) {
        self.offer(Item::Job(message.clone(), job.group.clone(), may_wait), context);
        if message.qos > 0 {
            self.job_backlog.add(message.size(), context);
            if self.jobs.is_empty() {
                self.next_probe = context.wake_after(JOB_PROBE_INTERVAL);
            }
            self.jobs.insert(self.sequence, (message.clone(), job));
        }
    }

    /// Takes a job back. It is not sent if it is still in the queue.
    pub(crate) fn recall(&mut self, sequence: u64, context: &mut Context) -> Option<(Message, Job)> {
        self.jobs.remove(&sequence).inspect(|(message, _)| self.job_backlog.remove(message.size(), context))
    }

    /// Queues a message, or drops and counts it.
    pub(crate) fn offer(&mut self, item: Item, context: &mut Context) {
        if self.link.is_none() && !item.is_reliable() {
            context.count("dropped_hub_unreachable");
        } else if !self.backlog.fits(item.size(), self.link.is_some(), context) {
            context.count("dropped_link_queue_full");
            if let (Some(link), Item::Publish(_, Some(_))) = (&mut self.link, item) {
                link.needs_scan = true;
            }
        } else {
            self.enqueue(item, context);
        }
    }

    pub(crate) fn enqueue(&mut self, item: Item, context: &mut Context) {
        self.sequence += 1;
        self.store(self.sequence, &item, context);
        self.backlog.add(item.size(), context);
        self.queue.push_back((self.sequence, item));
        if let Some(link) = &self.link {
            self.backlog.push_back(link.connection, LINK_DRAIN_TIMEOUT, context);
            context.ready.insert(Receiver::Peer(self.id));
        }
    }

    /// Stores a message that waits for a link. A restart renumbers it, so a QoS 2 message is stored only if
    /// it was never sent.
    fn store(&mut self, sequence: u64, item: &Item, context: &mut Context) {
        if let (None, Item::Publish(message, _)) = (&self.link, item)
            && (message.qos == 1 || sequence >= self.first_fresh)
            && self.stored.insert(sequence)
        {
            context.store(Key::Queued(self.id, sequence), item);
        }
    }

    fn delete(&mut self, sequence: u64, context: &mut Context) {
        if self.stored.remove(&sequence) {
            context.delete(Key::Queued(self.id, sequence));
        }
    }

    /// Sends as much as the socket accepts. Returns the jobs that the policy no longer allows the peer to receive.
    pub(crate) fn flush(&mut self, retained: &Retained, context: &mut Context) -> Vec<u64> {
        let mut refused = vec![];
        while self.link.as_ref().is_some_and(|link| context.has_room(link.connection)) {
            self.scan(retained, context);
            let Some((sequence, item)) = self.queue.pop_front() else {
                self.queue.shrink_to(IN_FLIGHT_MAX.into());
                break;
            };
            self.delete(sequence, context);
            let is_recalled =
                matches!(item, Item::Job(..)) && item.is_reliable() && !self.jobs.contains_key(&sequence);
            if item.message().is_some_and(|message| !self.may_receive(message)) {
                context.count("dropped_not_authorized");
                refused.push(sequence);
            } else if !is_recalled {
                let rebased = item.clone().rebase(context.now, context.wall_clock());
                self.send(&Frame::Item(sequence, rebased), context);
                if item.is_reliable() {
                    self.unacknowledged.push_back((sequence, item));
                    continue;
                }
            }
            self.backlog.remove(item.size(), context);
        }
        refused
    }

    /// Queues a batch of retained messages once the previous batch has been sent. Using the queue keeps them
    /// from overtaking older values.
    fn scan(&mut self, retained: &Retained, context: &mut Context) {
        let next = self.queue.front().map_or(u64::MAX, |(sequence, _)| *sequence);
        let Some(link) = self.link.as_mut().filter(|link| link.scanned < next) else { return };
        if link.scans.is_empty() && take(&mut link.needs_scan) {
            let filters = self.filters.keys().filter(|filter| self.record.gets_retained(filter));
            link.scans.extend(filters.map(|filter| (filter.clone(), String::new())));
        }
        let mut items = vec![];
        let mut size = 0;
        while size < BATCH
            && let Some((filter, last_topic)) = link.scans.pop_first()
        {
            if !retained.may_scan(context) {
                link.scans.insert(filter, last_topic);
                context.deferred.insert(Receiver::Peer(self.id));
                break;
            }
            let entry = retained.matching(&filter, &last_topic).find(|entry| {
                retained.is_own(entry) && self.record.grants.allows(Action::Subscribe, &entry.message.topic)
            });
            let Some(entry) = entry else { continue };
            size += entry.message.size();
            items.push(Item::Retained(entry.message.clone(), entry.clock));
            link.scans.insert(filter, entry.message.topic.clone());
        }
        items.extend(link.barrier.take_if(|_| link.scans.is_empty()).map(Item::Confirm));
        link.scanned = self.sequence + items.len() as u64;
        items.into_iter().for_each(|item| self.enqueue(item, context));
    }

    pub(crate) fn handle_ack(&mut self, acknowledged: u64, context: &mut Context) {
        while let Some((_, item)) =
            self.unacknowledged.pop_front_if(|(sequence, _)| *sequence <= acknowledged)
        {
            self.backlog.remove(item.size(), context);
        }
    }

    pub(crate) fn handle_timeout(&mut self, context: &mut Context) {
        self.backlog.handle_timeout(context);
        if !self.jobs.is_empty() && context.is_due(self.next_probe) {
            self.send(&Frame::Probe, context);
            self.next_probe = context.wake_after(JOB_PROBE_INTERVAL);
        }
    }

    /// Keeps the items that `keep` accepts for the next link, and drops the others.
    pub(crate) fn rewind(&mut self, keep: impl Fn(&Item) -> bool, context: &mut Context) {
        let first_unsent = self.queue.front().map_or(self.sequence + 1, |(sequence, _)| *sequence);
        self.first_fresh = self.first_fresh.max(first_unsent);
        for (sequence, item) in take(&mut self.unacknowledged).into_iter().chain(take(&mut self.queue)) {
            if keep(&item) {
                self.store(sequence, &item, context);
                self.queue.push_back((sequence, item));
                continue;
            }
            self.backlog.remove(item.size(), context);
            self.delete(sequence, context);
            if matches!(item, Item::Publish(..) | Item::Job(..)) {
                context.count("dropped_hub_unreachable");
            }
        }
    }
}
