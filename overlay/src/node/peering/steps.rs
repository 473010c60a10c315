//! The work of peering that has a deadline.
//!
//! Some of the work depends on the effects of earlier work. For example, the loss of a peer can change what the next ping
//! reports about our shard. The work is therefore divided into steps, and the Node carries out the outputs of each step
//! before the next.

use super::{Context, Peering, PeeringOutput};
use crate::drops::DropReason;
use crate::node::WaitReason;
use crate::peer::{ConnectState, Peer};
use nat::{LOOK_EARLY, Remote};
use std::time::Instant;
use wire::NodeId;
use wire::icmp::Unreachable;

/// A part of the work.
pub(super) enum Step {
    /// Renew the budgets for handshakes.
    Limiter,
    /// Look for members. This brings initiations forward, so it comes before the peers.
    Discovery,
    /// Find out how other nodes reach us.
    Reachability,
    /// Measure how long our NAT keeps mappings.
    Keepalive,
    /// Open and close TCP streams.
    Streams,
    /// Expire circuits.
    Circuits,
    /// Send the user's pings.
    Pings,
    /// Choose the sessions to keep.
    Connections,
    /// Do what is due for each peer: the next three steps.
    Peers,
    /// Replace and end the sessions with a peer.
    Sessions(NodeId),
    /// Probe the paths to a peer, until nothing is due.
    Paths(NodeId),
    /// Send initiations to a peer, and look for better paths.
    Connect(NodeId),
    /// Close sockets that hole punching no longer needs.
    PunchSockets,
    /// Change the MTU of the interface.
    InterfaceMtu,
    /// Advertise our links.
    LinkState,
}

impl Peering {
    /// The next deadline and its reason.
    pub(in crate::node) fn deadline(
        &mut self,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<(Instant, WaitReason)> {
        let due = |at: Option<Instant>, reason| at.map(|at| (at, reason));
        let deadlines = [
            due(self.handshakes.limiter.deadline(), WaitReason::Handshake),
            due(self.discovery_deadline(context, now), WaitReason::Discovery),
            due(self.reach_deadline(), WaitReason::Reach),
            due(self.keepalive_deadline(), WaitReason::Reach),
            due(self.stream_deadline(context), WaitReason::Stream),
            due(self.circuit_deadline(), WaitReason::Circuit),
            due(self.pings.deadline(), WaitReason::Ping),
            due(self.connections_deadline(), WaitReason::ConnectionManager),
            self.next_of_peers(now),
            due(self.closing_deadline(), WaitReason::Punch),
            due(self.mtu.deadline(), WaitReason::Mtu),
            due(Some(self.links.next), WaitReason::LinkState),
        ];
        deadlines.into_iter().flatten().min_by_key(|(at, _)| *at)
    }

    /// Does the next step of the work that is due. Returns whether there is another one: carry out the outputs, then call
    /// this again.
    pub(in crate::node) fn handle_timeout(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        if self.steps.is_empty() {
            self.do_next([
                Step::Limiter,
                Step::Discovery,
                Step::Reachability,
                Step::Keepalive,
                Step::Streams,
                Step::Circuits,
                Step::Pings,
                Step::Connections,
                Step::Peers,
                Step::PunchSockets,
                Step::InterfaceMtu,
                Step::LinkState,
            ]);
        }
        match self.steps.pop_front() {
            Some(Step::Limiter) => self.run_handshake_limiter(context, now),
            Some(Step::Discovery) => self.run_discovery(context, now),
            Some(Step::Reachability) => self.run_reach_timers(context, now),
            Some(Step::Keepalive) => self.run_keepalive(context, now),
            Some(Step::Streams) => self.run_stream_timers(context, now),
            Some(Step::Circuits) => self.run_circuit_timers(now),
            Some(Step::Pings) => self.run_ping_timers(context, now),
            Some(Step::Connections) => self.run_connections(context, now),
            Some(Step::Peers) => {
                let due = self.peers.take_due(LOOK_EARLY, now);
                self.do_next(due.into_iter().map(Step::Sessions));
            }
            Some(Step::Sessions(node)) => {
                self.run_session_timers(node, now);
                self.run_secrecy(node, context, now);
                self.do_next([Step::Paths(node), Step::Connect(node)]);
            }
            Some(Step::Paths(node)) => self.run_path_timers(node, context, now),
            Some(Step::Connect(node)) => {
                self.run_path_mtu(node, now);
                self.run_handshake_timers(node, context, now);
                self.ensure_circuit(node, context, now);
                self.run_punching(node, context, now);
            }
            Some(Step::PunchSockets) => self.run_closing(now),
            Some(Step::InterfaceMtu) => self.run_interface_mtu(now),
            Some(Step::LinkState) => self.run_link_state_timer(context, now),
            None => {}
        }
        !self.steps.is_empty()
    }

    /// Inserts steps before all others.
    fn do_next(&mut self, steps: impl IntoIterator<Item = Step, IntoIter: DoubleEndedIterator>) {
        steps.into_iter().rev().for_each(|step| self.steps.push_front(step));
    }

    fn run_session_timers(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.sessions.note_traffic(peer.shared.traffic(), now);
        let expired = peer.sessions.take_ended(now);
        let is_due = peer.sessions.rekey(self.handshakes.rekey_after).is_none_or(|at| now >= at);
        if is_due && peer.is_wanted(now) {
            peer.start_handshake(now);
        }
        let late = peer.take_old_packets(now);
        if !expired.is_empty() {
            self.push(PeeringOutput::TablesChanged);
        }
        for held in expired {
            self.indices.free(held.session.local_index);
        }
        self.staged -= late.len();
        for packet in late {
            self.refuse_packet(packet, Unreachable::HostUnreachable, DropReason::PeerOffline);
        }
    }

    /// Carries out the next action for the paths to a peer.
    fn run_path_timers(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        match peer.paths.poll_output(peer.shared.traffic(), now) {
            nat::Output::Probe(token, remote) => {
                self.send(&node, &context.directory.ping_to(&node, token), Some(remote));
            }
            nat::Output::Promoted(remote) => self.path_moved(node, remote, context, now),
            nat::Output::Suspect => self.suspect_path(node, context, now),
            nat::Output::Lost => {
                peer.start_handshake(now);
                self.push(PeeringOutput::TablesChanged);
                self.close_circuits_by(node, now);
                self.links_changed(now);
                self.push(PeeringOutput::Lost(node));
            }
            nat::Output::Wait(..) => return,
        }
        self.do_next([Step::Paths(node)]);
    }

    /// Looks for another path to a peer that does not answer.
    fn suspect_path(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let circuit = self.peers.get(&node).and_then(|peer| peer.paths.circuit());
        let hop = match circuit {
            Some(Remote::Circuit(label)) => self.hops_of(label).first().copied(),
            Some(Remote::Udp { .. } | Remote::Stream(_)) | None => None,
        };
        // We may have moved ourselves, and the hop must learn our new address before it can forward answers. Skip this if
        // the hop is being probed itself: two nodes that are each other's hops would otherwise suspect each other
        // forever, and neither path would ever be declared lost.
        let hop = hop.and_then(|hop| self.peers.get_mut(&hop));
        if let Some(hop) = hop.filter(|hop| !hop.paths.awaits_answer()) {
            hop.paths.handle_local_change(now);
        }
        self.ensure_circuit(node, context, now);
        self.push(PeeringOutput::Suspect(node));
    }

    fn run_handshake_timers(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        for index in peer.take_old_attempts(now) {
            self.indices.free(index);
        }
        if matches!(peer.connect_state, ConnectState::Handshaking { next, .. } if now >= next) {
            // Changes to idle if no session has been needed for a while.
            peer.start_handshake(now);
        }
        if matches!(peer.connect_state, ConnectState::Handshaking { next, .. } if now >= next) {
            self.create_initiation(node, context, now);
        }
    }

    /// Handles a change of a peer's primary path.
    pub(super) fn path_moved(&mut self, node: NodeId, remote: Remote, context: &Context<'_>, now: Instant) {
        self.push(PeeringOutput::Moved(node, remote));
        self.close_circuits_by(node, now);
        self.report_observed(|_, relayed| relayed.from == node, context, now);
        self.links_changed(now);
        self.publish_and_release(node);
    }

    /// The next deadline of all peers and its reason.
    fn next_of_peers(&mut self, now: Instant) -> Option<(Instant, WaitReason)> {
        for node in self.peers.take_touched() {
            let next = self.peers.get(&node).and_then(|peer| self.deadline_of(peer, now));
            self.peers.plan(&node, next);
        }
        self.peers.next()
    }

    /// The next deadline of a peer and its reason.
    fn deadline_of(&self, peer: &Peer, now: Instant) -> Option<(Instant, WaitReason)> {
        let session = match peer.connect_state {
            ConnectState::Handshaking { next, .. } => Some((next, WaitReason::Handshake)),
            ConnectState::Established if peer.is_wanted(now) => {
                let exchange = peer.next_exchange(self.handshakes.rekey_after, now);
                let rekey = peer.sessions.rekey(self.handshakes.rekey_after);
                let next = [rekey, exchange].into_iter().flatten().min();
                next.map(|at| (at, WaitReason::Session))
            }
            ConnectState::Established | ConnectState::Idle => None,
        };
        let expiry = peer.sessions.expiry().map(|at| (at, WaitReason::Session));
        let staged = peer.staged.front().map(|staged| (staged.until, WaitReason::StagedPacket));
        let path = peer.paths.deadline(now).map(|(at, reason)| (at, WaitReason::Path(reason)));
        let mtu = peer.path_mtu.deadline().map(|at| (at, WaitReason::Mtu));
        let punch = peer.punching.deadline(now).map(|at| (at, WaitReason::Punch));
        let circuit = self.circuit_setup_deadline(peer).map(|at| (at, WaitReason::Circuit));
        [session, expiry, staged, path, mtu, punch, circuit].into_iter().flatten().min_by_key(|(at, _)| *at)
    }
}
