//! The paths to one peer: which one is primary, whether it works, and what to probe next.
//!
//! ```text
//! no path ──handshake──▶ alive ──probe unanswered──▶ suspect ──three unanswered──▶ lost (no path)
//!                          ▲                            │
//!                          └──── any answer, from any candidate: that path is primary ◀────┘
//! ```
//!
//! A path of a higher rank becomes primary as soon as it answers. The order is direct UDP, TCP, UDP
//! through a backup uplink, and a circuit. Where UDP is throttled, TCP comes first (`throttling`).
//!
//! Only a handshake or an answered probe promotes a path. An authenticated datagram from another
//! address starts a challenge: that address and the primary path are probed at the same time, and
//! the primary path moves only if the other one answers and it does not. A copied datagram proves
//! nothing about the location of its sender, and of two working paths we keep the current one.
//!
//! Packets use the primary path too, unless `choice` or `uplinks` have found better ones.

mod challenge;
mod choice;
mod primary;
mod quality;
mod throttling;
mod uplinks;

use crate::candidates::Candidates;
use crate::limits::{
    CHALLENGE_TIME, LOSSES_BY_CHANCE, OPENED_LIFE, PATIENT_RETRIES, PROBE_ACTIVE_INTERVAL,
    PROBES_MAX, REORDERING_MAX, TRAFFIC_CHECK_ACTIVE,
};
use crate::unverified::UnverifiedAddressBudget;
use crate::{Remote, SocketId, distinct};
use challenge::Challenge;
use choice::Choice;
pub use choice::Diversion;
pub use primary::Traffic;
use primary::{Liveness, Primary, RetryUrgency};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use throttling::Throttling;
pub use throttling::{Delivery, StreamChoice};
use wire::Candidate;
use wire::address::{BlockSize, is_private};

/// The next action for the paths of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Send a ping with this token to this address.
    Probe(u64, Remote),
    /// Send this message on this path.
    Announce(Announcement, Remote),
    /// This is the new primary path.
    Promoted(Remote),
    /// Open a stream to the peer for a trial, unless the peer is the better one to dial.
    NeedStream,
    /// The primary path has not answered a probe: prepare an alternative.
    Suspect,
    /// Neither the primary path nor any other answers.
    Lost,
    /// Nothing to do until [`Paths::deadline`].
    Wait,
}

/// A message to the peer about paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Announcement {
    /// The path of our packets has stalled. The peer calls [`Paths::handle_stall`].
    Stalled,
    /// This path leaves through one of our combined uplinks. The peer calls
    /// [`Paths::handle_offer`].
    Combine,
}

/// The purpose of a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitReason {
    /// The next regular probe, or the next check of the traffic counters.
    NextProbe,
    /// The answer to a probe.
    ProbeAnswer,
    /// The end of a challenge to the primary path.
    Challenge,
}

#[derive(Debug, Clone, Copy)]
struct Probe {
    token: u64,
    remote: Remote,
    sent: Instant,
}

/// The paths to one peer.
#[derive(Debug, Default)]
pub struct Paths {
    /// Addresses where the peer may be reached. They are probed when the primary path does not
    /// answer.
    pub candidates: Candidates,
    primary: Option<Primary>,
    probes: VecDeque<Probe>,
    challenge: Option<Challenge>,
    /// Recent challengers of the primary path. Their number is limited because each challenge
    /// probes both paths, which may cause the peer to start the next one.
    challengers: Vec<(Remote, Instant)>,
    /// Challengers that lost to the primary path, and when. If each side prefers a different one of
    /// two working paths, the probes of one challenge would otherwise cause the next for ever.
    failed_challengers: VecDeque<(Remote, Instant)>,
    /// A circuit to the peer, either in use or as a fallback.
    circuit: Option<Remote>,
    /// Whether it has answered since the primary path last became overdue.
    has_circuit_answered: bool,
    /// The circuit on which the peer has last sent. We keep it open: a peer that has just moved
    /// would miss its closing.
    peer_circuit: Option<Remote>,
    /// A TCP stream that may lead to the peer.
    stream: Option<Remote>,
    /// The paths on which a hole punch without a session got an answer, and until when they count.
    opened: Vec<(Remote, Instant)>,
    queue: VecDeque<Remote>,
    announcements: VecDeque<(Announcement, Remote)>,
    choice: Choice,
    throttling: Throttling,
    /// Bytes per second, if the path for packets has limited them since the last round of the
    /// choice.
    saturated_rate: Option<u64>,
    unverified: UnverifiedAddressBudget,
    /// The same limit for probes that open a direct path.
    punched: UnverifiedAddressBudget,
    /// Networks in which a hop observes the peer.
    observed: Vec<IpAddr>,
    suspicion: bool,
    /// The probe interval of an idle path, once it is measured. Our NAT drops mappings that are
    /// used less often.
    pub idle_interval: Option<Duration>,
    /// Whether the retries on an idle path back off. It is then lost after 40 s instead of 7 s,
    /// so an overloaded peer keeps its session.
    pub backs_off: bool,
    /// The round trip of the latest handshake, including any delay by losses.
    pub handshake_time: Duration,
    /// Traffic counters at the latest check.
    traffic: Traffic,
    /// Whether they had changed at that check, and whether they have changed since the latest
    /// probe.
    is_flowing: bool,
    has_flowed: bool,
    tokens: u64,
}

impl Paths {
    /// Starts without a path. Probe tokens count up from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            tokens: seed,
            ..Self::default()
        }
    }

    /// The far end of the primary path.
    #[must_use]
    pub fn primary(&self) -> Option<Remote> {
        self.primary.map(|primary| primary.remote)
    }

    /// Latest round trip of the primary path.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.primary?.round_trip
    }

    /// Latest round trip of the path for packets.
    #[must_use]
    pub fn data_round_trip(&self) -> Option<Duration> {
        if self.diversion().is_none() {
            self.round_trip()
        } else {
            self.quality(self.data_path()?)?.round_trip(1)
        }
    }

    /// Recent loss of regular probes on the path for packets, per thousand.
    #[must_use]
    pub fn loss_per_mille(&self) -> Option<u16> {
        self.quality(self.data_path()?)?.loss_per_mille()
    }

    /// Whether the path for packets loses more probes than a good one does by chance.
    #[must_use]
    pub fn is_lossy(&self) -> bool {
        let quality = self.data_path().and_then(|path| self.quality(path));
        quality.is_some_and(|quality| quality.is_lossy())
    }

    /// Whether an answer from the primary path is outstanding, overdue or not.
    #[must_use]
    pub fn awaits_answer(&self) -> bool {
        self.primary
            .is_some_and(|primary| matches!(primary.liveness, Liveness::Suspect { .. }))
    }

    /// Whether at least one answer from the primary path is overdue.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.overdue_answers() > 0
    }

    /// Whether no circuit has answered within one retry of the primary path, or one has answered
    /// but has not taken over after all retries that a lossy path gets.
    #[must_use]
    pub fn is_circuit_silent(&self) -> bool {
        self.overdue_answers()
            > if self.has_circuit_answered {
                PATIENT_RETRIES
            } else {
                1
            }
    }

    fn overdue_answers(&self) -> u32 {
        match self.primary.map(|primary| primary.liveness) {
            Some(Liveness::Suspect { unanswered, .. }) => unanswered,
            Some(Liveness::Alive { .. }) | None => 0,
        }
    }

    /// The circuit to the peer, if there is one.
    #[must_use]
    pub fn circuit(&self) -> Option<Remote> {
        self.circuit
    }

    /// Destinations for a handshake, the primary path first.
    #[must_use]
    pub fn targets(&self) -> Vec<Remote> {
        let direct = self
            .candidates
            .targets()
            .into_iter()
            .map(|c| Remote::udp(c.socket_address()));
        let opened = self.opened.iter().map(|(remote, _)| *remote);
        let direct = distinct(opened.chain(direct), usize::MAX);
        let others = self.circuit.into_iter().chain(self.stream).chain(direct);
        let primary = self.primary();
        primary
            .into_iter()
            .chain(others.filter(|other| Some(*other) != primary))
            .collect()
    }

    /// Removes targets that the peer has only announced and that did not answer often enough. The
    /// remaining ones are charged with `times` datagrams.
    pub fn limit_unverified(
        &mut self,
        targets: &mut Vec<Remote>,
        times: u32,
        is_alone: bool,
        now: Instant,
    ) {
        let mut open = targets.clone();
        open.retain(|remote| Some(*remote) == self.primary() || self.is_opened(*remote, now));
        let remembered = self.candidates.remembered();
        targets.retain(|remote| match remote.candidate() {
            Some(candidate) if !open.contains(remote) && !remembered.contains(&candidate) => self
                .unverified
                .take(candidate.socket_address().ip(), times, is_alone, now),
            Some(_) | None => true,
        });
    }

    /// A hole punch without a session has opened this path. Handshakes try it too.
    pub fn handle_opened(&mut self, remote: Remote, now: Instant) {
        self.opened.retain(|(_, until)| now < *until);
        self.opened.push((remote, now + OPENED_LIFE));
    }

    /// Whether such a hole punch has just opened this path.
    #[must_use]
    pub fn is_opened(&self, remote: Remote, now: Instant) -> bool {
        let mut opened = self.opened.iter();
        opened.any(|(it, until)| *it == remote && now < *until)
    }

    /// A hop observes the peer at these addresses.
    pub fn handle_observed(&mut self, addresses: &[Candidate]) {
        self.observed = addresses
            .iter()
            .map(|address| BlockSize::SITE.block_of(address.socket_address().ip()))
            .collect();
    }

    /// Whether a probe that opens a direct path may be sent to an address. Few probes may go to a
    /// network that only the peer itself has named, since that could be a victim.
    pub fn may_punch(&mut self, ip: IpAddr, now: Instant) -> bool {
        let network = BlockSize::SITE.block_of(ip);
        let was_reached =
            |known: &Candidate| BlockSize::SITE.block_of(known.socket_address().ip()) == network;
        is_private(ip)
            || self.observed.contains(&network)
            || self.candidates.remembered().iter().any(was_reached)
            || self.punched.take(ip, 1, false, now)
    }

    /// The peer has just published an address record.
    pub fn handle_sign_of_life(&mut self, now: Instant) {
        self.unverified.renew(now);
    }

    /// This path may work: the peer has answered a hole punching probe on it, or it is a new
    /// stream. It is probed, and used if it answers and is better.
    pub fn handle_reached(&mut self, remote: Remote) {
        if self.primary() != Some(remote) && !self.queue.contains(&remote) {
            self.queue.push_back(remote);
        }
    }

    /// There is a circuit to the peer. It is probed and kept as a fallback.
    pub fn handle_circuit(&mut self, circuit: Remote) {
        (self.circuit, self.has_circuit_answered) = (Some(circuit), false);
        self.note_detour(circuit);
        self.queue.push_back(circuit);
    }

    /// The peer has opened a circuit or a stream to us, which works in both directions.
    fn record_incoming_path(&mut self, remote: Remote) {
        match remote {
            Remote::Circuit(_) => {
                // A hop may have closed our circuit while its notice could not reach us.
                let is_dead = self.is_circuit_silent() && self.circuit != Some(remote);
                if self.circuit.is_none() || is_dead {
                    (self.circuit, self.has_circuit_answered) = (Some(remote), false);
                }
                self.peer_circuit = Some(remote);
                self.note_detour(remote);
            }
            Remote::Stream(_) => _ = self.stream.get_or_insert(remote),
            Remote::Udp { .. } => {}
        }
    }

    fn note_detour(&mut self, circuit: Remote) {
        if self.choice.is_enabled && self.primary().is_some_and(|primary| primary != circuit) {
            self.choice.other_or_insert(circuit);
        }
    }

    /// Whether this is the primary path, the path for packets, or a fallback of either side.
    #[must_use]
    pub fn uses(&self, remote: Remote) -> bool {
        [
            self.primary(),
            self.data_path(),
            self.circuit,
            self.peer_circuit,
            self.stream,
        ]
        .contains(&Some(remote))
    }

    /// A stream to a possible address of the peer is open.
    pub fn handle_stream(&mut self, stream: Remote) {
        self.stream = Some(stream);
    }

    /// A better path may exist: probes all candidates.
    pub fn handle_upgrade(&mut self, now: Instant) {
        let mut targets = self.targets();
        self.limit_unverified(&mut targets, 1, false, now);
        self.queue.extend(targets);
    }

    /// A circuit or a stream is closed, or a path must no longer be used. Returns whether it was the primary path.
    pub fn handle_gone(&mut self, remote: Remote) -> bool {
        self.has_circuit_answered &= self.circuit != Some(remote);
        self.circuit.take_if(|circuit| *circuit == remote);
        self.peer_circuit.take_if(|circuit| *circuit == remote);
        if self.stream.take_if(|stream| *stream == remote).is_some() {
            self.throttling.handle_stream_gone();
        }
        self.queue.retain(|queued| *queued != remote);
        self.challenge
            .take_if(|challenge| challenge.remote == remote);
        self.choice.forget(remote);
        self.primary
            .take_if(|primary| primary.remote == remote)
            .is_some()
    }

    /// A handshake succeeded on this path. It is probed at once, and becomes primary unless a path
    /// of higher rank works, or a lossy one of the same rank.
    pub fn handle_handshake(&mut self, remote: Remote, now: Instant) {
        self.record_incoming_path(remote);
        if self.outranks(remote) && !self.is_overdue() {
            self.queue.push_back(remote);
            return;
        }

        // On a lossy path, chance decides at which address a repeated initiation arrives.
        let is_rival = |primary: Primary| {
            let is_same_kind = primary.remote.rank() == remote.rank();
            primary.remote != remote && is_same_kind && primary.quality.is_lossy()
        };
        if self.choice.is_enabled && self.primary.is_some_and(is_rival) {
            return self.handle_datagram(remote, now);
        }

        let round_trip = self
            .primary
            .filter(|p| p.remote == remote)
            .and_then(|p| p.round_trip);
        self.promote(remote, round_trip, now);
        self.queue.push_back(remote);
    }

    /// Whether a pong with this token on this path would answer a probe of ours.
    #[must_use]
    pub fn is_probing(&self, token: u64, remote: Remote) -> bool {
        self.probe_position(token, remote).is_some()
    }

    fn probe_position(&self, token: u64, remote: Remote) -> Option<usize> {
        let is_answered = |probe: &Probe| probe.token == token && probe.remote == remote;
        self.probes.iter().position(is_answered)
    }

    /// Handles an authenticated answer to a probe. Returns whether it changed the primary path;
    /// `None` if it does not match a probe of ours.
    pub fn handle_pong(&mut self, token: u64, remote: Remote, now: Instant) -> Option<bool> {
        let position = self.probe_position(token, remote)?;
        let probe = self.probes.remove(position)?;
        let round_trip = now.saturating_duration_since(probe.sent);

        let is_primary = self.primary() == Some(remote);
        let is_needed = self.is_outranked_by(remote)
            || self.overdue_answers() >= self.retries_before_switch_to(remote);
        let was_awaited = self.awaits_answer();
        let hides_loss = is_primary && self.is_regular_probe_overtaken(probe.sent);
        self.has_circuit_answered |= self.circuit == Some(remote);
        if is_primary || is_needed {
            self.promote(remote, Some(round_trip), now);
        }

        if let Some(primary) = self
            .primary
            .as_mut()
            .filter(|primary| primary.remote == remote)
        {
            primary.quality.note_round_trip(round_trip);
            if hides_loss {
                primary.quality.note(false);
            }
            // An answer counts if one was awaited, or if it ends an outage. Other probes, as for
            // upgrades, are lost unnoticed, so their answers would hide losses.
            if is_primary && (was_awaited || !primary.quality.has_answered()) {
                primary.quality.note(true);
            }
        }

        self.note_choice_answer(remote, probe.sent, now);
        self.note_answer(remote, is_primary, round_trip, now);
        self.note_stream_answer(remote, now);
        Some(is_needed && !is_primary)
    }

    /// Whether the regular probe of the primary path is lost, because one that was sent later, at
    /// `sent`, is answered first. A peer on a detour causes such probes all the time, by challenges.
    fn is_regular_probe_overtaken(&self, sent: Instant) -> bool {
        let Some(primary) = self.primary else {
            return false;
        };
        let is_regular =
            |probe: &Probe| probe.remote == primary.remote && probe.sent == primary.last_probe;
        self.awaits_answer()
            && !self.is_overdue()
            && sent >= primary.last_probe + REORDERING_MAX
            && self.probes.iter().any(is_regular)
    }

    /// How many answers of the primary path must be overdue before `remote` replaces it. With only
    /// one, a lossy path would alternate with the others, and a short pause would move it to an
    /// address that may be metered.
    fn retries_before_switch_to(&self, remote: Remote) -> u32 {
        let is_lossy = self
            .primary
            .is_some_and(|primary| primary.quality.is_lossy());
        let is_patient = (self.choice.is_enabled && is_lossy)
            || self.outranks_despite_loss(remote)
            || self.is_stall_fallback(remote);
        if is_patient { PATIENT_RETRIES } else { 1 }
    }

    /// Whether the primary path is of a better kind than this one, and has lost probes before or
    /// has won a trial.
    fn outranks_despite_loss(&self, remote: Remote) -> bool {
        let is_trusted = |primary: Primary| {
            primary.quality.losses() >= LOSSES_BY_CHANCE || self.throttling.prefers_stream()
        };
        self.choice.is_enabled && self.outranks(remote) && self.primary.is_some_and(is_trusted)
    }

    /// Whether there is a primary path, and it is of a better kind than this one.
    fn outranks(&self, remote: Remote) -> bool {
        self.primary()
            .is_some_and(|primary| self.current_rank(primary) > self.current_rank(remote))
    }

    /// Whether there is no primary path, or this one is of a better kind.
    fn is_outranked_by(&self, remote: Remote) -> bool {
        self.primary()
            .is_none_or(|primary| self.current_rank(remote) > self.current_rank(primary))
    }

    /// The rank of a path after the trials of streams.
    fn current_rank(&self, remote: Remote) -> u8 {
        match remote {
            Remote::Stream(_) if self.throttling.prefers_stream() => u8::MAX,
            Remote::Udp { .. } | Remote::Stream(_) | Remote::Circuit(_) => remote.rank(),
        }
    }

    /// Whether to answer a probe on this path. One through a backup uplink stays silent while a
    /// better path works, so that the peer leaves it too.
    #[must_use]
    pub fn answers_on(&self, remote: Remote) -> bool {
        !remote.is_backup() || !self.outranks(remote) || self.is_overdue()
    }

    /// Whether the primary path leaves through a backup uplink.
    #[must_use]
    pub fn is_on_backup(&self) -> bool {
        self.primary().is_some_and(|primary| primary.is_backup())
    }

    /// Our own addresses or routes have changed. The primary path is probed at once, so that the
    /// peer learns our new address; the others follow soon if it does not answer. Such changes
    /// arrive in bursts, and later ones do not extend the deadline.
    pub fn handle_local_change(&mut self, now: Instant) {
        self.unverified.forget();
        self.punched.forget();
        self.hurry(now);
        if let Some(primary) = &mut self.primary {
            if matches!(primary.liveness, Liveness::Alive { .. }) {
                let next = now + primary.silence_timeout().min(CHALLENGE_TIME);
                primary.liveness = Liveness::Suspect {
                    unanswered: 0,
                    next,
                    urgency: RetryUrgency::InUse,
                };
            }
            self.queue.push_back(primary.remote);
        }
    }

    /// The session is closed.
    pub fn handle_close(&mut self) {
        self.primary = None;
        self.probes.clear();
        self.queue.clear();
        self.announcements.clear();
        self.choice.clear();
        self.throttling = Throttling::default();
        self.challenge = None;
        self.suspicion = false;
    }

    fn promote(&mut self, remote: Remote, round_trip: Option<Duration>, now: Instant) {
        self.opened.clear();
        let last_probe = self.primary.map_or(now, |primary| primary.last_probe);
        let same = self.primary.filter(|primary| primary.remote == remote);
        if same.is_none() {
            self.failed_challengers.clear();
            if remote.is_backup() {
                // The same address may answer over the preferred route. If not, a punch follows.
                self.queue.extend(remote.address().map(Remote::udp));
            }
        }

        let former = if same.is_none() && self.choice.is_enabled {
            self.primary
        } else {
            None
        };
        let quality = match former {
            Some(former) => self.choice.hand_over_quality(former, remote, now),
            None => self.quality(remote).unwrap_or_default(),
        };

        let check = if self.is_flowing {
            TRAFFIC_CHECK_ACTIVE
        } else {
            PROBE_ACTIVE_INTERVAL
        };
        let liveness = Liveness::Alive { next: now + check };
        self.primary = Some(Primary {
            remote,
            round_trip,
            liveness,
            last_probe,
            last_peer_probe: None,
            quality,
        });

        if let Some(former) = former
            && !former.remote.is_direct()
            && remote.is_direct()
        {
            self.keep_detour(former.remote, remote, now);
        }

        // An address reached from a spare socket is no use to the main one.
        if let Remote::Udp {
            socket: SocketId::MAIN,
            address,
        } = remote
            && let Some(candidate) = Candidate::new(address)
        {
            self.candidates.remember(candidate);
        }
    }

    fn probe(&mut self, remote: Remote, now: Instant) -> Output {
        self.tokens = self.tokens.wrapping_add(1);
        if self.probes.len() == PROBES_MAX {
            self.probes.pop_front();
        }
        self.probes.push_back(Probe {
            token: self.tokens,
            remote,
            sent: now,
        });
        Output::Probe(self.tokens, remote)
    }
}

#[cfg(test)]
mod tests;
