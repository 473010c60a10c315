//! Sends the packets of light flows twice on a lossy path. The receiver's replay window drops the
//! second, and 5 % of independent loss become 0.25 %.

use crate::limits::{
    COPY_DELAY, COPY_PAUSE, COPY_RATE_MAX, FLOWS_MAX, HEAVY_LOSS, LIGHT_BURST_TIME, LIGHT_DEBT_MAX,
    LIGHT_RATE_MAX, OVERLOAD_DATAGRAMS, OVERLOAD_TIME, QUEUE_TARGET,
};
use crate::packet::{Class, Flow, Packet};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// When a sender sends the packets of light flows twice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Copying {
    /// Once the sender has measured random loss.
    #[default]
    AfterLoss,
    /// Until the sender has measured a clean path, because probes were lost on it.
    UnlessClean,
    /// Never, because one end pays for each byte.
    Never,
}

/// A packet that waits for its second transmission.
#[derive(Debug)]
struct Waiting {
    due: Instant,
    original: u32,
    packet: Packet,
}

/// The second transmissions to one peer.
#[derive(Debug, Default)]
pub(super) struct Copies {
    pub(super) copying: Copying,
    /// [`COPY_RATE_MAX`] bounds their number.
    waiting: VecDeque<Waiting>,
    /// When the packets of each flow would have left at [`LIGHT_RATE_MAX`].
    flows: BTreeMap<Flow, Instant>,
    /// When all copies would have left at [`COPY_RATE_MAX`].
    total: Option<Instant>,
    /// Since when the path has had a queue that copies may have caused, and the latest report of it.
    queued: Option<(Instant, Instant)>,
    /// The latest datagrams beside copies that have arrived, and that were lost.
    outcomes: (u64, u64),
    paused_until: Option<Instant>,
}

impl Copies {
    /// Keeps a copy of a packet that is sent now, if it deserves one. `is_lossy` is the sender's
    /// own finding, if it has one. Returns whether there will be a copy.
    pub(super) fn offer(
        &mut self,
        packet: &Packet,
        counter: u32,
        is_lossy: Option<bool>,
        now: Instant,
    ) -> bool {
        let is_wanted = match self.copying {
            Copying::AfterLoss => is_lossy.unwrap_or(false),
            Copying::UnlessClean => is_lossy.unwrap_or(true),
            Copying::Never => false,
        };
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        if !is_wanted || is_paused || packet.class == Class::OtherTcp {
            return false;
        }
        if !self.is_light(packet, now) {
            return false;
        }

        let total = self.total.map_or(now, |total| total.max(now));
        if total > now + LIGHT_BURST_TIME {
            return false;
        }
        self.total = Some(total + time_of(packet, COPY_RATE_MAX));

        self.waiting.push_back(Waiting {
            due: now + COPY_DELAY,
            original: counter,
            packet: packet.clone(),
        });
        true
    }

    /// Charges a packet to its flow. Returns whether the flow stays below [`LIGHT_RATE_MAX`].
    fn is_light(&mut self, packet: &Packet, now: Instant) -> bool {
        if self.flows.len() == FLOWS_MAX {
            self.flows.clear();
        }
        let busy_until = self.flows.entry(packet.flow).or_insert(now);
        let debt = busy_until.saturating_duration_since(now);
        *busy_until = now + LIGHT_DEBT_MAX.min(debt + time_of(packet, LIGHT_RATE_MAX));
        debt <= LIGHT_BURST_TIME
    }

    /// Handles a report: the queue that no download explains, and the datagrams that have arrived
    /// and were lost. Pauses the copies if they overload the path.
    pub(super) fn handle_report(&mut self, queue: Duration, arrived: u64, lost: u64, now: Instant) {
        if self.total.is_none_or(|total| now >= total + OVERLOAD_TIME) {
            (self.queued, self.outcomes) = Default::default();
            return;
        }
        if self.has_standing_queue(queue, now) | self.has_heavy_loss(arrived, lost) {
            self.paused_until = Some(now + COPY_PAUSE);
        }
    }

    fn has_standing_queue(&mut self, queue: Duration, now: Instant) -> bool {
        // Rare reports show single peaks, and nothing in between.
        let recent = self
            .queued
            .filter(|(_, latest)| now < *latest + OVERLOAD_TIME / 2);
        let since = recent.map_or(now, |(since, _)| since);
        self.queued = (queue > QUEUE_TARGET).then_some((since, now));
        self.queued.is_some() && now >= since + OVERLOAD_TIME
    }

    /// A policer has no queue, and drops the copies instead.
    fn has_heavy_loss(&mut self, arrived: u64, lost: u64) -> bool {
        // One outage is no overload.
        let lost = lost.min(OVERLOAD_DATAGRAMS / 8);
        let (arrived, lost) = (self.outcomes.0 + arrived, self.outcomes.1 + lost);
        let is_complete = arrived + lost >= OVERLOAD_DATAGRAMS;
        self.outcomes = if is_complete { (0, 0) } else { (arrived, lost) };
        is_complete && lost as f64 > HEAVY_LOSS * (arrived + lost) as f64
    }

    /// The next copy that is due, and the counter of its first transmission.
    pub(super) fn poll(&mut self, now: Instant) -> Option<(Packet, u32)> {
        let copy = self.waiting.pop_front_if(|copy| now >= copy.due)?;
        Some((copy.packet, copy.original))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|copy| copy.due)
    }

    /// Forgets the waiting copies, because their counters no longer mean anything.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }
}

/// The time for the datagram of a packet at `rate` bytes per second.
fn time_of(packet: &Packet, rate: f64) -> Duration {
    Duration::from_secs_f64(packet.datagram_length() as f64 / rate)
}
