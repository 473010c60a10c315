//! The inbound filter: what other members may reach at this machine's own addresses, whatever the
//! policy allows.
//!
//! It **must never** depend on records, only on the owner's settings and on the services that this
//! node publishes.

use crate::traffic_to;
use naming::PublishedService;
use policy::limits::FLOW_AGE_INTERVAL;
use policy::{InboundFilter, Ports, Traffic};
use std::sync::Arc;
use std::time::Instant;

/// The traffic that the owner lets other members send to this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposure {
    /// Whether the ports of the services that this node publishes are open, and ping while there
    /// are any.
    pub has_published: bool,
    /// Traffic that is always open.
    pub ports: Ports,
}

/// The state of the inbound filter.
pub struct InboundState {
    /// `None` if the owner has set nothing.
    pub exposure: Option<Exposure>,
    /// `None` if everything is open.
    pub filter: Option<Arc<InboundFilter>>,
    next_aging: Instant,
}

impl InboundState {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            exposure: None,
            filter: None,
            next_aging: now + FLOW_AGE_INTERVAL,
        }
    }

    pub fn age_flows(&mut self, now: Instant) {
        if now >= self.next_aging {
            self.next_aging = now + FLOW_AGE_INTERVAL;
            self.filter.iter().for_each(|filter| filter.age_flows());
        }
    }
}

/// The port of a service, and ping. `None` if it runs on a guest.
pub fn ports_of(service: &PublishedService) -> Option<Ports> {
    let port = Ports::from(traffic_to(service.protocol, service.port));
    service
        .guest()
        .is_none()
        .then(|| port.union(&Traffic::PING.into()))
}
