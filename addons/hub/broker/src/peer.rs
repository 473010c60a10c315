//! Another hub and its link. `queue` has the methods for the items that wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use hub_engine::{Action, ConnectionId, Grants, NodeId};
use minicbor::{Decode, Encode};

use crate::backlog::Backlog;
use crate::context::{Context, Receiver};
use crate::filter;
use crate::frame::{Frame, Interest};
use crate::limits::{
    GREETING_BURST, GREETING_INTERVAL, HEARTBEAT_INTERVAL, JOB_PROBE_INTERVAL, LINK_UNSENT_MAX,
    Time,
};
use crate::loss::Party;
use crate::message::Message;
use crate::queue::Queue;
use crate::replication::Replication;
use crate::shared::Job;
use crate::store::Key;
use crate::will::HeldWills;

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
    pub queue: Queue,
    /// The size of `queue`.
    pub backlog: Backlog,
    /// Our latest sequence number.
    pub sequence: u64,
    /// The first sequence number that no earlier link has carried.
    pub first_fresh: u64,
    /// The jobs without an outcome, by sequence number.
    pub jobs: BTreeMap<u64, (Message, Job)>,
    /// The size of `jobs`.
    pub job_backlog: Backlog,
    pub wills: HeldWills,
    pub next_probe: Time,
    pub next_sweep: Time,
}

/// The stored part of a peer. The fields with a default may be missing in stored state.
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
    /// Our epoch towards the peer.
    #[cbor(n(4), default)]
    pub own_epoch: u64,
    /// None of our sequence numbers is higher than this.
    #[cbor(n(5), default)]
    pub reserved: u64,
    /// The name of the peer's machine, for the log.
    #[cbor(n(6), default)]
    pub name: String,
    /// The mesh clock in the peer's last message.
    #[cbor(n(7), default)]
    pub clock: Time,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Absence {
    /// All items wait for the next link.
    Short,
    /// Jobs go to other members.
    Long,
    /// Messages wait only for persistent sessions.
    Gone,
}

#[derive(Default)]
pub(crate) struct Link {
    pub connection: ConnectionId,
    /// Whether the peer's `Hello` has arrived. The queue waits for that.
    pub is_greeted: bool,
    /// Our highest barrier that the peer has confirmed.
    pub confirmed: u64,
    /// The barrier after our last `Hello` or request for a copy. Earlier confirmations do not
    /// count.
    pub awaited: u64,
    /// Whether the peer's answer to our `Hello` is incomplete.
    pub is_greeting: bool,
    /// The time at which we greet the peer again.
    pub greet_at: Option<Time>,
    /// The time up to which the peer has used its allowance of greetings.
    pub greetings_until: Time,
    /// A barrier that timed out. No SUBACK waits for the peer until it confirms this one.
    pub missed: u64,
    /// Whether the peer is between its `Hello` and the barrier that ends its filters.
    pub is_listing: bool,
    /// The peer's barrier, to confirm after the retained messages.
    pub barrier: Option<u64>,
    pub replication: Replication,
    /// The numbers of our wills that the peer holds.
    pub wills: BTreeSet<u64>,
    pub next_heartbeat: Time,
    /// Whether we have published wills of the peer since its last message.
    pub was_silent: bool,
}

impl Link {
    /// Counts a message that costs a pass over all retained messages or wills. Returns false if
    /// there are too many.
    pub(crate) fn admits_greeting(&mut self, now: Time) -> bool {
        self.greetings_until = self.greetings_until.max(now) + GREETING_INTERVAL;
        self.greetings_until <= now + GREETING_BURST * GREETING_INTERVAL
    }
}

impl fmt::Display for Record {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            to,
            "the hub of {}",
            if self.name.is_empty() {
                &self.node
            } else {
                &self.name
            }
        )
    }
}

impl Party for Record {
    fn name(&self) -> String {
        self.to_string()
    }
}

impl Peer {
    /// A peer without a link. `seed` differs at each start.
    pub(crate) fn new(id: PeerId, mut record: Record, seed: u64, now: Time) -> Self {
        let random = seed ^ id.reverse_bits();
        if record.reserved == 0 {
            // The epoch starts far from earlier ones, so that an old outcome matches no new job.
            record.own_epoch = random / 2;
            record.reserved = record.own_epoch;
        }
        // After a backup was restored, this jump keeps new items from repeating numbers that the
        // peer has seen.
        let sequence = record.reserved + u64::from(random as u32);
        let absence = Some((now, Absence::Short));
        let wills = HeldWills::new(now);
        Self {
            id,
            record,
            absence,
            sequence,
            first_fresh: sequence + 1,
            wills,
            ..Self::default()
        }
    }

    pub(crate) fn store(&self, context: &mut Context) {
        context.store(Key::Peer(self.id), &self.record);
    }

    /// Whether the peer is linked and understands all messages.
    pub(crate) fn is_greeted(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_greeted)
    }

    pub(crate) fn may_receive(&self, message: &Message) -> bool {
        self.record.grants.allows(Action::Subscribe, &message.topic)
    }

    /// Sends a filter, unless the peer may publish nothing that matches it.
    pub(crate) fn advertise(&self, filter: &str, interest: Interest, context: &mut Context) {
        if self.link.is_some() && filter::overlaps(&self.record.grants, Action::Publish, filter) {
            self.send(&Frame::Interest(filter, interest), context);
        }
    }

    /// Sends a frame ahead of the queue, if there is a link.
    pub(crate) fn send(&self, frame: &Frame<'_>, context: &mut Context) {
        let Some(link) = &self.link else { return };
        let now = context.mesh_time();
        if context.unsent(link.connection) > LINK_UNSENT_MAX {
            // The next flush closes the link.
            context.ready.insert(Receiver::Peer(self.id));
        }
        let buffer = context.buffer(link.connection);
        let header = if buffer.is_empty() {
            minicbor::encode(now, &mut *buffer)
        } else {
            Ok(())
        };
        header
            .and_then(|()| minicbor::encode(frame, buffer))
            .expect("writing to a vector cannot fail");
    }

    pub(crate) fn handle_timeout(&mut self, context: &mut Context) {
        self.backlog.handle_timeout(context);
        let Some(link) = &mut self.link else { return };
        if link.replication.handle_timeout(context) {
            context.ready.insert(Receiver::Peer(self.id));
        }
        if !link.wills.is_empty() && context.is_due(link.next_heartbeat) {
            link.next_heartbeat = context.wake_after(HEARTBEAT_INTERVAL);
            self.send(&Frame::Heartbeat, context);
        }
        if !self.jobs.is_empty() && context.is_due(self.next_probe) {
            self.send(&Frame::Probe, context);
            self.next_probe = context.wake_after(JOB_PROBE_INTERVAL);
        }
    }
}
