//! The World: the machines, the network between them, virtual time, and the queue of scheduled
//! events.
//!
//! ```text
//! happening ─▶ machine: fast path, slow path ─▶ poll until Wait ─▶ datagrams, writes, a deadline ─▶ happenings
//! ```
//!
//! Submodules: `homes` builds networks, `carry` delivers datagrams, and `processor` delays them.
//! `workers`, `drive`, `writes` and `dht` do the work of the daemon. `operator_actions`, `services`
//! and `backups` contain the actions of users, and `script` lets tests interfere. `check` and
//! `audit` verify the invariants after each step.

mod audit;
mod backups;
mod carry;
mod check;
mod dht;
mod drive;
mod homes;
mod operator_actions;
mod processor;
mod script;
mod services;
mod workers;
mod writes;

pub(crate) use audit::is_routed;
pub use carry::GROUP;
pub use homes::Home;
pub use operator_actions::{Family, any_member};
pub use processor::Processor;
pub use script::{Flight, Tap};

use crate::machine::{Machine, MachineState};
use crate::mainline::Mainline;
use crate::network::Network;
use crate::packets::Packets;
use crate::random::Random;
use crate::secrets::Secrets;
use crate::trace::Trace;
use crate::underlay::{Transit, Underlay};
use fastpath::SegmentBatches;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wire::NodeId;
use wire::{Chain, InviteId};

/// The wall clock at the beginning, in seconds since 1970.
pub const UNIX_S: u64 = 1_800_000_000;
/// Ethernet's MTU minus the headers of IPv4 and UDP.
const DATAGRAM_MAX: usize = 1472;

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(pub String);

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Violation {}

enum ScheduledEvent {
    Datagram {
        sender: usize,
        at: Transit,
        bytes: Vec<u8>,
        is_damaged: bool,
    },
    Multicast {
        to: usize,
        from: SocketAddr,
        bytes: Vec<u8>,
    },
    Wake {
        machine: usize,
        incarnation: u32,
    },
    Written {
        machine: usize,
        incarnation: u32,
    },
    Processed,
    Dht(dht::DhtTraffic),
}

/// The simulated world.
pub struct World {
    /// The simulated network.
    pub network: Network,
    /// The processor that all machines share.
    pub processor: Processor,
    /// The record of everything that happened.
    pub trace: Trace,
    /// Whether the machines that start from now on shape their packets.
    pub shapes: bool,
    /// Number of /16 networks from which public addresses are assigned, in turn.
    pub providers: u8,
    /// Whether the ledgers of a small world are checked after each change. That takes too long for
    /// thousands of entries.
    pub is_audited: bool,
    /// Whether joiners also look for members on their LAN.
    pub joiners_multicast: bool,
    /// The longest datagram that a machine sends in one piece, in bytes.
    pub datagram_max: usize,
    pub tap: Tap,
    is_scripted: bool,
    machines: Vec<Machine>,
    underlay: Underlay,
    mainline: Option<Mainline>,
    /// Number of public addresses that were assigned.
    public_addresses: u16,
    packets: Packets,
    secrets: Secrets,
    random: Random,
    start: Instant,
    at: Duration,
    sequence: u64,
    queue: BTreeMap<(Duration, u64), ScheduledEvent>,
    /// The first credential of each node that an invite has enrolled.
    pub(crate) enrolled: BTreeMap<InviteId, Vec<Chain>>,
    /// The nodes that were restored from a backup, and may have forgotten a use of an invite.
    restored: BTreeSet<NodeId>,
    audit: audit::Audit,
    /// Recent datagrams, for replay.
    overheard: Vec<(SocketAddr, SocketAddr, Vec<u8>)>,
    violation: Option<Violation>,
    /// Buffers for sealed datagrams, shared by all machines.
    batches: SegmentBatches,
}

impl World {
    /// Creates an empty world.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            network: Network::new(random.u64()),
            processor: Processor::default(),
            trace: Trace::default(),
            shapes: false,
            providers: 2,
            is_audited: true,
            joiners_multicast: false,
            datagram_max: DATAGRAM_MAX,
            tap: Tap::default(),
            is_scripted: false,
            machines: vec![],
            underlay: Underlay::default(),
            mainline: None,
            public_addresses: 0,
            packets: Packets::new(random.bytes()),
            secrets: Secrets::default(),
            start: beginning(),
            random,
            at: Duration::ZERO,
            sequence: 0,
            queue: BTreeMap::new(),
            enrolled: BTreeMap::new(),
            restored: BTreeSet::new(),
            audit: audit::Audit::default(),
            overheard: vec![],
            violation: None,
            batches: SegmentBatches::new(),
        }
    }

    /// Virtual time since the beginning.
    #[must_use]
    pub fn at(&self) -> Duration {
        self.at
    }

    /// Virtual time as an `Instant`, as the Nodes see it.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.start + self.at
    }

    /// All machines.
    #[must_use]
    pub fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// A machine, to change its behaviour.
    ///
    /// # Panics
    /// If there is no machine with this number.
    pub fn machine_mut(&mut self, machine: usize) -> &mut Machine {
        self.underlay.handle_change();
        &mut self.machines[machine]
    }

    /// The inner packets.
    #[must_use]
    pub fn packets(&self) -> &Packets {
        &self.packets
    }

    /// Advances virtual time.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Violation> {
        let end = self.at + duration;
        while let Some(entry) = self.queue.first_entry()
            && entry.key().0 <= end
        {
            let ((at, _), happening) = entry.remove_entry();
            // Events that were due during a sleep are late.
            self.at = self.at.max(at);
            self.happen(happening);
            if let Some(violation) = self.violation.take() {
                return Err(violation);
            }
        }
        self.at = end;
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Advances virtual time until `is_true` returns true, but not longer than `patience`. Returns
    /// whether it did.
    ///
    /// # Errors
    /// Returns the first broken invariant.
    pub fn run_until(
        &mut self,
        patience: Duration,
        mut is_true: impl FnMut(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.at + patience;
        while !is_true(self) {
            if self.at >= end {
                return Ok(false);
            }
            self.run_for(Duration::from_millis(100))?;
        }
        Ok(true)
    }

    /// Advances virtual time while all machines sleep. Their Nodes keep their state, and catch up
    /// when they wake.
    pub fn sleep_for(&mut self, duration: Duration) {
        self.at += duration;
        for machine in 0..self.machines.len() {
            if !self.machines[machine].is_suspended {
                self.resume(machine);
            }
        }
    }

    fn plan(&mut self, after: Duration, happening: ScheduledEvent) {
        self.sequence += 1;
        self.queue
            .insert((self.at + after, self.sequence), happening);
    }

    fn happen(&mut self, happening: ScheduledEvent) {
        match happening {
            ScheduledEvent::Datagram {
                sender,
                at,
                bytes,
                is_damaged,
            } => {
                self.come(sender, at, bytes, is_damaged);
            }
            ScheduledEvent::Multicast { to, from, bytes } => {
                self.arrive_from_group(to, from, &bytes)
            }
            ScheduledEvent::Wake {
                machine,
                incarnation,
            } => self.wake(machine, incarnation),
            ScheduledEvent::Written {
                machine,
                incarnation,
            } => {
                if self.machines[machine].incarnation == incarnation {
                    self.finish_write(machine);
                    self.drive(machine);
                }
            }
            ScheduledEvent::Processed => self.process(),
            ScheduledEvent::Dht(traffic) => _ = self.carry_dht_traffic(traffic),
        }
    }

    fn wake(&mut self, machine: usize, incarnation: u32) {
        let now = self.now();
        let asleep = &mut self.machines[machine];
        if asleep.incarnation == incarnation && asleep.wake.is_some_and(|at| at <= now) {
            asleep.wake = None;
            asleep.activity.wakes += 1;
            self.trace.note(self.at, machine, "wakes", &[]);
            self.drive(machine);
        }
    }

    fn note_datagram(&mut self, machine: usize, what: &str, bytes: &[u8]) {
        let kind = bytes.first().copied().unwrap_or(0);
        self.trace
            .note(self.at, machine, &format!("{what} {kind:02x}"), bytes);
    }

    /// Reports a broken invariant. Only the first one is kept.
    fn violate(&mut self, text: String) {
        let at = self.at.as_secs_f64();
        let violation = Violation(format!("at {at:.6} s: {text}"));
        assert!(!self.is_scripted, "{violation}");
        self.violation.get_or_insert(violation);
    }

    fn unix_s(&self, machine: usize) -> u64 {
        (UNIX_S + self.at.as_secs()).saturating_add_signed(self.machines[machine].clock_ahead_s)
    }

    fn deadline(&mut self, machine: usize, deadline: Instant) {
        let now = self.now();
        if deadline <= now {
            self.violate(format!(
                "machine {machine} waits for a moment that is not in the future"
            ));
            return;
        }
        let asleep = &mut self.machines[machine];
        if asleep.wake != Some(deadline) {
            asleep.wake = Some(deadline);
            let incarnation = asleep.incarnation;
            self.plan(
                deadline - now,
                ScheduledEvent::Wake {
                    machine,
                    incarnation,
                },
            );
        }
    }

    /// Whether the Node of a machine is running.
    #[must_use]
    pub fn is_up(&self, machine: usize) -> bool {
        matches!(self.machines[machine].state, MachineState::Up(_))
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "virtual time counts from an instant that does not matter"
)]
pub(crate) fn beginning() -> Instant {
    Instant::now()
}
