//! Broadcast and multicast: the network's setting, and the choice of the peers that get a copy.
//!
//! The sender makes every copy itself, and each travels in the session with its receiver, directly
//! or over a circuit. The fast path decides which packets may cross.

use crate::Access;
use crate::limits::{BROADCAST_COPIES_PER_SECOND, BROADCAST_DIALLED_MAX, BROADCASTS_STAGED_MAX};
use crate::queries::AccessQueries;
use component::PeerState;
use fastpath::limits::BROADCASTS_PER_SECOND;
use fastpath::{ByFamily, DropReason, Routes};
use overlay::limits::STAGED_LIFE;
use overlay::{Peer, Peering, Peers};
use policy::files::{BROADCAST_FILE, BROADCAST_ON};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Instant;
use wire::limiter::Window;
use wire::packet::Packet;
use wire::{Claims, NodeId};

/// The state of broadcast on this node.
#[derive(Default)]
pub(crate) struct Broadcasts {
    /// Whether the machine's owner has switched it off.
    is_refused: bool,
    copies: Window,
    /// Packets that some peers have not got yet, oldest first.
    staged: VecDeque<Staged>,
    /// The latest first fragments, oldest first.
    first_fragments: VecDeque<Head>,
}

/// The packet by which the policy judges a broadcast: itself, or its first fragment, because only
/// that has the ports.
#[derive(Clone)]
struct Head {
    packet: Packet,
    bytes: Vec<u8>,
}

/// A packet, and the peers for whose sessions it waits.
struct Staged {
    head: Head,
    bytes: Vec<u8>,
    receivers: Vec<NodeId>,
    until: Instant,
}

impl Broadcasts {
    /// Finds the head of a packet, and remembers a first fragment for the later ones.
    fn head_of(&mut self, packet: Packet, bytes: &[u8]) -> Head {
        let own = Head {
            packet,
            bytes: bytes.to_vec(),
        };
        if packet.later_fragment {
            let mut latest = self.first_fragments.iter().rev();
            let first = latest.find(|first| first.reassembly_key() == own.reassembly_key());
            return first.cloned().unwrap_or(own);
        }

        if packet.is_fragment {
            if self.first_fragments.len() == BROADCASTS_STAGED_MAX {
                self.first_fragments.pop_front();
            }
            self.first_fragments.push_back(own.clone());
        }
        own
    }
}

impl Head {
    /// The addresses and the identification, which the fragments of one packet share (RFC 791, RFC
    /// 8200 section 4.5).
    fn reassembly_key(&self) -> (IpAddr, IpAddr, &[u8]) {
        let Self { packet, bytes } = self;
        let identification = match packet.source {
            IpAddr::V4(_) => &bytes[4..6],
            // It ends the fragment header. If more headers follow that, no later fragment crosses.
            IpAddr::V6(_) => &bytes[packet.payload_offset - 4..packet.payload_offset],
        };
        (packet.source, packet.destination, identification)
    }
}

impl Access {
    /// Sets whether the machine's owner lets it take part in broadcast.
    pub fn handle_broadcast_consent(&mut self, is_given: bool) {
        self.broadcasts.is_refused = !is_given;
    }

    /// Stages a packet for the peers that may see it. With `may_dial`, these include the ones
    /// without a session. Returns those that need a handshake.
    ///
    /// # Errors
    /// If this node has used up its budget.
    pub fn stage_broadcast(
        &mut self,
        packet: Packet,
        bytes: Vec<u8>,
        may_dial: bool,
        routes: &Routes,
        peers: &Peers,
        now: Instant,
    ) -> Result<Vec<NodeId>, DropReason> {
        let head = self.broadcasts.head_of(packet, &bytes);
        let is_reachable = |peer: &&Peer| match peer.state(now) {
            PeerState::Connected => true,
            PeerState::Idle | PeerState::Connecting => may_dial,
            PeerState::Offline | PeerState::Revoked => false,
        };
        let members = routes.broadcast_peers.keys();
        let members = members.filter_map(|position| peers.get(&peers.at(*position)?));
        let members = members.filter(is_reachable);
        let receivers = Vec::from_iter(members.filter(|it| self.release_copy(&head, it, routes)));

        // With this minimum cost, the same budget also limits the number of packets.
        let cost =
            (receivers.len() as u32).max(BROADCAST_COPIES_PER_SECOND / BROADCASTS_PER_SECOND);
        if !self
            .broadcasts
            .copies
            .take(cost, BROADCAST_COPIES_PER_SECOND, now)
        {
            return Err(DropReason::BroadcastBudget);
        }

        self.broadcasts.staged.push_back(Staged {
            head,
            bytes,
            receivers: receivers.iter().map(|peer| peer.node()).collect(),
            until: now + STAGED_LIFE,
        });
        let idle = receivers
            .iter()
            .filter(|peer| peer.state(now) == PeerState::Idle);
        Ok(idle.map(|peer| peer.node()).collect())
    }

    /// Whether any broadcast waits for a session.
    #[must_use]
    pub fn has_staged_broadcasts(&self) -> bool {
        !self.broadcasts.staged.is_empty()
    }

    /// Returns the staged packets, each with the positions of its receivers that have a session. An
    /// expired packet needs no deadline: it is dropped before it could be sent.
    pub fn release_broadcasts(
        &mut self,
        routes: &Routes,
        peering: &Peering,
        now: Instant,
    ) -> Vec<(Vec<u8>, Vec<usize>)> {
        let mut all = std::mem::take(&mut self.broadcasts.staged);
        all.retain(|staged| now < staged.until);

        let peers = peering.peers();
        let mut released = vec![];
        for staged in &mut all {
            let is_ready =
                |node: &mut NodeId| peers.get(node).is_some_and(|it| peering.can_send(it));
            let ready = staged.receivers.extract_if(.., is_ready);
            let ready = ready.filter_map(|node| peers.get(&node));
            // The policy may have changed while the packet waited.
            let allowed = ready.filter(|peer| self.release_copy(&staged.head, peer, routes));
            let positions: Vec<usize> = allowed.map(Peer::position).collect();
            if !positions.is_empty() {
                released.push((staged.bytes.clone(), positions));
            }
        }

        all.retain(|staged| !staged.receivers.is_empty());
        self.broadcasts.staged = all;
        released
    }

    /// Drops the oldest staged packet if there are too many, and returns whether it has. Every
    /// packet is staged, so this limit applies after [`Self::release_broadcasts`].
    pub fn drop_surplus_broadcast(&mut self) -> bool {
        let staged = &mut self.broadcasts.staged;
        staged.len() > BROADCASTS_STAGED_MAX && staged.pop_front().is_some()
    }

    /// Whether a peer may see a packet. If so, the filters may accept its replies from now on.
    ///
    /// Unlike for unicast, the sender asks the policy too: no program has chosen this receiver,
    /// which may ignore the rules.
    fn release_copy(&self, head: &Head, peer: &Peer, routes: &Routes) -> bool {
        let (mut copy, bytes) = (head.packet, &head.bytes[..]);
        let Some(addresses) = routes.broadcast_peers.get(&peer.position()) else {
            return false;
        };
        copy.destination = addresses.of(copy.source);
        let is_allowed = routes.permits(copy.destination, peer.position())
            && self
                .filter_for(&peer.node())
                .is_none_or(|filter| filter.release_broadcast(&copy, bytes));
        if is_allowed && let Some(filter) = &self.inbound.filter {
            filter.note_broadcast(&copy, bytes);
        }
        is_allowed
    }
}

impl AccessQueries<'_> {
    /// Whether an admin has switched broadcast on. False while this node has no policy.
    #[must_use]
    pub fn is_broadcast_on(self) -> bool {
        let text = self
            .policy()
            .files
            .as_ref()
            .and_then(|files| files.get(BROADCAST_FILE));
        text.is_some_and(|text| text.trim() == BROADCAST_ON)
    }

    /// Whether this node sends and accepts broadcasts.
    #[must_use]
    pub fn takes_part_in_broadcast(self) -> bool {
        self.is_broadcast_on() && !self.access.broadcasts.is_refused && !self.membership.is_public()
    }

    /// Whether the network is so large that broadcasts use only the sessions that are open.
    #[must_use]
    pub fn is_broadcast_partial(self) -> bool {
        self.takes_part_in_broadcast()
            && self.membership.members().invited_count() > BROADCAST_DIALLED_MAX + 1
    }

    /// Adds the broadcast address and the invited peers to the workers' routes.
    pub fn add_broadcast_routes(self, routes: &mut Routes) {
        let range = self.membership.members().range();
        // A /31 or /32 has no broadcast address (RFC 3021).
        routes.broadcast_address = (range.prefix_len() < 31).then(|| range.broadcast().into());
        if !self.takes_part_in_broadcast() {
            return;
        }
        let entry = |claims: &Claims| {
            let addresses = ByFamily {
                v4: IpAddr::V4(claims.ipv4.addr()),
                v6: IpAddr::V6(claims.ipv6()),
            };
            Some((self.peers.get(&claims.node)?.position(), addresses))
        };
        let peers = self.peers.keys();
        let members = peers.filter_map(|node| self.membership.members().credentials(node));
        let invited = members.filter(|claims| !claims.roles.is_public());
        routes.broadcast_peers = invited.filter_map(entry).collect();
    }
}
