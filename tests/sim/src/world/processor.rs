//! A processor that all machines share, as the daemons on one host do. It serves the machines in
//! turn, so one that receives more than its share answers ever later, and then loses datagrams.

use super::{ScheduledEvent, World};
use overlay::Remote;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::time::Duration;

/// Datagrams that can wait for one machine: as many as a daemon's workers queue for its Node.
const QUEUE_MAX: usize = 512;

/// The datagrams that wait for the processor.
#[derive(Default)]
pub struct Processor {
    /// The time for one datagram. With `None`, none waits.
    pub cost: Option<Duration>,
    /// By receiver. No queue is empty.
    queues: BTreeMap<usize, VecDeque<(Remote, Vec<u8>)>>,
    /// The machine that had the latest turn.
    served: usize,
}

impl World {
    /// Lets a machine handle a datagram when its turn comes.
    pub(super) fn enqueue(&mut self, machine: usize, remote: Remote, bytes: Vec<u8>) {
        let Some(cost) = self.processor.cost else {
            self.inbound(machine, remote, bytes);
            return self.drive(machine);
        };
        if self.processor.queues.is_empty() {
            self.plan(cost, ScheduledEvent::Processed);
        }

        let queue = self.processor.queues.entry(machine).or_default();
        if queue.len() < QUEUE_MAX {
            queue.push_back((remote, bytes));
        }
    }

    /// Handles one datagram of the next machine that has any.
    pub(super) fn process(&mut self) {
        let Processor { queues, served, .. } = &mut self.processor;
        let later = queues.range((Bound::Excluded(*served), Bound::Unbounded));
        let Some((&machine, _)) = later.chain(queues.iter()).next() else {
            return;
        };
        *served = machine;
        let datagram = queues.get_mut(&machine).and_then(VecDeque::pop_front);
        queues.retain(|_, queue| !queue.is_empty());

        if !queues.is_empty() {
            self.plan(
                self.processor.cost.unwrap_or_default(),
                ScheduledEvent::Processed,
            );
        }
        if let Some((remote, bytes)) = datagram {
            self.inbound(machine, remote, bytes);
            self.drive(machine);
        }
    }
}
