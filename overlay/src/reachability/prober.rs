//! Collects the reports of our address, and asks members to dial back.

use super::{OPERATOR, Reachability, is_for_tests};
use crate::limits::{
    ANCHOR_LIFE, DIAL_BACK_HURRY, DIAL_BACK_INTERVAL, DIAL_BACK_TIME, DIAL_BACKS_MAX,
};
use crate::peer::Peer;
use crate::peers::Peers;
use crate::reachability::samples::Sampler;
use crate::{Context, PeeringOutput};
use directory::PathTerms;
use nat::{Observer, Remote, SocketId, Topology};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;
use wire::address::is_local;
use wire::control::Message;
use wire::{Candidate, Dependence, NatProfile, NodeId, Ports};

/// Finds out how other nodes can reach us.
#[derive(Default)]
pub(crate) struct Prober {
    reachability: Reachability,
    changes: Changes,
    pub(crate) sampler: Sampler,
    /// The IP address on which the observers agreed after the latest report of a server.
    public_ip: Option<IpAddr>,
    /// UDP port of [`SocketId::TEST`].
    test_port: u16,
    /// Members whose dial-back arrived, with their address and the time.
    dialled: BTreeMap<NodeId, (IpAddr, Instant)>,
    /// Members that we have asked to dial back, and until when we wait, by the token that we expect.
    asked: BTreeMap<u64, (NodeId, Instant)>,
    last_asked: BTreeMap<NodeId, Instant>,
    /// When to ask the next member.
    next_ask: Option<Instant>,
    /// Until then, a new member may become able to dial back. Later requests wait for a poll.
    hurry_until: Option<Instant>,
}

/// The records that may be outdated after an input.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) link_state: bool,
    pub(crate) address_record: bool,
    /// Whether the servers see us at another IP address than before.
    pub(crate) public_ip: bool,
}

impl Prober {
    pub(crate) fn new(test_port: u16) -> Self {
        Self {
            test_port,
            ..Self::default()
        }
    }

    pub(crate) fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    /// Returns the changes since the last call. Call it after each input.
    pub(crate) fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    /// Sets the addresses of this machine's interfaces, and returns whether they have changed. Call
    /// [`Self::update`] next.
    pub(crate) fn set_local(&mut self, candidates: Vec<Candidate>) -> bool {
        let is_changed = candidates != self.reachability.local;
        if is_changed {
            self.reachability.seen.handle_local_change();
            self.reachability.profile = NatProfile::default();
            self.reachability.local = candidates;
            self.public_ip = None;
        }
        is_changed
    }

    /// Handles a node's report of our address.
    pub(crate) fn handle_member_report(
        &mut self,
        node: NodeId,
        remote: Remote,
        observed: Option<Candidate>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.reachability.note_contact();
        let (Remote::Udp { socket, address }, Some(observed)) = (remote, observed) else {
            return;
        };

        let observed = observed.socket_address();
        // A neighbour in the same private network cannot tell how we look from outside. An uplink
        // may have another NAT.
        if socket.is_uplink()
            || context.is_inside(observed)
            || (is_local(address.ip()) && is_local(observed.ip()))
        {
            return;
        }

        // A host with several addresses has several sockets on the main port.
        let is_main_port = socket == SocketId::MAIN || self.reachability.is_local(observed);
        if is_main_port
            && self
                .reachability
                .observed_by
                .insert(node, observed)
                .is_none()
        {
            // The node can be asked to dial back now.
            self.next_ask = Some(now);
            self.hurry_until = Some(now + DIAL_BACK_HURRY);
        }

        self.reachability
            .seen
            .insert(Observer::Member(node), address, socket, observed, now);
        self.update(context, now);
    }

    /// Handles a report of our address from a STUN server or a DHT node.
    pub(crate) fn handle_server_report(
        &mut self,
        server: SocketAddr,
        observed: SocketAddr,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let members = self.reachability.observed_by.len();
        // Servers count only while too few members have reported.
        if members < 2 && !context.is_inside(observed) {
            self.reachability.seen.insert(
                Observer::Server(server),
                server,
                SocketId::MAIN,
                observed,
                now,
            );
            if let Some(public) = self.reachability.seen.public(now) {
                let ip = public.socket_address().ip();
                self.changes.public_ip |= self.public_ip.replace(ip).is_some_and(|old| old != ip);
            }
            self.update(context, now);
        }
    }

    /// Sets the local addresses from which this machine sends to the internet.
    pub(crate) fn handle_sources(&mut self, sources: Vec<Candidate>) {
        self.reachability.sources = sources;
    }

    /// Sets the external addresses that a router forwards to us.
    pub(crate) fn handle_port_mapping(
        &mut self,
        external: Vec<Candidate>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.reachability.mapped = external;
        self.update(context, now);
    }

    /// Sets whether IPv6 is switched off on this host. Other nodes then do not use our IPv6 mesh
    /// address.
    pub(crate) fn handle_ipv4_only(&mut self, is_ipv4_only: bool) {
        self.reachability.is_ipv4_only = is_ipv4_only;
        self.changes.link_state = true;
    }

    /// Sets the TCP port on which this host accepts datagrams in WebSockets.
    pub(crate) fn handle_stream_port(&mut self, port: Option<u16>) {
        self.reachability.stream_port = port;
        self.changes.link_state = true;
    }

    /// Sets whether this node is an anchor.
    pub(crate) fn set_anchor(&mut self, is_anchor: bool) {
        self.reachability.is_anchor = is_anchor;
    }

    /// Updates the NAT profile and the candidates that we advertise.
    pub(crate) fn update(&mut self, context: &mut Context<'_>, now: Instant) {
        let local: Vec<SocketAddr> = self
            .reachability
            .local
            .iter()
            .map(Candidate::socket_address)
            .collect();
        let mut profile = self.reachability.seen.profile(&local, now);
        if !profile.translates
            && self
                .reachability
                .observed_by
                .values()
                .any(|seen| self.reachability.is_local(*seen))
        {
            // Our address is not translated, so there is no mapping that could depend on the
            // destination.
            profile.mapping = Dependence::EndpointIndependent;
        }

        let known = self.reachability.profile;
        if profile.mapping == Dependence::Unknown && profile.translates == known.translates {
            // It is probably the same NAT. Its mapping was measured through other ports of members,
            // which is done rarely.
            profile.mapping = known.mapping;
        }
        if profile.ports == Ports::Unknown && profile.mapping == known.mapping {
            // The measurement with fresh sockets has expired, but the NAT is the same. Do not
            // advertise the change.
            profile.ports = known.ports;
        }
        if profile.filtering == Dependence::Unknown && profile.translates && known.translates {
            // Measuring the mapping has opened the NAT for dial-backs, so they prove nothing. A
            // change would start the hole punching with all relayed peers again.
            profile.filtering = known.filtering;
        }

        if profile != known {
            self.reachability.profile = profile;
            self.changes.link_state = true;
        }

        let candidates = self.reachability.all_candidates(context, now);
        if candidates != self.reachability.advertised {
            self.reachability.advertised = candidates;
            context.transport.push(PeeringOutput::AddressesChanged);
        }
        self.changes.address_record = true;
    }

    /// Asks the next members to dial back from another port.
    fn ask_to_dial_back(&mut self, topology: &Topology, context: &mut Context<'_>, now: Instant) {
        let places = DIAL_BACKS_MAX.saturating_sub(self.asked.len());
        // This is called often, and a request is seldom due.
        if places == 0 || self.next_ask.is_none_or(|at| now < at) {
            return;
        }

        let is_due = |node: &&NodeId| {
            self.last_asked
                .get(node)
                .is_none_or(|last| now >= *last + DIAL_BACK_INTERVAL)
        };
        let due: Vec<NodeId> = self
            .reachability
            .observed_by
            .keys()
            .filter(is_due)
            .copied()
            .collect();
        let may_ask = |node: &&NodeId| self.may_dial_back(node, topology, &context.transport.peers);
        let asked: Vec<NodeId> = due.iter().filter(may_ask).take(places).copied().collect();

        if asked.len() < places {
            // The others may soon have a direct path.
            let soon = (asked.len() < due.len()).then_some(now + DIAL_BACK_TIME);
            let later = self.last_asked.values().map(|at| *at + DIAL_BACK_INTERVAL);
            let own = (!asked.is_empty()).then_some(now + DIAL_BACK_INTERVAL);
            self.next_ask = later.filter(|at| now < *at).chain(soon).chain(own).min();
        }

        for node in asked {
            self.last_asked.insert(node, now);
            let Some(observed) = self.reachability.observed_by.get(&node).copied() else {
                continue;
            };
            let token = context.random.u64();
            // An overloaded lighthouse that missed the answers would lose its place to any anchor.
            let peer = context.transport.peers.get(&node);
            let delay = peer.and_then(Peer::two_round_trips).unwrap_or_default();
            self.asked
                .insert(token, (node, now + DIAL_BACK_TIME + delay));
            let request = Message::DialBack {
                token,
                port: observed.port(),
                is_same_port: false,
            };
            context.transport.send(&node, &request, None);
        }
    }

    /// Whether a dial-back from a node tells us anything about our NAT. If the node's own NAT uses
    /// a different port for each destination, we do not know where its datagram comes from: it may
    /// be a port that our NAT lets through because we have sent a punch there.
    fn may_dial_back(&self, node: &NodeId, topology: &Topology, peers: &Peers) -> bool {
        let has_known_ports = topology.state(node).is_some_and(|state| {
            !state.profile.translates || state.profile.mapping == Dependence::EndpointIndependent
        });
        let remote = peers
            .direct_remote(node)
            .and_then(|remote| remote.address());
        !self.sampler.has_opened_nat_for(node)
            && has_known_ports
            && remote.is_some_and(|remote| !self.reachability.is_neighbour(remote.ip()))
    }

    /// Forgets the reports of a node that we no longer have a direct path to.
    pub(crate) fn forget_observer(&mut self, node: &NodeId) {
        self.last_asked.remove(node);
        self.sampler.forget(node);
        self.reachability.observed_by.remove(node);
    }

    /// Handles a peer's request to dial back. The peer chooses only the port; the datagram goes to
    /// the IP address at which we see it.
    pub(crate) fn handle_dial_back(
        &mut self,
        node: NodeId,
        token: u64,
        port: u16,
        is_same_port: bool,
        remote: Remote,
        context: &mut Context<'_>,
    ) {
        let Some(address) = remote.address() else {
            return;
        };

        if is_for_tests(remote) {
            // The request arrived at our test port. The peer wants to know how we see it from
            // there.
            let pong =
                context
                    .directory
                    .pong_to(&node, token, remote.candidate(), PathTerms::default());
            return context.transport.send(&node, &pong, Some(remote));
        }

        let socket = if is_same_port {
            SocketId::MAIN
        } else {
            SocketId::TEST
        };
        let address = SocketAddr::new(address.ip(), port);
        context.ping(&node, token, Some(Remote::Udp { socket, address }));

        // Behind a NAT, the external number of our test port is unknown.
        if socket == SocketId::TEST && !self.reachability.profile.translates {
            context.transport.send(
                &node,
                &Message::OtherPort {
                    port: self.test_port,
                },
                Some(remote),
            );
        }
    }

    /// Handles a ping, which may be a dial-back that we have requested.
    pub(crate) fn handle_ping(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some((asked, _)) = self.asked.get(&token) else {
            return;
        };
        if let (true, Some(address)) = (*asked == node, remote.address()) {
            self.asked.remove(&token);
            self.dialled.insert(node, (address.ip(), now));
            self.note_dial_back(true, context, now);
        }
    }

    /// Handles a pong. Returns whether it belongs to a measurement.
    pub(crate) fn handle_pong(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        observed: Option<Candidate>,
        context: &mut Context<'_>,
        now: Instant,
    ) -> bool {
        let Some((socket, address)) = self.sampler.samples.remove(&token) else {
            return false;
        };
        if remote != (Remote::Udp { socket, address }) {
            return true;
        }
        if let (SocketId::MAIN, Some(observed)) = (socket, observed) {
            // This is how the node's other port sees us, so it does not replace the address in
            // `observed_by`.
            let observed = observed.socket_address();
            self.reachability
                .seen
                .insert(Observer::Member(node), address, socket, observed, now);
            self.update(context, now);
        } else {
            self.handle_member_report(node, remote, observed, context, now);
        }
        if self.sampler.samples.is_empty() {
            self.sampler.finish(context.transport);
        }
        true
    }

    /// Measures our NAT before a punch, if necessary. Returns whether a measurement is in progress.
    pub(crate) fn sample(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        self.sampler.start(&mut self.reachability, context, now)
    }

    /// Updates our filtering class and whether we are an anchor, after a dial-back has arrived or
    /// timed out.
    fn note_dial_back(&mut self, has_arrived: bool, context: &mut Context<'_>, now: Instant) {
        self.reachability.seen.handle_dial_back(has_arrived, now);
        self.dialled.retain(|_, (_, at)| now < *at + ANCHOR_LIFE);
        let networks: BTreeSet<IpAddr> = self
            .dialled
            .values()
            .map(|(ip, _)| OPERATOR.block_of(*ip))
            .collect();
        let is_anchor = networks.len() >= 2;
        self.changes.link_state |=
            std::mem::replace(&mut self.reachability.is_anchor, is_anchor) != is_anchor;
        self.update(context, now);
    }

    pub(crate) fn handle_timeout(
        &mut self,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if self.sampler.deadline().is_some_and(|until| now >= until) {
            self.sampler.finish(context.transport);
        }
        let is_late = |(_, until): &(NodeId, Instant)| now >= *until;
        if self.asked.values().any(is_late) {
            self.asked.retain(|_, entry| !is_late(entry));
            self.note_dial_back(false, context, now);
        }
        self.ask_to_dial_back(topology, context, now);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let asked = self.asked.values().map(|(_, until)| *until).min();
        // If the maximum number of requests is in progress, wait for one of them to finish.
        let may_ask = self.asked.len() < DIAL_BACKS_MAX;
        let is_hurried = self.next_ask <= self.hurry_until;
        let again = if may_ask && is_hurried {
            self.next_ask
        } else {
            None
        };
        [self.sampler.deadline(), asked, again]
            .into_iter()
            .flatten()
            .min()
    }
}
