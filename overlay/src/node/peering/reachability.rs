//! Finds out how other nodes can reach us.
//!
//! Each pong from a node with a direct path contains the address at which that node sees us. Members also test on our
//! behalf whether a datagram from another port of theirs arrives. If this works for two members in different networks,
//! we are an anchor. Before a hard punch, `samples` measures which ports our NAT assigns to fresh sockets, so that
//! the peer can predict the next ones.

mod samples;

use super::punching::PUNCH_FIRST;
use super::{Context, Peering, PeeringOutput};
use crate::limits::{ANCHOR_LIFE, DIAL_BACK_INTERVAL, DIAL_BACK_TIME, DIAL_BACKS_MAX};
use nat::{DialBack, Observations, Observer, Remote, Side, SocketId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;
use wire::address::{BlockSize, is_private};
use wire::control::Message;
use wire::{Candidate, Dependence, NatProfile, NodeId, Ports, Revision};

/// Hosts in the same block are probably on the same network segment.
const SEGMENT: BlockSize = BlockSize::new(24, 64);
/// Addresses in the same block may belong to the same operator.
const OPERATOR: BlockSize = BlockSize::new(16, 32);

/// Observations of our own reachability.
#[derive(Debug, Default)]
pub(in crate::node) struct Reachability {
    /// Our external addresses, as other nodes report them.
    pub(in crate::node) seen: Observations,
    /// The latest address that each member reported.
    pub(in crate::node) observed_by: BTreeMap<NodeId, SocketAddr>,
    /// The NAT in front of us.
    pub(in crate::node) profile: NatProfile,
    /// Whether members in two different networks could dial us.
    pub(in crate::node) is_anchor: bool,
    /// TCP port on which we accept datagrams in WebSockets.
    pub(super) stream_port: Option<u16>,
    /// UDP port of [`SocketId::TEST`].
    pub(super) test_port: u16,
    /// Whether IPv6 is switched off on this host.
    pub(in crate::node) is_ipv4_only: bool,
    /// Addresses that we advertise.
    pub(super) advertised: Vec<Candidate>,
    /// Addresses of the machine's own interfaces.
    pub(super) local: Vec<Candidate>,
    /// External addresses that a router forwards to us.
    pub(in crate::node) mapped: Vec<Candidate>,
    /// Members whose dial-back arrived, with their address and the time.
    dialled: BTreeMap<NodeId, (IpAddr, Instant)>,
    /// Members that we have asked to dial back, by the token that we expect.
    asked: BTreeMap<u64, (NodeId, Instant)>,
    last_asked: BTreeMap<NodeId, Instant>,
    /// When to ask the next member.
    next_ask: Option<Instant>,
    /// Other ports of members, and when we last sent to them.
    other_ports: BTreeMap<NodeId, (SocketAddr, Option<Instant>)>,
    /// Pings from fresh sockets that wait for an answer, by token.
    samples: BTreeMap<u64, (SocketId, SocketAddr)>,
    sampling: Option<(u16, Instant)>,
}

impl Reachability {
    /// Only our own test port is known.
    pub(super) fn new(test_port: u16) -> Self {
        Self { test_port, ..Self::default() }
    }
}

impl Peering {
    /// Updates the addresses of this machine's interfaces. Call it whenever they may have changed.
    pub(in crate::node) fn handle_candidates(
        &mut self,
        candidates: Vec<Candidate>,
        context: &Context<'_>,
        now: Instant,
    ) {
        if candidates != self.reachability.local {
            self.reachability.seen.handle_local_change();
            self.reachability.profile = NatProfile::default();
            self.reachability.local = candidates;
            self.restart_punching(now);
            self.restart_keepalive(now);
            self.restart_discovery(context, now);
        }
        self.reach_changed(context, now);
        self.push(PeeringOutput::AddressesChanged);
        for peer in self.peers.values_mut() {
            peer.paths.handle_local_change(now);
            peer.path_mtu.handle_local_change(now);
            if !peer.is_connected() {
                peer.retry_now(now);
            }
        }
    }

    /// Handles a node's report of our address.
    pub(in crate::node) fn take_observation(
        &mut self,
        node: NodeId,
        remote: Remote,
        observed: Option<Candidate>,
        context: &Context<'_>,
        now: Instant,
    ) {
        let (Remote::Udp { socket, address }, Some(observed)) = (remote, observed) else { return };
        let observed = observed.socket_address();
        // A neighbour in the same private network cannot tell how we look from outside.
        if context.is_inside(observed) || (is_private(address.ip()) && is_private(observed.ip())) {
            return;
        }
        // A host with several addresses has several sockets on the main port.
        let is_main_port = socket == SocketId::MAIN || self.is_local(observed);
        if is_main_port && self.reachability.observed_by.insert(node, observed).is_none() {
            // The node can be asked to dial back now.
            self.reachability.next_ask = Some(now);
        }
        self.reachability.seen.insert(Observer::Member(node), address, socket, observed, now);
        self.reach_changed(context, now);
    }

    /// Handles a report of our address from a STUN server or a DHT node.
    pub(in crate::node) fn handle_observation(
        &mut self,
        server: SocketAddr,
        observed: SocketAddr,
        context: &Context<'_>,
        now: Instant,
    ) {
        let members = self.reachability.observed_by.len();
        // Servers count only while too few members have reported.
        if members < 2 && !context.is_inside(observed) {
            self.reachability.seen.insert(Observer::Server(server), server, SocketId::MAIN, observed, now);
            self.reach_changed(context, now);
        }
    }

    /// Sets the external addresses that a router forwards to us.
    pub(in crate::node) fn handle_port_mapping(
        &mut self,
        external: Vec<Candidate>,
        context: &Context<'_>,
        now: Instant,
    ) {
        self.reachability.mapped = external;
        self.reach_changed(context, now);
    }

    /// Sets whether IPv6 is switched off on this host. Other nodes then do not use our IPv6 mesh address.
    pub(in crate::node) fn handle_ipv4_only(&mut self, is_ipv4_only: bool, now: Instant) {
        self.reachability.is_ipv4_only = is_ipv4_only;
        self.links_changed(now);
    }

    /// Sets the TCP port on which this host accepts datagrams in WebSockets.
    pub(in crate::node) fn handle_stream_port(&mut self, port: Option<u16>, now: Instant) {
        self.reachability.stream_port = port;
        self.links_changed(now);
    }

    /// Updates the NAT profile and the candidates that we advertise.
    fn reach_changed(&mut self, context: &Context<'_>, now: Instant) {
        let local: Vec<SocketAddr> = self.reachability.local.iter().map(Candidate::socket_address).collect();
        let mut profile = self.reachability.seen.profile(&local, now);
        if !profile.translates && self.reachability.observed_by.values().any(|seen| self.is_local(*seen)) {
            // Our address is not translated, so there is no mapping that could depend on the destination.
            profile.mapping = Dependence::EndpointIndependent;
        }
        let known = self.reachability.profile;
        if profile.mapping == Dependence::Unknown && profile.translates == known.translates {
            // It is probably the same NAT. Its mapping was measured through other ports of members, which is done
            // rarely.
            profile.mapping = known.mapping;
        }
        if profile.ports == Ports::Unknown && profile.mapping == known.mapping {
            // The measurement with fresh sockets has expired, but the NAT is the same. Do not advertise the change.
            profile.ports = known.ports;
        }
        if profile != known {
            self.reachability.profile = profile;
            self.links_changed(now);
        }
        let candidates = self.all_candidates(context, now);
        if candidates != self.reachability.advertised {
            self.reachability.advertised = candidates;
            self.push(PeeringOutput::AddressesChanged);
        }
        self.note_reach(context, now);
    }

    /// Whether an address is one of the host's own, with our main port.
    fn is_local(&self, address: SocketAddr) -> bool {
        self.reachability.local.iter().any(|local| local.socket_address() == address)
    }

    /// Addresses where we may be reachable: first those mapped by a router, then those seen from outside, then local
    /// ones.
    pub(super) fn all_candidates(&self, context: &Context<'_>, now: Instant) -> Vec<Candidate> {
        let mut all: Vec<Candidate> = Vec::new();
        let seen = self.reachability.seen.reflexive(now);
        for candidate in self.reachability.mapped.iter().chain(&seen).chain(&self.reachability.local) {
            if !all.contains(candidate) && !context.is_inside(candidate.socket_address()) {
                all.push(*candidate);
            }
        }
        all.truncate(wire::record::CANDIDATES_MAX);
        all
    }

    /// The description of our side in a punch request.
    pub(super) fn own_side(&self, context: &Context<'_>, now: Instant) -> Side {
        let mut candidates = self.all_candidates(context, now);
        for tentative in self.reachability.seen.tentative(now) {
            if !candidates.contains(&tentative) && candidates.len() < wire::record::CANDIDATES_MAX {
                candidates.push(tentative);
            }
        }
        let public = self.reachability.seen.public(now);
        let public = public.or_else(|| self.reachability.seen.tentative(now).first().copied());
        Side {
            profile: self.reachability.profile,
            candidates,
            public,
            predicted: self.reachability.seen.predicted(now),
        }
    }

    /// Asks the next members to dial back from another port.
    fn ask_to_dial_back(&mut self, context: &mut Context<'_>, now: Instant) {
        let places = DIAL_BACKS_MAX.saturating_sub(self.reachability.asked.len());
        // This is called often, and a request is seldom due.
        if places == 0 || self.reachability.next_ask.is_none_or(|at| now < at) {
            return;
        }
        let is_due = |node: &&NodeId| {
            self.reachability.last_asked.get(node).is_none_or(|last| now >= *last + DIAL_BACK_INTERVAL)
        };
        let due: Vec<NodeId> = self.reachability.observed_by.keys().filter(is_due).copied().collect();
        let asked: Vec<NodeId> =
            due.iter().filter(|node| self.may_dial_back(node)).take(places).copied().collect();
        if asked.len() < places {
            // The others may soon have a direct path.
            let soon = (asked.len() < due.len()).then_some(now + DIAL_BACK_TIME);
            let later = self.reachability.last_asked.values().map(|at| *at + DIAL_BACK_INTERVAL);
            let own = (!asked.is_empty()).then_some(now + DIAL_BACK_INTERVAL);
            self.reachability.next_ask = later.filter(|at| now < *at).chain(soon).chain(own).min();
        }
        for node in asked {
            self.reachability.last_asked.insert(node, now);
            let Some(observed) = self.reachability.observed_by.get(&node).copied() else { continue };
            let token = context.random.u64();
            self.reachability.asked.insert(token, (node, now));
            self.send(&node, &Message::DialBack { token, port: observed.port(), is_same_port: false }, None);
        }
    }

    /// Whether a dial-back from a node tells us anything about our NAT. If the node's own NAT uses a different port for
    /// each destination, we do not know where its datagram comes from: it may be a port that our NAT lets through
    /// because we have sent a punch there.
    fn may_dial_back(&self, node: &NodeId) -> bool {
        let has_known_ports = self.links.topology.state(node).is_some_and(|state| {
            !state.profile.translates || state.profile.mapping == Dependence::EndpointIndependent
        });
        let remote = self.peers.straight_remote(node).and_then(|remote| remote.address());
        let is_let_in = self.reachability.other_ports.get(node).is_some_and(|(_, asked)| asked.is_some());
        !is_let_in && has_known_ports && remote.is_some_and(|remote| !self.is_neighbour(remote.ip()))
    }

    /// Whether a node is on our side of the NAT. It can reach us, but that says nothing about nodes outside.
    fn is_neighbour(&self, ip: IpAddr) -> bool {
        self.reachability
            .local
            .iter()
            .any(|own| SEGMENT.block_of(own.socket_address().ip()) == SEGMENT.block_of(ip))
    }

    /// Forgets the reports of a node that we no longer have a direct path to.
    pub(super) fn forget_observer(&mut self, node: &NodeId) {
        self.reachability.last_asked.remove(node);
        self.reachability.other_ports.remove(node);
        self.reachability.observed_by.remove(node);
    }

    /// Handles a peer's request to dial back. The peer chooses only the port; the datagram goes to the IP address at
    /// which we see it.
    pub(super) fn handle_dial_back(
        &mut self,
        node: NodeId,
        token: u64,
        port: u16,
        is_same_port: bool,
        remote: Remote,
        context: &Context<'_>,
    ) {
        let Some(address) = remote.address() else { return };
        if is_for_tests(remote) {
            // The request arrived at our test port. The peer wants to know how we see it from there.
            return self.send(
                &node,
                &context.directory.pong_to(&node, token, remote.candidate()),
                Some(remote),
            );
        }
        let socket = if is_same_port { SocketId::MAIN } else { SocketId::TEST };
        let address = SocketAddr::new(address.ip(), port);
        let to = Remote::Udp { socket, address };
        self.send(&node, &context.directory.ping_to(&node, token), Some(to));
        // Behind a NAT, the external number of our test port is unknown.
        if socket == SocketId::TEST
            && !self.reachability.profile.translates
            && self.revision_with(&node) >= Revision::THIRD
        {
            self.send(&node, &Message::OtherPort { port: self.reachability.test_port }, Some(remote));
        }
    }

    /// Handles a ping, which may be a dial-back that we have requested.
    pub(super) fn note_dial_back(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        context: &Context<'_>,
        now: Instant,
    ) {
        let Some((asked, _)) = self.reachability.asked.get(&token) else { return };
        if let (true, Some(address)) = (*asked == node, remote.address()) {
            self.reachability.asked.remove(&token);
            self.reachability.dialled.insert(node, (address.ip(), now));
            self.reachability.seen.handle_dial_back(DialBack::OtherPort, true, now);
            self.judge_anchor(now);
            self.reach_changed(context, now);
        }
    }

    fn judge_anchor(&mut self, now: Instant) {
        self.reachability.dialled.retain(|_, (_, at)| now < *at + ANCHOR_LIFE);
        let networks: BTreeSet<IpAddr> =
            self.reachability.dialled.values().map(|(ip, _)| OPERATOR.block_of(*ip)).collect();
        let is_anchor = networks.len() >= 2;
        if is_anchor != self.reachability.is_anchor {
            self.reachability.is_anchor = is_anchor;
            self.links_changed(now);
        }
    }

    pub(super) fn run_reach_timers(&mut self, context: &mut Context<'_>, now: Instant) {
        if self.reachability.sampling.is_some_and(|(_, until)| now >= until) {
            self.end_sampling();
        }
        let is_late = |(_, at): &(NodeId, Instant)| now >= *at + DIAL_BACK_TIME;
        if self.reachability.asked.values().any(is_late) {
            self.reachability.asked.retain(|_, entry| !is_late(entry));
            self.reachability.seen.handle_dial_back(DialBack::OtherPort, false, now);
            self.judge_anchor(now);
            self.reach_changed(context, now);
        }
        self.ask_to_dial_back(context, now);
    }

    pub(super) fn reach_deadline(&self) -> Option<Instant> {
        let sampling = self.reachability.sampling.map(|(_, until)| until);
        let asked = self.reachability.asked.values().map(|(_, at)| *at + DIAL_BACK_TIME).min();
        // If the maximum number of requests is in progress, wait for one of them to finish.
        let may_ask = self.reachability.asked.len() < DIAL_BACKS_MAX;
        let again = self.reachability.next_ask.filter(|_| may_ask);
        [sampling, asked, again].into_iter().flatten().min()
    }
}

/// Whether a remote belongs to a socket that is used only for measurements. To other nodes it looks like another port
/// of ours, and no path may use it.
pub(super) fn is_for_tests(remote: Remote) -> bool {
    matches!(remote, Remote::Udp { socket, .. } if socket != SocketId::MAIN && socket.0 < PUNCH_FIRST)
}
