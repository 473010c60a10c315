//! Scripted worlds, whose tests read, lose and forge single datagrams, bring their own packets, and
//! inspect the outputs of each machine.

use super::{ScheduledEvent, World};
use crate::machine::MachineState;
use crate::outputs::Outputs;
use node::{Joiner, Node, Remote};
use std::time::{Duration, Instant};

/// A datagram on its way.
#[derive(Clone)]
pub struct Flight {
    /// The main address of the sender, whichever socket it has used.
    pub from: Remote,
    pub to: Remote,
    pub bytes: Vec<u8>,
    pub ttl: Option<u8>,
}

/// Sees each datagram of a scripted world as it is sent.
pub struct Tap {
    /// All datagrams, including lost ones.
    pub sent: Vec<Flight>,
    /// Decides whether a datagram is lost.
    pub lose: Box<dyn FnMut(&Flight) -> bool>,
}

impl Default for Tap {
    fn default() -> Self {
        Self {
            sent: vec![],
            lose: Box::new(|_| false),
        }
    }
}

impl World {
    /// Creates an empty world that is scripted. It panics at the first broken invariant. Scripts forge
    /// entries, nodes and messages, so it audits no ledger, and limits neither the length of
    /// datagrams nor the number of sessions.
    #[must_use]
    pub fn scripted(seed: u64) -> Self {
        Self {
            is_scripted: true,
            is_audited: false,
            ..Self::new(seed)
        }
    }

    /// Removes all machines but the first `count`.
    pub fn truncate_machines(&mut self, count: usize) {
        self.machines.truncate(count);
        self.underlay.handle_change();
        self.queue.retain(|_, event| match *event {
            ScheduledEvent::Wake { machine, .. }
            | ScheduledEvent::Written { machine, .. }
            | ScheduledEvent::Multicast { to: machine, .. } => machine < count,
            ScheduledEvent::Datagram { .. }
            | ScheduledEvent::Processed
            | ScheduledEvent::Dht(_) => true,
        });
    }

    /// Lets a suspended machine go on, as if only its daemon had been paused: its Node is not told.
    pub fn unpause(&mut self, machine: usize) {
        let now = self.now();
        let paused = &mut self.machines[machine];
        if std::mem::take(&mut paused.is_suspended) && paused.wake.is_none() {
            paused.wake = Some(now);
            let incarnation = paused.incarnation;
            self.plan(
                Duration::ZERO,
                ScheduledEvent::Wake {
                    machine,
                    incarnation,
                },
            );
        }
    }

    /// Passes an input to the Node of a machine, and carries out its outputs; `None` if it does not
    /// run.
    pub fn with_node<T>(
        &mut self,
        machine: usize,
        input: impl FnOnce(&mut Node, Instant) -> T,
    ) -> Option<T> {
        let now = self.now();
        let result = input(&mut self.machines[machine].up()?.node, now);
        self.drive(machine);
        Some(result)
    }

    /// Like [`World::with_node`], for a machine that enrols.
    pub fn with_joiner<T>(
        &mut self,
        machine: usize,
        input: impl FnOnce(&mut Joiner, Instant) -> T,
    ) -> Option<T> {
        let now = self.now();
        let MachineState::Joining(joining) = &mut self.machines[machine].state else {
            return None;
        };
        let result = input(&mut joining.joiner, now);
        self.drive(machine);
        Some(result)
    }

    /// Shows a datagram to the tap, and returns whether it is lost there.
    pub(super) fn is_lost_at_tap(
        &mut self,
        machine: usize,
        to: Remote,
        ttl: Option<u8>,
        bytes: &[u8],
    ) -> bool {
        if !self.is_scripted {
            return false;
        }
        let flight = Flight {
            from: Remote::udp(self.machines[machine].addresses[0]),
            to: match to {
                Remote::Udp { address, .. } => Remote::udp(address),
                Remote::Stream(_) | Remote::Circuit(_) => to,
            },
            bytes: bytes.to_vec(),
            ttl,
        };
        let is_lost = (self.tap.lose)(&flight);
        self.tap.sent.push(flight);
        is_lost
    }

    /// Keeps an output, if the world is scripted.
    pub(super) fn record(&mut self, machine: usize, keep: impl FnOnce(&mut Outputs)) {
        if self.is_scripted {
            keep(&mut self.machines[machine].outputs);
        }
    }

    /// Reports an action as a violation, unless a script may have caused it.
    pub(super) fn violate_unless_scripted(&mut self, machine: usize, action: &str) {
        if !self.is_scripted {
            self.violate(format!("machine {machine} {action}"));
        }
    }
}
