//! The inputs that come from workers and from the other components, and the facts that those read.

mod datagrams;

use crate::circuit::relay::{HopParams, Relay};
use crate::commands::{PeeringCommands, PeeringQueries};
use crate::limits::{CLOCK_ERROR_S_MAX, CLOCK_READING_LIFE};
use crate::peer::Peer;
use crate::peers::Peers;
use crate::roster::{Roster, is_always_peer};
use crate::steps::wake_connected;
use crate::transport::Transport;
use crate::{Params, Parts, Peering, PeeringOutput};
use component::{Connection, WaitReason};
use dht::session::Event as DhtEvent;
use directory::{Candidacy, Directory};
use fastpath::{Drops, HandshakeLimiter, Routes, Tables};
use keys::Random;
use membership::Membership;
use nat::{Remote, Topology};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::record::LinkState;
use wire::{Candidate, Claims, NodeId, NoisePublicKey};

/// The facts that other components read.
impl Peering {
    /// Peering without any peer.
    #[must_use]
    pub fn new(params: &Params<'_>, random: &mut Random, now: Instant) -> Self {
        Self {
            parts: Parts::new(params, random, now),
            transport: Transport::default(),
        }
    }

    /// Returns the next action. Call it after each input, until there is none.
    pub fn poll_output(&mut self) -> Option<PeeringOutput> {
        self.transport.poll_output()
    }

    /// All peers.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.transport.peers
    }

    /// The links that other members advertise.
    #[must_use]
    pub fn topology(&self) -> &Topology {
        self.parts.link_states.topology()
    }

    /// The addresses that this node advertises.
    #[must_use]
    pub fn candidates(&self) -> &[Candidate] {
        &self.parts.reachability().advertised
    }

    /// Whether IPv6 is switched off on this host.
    #[must_use]
    pub fn is_ipv4_only(&self) -> bool {
        self.parts.reachability().is_ipv4_only
    }

    /// Whether other nodes can probably send to this one first.
    #[must_use]
    pub fn may_be_dialled(&self) -> bool {
        self.parts.reachability().may_be_dialled()
    }

    /// Whether this node relays circuits of other members.
    #[must_use]
    pub fn is_hop(&self) -> bool {
        self.parts.relay.is_enabled()
    }

    /// The limiter of handshakes and enrolments, which the workers share.
    #[must_use]
    pub fn limiter(&self) -> &HandshakeLimiter {
        &self.parts.responder.limiter
    }

    /// Whether there is a session for packets to a peer, and a path whose first hop we reach.
    #[must_use]
    pub fn can_send(&self, peer: &Peer) -> bool {
        self.transport.can_send(peer)
    }

    /// Whether this node keeps a session with every member.
    #[must_use]
    pub fn keeps_all(&self, directory: &Directory) -> bool {
        self.parts
            .connections
            .keeps_all(&self.transport.peers, directory)
    }

    /// Whether a node is a peer, or has been one.
    #[must_use]
    pub fn has_met(&self, node: &NodeId) -> bool {
        self.parts.roster.has_met(node, &self.transport.peers)
    }

    /// Our fitness as a lighthouse, and the lighthouses that ignore us.
    #[must_use]
    pub fn candidacy(&self, drops: &Drops) -> Candidacy {
        self.parts.candidacy(drops)
    }

    /// The bytes that this node has sent on its own account.
    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.transport.sent().bytes
    }
}

/// The inputs that need no view.
impl Peering {
    /// The current tables, with these routes and without the access policy.
    pub fn tables(&mut self, routes: Arc<Routes>, membership: &Membership) -> Tables {
        self.parts.tables(routes, membership, &mut self.transport)
    }

    /// Returns the connections of the peers that were modified since the last call.
    pub fn take_connections(&mut self) -> Vec<(NodeId, Connection)> {
        self.transport.peers.take_connections()
    }

    /// Sends a message to a peer, if there is a session.
    pub fn send(&mut self, to: &NodeId, message: &Message) {
        self.transport.send(to, message, None);
    }

    /// Like [`Self::send`], for a message with the network secret.
    pub fn send_secret(&mut self, to: &NodeId, message: &Message) {
        self.transport.send_secret(to, message);
    }

    /// Sends a datagram outside sessions.
    pub fn transmit(&mut self, remote: Remote, bytes: Vec<u8>) {
        self.transport.transmit(remote, bytes);
    }

    /// Keeps the stream of a remote open at least until this time.
    pub fn keep_stream(&mut self, remote: Remote, until: Instant) {
        self.parts.streams.keep(remote, until);
    }

    /// Starts a handshake with a peer, and keeps the session for a while.
    pub fn need_session(&mut self, node: &NodeId, now: Instant) {
        self.transport.peers.need_session(node, now);
    }

    /// Like [`Self::need_session`], unless the peer is connected.
    pub fn need_connection(&mut self, node: &NodeId, now: Instant) {
        self.transport.peers.need_connection(node, now);
    }

    /// Connects to a peer that may become a neighbour.
    pub fn need_neighbour(&mut self, node: &NodeId, now: Instant) {
        self.transport.peers.need_neighbour(node, now);
    }

    /// Ends all sessions with a peer. If one is still wanted, starts a new handshake.
    pub fn disconnect(&mut self, node: NodeId, now: Instant) {
        self.parts.disconnect(node, &mut self.transport, now);
    }

    /// Drops all state of a node that is no longer a peer.
    pub fn forget_peer(&mut self, node: &NodeId, now: Instant) {
        self.parts.forget_peer(node, &mut self.transport, now);
    }

    /// Drops the link state of a node.
    pub fn forget_link_state(&mut self, node: NodeId) {
        self.parts.link_states.forget(node);
    }

    /// Reviews soon which sessions are needed.
    pub fn review_connections(&mut self, now: Instant) {
        self.parts.connections.handle_change(now);
    }

    /// Makes all connected peers due. Idle ones have no deadline for things that may have changed.
    pub fn review_peers(&mut self) {
        wake_connected(&mut self.transport, |_| true);
    }

    /// Sets whether members become peers only when they are needed. Returns whether that has
    /// changed.
    pub fn handle_size(&mut self, is_partial: bool) -> bool {
        std::mem::replace(&mut self.transport.peers.is_partial, is_partial) != is_partial
    }

    /// Notes whether a peer has its session only so that we can read the rest of its log. Returns
    /// whether it had.
    pub fn postpone_eviction(&mut self, node: &NodeId, is_postponed: bool) -> bool {
        let peer = self.transport.peers.get_mut(node);
        peer.is_some_and(|peer| std::mem::replace(&mut peer.awaits_eviction, is_postponed))
    }

    /// Stops relaying for a peer that keeps its session only for the ledger.
    pub fn stop_relaying_for(&mut self, node: NodeId, now: Instant) {
        Relay::end_circuits_of(node, &mut self.transport, now);
    }

    /// Forgets the clocks of all peers, and starts handshakes, in which both sides report theirs.
    pub fn compare_clocks_again(&mut self, now: Instant) {
        self.transport.peers.compare_clocks_again(now);
    }

    /// Presents a new credential of ours to all peers. Only handshakes carry an unlisted member's.
    pub fn handle_new_credential(&mut self, now: Instant) {
        let peers = &mut self.transport.peers;
        peers.renew_sessions(now);
        self.parts.link_states.handle_change(peers, now);
    }

    /// Sets whether this machine is on a metered link, where it relays for nobody.
    pub fn handle_metered(&mut self, is_metered: bool, now: Instant) {
        self.parts
            .handle_metered(is_metered, &mut self.transport, now);
    }

    /// Applies the age at which sessions are rekeyed, and the limits for relaying.
    pub fn handle_settings(&mut self, rekey_after: Duration, hop: HopParams, now: Instant) {
        self.parts.sessions.rekey_after = rekey_after;
        if self.parts.relay.set_params(hop) {
            self.parts
                .link_states
                .handle_change(&mut self.transport.peers, now);
        }
    }

    /// Refills the budgets of the circuits that we relay.
    pub fn handle_exhausted_budget(&mut self, now: Instant) {
        self.parts.relay.refill_budgets(now);
    }

    /// Notes that the shaped packets to the peer at a position get no reports.
    pub fn handle_stall(&mut self, position: usize, now: Instant) {
        let peers = &mut self.transport.peers;
        if let Some(peer) = peers.at(position).and_then(|node| peers.get_mut(&node)) {
            peer.paths.handle_stall(false, now);
        }
    }

    /// Holds a packet until there is a session with the peer at a position. Without a position, no
    /// peer owns its destination.
    pub fn stage_packet(&mut self, position: Option<usize>, packet: Vec<u8>, now: Instant) {
        self.parts
            .staging
            .handle_packet(position, packet, &mut self.transport, now);
    }

    /// Tells all peers that this node shuts down.
    pub fn close(&mut self) {
        for node in Vec::from_iter(self.transport.peers.keys().copied()) {
            self.send(&node, &Message::Close);
        }
    }
}

impl PeeringCommands<'_> {
    /// Does the next step that is due. Returns false at the end of a round.
    pub fn handle_timeout(&mut self, now: Instant) -> bool {
        self.with(|parts, context| parts.handle_timeout(context, now), now)
    }

    /// When to call [`Self::handle_timeout`], and why.
    pub fn deadline(&mut self, now: Instant) -> Option<(Instant, WaitReason)> {
        self.with(|parts, context| parts.deadline(context, now), now)
    }

    /// Makes a node a peer, unless it is unknown or refused.
    pub fn add_peer(&mut self, node: NodeId, now: Instant) {
        if !self.transport.peers.contains_key(&node) {
            self.with(
                |parts, context| parts.roster.handle_demand(node, context, now),
                now,
            );
        }
    }

    /// Makes a member a peer if it must always be one.
    pub fn review_member(&mut self, node: NodeId, now: Instant) {
        let view = self.view;
        if is_always_peer(&node, view.members(), view.directory, view.routing) {
            self.add_peer(node, now);
        }
    }

    /// Adds a machine that was admitted to the peers. Returns whether we dial it.
    pub fn handle_admitted(
        &mut self,
        node: NodeId,
        noise_key: NoisePublicKey,
        candidate: Option<Candidate>,
        now: Instant,
    ) -> bool {
        self.with(
            |parts, context| {
                parts
                    .roster
                    .handle_admitted(node, noise_key, candidate, context, now)
            },
            now,
        )
    }

    /// Handles the addresses in a node's member record.
    pub fn handle_announcement(&mut self, node: NodeId, candidates: &[Candidate], now: Instant) {
        self.with(
            |_, context| Roster::handle_announcement(node, candidates, context, now),
            now,
        );
    }

    pub fn handle_link_state(&mut self, node: NodeId, state: LinkState, now: Instant) {
        self.with(
            |parts, context| parts.link_states.handle_state(node, state, context, now),
            now,
        );
    }

    /// Derives all keys again from the network's secrets.
    pub fn handle_secrets(&mut self, now: Instant) {
        self.with(|parts, context| parts.handle_secrets(context), now);
    }

    /// Handles an event from the DHT.
    pub fn handle_dht(&mut self, event: DhtEvent, now: Instant) {
        self.with(|parts, context| parts.handle_dht(event, context, now), now);
    }

    /// Looks for all peers again, because the machine may be in another network now.
    pub fn handle_move(&mut self, now: Instant) {
        self.with(|parts, context| parts.handle_move(context, now), now);
    }
}

impl<'a> PeeringQueries<'a> {
    /// The nodes that vote on the time, each with how far its clock is ahead of ours: this one, and
    /// the peers with a recent handshake. Anyone can become a public member, so those count only
    /// for another public member that has no invited peer.
    #[must_use]
    pub fn clock_voters(self, now: Instant) -> Vec<(&'a Claims, i64)> {
        let members = self.view.members();
        let reading = |peer: &Peer| {
            let is_recent = peer.is_connected() || now < peer.clock?.at + CLOCK_READING_LIFE;
            let ahead_s = self.clock_ahead_s(peer, now)?;
            let claims = members
                .credentials(&peer.node)
                .filter(|claims| !claims.roles.is_provisional)?;
            (is_recent && ahead_s.unsigned_abs() <= CLOCK_ERROR_S_MAX).then_some((claims, ahead_s))
        };

        let readings = self.transport.peers.values().filter_map(reading);
        let (public, invited): (Vec<_>, Vec<_>) =
            readings.partition(|(claims, _)| claims.roles.is_public());
        let mut voters = if invited.is_empty() && self.view.membership.is_public() {
            public
        } else {
            invited
        };
        voters.push((members.own(), 0));
        voters
    }
}
