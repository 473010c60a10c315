//! Invariants that are checked after each step. The first violation ends the run.

use super::World;
use crate::machine::MachineState;
use node::PeerState;
use node::Remote;
use node::limits::STAGED_PACKETS_TOTAL_MAX;
use std::net::IpAddr;
use wire::datagram::{Datagram, INITIATION_LENGTH, OVERHEAD};
use wire::{Chain, InviteId};

/// Session slots that each peer may occupy: three sessions, and one attempt per second for five
/// seconds under each of three network secrets, with some reserve.
const PLACES_PER_PEER_MAX: usize = 24;
/// Maximum length of a datagram: a control message, or the longest packet of a scenario.
const DATAGRAM_LENGTH_MAX: usize = 1500 + OVERHEAD;
/// The first byte of a response to a handshake. One that is too long cannot be parsed.
const RESPONSE: u8 = 0xa2;

impl World {
    /// Checks that no plaintext and no key leaves a machine, and that it amplifies no handshake.
    pub(super) fn check_datagram(&mut self, machine: usize, bytes: &[u8]) {
        if let Some(what) = self.secrets.found_in(bytes) {
            self.violate(format!("machine {machine} sends {what} in the clear"));
        }
        if bytes.first() == Some(&RESPONSE) && bytes.len() >= INITIATION_LENGTH {
            self.violate(format!(
                "machine {machine} sends a response as long as an initiation"
            ));
        }
        if bytes.is_empty() || (bytes.len() > DATAGRAM_LENGTH_MAX && !self.is_scripted) {
            self.violate(format!(
                "machine {machine} sends a datagram of {} bytes",
                bytes.len()
            ));
        }
    }

    /// Checks the externally visible state of a Node whenever it waits.
    pub(super) fn check_machine(&mut self, machine: usize) {
        let MachineState::Up(up) = &self.machines[machine].state else {
            return;
        };
        let staged = up.staged;
        let session_slots = up.tables.session_slots();
        // A machine may have joined again with other keys.
        let nodes = self.machines.len().max(up.node.naming().zone().nodes.len());
        if staged > STAGED_PACKETS_TOTAL_MAX {
            self.violate(format!("machine {machine} keeps {staged} packets"));
        }
        // Scripts also invent nodes.
        if session_slots > nodes * PLACES_PER_PEER_MAX && !self.is_scripted {
            self.violate(format!(
                "machine {machine} has {session_slots} places for sessions"
            ));
        }
    }

    /// Checks that no admin admits two machines with one invite. Different nodes may do so if they
    /// cannot reach each other; `scenario::apart` checks that only one of the machines stays.
    pub(super) fn check_enrolment(&mut self, machine: usize, invite: InviteId, chain: &Chain) {
        let signer = |chain: &Chain| chain.admin().map(|admin| admin.node);
        let has_forgotten =
            signer(chain).map_or(!self.restored.is_empty(), |it| self.restored.contains(&it));
        let uses = self.machines.iter().filter_map(|it| {
            it.node()?
                .membership()
                .ledger()
                .invites_with(&invite)
                .next()
        });
        let is_single = uses.take(1).all(|invite| invite.terms().uses == Some(1));
        let is_second = |earlier: &Chain| {
            let is_provisional = earlier.terms().is_some() || chain.terms().is_some();
            earlier.claims().node != chain.claims().node
                && !is_provisional
                && signer(earlier) == signer(chain)
        };
        let enrolled = self.enrolled.entry(invite).or_default();
        let was_used = enrolled.iter().any(is_second);
        enrolled.push(chain.clone());
        if was_used && is_single && !has_forgotten {
            self.violate(format!(
                "machine {machine} was enrolled by an invite that was used"
            ));
        }
    }

    /// Checks a packet that a machine writes to its TUN: it is unaltered, arrives once, and comes
    /// from the member that owns its source address.
    pub(super) fn write_to_tun(&mut self, machine: usize, packet: &[u8]) {
        let Some(number) = self.packets.number(packet) else {
            self.violate_unless_scripted(machine, "gets a packet that nobody sent");
            return self.record(machine, |outputs| outputs.tun.push(packet.to_vec()));
        };
        self.trace
            .note(self.at, machine, "is given packet", &number.to_be_bytes());
        let at = self.at;
        let sent = self.packets.get_mut(number);
        let from = sent.from;
        let source = sent.source;
        let destination = sent.destination;
        let came_before = sent.arrived.replace(at).is_some();
        let is_whole = sent.bytes == packet;
        if came_before {
            self.violate(format!("packet {number} came twice to machine {machine}"));
        }
        if !is_whole {
            self.violate(format!(
                "packet {number} was altered on its way to machine {machine}"
            ));
        }
        let sender = self.machines[from].id();
        let Some(node) = self.machines[machine].node() else {
            return;
        };
        let own = node.membership().claims();
        let own = [IpAddr::V4(own.ipv4.addr()), IpAddr::V6(own.ipv6())];
        let peer = node.peering().peer(&sender, self.now());
        // The owner of an address may just have changed, but no machine accepts packets for an
        // address that is not its own.
        if !own.contains(&destination) {
            self.violate(format!(
                "packet {number} for {destination} came to machine {machine}"
            ));
        }
        let Some(peer) = peer else {
            self.violate(format!(
                "packet {number} comes from machine {from}, which {machine} does not know"
            ));
            return;
        };
        let owns = peer.addresses.contains(&source);
        let is_revoked = peer.state == PeerState::Revoked;
        if !owns {
            self.violate(format!(
                "machine {machine} takes {source} from machine {from}, which does not own it"
            ));
        }
        if is_revoked {
            self.violate(format!(
                "machine {machine} takes a packet from {from}, which it knows to be revoked"
            ));
        }
    }

    /// Delivers a damaged datagram, and checks that the machine rejects it and changes no state.
    pub(super) fn arrive_damaged(&mut self, machine: usize, remote: Remote, bytes: Vec<u8>) {
        if let Some(Datagram::Labelled(_)) = Datagram::parse(&bytes) {
            // A relay cannot detect the damage. The end of the circuit does, and is checked only
            // through the packets that it delivers.
            self.inbound(machine, remote, bytes);
            return self.drive(machine);
        }
        // First do everything that is due for other reasons.
        self.drive(machine);
        let before = self.picture(machine);
        let delivered = self
            .packets
            .all()
            .iter()
            .filter(|sent| sent.arrived.is_some())
            .count();
        let activity = self.machines[machine].activity;
        self.inbound(machine, remote, bytes.clone());
        self.drive(machine);
        let after = self.picture(machine);
        let delivered_after = self
            .packets
            .all()
            .iter()
            .filter(|sent| sent.arrived.is_some())
            .count();
        let kind = bytes.first().copied().unwrap_or(0);
        if let (Some((before, drops_before)), Some((after, drops_after))) = (&before, &after) {
            if before != after {
                self.violate(format!(
                    "a damaged datagram ({kind:02x}) changed machine {machine}:\n{before}\n{after}"
                ));
            }
            if drops_before + 1 != *drops_after {
                self.violate(format!(
                    "a damaged datagram ({kind:02x}) was not counted once at machine {machine}"
                ));
            }
        }
        if activity != self.machines[machine].activity || delivered != delivered_after {
            self.violate(format!(
                "machine {machine} does something on a damaged datagram ({kind:02x})"
            ));
        }
    }

    /// The complete visible state of a Node, and the sum of its drop counters.
    fn picture(&self, machine: usize) -> Option<(String, u64)> {
        let MachineState::Up(up) = &self.machines[machine].state else {
            return None;
        };
        let wake = self.machines[machine].wake.map(|at| at - self.start);
        let seen = format!("{:?} {:p} {wake:?}", up.node.status(self.now()), up.tables);
        Some((seen, up.drops.counted().map(|(_, count)| count).sum()))
    }
}
