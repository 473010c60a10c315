//! Finds out whether a network throttles UDP, and then ranks a stream above it.
//!
//! ```text
//! watching ──UDP limits the packets──▶ dialling ──the stream answers──▶ trying ──twice the rate──▶ won
//!     ▲                                    │                              │                        │
//!     └────────────────────────────────────┴──────────────────────────────┴────────────────────────┘
//! ```
//!
//! During a trial, TCP segments take the stream, and UDP only if the stream is full. All other
//! packets stay on UDP. The stream fills the link's queue meanwhile, so neither a trial nor the
//! return to UDP that precedes the next one begins during a call.
//!
//! Only the sender can measure the rate. Its pongs carry its [`StreamRequest`], and the peer
//! follows: it dials if necessary, and uses a stream that has won too, because its
//! acknowledgements would be throttled as well.

use super::Paths;
use crate::Remote;
use crate::limits::{
    STREAM_REQUEST_PAUSE, THROTTLED_BURST_SECONDS, THROTTLED_GRACE_SECONDS,
    THROTTLED_MARGIN_PERCENT, THROTTLED_RATE_MAX, THROTTLED_SECONDS, TRIAL_ADDRESSES_MAX,
    TRIAL_DIAL_PAUSE, TRIAL_DIAL_TIME, TRIAL_GAIN, TRIAL_HOLD, TRIAL_HOLD_MAX,
    TRIAL_LOSING_SECONDS, TRIAL_TIME, TRIAL_WINNING_SECONDS,
};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use wire::control::StreamRequest;

/// The rate and the load of the paths to a peer in the last second.
#[derive(Debug, Clone, Copy)]
pub struct Delivery {
    /// The bytes that have arrived.
    pub rate: u64,
    /// The part of them that a stream has carried.
    pub stream_rate: u64,
    /// Whether the paths were the limit.
    pub is_saturated: bool,
    /// Whether they were the limit for TCP segments, and not only for other packets.
    pub limits_tcp: bool,
    /// Whether the packets include a call or a game that works.
    pub has_intact_call: bool,
}

/// Why the primary path is a stream although UDP may work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamChoice {
    /// UDP has delivered only this many bytes per second to the peer.
    Faster(u64),
    /// The peer has found UDP much slower.
    FasterForPeer,
    /// The peer's owner allows no UDP.
    ForcedByPeer,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Watching,
    Dialling,
    Trying,
    Won,
}

/// The result of a trial.
#[derive(Debug, Clone, Copy)]
struct Verdict {
    has_won: bool,
    /// How long it holds.
    hold: Duration,
    at: Instant,
}

/// The trials of streams to one peer.
#[derive(Debug, Default)]
pub(super) struct Throttling {
    phase: Phase,
    /// The end of the phase. While watching, the time until which `tried` holds.
    until: Option<Instant>,
    /// The peer's addresses at which trials have begun. A lost trial says nothing about others.
    tried: Vec<IpAddr>,
    /// The seconds in which the condition for leaving the phase has held.
    seconds: u32,
    /// The seconds of the current trial in which the paths limited TCP, without doubling the rate.
    losing_seconds: u32,
    /// The mean rate of UDP while it limited the packets, in bytes per second.
    udp_rate: u64,
    /// The further seconds that may count as limited without being saturated.
    grace: u32,
    /// The peer's address in the latest trial, and the latest result at that address.
    latest_ip: Option<IpAddr>,
    verdict: Option<Verdict>,
    /// The request in the peer's latest pong.
    peer_request: Option<StreamRequest>,
    /// The earliest time at which that request may change again.
    next_change: Option<Instant>,
    /// The earliest time at which a request may make us dial again.
    next_dial: Option<Instant>,
    /// Whether [`super::Output::NeedStream`] is due.
    pub(super) needs_stream: bool,
}

impl Throttling {
    /// Whether a stream ranks above UDP.
    pub(super) fn prefers_stream(&self) -> bool {
        self.phase == Phase::Won || self.peer_request == Some(StreamRequest::Faster)
    }

    /// The stream has closed. If it had won, the next trial need not wait.
    pub(super) fn handle_stream_gone(&mut self) {
        if self.phase == Phase::Won {
            self.enter(Phase::Watching, None);
        }
    }

    fn is_on_trial(&self) -> bool {
        matches!(self.phase, Phase::Dialling | Phase::Trying)
            || self.peer_request == Some(StreamRequest::Trial)
    }

    fn enter(&mut self, phase: Phase, until: Option<Instant>) {
        (self.phase, self.until) = (phase, until);
        (self.seconds, self.losing_seconds) = (0, 0);
    }

    /// Ends a trial. A result that is repeated holds twice as long.
    fn conclude(&mut self, has_won: bool, now: Instant) {
        let hold = match self.verdict {
            Some(earlier) if earlier.has_won == has_won => TRIAL_HOLD_MAX.min(2 * earlier.hold),
            Some(_) | None => TRIAL_HOLD,
        };
        self.verdict = Some(Verdict {
            has_won,
            hold,
            at: now,
        });

        let phase = if has_won { Phase::Won } else { Phase::Watching };
        self.enter(phase, Some(now + hold));
    }

    /// Postpones the return to UDP until after a call, but not for ever.
    fn outlast_call(&mut self, now: Instant) {
        let limit = self.verdict.map(|verdict| verdict.at + TRIAL_HOLD_MAX);
        self.until = self.until.max(limit.min(Some(now + TRIAL_TIME)));
    }

    /// Counts a second in which the condition has held, or else starts again. Returns the count.
    fn count(&mut self, has_held: bool) -> u32 {
        self.seconds = if has_held { self.seconds + 1 } else { 0 };
        self.seconds
    }

    /// Handles a second while watching. `ip` is the peer's address, if only one direct UDP path is
    /// in use.
    fn watch(&mut self, delivery: Delivery, ip: Option<IpAddr>, now: Instant) {
        if self.until.is_none_or(|at| now >= at) {
            self.tried.clear();
        }

        let may_try = self.tried.len() < TRIAL_ADDRESSES_MAX && !delivery.has_intact_call;
        let untried = ip.filter(|ip| !self.tried.contains(ip));
        match untried {
            Some(ip) if may_try && self.is_limited(delivery) => {
                self.count_limited(delivery.rate, ip, now);
            }
            // A throttled connection often pauses, so one such second does not undo all others.
            Some(_) | None => self.seconds = self.seconds.saturating_sub(1),
        }

        self.grace = if delivery.is_saturated {
            THROTTLED_GRACE_SECONDS
        } else {
            self.grace.saturating_sub(1)
        };
    }

    /// Whether UDP has limited this second. A TCP that paces itself, such as BBR, finds the limit
    /// and then stays at it, but saturates the path only now and then.
    fn is_limited(&self, delivery: Delivery) -> bool {
        let margin = self.udp_rate * THROTTLED_MARGIN_PERCENT / 100;
        let stays_at_limit = self.grace > 0 && delivery.rate.abs_diff(self.udp_rate) < margin;
        (delivery.is_saturated || stays_at_limit) && delivery.rate < THROTTLED_RATE_MAX
    }

    /// Counts a limited second, and begins a trial after enough of them.
    fn count_limited(&mut self, rate: u64, ip: IpAddr, now: Instant) {
        self.seconds += 1;
        let samples = self.seconds.saturating_sub(THROTTLED_BURST_SECONDS).max(1);
        let samples = u64::from(samples);
        self.udp_rate = (self.udp_rate * (samples - 1) + rate) / samples;

        if self.seconds >= THROTTLED_SECONDS {
            self.enter(Phase::Dialling, Some(now + TRIAL_DIAL_TIME));
            self.needs_stream = true;
            self.tried.push(ip);
            if self.latest_ip.replace(ip) != Some(ip) {
                self.verdict = None;
            }
        }
    }
}

impl Paths {
    /// Begins and judges trials by the rate. Call it once a second, if the peer knows
    /// [`StreamRequest`].
    pub fn handle_delivery(&mut self, delivery: Delivery, now: Instant) {
        let is_alone = self.diversion().is_none() && self.combined(now).is_empty();
        let address = self.primary().and_then(|primary| primary.address());
        let ip = if is_alone {
            address.map(|address| address.ip())
        } else {
            None
        };

        let throttling = &mut self.throttling;
        let has_gained = delivery.rate >= TRIAL_GAIN * throttling.udp_rate;
        match throttling.phase {
            Phase::Watching => throttling.watch(delivery, ip, now),
            Phase::Dialling => self.queue.extend(self.stream),
            Phase::Trying => {
                throttling.losing_seconds += u32::from(delivery.limits_tcp && !has_gained);
                // If UDP itself has become faster, the gain is not the stream's.
                let has_stream_delivered = delivery.stream_rate >= throttling.udp_rate;
                let is_winning = has_gained && has_stream_delivered && self.stream.is_some();
                if throttling.count(is_winning) >= TRIAL_WINNING_SECONDS {
                    throttling.conclude(true, now);
                    self.queue.extend(self.stream);
                } else if throttling.losing_seconds >= TRIAL_LOSING_SECONDS {
                    self.lose_trial(now);
                }
            }
            Phase::Won => {
                if delivery.has_intact_call {
                    throttling.outlast_call(now);
                }
                if throttling.count(delivery.is_saturated && !has_gained) >= THROTTLED_SECONDS {
                    throttling.conclude(false, now);
                    self.handle_upgrade(now);
                }
            }
        }
    }

    /// Handles the request in a pong of the peer. Call it before [`Paths::handle_pong`].
    pub fn handle_stream_request(&mut self, request: Option<StreamRequest>, now: Instant) {
        // A change causes probes, whose answers could change it again. Later pongs repeat it.
        let throttling = &mut self.throttling;
        if request == throttling.peer_request || throttling.next_change.is_some_and(|at| now < at) {
            return;
        }
        throttling.next_change = Some(now + STREAM_REQUEST_PAUSE);
        let before = std::mem::replace(&mut throttling.peer_request, request);

        let may_dial = throttling.next_dial.is_none_or(|at| now >= at);
        if request == Some(StreamRequest::Trial) && may_dial {
            throttling.next_dial = Some(now + TRIAL_DIAL_PAUSE);
            throttling.needs_stream = true;
        }
        if before == Some(StreamRequest::Faster) {
            self.handle_upgrade(now);
        }
    }

    /// The request for our pongs.
    #[must_use]
    pub fn stream_request(&self) -> Option<StreamRequest> {
        match self.throttling.phase {
            Phase::Watching => None,
            Phase::Dialling | Phase::Trying => Some(StreamRequest::Trial),
            Phase::Won => Some(StreamRequest::Faster),
        }
    }

    /// Whether a trial of either end waits for a stream.
    #[must_use]
    pub fn lacks_stream(&self) -> bool {
        self.throttling.is_on_trial() && self.stream.is_none()
    }

    /// The stream that either end is trying.
    #[must_use]
    pub fn stream_on_trial(&self) -> Option<Remote> {
        self.stream.filter(|_| self.throttling.is_on_trial())
    }

    /// Why the primary path is a stream; `None` if it is not, or if UDP merely does not answer.
    #[must_use]
    pub fn stream_choice(&self) -> Option<StreamChoice> {
        if !matches!(self.primary()?, Remote::Stream(_)) {
            return None;
        }
        match (self.throttling.phase, self.throttling.peer_request) {
            (Phase::Won, _) => Some(StreamChoice::Faster(self.throttling.udp_rate)),
            (_, Some(StreamRequest::Faster)) => Some(StreamChoice::FasterForPeer),
            (_, Some(StreamRequest::Forced)) => Some(StreamChoice::ForcedByPeer),
            (_, Some(StreamRequest::Trial) | None) => None,
        }
    }

    /// This machine is in another network, where the results of trials do not hold.
    pub fn forget_trials(&mut self, now: Instant) {
        if std::mem::take(&mut self.throttling).prefers_stream() {
            self.handle_upgrade(now);
        }
    }

    /// The primary path and the stream, while our packets are spread over both.
    pub(super) fn paths_of_trial(&self) -> Option<[Remote; 2]> {
        let paths = [self.primary()?, self.stream?];
        (self.throttling.phase == Phase::Trying && paths[0] != paths[1]).then_some(paths)
    }

    /// A path has answered a probe.
    pub(super) fn note_stream_answer(&mut self, remote: Remote, now: Instant) {
        if self.stream == Some(remote) && self.throttling.phase == Phase::Dialling {
            self.throttling.enter(Phase::Trying, Some(now + TRIAL_TIME));
        }

        // A preferred stream becomes primary by its answer.
        let is_on_stream = matches!(self.primary(), Some(Remote::Stream(_)));
        if self.throttling.prefers_stream() && !is_on_stream {
            self.queue.extend(self.stream);
        }
    }

    fn lose_trial(&mut self, now: Instant) {
        self.throttling.conclude(false, now);

        // A stream that no path uses is closed.
        if !self.throttling.is_on_trial() && !self.throttling.prefers_stream() {
            let primary = self.primary();
            self.stream.take_if(|stream| Some(*stream) != primary);
        }
    }

    /// Ends a phase whose time is over.
    pub(super) fn review_trial(&mut self, now: Instant) {
        if self.throttling.until.is_none_or(|at| now < at) {
            return;
        }

        match self.throttling.phase {
            Phase::Watching => {}
            Phase::Dialling | Phase::Trying => self.lose_trial(now),
            Phase::Won => {
                self.throttling.enter(Phase::Watching, None);
                self.handle_upgrade(now);
            }
        }
    }
}
