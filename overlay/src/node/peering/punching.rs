//! Hole punching: replaces a relayed path with a direct one.
//!
//! ```text
//! relayed ──escalation due──▶ PunchRequest ──▶ peer ──PunchRequest (answer)──▶ both probe at the same time ──▶ pong ──▶ direct
//! ```
//!
//! Punch requests travel through the relayed session, so only the peer itself can make us send probes. Most probes go
//! to addresses at which a hop sees the peer. Other addresses that the peer claims get only a few, because it could
//! name a victim. A node makes at most one hard attempt at a time.
//!
//! * `attempt` sends the probes.
//! * `sockets` opens and closes the sockets for them.

mod attempt;
mod sockets;

pub(super) use sockets::{PUNCH_FIRST, PunchSockets};

use super::{Context, Peering};
use crate::drops::DropReason;
use crate::limits::{CALL_LEAD, CALL_PAUSE, CALL_TIME, RELAYED_BEFORE_HARD};
use crate::node::changes::announced_candidates;
use nat::{Escalation, EscalationLevel, Punch, Side, SocketId, Strategy};
use std::time::{Duration, Instant};
use wire::NodeId;
use wire::control::Message;
use wire::record::CANDIDATES_MAX;

/// State of the search for a direct path to one peer.
#[derive(Default)]
pub(crate) struct Punching {
    pub(crate) escalation: Escalation,
    state: PunchingState,
    relayed_since: Option<(Instant, u64)>,
    /// Bytes of packets exchanged with the peer, at the last check.
    traffic: u64,
    next_call: Option<Instant>,
    /// When to evaluate the NATs of both sides again. This costs more than everything else that we do for a relayed
    /// peer.
    next_look: Option<Instant>,
    /// The socket of a successful attempt, which is in use.
    held: Option<SocketId>,
}

#[derive(Default)]
enum PunchingState {
    #[default]
    Idle,
    /// We have sent a request.
    Called { nonce: u64, since: Instant, level: EscalationLevel, is_hard: bool },
    /// We are measuring our NAT with fresh sockets, and answer the peer's request afterwards.
    Answering { nonce: u64, level: EscalationLevel, theirs: Box<Side>, until: Instant, is_hard: bool },
    /// Both sides send probes.
    Running(Box<Running>),
}

struct Running {
    punch: Punch,
    first_socket: SocketId,
    /// Token of all probes, to recognize the answers.
    token: u64,
    level: EscalationLevel,
    strategy: Strategy,
    begun: Instant,
    next: Instant,
}

/// The content of a peer's punch request, or of its answer to ours.
pub(super) struct Called {
    pub(super) nonce: u64,
    pub(super) is_answer: bool,
    pub(super) level: u8,
    pub(super) side: Side,
}

impl Punching {
    /// The next deadline of the search for a direct path.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        match &self.state {
            PunchingState::Running(running) => Some(running.next),
            PunchingState::Called { since, .. } => Some(*since + CALL_TIME),
            PunchingState::Answering { until, .. } => Some(*until),
            PunchingState::Idle => {
                let (since, _) = self.relayed_since?;
                let is_hard = self.escalation.is_hard();
                let hard = if is_hard { since + RELAYED_BEFORE_HARD } else { since };
                let Some(at) = self.escalation.next_try() else {
                    // No attempt is possible until one side reports a change.
                    return Some(now + CALL_PAUSE);
                };
                let at = at.max(hard).max(self.next_call.unwrap_or(hard));
                // An attempt may be due and still have to wait for another attempt or for traffic, so check again
                // later.
                Some(at.max(now + if is_hard { CALL_PAUSE } else { CALL_PAUSE / 10 }))
            }
        }
    }

    /// Whether a hard attempt is in progress or about to start.
    fn is_hard(&self) -> bool {
        match &self.state {
            PunchingState::Running(running) => running.strategy.is_hard(),
            PunchingState::Called { is_hard, .. } | PunchingState::Answering { is_hard, .. } => *is_hard,
            PunchingState::Idle => false,
        }
    }
}

impl Peering {
    /// Advances the search for a direct path to a peer.
    pub(super) fn run_punching(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        self.run_punch(node, context, now);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let primary = peer.paths.primary();
        let is_relayed = peer.is_connected() && primary.is_some_and(|remote| !remote.is_direct());
        if !is_relayed {
            peer.punching.relayed_since = None;
            peer.punching.next_look = None;
            if matches!(peer.punching.state, PunchingState::Called { .. } | PunchingState::Answering { .. }) {
                // There is a direct path now, or no session to send requests through.
                peer.punching.state = PunchingState::Idle;
            }
            return self.release_held_socket(node, primary, now);
        }
        let (rx, tx) = peer.shared.bytes();
        let traffic = rx.wrapping_add(tx);
        peer.punching.relayed_since.get_or_insert((now, traffic));
        if std::mem::replace(&mut peer.punching.traffic, traffic) != traffic {
            peer.punching.escalation.handle_use();
        }
        match &peer.punching.state {
            PunchingState::Called { since, .. } if now >= *since + CALL_TIME => {
                peer.punching.state = PunchingState::Idle;
                peer.punching.next_call = Some(now + CALL_PAUSE);
            }
            PunchingState::Answering { until, .. } if now >= *until => self.answer_call(node, context, now),
            PunchingState::Idle if peer.punching.next_look.is_none_or(|at| now >= at) => {
                peer.punching.next_look = Some(now + CALL_PAUSE / 10);
                self.call(node, context, now);
            }
            PunchingState::Idle => {}
            PunchingState::Called { .. } | PunchingState::Answering { .. } | PunchingState::Running(_) => {}
        }
    }

    /// Sends a punch request if an attempt is due.
    fn call(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let ours = self.own_side(context, now);
        let theirs = self.side_of(&node, context);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let punching = &mut peer.punching;
        punching.escalation.handle_sides(&ours, &theirs, now);
        let due = punching.escalation.next_try().is_some_and(|at| now >= at);
        if !due || punching.next_call.is_some_and(|at| now < at) {
            return;
        }
        let Some(step) = punching.escalation.step() else { return };
        if step.strategy.is_hard() && !self.may_punch_hard(&node, now) {
            return;
        }
        if self.needs_sample(step.strategy) && self.sample(context, now) {
            // The request follows when the fresh sockets have their answers.
            return;
        }
        let nonce = context.random.u64();
        if let Some(peer) = self.peers.get_mut(&node) {
            let is_hard = step.strategy.is_hard();
            peer.punching.state = PunchingState::Called { nonce, since: now, level: step.level, is_hard };
        }
        self.send_call(node, nonce, false, step.level, context, now);
    }

    fn send_call(
        &mut self,
        node: NodeId,
        nonce: u64,
        is_answer: bool,
        level: EscalationLevel,
        context: &Context<'_>,
        now: Instant,
    ) {
        let Side { profile, candidates, public, predicted } = self.own_side(context, now);
        let level = level.number();
        let call = Message::PunchRequest {
            nonce,
            is_answer,
            level,
            profile,
            candidates,
            public,
            last_port: predicted,
        };
        self.send(&node, &call, None);
    }

    /// The peer's side as its records describe it, before it has sent a request.
    fn side_of(&self, node: &NodeId, context: &Context<'_>) -> Side {
        let (registry, network) = (context.directory.registry(), context.members().id());
        let candidates = announced_candidates(node, &self.peers, registry, &network);
        let profile = self.links.topology.state(node).map(|state| state.profile).unwrap_or_default();
        Side { profile, candidates, public: None, predicted: None }
    }

    /// Whether the strategy depends on measurements with fresh sockets or with other ports of members.
    fn needs_sample(&self, strategy: Strategy) -> bool {
        let profile = self.reachability.profile;
        let moves = match profile.mapping {
            wire::Dependence::EndpointIndependent => false,
            wire::Dependence::Unknown => profile.translates,
            wire::Dependence::AddressDependent | wire::Dependence::AddressAndPortDependent => true,
        };
        moves && !matches!(strategy, Strategy::Hopeless(_))
    }

    fn may_punch_hard(&self, node: &NodeId, now: Instant) -> bool {
        let is_used = self.peers.get(node).is_some_and(|peer| {
            let (rx, tx) = peer.shared.bytes();
            peer.punching.relayed_since.is_some_and(|(since, bytes)| {
                now >= since + RELAYED_BEFORE_HARD && rx.wrapping_add(tx) != bytes
            })
        });
        is_used && !self.is_punching_hard(node)
    }

    /// Whether a hard attempt with another peer is in progress, no matter which side requested it. Each one opens
    /// hundreds of sockets, so a node makes only one at a time.
    fn is_punching_hard(&self, except: &NodeId) -> bool {
        self.peers.values().any(|peer| peer.node != *except && peer.punching.is_hard())
    }

    /// Handles a peer's punch request, or its answer to ours.
    pub(super) fn handle_punch_request(
        &mut self,
        node: NodeId,
        called: Called,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some(level) = EscalationLevel::from_number(called.level)
            .filter(|_| called.side.candidates.len() <= CANDIDATES_MAX)
        else {
            return self.count_drop(DropReason::Control);
        };
        let we_go_first = self.own < node;
        let ours = self.own_side(context, now);
        let is_busy = self.is_punching_hard(&node);
        let mut theirs = called.side;
        theirs.candidates.retain(|candidate| !context.is_inside(candidate.socket_address()));
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let punching = &mut peer.punching;
        match (&punching.state, called.is_answer) {
            (PunchingState::Called { nonce, level, .. }, true) if *nonce == called.nonce => {
                let level = *level;
                punching.escalation.handle_sides(&ours, &theirs, now);
                self.begin_punch(node, level, theirs, now + CALL_LEAD, context, now);
            }
            // Both sides have sent a request. The one from the node with the lower id counts.
            (PunchingState::Called { .. }, false) if we_go_first => {}
            (PunchingState::Idle | PunchingState::Called { .. }, false) => {
                punching.escalation.handle_sides(&ours, &theirs, now);
                let Some(strategy) = punching.escalation.answer(level, now) else { return };
                let is_hard = strategy.is_hard();
                if is_hard && is_busy {
                    // The peer will send another request later.
                    return;
                }
                let (nonce, theirs) = (called.nonce, Box::new(theirs));
                punching.state = PunchingState::Answering { nonce, level, theirs, until: now, is_hard };
                if self.needs_sample(strategy) && self.sample(context, now) {
                    self.answer_later(node, now);
                }
            }
            (
                PunchingState::Idle
                | PunchingState::Called { .. }
                | PunchingState::Answering { .. }
                | PunchingState::Running(_),
                _,
            ) => {}
        }
    }

    fn answer_later(&mut self, node: NodeId, now: Instant) {
        let at = now + crate::limits::SAMPLE_TIME / 2;
        if let Some(peer) = self.peers.get_mut(&node)
            && let PunchingState::Answering { until, .. } = &mut peer.punching.state
        {
            *until = at;
        }
    }

    fn answer_call(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let PunchingState::Answering { nonce, level, theirs, .. } = std::mem::take(&mut peer.punching.state)
        else {
            return;
        };
        // The answer arrives after half a round trip. Both sides start then.
        let half = peer.paths.round_trip().unwrap_or(Duration::ZERO) / 2;
        self.send_call(node, nonce, true, level, context, now);
        self.begin_punch(node, level, *theirs, now + half + CALL_LEAD, context, now);
    }

    /// Starts the search again for all peers after a change of network or addresses.
    pub(super) fn restart_punching(&mut self, now: Instant) {
        for peer in self.peers.values_mut() {
            peer.punching.escalation.handle_local_change(now);
            peer.punching.next_call = None;
            peer.punching.next_look = None;
        }
    }
}
