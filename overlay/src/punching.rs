//! Hole punching: replaces a relayed path with a direct one. It also opens the preferred route
//! while the path leaves through a backup uplink.
//!
//! ```text
//! relayed ──escalation due──▶ PunchRequest ──▶ peer ──PunchRequest (answer)──▶ both probe at the same time ──▶ pong ──▶ direct
//! ```
//!
//! Punch requests travel through the relayed session, so only the peer itself can make us send
//! probes. Most probes go to addresses at which a hop sees the peer. Other addresses that the peer
//! claims get only a few, because it could name a victim. A node makes at most one hard attempt at
//! a time.
//!
//! `attempt` sends the probes, and opens and closes the sockets for them.

mod attempt;

pub(super) use attempt::{Puncher, handle_ping, handle_pong};

use super::{Context, Prober, Reachability};
use crate::limits::{
    PLAIN_PUNCH_START_DELAY, PUNCH_REQUEST_PAUSE, PUNCH_REQUEST_TIMEOUT, PUNCH_START_DELAY,
    RELAYED_BEFORE_HARD, SAMPLE_TIME,
};
use crate::peer::Peer;
use crate::peers::Peers;
use attempt::Plan;
use fastpath::DropReason;
use nat::{Escalation, EscalationLevel, Punch, Remote, Side, SocketId, Strategy, Topology};
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::record::CANDIDATES_MAX;
use wire::{Dependence, NodeId, Ports};

/// State of the search for a direct path to one peer.
#[derive(Default)]
pub(crate) struct Punching {
    pub escalation: Escalation,
    state: PunchingState,
    relayed_since: Option<(Instant, u64)>,
    /// Bytes of packets exchanged with the peer, at the last check.
    traffic: u64,
    next_request: Option<Instant>,
    /// When to evaluate the NATs of both sides again. This costs more than everything else that we
    /// do for a relayed peer.
    next_evaluation: Option<Instant>,
    /// The socket of a successful attempt, which is in use.
    held: Option<SocketId>,
}

#[derive(Default)]
enum PunchingState {
    #[default]
    Idle,
    /// We have sent a request.
    Requested {
        nonce: u64,
        since: Instant,
        level: EscalationLevel,
        is_hard: bool,
    },
    /// We are measuring our NAT with fresh sockets, and answer the peer's request afterwards.
    Answering {
        nonce: u64,
        level: EscalationLevel,
        theirs: Box<Side>,
        until: Instant,
        is_hard: bool,
    },
    /// Both sides send probes.
    Running(Box<Running>),
}

struct Running {
    punch: Punch,
    first_socket: SocketId,
    /// The primary path when the attempt began.
    former_path: Option<Remote>,
    /// Token of all probes, to recognize the answers.
    token: u64,
    level: EscalationLevel,
    strategy: Strategy,
    begun: Instant,
    next: Instant,
}

impl Running {
    /// Whether this path would be a success. The one that we want to replace is not.
    fn seeks(&self, remote: Remote) -> bool {
        self.former_path != Some(remote) && !remote.is_backup()
    }
}

/// The content of a peer's punch request, or of its answer to ours.
pub(super) struct PunchRequest {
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
            PunchingState::Requested { since, .. } => Some(*since + PUNCH_REQUEST_TIMEOUT),
            PunchingState::Answering { until, .. } => Some(*until),
            PunchingState::Idle => {
                let (since, _) = self.relayed_since?;
                let is_hard = self.escalation.is_hard();
                let hard = if is_hard {
                    since + RELAYED_BEFORE_HARD
                } else {
                    since
                };
                // Without a next try, no attempt is possible until one side reports a change.
                let at = self.escalation.next_try()?;
                let at = at.max(hard).max(self.next_request.unwrap_or(hard));
                // An attempt may be due and still have to wait for another attempt or for traffic.
                // For a hard one, the regular review checks that often enough.
                (now < at || !is_hard).then(|| at.max(now + PUNCH_REQUEST_PAUSE / 10))
            }
        }
    }

    /// The first socket of the attempt in progress, and the successful socket.
    fn sockets(&self) -> impl Iterator<Item = SocketId> {
        let running = if let PunchingState::Running(running) = &self.state {
            Some(running)
        } else {
            None
        };
        running
            .map(|running| running.first_socket)
            .into_iter()
            .chain(self.held)
    }

    /// Takes over the spare socket of a path that an enrolment has punched.
    pub(crate) fn adopt(&mut self, socket: SocketId) {
        self.held = (socket != SocketId::MAIN).then_some(socket);
    }

    /// Gives up the current request, and waits before the next.
    fn pause(&mut self, now: Instant) {
        self.state = PunchingState::Idle;
        self.next_request = Some(now + PUNCH_REQUEST_PAUSE);
    }

    /// Whether a hard attempt is in progress or about to start.
    fn is_hard(&self) -> bool {
        match &self.state {
            PunchingState::Running(running) => running.strategy.is_hard(),
            PunchingState::Requested { is_hard, .. } | PunchingState::Answering { is_hard, .. } => {
                *is_hard
            }
            PunchingState::Idle => false,
        }
    }
}

impl Puncher {
    /// Advances the search for a direct path to a peer.
    pub(super) fn advance(
        &mut self,
        node: NodeId,
        prober: &mut Prober,
        topology: &Topology,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.run(node, context, now);
        self.answer_if_due(node, prober.reachability(), context, now);
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };

        let primary = peer.paths.primary();
        let needs_path =
            peer.is_connected() && (peer.primary_circuit().is_some() || peer.paths.is_on_backup());
        let punching = &mut peer.punching;
        if !needs_path {
            punching.relayed_since = None;
            punching.next_evaluation = None;
            if matches!(punching.state, PunchingState::Requested { .. }) {
                // There is a direct path now, or no session to send requests through.
                punching.state = PunchingState::Idle;
            }
            return self.release_held(node, primary, context.transport, now);
        }

        let (rx, tx) = peer.shared.bytes();
        let traffic = rx.wrapping_add(tx);
        punching.relayed_since.get_or_insert((now, traffic));
        if std::mem::replace(&mut punching.traffic, traffic) != traffic {
            punching.escalation.handle_use();
        }

        match &punching.state {
            PunchingState::Requested { since, .. } if now >= *since + PUNCH_REQUEST_TIMEOUT => {
                punching.pause(now)
            }
            PunchingState::Idle if punching.next_evaluation.is_none_or(|at| now >= at) => {
                punching.next_evaluation = Some(now + PUNCH_REQUEST_PAUSE / 10);
                request_if_due(node, prober, topology, context, now);
            }
            PunchingState::Idle
            | PunchingState::Requested { .. }
            | PunchingState::Answering { .. }
            | PunchingState::Running(_) => {}
        }
    }

    /// Handles a peer's punch request, or its answer to ours.
    pub(super) fn handle_request(
        &mut self,
        node: NodeId,
        request: PunchRequest,
        prober: &mut Prober,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        if request.side.candidates.len() > CANDIDATES_MAX {
            return context.transport.count_drop(DropReason::Control);
        }
        let Some(level) = EscalationLevel::from_number(request.level) else {
            return context.transport.count_drop(DropReason::Control);
        };

        let we_go_first = context.own < node;
        let ours = prober.reachability().own_side(context, now);
        let is_busy = is_punching_hard(&node, &context.transport.peers);
        let mut theirs = request.side;
        theirs
            .candidates
            .retain(|candidate| !context.is_inside(candidate.socket_address()));

        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };
        let punching = &mut peer.punching;
        match (&punching.state, request.is_answer) {
            (PunchingState::Requested { nonce, level, .. }, true) if *nonce == request.nonce => {
                let level = *level;
                punching.escalation.handle_sides(&ours, &theirs, now);
                // The peer has sent its openers before its answer, unless it has hundreds.
                let is_plain = matches!(
                    nat::strategy_on(level, &ours, &theirs),
                    Strategy::Plain | Strategy::LowTtl
                );
                let delay = if is_plain {
                    PLAIN_PUNCH_START_DELAY
                } else {
                    PUNCH_START_DELAY
                };
                let plan = Plan {
                    level,
                    ours,
                    theirs,
                    start: now + delay,
                };
                self.begin(node, plan, context, now);
            }
            // Both sides have sent a request. The one from the node with the lower id counts.
            (PunchingState::Requested { .. }, false) if we_go_first => {}
            (PunchingState::Idle | PunchingState::Requested { .. }, false) => {
                punching.escalation.handle_sides(&ours, &theirs, now);
                let Some(strategy) = punching.escalation.answer(level, now) else {
                    return;
                };
                let is_hard = strategy.is_hard();
                if is_hard && is_busy {
                    // The peer will send another request later.
                    return;
                }

                let is_sampling =
                    needs_sample(strategy, prober.reachability()) && prober.sample(context, now);
                let until = if is_sampling {
                    now + SAMPLE_TIME / 2
                } else {
                    now
                };

                let Some(peer) = context.transport.peers.get_mut(&node) else {
                    return;
                };
                let theirs = Box::new(theirs);
                peer.punching.state = PunchingState::Answering {
                    nonce: request.nonce,
                    level,
                    theirs,
                    until,
                    is_hard,
                };
            }
            _ => {}
        }
    }

    fn answer_if_due(
        &mut self,
        node: NodeId,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };
        if !matches!(peer.punching.state, PunchingState::Answering { until, .. } if now >= until) {
            return;
        }
        let PunchingState::Answering {
            nonce,
            level,
            theirs,
            ..
        } = std::mem::take(&mut peer.punching.state)
        else {
            return;
        };

        // The answer arrives after half a round trip. The peer's openers need a moment longer.
        let half = peer.paths.round_trip().unwrap_or(Duration::ZERO) / 2;
        let ours = reachability.own_side(context, now);
        let answer = request_message(nonce, true, level, ours.clone());

        let plan = Plan {
            level,
            ours,
            theirs: *theirs,
            start: now + half + PUNCH_START_DELAY,
        };
        // Our first opener leaves before the answer, which lets the peer send.
        self.begin(node, plan, context, now);
        context.transport.send(&node, &answer, None);
    }
}

/// Sends a punch request if an attempt is due.
fn request_if_due(
    node: NodeId,
    prober: &mut Prober,
    topology: &Topology,
    context: &mut Context<'_>,
    now: Instant,
) {
    let ours = prober.reachability().own_side(context, now);
    // The peer has not sent a request yet, so its records describe its side.
    let candidates = context.announced_candidates(&node);
    let profile = topology
        .state(&node)
        .map(|state| state.profile)
        .unwrap_or_default();
    let theirs = Side {
        profile,
        candidates,
        public: None,
        predicted: None,
    };

    let Some(peer) = context.transport.peers.get_mut(&node) else {
        return;
    };
    let punching = &mut peer.punching;
    punching.escalation.handle_records(&ours, &theirs, now);
    // Unknown ports count as random, so two NATs with blocks seem hopeless until they are measured.
    let is_in_use = |(_, bytes): (Instant, u64)| punching.traffic != bytes;
    let lacks_survey = punching.escalation.step().is_none() && ours.profile.ports == Ports::Unknown;
    if lacks_survey && punching.relayed_since.is_some_and(is_in_use) {
        prober.sample(context, now);
        return;
    }

    let due = punching.escalation.next_try().is_some_and(|at| now >= at);
    if !due || punching.next_request.is_some_and(|at| now < at) {
        return;
    }

    let Some(step) = punching.escalation.step() else {
        return;
    };
    let is_hard = step.strategy.is_hard();
    let is_used = |(since, bytes): (Instant, u64)| {
        now >= since + RELAYED_BEFORE_HARD && punching.traffic != bytes
    };
    if is_hard
        && (!punching.relayed_since.is_some_and(is_used)
            || is_punching_hard(&node, &context.transport.peers))
    {
        return;
    }

    if needs_sample(step.strategy, prober.reachability()) && prober.sample(context, now) {
        // The request follows when the fresh sockets have their answers.
        return;
    }

    let nonce = context.random.u64();
    if let Some(peer) = context.transport.peers.get_mut(&node) {
        peer.punching.state = PunchingState::Requested {
            nonce,
            since: now,
            level: step.level,
            is_hard,
        };
    }

    let ours = prober.reachability().own_side(context, now);
    context.transport.send(
        &node,
        &request_message(nonce, false, step.level, ours),
        None,
    );
}

fn request_message(nonce: u64, is_answer: bool, level: EscalationLevel, ours: Side) -> Message {
    let Side {
        profile,
        candidates,
        public,
        predicted: last_port,
    } = ours;
    Message::PunchRequest {
        nonce,
        is_answer,
        level: level.number(),
        profile,
        candidates,
        public,
        last_port,
    }
}

/// Whether the strategy depends on measurements with fresh sockets or with other ports of members.
fn needs_sample(strategy: Strategy, reachability: &Reachability) -> bool {
    let profile = reachability.profile;
    let moves = match profile.mapping {
        Dependence::EndpointIndependent => false,
        Dependence::Unknown => profile.translates,
        Dependence::AddressDependent | Dependence::AddressAndPortDependent => true,
    };
    moves && !matches!(strategy, Strategy::Hopeless(_))
}

/// Whether a hard attempt with another peer is in progress, no matter which side requested it. Each
/// one opens hundreds of sockets, so a node makes only one at a time.
fn is_punching_hard(except: &NodeId, peers: &Peers) -> bool {
    peers
        .values()
        .any(|peer| peer.node != *except && peer.punching.is_hard())
}

/// Our NAT is measured, so the requests and answers that have waited for it are due.
pub(super) fn handle_sampled(peers: &mut Peers, now: Instant) {
    let may_wait = |peer: &Peer| {
        let is_answering = matches!(peer.punching.state, PunchingState::Answering { .. });
        is_answering || peer.punching.relayed_since.is_some()
    };
    for peer in peers.matching_mut(may_wait) {
        peer.punching.next_evaluation = None;
        if let PunchingState::Answering { until, .. } = &mut peer.punching.state {
            *until = now;
        }
    }
}

/// Starts the search again for all peers after a change of network or addresses.
pub(super) fn restart(peers: &mut Peers, now: Instant) {
    for peer in peers.values_mut() {
        peer.punching.escalation.restart(now);
        peer.punching.next_request = None;
        peer.punching.next_evaluation = None;
    }
}
