//! Runs the components of peering whose deadlines have come, one step at a time.

use super::{Context, Parts, PeeringOutput};
use crate::circuit::search;
use crate::io::Io;
use crate::steps::{self, Step};
use crate::{path_mtu, roster, secrecy};
use component::{WaitReason, due};
use nat::{Announcement, PROBE_SLACK};
use std::time::Instant;
use wire::NodeId;
use wire::control::Message;

impl Parts {
    /// The next deadline and its reason.
    pub(crate) fn deadline(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<(Instant, WaitReason)> {
        let deadlines = [
            due(self.responder.limiter.deadline(), WaitReason::Handshake),
            due(self.discovered.deadline(), WaitReason::Discovery),
            due(
                self.discovery
                    .deadline(self.prober.reachability(), context, now),
                WaitReason::Discovery,
            ),
            due(self.calls.deadline(), WaitReason::Discovery),
            due(self.prober.deadline(), WaitReason::Reach),
            due(
                self.keepalive.deadline(self.prober.reachability()),
                WaitReason::Reach,
            ),
            due(self.streams.deadline(context), WaitReason::Stream),
            due(self.circuits.deadline(), WaitReason::Circuit),
            due(self.relay.deadline(context.transport), WaitReason::Circuit),
            due(self.pings.deadline(), WaitReason::Ping),
            due(self.connections.deadline(), WaitReason::ConnectionManager),
            steps::next_of_peers(
                &self.sessions,
                self.link_states.topology(),
                context.transport,
                now,
            ),
            due(self.puncher.deadline(), WaitReason::Punch),
            due(self.mtu.deadline(), WaitReason::Mtu),
            due(self.link_states.deadline(), WaitReason::LinkState),
        ];
        deadlines.into_iter().flatten().min_by_key(|(at, _)| *at)
    }

    /// Does the next step of the work that is due. Returns whether there is another one: carry out
    /// the outputs, then call this again.
    pub(crate) fn handle_timeout(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        // `steps` is a stack, so steps are pushed in reverse order. Those that a step adds run
        // before the rest of the round.
        if self.steps.is_empty() {
            self.steps.extend(steps::ROUND.into_iter().rev());
        }
        let Some(step) = self.steps.pop() else {
            return false;
        };

        let reachability = self.prober.reachability();
        let topology = self.link_states.topology();
        match step {
            Step::Limiter => self.responder.handle_timeout(context, now),
            Step::Discovery => {
                for node in self.discovered.take_expired(context.members, now) {
                    self.forget_peer(&node, context.transport, now);
                }
                self.discovered.retain_peers(&context.transport.peers);
                self.discovery.handle_timeout(
                    &self.discovered,
                    self.prober.reachability(),
                    self.link_states.topology(),
                    context,
                    now,
                );
            }
            Step::Calls => {
                let situation = self.discovery.situation(reachability, topology);
                self.calls
                    .handle_timeout(situation, &mut self.puncher, context, now);
            }
            Step::Reachability => {
                self.prober.handle_timeout(topology, context, now);
                self.route_changes(context, now);
            }
            Step::Keepalive => {
                if let Some(interval) =
                    self.keepalive
                        .handle_timeout(reachability, topology, context, now)
                {
                    self.roster
                        .set_idle_interval(interval, &mut context.transport.peers);
                }
            }
            Step::Streams => self.run_streams(context, now),
            Step::Circuits => {
                self.circuits
                    .handle_timeout(&mut self.link_states, context.transport, now);
                self.relay.handle_timeout(context.transport, now);
            }
            Step::Pings => self.pings.handle_timeout(context, now),
            Step::Connections => self.run_connections(context, now),
            Step::Peers => {
                steps::wake_used(context.transport);
                let due = context.transport.peers.take_due(PROBE_SLACK, now);
                self.steps.extend(due.into_iter().rev().map(Step::Sessions));
            }
            Step::Sessions(node) => {
                self.sessions.handle_timeout(node, context.transport, now);
                self.staging.handle_timeout(node, context.transport, now);
                secrecy::exchange_if_due(node, self.sessions.rekey_after, context, now);
                self.steps.extend([Step::Connect(node), Step::Paths(node)]);
            }
            Step::Paths(node) => self.run_paths(node, context, now),
            Step::Connect(node) => {
                path_mtu::probe_if_due(node, context.transport, now);
                let is_metered = [node, context.own]
                    .iter()
                    .any(|end| context.directory.is_metered(end));
                self.shaping
                    .review(node, is_metered, context.transport, now);
                self.initiator.handle_timeout(
                    node,
                    &mut self.sessions,
                    self.link_states.topology(),
                    &mut self.discovery.knocks,
                    context,
                    now,
                );
                self.ensure_circuit(node, context, now);
                self.puncher.advance(
                    node,
                    &mut self.prober,
                    self.link_states.topology(),
                    context,
                    now,
                );
            }
            Step::PunchSockets => self.puncher.handle_timeout(context.transport, now),
            Step::InterfaceMtu => self.mtu.handle_timeout(context.transport, now),
            Step::LinkState => {
                let is_hop = self.relay.is_enabled();
                self.link_states.handle_timeout(
                    is_hop,
                    &self.connections,
                    reachability,
                    context,
                    now,
                );
            }
        }

        !self.steps.is_empty()
    }

    fn run_connections(&mut self, context: &mut Context<'_>, now: Instant) {
        if self.connections.deadline().is_none_or(|at| now < at) {
            return;
        }

        let (reachability, topology) = (self.prober.reachability(), self.link_states.topology());
        let kept = self
            .connections
            .choose(&self.vwires, reachability, topology, context, now);
        for node in &kept {
            if !context.transport.peers.contains_key(node) {
                self.roster.handle_demand(*node, context, now);
            }
        }
        self.connections.keep(&kept, context, now);

        for node in roster::surplus_peers(context, now) {
            if let Some(peer) = context.transport.peers.get_mut(&node) {
                self.roster.keep_dormant(peer, context.members);
            }
            self.remove_peer(&node, context.transport, now);
        }
    }

    fn run_streams(&mut self, context: &mut Context<'_>, now: Instant) {
        for number in self.streams.take_unused(&context.transport.peers, now) {
            context.transport.emit(Io::CloseStream(number));
            self.handle_stream_closed(number, context.transport, now);
        }
        let advertised = |node: &NodeId| self.link_states.topology().state(node)?.stream_port;
        let port_of =
            |node: &NodeId| advertised(node).or_else(|| self.discovered.stream_port(node));
        self.streams
            .handle_timeout(port_of, self.link_states.topology(), context, now);
    }

    /// Carries out the next action for the paths to a peer.
    fn run_paths(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };
        // A lighthouse that drops its sessions under load must then make all of them again.
        peer.paths.backs_off = context.members.is_large();
        let traffic = peer.shared.traffic();
        match peer.paths.poll_output(traffic, now) {
            nat::Output::Probe(token, remote) => context.ping(&node, token, Some(remote)),
            nat::Output::Announce(Announcement::Stalled, to) => {
                context.transport.send(&node, &Message::Stalled, Some(to))
            }
            nat::Output::Announce(Announcement::Combine, to) => {
                context.transport.send(&node, &Message::Combine, Some(to))
            }
            nat::Output::Promoted(remote) => self.path_moved(node, remote, context.transport, now),
            nat::Output::NeedStream => {
                let topology = self.link_states.topology();
                self.streams
                    .dial_for_trial(node, self.prober.reachability(), topology, context);
            }
            nat::Output::Suspect => {
                search::probe_first_hop(node, context.transport, now);
                self.ensure_circuit(node, context, now);
                context.transport.push(PeeringOutput::Suspect(node));
            }
            nat::Output::Lost => {
                peer.start_handshake(now);
                context.transport.push(PeeringOutput::TablesChanged);
                self.link_changed(node, context.transport, now);
                context.transport.push(PeeringOutput::Lost(node));
            }
            nat::Output::Wait => {
                if peer.paths.is_resting(traffic) {
                    peer.shared.watch.arm(&context.transport.traffic_alarm);
                }
                return;
            }
        }

        self.steps.push(Step::Paths(node));
    }

    fn ensure_circuit(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let needed = search::route_if_due(node, &mut self.link_states, context.transport, now);
        if let Some(route) = needed
            .or_else(|| search::detour_if_due(node, &self.link_states, context.transport, now))
        {
            self.circuits.open(node, route, context, now);
        }
    }
}
