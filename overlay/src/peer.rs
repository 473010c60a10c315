//! One peer: its sessions, handshakes, paths and staged packets.

use crate::absence::Absence;
use crate::limits::{
    ADDRESS_RECORD_URGENT_RETRY, ADDRESS_RECORD_URGENT_TIME, COOKIE_LIFE, EXCHANGE_TIME,
    HANDSHAKE_LIFE, HANDSHAKE_RETRY, HANDSHAKE_RETRY_MAX, IDLE_REKEY_AFTER, OFFLINE_AFTER,
    OTHER_SESSIONS_MAX, REJECT_AFTER, REKEY_AFTER, RESPONDER_REKEY_DELAY, STAGED_LIFE,
    STAGED_PACKETS_MAX, USED_SESSION_LIFE,
};
use crate::node::{CircuitSearch, ClockReading, KeepReason, PeerShaping, Punching};
use crate::noise::{Handshake, NoiseError};
use crate::peers::PeerSchedule;
use crate::runs::Runs;
use crate::secrecy::Secrecy;
use crate::session::{Role, Session};
use crate::tables::PeerShared;
use nat::{PathMtu, Paths, Remote, Traffic};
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

/// The results of a handshake besides the keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms {
    /// The protocol revision that both ends use.
    pub(crate) revision: Revision,
    /// Whether the keys also depend on an ML-KEM secret.
    pub(crate) is_post_quantum: bool,
    /// Whether we are the side that starts ML-KEM exchanges.
    pub(crate) leads: bool,
}

/// A session and the creation time of its keys.
#[derive(Debug, Clone)]
pub(crate) struct TimedSession {
    pub(crate) session: Arc<Session>,
    pub(crate) created_at: Instant,
    /// The peer's traffic counters at that time.
    traffic: Traffic,
    /// When we first noticed that it had carried packets.
    used: Option<Instant>,
    /// Whether we created it as the responder and the peer has not used it yet.
    is_awaited: bool,
    terms: Terms,
}

impl TimedSession {
    /// Wraps a session whose keys were just created.
    pub(crate) fn new(session: Arc<Session>, terms: Terms, traffic: Traffic, now: Instant) -> Self {
        Self {
            session,
            created_at: now,
            traffic,
            used: None,
            is_awaited: false,
            terms,
        }
    }

    /// When its initiator must replace it.
    fn rekey(&self, rekey_after: Duration) -> Instant {
        match self.used {
            Some(used) => used.max(self.created_at + rekey_after),
            None => self.created_at + rekey_after.max(IDLE_REKEY_AFTER),
        }
    }

    /// When it stops encrypting and decrypting.
    pub(crate) fn end(&self) -> Instant {
        match self.used {
            Some(used) => (self.created_at + REJECT_AFTER).max(used + REJECT_AFTER - REKEY_AFTER),
            None => self.created_at + IDLE_REKEY_AFTER + REJECT_AFTER - REKEY_AFTER,
        }
    }
}

/// All sessions with one peer.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// The session that encrypts. It also decrypts.
    current: Option<TimedSession>,
    /// Sessions that only decrypt and finish repairs, in the order in which they were added.
    /// The peer may still
    /// encrypt with any of them: if both nodes initiate at once, there are two sessions, and an
    /// ML-KEM exchange can add a third before each node knows which one the other uses.
    others: Vec<TimedSession>,
}

impl Sessions {
    pub(crate) fn current(&self) -> Option<&TimedSession> {
        self.current.as_ref()
    }

    /// Adds a session that encrypts from now on. Returns the session that must be removed for it,
    /// if any.
    pub(crate) fn install_current(&mut self, held: TimedSession) -> Option<TimedSession> {
        let before = self.current.replace(held)?;
        self.keep(before)
    }

    /// Adds a session that waits for the peer's first datagram. Returns the session that must be
    /// removed for it, if any.
    pub(crate) fn install_next(&mut self, held: TimedSession) -> Option<TimedSession> {
        self.keep(TimedSession {
            is_awaited: true,
            ..held
        })
    }

    /// Whether the peer has not used our latest response yet.
    pub(crate) fn has_unused_response(&self) -> bool {
        self.others.iter().any(|held| held.is_awaited)
    }

    fn keep(&mut self, held: TimedSession) -> Option<TimedSession> {
        let oldest = (self.others.len() == OTHER_SESSIONS_MAX).then(|| self.others.remove(0));
        self.others.push(held);
        oldest
    }

    /// Notes that the peer has used the session with this index. Returns whether the session was
    /// waiting for that; if so, it encrypts from now on.
    ///
    /// If both nodes initiated at once, there are two new sessions. Both nodes must encrypt with
    /// the same one, or they would also rekey at the same instant. `we_go_first` selects the one
    /// that we initiated.
    pub(crate) fn confirm(&mut self, index: u32, we_go_first: bool) -> bool {
        let is_next = |held: &TimedSession| held.is_awaited && held.session.local_index == index;
        let Some(place) = self.others.iter().position(is_next) else {
            return false;
        };
        // The peer created the earlier sessions before this one, and does not return to them.
        self.others[..=place]
            .iter_mut()
            .for_each(|held| held.is_awaited = false);
        let next = &mut self.others[place];
        let crossed = |ours: &TimedSession| {
            ours.session.role == Role::Initiator && ours.created_at >= next.created_at
        };
        if we_go_first && self.current.as_ref().is_some_and(crossed) {
            return true;
        }
        match &mut self.current {
            Some(current) => std::mem::swap(current, next),
            None => self.current = Some(self.others.remove(place)),
        }
        true
    }

    /// Removes and returns the sessions that `gone` selects.
    pub(crate) fn take(&mut self, gone: impl Fn(&TimedSession) -> bool) -> Vec<TimedSession> {
        let current = self.current.take_if(|held| gone(held));
        self.others
            .extract_if(.., |held| gone(held))
            .chain(current)
            .collect()
    }

    /// Updates which sessions have carried packets, from the peer's current traffic counters.
    pub(crate) fn note_traffic(&mut self, traffic: Traffic, now: Instant) {
        for held in self.current.iter_mut().chain(&mut self.others) {
            if held.used.is_none() && held.traffic != traffic {
                held.used = Some(now);
            }
        }
    }

    /// When the first session expires.
    pub(crate) fn expiry(&self) -> Option<Instant> {
        self.current
            .iter()
            .chain(&self.others)
            .map(TimedSession::end)
            .min()
    }

    /// When to rekey the current session.
    pub(crate) fn rekey(&self, rekey_after: Duration) -> Option<Instant> {
        let held = self.current.as_ref()?;
        let has_exchanges = held.terms.revision >= Revision::THIRD;
        let delay = match held.session.role {
            // Usually, the ML-KEM exchange has already led to a new session by then.
            _ if held.terms.leads => EXCHANGE_TIME,
            Role::Initiator if !has_exchanges => Duration::ZERO,
            Role::Initiator | Role::Responder => RESPONDER_REKEY_DELAY,
        };
        Some(held.rekey(rekey_after) + delay)
    }

    /// When we may start an ML-KEM exchange for the next session; `None` if the peer starts it.
    pub(crate) fn exchange(&self, rekey_after: Duration) -> Option<Instant> {
        let held = self.current.as_ref().filter(|held| held.terms.leads)?;
        Some(if held.terms.is_post_quantum {
            held.rekey(rekey_after)
        } else {
            held.created_at
        })
    }
}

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

/// Our progress towards a session with a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ConnectState {
    /// Nothing: the session does not need a rekey yet.
    Established,
    /// Nothing: no session is needed.
    #[default]
    Idle,
    /// Sending initiations.
    Handshaking {
        /// Number of unanswered initiations.
        attempts: u32,
        /// Time of the first one.
        since: Instant,
        /// Time of the next one.
        next: Instant,
    },
}

/// The connection to a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Connection {
    /// Whether there is a session and a path.
    pub(crate) is_connected: bool,
    /// The protocol revision of the current session, even if that has no path.
    pub(crate) revision: Option<Revision>,
    pub(crate) connect_state: ConnectState,
}

impl Connection {
    pub(crate) fn state(&self, now: Instant) -> PeerState {
        match self.connect_state {
            _ if self.is_connected => PeerState::Connected,
            ConnectState::Handshaking {
                attempts, since, ..
            } if attempts > 1 && now.saturating_duration_since(since) >= OFFLINE_AFTER => {
                PeerState::Offline
            }
            ConnectState::Idle => PeerState::Idle,
            ConnectState::Handshaking { .. } | ConnectState::Established => PeerState::Connecting,
        }
    }
}

/// A staged packet.
pub(crate) struct Staged {
    pub(crate) packet: Vec<u8>,
    pub(crate) until: Instant,
}

/// State of a peer, as shown in `status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// There is a session and a path.
    Connected,
    /// We have sent an initiation and wait for a response.
    Connecting,
    /// The peer has not responded for a while. We keep trying at longer intervals.
    Offline,
    /// No session is needed. The next packet to this peer starts a handshake.
    Idle,
    /// No longer a member.
    Revoked,
}

/// A peer.
pub(crate) struct Peer {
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
    /// A new path over TCP. One initiation is sent only there, because a responder of 0.2 answers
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
    pub(crate) circuit_search: CircuitSearch,
    pub(crate) staged: VecDeque<Staged>,
    pub(crate) shared: Arc<PeerShared>,
    pub(crate) last_handshake: Option<Instant>,
    /// Why it currently rejects our initiations.
    pub(crate) refusal: Option<HandshakeRefusal>,
    /// The protocol revisions that it last advertised.
    pub(crate) revisions: Option<Revisions>,
    /// Whether it cannot read our credential, so that we do not dial it.
    pub(crate) is_too_old: bool,
    /// Whether it is no longer a member, and has a session only so that we can read its log.
    pub(crate) is_former: bool,
    /// Its wall clock, as last reported.
    pub(crate) clock: Option<ClockReading>,
    /// Epoch of its latest handshake; `None` after we have sent it the network secret.
    pub(crate) epoch: Option<u32>,
    pub(crate) secrecy: Secrecy,
    pub(crate) keep_reason: KeepReason,
    pub(crate) plan: PeerSchedule,
}

impl Peer {
    pub(crate) fn new(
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
            circuit_search: CircuitSearch::new(now),
            staged: VecDeque::new(),
            shared: Arc::default(),
            last_handshake: None,
            refusal: None,
            revisions: None,
            is_too_old: false,
            is_former: false,
            clock: None,
            epoch: None,
            secrecy: Secrecy::default(),
            keep_reason: KeepReason::default(),
            plan: PeerSchedule::default(),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.sessions.current().is_some() && self.paths.primary().is_some()
    }

    /// Whether we send it this message. A former member gets only requests for its log.
    pub(crate) fn may_receive(&self, message: &Message) -> bool {
        let is_request = matches!(
            message,
            Message::Ledger(Status(_) | Want { .. } | Fetch { .. })
        );
        !self.is_former || is_request || maintains_session(message)
    }

    /// Whether we accept this message from it. A former member may only send its log.
    pub(crate) fn may_send(&self, message: &Message) -> bool {
        let is_answer = matches!(message, Message::Ledger(Status(_) | Entries { .. }));
        !self.is_former || is_answer || maintains_session(message)
    }

    /// The label of the primary path, if that is a circuit.
    pub(crate) fn primary_circuit(&self) -> Option<u64> {
        self.paths.primary()?.label()
    }

    /// Number of unanswered initiations; `None` unless we are sending any.
    pub(crate) fn unanswered(&self) -> Option<u32> {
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

    /// Stops our handshakes, because its revisions cannot read our credential. `None` resumes them.
    pub(crate) fn set_too_old(&mut self, theirs: Option<Revisions>, now: Instant) {
        self.is_too_old = theirs.is_some();
        self.refusal = theirs.map(|_| HandshakeRefusal::Revision);
        if !self.is_connected() {
            self.revisions = theirs;
            self.start_handshake(now);
        }
    }

    /// The protocol revision of the current session.
    pub(crate) fn revision(&self) -> Option<Revision> {
        self.sessions.current().map(|held| held.terms.revision)
    }

    /// Whether the revision of the current session has ML-KEM.
    pub(crate) fn supports_ml_kem(&self) -> bool {
        self.revision() >= Some(Revision::THIRD)
    }

    /// Whether the keys of the current session depend on an ML-KEM secret; `None` without a
    /// session.
    pub(crate) fn is_post_quantum(&self) -> Option<bool> {
        self.sessions
            .current()
            .map(|held| held.terms.is_post_quantum)
    }

    pub(crate) fn state(&self, now: Instant) -> PeerState {
        if self.is_too_old && !self.is_connected() {
            PeerState::Offline
        } else {
            self.connection().state(now)
        }
    }

    /// The state of the connection, for other components.
    pub(crate) fn connection(&self) -> Connection {
        Connection {
            is_connected: self.is_connected(),
            revision: self.revision(),
            connect_state: self.connect_state,
        }
    }

    /// Whether we need a session with it.
    pub(crate) fn is_wanted(&self, now: Instant) -> bool {
        !self.is_too_old && (self.keep_reason.is_kept || self.keep_reason.is_used(now))
    }

    /// Whether nothing is under way with it, so that it could be forgotten.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        self.connect_state == ConnectState::Idle
            && self.sessions.expiry().is_none()
            && self.staged.is_empty()
            && !self.is_wanted(now)
    }

    /// Whether we need a session with it and have none.
    pub(crate) fn is_missing(&self) -> bool {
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
