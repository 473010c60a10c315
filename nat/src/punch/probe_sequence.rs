//! A series of probes with its sockets, destinations and pace.

use crate::limits::{CATCH_UP, OPENER_GAP, OPENER_TTL, PACES, ROUNDS_PER_PACE};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::SocketId;

/// The sockets and destinations of a series of probes.
#[derive(Debug, Clone)]
pub(crate) enum Schedule {
    /// From the main socket to each of these addresses.
    Each(Vec<SocketAddr>),
    /// From the main socket to each of these ports.
    Ports(IpAddr, Vec<u16>),
    /// From each socket of a range, given by its first number and its length, to one address.
    Sockets(SocketId, u16, SocketAddr),
    /// From one socket to each of these ports, then from the next socket.
    Block(SocketId, IpAddr, Vec<u16>),
}

impl Schedule {
    /// Number of probes until the schedule repeats.
    fn length(&self) -> u32 {
        let length = match self {
            Self::Each(targets) => targets.len(),
            Self::Ports(_, ports) | Self::Block(_, _, ports) => ports.len(),
            Self::Sockets(_, count, _) => usize::from(*count),
        };
        u32::try_from(length).expect("there are at most 65,536 ports")
    }

    fn probe(&self, number: u32) -> (SocketId, SocketAddr) {
        let place = number % self.length();
        let round = u16::try_from(number / self.length()).unwrap_or(u16::MAX);
        match self {
            Self::Each(targets) => (SocketId::MAIN, targets[place as usize]),
            Self::Ports(ip, ports) => (SocketId::MAIN, SocketAddr::new(*ip, ports[place as usize])),
            Self::Sockets(first, _, target) => {
                let place = u16::try_from(place).expect("the index is less than the number of sockets");
                (later(*first, place), *target)
            }
            Self::Block(first, ip, ports) => {
                (later(*first, round), SocketAddr::new(*ip, ports[place as usize]))
            }
        }
    }
}

/// The socket number `count` after `first`.
pub(crate) fn later(first: SocketId, count: u16) -> SocketId {
    SocketId(first.0.saturating_add(count))
}

/// A series of probes.
#[derive(Debug)]
pub(crate) struct ProbeSequence {
    schedule: Schedule,
    /// Interval between probes. `None` sends the whole schedule at once, and repeats it at growing intervals.
    gap: Option<Duration>,
    ttl: Option<u8>,
    /// `None` means at the next poll.
    due: Option<Instant>,
    sent: u32,
    count: u32,
}

impl ProbeSequence {
    /// Probes all targets in [`PACES`] rounds, from `start`.
    pub(crate) fn rounds(targets: Vec<SocketAddr>, start: Instant) -> Self {
        let rounds = ROUNDS_PER_PACE * u32::try_from(PACES.len()).expect("PACES has three entries");
        let schedule = Schedule::Each(targets);
        let count = schedule.length() * rounds;
        Self { schedule, gap: None, ttl: None, due: Some(start), sent: 0, count }
    }

    /// Sends `count` probes at this interval, from `start` or else from the next poll.
    pub(crate) fn paced(schedule: Schedule, gap: Duration, count: u32, start: Option<Instant>) -> Self {
        let count = if schedule.length() == 0 { 0 } else { count };
        Self { schedule, gap: Some(gap), ttl: None, due: start, sent: 0, count }
    }

    /// Runs through the schedule once.
    pub(crate) fn once(schedule: Schedule, gap: Duration, start: Option<Instant>) -> Self {
        let count = schedule.length();
        Self::paced(schedule, gap, count, start)
    }

    /// Runs through the schedule once, with a TTL so low that the probes expire on the way.
    pub(crate) fn openers(schedule: &Schedule, start: Option<Instant>) -> Self {
        Self { ttl: Some(OPENER_TTL), ..Self::once(schedule.clone(), OPENER_GAP, start) }
    }

    /// When the next probe is due; `None` if all have been sent.
    pub(crate) fn due(&self, now: Instant) -> Option<Instant> {
        (self.sent < self.count).then(|| self.due.unwrap_or(now))
    }

    /// Returns the next probe. Call it only when one is due.
    pub(crate) fn next(&mut self, now: Instant) -> (SocketId, SocketAddr, Option<u8>) {
        let (socket, address) = self.schedule.probe(self.sent);
        self.sent += 1;
        // After a late poll, catch up on only a few probes: bursts cause packet loss.
        let oldest = now.checked_sub(CATCH_UP).unwrap_or(now);
        let due = self.due.unwrap_or(now).max(oldest);
        self.due = Some(due + self.gap());
        (socket, address, self.ttl)
    }

    fn gap(&self) -> Duration {
        match self.gap {
            Some(gap) => gap,
            None if !self.sent.is_multiple_of(self.schedule.length()) => Duration::ZERO,
            None => {
                let round = self.sent / self.schedule.length() - 1;
                let pace = (round / ROUNDS_PER_PACE) as usize;
                PACES[pace.min(PACES.len() - 1)]
            }
        }
    }
}
