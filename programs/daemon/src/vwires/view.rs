//! Describes ends for the API, its watches, the status and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastpath::GUEST_MTU;
use tokio::sync::mpsc;
use tonic::Status;

use super::limits::{CHANGES_MAX, WATCHES_MAX};
use super::terms::Owner;
use super::{End, Target, Vwires, unknown};
use crate::grpc::GuestNetwork;
use crate::grpc::convert::texts;
use crate::metrics::VwireCounts;

/// A caller's subscription.
pub(super) struct Watch {
    caller: Owner,
    changes: mpsc::Sender<Arc<api::WireChange>>,
}

impl Vwires {
    pub(crate) fn groups(&self) -> Vec<api::WireGroup> {
        let mut groups = BTreeMap::new();
        for end in self.ends.values() {
            let service = &end.terms.service;
            let role = end.terms.role.name();
            let peer = self.peer_name(end);
            let group = groups
                .entry((service, role, peer))
                .or_insert_with(|| api::WireGroup {
                    service: service.clone(),
                    role: role.to_owned(),
                    peer: peer.to_owned(),
                    ..api::WireGroup::default()
                });
            group.count += 1;
            group.rx_bytes += end.counters.rx.bytes();
            group.tx_bytes += end.counters.tx.bytes();
        }
        groups.into_values().collect()
    }

    pub(crate) fn counts(&self) -> VwireCounts {
        self.ends
            .values()
            .fold(self.closed, |sum, end| VwireCounts {
                ends: sum.ends + 1,
                rx_bytes: sum.rx_bytes + end.counters.rx.bytes(),
                tx_bytes: sum.tx_bytes + end.counters.tx.bytes(),
            })
    }

    /// The caller's end with this ID, or all its ends if the ID is empty.
    pub(crate) fn list(&self, id: &str, caller: Owner) -> Vec<api::Wire> {
        let describe = |id: &str| self.find(id, caller).map(|end| self.describe(end));
        match id {
            "" => self.ports.keys().filter_map(|id| describe(id)).collect(),
            id => describe(id).into_iter().collect(),
        }
    }

    /// The current ends, a change without an end, and all later changes. The channel closes if its
    /// reader is too slow.
    pub(crate) fn watch(
        &mut self,
        caller: Owner,
    ) -> Result<mpsc::Receiver<Arc<api::WireChange>>, Status> {
        self.watches.retain(|watch| !watch.changes.is_closed());
        if self.watches.len() >= WATCHES_MAX {
            let message = format!("{WATCHES_MAX} programs watch wires already: end a watch first");
            return Err(Status::resource_exhausted(message));
        }
        let (changes, receiver) = mpsc::channel(CHANGES_MAX);
        for vwire in self.list("", caller).into_iter().map(Some).chain([None]) {
            let _has_room = changes.try_send(Arc::new(api::WireChange {
                wire: vwire,
                closed: None,
            }));
        }
        self.watches.push(Watch { caller, changes });
        Ok(receiver)
    }

    /// Sends the state of an end to the watches.
    pub(super) fn announce(&mut self, port: u32, closed: Option<&str>) {
        let mut watches = std::mem::take(&mut self.watches);
        if !watches.is_empty()
            && let Some(end) = self.at(port)
        {
            let change = Arc::new(api::WireChange {
                wire: Some(self.describe(end)),
                closed: closed.map(str::to_owned),
            });
            watches.retain(|watch| {
                !end.terms.is_visible_to(watch.caller)
                    || watch.changes.try_send(change.clone()).is_ok()
            });
        }
        self.watches = watches;
    }

    /// The end with this port.
    pub(crate) fn describe_port(&self, port: u32) -> Result<api::Wire, Status> {
        self.at(port)
            .map(|end| self.describe(end))
            .ok_or_else(unknown)
    }

    fn describe(&self, end: &End) -> api::Wire {
        let GuestNetwork {
            routes,
            dns,
            domain,
        } = match end.target {
            Target::Guest(_) => self.known.guest_network.clone(),
            Target::Local(_) | Target::Remote(_) => GuestNetwork::default(),
        };
        api::Wire {
            request: Some(end.terms.request()),
            peer: self.peer_name(end).to_owned(),
            mtu: self
                .known
                .path(end)
                .map_or(GUEST_MTU, |path| path.mtu(end.terms.is_ethernet))
                .into(),
            interface: end
                .attached
                .as_ref()
                .map_or("", |attached| attached.device.name())
                .to_owned(),
            context: end.terms.context.clone(),
            rx_bytes: end.counters.rx.bytes(),
            tx_bytes: end.counters.tx.bytes(),
            rx_packets: end.counters.rx.packets(),
            tx_packets: end.counters.tx.packets(),
            addresses: texts(&end.addresses),
            routes,
            dns,
            domain,
            internet: end.terms.internet.unwrap_or_default(),
        }
    }

    fn peer_name(&self, end: &End) -> &str {
        self.known.path(end).map_or("", |path| path.name.as_str())
    }
}
