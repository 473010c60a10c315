//! Carries messages from the program to the other hub. A message is stored, then acknowledged to
//! its sender, and deleted only when the receiving program has it.

use std::collections::BTreeMap;
use std::time::Instant;

use hub_engine::Bytes;

use super::{Channel, Item};
use crate::frame::{self, Reply};
use crate::limits::{
    QUEUE_BYTES_MAX, QUEUE_MESSAGES_MAX, QUEUES_BYTES_MAX, QUEUES_BYTES_SHARED, RECENT_MAX,
};
use crate::link::{Address, Event, Position, digest};
use crate::ports::Ports;
use crate::resend::{Recent, Verdict};

#[derive(Default)]
pub(super) struct Outbound {
    /// Undelivered messages by number.
    queue: BTreeMap<u64, Bytes>,
    bytes: usize,
    /// The count of messages in this run.
    accepted: u64,
    /// The number of the last message that was sent to the other hub.
    sent: u64,
    /// The messages that may be resent, by the digest of their content.
    pub(super) recent: BTreeMap<u64, Recent>,
    /// False if the next message may have had earlier attempts that were lost or refused.
    pub(super) sees_all_attempts: bool,
}

impl Outbound {
    pub(super) fn push(&mut self, number: u64, payload: Bytes, ports: &mut Ports) {
        self.bytes += payload.len();
        ports.queued_bytes += payload.len();
        self.queue.insert(number, payload);
    }

    /// Discards the timing of a connection that has ended.
    pub(super) fn interrupt(&mut self, now: Instant) {
        self.sees_all_attempts = false;
        self.recent
            .values_mut()
            .for_each(|recent| *recent = Recent::new(1, None, now));
    }

    fn has_room(&self, ports: &Ports) -> bool {
        let total_max = if self.queue.is_empty() {
            QUEUES_BYTES_MAX
        } else {
            QUEUES_BYTES_SHARED
        };
        self.queue.len() < QUEUE_MESSAGES_MAX
            && self.bytes < QUEUE_BYTES_MAX
            && ports.queued_bytes < total_max
    }
}

impl Channel {
    /// Handles one attempt of a `send`. The package retries until it gets an acknowledgement, which
    /// provides back-pressure.
    pub(super) fn handle_payload(
        &mut self,
        payload: &[u8],
        reply: &Reply,
        ports: &mut Ports,
        now: Instant,
    ) {
        let probes = if self.belongs_to_worker() {
            None
        } else {
            ports.probe(self.program(), now)
        };
        let digest = digest(payload);
        let recent = self.outbound.recent.get_mut(&digest);
        match recent.map_or(Verdict::New { attempts: 1 }, |recent| {
            recent.classify(probes, now)
        }) {
            Verdict::Undecided => return,
            Verdict::Resend => ports.count("resends_ignored"),
            Verdict::New { .. } if !self.is_allowed(ports) => {
                return self.refuse(digest, "refused_by_policy", ports);
            }
            Verdict::New { .. } if !self.outbound.has_room(ports) => {
                return self.refuse(digest, "refused_queue_full", ports);
            }
            Verdict::New { attempts } => {
                let is_counted = std::mem::replace(&mut self.outbound.sees_all_attempts, true);
                self.remember(
                    digest,
                    Recent::new(attempts, probes.filter(|_| is_counted), now),
                    ports,
                );
                self.enqueue(Bytes::copy_from_slice(payload), ports);
            }
        }
        ports.send_frame(self.program(), |id| {
            frame::ack(id, &self.address, &self.record.candidate, reply)
        });
    }

    fn refuse(&mut self, digest: u64, counter: &'static str, ports: &mut Ports) {
        ports.count(counter);
        self.outbound.sees_all_attempts = false;
        // Later attempts must not count as resends of an earlier message with the same content.
        if self.outbound.recent.remove(&digest).is_some() {
            self.store(Item::Recent(digest), None, ports);
        }
    }

    fn remember(&mut self, digest: u64, recent: Recent, ports: &mut Ports) {
        if self.outbound.recent.len() >= RECENT_MAX {
            let mut oldest = self
                .outbound
                .recent
                .values()
                .map(|recent| recent.seen)
                .min();
            self.forget_recent(ports, |recent| {
                oldest.take_if(|oldest| *oldest == recent.seen).is_some()
            });
        }
        self.outbound.recent.insert(digest, recent);
        self.store(Item::Recent(digest), Some(Bytes::from_static(&[0])), ports);
    }

    fn enqueue(&mut self, payload: Bytes, ports: &mut Ports) {
        ports.count("messages_accepted");
        self.outbound.accepted += 1;
        let number = self.record.base.number + self.outbound.accepted;
        self.store(Item::Message(number), Some(payload.clone()), ports);
        self.outbound.push(number, payload, ports);
        self.transmit(ports);
    }

    /// Sends all unacknowledged messages again.
    pub(super) fn rewind(&mut self, ports: &mut Ports) {
        self.outbound.sent = 0;
        self.transmit(ports);
    }

    /// Sends messages while the link has room.
    pub(crate) fn transmit(&mut self, ports: &mut Ports) {
        let Some(node) = self.node.as_ref().filter(|_| self.is_allowed(ports)) else {
            return;
        };
        while let Some((&number, payload)) =
            self.outbound.queue.range(self.outbound.sent + 1..).next()
            && ports.hub_has_room(node)
        {
            let previous = self
                .outbound
                .queue
                .range(..number)
                .next_back()
                .map_or(0, |(number, _)| *number);
            let position = Position {
                number,
                ..self.record.base
            };
            self.send(
                Event::Data {
                    position,
                    previous,
                    payload: payload[..].into(),
                },
                ports,
            );
            self.outbound.sent = number;
        }
    }

    pub(super) fn handle_ack(&mut self, position: Position, ports: &mut Ports) {
        if position.epoch == self.record.base.epoch {
            self.dequeue(position.number, "messages_delivered", ports);
        }
    }

    pub(super) fn discard_queue(&mut self, ports: &mut Ports) {
        if self.queued() > 0 {
            let Address {
                local,
                remote,
                name,
            } = &self.address;
            let text = format!(
                "dropped the messages of the channel {name:?} from {local:?} to {remote:?}: one \
                 end has gone for good"
            );
            ports.report(text, format!("{} messages", self.queued()), true);
        }
        self.dequeue(u64::MAX, "dropped_undeliverable", ports);
    }

    fn dequeue(&mut self, last: u64, counter: &'static str, ports: &mut Ports) {
        while let Some(entry) = self
            .outbound
            .queue
            .first_entry()
            .filter(|entry| *entry.key() <= last)
        {
            let (number, payload) = entry.remove_entry();
            self.outbound.bytes -= payload.len();
            ports.queued_bytes -= payload.len();
            ports.count(counter);
            self.store(Item::Message(number), None, ports);
        }
    }

    pub(crate) fn queued(&self) -> usize {
        self.outbound.queue.len()
    }

    pub(crate) fn needs_probes(&self) -> bool {
        self.outbound.recent.values().any(Recent::needs_probes)
    }

    pub(crate) fn forget_recent(
        &mut self,
        ports: &mut Ports,
        mut is_over: impl FnMut(&mut Recent) -> bool,
    ) {
        let forgotten: Vec<_> = self
            .outbound
            .recent
            .extract_if(.., |_, recent| is_over(recent))
            .collect();
        for (digest, _) in forgotten {
            self.store(Item::Recent(digest), None, ports);
        }
    }
}
