//! One peer: its sessions, handshakes, paths and staged packets.

pub(crate) mod absence;
pub(crate) mod runs;
pub(crate) mod secrecy;
mod sessions;

use crate::calls::meetings::LastMeeting;
use crate::circuit::search::CircuitSearch;
use crate::connections::KeepReason;
use crate::limits::{
    ADDRESS_RECORD_URGENT_RETRY, ADDRESS_RECORD_URGENT_TIME, HANDSHAKE_LIFE, HANDSHAKE_RETRY,
    HANDSHAKE_RETRY_MAX, STAGED_LIFE, STAGED_PACKETS_MAX, USED_SESSION_LIFE,
};
use crate::peer::absence::Absence;
use crate::peer::runs::Runs;
use crate::peer::secrecy::Secrecy;
use crate::peers::PeerSchedule;
use crate::punching::Punching;
use crate::shaping::PeerShaping;
use component::{ClockReading, ConnectState, Connection, PeerState};
use fastpath::PeerShared;
use fastpath::limits::COOKIE_LIFE;
use keys::{Handshake, NoiseError};
use nat::{PathMtu, Paths, Remote};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::datagram::write_initiation;
use wire::handshake::HandshakeRefusal;
use wire::ledger::LedgerMessage::{Entries, Fetch, Status, Want};
use wire::mac::{Cookie, MAC_LENGTH, MacKeys};
use wire::{NetworkSecret, NodeId, NoisePublicKey, Revision, Revisions};
use zeroize::Zeroizing;

pub(crate) use sessions::{Sessions, Terms, TimedSession};

/// An initiation that was sent.
pub(crate) struct SentInitiation {
    pub(crate) handshake: Handshake,
    /// Its network secret, and the peer's MAC keys under that secret.
    pub(crate) secret: NetworkSecret,
    pub(crate) macs: MacKeys,
    /// The id of the ML-KEM secret that it names, and the pre-shared key that also depends on that
    /// secret.
    pub(crate) hybrid: Option<(u32, Zeroizing<[u8; 32]>)>,
    pub(crate) local_index: u32,
    /// The Noise message, which is sent again if a cookie is required.
    pub(crate) noise: Vec<u8>,
    pub(crate) mac1: [u8; MAC_LENGTH],
    pub(crate) sent: Instant,
    /// Number of cookie replies to which we have responded.
    pub(crate) cookies: u8,
}

impl SentInitiation {
    /// Decrypts a response. Returns its payload, and whether it used the ML-KEM secret that we
    /// named.
    pub(crate) fn read_response(&mut self, noise: &[u8]) -> Result<(Vec<u8>, bool), NoiseError> {
        if let Some((_, psk)) = &self.hybrid
            && let Ok(payload) = self.handshake.read_under(psk, noise)
        {
            return Ok((payload, true));
        }
        Ok((
            self.handshake
                .read_under(&Zeroizing::new(self.secret.psk()), noise)?,
            false,
        ))
    }

    /// Encodes the initiation again, with a cookie if there is one.
    pub(crate) fn initiation(&self, cookie: Option<&Cookie>) -> Vec<u8> {
        write_initiation(self.local_index, &self.noise, &self.macs, cookie)
    }
}

/// A staged packet.
pub(crate) struct Staged {
    pub(crate) packet: Vec<u8>,
    pub(crate) until: Instant,
}

pub struct Peer {
    pub(crate) node: NodeId,
    pub(crate) position: usize,
    pub(crate) noise_key: NoisePublicKey,
    pub(crate) added_at: Instant,
    pub(crate) sessions: Sessions,
    pub(crate) connect_state: ConnectState,
    pub(crate) absence: Absence,
    pub(crate) attempts: VecDeque<SentInitiation>,
    /// When we last sent an initiation, unless that has led to a session. `attempts` forgets
    /// refused ones.
    pub(crate) last_initiation: Option<Instant>,
    /// When its address record made us send initiations at short intervals: two NATs open for each
    /// other only if both ends send at the same time.
    pub(crate) urgent_since: Option<Instant>,
    /// A new path over TCP. One initiation is sent only there, because a responder usually answers
    /// only the first copy, and a firewall may let a copy out over UDP but drop the response.
    pub(crate) untried_fallback: Option<Remote>,
    /// Whether the last initiation was sent only on a fallback.
    has_tried_fallback: bool,
    /// Highest timestamp in its initiations, and in our initiations to it.
    pub(crate) highest_timestamp: u64,
    pub(crate) shown_timestamp: u64,
    pub(crate) runs: Runs,
    pub(crate) cookie: Option<(Cookie, Instant)>,
    pub(crate) paths: Paths,
    pub(crate) path_mtu: PathMtu,
    pub(crate) shaping: PeerShaping,
    pub(crate) punching: Punching,
    pub(crate) last_meeting: Option<LastMeeting>,
    pub(crate) circuit_search: CircuitSearch,
    pub(crate) staged: VecDeque<Staged>,
    pub(crate) shared: Arc<PeerShared>,
    pub(crate) last_handshake: Option<Instant>,
    /// Why it currently rejects our initiations.
    pub(crate) refusal: Option<HandshakeRefusal>,
    /// The protocol revisions that it last advertised.
    pub(crate) revisions: Option<Revisions>,
    /// Whether the ledger refuses it, and it has a session only so that we can read the rest of its
    /// log. The router copies this from `Membership`, which sending cannot see.
    pub(crate) awaits_eviction: bool,
    /// Its wall clock, as last reported.
    pub(crate) clock: Option<ClockReading>,
    /// Epoch of its latest handshake; `None` after we have sent it the network secret.
    pub(crate) epoch: Option<u32>,
    pub(crate) secrecy: Secrecy,
    pub(crate) keep_reason: KeepReason,
    pub(crate) plan: PeerSchedule,
}

/// The facts that other components read.
impl Peer {
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Its position in the workers' tables.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }

    /// Our progress towards a session with it.
    #[must_use]
    pub fn connect_state(&self) -> ConnectState {
        self.connect_state
    }

    /// Whether an answer on its primary path is overdue.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.paths.is_overdue()
    }

    /// Whether that path has carried no packets lately.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.paths.is_unused()
    }

    /// The remote of that path.
    #[must_use]
    pub fn primary(&self) -> Option<Remote> {
        self.paths.primary()
    }

    /// The measured round trip of that path.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.paths.round_trip()
    }

    /// The same, or else an estimate from the handshake.
    #[must_use]
    pub fn expected_round_trip(&self) -> Option<Duration> {
        self.paths.expected_round_trip()
    }

    /// The counters and flags that the workers share.
    #[must_use]
    pub fn shared(&self) -> &PeerShared {
        &self.shared
    }

    /// The protocol revisions that it last advertised.
    #[must_use]
    pub fn revisions(&self) -> Option<Revisions> {
        self.revisions
    }

    /// Whether a packet or a ping has needed its session lately.
    #[must_use]
    pub fn is_needed(&self, now: Instant) -> bool {
        self.keep_reason.is_needed(now)
    }

    /// When a handshake last showed its clock.
    #[must_use]
    pub fn clock_read_at(&self) -> Option<Instant> {
        Some(self.clock?.at)
    }
}

impl Peer {
    /// An idle peer without a path.
    pub fn new(
        node: NodeId,
        position: usize,
        noise_key: NoisePublicKey,
        token_seed: u64,
        mtu_max: u16,
        now: Instant,
    ) -> Self {
        Self {
            node,
            position,
            noise_key,
            added_at: now,
            sessions: Sessions::default(),
            connect_state: ConnectState::Idle,
            absence: Absence::new(now),
            attempts: VecDeque::new(),
            last_initiation: None,
            urgent_since: None,
            untried_fallback: None,
            has_tried_fallback: false,
            highest_timestamp: 0,
            shown_timestamp: 0,
            runs: Runs::default(),
            cookie: None,
            paths: Paths::new(token_seed),
            path_mtu: PathMtu::new(mtu_max, token_seed.rotate_left(32)),
            shaping: PeerShaping::default(),
            punching: Punching::default(),
            last_meeting: None,
            circuit_search: CircuitSearch::new(now),
            staged: VecDeque::new(),
            shared: Arc::default(),
            last_handshake: None,
            refusal: None,
            revisions: None,
            awaits_eviction: false,
            clock: None,
            epoch: None,
            secrecy: Secrecy::default(),
            keep_reason: KeepReason::default(),
            plan: PeerSchedule::default(),
        }
    }

    /// Whether there is a session and a path.
    pub fn is_connected(&self) -> bool {
        self.sessions.current().is_some() && self.paths.primary().is_some()
    }

    /// Whether we may send it this message. A peer that awaits eviction gets only requests for its
    /// log.
    pub(crate) fn allows_outgoing(&self, message: &Message) -> bool {
        let is_request = matches!(
            message,
            Message::Ledger(Status(_) | Want { .. } | Fetch { .. })
        );
        !self.awaits_eviction || is_request || maintains_session(message)
    }

    /// Whether we accept this message from it. A peer that awaits eviction may only send its log.
    pub fn allows_incoming(&self, message: &Message) -> bool {
        let is_answer = matches!(message, Message::Ledger(Status(_) | Entries { .. }));
        !self.awaits_eviction || is_answer || maintains_session(message)
    }

    /// The label of the primary path, if that is a circuit.
    pub(crate) fn primary_circuit(&self) -> Option<u64> {
        self.paths.primary()?.label()
    }

    /// Number of unanswered initiations; `None` unless we are sending any.
    pub fn unanswered(&self) -> Option<u32> {
        let ConnectState::Handshaking { attempts, .. } = self.connect_state else {
            return None;
        };
        Some(attempts)
    }

    /// The cookie for initiations to it, if we have a fresh one.
    pub(crate) fn fresh_cookie(&self, now: Instant) -> Option<Cookie> {
        self.cookie
            .filter(|(_, since)| now < *since + COOKIE_LIFE)
            .map(|(cookie, _)| cookie)
    }

    /// Notes that we have no revision in common with it.
    pub(crate) fn note_incompatible(&mut self, theirs: Revisions) {
        self.refusal = Some(HandshakeRefusal::Revision);
        self.revisions = Some(theirs);
    }

    /// The protocol revision of the current session.
    pub fn revision(&self) -> Option<Revision> {
        self.sessions.current().map(|held| held.terms.revision)
    }

    /// Whether there is a current session, even one that cannot be used yet.
    pub(crate) fn has_session(&self) -> bool {
        self.sessions.current().is_some()
    }

    /// Whether it is connected, but its packets wait for a session with an ML-KEM secret.
    pub(crate) fn awaits_secret(&self) -> bool {
        self.is_connected() && !self.may_carry_packets()
    }

    /// Whether we may send packets in the current session.
    pub(crate) fn may_carry_packets(&self) -> bool {
        self.is_post_quantum() == Some(true)
    }

    /// Whether the keys of the current session depend on an ML-KEM secret; `None` without a
    /// session.
    pub fn is_post_quantum(&self) -> Option<bool> {
        self.sessions
            .current()
            .map(|held| held.terms.is_post_quantum)
    }

    /// The state that `status` shows.
    pub fn state(&self, now: Instant) -> PeerState {
        self.connection().state(now)
    }

    /// The state of the connection, for other components.
    pub fn connection(&self) -> Connection {
        Connection {
            is_connected: self.is_connected(),
            connect_state: self.connect_state,
        }
    }

    /// Whether we need a session with it.
    pub(crate) fn is_wanted(&self, now: Instant) -> bool {
        self.keep_reason.is_kept || self.keep_reason.is_used(now)
    }

    /// Whether nothing is under way with it, so that it could be forgotten.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.connect_state == ConnectState::Idle
            && self.sessions.expiry().is_none()
            && self.staged.is_empty()
            && !self.is_wanted(now)
    }

    /// Whether we need a session with it and have none.
    pub fn is_missing(&self) -> bool {
        !self.is_connected() && self.connect_state != ConnectState::Idle
    }

    /// Notes that a packet or a ping needs a session.
    pub(crate) fn mark_used(&mut self, now: Instant) {
        self.keep_reason.note_need(USED_SESSION_LIFE, now);
    }

    /// Starts a handshake, and keeps the session for a while.
    pub(crate) fn need_session(&mut self, now: Instant) {
        self.mark_used(now);
        self.circuit_search.requested_at = None;
        self.retry_now(now);
    }

    /// Starts to send initiations at once, or continues if it already does. Becomes idle if no
    /// session is needed.
    pub(crate) fn start_handshake(&mut self, now: Instant) {
        match (self.is_wanted(now), self.connect_state) {
            (false, _) => self.connect_state = ConnectState::Idle,
            (true, ConnectState::Handshaking { .. }) => {}
            (true, ConnectState::Established | ConnectState::Idle) => {
                self.absence.restart_search(now);
                self.connect_state = ConnectState::Handshaking {
                    attempts: 0,
                    since: now,
                    next: now,
                };
            }
        }
    }

    /// The peer has answered a handshake message that we `sent`. A time beyond [`HANDSHAKE_LIFE`] is
    /// ignored, because it measures an outage.
    pub(crate) fn note_handshake_time(&mut self, sent: Instant, now: Instant) {
        let elapsed = now.saturating_duration_since(sent);
        if elapsed < HANDSHAKE_LIFE {
            self.paths.handshake_time = elapsed;
        }
    }

    /// The time for two round trips, up to [`HANDSHAKE_LIFE`]; `None` without a path.
    pub(crate) fn two_round_trips(&self) -> Option<Duration> {
        Some((2 * self.paths.expected_round_trip()?).min(HANDSHAKE_LIFE))
    }

    /// The shortest pause between initiations. An overloaded peer answers after many seconds, and
    /// earlier retries would add to its load.
    fn initiation_pause_min(&self) -> Duration {
        self.two_round_trips()
            .unwrap_or_default()
            .max(HANDSHAKE_RETRY)
    }

    /// Sends the next initiation after the shortest pause, instead of after a long one.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        self.start_handshake(now);
        self.absence.allow_full_attempt(now);
        self.circuit_search.resume_by(now, now);
        let soon = self
            .last_initiation
            .map_or(now, |sent| now.max(sent + self.initiation_pause_min()));
        if let ConnectState::Handshaking { next, .. } = &mut self.connect_state {
            *next = soon.min(*next);
        }
    }

    /// Restarts the retry schedule, because there is a new address to try.
    pub(crate) fn reset_backoff(&mut self, now: Instant) {
        self.absence.restart_search(now);
        self.retry_now(now);
        if let ConnectState::Handshaking { attempts, .. } = &mut self.connect_state {
            *attempts = 0;
        }
    }

    /// Starts a handshake on a path that a hole punch without a session has opened.
    pub(crate) fn handle_opened(&mut self, remote: Remote, now: Instant) {
        self.paths.handle_opened(remote, now);
        self.urgent_since = Some(now);
        self.mark_used(now);
        self.reset_backoff(now);
    }

    /// Looks for a new path at once, because the one in use is gone.
    pub(crate) fn reconnect(&mut self, now: Instant) {
        self.circuit_search.requested_at = None;
        self.circuit_search.retry_by(now);
        self.reset_backoff(now);
    }

    /// Notes an attempt to connect. The wait for the next one doubles, unless packets are staged or
    /// it is urgent.
    pub(crate) fn note_initiation(
        &mut self,
        jitter: impl FnOnce(Duration) -> Duration,
        now: Instant,
    ) {
        let is_urgent = !self.is_connected()
            && self
                .urgent_since
                .is_some_and(|since| now < since + ADDRESS_RECORD_URGENT_TIME);
        let pause_min = self.initiation_pause_min();
        if let ConnectState::Handshaking { attempts, next, .. } = &mut self.connect_state {
            let doublings = if self.staged.is_empty() {
                (*attempts).min(8)
            } else {
                0
            };
            let wait = HANDSHAKE_RETRY
                .saturating_mul(1 << doublings)
                .clamp(pause_min, HANDSHAKE_RETRY_MAX);
            *attempts += 1;
            *next = now + jitter(wait);
            if is_urgent {
                *next = (*next).min(now + ADDRESS_RECORD_URGENT_RETRY);
            }
        }
    }

    /// The only path for the next initiation, if any. Never returns one twice in a row: a hop that
    /// keeps opening dead circuits must not hide the peer's addresses.
    pub(crate) fn take_fallback(&mut self) -> Option<Remote> {
        let fallback = self.untried_fallback.take_if(|_| !self.has_tried_fallback);
        let fallback = fallback.filter(|remote| !self.is_connected() && self.paths.uses(*remote));
        self.has_tried_fallback = fallback.is_some();
        fallback
    }

    /// Stages a packet. Returns the oldest one if it had to be removed for that.
    pub(crate) fn stage(&mut self, packet: Vec<u8>, now: Instant) -> Option<Vec<u8>> {
        let evicted = (self.staged.len() == STAGED_PACKETS_MAX)
            .then(|| self.staged.pop_front())
            .flatten();
        self.staged.push_back(Staged {
            packet,
            until: now + STAGED_LIFE,
        });
        evicted.map(|staged| staged.packet)
    }
}

fn maintains_session(message: &Message) -> bool {
    matches!(
        message,
        Message::Ping { .. } | Message::Pong { .. } | Message::Close
    )
}
