//! The liveness, round trip and loss of the primary path, and its deadlines: traffic checks, probes
//! and retries.

use super::quality::Quality;
use super::{Output, Paths, WaitReason};
use crate::limits::{
    CHALLENGE_MARGIN, CHALLENGE_TIME, OWN_PROBE_EVERY, PATIENCE_ROUND_TRIPS, PROBE_ACTIVE_INTERVAL,
    PROBE_ALL_EVERY, PROBE_CONTESTED_INTERVAL, PROBE_IDLE_INTERVAL, PROBE_IDLE_PAUSE,
    PROBE_IDLE_PAUSE_MAX, PROBE_MARGIN, PROBE_SLACK, PROBE_SLACK_PARTS, PROBE_TIMEOUT,
    PROBE_TIMEOUT_MIN, PROBE_TRIES, SILENCE_MARGIN, SILENCE_TIMEOUT_MIN, TRAFFIC_CHECK_ACTIVE,
};
use crate::remote::Remote;
use std::time::{Duration, Instant};

/// Bytes exchanged with a peer; the counters only grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// Received from the peer.
    pub received: u64,
    /// Sent to the peer.
    pub sent: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Liveness {
    Alive {
        next: Instant,
    },
    Suspect {
        unanswered: u32,
        next: Instant,
        urgency: RetryUrgency,
    },
}

/// The urgency of a retry on a path that has not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetryUrgency {
    /// We send packets but receive nothing.
    Silent,
    /// The path carries packets, or did so recently.
    InUse,
    /// The path is idle. The cause may be a slow machine, so there is no hurry.
    Idle,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Primary {
    pub(super) remote: Remote,
    pub(super) round_trip: Option<Duration>,
    pub(super) liveness: Liveness,
    pub(super) last_probe: Instant,
    /// When we last answered a probe of the peer on this path.
    pub(super) last_peer_probe: Option<Instant>,
    pub(super) quality: Quality,
}

impl Primary {
    /// When to probe the path if it stays idle. A probe of the peer and our answer keep it open as
    /// well, but measure nothing for us.
    fn idle_due(&self, interval: Duration) -> Instant {
        let last_used = self.last_peer_probe.unwrap_or(self.last_probe);
        let keepalive = last_used.max(self.last_probe) + interval;
        keepalive.min(self.last_probe + interval * OWN_PROBE_EVERY)
    }

    /// How long an answer may take, based on the last round trip.
    fn timeout(&self) -> Duration {
        let usual = self
            .round_trip
            .map_or(PROBE_TIMEOUT, |round_trip| round_trip * 2 + PROBE_MARGIN);
        usual.clamp(PROBE_TIMEOUT_MIN, PROBE_TIMEOUT)
    }

    /// How long the answer on an idle path may take. The round trips of overloaded machines vary widely.
    fn idle_timeout(&self) -> Duration {
        let round_trip = self.round_trip.unwrap_or_default();
        let patience = PATIENCE_ROUND_TRIPS * round_trip.min(PROBE_IDLE_PAUSE_MAX);
        patience.max(PROBE_TIMEOUT)
    }

    /// The pause before a retry on an idle path: one round trip if the last was long. Overloaded
    /// machines answer late, and more probes would keep them overloaded.
    fn idle_pause(&self) -> Duration {
        let round_trip = self.round_trip.unwrap_or_default();
        round_trip.clamp(PROBE_IDLE_PAUSE, PROBE_IDLE_PAUSE_MAX)
    }

    /// The same as [`Self::timeout`] while nothing else arrives from the peer.
    pub(super) fn silence_timeout(&self) -> Duration {
        let usual = self
            .round_trip
            .map_or(PROBE_TIMEOUT, |round_trip| round_trip * 2 + SILENCE_MARGIN);
        usual.clamp(SILENCE_TIMEOUT_MIN, PROBE_TIMEOUT)
    }

    /// How long the primary path may take to answer during a challenge.
    pub(super) fn challenge_time(&self) -> Duration {
        let usual = self
            .round_trip
            .map_or(CHALLENGE_TIME, |usual| usual * 3 / 2 + CHALLENGE_MARGIN);
        usual.min(CHALLENGE_TIME)
    }
}

impl Paths {
    /// When to call [`Paths::poll_output`] next, which may be now, and why; `None` if there is no
    /// path.
    #[must_use]
    pub fn deadline(&self, now: Instant) -> Option<(Instant, WaitReason)> {
        let has_messages = !self.queue.is_empty() || !self.announcements.is_empty();
        if self.suspicion || self.throttling.needs_stream || has_messages {
            return Some((now, WaitReason::NextProbe));
        }
        let (next, reason) = match self.primary?.liveness {
            Liveness::Alive { next } => (next, WaitReason::NextProbe),
            Liveness::Suspect { next, .. } => (next, WaitReason::ProbeAnswer),
        };
        let fallback = self.choice.deadline().filter(|at| *at < next);
        let (next, reason) = fallback.map_or((next, reason), |at| (at, WaitReason::ProbeAnswer));
        Some(self.before_challenge_ends(next, reason))
    }

    /// The round trip of the primary path. Until a probe has measured it, that of its handshake.
    #[must_use]
    pub fn expected_round_trip(&self) -> Option<Duration> {
        Some(self.primary?.round_trip.unwrap_or(self.handshake_time))
    }

    /// We have answered a probe of the peer on this path. This postpones our next probe if the path
    /// is idle.
    pub fn handle_peer_probe(&mut self, remote: Remote, now: Instant) {
        if let Some(primary) = self.primary.as_mut().filter(|it| it.remote == remote) {
            primary.last_peer_probe = Some(now);
        }
    }

    /// Probes the primary path now, unless a probe is under way or its traffic causes probes
    /// anyway.
    pub fn probe_primary(&mut self, now: Instant) {
        if let Some(primary) = &mut self.primary
            && matches!(primary.liveness, Liveness::Alive { .. })
            && !self.is_flowing
        {
            let next = now + primary.timeout();
            primary.liveness = Liveness::Suspect {
                unanswered: 0,
                next,
                urgency: RetryUrgency::InUse,
            };
            self.queue.push_back(primary.remote);
        }
    }

    /// Sends the next keepalive of an idle path now. Its retries are as patient as usual, so a busy
    /// peer does not lose the path.
    pub fn advance_keepalive(&mut self, now: Instant) {
        if self.is_idle()
            && let Some(primary) = &mut self.primary
        {
            primary.last_probe = now;
            primary.liveness = Liveness::Suspect {
                unanswered: 0,
                next: now + primary.idle_timeout(),
                urgency: RetryUrgency::Idle,
            };
            self.queue.push_back(primary.remote);
        }
    }

    /// Whether only the next probe is planned, because the path carries no packets. The caller
    /// must then poll as soon as `traffic` changes.
    #[must_use]
    pub fn is_resting(&self, traffic: Traffic) -> bool {
        self.is_unused() && self.traffic == traffic
    }

    /// Whether the path had carried no packets at the latest check, whether it answers or not.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        let liveness = self.primary.map(|primary| primary.liveness);
        match liveness {
            Some(Liveness::Suspect { urgency, .. }) => urgency == RetryUrgency::Idle,
            Some(Liveness::Alive { .. }) | None => self.is_idle(),
        }
    }

    /// Whether the path works, and had carried no packets at the latest check.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let is_alive = |primary: Primary| matches!(primary.liveness, Liveness::Alive { .. });
        self.primary.is_some_and(is_alive) && !self.has_flowed && !self.is_flowing
    }

    /// Whether answers are overdue on a path that carries no packets.
    #[must_use]
    pub fn is_overdue_while_idle(&self) -> bool {
        let liveness = self.primary.map(|primary| primary.liveness);
        matches!(
            liveness,
            Some(Liveness::Suspect {
                unanswered: 1..,
                urgency: RetryUrgency::Idle,
                ..
            })
        )
    }

    /// Lets an idle path whose answers are overdue retry at the pace of one in use, starting now. At
    /// least one round to all addresses remains. An answer that is not overdue yet gets the timeout of
    /// a path in use.
    pub fn hurry(&mut self, now: Instant) {
        if let Some(primary) = &mut self.primary {
            let soon = now + primary.timeout();
            if let Liveness::Suspect {
                unanswered: 0,
                next,
                urgency: RetryUrgency::Idle,
            } = &mut primary.liveness
            {
                *next = soon.min(*next);
            }
        }

        if self.is_overdue_while_idle() {
            let unanswered = self.overdue_answers().min(PROBE_TRIES - PROBE_ALL_EVERY);
            if let Some(primary) = &mut self.primary {
                primary.liveness = Liveness::Suspect {
                    unanswered,
                    next: now,
                    urgency: RetryUrgency::InUse,
                };
            }
        }
    }

    /// Returns the next action.
    pub fn poll_output(&mut self, traffic: Traffic, now: Instant) -> Output {
        if std::mem::take(&mut self.suspicion) {
            return Output::Suspect;
        }

        self.review_trial(now);
        if std::mem::take(&mut self.throttling.needs_stream) {
            return Output::NeedStream;
        }

        self.review_choice(traffic, now);
        if let Some((announcement, remote)) = self.announcements.pop_front() {
            return Output::Announce(announcement, remote);
        }
        if let Some(remote) = self.queue.pop_front() {
            return self.probe(remote, now);
        }
        if let Some(remote) = self.finish_challenge(now) {
            return Output::Promoted(remote);
        }

        if traffic != self.traffic {
            self.hurry(now);
        }
        let Some(mut primary) = self.primary else {
            return Output::Wait;
        };
        let interval = self.idle_interval.unwrap_or(PROBE_IDLE_INTERVAL);
        let idle_due = primary.idle_due(interval);
        match primary.liveness {
            Liveness::Alive { .. } if self.is_resting(traffic) => {
                let is_due = now + PROBE_SLACK.min(interval / PROBE_SLACK_PARTS) >= idle_due;
                self.check_traffic(primary, if is_due { now } else { idle_due }, traffic, now)
            }
            Liveness::Alive { next } if now < next => {
                if self.is_idle() {
                    // The first packets after a rest.
                    let next = next.min(now + TRAFFIC_CHECK_ACTIVE);
                    primary.liveness = Liveness::Alive { next };
                    self.primary = Some(primary);
                }
                Output::Wait
            }
            Liveness::Alive { .. } => self.check_traffic(primary, idle_due, traffic, now),

            // The path was only slow, so it gets the normal timeout.
            Liveness::Suspect {
                unanswered: 0,
                urgency: RetryUrgency::Silent,
                ..
            } if traffic.received != self.traffic.received => {
                let next = primary.last_probe + primary.timeout();
                primary.liveness = Liveness::Suspect {
                    unanswered: 0,
                    next,
                    urgency: RetryUrgency::InUse,
                };
                self.primary = Some(primary);
                self.poll_output(traffic, now)
            }

            Liveness::Suspect { next, .. } if now < next => Output::Wait,
            Liveness::Suspect { unanswered, .. } if unanswered >= PROBE_TRIES => {
                self.handle_close();
                Output::Lost
            }
            Liveness::Suspect {
                unanswered,
                urgency,
                ..
            } => {
                let is_idle = urgency == RetryUrgency::Idle && traffic.sent == self.traffic.sent;
                self.miss(unanswered, is_idle, now);
                self.poll_output(traffic, now)
            }
        }
    }

    /// Compares the traffic counters with the previous check, and probes the path if necessary.
    fn check_traffic(
        &mut self,
        mut primary: Primary,
        idle_due: Instant,
        traffic: Traffic,
        now: Instant,
    ) -> Output {
        let before = std::mem::replace(&mut self.traffic, traffic);
        let receives = traffic.received != before.received;
        let sends = traffic.sent != before.sent;
        let flowed = std::mem::replace(&mut self.is_flowing, receives || sends);
        self.has_flowed |= self.is_flowing;
        let is_silent = flowed && sends && !receives;

        // Traffic may have stopped because the path failed.
        let interval = if self.is_flowing && self.is_contested() {
            PROBE_CONTESTED_INTERVAL
        } else {
            PROBE_ACTIVE_INTERVAL
        };
        let active_due = primary.last_probe + interval;
        if is_silent || now >= idle_due || (self.has_flowed && now >= active_due) {
            let (urgency, timeout) = match (is_silent, self.has_flowed) {
                (true, _) => (RetryUrgency::Silent, primary.silence_timeout()),
                (false, true) => (RetryUrgency::InUse, primary.timeout()),
                (false, false) => (RetryUrgency::Idle, primary.idle_timeout()),
            };
            self.has_flowed = false;
            primary.last_probe = now;
            primary.liveness = Liveness::Suspect {
                unanswered: 0,
                next: now + timeout,
                urgency,
            };
            self.primary = Some(primary);
            return self.probe(primary.remote, now);
        }

        let next = match (self.is_flowing, self.has_flowed) {
            (true, _) => now + TRAFFIC_CHECK_ACTIVE,
            (false, true) => active_due,
            (false, false) => idle_due,
        };
        self.primary = Some(Primary {
            liveness: Liveness::Alive {
                next: next.min(idle_due),
            },
            ..primary
        });
        Output::Wait
    }

    /// An answer from the primary path is overdue: probes it again, along with the alternatives.
    fn miss(&mut self, unanswered: u32, is_idle: bool, now: Instant) {
        // All retries together must last some round trips, or an overloaded peer could never answer in time.
        let patience = PATIENCE_ROUND_TRIPS * self.expected_round_trip().unwrap_or_default();
        let pause_min = (patience / PROBE_TRIES).min(PROBE_IDLE_PAUSE_MAX);
        let Some(primary) = &mut self.primary else {
            return;
        };

        primary.quality.note(false);
        let (urgency, pause) = if is_idle {
            let doublings = if self.backs_off { unanswered } else { 0 };
            let pause = primary.idle_pause() * 2_u32.pow(doublings);
            (RetryUrgency::Idle, pause.min(PROBE_IDLE_PAUSE_MAX))
        } else {
            (RetryUrgency::InUse, primary.silence_timeout() / 2)
        };
        primary.liveness = Liveness::Suspect {
            unanswered: unanswered + 1,
            next: now + pause.max(pause_min),
            urgency,
        };

        self.suspicion = unanswered == 0;
        self.has_circuit_answered &= unanswered > 0;

        let is_direct = primary.remote.is_direct();
        let asks_all = unanswered.is_multiple_of(PROBE_ALL_EVERY);
        // A relayed path is only replaced by another relayed path or a stream. Unsolicited probes
        // to the peer's NAT could spoil a later hole punch.
        let is_asked = |remote: &Remote| match remote {
            Remote::Udp { .. } => is_direct && (asks_all || self.primary() == Some(*remote)),
            Remote::Stream(_) | Remote::Circuit(_) => true,
        };
        let mut asked: Vec<Remote> = self.targets().into_iter().filter(is_asked).collect();
        self.limit_unverified(&mut asked, 1, false, now);
        self.queue.extend(asked);
    }
}
