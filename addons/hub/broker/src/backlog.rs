//! The size of a queue, and the back-pressure on its publishers.
//!
//! A burst pauses its publishers until the queue has drained. A receiver that does not drain its
//! queue in time is slow: it pauses no publisher until its queue is empty again, and loses the
//! messages that do not fit. The delays that one receiver causes add up, so it cannot throttle the
//! others for ever with short pauses.

use std::collections::BTreeSet;

use hub_engine::{ConnectionId, Output};

use crate::context::Context;
use crate::limits::{
    DELAY_RESET_INTERVAL, OWNER_QUEUES_SHARE, OWNER_RESERVE, QUEUE_MAX, QUEUE_PAUSE, QUEUE_RESERVE,
    QUEUE_RESUME, QUEUE_SHARE, RECENT_QUEUES_SHARE, Time,
};

#[derive(Default)]
pub(crate) struct Backlog {
    size: usize,
    /// The owner, if this is the queue of a session.
    owner: Option<String>,
    state: State,
    /// The time for which only this queue has delayed other receivers.
    delay: Time,
    /// The time at which `delay` is reset.
    renewal: Time,
}

#[derive(Default)]
enum State {
    #[default]
    Flowing,
    Draining {
        deadline: Time,
        delays_others: bool,
        paused: BTreeSet<ConnectionId>,
    },
    Slow,
}

impl Backlog {
    pub(crate) fn of(owner: &str) -> Self {
        Self {
            owner: Some(owner.into()),
            ..Self::default()
        }
    }

    /// Whether a message of this size fits within the limit for all queues.
    pub(crate) fn fits(&self, size: usize, context: &Context) -> bool {
        let free = free(context);
        size <= free && self.size <= free.saturating_mul(QUEUE_SHARE)
    }

    /// Whether all queues of the owner are within their share.
    pub(crate) fn fits_owner_share(&self, context: &Context) -> bool {
        self.owned(context) <= free(context).saturating_mul(OWNER_QUEUES_SHARE)
    }

    /// Whether they are within the larger share for sessions that were connected recently.
    pub(crate) fn fits_recent_share(&self, context: &Context) -> bool {
        self.owned(context) <= free(context).saturating_mul(RECENT_QUEUES_SHARE)
    }

    /// Whether the queue of a connected session may grow regardless of its owner's others.
    pub(crate) fn fits_owner_reserve(&self) -> bool {
        self.size < OWNER_RESERVE
    }

    /// The size of all queues of the owner.
    fn owned(&self, context: &Context) -> usize {
        let owner = self.owner.as_ref();
        let owned = owner.and_then(|owner| context.owner_queued.get(owner));
        owned.copied().unwrap_or(0)
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Whether the queue takes only messages that are stored.
    pub(crate) fn is_long(&self) -> bool {
        self.size >= QUEUE_MAX
    }

    /// Whether a connected receiver takes any message, regardless of the other queues.
    pub(crate) fn is_short(&self) -> bool {
        self.size < QUEUE_RESERVE
    }

    pub(crate) fn is_slow(&self) -> bool {
        matches!(self.state, State::Slow)
    }

    pub(crate) fn add(&mut self, size: usize, context: &mut Context) {
        self.size += size;
        context.queued += size;
        if let Some(owned) = self
            .owner
            .as_ref()
            .and_then(|owner| context.owner_queued.get_mut(owner))
        {
            *owned += size;
        } else {
            context
                .owner_queued
                .extend(self.owner.clone().zip(Some(size)));
        }
    }

    /// Pauses the current publisher if the queue for `receiver` is long.
    pub(crate) fn push_back(
        &mut self,
        receiver: ConnectionId,
        drain_timeout: Time,
        context: &mut Context,
    ) {
        // A paused receiver could not acknowledge anything.
        let Some(source) = context
            .source
            .filter(|id| self.size >= QUEUE_PAUSE && *id != receiver)
        else {
            return;
        };
        if matches!(self.state, State::Flowing) {
            if context.now >= self.renewal {
                self.delay = 0;
            }
            let delays_others = context.fast_receivers > 1;
            self.state =
                match drain_timeout.saturating_sub(if delays_others { self.delay } else { 0 }) {
                    0 => State::Slow,
                    left => State::Draining {
                        deadline: context.wake_after(left),
                        delays_others,
                        paused: BTreeSet::new(),
                    },
                };
        }
        if let State::Draining { paused, .. } = &mut self.state
            && let Some(socket) = context.sockets.get_mut(&source)
            && paused.insert(source)
        {
            socket.pauses += 1;
            socket.pauses_changed = context.now;
            context
                .outputs
                .extend((socket.pauses == 1).then_some(Output::Pause(source)));
        }
    }

    pub(crate) fn remove(&mut self, size: usize, context: &mut Context) {
        self.size -= size;
        context.queued -= size;
        if let Some(owned) = self
            .owner
            .as_ref()
            .and_then(|owner| context.owner_queued.get_mut(owner))
        {
            *owned -= size;
        }
        if self.size == 0
            || (self.size <= QUEUE_RESUME && matches!(self.state, State::Draining { .. }))
        {
            self.resume(State::Flowing, context);
        }
    }

    pub(crate) fn handle_timeout(&mut self, context: &mut Context) {
        if matches!(self.state, State::Draining { deadline, .. } if context.is_due(deadline)) {
            self.resume(State::Slow, context);
        }
    }

    fn resume(&mut self, next: State, context: &mut Context) {
        let State::Draining {
            paused,
            delays_others,
            ..
        } = std::mem::replace(&mut self.state, next)
        else {
            return;
        };
        let mut delay = 0;
        for id in paused {
            let Some(socket) = context.sockets.get_mut(&id) else {
                continue;
            };
            socket.pauses -= 1;
            if delays_others && socket.pauses == 0 {
                delay = delay.max(context.now - socket.pauses_changed);
            }
            socket.pauses_changed = context.now;
            context
                .outputs
                .extend((socket.pauses == 0).then_some(Output::Resume(id)));
        }
        if self.delay == 0 {
            self.renewal = context.now + DELAY_RESET_INTERVAL;
        }
        self.delay += delay;
    }
}

/// The size by which all queues together may still grow.
fn free(context: &Context) -> usize {
    context
        .settings
        .disk_limit
        .min(context.disk_room.unwrap_or(usize::MAX))
        .saturating_sub(context.queued)
}
