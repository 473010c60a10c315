//! Follows the zones of a node, and keeps them complete for a service name that only other nodes
//! store.

use std::sync::Arc;
use std::time::Duration;

use node::Zone;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use wire::{Name, ShardKey};

use crate::dns::LookupRequest;
use crate::error::{CallError, CallErrorKind};

/// The Node keeps a looked-up name for 30 s (`node::limits::LOOKUP_IDLE_TIMEOUT`). Looking it up
/// more often keeps it in the zone.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// The zones of a node, one after the other. It works in any runtime.
#[derive(Debug)]
pub struct ZoneWatch {
    zone: Arc<Zone>,
    zones: broadcast::Receiver<Arc<Zone>>,
    lookups: mpsc::Sender<LookupRequest>,
    name: Option<Name>,
    next_lookup: Instant,
}

impl ZoneWatch {
    /// Starts at `zone`. `zones` receives the later ones.
    #[must_use]
    pub fn new(
        zone: Arc<Zone>,
        zones: broadcast::Receiver<Arc<Zone>>,
        lookups: mpsc::Sender<LookupRequest>,
    ) -> Self {
        Self {
            zone,
            zones,
            lookups,
            name: None,
            next_lookup: Instant::now(),
        }
    }

    /// Makes the current zone and all later ones complete for this service name.
    ///
    /// # Errors
    /// If only other nodes store the name, and none of them answers. [`Self::advance`] keeps asking
    /// them.
    pub async fn follow(&mut self, name: Name) -> Result<(), CallError> {
        self.name = Some(name.clone());
        if self.zone.knows(&name) {
            return Ok(());
        }
        let (reply, found) = oneshot::channel();
        let _closes_the_reply = self
            .lookups
            .send(LookupRequest {
                name: name.clone(),
                reply,
            })
            .await;
        let stopped = |_| CallError::new(CallErrorKind::Precondition, "the node is shutting down");
        if let Some(service) = found.await.map_err(stopped)??.services.get(&name) {
            Arc::make_mut(&mut self.zone)
                .services
                .insert(name, service.clone());
        }
        Ok(())
    }

    /// The current zone.
    #[must_use]
    pub fn zone(&self) -> &Zone {
        &self.zone
    }

    /// Whether a later zone exists already.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.zones.is_empty()
    }

    /// Waits for the next zone, and returns the previous one. Cancel-safe.
    ///
    /// # Errors
    /// If the node has stopped, or if zones were lost because the caller is too slow. It may
    /// continue after a loss.
    pub async fn advance(&mut self) -> Result<Arc<Zone>, RecvError> {
        loop {
            tokio::select! {
                zone = self.zones.recv() => return Ok(std::mem::replace(&mut self.zone, zone?)),
                () = sleep_until(self.next_lookup) => self.look_up_again(),
            }
        }
    }

    /// The result arrives with the next zones.
    fn look_up_again(&mut self) {
        self.next_lookup = Instant::now() + LOOKUP_INTERVAL;
        let is_elsewhere = |name: &Name| !self.zone.known.covers(ShardKey::of_name(name.as_str()));
        if let Some(name) = self.name.clone().filter(is_elsewhere) {
            let (reply, _) = oneshot::channel();
            let _repeated_later = self.lookups.try_send(LookupRequest { name, reply });
        }
    }
}
