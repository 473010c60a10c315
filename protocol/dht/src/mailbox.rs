//! A mailbox gives a host behind a NAT the addresses of its visitors.
//!
//! Visitors announce themselves under the mailbox's infohash, and under siblings that depend on the
//! time. The owner mostly polls the current sibling, which has no old announcements. The infohash
//! itself is for visitors whose clock is wrong.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddrV4;
use std::time::Instant;

use crate::krpc::Query;
use crate::limits::{
    ANNOUNCE_NODES, MAILBOX_NODES, MAILBOX_REFRESH, MAILBOX_RETRY, MAILBOX_SLOT_SECONDS, POLL,
    POLL_CROWDED, POLL_WRONG_CLOCK, SAMPLE, VISITOR_REPEAT, VISITORS_MAX,
};
use crate::lookup::Lookup;
use crate::node::may_refer;
use crate::rpc::{Context, Outcome, Reply, Task};
use crate::store::{Content, Store};
use crate::{Event, Id};

pub(crate) fn announce(mailbox: Id, unix_seconds: u64) -> Store {
    let earlier = unix_seconds.saturating_sub(MAILBOX_SLOT_SECONDS / 2);
    let infohashes = [
        mailbox,
        slot(mailbox, earlier),
        slot(mailbox, earlier + MAILBOX_SLOT_SECONDS),
    ];
    let ports = infohashes.map(|infohash| (infohash, vec![None])).into();
    Store::new(Content::Announcements {
        base: mailbox,
        ports,
        closest: Some(ANNOUNCE_NODES),
    })
}

fn slot(mailbox: Id, unix_seconds: u64) -> Id {
    mailbox.sibling("slot", unix_seconds / MAILBOX_SLOT_SECONDS)
}

pub(crate) struct Watch {
    mailbox: Id,
    /// The start time, as Unix seconds and on the monotonic clock.
    started: (u64, Instant),
    lookup: Option<Lookup>,
    next_lookup: Instant,
    /// The nodes to poll, next first.
    nodes: VecDeque<SocketAddrV4>,
    next_poll: Instant,
    next_timeless: Instant,
    /// Polls that follow quickly, because the last response was only a sample.
    quick_polls: usize,
    reported: BTreeMap<SocketAddrV4, Instant>,
}

impl Watch {
    pub(crate) fn new(mailbox: Id, unix_seconds: u64, now: Instant) -> Self {
        Self {
            mailbox,
            started: (unix_seconds, now),
            lookup: None,
            next_lookup: now,
            nodes: VecDeque::new(),
            next_poll: now,
            next_timeless: now,
            quick_polls: 0,
            reported: BTreeMap::new(),
        }
    }

    fn find_nodes(&mut self, context: &mut Context) {
        if self.lookup.is_none() && self.next_lookup <= context.now {
            self.lookup
                .insert(Lookup::new(Query::Peers(self.mailbox)))
                .start(context);
        }
        if let Some(lookup) = self.lookup.take_if(|lookup| lookup.is_done()) {
            self.nodes = lookup.closest(MAILBOX_NODES).into();
            self.next_lookup = context.now
                + if self.nodes.is_empty() {
                    MAILBOX_RETRY
                } else {
                    MAILBOX_REFRESH
                };
        }
    }

    fn poll(&mut self, context: &mut Context) {
        let now = context.now;
        self.quick_polls = self.quick_polls.saturating_sub(1);
        self.next_poll = now
            + if self.quick_polls > 0 {
                POLL_CROWDED
            } else {
                POLL
            };
        let so_far = || self.lookup.as_ref()?.closest(1).pop();
        let Some(node) = self.nodes.front().copied().or_else(so_far) else {
            return;
        };
        self.nodes.rotate_left(self.nodes.len().min(1));
        let unix_seconds = self.started.0 + now.duration_since(self.started.1).as_secs();
        context.send(node, Query::Peers(slot(self.mailbox, unix_seconds)));
        if self.next_timeless <= now {
            self.next_timeless = now + POLL_WRONG_CLOCK;
            context.send(node, Query::Peers(self.mailbox));
        }
    }

    fn report(&mut self, visitor: SocketAddrV4, is_current: bool, context: &mut Context) {
        if self
            .reported
            .get(&visitor)
            .is_some_and(|last| !is_current || context.now < *last + VISITOR_REPEAT)
        {
            return;
        }
        if self.reported.len() == VISITORS_MAX
            && let Some((&oldest, _)) = self.reported.iter().min_by_key(|(_, last)| **last)
        {
            self.reported.remove(&oldest);
        }
        self.reported.insert(visitor, context.now);
        context.emit(Event::Visitor(visitor));
    }
}

impl Task for Watch {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if self
            .lookup
            .as_mut()
            .is_some_and(|lookup| lookup.handle_reply(reply, context))
        {
            return;
        }

        match &reply.outcome {
            Outcome::Answered(response) => {
                let is_current = reply.query.target() != self.mailbox;
                if is_current && response.peers.len() == SAMPLE {
                    // Poll quickly for less than a full round, so that one lying node cannot keep
                    // the rate high.
                    self.quick_polls = MAILBOX_NODES / 2;
                    self.next_poll = self.next_poll.min(context.now + POLL_CROWDED);
                }

                for visitor in response
                    .peers
                    .iter()
                    .filter(|visitor| may_refer(reply.node, **visitor))
                {
                    self.report(*visitor, is_current, context);
                }
            }
            Outcome::Failed if self.nodes.contains(&reply.node) => {
                self.nodes.retain(|node| *node != reply.node);
                if self.nodes.len() <= MAILBOX_NODES / 2 {
                    self.next_lookup = self.next_lookup.min(context.now + MAILBOX_RETRY);
                }
            }
            Outcome::Slow | Outcome::Failed => {}
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        self.find_nodes(context);
        if self.next_poll <= context.now {
            self.poll(context);
        }
        None
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.next_poll)
    }
}
