//! Broadcast and multicast: the network's setting, and the choice of the peers that get a copy.
//!
//! The sender makes every copy itself, and each travels in the session with its receiver, directly
//! or over a circuit. `fastpath::broadcast` decides which packets may cross.

use super::{Node, Output};
use crate::limits::{BROADCAST_COPIES_PER_SECOND, BROADCAST_DIALLED_MAX, BROADCASTS_STAGED_MAX};
use component::{CommandError, PeerState};
use fastpath::limits::BROADCASTS_PER_SECOND;
use fastpath::{ByFamily, DropReason, Routes};
use overlay::Peer;
use overlay::limits::STAGED_LIFE;
use policy::files::{self, BROADCAST_FILE, BROADCAST_ON};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Instant;
use wire::limiter::Window;
use wire::packet::Packet;
use wire::{Claims, NodeId};

/// The commands and inputs for broadcast and multicast, from [`Node::broadcast_mut`].
pub struct BroadcastCommands<'a> {
    pub(super) node: &'a mut Node,
}

/// The queries for broadcast and multicast, from [`Node::broadcast`].
#[derive(Clone, Copy)]
pub struct BroadcastQueries<'a> {
    pub(super) node: &'a Node,
}

/// The state of broadcast on this node.
#[derive(Default)]
pub(super) struct Broadcasts {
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

impl BroadcastCommands<'_> {
    /// Switches broadcast on or off, for the whole network.
    ///
    /// # Errors
    /// [`CommandError`]; the setting is unchanged.
    pub fn switch_broadcast(&mut self, is_on: bool, now: Instant) -> Result<(), CommandError> {
        let text = if is_on { "on\n" } else { "" };
        self.node
            .access_mut()
            .change_files(|current| files::with(current, BROADCAST_FILE, text), now)
            .map(drop)
    }

    /// Sets whether the machine's owner lets it take part in broadcast.
    pub fn handle_broadcast_consent(&mut self, is_given: bool) {
        self.node.broadcasts.is_refused = !is_given;
        self.node.naming.outdate_routes();
    }

    /// Handles a packet for which the fast path has returned
    /// [`fastpath::Outbound::Broadcast`].
    pub fn handle_broadcast(&mut self, bytes: Vec<u8>, now: Instant) {
        let Ok(packet) = Packet::parse(&bytes) else {
            return;
        };
        let head = self.node.broadcasts.head_of(packet, &bytes);
        let may_dial = !self.node.broadcast().is_broadcast_partial();
        if may_dial {
            self.add_receivers(now);
        }
        let is_reachable = |peer: &&Peer| match peer.state(now) {
            PeerState::Connected => true,
            PeerState::Idle | PeerState::Connecting => may_dial,
            PeerState::Offline | PeerState::Revoked => false,
        };
        let peers = &self.node.transport.peers;
        let members = self.node.routes_in_use().broadcast_peers.keys();
        let members = members.filter_map(|position| peers.get(&peers.at(*position)?));
        let members = members.filter(is_reachable);
        let allowed = members.filter(|peer| self.node.broadcast().release_copy(&head, peer));
        let receivers: Vec<NodeId> = allowed.map(|peer| peer.node).collect();

        // With this minimum cost, the same budget also limits the number of packets.
        let cost =
            (receivers.len() as u32).max(BROADCAST_COPIES_PER_SECOND / BROADCASTS_PER_SECOND);
        if !self
            .node
            .broadcasts
            .copies
            .take(cost, BROADCAST_COPIES_PER_SECOND, now)
        {
            return self.node.drops.count(DropReason::BroadcastBudget);
        }
        for node in &receivers {
            if self
                .node
                .transport
                .peers
                .get(node)
                .is_some_and(|peer| peer.state(now) == PeerState::Idle)
                && let Some(peer) = self.node.transport.peers.get_mut(node)
            {
                peer.need_session(now);
            }
        }

        // Every packet is staged, but stays only for the receivers without a session. The limit
        // therefore applies after sending.
        self.node.broadcasts.staged.push_back(Staged {
            head,
            bytes,
            receivers,
            until: now + STAGED_LIFE,
        });
        self.send_broadcasts(now);
        if self.node.broadcasts.staged.len() > BROADCASTS_STAGED_MAX {
            self.node.broadcasts.staged.pop_front();
            self.node.drops.count(DropReason::StagedFull);
        }
    }

    /// Makes all invited members peers.
    fn add_receivers(&mut self, now: Instant) {
        let members = self.node.members().invited().map(|claims| claims.node);
        for node in members.collect::<Vec<_>>() {
            self.node.add_peer(node, now);
        }
        self.node.publish_tables(now);
    }

    /// Sends the staged packets to the receivers that have a session. An expired packet needs no
    /// deadline: it is dropped before it could be sent.
    pub(super) fn send_broadcasts(&mut self, now: Instant) {
        if self.node.broadcasts.staged.is_empty() {
            return;
        }
        self.node.publish_tables(now);

        let mut all = std::mem::take(&mut self.node.broadcasts.staged);
        all.retain(|staged| now < staged.until);
        for Staged {
            head,
            bytes,
            receivers,
            ..
        } in &mut all
        {
            let peers = &self.node.transport.peers;
            let is_ready = |node: &mut NodeId| {
                peers
                    .get(node)
                    .is_some_and(|it| self.node.transport.can_send(it))
            };
            let ready = receivers
                .extract_if(.., is_ready)
                .filter_map(|node| peers.get(&node));
            // The policy may have changed while the packet waited.
            let allowed = ready.filter(|peer| self.node.broadcast().release_copy(head, peer));
            let peers: Vec<usize> = allowed.map(|peer| peer.position).collect();

            if !peers.is_empty() {
                self.node.outputs.push_back(Output::Broadcast {
                    packet: bytes.clone(),
                    peers,
                });
            }
        }

        all.retain(|staged| !staged.receivers.is_empty());
        self.node.broadcasts.staged = all;
    }
}

impl BroadcastQueries<'_> {
    /// Whether an admin has switched broadcast on. False while this node has no policy.
    #[must_use]
    pub fn is_broadcast_on(self) -> bool {
        let text = self
            .node
            .access()
            .policy()
            .files
            .as_ref()
            .and_then(|files| files.get(BROADCAST_FILE));
        text.is_some_and(|text| text.trim() == BROADCAST_ON)
    }

    /// Whether this node sends and accepts broadcasts.
    #[must_use]
    pub fn takes_part_in_broadcast(self) -> bool {
        self.is_broadcast_on()
            && !self.node.broadcasts.is_refused
            && !self.node.membership.is_public()
    }

    /// Whether the network is so large that broadcasts use only the sessions that are open.
    #[must_use]
    pub fn is_broadcast_partial(self) -> bool {
        self.takes_part_in_broadcast()
            && self.node.members().invited_count() > BROADCAST_DIALLED_MAX + 1
    }

    /// Whether a peer may see a packet. If so, the filters may accept its replies from now on.
    ///
    /// Unlike for unicast, the sender asks the policy too: no program has chosen this receiver,
    /// which may ignore the rules.
    fn release_copy(self, head: &Head, peer: &Peer) -> bool {
        let (mut copy, bytes) = (head.packet, &head.bytes[..]);
        let routes = self.node.routes_in_use();
        let Some(addresses) = routes.broadcast_peers.get(&peer.position) else {
            return false;
        };
        copy.destination = addresses.of(copy.source);
        let is_allowed = routes.permits(copy.destination, peer.position)
            && self
                .node
                .access
                .filter_for(&peer.node)
                .is_none_or(|filter| filter.release_broadcast(&copy, bytes));
        if is_allowed && let Some(filter) = &self.node.access.inbound.filter {
            filter.note_broadcast(&copy, bytes);
        }
        is_allowed
    }

    /// Adds the broadcast address and the invited peers to the workers' routes.
    pub(super) fn add_broadcast_routes(self, routes: &mut Routes) {
        let range = self.node.members().range();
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
            Some((
                self.node.transport.peers.get(&claims.node)?.position,
                addresses,
            ))
        };
        let peers = self.node.transport.peers.keys();
        let members = peers.filter_map(|node| self.node.members().credentials(node));
        let invited = members.filter(|claims| !claims.roles.is_public());
        routes.broadcast_peers = invited.filter_map(entry).collect();
    }
}
