//! Virtual wires: their ends, leases and devices. The Node knows only their addresses, and the
//! workers carry their packets.
//!
//! `review` follows paths, guests and the policy, `view` describes ends, and `store` keeps ends
//! during a restart. No call visits all ends or waits for the disk.

pub(crate) mod limits;
mod review;
mod store;
mod terms;
#[cfg(test)]
mod tests;
mod view;

pub(crate) use terms::{Owner, Terms};

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use hopmesh::engine::Shutdown;
use hopmesh::engine::vwire_devices::{Attached, Counters, Devices, ENDS_MAX, Target, slot_of};
use node::{
    AccessQueries, GuestRequest, MembershipQueries, NamingCommands, NamingQueries, PeeringCommands,
    PeeringQueries,
};
use platform::clock;
use platform::descriptor_store::Inherited;
use platform::vwire::VwireDevice;
use tokio::task::JoinSet;
use tonic::Status;

use crate::grpc::convert::{invalid, status};
use crate::metrics::VwireCounts;
use limits::SHUTDOWN_WAIT;
use review::Known;
use store::Store;
use terms::Role;

/// The components of the node that wires use. Tests have a Node without a driver.
pub(crate) trait Mesh {
    fn membership(&self) -> MembershipQueries<'_>;
    fn access(&self) -> AccessQueries<'_>;
    fn naming(&self) -> NamingQueries<'_>;
    fn naming_mut(&mut self) -> NamingCommands<'_>;
    fn peering(&self) -> PeeringQueries<'_>;
    fn peering_mut(&mut self) -> PeeringCommands<'_>;
}

macro_rules! mesh {
    ($type:ty) => {
        impl Mesh for $type {
            fn membership(&self) -> MembershipQueries<'_> {
                self.membership()
            }
            fn access(&self) -> AccessQueries<'_> {
                self.access()
            }
            fn naming(&self) -> NamingQueries<'_> {
                self.naming()
            }
            fn naming_mut(&mut self) -> NamingCommands<'_> {
                self.naming_mut()
            }
            fn peering(&self) -> PeeringQueries<'_> {
                self.peering()
            }
            fn peering_mut(&mut self) -> PeeringCommands<'_> {
                self.peering_mut()
            }
        }
    };
}

mesh!(hopmesh::engine::Driver);
#[cfg(test)]
mesh!(node::Node);

/// All ends on this node.
pub(crate) struct Vwires {
    /// The ends, indexed by the slot of their port.
    ends: BTreeMap<usize, End>,
    /// The port of each ID.
    ports: BTreeMap<String, u32>,
    /// The port of each guest, by the guest's position.
    guests: BTreeMap<u32, u32>,
    last_port: u32,
    /// A lower bound for the next expiry of a lease.
    next_expiry: Option<Instant>,
    known: Known,
    devices: Arc<Devices>,
    store: Store,
    watches: Vec<view::Watch>,
    /// The traffic of closed ends.
    closed: VwireCounts,
    /// Waits for the devices that close at the shutdown.
    closing: JoinSet<()>,
}

struct End {
    port: u32,
    terms: Terms,
    target: Target,
    expires: Instant,
    counters: Arc<Counters>,
    attached: Option<Arc<Attached>>,
    /// The mesh addresses of a guest, once it has all of them.
    addresses: Vec<IpAddr>,
}

impl Vwires {
    pub(crate) fn new(devices: Arc<Devices>) -> Self {
        Self {
            ends: BTreeMap::new(),
            ports: BTreeMap::new(),
            guests: BTreeMap::new(),
            last_port: 0,
            next_expiry: None,
            known: Known::default(),
            devices,
            store: Store::default(),
            watches: vec![],
            closed: VwireCounts::default(),
            closing: JoinSet::new(),
        }
    }

    /// Continues with the ends of the previous process. Their leases start again.
    pub(crate) fn restore(&mut self, inherited: Inherited, node: &mut impl Mesh) {
        for (port, terms, device) in self.store.restore(inherited) {
            self.last_port = self.last_port.max(port);
            match self.insert(port, terms, node, clock::now()) {
                Ok(()) => self.connect(port, device),
                Err(error) => {
                    tracing::warn!("cannot restore a wire: {}", error.message());
                    self.store.remove(port);
                }
            }
        }
    }

    /// The number of open ends.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// The earliest time at which a lease may expire.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_expiry
    }

    /// Closes an end whose device a worker has found deleted, unless it has a new one.
    pub(crate) fn handle_device_gone(&mut self, port: u32, node: &mut impl Mesh) {
        if self
            .at(port)
            .and_then(|end| end.attached.as_ref())
            .is_some_and(|attached| attached.is_stopped())
        {
            self.close(port, "its device was deleted", node);
        }
    }

    pub(crate) fn close_all(&mut self, node: &mut impl Mesh) {
        self.await_devices();
        for port in self.ports.values().copied().collect::<Vec<_>>() {
            self.close(port, "the node has stopped", node);
        }
    }

    /// Ends the watches and closes our descriptors. During a restart, systemd keeps the devices.
    pub(crate) async fn finish(&mut self, shutdown: Shutdown) {
        self.watches.clear();
        self.await_devices();
        for attached in std::mem::take(&mut self.ends)
            .into_values()
            .filter_map(|end| end.attached)
        {
            self.devices.remove(&attached);
        }
        let store = std::mem::take(&mut self.store);
        let mut closing = std::mem::take(&mut self.closing);
        closing.spawn_blocking(move || store.close(shutdown == Shutdown::Restart));
        let _the_exit_closes_the_rest =
            tokio::time::timeout(SHUTDOWN_WAIT, closing.join_all()).await;
    }

    fn await_devices(&mut self) {
        for attached in self.ends.values().filter_map(|end| end.attached.as_ref()) {
            self.closing.spawn(attached.device.closed());
        }
    }

    /// Opens an end and returns its port. `None` if the policy cannot decide yet.
    pub(crate) fn open(
        &mut self,
        terms: Terms,
        node: &mut impl Mesh,
        now: Instant,
    ) -> Result<Option<u32>, Status> {
        // A guest's wire has no peer to check.
        if let Some(end) = terms.end() {
            node.peering().vwire_path(&end.peer).ok_or_else(|| {
                Status::not_found(format!(
                    "{} is not a member of this network",
                    end.peer.short()
                ))
            })?;

            let Some(verdict) = node.access().check_vwire(&end, &terms.service) else {
                return Ok(None);
            };
            verdict.map_err(Status::permission_denied)?;
        }

        // Ports count upwards, so that a queued packet of a closed wire cannot match a new wire in
        // the same slot.
        let mut next = (1..=ENDS_MAX as u32).map(|step| self.last_port.wrapping_add(step));
        let port = next
            .find(|port| !self.ends.contains_key(&slot_of(*port)))
            .ok_or_else(|| {
                Status::resource_exhausted(format!(
                    "this node has {ENDS_MAX} wires: close some first"
                ))
            })?;

        self.insert(port, terms, node, now)?;
        self.last_port = port;
        Ok(Some(port))
    }

    fn insert(
        &mut self,
        port: u32,
        terms: Terms,
        node: &mut impl Mesh,
        now: Instant,
    ) -> Result<(), Status> {
        let in_use = |what| Status::already_exists(format!("another wire has this {what}"));
        if self.ports.contains_key(&terms.id) {
            return Err(in_use("ID"));
        }

        let target = if let Role::Guest(guest) = &terms.role {
            let request = GuestRequest {
                name: guest.name.clone(),
                key: guest.key,
                address: guest.address().map(IpAddr::V4),
            };
            let position = node
                .naming_mut()
                .add_transient_guest(request, now)
                .map_err(status)?;
            self.guests.insert(position, port);
            Target::Guest(position)
        } else {
            let end = terms
                .end()
                .ok_or_else(|| invalid("the number of a wire is below 2^31"))?;
            if !node.peering_mut().open_vwire(&end, port, now) {
                return Err(in_use("number"));
            }
            self.known.add_end(end.peer);
            if end.peer == node.membership().claims().node {
                Target::Local(end)
            } else {
                Target::Remote(end)
            }
        };

        tracing::debug!(id = terms.id, service = terms.service, "opened a wire");
        let expires = now + terms.lease();
        self.next_expiry = Some(self.next_expiry.map_or(expires, |next| next.min(expires)));
        self.ports.insert(terms.id.clone(), port);

        let end = End {
            port,
            terms,
            target,
            expires,
            counters: Arc::default(),
            attached: None,
            addresses: vec![],
        };

        // Otherwise the next review announces the end, with its path or its addresses.
        let is_complete = self.known.path(&end).is_some();
        self.ends.insert(slot_of(port), end);
        if is_complete {
            self.announce(port, None);
        }
        Ok(())
    }

    /// Replaces the context and the internet access of an end, and its device if there is a new
    /// one.
    pub(crate) fn attach(
        &mut self,
        port: u32,
        device: Option<VwireDevice>,
        context: Vec<u8>,
        internet: api::InternetAccess,
    ) -> Result<(), Status> {
        let end = self.ends.get_mut(&slot_of(port)).ok_or_else(unknown)?;
        if device
            .as_ref()
            .is_some_and(|device| device.is_ethernet() != end.terms.is_ethernet)
        {
            return Err(invalid(
                "an Ethernet wire needs a TAP device, and an IP wire a TUN device",
            ));
        }

        if let Some(replaced) = end.attached.take_if(|_| device.is_some()) {
            self.devices.remove(&replaced);
            self.store.remove(port);
        }

        end.terms.context = context;
        let before = end.terms.internet.replace(internet.into());
        if before.unwrap_or_default() != i32::from(internet) {
            end.attached
                .iter()
                .for_each(|attached| attached.set_internet(end.terms.internet()));
            self.known.is_outdated = true;
        }

        self.store.save(port, &end.terms);
        if let Some(device) = device {
            self.connect(port, device);
            self.at(port)
                .iter()
                .flat_map(|end| &end.attached)
                .for_each(|attached| self.store.add(attached));
        }

        self.announce(port, None);
        Ok(())
    }

    /// Gives the device of an end to the workers.
    fn connect(&mut self, port: u32, device: VwireDevice) {
        let Some(end) = self.ends.get_mut(&slot_of(port)) else {
            return;
        };
        let attached = self
            .devices
            .insert(port, end.target, device, end.counters.clone());
        attached.set_internet(end.terms.internet());
        self.devices.set_ready(&attached, self.known.is_ready(end));
        end.attached = Some(attached);
    }

    /// Starts a lease again. Returns whether the end exists.
    pub(crate) fn renew(&mut self, id: &str, caller: Owner, now: Instant) -> bool {
        let slot = self.find(id, caller).map(|end| slot_of(end.port));
        let end = slot.and_then(|slot| self.ends.get_mut(&slot));
        end.map(|end| end.expires = now + end.terms.lease())
            .is_some()
    }

    pub(crate) fn close(&mut self, port: u32, why: &str, node: &mut impl Mesh) {
        self.announce(port, Some(why));
        let slot = self.at(port).map(|_| slot_of(port));
        let Some(end) = slot.and_then(|slot| self.ends.remove(&slot)) else {
            return;
        };

        tracing::debug!(id = end.terms.id, "closed a wire: {why}");
        self.ports.remove(&end.terms.id);
        self.store.remove(port);
        if let Some(attached) = &end.attached {
            self.devices.remove(attached);
        }

        self.closed.rx_bytes += end.counters.rx.bytes();
        self.closed.tx_bytes += end.counters.tx.bytes();

        match end.target {
            Target::Guest(position) => _ = self.guests.remove(&position),
            Target::Local(end) | Target::Remote(end) => {
                node.peering_mut().close_vwire(&end);
                self.known.remove_end(end.peer);
            }
        }
        if let Role::Guest(guest) = &end.terms.role {
            let _removed_before = node.naming_mut().remove_guest(&guest.name, clock::now());
        }
    }

    /// The port of the caller's end with this ID.
    pub(crate) fn port_of(&self, id: &str, caller: Owner) -> Result<u32, Status> {
        self.find(id, caller)
            .map(|end| end.port)
            .ok_or_else(unknown)
    }

    /// Completes when the kernel has deleted the device of an end, if it has one.
    pub(crate) fn device_closed(&self, port: u32) -> Option<impl Future<Output = ()> + use<>> {
        Some(self.at(port)?.attached.as_ref()?.device.closed())
    }

    fn at(&self, port: u32) -> Option<&End> {
        self.ends.get(&slot_of(port)).filter(|end| end.port == port)
    }

    fn find(&self, id: &str, caller: Owner) -> Option<&End> {
        self.at(*self.ports.get(id)?)
            .filter(|end| end.terms.is_visible_to(caller))
    }
}

fn unknown() -> Status {
    Status::not_found("this wire is not open: its lease may have expired")
}
