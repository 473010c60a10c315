//! Uses the DHT while there is no path: follows the owner's location, and announces our address in
//! its mailbox. An unanswered offer causes one lookup too, because the owner may have chosen other
//! gateways.

use std::net::{SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

use super::{Finder, Output, Purpose};
use crate::limits::{LOOKUP_PAUSE, LOOKUP_PAUSE_MAX, PUNCH_TIMEOUT};
use crate::location::{Location, Record};
use crate::traversal::Route;

/// A task for the DHT client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DhtTask {
    /// Read the share's record. Report each version with [`Finder::handle_record`], and then call
    /// [`Finder::handle_lookup_end`].
    LookUp,
    /// Store our address in the mailbox, and then call [`Finder::handle_announced`].
    Announce,
    /// Cancel both.
    Cancel,
}

pub(super) struct Schedule {
    lookup: Step,
    announcement: Step,
    /// The sequence of the record that the location is from.
    sequence: i64,
    is_stopped: bool,
    /// The time from which we probe the owner's NAT without having received a punch.
    pub(super) probe_without_punch_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Due(Instant),
    Running,
}

impl Schedule {
    pub(super) fn new(start: Instant) -> Self {
        let due = Step::Due(start);
        Self {
            lookup: due,
            announcement: due,
            sequence: 0,
            is_stopped: false,
            probe_without_punch_at: None,
        }
    }
}

impl Finder {
    /// The nodes of the owner's DHT that the link names.
    pub(crate) fn dht_nodes(&self) -> &[SocketAddr] {
        &self.location.nodes
    }

    pub(crate) fn handle_record(&mut self, record: Record, sequence: i64, now: Instant) {
        if sequence <= self.dht.sequence {
            return;
        }
        self.dht.sequence = sequence;
        let Record::Located(mut location) = record else {
            self.dht.is_stopped = true;
            return;
        };
        if self.purpose == Purpose::Measurement {
            location.restrict();
        }
        // An agent that has just started does not know all its addresses and gateways yet.
        let old = std::mem::take(&mut self.location);
        if location.reflexive.is_empty() {
            location.reflexive = old.reflexive;
        }
        if location.gateways.is_empty() {
            location.gateways = old.gateways;
        }
        // The new gateways may be unreachable for us, so the working one stays until another one
        // answers.
        self.retired = match self.path.map(|path| path.route) {
            Some(Route::Relayed { gateway, .. }) if !location.gateways.contains(&gateway) => {
                Some(gateway)
            }
            _ => None,
        };
        location.gateways.extend(self.retired);
        self.location = Location {
            nodes: old.nodes,
            ..location
        };
        self.dht.probe_without_punch_at = None;
        self.introduction = None;
        self.next_ping = now;
    }

    pub(crate) fn handle_lookup_end(&mut self, now: Instant) {
        self.upgrade.needs_lookup = false;
        self.dht.lookup = Step::Due(now + self.lookup_pause(now));
    }

    /// `reflexive` is the address on which the DHT's nodes agree. Without one, our NAT has a port
    /// per destination. No punch arrives then, but the owner's NAT may accept our probes.
    pub(crate) fn handle_announced(&mut self, reflexive: Option<SocketAddrV4>, now: Instant) {
        self.dht.announcement = Step::Due(now + self.lookup_pause(now));
        let first = self
            .dht
            .probe_without_punch_at
            .unwrap_or(now + PUNCH_TIMEOUT);
        self.dht.probe_without_punch_at = reflexive.is_none().then_some(first);
    }

    pub(super) fn poll_dht(&mut self, now: Instant) -> Option<Output> {
        let dht = &mut self.dht;
        if dht.is_stopped {
            return Some(Output::Stopped);
        }
        if self.upgrade.needs_lookup {
            let was_running = std::mem::replace(&mut dht.lookup, Step::Running) == Step::Running;
            return (!was_running).then_some(Output::Dht(DhtTask::LookUp));
        }
        let steps = [
            (&mut dht.lookup, DhtTask::LookUp),
            (&mut dht.announcement, DhtTask::Announce),
        ];
        if self.path.is_some() {
            let was_running = steps.iter().any(|(step, _)| **step == Step::Running);
            steps
                .into_iter()
                .for_each(|(step, _)| *step = Step::Due(now));
            return was_running.then_some(Output::Dht(DhtTask::Cancel));
        }
        let (step, task) = steps
            .into_iter()
            .find(|(step, _)| step.due().is_some_and(|due| due <= now))?;
        *step = Step::Running;
        Some(Output::Dht(task))
    }

    pub(super) fn dht_deadline(&self) -> Option<Instant> {
        let steps = [self.dht.lookup, self.dht.announcement];
        steps
            .into_iter()
            .filter_map(Step::due)
            .min()
            .filter(|_| self.path.is_none())
    }

    /// The pause between lookups. It grows while the owner is offline, which may last for days.
    fn lookup_pause(&self, now: Instant) -> Duration {
        (now.saturating_duration_since(self.changed) / 10).clamp(LOOKUP_PAUSE, LOOKUP_PAUSE_MAX)
    }
}

impl Step {
    fn due(self) -> Option<Instant> {
        if let Self::Due(time) = self {
            Some(time)
        } else {
            None
        }
    }
}
