//! Applies the [`InternetAccess`] of a wire's guest to its packets.

use std::io;
use std::iter::once;
use std::sync::Arc;

use fastpath::whole_packets;
use node::{DropReason, Port, Tables};
use wire::icmp::Unreachable;
use wire::offload::Offload;
use wire::packet::{Packet, protocol};

use super::vwire_devices::InternetAccess;
use super::{Sending, Shared, Worker};

/// The way to the internet for guests with [`InternetAccess::Direct`].
pub trait Gateway: Send + Sync {
    /// Takes a packet of a guest, or a superpacket of TCP.
    ///
    /// # Errors
    /// If the packet was dropped.
    fn send(&self, offload: Offload, packet: &[u8]) -> io::Result<usize>;
}

impl Worker {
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
    /// Sets the gateway, unless there is one.
    pub fn set_internet(&self, gateway: Arc<dyn Gateway>) {
        self.internet.get_or_init(|| gateway);
    }

    /// Writes a packet from the internet to its guest's device, unless the guest is gone or has
    /// lost its access.
    pub fn deliver_from_internet(&self, offload: Offload, packet: &[u8]) {
        let parsed = Packet::parse(packet).ok();
        let Some(port) = parsed.and_then(|it| self.tables.load().port(it.destination)) else {
            return;
        };
        self.devices.with(port, |to| {
            if to.internet() == InternetAccess::Direct
                && to.device.send(offload, once(packet)).is_ok()
            {
                to.counters.rx.count(packet.len());
            }
        });
    }
}
