//! The items for another hub. A reliable item is stored with its sequence number before it is sent,
//! and deleted when the other hub has it on disk. A restart of either hub therefore neither loses
//! nor repeats it.

use std::collections::VecDeque;
use std::mem::take;

use minicbor::{Decode, Encode};

use crate::context::{Context, Receiver};
use crate::frame::{Frame, Item};
use crate::limits::{
    IN_FLIGHT_MAX, JOB_PROBE_INTERVAL, LINK_DRAIN_TIMEOUT, LINK_GRACE, SECOND, SEQUENCE_BLOCK,
    Time, WILLS_MAX,
};
use crate::loss::Loss;
use crate::message::Message;
use crate::peer::Peer;
use crate::retained::Retained;
use crate::shared::Job;
use crate::store::Key;

#[derive(Default)]
pub(crate) struct Queue {
    unsent: VecDeque<Queued>,
    unacknowledged: VecDeque<Queued>,
    /// The size of the items that are queued regardless of the limits.
    control_bytes: usize,
}

#[derive(Encode, Decode)]
pub(crate) struct Queued {
    #[n(0)]
    sequence: u64,
    #[n(1)]
    pub item: Item,
    /// The time from which a message no longer waits for a hub that is gone.
    #[n(2)]
    pub deadline: Time,
}

impl Queue {
    /// The sequence number of the next item to send.
    pub(crate) fn next(&self) -> Option<u64> {
        self.unsent.front().map(|queued| queued.sequence)
    }

    /// Whether the peer keeps causing items and does not take them.
    pub(crate) fn is_overrun(&self, context: &Context) -> bool {
        self.control_bytes > context.settings.disk_limit.saturating_add(2 * WILLS_MAX)
    }
}

impl Peer {
    /// Queues a message for sessions with this expiry interval. Returns false if it is dropped and
    /// counted.
    pub(crate) fn queue_message(
        &mut self,
        item: Item,
        expiry_s: u32,
        context: &mut Context,
    ) -> bool {
        let loss = if self.link.is_none() && !item.is_reliable() {
            Loss::Unreachable
        } else if self.fits(item.size(), item.is_reliable(), context) {
            self.push(item, expiry_s, context);
            return true;
        } else if self.backlog.fits(item.size(), context) {
            Loss::Slow
        } else {
            Loss::DiskLimit
        };
        item.message()
            .iter()
            .for_each(|message| context.lose(message, loss, &self.record));
        false
    }

    pub(crate) fn takes_job(&self, message: &Message, context: &Context) -> bool {
        let has_room = self.job_backlog.fits(message.size(), context)
            || (self.link.is_some() && self.job_backlog.is_short());
        has_room && self.fits(message.size(), message.qos > 0, context)
    }

    fn fits(&self, size: usize, is_stored: bool, context: &Context) -> bool {
        let may_grow = is_stored || !self.backlog.is_long();
        (may_grow && self.backlog.fits(size, context))
            || (self.link.is_some() && self.backlog.is_short())
    }

    /// Queues the item of a job for a peer that [takes it](Peer::takes_job).
    pub(crate) fn assign(&mut self, item: Item, job: Job, expiry_s: u32, context: &mut Context) {
        let kept = item.message().filter(|_| item.is_reliable()).cloned();
        if self.queue_message(item, expiry_s, context)
            && let Some(message) = kept
        {
            self.await_outcome(self.sequence, message, job, context);
        }
    }

    fn await_outcome(&mut self, sequence: u64, message: Message, job: Job, context: &mut Context) {
        self.job_backlog.add(message.size(), context);
        if self.jobs.is_empty() {
            self.next_probe = context.wake_after(JOB_PROBE_INTERVAL);
        }
        self.jobs.insert(sequence, (message, job));
    }

    /// Takes a job back. It is not sent if it is still in the queue.
    pub(crate) fn recall(
        &mut self,
        sequence: u64,
        context: &mut Context,
    ) -> Option<(Message, Job)> {
        let (message, job) = self.jobs.remove(&sequence)?;
        self.job_backlog.remove(message.size(), context);
        context.delete(Key::Queued(self.id, sequence));
        Some((message, job))
    }

    /// Queues an item regardless of the limits.
    pub(crate) fn enqueue_unlimited(&mut self, item: Item, context: &mut Context) {
        self.push(item, 0, context);
    }

    fn push(&mut self, item: Item, expiry_s: u32, context: &mut Context) {
        self.sequence += 1;
        if self.sequence > self.record.reserved {
            self.record.reserved = self.sequence + SEQUENCE_BLOCK;
            self.store(context);
        }
        let deadline = context.now + LINK_GRACE + Time::from(expiry_s) * SECOND;
        let queued = Queued {
            sequence: self.sequence,
            item,
            deadline,
        };
        if queued.item.is_reliable() {
            context.store(Key::Queued(self.id, self.sequence), &queued);
        }
        self.add(queued, context);
        if let Some(link) = &self.link {
            self.backlog
                .push_back(link.connection, LINK_DRAIN_TIMEOUT, context);
            context.ready.insert(Receiver::Peer(self.id));
        }
    }

    /// Adds an item from the store.
    pub(crate) fn restore(&mut self, queued: Queued, context: &mut Context) {
        if let Item::Job(message, group, _) = &queued.item {
            self.await_outcome(
                queued.sequence,
                message.clone(),
                Job::new(group.clone(), None),
                context,
            );
        }
        self.add(queued, context);
    }

    fn add(&mut self, queued: Queued, context: &mut Context) {
        self.backlog.add(queued.item.size(), context);
        if queued.item.publication().is_none() {
            self.queue.control_bytes += queued.item.size();
        }
        self.queue.unsent.push_back(queued);
    }

    /// Sends as much as the socket accepts. Returns the jobs that the peer cannot receive.
    pub(crate) fn flush(&mut self, retained: &Retained, context: &mut Context) -> Vec<u64> {
        let mut refused = vec![];
        while self
            .link
            .as_ref()
            .is_some_and(|link| link.is_greeted && context.has_room(link.connection))
        {
            self.replicate(retained, context);
            let Some(queued) = self.queue.unsent.pop_front() else {
                self.queue.unsent.shrink_to(IN_FLIGHT_MAX.into());
                break;
            };
            let message = queued.item.message();
            match message.and_then(|message| Some((message, self.obstacle(message)?))) {
                _ if self.is_recalled(&queued) => {}
                Some(_) if self.jobs.contains_key(&queued.sequence) => {
                    refused.push(queued.sequence)
                }
                Some((message, loss)) => context.lose(message, loss, &self.record),
                None => {
                    let rebased = queued.item.clone().rebase(context.now, context.mesh_time());
                    self.send(&Frame::Item(queued.sequence, rebased), context);
                    if queued.item.is_reliable() {
                        self.queue.unacknowledged.push_back(queued);
                        continue;
                    }
                }
            }
            self.release(&queued, context);
        }
        refused
    }

    fn obstacle(&self, message: &Message) -> Option<Loss> {
        (!self.may_receive(message)).then_some(Loss::SubscribeDenied)
    }

    fn is_recalled(&self, queued: &Queued) -> bool {
        matches!(queued.item, Item::Job(..))
            && queued.item.is_reliable()
            && !self.jobs.contains_key(&queued.sequence)
    }

    pub(crate) fn handle_ack(&mut self, acknowledged: u64, context: &mut Context) {
        while let Some(queued) = self
            .queue
            .unacknowledged
            .pop_front_if(|queued| queued.sequence <= acknowledged)
        {
            self.release(&queued, context);
        }
    }

    /// Prepares the queue for the next link, which gets the reliable items again.
    pub(crate) fn rewind(&mut self, context: &mut Context) {
        self.first_fresh = self
            .first_fresh
            .max(self.queue.next().unwrap_or(self.sequence + 1));
        let mut unsent = take(&mut self.queue.unsent);
        self.queue.unsent = take(&mut self.queue.unacknowledged);
        self.queue.unsent.append(&mut unsent);
        self.give_up(
            |queued| (!queued.item.is_reliable()).then_some(Loss::Unreachable),
            context,
        );
    }

    /// Drops the unsent items for which `judge` returns a reason, and counts the messages among
    /// them.
    pub(crate) fn give_up(
        &mut self,
        judge: impl Fn(&Queued) -> Option<Loss>,
        context: &mut Context,
    ) {
        for queued in take(&mut self.queue.unsent) {
            if !self.is_recalled(&queued) {
                let Some(loss) = judge(&queued) else {
                    self.queue.unsent.push_back(queued);
                    continue;
                };
                queued
                    .item
                    .publication()
                    .iter()
                    .for_each(|message| context.lose(message, loss, &self.record));
                self.recall(queued.sequence, context);
            }
            self.release(&queued, context);
        }
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.queue.unsent.is_empty()
    }

    /// An item that a crash brings back is resent and ignored. A job stays in the store until it is
    /// recalled.
    fn release(&mut self, queued: &Queued, context: &mut Context) {
        self.backlog.remove(queued.item.size(), context);
        if queued.item.publication().is_none() {
            self.queue.control_bytes -= queued.item.size();
        }
        if queued.item.is_reliable() && !matches!(queued.item, Item::Job(..)) {
            context.delete_later(Key::Queued(self.id, queued.sequence));
        }
    }
}
