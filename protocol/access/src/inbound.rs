//! The inbound filter: what other members may reach at this machine's own addresses, whatever the
//! policy allows.
//!
//! It **must never** depend on records, only on the owner's settings and on the services that this
//! node publishes.

use crate::queries::AccessQueries;
use crate::{Access, traffic_to};
use keys::Random;
use naming::PublishedService;
use policy::limits::FLOW_AGE_INTERVAL;
use policy::{FlowTable, InboundFilter, Ports, Traffic};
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
pub(crate) struct InboundState {
    /// `None` if the owner has set nothing.
    pub(crate) exposure: Option<Exposure>,
    /// `None` if everything is open.
    pub(crate) filter: Option<Arc<InboundFilter>>,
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

    pub(crate) fn age_flows(&mut self, now: Instant) {
        if now >= self.next_aging {
            self.next_aging = now + FLOW_AGE_INTERVAL;
            self.filter.iter().for_each(|filter| filter.age_flows());
        }
    }
}

impl Access {
    /// Sets the owner's inbound filter.
    pub fn handle_exposure(&mut self, exposure: Option<Exposure>) {
        self.inbound.exposure = exposure;
    }

    /// The filter for a new snapshot, which accepts the traffic in `open`.
    pub fn inbound_filter(
        &mut self,
        open: Ports,
        random: &mut Random,
    ) -> Option<Arc<InboundFilter>> {
        self.inbound.filter = match self.inbound.filter.take() {
            _ if open.is_all() => None,
            Some(before) if *before.open() == open => Some(before),
            before => {
                let new_flows = || Arc::new(FlowTable::new([random.u64(), random.u64()]));
                let flows = before.map_or_else(new_flows, |before| before.flows());
                Some(Arc::new(InboundFilter::new(
                    open,
                    flows,
                    std::array::from_fn(|_| random.u64()),
                )))
            }
        };
        self.inbound.filter.clone()
    }
}

impl AccessQueries<'_> {
    /// Tells new filters the TCP ports at which this machine's servers listen, so that they do not
    /// mistake an earlier connection to one for a client's. Call it before workers get new tables.
    pub fn note_server_ports(self, list: impl Fn() -> Vec<u16>) {
        if let Some(enforcement) = &self.access.enforcement {
            enforcement.flows.note_server_ports(&list);
        }
        if let Some(filter) = &self.access.inbound.filter {
            filter.flows().note_server_ports(&list);
        }
    }

    /// The traffic that the inbound filter accepts. The policy may allow less.
    #[must_use]
    pub fn exposed_ports(self) -> Ports {
        let published = || {
            self.naming
                .published_services()
                .filter_map(ports_of)
                .collect::<Ports>()
        };
        match &self.access.inbound.exposure {
            Some(Exposure {
                has_published: true,
                ports,
            }) => ports.union(&published()),
            Some(Exposure {
                has_published: false,
                ports,
            }) => ports.clone(),
            None if self.membership.claims().roles.is_public() => published(),
            None => Ports::all(),
        }
    }
}

/// The port of a service, and ping. `None` if it runs on a guest.
pub(crate) fn ports_of(service: &PublishedService) -> Option<Ports> {
    let port = Ports::from(traffic_to(service.protocol, service.port));
    service
        .guest()
        .is_none()
        .then(|| port.union(&Traffic::PING.into()))
}
