//! The public functions of `access::inbound`.

use crate::commands::access::{AccessCommands, AccessQueries};
use access::{Exposure, ports_of};
use policy::{FlowTable, InboundFilter, Ports};
use std::sync::Arc;

impl AccessCommands<'_> {
    /// Sets the owner's inbound filter. With `None`, a public member exposes what it publishes, and
    /// any other member everything.
    pub fn handle_exposure(&mut self, exposure: Option<Exposure>) {
        self.node.access.inbound.exposure = exposure;
        self.node.tables.outdate();
    }

    /// The filter for a new snapshot.
    pub(crate) fn inbound_filter(&mut self) -> Option<Arc<InboundFilter>> {
        let open = self.node.access().exposed_ports();
        let random = &mut self.node.random;
        self.node.access.inbound.filter = match self.node.access.inbound.filter.take() {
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
        self.node.access.inbound.filter.clone()
    }
}

impl AccessQueries<'_> {
    /// Tells new filters the TCP ports at which this machine's servers listen, so that they do not
    /// mistake an earlier connection to one for a client's. Call it before workers get new tables.
    pub fn note_server_ports(self, list: impl Fn() -> Vec<u16>) {
        if let Some(enforcement) = &self.node.access.enforcement {
            enforcement.flows.note_server_ports(&list);
        }
        if let Some(filter) = &self.node.access.inbound.filter {
            filter.flows().note_server_ports(&list);
        }
    }

    /// The traffic that the inbound filter accepts. The policy may allow less.
    #[must_use]
    pub fn exposed_ports(self) -> Ports {
        let published = || {
            self.node
                .naming()
                .published_services()
                .filter_map(ports_of)
                .collect::<Ports>()
        };
        match &self.node.access.inbound.exposure {
            Some(Exposure {
                has_published: true,
                ports,
            }) => ports.union(&published()),
            Some(Exposure {
                has_published: false,
                ports,
            }) => ports.clone(),
            None if self.node.claims().roles.is_public() => published(),
            None => Ports::all(),
        }
    }
}
