//! Applies the [`InternetAccess`] of a wire's guest to its packets.

use std::iter::once;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use fastpath::whole_packets;
use node::{DropReason, Port, Tables, Zone};
use platform::device::Device;
use wire::icmp::Unreachable;
use wire::offload::Offload;
use wire::packet::{Packet, protocol};

use super::vwire_devices::InternetAccess;
use super::{Sending, Shared, Worker};
use crate::proxy::InternetGateway;

impl<D: Device> Worker<D> {
    /// Sends a packet of the guest at this position.
    pub(super) fn send_of_guest(
        &self,
        tables: &Tables,
        (guest, access): (u32, InternetAccess),
        offload: Offload,
        packet: &mut [u8],
        sending: &mut Sending,
    ) {
        let from = Port::Guest(guest);
        let is_own = |parsed: &Packet| tables.port(parsed.source) == Some(from);
        let outward = Packet::parse(packet)
            .ok()
            .filter(|it| tables.is_internet(it.destination) && is_own(it));
        match (access, outward) {
            (InternetAccess::Direct, Some(parsed)) if !tables.uses_exit(parsed.destination) => {
                self.send_directly(tables, &parsed, offload, packet, sending);
            }
            (InternetAccess::Denied, Some(_)) => self.prohibit(tables, packet, sending),
            (InternetAccess::ThroughExit | InternetAccess::Direct | InternetAccess::Denied, _) => {
                self.send_packet(tables, from, offload, packet, sending);
            }
        }
    }

    fn send_directly(
        &self,
        tables: &Tables,
        parsed: &Packet,
        offload: Offload,
        packet: &mut [u8],
        sending: &mut Sending,
    ) {
        let send = |offload, packet: &[u8]| {
            if self
                .shared
                .internet
                .get()
                .is_none_or(|gateway| gateway.send(offload, packet).is_err())
            {
                self.shared.drops.count(DropReason::SendError);
            }
        };
        match parsed.protocol {
            protocol::UDP if offload.segments.is_some() => {
                whole_packets(offload, packet, |packet| send(Offload::NONE, packet));
            }
            protocol::TCP | protocol::UDP => send(offload, packet),
            _ => self.prohibit(tables, packet, sending),
        }
    }

    fn prohibit(&self, tables: &Tables, packet: &[u8], sending: &mut Sending) {
        self.shared.drops.count(DropReason::Policy);
        self.refuse(tables, packet, Unreachable::AdminProhibited, sending);
    }
}

impl Shared {
    /// Starts the gateway for [`InternetAccess::Direct`], unless it runs. `mesh_index` is that of
    /// the node's interface.
    pub(crate) fn open_internet(self: &Arc<Self>, mesh_index: u32, zone: Arc<ArcSwap<Zone>>) {
        if self.internet.get().is_some() {
            return;
        }
        let shared = Arc::downgrade(self);
        let deliver = move |offload, packet: &[u8]| {
            deliver_reply(&shared, offload, packet).unwrap_or_default()
        };
        match InternetGateway::start(mesh_index, zone, deliver) {
            Ok(gateway) => drop(self.internet.set(gateway)),
            Err(error) => {
                tracing::error!(%error, "guests cannot reach the internet: restart the node")
            }
        }
    }

    /// Keeps the guests from the addresses that this machine has on the internet.
    pub(crate) fn set_public_addresses(&self, addresses: Vec<IpAddr>) {
        if let Some(gateway) = self.internet.get() {
            gateway.set_public_addresses(addresses);
        }
    }
}

/// Writes a packet from the internet to its guest's device. `None` if the guest is gone or has lost
/// its access.
fn deliver_reply(shared: &Weak<Shared>, offload: Offload, packet: &[u8]) -> Option<()> {
    let shared = shared.upgrade()?;
    let port = shared
        .tables
        .load()
        .port(Packet::parse(packet).ok()?.destination)?;
    shared.devices.with(port, |to| {
        (to.internet() == InternetAccess::Direct).then_some(())?;
        to.device
            .send(offload, once(packet))
            .ok()
            .map(|_| to.counters.rx.count(packet.len()))
    })?
}
