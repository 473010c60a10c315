//! Immutable snapshots of the network's names and records, for readers on other threads.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;

/// The latest snapshots.
pub(super) struct Snapshots {
    /// The service names of the network. The DNS server and the service proxy read them too.
    pub(super) zone: Arc<ArcSwap<overlay::Zone>>,
    /// The application records that this node holds. Subscribers receive each change.
    pub(super) app_records: watch::Sender<Arc<overlay::AppRecords>>,
}
