//! Discovers the path MTU to one peer: packetization layer path MTU discovery for datagrams (RFC
//! 8899). Probes are as long as the packets in question, and the peer answers them.
//!
//! ```text
//! unknown ──traffic──▶ searching ──nothing left to try──▶ settled ──5 s to 10 min, with traffic──▶ searching upwards
//!    ▲                     ▲                                 │
//!    └── another path      └── probes of the settled length are lost, while short ones are answered
//! ```
//!
//! Lengths are those of inner packets. Only a path that carries packets is measured, so an idle
//! peer costs nothing. No packet is rejected for its length until a search is complete; after that,
//! packets longer than the result are. If a path cannot even carry [`MTU_MIN`], its packets are
//! split into two datagrams.
//!
//! A policer at its limit may drop every probe, and splitting would overload it further. So
//! [`MTU_MIN`] stays valid while the peer reports that such packets arrive (RFC 8899 section 4.1).
//! They may have arrived in IP fragments, so a probe must have proven that length first, and
//! reports preserve no greater one.
//! An overload can still lower the MTU, so the first searches upwards follow within seconds.

use crate::limits::{
    MTU_CONFIRM_BUSY, MTU_CONFIRM_INTERVAL, MTU_CONFIRM_SILENT, MTU_PROBE_MARGIN,
    MTU_PROBE_TIMEOUT_MAX, MTU_PROBES_MAX, MTU_RAISE_INTERVAL, MTU_RAISE_INTERVAL_MIN, MTU_SILENCE,
    MTU_STEP,
};
use crate::paths::Traffic;
use crate::remote::Remote;
use std::time::{Duration, Instant};

/// The minimum length that every path supports: the minimum MTU of IPv6 (RFC 8200 section 5),
/// inside the mesh.
pub const MTU_MIN: u16 = 1280;
/// Assumed for a path that has not been measured: 1500 of Ethernet, less the outer IPv6 and UDP
/// headers (48) and our header and tag (32).
pub const MTU_ASSUMED: u16 = 1420;
/// The maximum length on any path: the payload of one UDP datagram over IPv4 (65507), less our
/// header and tag (32).
pub const MTU_MAX: u16 = 65_475;

/// Length that every path carries in one datagram.
const WHOLE: u16 = wire::datagram::WHOLE_LENGTH_MIN as u16;

/// MTUs of common networks: PPPoE, Ethernet, jumbo frames, and the maximum length of an IP packet.
const COMMON_MTUS: [u16; 4] = [1492, 1500, 9000, 65_535];
/// Index in [`COMMON_MTUS`] of the one that is tried first.
const ETHERNET: usize = 1;

/// The maximum packet length to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mtu {
    /// In bytes. TCP segments are always limited to [`Mtu::whole`].
    pub length: u16,
    /// Whether a search has measured this length. If so, longer packets are rejected.
    pub is_measured: bool,
    /// Whether one datagram cannot carry this length. Packets longer than [`Mtu::whole`] are then
    /// split in two.
    pub is_narrow: bool,
}

impl Mtu {
    /// The maximum length that fits one datagram, in bytes.
    #[must_use]
    pub fn whole(&self) -> u16 {
        if self.is_narrow {
            self.length.min(WHOLE)
        } else {
            self.length
        }
    }

    fn assumed(ceiling: u16) -> Self {
        Self {
            length: MTU_ASSUMED.min(ceiling),
            is_measured: false,
            is_narrow: false,
        }
    }
}

/// The properties of a path that determine its MTU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Measured {
    /// Its far end.
    pub remote: Remote,
    /// Bytes around each inner packet: IP and UDP headers, our header and tag, and the label of a
    /// circuit.
    pub overhead: u16,
}

/// State of the path, as the caller passes it to [`PathMtu::poll`].
#[derive(Debug, Clone, Copy)]
pub struct PathSnapshot {
    /// The primary path; `None` if there is none, or if it is a stream, where datagram length does
    /// not matter.
    pub path: Option<Measured>,
    /// Traffic counters.
    pub traffic: Traffic,
    /// Round trip of a short probe.
    pub round_trip: Option<Duration>,
    /// Whether a short probe is unanswered as well. In that case, a missing answer says nothing
    /// about the length.
    pub is_overdue: bool,
    /// The longest packet that the peer has reported as arrived since the last snapshot; 0 if none.
    pub longest_arrived: u16,
}

/// A probe to send over the path without fragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SizeProbe {
    /// The peer returns it in its answer.
    pub token: u64,
    /// Length of the inner packet that the probe imitates, in bytes.
    pub length: u16,
    /// Whether the previous probe of this length was lost. If so, call
    /// [`crate::Paths::probe_primary`]: only a short probe can distinguish an outage from a narrow
    /// path.
    pub is_retry: bool,
}

/// A length under test.
#[derive(Debug, Clone, Copy)]
struct Trial {
    probe: SizeProbe,
    /// Number of probes sent.
    sent: u32,
    /// Whether an outage has reset that number. It does so only once, because a very slow path is
    /// overdue again and again.
    has_restarted: bool,
    /// Whether a packet of at least [`MTU_MIN`] was reported as arrived after the first probe had
    /// timed out. Earlier reports may be from before the path changed.
    carries_minimum: bool,
    /// When to send the next probe or give up this length.
    next: Instant,
}

#[derive(Debug, Clone, Copy)]
enum MtuState {
    Unknown,
    Searching(Range),
    Settled {
        /// When to try a greater length.
        raise: Instant,
    },
}

/// Path MTU discovery for one peer.
#[derive(Debug)]
pub struct PathMtu {
    state: MtuState,
    /// The MTU that applies, also during a search.
    mtu: Mtu,
    /// The step of a search, or the confirmation in progress.
    trial: Option<Trial>,
    path: Option<Measured>,
    ceiling: u16,
    traffic: Traffic,
    /// When the traffic counters last showed received data.
    last_received: Option<Instant>,
    /// When a probe was last answered.
    confirmed: Option<Instant>,
    /// Whether this path has answered a probe, and no later search has found it narrow.
    has_proven_minimum: bool,
    /// When lost probes last lowered the MTU.
    lowered: Option<Instant>,
    /// When the counters last suggested that we sent a packet longer than [`WHOLE`]. A confirmation
    /// clears it.
    last_long_packet: Option<Instant>,
    tokens: u64,
}

impl PathMtu {
    /// Starts without a measurement. No packet is longer than `ceiling`. Probe tokens count up from
    /// `seed`.
    #[must_use]
    pub fn new(ceiling: u16, seed: u64) -> Self {
        let ceiling = ceiling.clamp(MTU_MIN, MTU_MAX);
        Self {
            state: MtuState::Unknown,
            mtu: Mtu::assumed(ceiling),
            trial: None,
            path: None,
            ceiling,
            traffic: Traffic::default(),
            last_received: None,
            confirmed: None,
            has_proven_minimum: false,
            lowered: None,
            last_long_packet: None,
            tokens: seed,
        }
    }

    /// The MTU that currently applies.
    #[must_use]
    pub fn mtu(&self) -> Mtu {
        self.mtu
    }

    /// The latest time for the next call of [`PathMtu::poll`]; `None` if the regular polls of the
    /// path are enough.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.trial
            .map(|trial| trial.next)
            .or_else(|| self.black_hole_check())
    }

    /// Returns the next probe to send. Call it until it returns `None`.
    pub fn poll(&mut self, snapshot: &PathSnapshot, now: Instant) -> Option<SizeProbe> {
        if snapshot.path != self.path {
            // Measurements of the previous path do not apply to this one.
            self.path = snapshot.path;
            self.state = MtuState::Unknown;
            self.mtu = Mtu::assumed(self.ceiling);
            self.trial = None;
            self.has_proven_minimum = false;
            self.lowered = None;
        }

        let path = self.path?;
        if let Some(trial) = self.trial.as_mut().filter(|trial| trial.sent > 1) {
            trial.carries_minimum |= self.has_proven_minimum && snapshot.longest_arrived >= MTU_MIN;
        }

        let sends = self.note_traffic(snapshot.traffic, now);
        match self.state {
            MtuState::Unknown if sends => {
                self.continue_search(Range::new(path.overhead, self.ceiling), now)
            }
            MtuState::Settled { raise } if sends && self.trial.is_none() && now >= raise => {
                self.continue_search(Range::above(self.mtu, path.overhead, self.ceiling), now);
            }
            MtuState::Settled { .. } if self.black_hole_check().is_some_and(|at| now >= at) => {
                self.confirm(MTU_CONFIRM_SILENT, now);
            }
            MtuState::Settled { .. } if self.last_long_packet == Some(now) => {
                self.confirm(MTU_CONFIRM_BUSY, now);
            }
            MtuState::Settled { .. } if sends => self.confirm(MTU_CONFIRM_INTERVAL, now),
            MtuState::Unknown | MtuState::Searching(_) | MtuState::Settled { .. } => {}
        }

        self.next_probe(snapshot, now)
    }

    /// The peer answered a probe.
    pub fn handle_answer(&mut self, token: u64, now: Instant) {
        let Some(trial) = self.trial.take_if(|trial| trial.probe.token == token) else {
            return;
        };
        self.confirmed = Some(now);
        self.has_proven_minimum = true;
        if let MtuState::Searching(range) = self.state {
            self.continue_search(range.fits(trial.probe.length), now);
        }
    }

    /// The local kernel rejected this probe as too long to send unfragmented.
    pub fn handle_refused(&mut self, token: u64, now: Instant) {
        if let Some(trial) = self.trial.filter(|trial| trial.probe.token == token) {
            self.give_up(trial, now);
        }
    }

    /// The kernel rejected data packets as too long: the current MTU is verified at once.
    pub fn handle_too_long(&mut self, now: Instant) {
        self.confirm(MTU_CONFIRM_SILENT, now);
    }

    /// Our own network interfaces have changed, so a larger MTU may be possible now.
    pub fn handle_local_change(&mut self, now: Instant) {
        if let MtuState::Settled { raise } = &mut self.state {
            *raise = now;
        }
    }

    /// Verifies that full-length packets still arrive, if the last confirmation is older than
    /// `interval`.
    fn confirm(&mut self, interval: Duration, now: Instant) {
        if self.next_confirmation(interval).is_some_and(|at| now >= at) {
            self.last_long_packet = None;
            self.start_trial(self.mtu.length, now);
        }
    }

    /// The time `interval` after the last confirmation; `None` while probing, or if the MTU cannot
    /// be any lower.
    fn next_confirmation(&self, interval: Duration) -> Option<Instant> {
        let is_settled = matches!(self.state, MtuState::Settled { .. }) && self.trial.is_none();
        if !is_settled || self.mtu.is_narrow {
            return None;
        }
        Some(self.confirmed? + interval)
    }

    /// When to confirm the MTU because long packets have paused or get no replies (RFC 8899 section
    /// 4.3). This must not wait for another packet: TCP doubles its pause after each one that is
    /// lost.
    fn black_hole_check(&self) -> Option<Instant> {
        let silent = self.last_long_packet?.min(self.last_received?) + MTU_SILENCE;
        Some(silent.max(self.next_confirmation(MTU_CONFIRM_SILENT)?))
    }

    /// Returns whether packets were sent since the last call.
    fn note_traffic(&mut self, traffic: Traffic, now: Instant) -> bool {
        let before = std::mem::replace(&mut self.traffic, traffic);
        if traffic.received != before.received || self.last_received.is_none() {
            self.last_received = Some(now);
        }
        if traffic.sent > before.sent + u64::from(WHOLE) {
            self.last_long_packet = Some(now);
        }
        traffic.sent != before.sent
    }

    /// Sends the next probe of the current trial if it is due, or gives up its length.
    fn next_probe(&mut self, snapshot: &PathSnapshot, now: Instant) -> Option<SizeProbe> {
        let timeout = snapshot
            .round_trip
            .map_or(MTU_PROBE_TIMEOUT_MAX, |usual| usual * 2 + MTU_PROBE_MARGIN);

        if let Some(trial) = self
            .trial
            .as_mut()
            .filter(|trial| snapshot.is_overdue && !trial.has_restarted)
        {
            (trial.sent, trial.carries_minimum, trial.has_restarted) = (0, false, true);
        }

        loop {
            let trial = self.trial.as_mut().filter(|trial| now >= trial.next)?;
            trial.next = now + timeout.min(MTU_PROBE_TIMEOUT_MAX);
            // The whole path may have failed, whatever the length.
            if snapshot.is_overdue {
                return None;
            }

            if trial.sent < MTU_PROBES_MAX {
                trial.sent += 1;
                return Some(SizeProbe {
                    is_retry: trial.sent > 1,
                    ..trial.probe
                });
            }

            let trial = *trial;
            self.give_up(trial, now);
        }
    }

    /// The probes of this trial do not arrive.
    fn give_up(&mut self, trial: Trial, now: Instant) {
        let Some(path) = self.path else { return };
        let (range, is_above) = match self.state {
            MtuState::Searching(range) => {
                (range, self.mtu.is_measured || range.has_working_length())
            }
            MtuState::Unknown | MtuState::Settled { .. } => {
                (Range::new(path.overhead, self.ceiling), false)
            }
        };
        if !is_above {
            // Split packets that may be too long until the search is complete, so that none is lost
            // meanwhile.
            self.mtu = Mtu {
                length: MTU_MIN,
                is_measured: false,
                is_narrow: !trial.carries_minimum,
            };
            self.lowered = Some(now);
        }

        let mut range = range.too_long(trial.probe.length);
        if trial.carries_minimum {
            self.confirmed = Some(now);
            range = range.fits(MTU_MIN);
        }
        self.continue_search(range, now);
    }

    fn continue_search(&mut self, range: Range, now: Instant) {
        match range.next() {
            Step::Try(length) => {
                self.state = MtuState::Searching(range);
                self.start_trial(length, now);
            }
            Step::Found(length) => {
                self.state = MtuState::Settled {
                    raise: now + self.raise_interval(now),
                };
                self.mtu = Mtu {
                    length: length.unwrap_or(MTU_MIN),
                    is_measured: true,
                    is_narrow: length.is_none(),
                };
                self.has_proven_minimum &= length.is_some();
                self.trial = None;
            }
        }
    }

    /// The time until the next search upwards. It is the age of the last decrease, so it doubles
    /// with each search.
    fn raise_interval(&self, now: Instant) -> Duration {
        let Some(lowered) = self.lowered else {
            return MTU_RAISE_INTERVAL;
        };
        (now - lowered).clamp(MTU_RAISE_INTERVAL_MIN, MTU_RAISE_INTERVAL)
    }

    fn start_trial(&mut self, length: u16, now: Instant) {
        self.tokens = self.tokens.wrapping_add(1);
        let probe = SizeProbe {
            token: self.tokens,
            length,
            is_retry: false,
        };
        self.trial = Some(Trial {
            probe,
            sent: 0,
            has_restarted: false,
            carries_minimum: false,
            next: now,
        });
    }
}

/// The search range: the longest length that fits, the shortest that does not, and the upper limit.
#[derive(Debug, Clone, Copy)]
struct Range {
    fits: Option<u16>,
    too_long: Option<u16>,
    overhead: u16,
    ceiling: u16,
    first: u16,
}

/// The next step of the search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Try this length.
    Try(u16),
    /// The search is complete. This is the longest length that fits; `None` if not even [`MTU_MIN`]
    /// does.
    Found(Option<u16>),
}

impl Range {
    /// Starts without any measurement.
    fn new(overhead: u16, ceiling: u16) -> Self {
        let range = Self {
            fits: None,
            too_long: None,
            overhead,
            ceiling,
            first: 0,
        };
        Self {
            first: range.usual(COMMON_MTUS[ETHERNET]),
            ..range
        }
    }

    /// Starts from an earlier result that may have grown. The first probe is only slightly longer,
    /// so an unchanged MTU costs a single length.
    fn above(mtu: Mtu, overhead: u16, ceiling: u16) -> Self {
        let range = Self::new(overhead, ceiling);
        if mtu.is_narrow {
            return Self {
                first: MTU_MIN,
                ..range
            };
        }
        let first = mtu.length.saturating_add(MTU_STEP).min(ceiling);
        Self {
            fits: Some(mtu.length),
            first,
            ..range
        }
    }

    fn has_working_length(&self) -> bool {
        self.fits.is_some()
    }

    fn fits(self, length: u16) -> Self {
        Self {
            fits: self.fits.max(Some(length)),
            first: 0,
            ..self
        }
    }

    fn too_long(self, length: u16) -> Self {
        Self {
            too_long: Some(self.too_long.map_or(length, |other| other.min(length))),
            first: 0,
            ..self
        }
    }

    /// The longest inner packet that fits a network with this MTU.
    fn usual(&self, mtu: u16) -> u16 {
        (mtu - self.overhead).clamp(MTU_MIN, self.ceiling)
    }

    /// Chooses the next length to probe: the MTUs of common networks first, then binary search.
    fn next(&self) -> Step {
        if self.first > self.fits.unwrap_or(0) {
            return Step::Try(self.first);
        }
        let Some(fits) = self.fits else {
            let is_left = self.too_long.is_none_or(|too_long| MTU_MIN < too_long);
            return if is_left {
                Step::Try(MTU_MIN)
            } else {
                Step::Found(None)
            };
        };

        let mut usual = COMMON_MTUS
            .into_iter()
            .map(|mtu| self.usual(mtu))
            .filter(|length| *length > fits);
        let next = match self.too_long {
            None => usual.next(),
            Some(too_long) if too_long - fits <= MTU_STEP => None,
            Some(too_long) => usual
                .rfind(|length| *length < too_long)
                .or(Some(fits.midpoint(too_long))),
        };
        next.map_or(Step::Found(Some(fits)), Step::Try)
    }
}

#[cfg(test)]
mod tests;
