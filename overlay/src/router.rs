//! Routes inputs and results between the parts of peering. The decisions are theirs.

use super::{
    Calls, Circuits, ConnectionManager, Context, DiscoveredPeers, Discovery, Initiator,
    InterfaceMtu, Keepalive, LinkStates, Parts, PeeringOutput, Pings, Prober, Puncher,
    Reachability, Relay, Responder, Roster, SessionTable, ShapingParams, Staging, Streams,
    Transport, Vwires,
};
use crate::circuit::{self, CircuitRequest, relay};
use crate::discovery::{Opened, knocks};
use crate::handshake::initiator::{self, Answered};
use crate::limits::STREAM_PORT;
use crate::peer::Peer;
use crate::punching::{self, PunchRequest};
use crate::reachability::is_for_tests;
use crate::sweep::Sweep;
use crate::{Params, connections, path_mtu, secrecy, session, steps};
use dht::session::Event as DhtEvent;
use directory::{Candidacy, PathTerms};
use fastpath::{DropReason, Drops, Routes, Tables};
use keys::Random;
use membership::Membership;
use nat::{Remote, Side};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;
use wire::control::{Message, StreamRequest};
use wire::datagram::Response;
use wire::record::LighthouseAccess;
use wire::{Candidate, Dependence, NodeId};

impl Parts {
    pub(crate) fn new(params: &Params<'_>, random: &mut Random, now: Instant) -> Self {
        Self {
            roster: Roster::new(params.mtu_max),
            responder: Responder::new(params, random, now),
            initiator: Initiator::new(params, random, now),
            sessions: SessionTable::new(params.rekey_after),
            staging: Staging::default(),
            relay: Relay::new(params.hop, now),
            link_states: LinkStates::new(now),
            streams: Streams::new(params.streams, now),
            discovery: Discovery::new(params.secrets, params.seed),
            connections: ConnectionManager::new(now),
            vwires: Vwires::default(),
            pings: Pings::default(),
            sweep: Sweep::default(),
            calls: Calls::default(),
            circuits: Circuits::default(),
            prober: Prober::new(params.test_port),
            shaping: ShapingParams::default(),
            keepalive: Keepalive::new(now),
            puncher: Puncher::default(),
            mtu: InterfaceMtu::new(params.mtu_max),
            discovered: DiscoveredPeers::default(),
            own_endpoints: None,
            steps: vec![],
        }
    }

    /// How other nodes can reach us.
    pub(crate) fn reachability(&self) -> &Reachability {
        self.prober.reachability()
    }

    /// Our fitness as a lighthouse, and the lighthouses that ignore us.
    pub(crate) fn candidacy(&self, drops: &Drops) -> Candidacy {
        let reachability = self.reachability();
        let may_be_dialled = reachability.is_anchor || !reachability.profile.may_translate();
        let access = LighthouseAccess {
            is_anchor: reachability.is_anchor,
            has_web_port: reachability.stream_port == Some(STREAM_PORT),
        };
        let is_filtered = reachability.profile.filtering == Dependence::AddressAndPortDependent;
        Candidacy {
            is_firewalled: is_filtered && drops.of(DropReason::SlowPathFull) == 0,
            access: (may_be_dialled && self.relay.is_enabled()).then_some(access),
            silent: self.connections.silent_anchors().collect(),
        }
    }

    /// The current tables, with these routes and without the access policy.
    pub(crate) fn tables(
        &mut self,
        routes: Arc<Routes>,
        membership: &Membership,
        transport: &mut Transport,
    ) -> Tables {
        let own = membership.members().credential();
        let peers = transport.peer_rows(&self.vwires);
        let connected = peers.iter().flatten().filter(|row| row.remote.is_some());
        self.mtu
            .handle_longest(connected.map(|row| row.mtu.length).max());

        Tables {
            routes,
            local_filter: None,
            is_policy_complete: true,
            inbound_filter: None,
            vwires: self.vwires.routes(own.claims().node, |node| {
                Some(transport.peers.get(node)?.position)
            }),
            peers,
            sessions: self.sessions.indices.sessions(),
            labels: transport.circuits.labels(),
            mac1_keys: self.responder.mac1_keys.clone(),
            handshake_limiter: self.responder.limiter.clone(),
            response_is_long: Responder::response_is_long(own),
            address_records: Arc::new(self.discovery.limiter(&self.calls.meetings.token)),
            traffic_alarm: transport.traffic_alarm.clone(),
            invites: Arc::new(membership.invite_keys().collect()),
        }
    }

    /// Derives all keys again from the network's secrets.
    pub(crate) fn handle_secrets(&mut self, context: &mut Context<'_>) {
        self.responder.handle_secrets(context);
        self.discovery.handle_secrets(context);
        context.transport.push(PeeringOutput::TablesChanged);
    }

    /// Updates the addresses of this machine's interfaces. Call it whenever they may have changed.
    pub(crate) fn handle_candidates(
        &mut self,
        candidates: Vec<Candidate>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if self.prober.set_local(candidates) {
            punching::restart(&mut context.transport.peers, now);
            self.keepalive.restart(now);
            self.streams.handle_local_change();
            self.handle_move(context, now);
        }
        self.prober.update(context, now);
        self.route_changes(context, now);
        context.transport.push(PeeringOutput::AddressesChanged);
        context.transport.peers.handle_local_change(now);
    }

    /// Sets whether this machine is on a metered link, where it relays for nobody.
    pub(crate) fn handle_metered(
        &mut self,
        is_metered: bool,
        transport: &mut Transport,
        now: Instant,
    ) {
        self.relay.set_metered(is_metered, transport, now);
        self.link_states.handle_change(&mut transport.peers, now);
        steps::wake_connected(transport, |_| true);
    }

    /// Passes the prober's changes to the parts that advertise them. Call it after each input
    /// of the prober.
    pub(crate) fn route_changes(&mut self, context: &mut Context<'_>, now: Instant) {
        let changes = self.prober.take_changes();
        if changes.link_state {
            self.link_states
                .handle_change(&mut context.transport.peers, now);
        }
        if changes.public_ip {
            // Our NAT has lost its mappings, and those of our peers expect the old address.
            self.calls.handle_move(now);
            for peer in context.transport.peers.matching_mut(Peer::is_connected) {
                peer.paths.handle_local_change(now);
            }
        }
        if changes.address_record {
            self.discovery
                .handle_addresses(self.prober.reachability(), context, now);
        }
    }

    /// Passes an address record that discovery has opened to the discovered peers.
    pub(crate) fn route_record(&mut self, opened: Opened, context: &mut Context<'_>, now: Instant) {
        match opened {
            Ok(record) => self.discovered.handle_record(
                &record,
                &mut self.roster,
                &self.connections,
                context,
                now,
            ),
            Err(reason) => context.transport.count_drop(reason),
        }
    }

    /// Handles an event from the DHT.
    pub(crate) fn handle_dht(&mut self, event: DhtEvent, context: &mut Context<'_>, now: Instant) {
        let reachability = self.prober.reachability();
        let topology = self.link_states.topology();
        let situation = self.discovery.situation(reachability, topology);
        match &event {
            DhtEvent::Observed { node, address } => {
                return self.handle_observation((*node).into(), (*address).into(), context, now);
            }
            DhtEvent::Value { seed, bytes } => {
                let puncher = &mut self.puncher;
                self.calls
                    .handle_value(*seed, bytes, situation, puncher, context, now);
            }
            DhtEvent::Confirmed { tag, ip } => {
                self.calls
                    .meetings
                    .handle_confirmed(*tag, (*ip).into(), now);
            }
            DhtEvent::State(state) if state.is_entered && !situation.has_dht => {
                self.calls.handle_move(now);
            }
            DhtEvent::State(_)
            | DhtEvent::Peers(_)
            | DhtEvent::Put { .. }
            | DhtEvent::Got { .. } => {}
        }

        if let Some(opened) = self.discovery.handle_dht(event, reachability, context, now) {
            self.route_record(opened, context, now);
        }
    }

    /// Handles a report of our address from a STUN server or a DHT node.
    pub(crate) fn handle_observation(
        &mut self,
        server: SocketAddr,
        observed: SocketAddr,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.streams.note_answer(server.into());
        self.prober
            .handle_server_report(server, observed, context, now);
        self.route_changes(context, now);
    }

    pub(crate) fn handle_knock_answer(
        &mut self,
        bytes: &[u8],
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let peers = &mut context.transport.peers;
        if self.discovery.knocks.is_answer(bytes) {
            knocks::handle_answer(remote, peers, now);
        } else {
            self.calls
                .meetings
                .handle_response(bytes, remote, peers, now);
        }
    }

    /// The machine may be in another network now.
    pub(crate) fn handle_move(&mut self, context: &mut Context<'_>, now: Instant) {
        self.calls.handle_move(now);
        self.discovery
            .restart(self.prober.reachability(), context, now);
    }

    /// Handles a response. If it answers one of our initiations, carry out the outputs, and then
    /// pass the result to [`Parts::finish_handshake`].
    pub(crate) fn handle_response(
        &mut self,
        response: &Response<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<Answered> {
        let answered =
            initiator::read_response(response, remote, &mut self.sessions, context.transport);
        let answered = answered
            .map_err(|reason| context.transport.count_drop(reason))
            .ok()?;
        self.prober
            .handle_member_report(answered.node, remote, answered.observed(), context, now);
        self.route_changes(context, now);
        Some(answered)
    }

    /// Installs the session of an initiation that a peer has answered, unless one of us refuses it.
    pub(crate) fn finish_handshake(
        &mut self,
        answered: Answered,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if let Some((node, remote)) =
            self.initiator
                .finish(answered, &mut self.sessions, context, now)
        {
            self.established(node, remote, context.transport, now);
        }
    }

    /// Handles an authenticated datagram of a session. Returns the peer that the session belongs
    /// to.
    pub(crate) fn session_used(
        &mut self,
        index: u32,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<NodeId> {
        let used = self.sessions.handle_datagram(index, remote, context, now);
        let (node, is_first) = used
            .map_err(|reason| context.transport.count_drop(reason))
            .ok()?;
        if is_first {
            self.established(node, remote, context.transport, now);
        }
        Some(node)
    }

    fn established(
        &mut self,
        node: NodeId,
        remote: Remote,
        transport: &mut Transport,
        now: Instant,
    ) {
        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        peer.last_meeting = None;
        let (path, is_new) = session::establish(peer, remote, now);
        if let Some(observed) = self.circuits.take_stranger(remote) {
            peer.paths.handle_observed(&observed);
        }
        if path.is_some() {
            relay::handle_moved(node, self.prober.reachability(), transport, now);
            self.link_states.handle_change(&mut transport.peers, now);
        }
        transport.push(PeeringOutput::Established { node, path, is_new });
        self.staging.release(node, transport);
        transport.push(PeeringOutput::Ready(node));
    }

    /// Ends all sessions with a peer. If one is still wanted, starts a new handshake.
    pub(crate) fn disconnect(&mut self, node: NodeId, transport: &mut Transport, now: Instant) {
        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        self.sessions.close_all(peer);
        peer.paths.handle_close();
        peer.start_handshake(now);
        transport.push(PeeringOutput::TablesChanged);
        self.link_changed(node, transport, now);
        transport.push(PeeringOutput::Disconnected(node));
    }

    /// Drops all state of a node that is no longer a peer.
    pub(crate) fn forget_peer(&mut self, node: &NodeId, transport: &mut Transport, now: Instant) {
        self.roster.forget_dormant(node);
        self.remove_peer(node, transport, now);
    }

    pub(super) fn remove_peer(&mut self, node: &NodeId, transport: &mut Transport, now: Instant) {
        let Some(mut peer) = transport.peers.remove(node) else {
            return;
        };
        self.sessions.forget(&mut peer);
        self.staging.forget(peer, transport);
        transport.push(PeeringOutput::PeersChanged);
        circuit::close_all_to(node, transport, now);
        self.link_changed(*node, transport, now);
        transport.push(PeeringOutput::Removed(*node));
    }

    /// A stream was closed.
    pub(crate) fn handle_stream_closed(
        &mut self,
        number: u32,
        transport: &mut Transport,
        now: Instant,
    ) {
        for node in self.streams.handle_closed(number, &mut transport.peers) {
            self.path_gone(node, transport, now);
        }
    }

    /// The machine reaches the internet in another way now. Gives up the paths that are no longer
    /// allowed.
    pub(crate) fn handle_uplink_change(
        &mut self,
        is_allowed: &dyn Fn(Remote) -> bool,
        transport: &mut Transport,
        now: Instant,
    ) {
        let mut cut_off = vec![];
        for peer in transport.peers.matching_mut(Peer::is_connected) {
            peer.paths.forget_trials(now);
            let used = peer.paths.alternatives().chain(peer.paths.primary());
            for remote in used.filter(|it| !is_allowed(*it)).collect::<Vec<_>>() {
                cut_off.extend(peer.paths.handle_gone(remote).then_some(peer.node));
            }
        }
        for node in cut_off {
            self.path_gone(node, transport, now);
        }
    }

    /// The primary path to a peer no longer exists.
    fn path_gone(&mut self, node: NodeId, transport: &mut Transport, now: Instant) {
        transport.push(PeeringOutput::TablesChanged);
        if let Some(peer) = transport.peers.get_mut(&node) {
            peer.reconnect(now);
        }
        self.link_changed(node, transport, now);
    }

    /// We may have gained or lost the direct path to a node.
    pub(super) fn link_changed(&mut self, node: NodeId, transport: &mut Transport, now: Instant) {
        if transport.peers.direct_remote(&node).is_none() {
            self.prober.forget_observer(&node);
            circuit::close_all_via(node, transport, now);
        }
        self.link_states.handle_change(&mut transport.peers, now);
    }

    pub(super) fn path_moved(
        &mut self,
        node: NodeId,
        remote: Remote,
        transport: &mut Transport,
        now: Instant,
    ) {
        transport.push(PeeringOutput::Moved(node, remote));
        self.link_changed(node, transport, now);
        relay::handle_moved(node, self.prober.reachability(), transport, now);
        self.staging.release(node, transport);
    }

    /// Handles a ping: answers it, unless its answer would come from a port that is only for
    /// measurements, or from a backup uplink that we do not need.
    pub(crate) fn handle_ping(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let peer = context.transport.peers.get(&node);
        if !is_for_tests(remote) && peer.is_some_and(|peer| peer.paths.answers_on(remote)) {
            let terms = self.terms_for(&node, context);
            let pong = context
                .directory
                .pong_to(&node, token, remote.candidate(), terms);
            context.transport.send(&node, &pong, Some(remote));
            // Behind a NAT, our own probes must go on: their answers show a new public address.
            if !self.reachability().profile.translates
                && let Some(peer) = context.transport.peers.get_mut(&node)
            {
                peer.paths.handle_peer_probe(remote, now);
            }
            punching::handle_ping(node, remote, &mut context.transport.peers, now);
            self.prober.handle_ping(node, token, remote, context, now);
            self.route_changes(context, now);
        }
        self.keepalive.handle_ping(token, remote, now);
    }

    fn terms_for(&self, node: &NodeId, context: &Context<'_>) -> PathTerms {
        let transport = &*context.transport;
        let stream = if transport.is_stream_forced {
            Some(StreamRequest::Forced)
        } else {
            transport
                .peers
                .get(node)
                .and_then(|peer| peer.paths.stream_request())
        };
        PathTerms {
            accepts_shaping: self.shaping.is_enabled(),
            is_metered: context.directory.is_metered(&context.own),
            stream,
        }
    }

    /// Handles a pong. Returns false if it belongs to a measurement of our NAT or to hole punching.
    /// Otherwise, carry out the outputs, and then call [`Parts::handle_answer_on_path`].
    pub(crate) fn handle_pong(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        observed: Option<Candidate>,
        context: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        self.streams.note_answer(remote);
        let was_sampling = self.prober.sampler.deadline().is_some();
        let is_measured = self
            .prober
            .handle_pong(node, token, remote, observed, context, now)
            || punching::handle_pong(node, token, remote, &mut context.transport.peers, now)
            || self.keepalive.handle_pong(token, remote, observed, now);
        if !is_measured {
            self.prober
                .handle_member_report(node, remote, observed, context, now);
        }
        if was_sampling && self.prober.sampler.deadline().is_none() {
            punching::handle_sampled(&mut context.transport.peers, now);
        }
        self.route_changes(context, now);
        !is_measured
    }

    /// Handles a pong that answers a ping of the user or a probe of a path.
    pub(crate) fn handle_answer_on_path(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        transport: &mut Transport,
        now: Instant,
    ) {
        if self.pings.handle_pong(node, token, remote, transport, now) {
            return;
        }
        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        if peer.paths.handle_pong(token, remote, now) == Some(true) {
            self.path_moved(node, remote, transport, now);
        }
    }

    /// Handles any other message about sessions or paths.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the Node lists all messages"
    )]
    pub(crate) fn handle_message(
        &mut self,
        node: NodeId,
        message: Message,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let transport = &mut *context.transport;
        match message {
            Message::Rest { is_agreed } => {
                if connections::handle_rest(node, is_agreed, transport, now) {
                    circuit::close_all_to(&node, transport, now);
                    self.disconnect(node, transport, now);
                }
            }
            Message::CircuitOpen {
                label,
                route,
                origin,
                passed,
            } => {
                let request = CircuitRequest {
                    label,
                    route,
                    origin,
                    passed,
                };
                let is_open = self.connections.is_open_network();
                self.circuits
                    .handle_open(node, &request, is_open, &mut self.relay, context, now);
            }
            Message::CircuitOpened { label, forward } => {
                self.circuits.handle_opened(
                    node,
                    label,
                    forward,
                    self.prober.reachability(),
                    transport,
                    now,
                );
            }
            Message::CircuitClosed { label, reason } => {
                circuit::handle_closed(node, label, reason, &mut self.link_states, transport, now);
            }
            Message::Observed { label, addresses } => self
                .circuits
                .handle_observed(node, label, addresses, transport),
            Message::PunchRequest {
                nonce,
                is_answer,
                level,
                profile,
                candidates,
                public,
                last_port,
            } => {
                let side = Side {
                    profile,
                    candidates,
                    public,
                    predicted: last_port,
                };
                let request = PunchRequest {
                    nonce,
                    is_answer,
                    level,
                    side,
                };
                self.puncher
                    .handle_request(node, request, &mut self.prober, context, now);
            }
            Message::DialBack {
                token,
                port,
                is_same_port,
            } => {
                self.prober
                    .handle_dial_back(node, token, port, is_same_port, remote, context);
            }
            Message::OtherPort { port } => {
                self.prober.sampler.handle_other_port(node, port, remote)
            }
            Message::Measure { token, .. } => {
                transport.send(&node, &Message::Measured { token }, Some(remote))
            }
            Message::Measured { token } => path_mtu::handle_measured(node, token, transport, now),
            Message::EncapsulationKey { key } => {
                secrecy::handle_encapsulation_key(node, &key, context)
            }
            Message::Ciphertext { secret, ciphertext } => {
                secrecy::handle_ciphertext(node, secret, &ciphertext, transport, now);
            }
            Message::Stalled => {
                if let Some(peer) = transport.peers.get_mut(&node) {
                    peer.paths.handle_stall(true, now);
                }
            }
            // No path may use a socket that exists only for measurements.
            Message::Combine if !is_for_tests(remote) => {
                if let Some(peer) = transport.peers.get_mut(&node) {
                    peer.paths.handle_offer(remote, now);
                }
            }
            _ => transport.count_drop(DropReason::Control),
        }
    }
}
