//! Turns a strategy into the probes and sockets of our side: series of probes with their sockets,
//! destinations and pace.

mod repeated;

use super::PunchParams;
use super::side::{Side, targets, targets_beside};
use super::strategy::{Role, Strategy, is_refused};
use crate::limits::{
    BIRTHDAY_PORTS, BIRTHDAY_SOCKETS, BLOCK_SOCKETS_MAX, CATCH_UP, OPENER_GAP, OPENER_LEAD,
    OPENER_TTL, PACES, ROUNDS_PER_PACE, SEQUENCE_AIM, SEQUENCE_GAP, SEQUENCE_HOLD, SEQUENCE_PASSES,
    SEQUENCE_PORTS, SEQUENCE_ROUNDS, SEQUENCE_SOCKETS, SPRAY_GAP,
};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::{Ports, SocketId, SplitMix64};

/// The sockets and probes of one attempt.
#[derive(Debug)]
pub(crate) struct PunchPlan {
    /// Number of sockets in addition to the main ones.
    pub(crate) sockets: u16,
    pub(crate) sequences: Vec<ProbeSequence>,
    /// Time from the start until both sides have sent all probes.
    pub(crate) lasts: Duration,
}

impl PunchPlan {
    pub(crate) fn new(params: &PunchParams) -> Self {
        let lasts = PACES.iter().sum::<Duration>() * ROUNDS_PER_PACE;
        let mut plan = Self {
            sockets: 0,
            sequences: Vec::new(),
            lasts,
        };
        let Some(aim) = params.theirs.aim() else {
            return plan;
        };

        let mut probed = targets_beside(&params.ours, &params.theirs);
        match params.strategy {
            Strategy::Plain => probed = targets(&params.ours, &params.theirs),
            Strategy::LowTtl => {
                let all = targets(&params.ours, &params.theirs);
                plan.push_openers(params, &Schedule::Each(all.clone()));
                // Packets from a port that the peer's NAT does not expect are dropped, and may even
                // disturb the mappings of some NATs.
                if !is_refused(&params.ours.profile, &params.theirs.profile) {
                    probed = all;
                }
            }
            Strategy::Hopeless(_) => return plan,
            Strategy::Sequential(Role::Opens) => plan.await_sequence(params, aim),
            Strategy::Sequential(Role::Sprays) => plan.try_sequence(params, aim),
            Strategy::BothSequential => plan.aim_ahead(params, aim),
            Strategy::Birthday {
                role: Role::Opens,
                ports,
            } => plan.open_many(params, aim, ports),
            Strategy::Birthday {
                role: Role::Sprays,
                ports,
            } => plan.try_many(params, aim, ports),
            Strategy::BlockBirthday { probes } => plan.try_blocks(params, aim, probes),
        }

        plan.sequences
            .push(ProbeSequence::rounds(probed, params.start));
        plan
    }

    /// Our NAT is sequential: a new socket without a mapping gets one of its next ports.
    fn await_sequence(&mut self, params: &PunchParams, aim: SocketAddr) {
        self.sockets = 1;
        let schedule = Schedule::Sockets(params.first_socket, 1, aim);
        self.push_openers(params, &schedule);
        let count = ROUNDS_PER_PACE * 2;
        let start = params.start + SEQUENCE_HOLD;
        self.sequences
            .push(ProbeSequence::paced(schedule, PACES[1], count, Some(start)));
    }

    /// The peer's NAT is sequential: tries its next ports in order, several times.
    fn try_sequence(&mut self, params: &PunchParams, aim: SocketAddr) {
        let ports = following(&params.theirs, SEQUENCE_PORTS);
        let count = u32::from(SEQUENCE_PORTS) * SEQUENCE_PASSES;
        let schedule = Schedule::Ports(aim.ip(), ports);
        self.sequences.push(ProbeSequence::paced(
            schedule,
            SEQUENCE_GAP,
            count,
            Some(params.start),
        ));
    }

    /// Both NATs are sequential. Our sockets get ports around the one at which the peer aims, and
    /// vice versa.
    fn aim_ahead(&mut self, params: &PunchParams, aim: SocketAddr) {
        self.sockets = SEQUENCE_SOCKETS;
        let (step, last) = params.theirs.sequence();
        let port = last
            .wrapping_add_signed(step.wrapping_mul(SEQUENCE_AIM))
            .max(1);
        let target = SocketAddr::new(aim.ip(), port);
        let schedule = Schedule::Sockets(params.first_socket, SEQUENCE_SOCKETS, target);
        self.push_openers(params, &schedule);
        let count = u32::from(SEQUENCE_SOCKETS) * SEQUENCE_ROUNDS;
        self.sequences.push(ProbeSequence::paced(
            schedule,
            SEQUENCE_GAP,
            count,
            Some(params.start),
        ));
    }

    /// Our ports are unpredictable: opens many mappings towards the peer. The packets expire before
    /// they reach the peer's NAT, so they cannot disturb it. A wide attempt allows for more NATs in
    /// front of us than we know, so its second packets have a full TTL.
    fn open_many(&mut self, params: &PunchParams, aim: SocketAddr, ports: u16) {
        self.sockets = BIRTHDAY_SOCKETS;
        let schedule = Schedule::Sockets(params.first_socket, BIRTHDAY_SOCKETS, aim);
        if ports > BIRTHDAY_PORTS {
            self.sequences.push(ProbeSequence::openers(&schedule, None));
            self.sequences.push(ProbeSequence::once(
                schedule,
                OPENER_GAP,
                Some(params.start),
            ));
        } else {
            self.push_openers(params, &schedule);
        }
        self.lasts = self.lasts.max(SPRAY_GAP * u32::from(ports));
    }

    /// The peer's ports are unpredictable: tries many of them.
    fn try_many(&mut self, params: &PunchParams, aim: SocketAddr, ports: u16) {
        let tried = SplitMix64::new(params.seed)
            .some_of(params.theirs.block().collect(), usize::from(ports));
        let schedule = Schedule::Ports(aim.ip(), tried);
        self.sequences
            .push(ProbeSequence::once(schedule, SPRAY_GAP, Some(params.start)));
        self.lasts = self.lasts.max(SPRAY_GAP * u32::from(ports));
    }

    /// Both NATs use port blocks. Each of our sockets tries every port of the peer's block, and
    /// gets a new port of our own block for each.
    fn try_blocks(&mut self, params: &PunchParams, aim: SocketAddr, probes: u16) {
        let is_sequential = matches!(params.theirs.profile.ports, Ports::Sequential { .. });
        let theirs = if is_sequential {
            following(&params.theirs, probes)
        } else {
            params.theirs.block().collect()
        };
        let size = theirs.len();
        let ports = SplitMix64::new(params.seed).some_of(theirs, size);

        let sockets = usize::from(probes)
            .div_ceil(size)
            .min(usize::from(BLOCK_SOCKETS_MAX));
        self.sockets = u16::try_from(sockets).expect("the count is at most BLOCK_SOCKETS_MAX");
        let count = usize::from(probes).min(sockets * size);
        let count = u32::try_from(count).expect("the count is at most `probes`, a u16");

        let schedule = Schedule::Block(params.first_socket, aim.ip(), ports);
        self.sequences.push(ProbeSequence::paced(
            schedule,
            SPRAY_GAP,
            count,
            Some(params.start),
        ));
        self.lasts = self.lasts.max(SPRAY_GAP * u32::from(probes));
    }

    /// Opens our NAT with two packets per entry of the schedule that expire before they reach the
    /// peer's NAT. The first is sent at once, in case the peer starts early, and the second just
    /// before the start.
    fn push_openers(&mut self, params: &PunchParams, schedule: &Schedule) {
        let late = params.start.checked_sub(OPENER_LEAD);
        for start in [None, late] {
            self.sequences.push(ProbeSequence::openers(schedule, start));
        }
    }
}

/// The next ports that a sequential NAT will assign, in order.
fn following(side: &Side, count: u16) -> Vec<u16> {
    let (step, last) = side.sequence();
    let mut port = last;
    let next = |_| {
        port = port.wrapping_add_signed(step);
        port
    };
    (0..count).map(next).filter(|port| *port != 0).collect()
}

/// The sockets and destinations of a series of probes.
#[derive(Debug, Clone)]
enum Schedule {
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
                let place =
                    u16::try_from(place).expect("the index is less than the number of sockets");
                (later(*first, place), *target)
            }
            Self::Block(first, ip, ports) => (
                later(*first, round),
                SocketAddr::new(*ip, ports[place as usize]),
            ),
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
    /// Interval between probes. `None` sends the whole schedule at once, and repeats it at growing
    /// intervals.
    gap: Option<Duration>,
    ttl: Option<u8>,
    /// `None` means at the next poll.
    due: Option<Instant>,
    sent: u32,
    count: u32,
}

impl ProbeSequence {
    /// Probes all targets in [`PACES`] rounds, from `start`.
    fn rounds(targets: Vec<SocketAddr>, start: Instant) -> Self {
        let rounds = ROUNDS_PER_PACE * u32::try_from(PACES.len()).expect("PACES has three entries");
        let schedule = Schedule::Each(targets);
        let count = schedule.length() * rounds;
        Self {
            schedule,
            gap: None,
            ttl: None,
            due: Some(start),
            sent: 0,
            count,
        }
    }

    /// Sends `count` probes at this interval, from `start` or else from the next poll.
    fn paced(schedule: Schedule, gap: Duration, count: u32, start: Option<Instant>) -> Self {
        let count = if schedule.length() == 0 { 0 } else { count };
        Self {
            schedule,
            gap: Some(gap),
            ttl: None,
            due: start,
            sent: 0,
            count,
        }
    }

    /// Runs through the schedule once.
    fn once(schedule: Schedule, gap: Duration, start: Option<Instant>) -> Self {
        let count = schedule.length();
        Self::paced(schedule, gap, count, start)
    }

    /// Runs through the schedule once, with a TTL so low that the probes expire on the way.
    fn openers(schedule: &Schedule, start: Option<Instant>) -> Self {
        Self {
            ttl: Some(OPENER_TTL),
            ..Self::once(schedule.clone(), OPENER_GAP, start)
        }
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
