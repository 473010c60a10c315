//! The inputs of the driver, and its events for its owner.

use std::time::Instant;

use anyhow::Result;
use platform::poll::Timer;
use platform::underlay::{NetworkChanges, Underlay};
use tokio::sync::mpsc::Receiver;
use worker::ToNode;

use super::connectivity::ConnectivityEvent;
use super::discovery::DiscoveryEvent;
use super::enrol::Joined;
use super::services::ServiceEvent;
use crate::dns::LookupRequest;

/// Maximum number of further worker messages that are handled before the Node's outputs are carried
/// out.
const SLOW_BATCH: usize = 64;

/// An input for [`Driver::handle`](super::Driver::handle).
pub(crate) struct Input(pub(super) InputKind);

pub(super) enum InputKind {
    /// `None` if the workers have ended, which means that the interface is gone.
    Worker(Option<ToNode>),
    DnsLookup(LookupRequest),
    Discovery(DiscoveryEvent),
    Connectivity(ConnectivityEvent),
    /// Addresses, links or routes have changed, or which interfaces are metered.
    Network,
    /// Another program may have changed our settings.
    Host,
    /// The firewall was inspected.
    Firewall,
    Rotation(Box<Result<Joined>>),
    Service(ServiceEvent),
    /// The lease of this machine's guests must be checked.
    Heartbeat,
    Deadline,
}

impl From<ConnectivityEvent> for InputKind {
    fn from(event: ConnectivityEvent) -> Self {
        if matches!(event, ConnectivityEvent::Metered) {
            Self::Network
        } else {
            Self::Connectivity(event)
        }
    }
}

impl InputKind {
    /// Whether no program waits for the effects of this input. For the messages of workers, the
    /// driver decides that when it handles each of them.
    pub(super) fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Worker(_)
                | Self::Discovery(_)
                | Self::Connectivity(_)
                | Self::Firewall
                | Self::Service(ServiceEvent::Verdict(_))
                | Self::Deadline
        )
    }
}

/// An event for an [`Extension`](crate::engine::Extension).
#[derive(Debug)]
pub enum Event {
    /// The node knows the network's names, or no other member has replied within two seconds.
    /// Emitted once.
    Ready,
    /// The state of the Node has changed. The driver has logged it.
    Node(node::Event),
    /// The workers have new tables: sessions, paths, guests or the policy may have changed.
    Tables,
    /// The device of the virtual wire with this port was deleted.
    DeviceGone(u32),
}

/// The inputs that belong to no other part: messages of threads, notices of the system, and time.
pub(super) struct Inputs {
    from_worker: Receiver<ToNode>,
    lookups: Receiver<LookupRequest>,
    changes: Box<dyn NetworkChanges>,
    timer: Timer,
}

impl Inputs {
    pub(super) fn new(
        from_worker: Receiver<ToNode>,
        lookups: Receiver<LookupRequest>,
        underlay: &dyn Underlay,
    ) -> Result<Self> {
        Ok(Self {
            from_worker,
            lookups,
            changes: underlay.changes()?,
            timer: Timer::new()?,
        })
    }

    /// Waits for the next input, at most until `deadline`. Cancel-safe.
    pub(super) async fn next(&mut self, deadline: Instant) -> InputKind {
        tokio::select! {
            message = self.from_worker.recv() => InputKind::Worker(message),
            Some(request) = self.lookups.recv() => InputKind::DnsLookup(request),
            Ok(()) = self.changes.next() => InputKind::Network,
            () = self.timer.sleep_until(deadline) => InputKind::Deadline,
        }
    }

    /// `first`, and a batch of further messages that wait.
    pub(super) fn worker_batch(&mut self, first: ToNode) -> impl Iterator<Item = ToNode> {
        std::iter::once(first)
            .chain(std::iter::from_fn(|| self.from_worker.try_recv().ok()).take(SLOW_BATCH))
    }
}
