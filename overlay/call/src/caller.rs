//! One call: writes it to the listener's slot, repeats it, and reads the answer.

use super::{CallOutput, Slot, Writer, side_of};
use crate::limits::{
    CALL_BACKOFF, CALL_HURRY, CALL_REPEAT, CALL_REWRITE_PAUSE, CALL_SURVEY_TIME, LISTEN_INTERVAL,
    LISTEN_INTERVAL_HURRIED,
};
use nat::Side;
use std::time::{Duration, Instant};
use wire::address_record::SealKey;
use wire::call::{self, Call};
use wire::{Dependence, NetworkId, NodeId, rendezvous};

/// One call, from its first attempt to the answer.
pub struct Caller {
    /// Two around midnight, because the listener's clock may show another day.
    slots: Vec<Slot>,
    /// The key of each reader, and the only node that may answer under it.
    readers: Vec<(SealKey, Option<NodeId>)>,
    began: Instant,
    /// Our latest call, and when we last wrote it.
    sent: Option<(Call, Instant)>,
    /// When to write it again; `None` once it is answered.
    repeat_at: Option<Instant>,
}

impl Caller {
    /// Starts a call to a listener with which we share this key.
    pub fn new(
        listener: NodeId,
        key: SealKey,
        network: &NetworkId,
        unix_s: u64,
        now: Instant,
    ) -> Self {
        let days = rendezvous::days(unix_s).into_iter();
        Self {
            slots: days
                .map(|day| call::slot(network, &listener, day))
                .collect(),
            readers: vec![(key, Some(listener))],
            began: now,
            sent: None,
            repeat_at: Some(now),
        }
    }

    /// Lets every holder of another key answer in place of the listener.
    pub fn allow_stand_in(&mut self, key: SealKey, now: Instant) {
        self.readers.push((key, None));
        self.repeat_at = Some(now);
    }

    /// Whether another member may answer in place of the listener.
    pub fn allows_stand_in(&self) -> bool {
        self.readers.len() > 1
    }

    /// When the call began.
    pub fn began(&self) -> Instant {
        self.began
    }

    /// Whether an answer has arrived.
    pub fn is_answered(&self) -> bool {
        self.repeat_at.is_none()
    }

    /// The slots to poll, with their interval.
    pub fn slots(&self, now: Instant) -> impl Iterator<Item = (Slot, Duration)> {
        let interval = if !self.is_answered() && now < self.began + CALL_HURRY {
            LISTEN_INTERVAL_HURRIED
        } else {
            LISTEN_INTERVAL
        };
        self.slots.iter().map(move |slot| (*slot, interval))
    }

    /// Writes the call if that is due. The slots must be polled already.
    pub fn poll(
        &mut self,
        ours: &Side,
        writer: &mut Writer<'_>,
        outputs: &mut Vec<CallOutput>,
        now: Instant,
    ) {
        if self.deadline(ours).is_none_or(|due| now < due) {
            return;
        }

        let same = self.sent.take().filter(|(it, _)| side_of(it).is_like(ours));
        let mut call = same.map_or_else(|| writer.create(ours, None), |(call, _)| call);
        call.unix_s = writer.unix_s;
        for slot in &self.slots {
            let keys = self.readers.iter().map(|(key, _)| key);
            outputs.push(CallOutput::Dht(writer.write(*slot, &call, keys)));
        }
        self.sent = Some((call, now));
        self.repeat_at = Some(now + CALL_REPEAT);
    }

    /// When to write: as soon as we know our side, when it changes, and until there is an answer.
    pub fn deadline(&self, ours: &Side) -> Option<Instant> {
        let is_known = ours.public.is_some() && ours.profile.mapping != Dependence::Unknown;
        match &self.sent {
            None if is_known => Some(self.began),
            None => Some(self.began + CALL_SURVEY_TIME),
            Some((call, _)) if side_of(call).is_like(ours) => self.repeat_at,
            Some((_, at)) => Some(*at + CALL_REWRITE_PAUSE),
        }
    }

    /// Handles a new value of any slot. Returns it if it answers our latest call.
    pub fn handle_value(
        &mut self,
        slot: &Slot,
        value: &[u8],
        writer: &mut Writer<'_>,
        now: Instant,
    ) -> Option<Call> {
        let (sent, at) = self.sent.as_ref().filter(|_| self.slots.contains(slot))?;
        let open = |(key, node): &(SealKey, Option<NodeId>)| {
            let answer = Call::open(key, &writer.network, value)?;
            let is_ours = answer.answers == Some(sent.id);
            (is_ours && node.is_none_or(|node| node == answer.node)).then_some(answer)
        };

        let answer = self.readers.iter().find_map(open);
        if answer.is_some() {
            self.repeat_at = None;
        } else if let Some(repeat_at) = &mut self.repeat_at {
            // Another caller may have overwritten us.
            let share = f64::from(writer.random.u32()) / f64::from(u32::MAX);
            *repeat_at = (now + CALL_BACKOFF.mul_f64(1.0 + 2.0 * share)).min(*at + CALL_REPEAT);
        }
        answer
    }
}
