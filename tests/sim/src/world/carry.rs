//! Carries datagrams from one machine through routers and the network to another.

use super::{ScheduledEvent, World};
use crate::network::Copy;
use crate::underlay::{Realm, Transit};
use node::{Remote, SocketId};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The multicast group of the nodes on a LAN.
pub const GROUP: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(239, 255, 104, 109)), 41_819);
/// Number of recent datagrams that are kept for replay.
const OVERHEARD_MAX: usize = 64;
/// Maximum number of spare sockets of one machine at a time: those of one port-guessing attempt,
/// those of one or two attempts that have just ended, and the sockets in use.
const SOCKETS_MAX: usize = 2048;
/// Port range of the operating system for automatically assigned ports.
const EPHEMERAL_PORTS: std::ops::Range<u16> = 32_768..61_000;

impl World {
    /// Sends a datagram. One with a low TTL is dropped on the way, but routers near the sender
    /// create a flow for it.
    pub fn transmit(&mut self, machine: usize, remote: Remote, ttl: Option<u8>, bytes: Vec<u8>) {
        self.check_datagram(machine, &bytes);
        self.note_datagram(machine, "sends", &bytes);
        let activity = &mut self.machines[machine].activity;
        activity.datagrams += 1;
        activity.bytes += bytes.len() as u64;
        if self.is_lost_at_tap(machine, remote, ttl, &bytes) {
            return;
        }
        let Remote::Udp {
            socket,
            address: to,
        } = remote
        else {
            return;
        };
        let Some(from) = self.machines[machine].address_towards(to, socket) else {
            return;
        };
        self.overhear(from, to, &bytes);
        if to.ip().is_multicast() {
            return self.multicast(machine, from, &bytes);
        }
        let now = self.now();
        let departed = self
            .underlay
            .depart(&self.machines, machine, from, to, ttl, now);
        let Some(at) = departed else { return };
        let receivers = self.underlay.receivers(&self.machines, &at);
        if !receivers.iter().any(|to| self.network.passes(machine, *to)) {
            return;
        }
        for copy in self.copies(machine, receivers[0], at.realm, &bytes) {
            let bytes = copy.bytes;
            let is_damaged = copy.is_damaged;
            self.plan(
                copy.after,
                ScheduledEvent::Datagram {
                    sender: machine,
                    at,
                    bytes,
                    is_damaged,
                },
            );
        }
    }

    /// Delivers a datagram that has reached the edge of a network segment.
    pub(super) fn come(&mut self, sender: usize, at: Transit, bytes: Vec<u8>, is_damaged: bool) {
        let now = self.now();
        let Some((machine, socket)) = self.underlay.arrive(&self.machines, at, now) else {
            return;
        };
        // Some machines behind a router may be in another partition than the sender.
        let is_behind = self.machines[machine].realm != at.realm;
        if is_behind && !self.network.passes(sender, machine) {
            return;
        }
        let remote = Remote::Udp {
            socket,
            address: at.from,
        };
        self.note_datagram(
            machine,
            if is_damaged { "gets damaged" } else { "gets" },
            &bytes,
        );
        self.arrive(machine, remote, bytes, is_damaged);
    }

    /// Sends a multicast datagram to all other machines of the same home. The internet does not
    /// forward multicast.
    fn multicast(&mut self, machine: usize, from: SocketAddr, bytes: &[u8]) {
        let realm = self.machines[machine].realm;
        let is_neighbour =
            |other: &usize| *other != machine && self.machines[*other].realm == realm;
        let neighbours: Vec<usize> = (0..self.machines.len()).filter(is_neighbour).collect();
        if realm == Realm::INTERNET {
            return;
        }
        for to in neighbours
            .into_iter()
            .filter(|to| self.network.passes(machine, *to))
            .collect::<Vec<_>>()
        {
            for copy in self.copies(machine, to, realm, bytes) {
                let bytes = copy.bytes;
                self.plan(copy.after, ScheduledEvent::Multicast { to, from, bytes });
            }
        }
    }

    /// Delivers a multicast datagram to one machine.
    pub fn arrive_from_group(&mut self, machine: usize, from: SocketAddr, bytes: &[u8]) {
        self.note_datagram(machine, "gets from the group", bytes);
        if !self.machines[machine].is_suspended {
            self.with_node(machine, |node, now| node.handle_group(bytes, from, now));
        }
    }

    /// The copies of a datagram that the network delivers into a segment.
    fn copies(&mut self, sender: usize, receiver: usize, realm: Realm, bytes: &[u8]) -> Vec<Copy> {
        let is_at_home = realm != Realm::INTERNET && realm == self.machines[sender].realm;
        let conditions = if is_at_home {
            self.network.lan_conditions
        } else {
            self.network.conditions
        };
        self.network.carry(
            self.network
                .links
                .get(&(sender, receiver))
                .copied()
                .unwrap_or(conditions),
            bytes,
        )
    }

    fn overhear(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        if self.overheard.len() == OVERHEARD_MAX {
            let at = self.random.below(OVERHEARD_MAX);
            self.overheard.swap_remove(at);
        }
        self.overheard.push((from, to, bytes.to_vec()));
    }

    /// Opens sockets on ports that the simulated operating system chooses.
    ///
    /// # Panics
    /// If the machine would have more than 2,048 spare sockets.
    pub fn open_sockets(&mut self, machine: usize, first: SocketId, count: u16) {
        let open = self.machines[machine].sockets.len();
        assert!(
            open + usize::from(count) <= SOCKETS_MAX,
            "machine {machine} has {open} sockets and wants {count}"
        );
        for id in (first.0..=u16::MAX).take(count.into()).map(SocketId) {
            let port = loop {
                let port = EPHEMERAL_PORTS.start + self.random.below(EPHEMERAL_PORTS.len()) as u16;
                let opener = &self.machines[machine];
                let is_main = opener
                    .addresses
                    .iter()
                    .any(|own| [port, port - 1].contains(&own.port()));
                if !is_main && opener.sockets.values().all(|taken| *taken != port) {
                    break port;
                }
            };
            self.machines[machine].sockets.insert(id, port);
        }
    }

    pub fn close_sockets(&mut self, machine: usize, first: SocketId, count: u16) {
        let end = first.0.saturating_add(count);
        self.machines[machine]
            .sockets
            .retain(|id, _| !(first.0..end).contains(&id.0));
    }
}

#[cfg(test)]
mod tests;
