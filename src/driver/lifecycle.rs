//! The phases of a running node, and when its control loop acts next.

use std::time::{Duration, Instant};

use node::Node;
use platform::clock;
use worker::WorkerPool;
use worker::guests::GuestThread;

use super::files::StateFiles;
use crate::error::CallError;

/// Maximum time that a start waits for the records of another member. After this, a machine without
/// a network is ready too. Comparing records takes a few round trips.
const FIRST_RECORDS_WAIT: Duration = Duration::from_secs(2);
/// Sessions and leases survive a shorter suspension.
const SUSPENSION_MIN: Duration = Duration::from_secs(30);

/// Why a node shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    /// The node remains a member.
    Down,
    /// The node remains a member, and a new process starts it again at once.
    Restart,
    /// The node gives up its membership.
    Leave,
    /// The node has new keys, and its owner starts it again in this process.
    NewKeys,
}

/// The timing of the control loop.
pub(super) struct Lifecycle {
    /// The Node's next deadline.
    deadline: Instant,
    /// When the node is ready even without the records of another member; `None` once it is ready.
    ready_by: Option<Instant>,
    /// How long the machine had been suspended when we last checked.
    suspended: Duration,
}

impl Lifecycle {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            deadline: now,
            ready_by: Some(now + FIRST_RECORDS_WAIT),
            suspended: clock::suspended(),
        }
    }

    /// When the control loop acts next if nothing happens.
    pub(super) fn deadline(&self) -> Instant {
        self.ready_by
            .map_or(self.deadline, |at| at.min(self.deadline))
    }

    /// Sets the time at which the Node must be polled again.
    pub(super) fn set_deadline(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }

    /// Returns true once: when the node knows the network's names, or has waited long enough for
    /// them.
    pub(super) fn becomes_ready(&mut self, node: &Node) -> bool {
        self.ready_by
            .take_if(|at| clock::now() >= *at || node.naming().is_settled())
            .is_some()
    }

    /// Whether the machine was suspended for at least [`SUSPENSION_MIN`] since the last call.
    pub(super) fn detect_suspension(&mut self) -> bool {
        let before = std::mem::replace(&mut self.suspended, clock::suspended());
        self.suspended >= before + SUSPENSION_MIN
    }
}

/// A node that has closed its sessions, but still holds its interface and its state directory.
pub struct Closed {
    pub(super) shutdown: Shutdown,
    pub(super) files: StateFiles,
    pub(super) threads: Option<(WorkerPool, GuestThread)>,
}

impl Closed {
    /// Stops the workers, which removes the interface. Does nothing the second time.
    ///
    /// # Errors
    /// If a worker had failed.
    pub fn stop_workers(&mut self) -> Result<(), CallError> {
        let Some((workers, guest_thread)) = self.threads.take() else {
            return Ok(());
        };
        guest_thread.stop();
        Ok(workers.stop()?)
    }

    /// Stops the workers. Then releases the state directory, or wipes it if the node leaves the
    /// network.
    ///
    /// # Errors
    /// If a worker had failed, or the state cannot be wiped.
    pub fn finish(mut self) -> Result<(), CallError> {
        let worked = self.stop_workers();
        match self.shutdown {
            Shutdown::Leave => self.files.wipe()?,
            Shutdown::Down | Shutdown::Restart | Shutdown::NewKeys => drop(self.files),
        }
        tracing::info!("down");
        worked
    }
}
