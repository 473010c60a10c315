//! The size of a queue, and the back-pressure on its publishers.
//!
//! A burst pauses its publishers until the queue has drained. A receiver that misses the deadline for this is slow: it
//! pauses nobody until its queue is empty again, and loses the messages that do not fit.

use std::collections::BTreeSet;

use engine::{ConnectionId, Output};

use crate::context::Context;
use crate::limits::{QUEUE_MAX, QUEUE_PAUSE, QUEUE_RESERVE, QUEUE_RESUME, QUEUES_MAX, Time};

#[derive(Default)]
pub(crate) struct Backlog {
    size: usize,
    state: State,
}

#[derive(Default)]
enum State {
    #[default]
    Flowing,
    Draining {
        deadline: Time,
        paused: BTreeSet<ConnectionId>,
    },
    Slow,
}

impl Backlog {
    pub(crate) fn is_full(&self, context: &Context) -> bool {
        self.size >= if context.queued < QUEUES_MAX { QUEUE_MAX } else { QUEUE_RESERVE }
    }

    /// Whether the queue has grown well beyond its limit, through entries that cannot be dropped.
    pub(crate) fn is_overrun(&self) -> bool {
        self.size >= 2 * QUEUE_MAX
    }

    pub(crate) fn add(&mut self, size: usize, context: &mut Context) {
        self.size += size;
        context.queued += size;
    }

    /// Pauses the current publisher if the queue for `receiver` is long.
    pub(crate) fn push_back(&mut self, receiver: ConnectionId, patience: Time, context: &mut Context) {
        // A paused receiver could not acknowledge anything.
        let Some(source) = context.source.filter(|id| self.size >= QUEUE_PAUSE && *id != receiver) else {
            return;
        };
        if matches!(self.state, State::Flowing) {
            self.state = State::Draining { deadline: context.wake_after(patience), paused: BTreeSet::new() };
        }
        if let State::Draining { paused, .. } = &mut self.state
            && let Some(socket) = context.sockets.get_mut(&source)
            && paused.insert(source)
        {
            socket.pauses += 1;
            context.outputs.extend((socket.pauses == 1).then_some(Output::Pause(source)));
        }
    }

    pub(crate) fn remove(&mut self, size: usize, context: &mut Context) {
        self.size -= size;
        context.queued -= size;
        if self.size == 0 || (self.size <= QUEUE_RESUME && matches!(self.state, State::Draining { .. })) {
            self.resume(State::Flowing, context);
        }
    }

    pub(crate) fn handle_timeout(&mut self, context: &mut Context) {
        if matches!(self.state, State::Draining { deadline, .. } if context.is_due(deadline)) {
            self.resume(State::Slow, context);
        }
    }

    fn resume(&mut self, next: State, context: &mut Context) {
        let State::Draining { paused, .. } = std::mem::replace(&mut self.state, next) else { return };
        for id in paused {
            let Some(socket) = context.sockets.get_mut(&id) else { continue };
            socket.pauses -= 1;
            context.outputs.extend((socket.pauses == 0).then_some(Output::Resume(id)));
        }
    }
}
