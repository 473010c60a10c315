//! A processor that all Nodes share, as the daemons on one host do. It serves the machines in turn,
//! so one that receives more than its share answers ever later, and then loses datagrams. The fast
//! path does not wait, because workers have real-time priority.

use super::{ScheduledEvent, World};
use fastpath::{Backlog, SlowInput};
use node::{DropReason, Remote};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::time::Duration;

/// The inputs that wait for the processor.
#[derive(Default)]
pub struct Processor {
    /// The time for one input. With `None`, none waits.
    pub cost: Option<Duration>,
    /// By receiver. No queue is empty.
    queues: BTreeMap<usize, Queue>,
    /// The machine that had the latest turn.
    served: usize,
}

/// The inputs that wait for one Node.
#[derive(Default)]
struct Queue {
    inputs: VecDeque<(SlowInput, Remote)>,
    backlog: Backlog,
}

impl Queue {
    fn pop(&mut self) -> Option<(SlowInput, Remote)> {
        let (input, remote) = self.inputs.pop_front()?;
        self.backlog.leave(&input);
        Some((input, remote))
    }
}

impl World {
    /// Lets a machine's Node handle an input when its turn comes.
    pub(super) fn enqueue(&mut self, machine: usize, input: SlowInput, remote: Remote) {
        let Some(cost) = self.processor.cost else {
            return self.handle_slow(machine, input, remote);
        };
        if self.processor.queues.is_empty() {
            self.plan(cost, ScheduledEvent::Processed);
        }

        let queue = self.processor.queues.entry(machine).or_default();
        if queue.backlog.enter(&input) {
            queue.inputs.push_back((input, remote));
        } else if let Some(up) = self.machines[machine].up() {
            up.drops.count(DropReason::SlowPathFull);
        }
    }

    /// Handles one input of the next machine that has any.
    pub(super) fn process(&mut self) {
        let Processor { queues, served, .. } = &mut self.processor;
        let later = queues.range((Bound::Excluded(*served), Bound::Unbounded));
        let Some((&machine, _)) = later.chain(queues.iter()).next() else {
            return;
        };
        *served = machine;
        let next = queues.get_mut(&machine).and_then(Queue::pop);
        queues.retain(|_, queue| !queue.inputs.is_empty());

        if !queues.is_empty() {
            self.plan(
                self.processor.cost.unwrap_or_default(),
                ScheduledEvent::Processed,
            );
        }
        if let Some((input, remote)) = next {
            self.handle_slow(machine, input, remote);
            self.drive(machine);
        }
    }

    fn handle_slow(&mut self, machine: usize, input: SlowInput, remote: Remote) {
        let now = self.now();
        if let Some(up) = self.machines[machine].up() {
            up.node.handle_slow(input, remote, now);
        }
    }
}
