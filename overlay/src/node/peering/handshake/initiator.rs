//! The side that starts a handshake: creates initiations, and consumes responses and cookie replies.

use crate::drops::DropReason;
use crate::limits::{
    COOKIE_LIFE, COOKIES_PER_ATTEMPT_MAX, DIRECT_INITIATION_AFTER, EARLIER_IN_USE_AFTER, EARLIER_TRIED,
};
use crate::node::ClockReading;
use crate::node::peering::{Context, Peering, PeeringOutput};
use crate::noise::SessionNoise;
use crate::peer::{ConnectState, Peer, Psks, SentInitiation};
use crate::session::{Role, Session};
use nat::Remote;
use std::sync::Arc;
use std::time::Instant;
use wire::address::is_private;
use wire::datagram::{CookieReply, Response, write_initiation};
use wire::handshake::{HandshakeRefusal, InitiationPayload, ResponsePayload, Suite};
use wire::mac::{MAC_LENGTH, MacKeys};
use wire::record::LinkState;
use wire::{Chain, NetworkSecret, NodeId, Revision};

/// Bits of a timestamp for the milliseconds since the start: enough for 139 years.
const TIMESTAMP_MS_BITS: u32 = 42;

/// A response to one of our initiations.
pub(in crate::node) struct Answered {
    node: NodeId,
    remote: Remote,
    attempt: SentInitiation,
    /// The peer's index of the new session.
    remote_index: u32,
    payload: ResponsePayload,
    is_post_quantum: bool,
}

impl Peering {
    /// Sends an initiation to all addresses where a peer may be reached.
    pub(in crate::node::peering) fn create_initiation(
        &mut self,
        node: NodeId,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let is_better_punched = self.is_better_punched(&node, now);
        let secrets = self.secrets_for(&node, context);
        let is_alone = self.peers.is_alone();
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.asked(|wait| context.random.jitter(wait), now);
        let mut targets = peer.paths.targets();
        if peer.is_connected() && matches!(peer.connect_state, ConnectState::Handshaking { attempts: 1, .. })
        {
            // A rekey first uses only the primary path, and all addresses if that fails.
            targets.truncate(1);
        }
        if is_better_punched {
            keep_off_the_nat(peer, &mut targets);
        }
        peer.paths.limit_unverified(&mut targets, secrets.len() as u32, is_alone, now);
        if targets.is_empty() {
            return;
        }
        for secret in secrets {
            self.initiate(node, &secret, &targets, context, now);
        }
    }

    /// The network secrets for initiations to a peer. The latest is always the last one, so that it makes the session
    /// if the peer knows it. Before it comes the secret that the peer last used, and after failed attempts also earlier
    /// ones in turn, because the peer may have been away.
    fn secrets_for(&self, node: &NodeId, context: &Context<'_>) -> Vec<NetworkSecret> {
        let secrets = context.secrets();
        let earlier: Vec<&NetworkSecret> = secrets.all().skip(1).collect();
        let peer = self.peers.get(node);
        let again = match peer.map(|peer| peer.connect_state) {
            Some(ConnectState::Handshaking { attempts, .. }) => attempts as usize,
            Some(ConnectState::Established | ConnectState::Idle) | None => 0,
        };
        let shown = peer.and_then(|peer| peer.epoch);
        // A peer that answers under none of them is probably offline. From then on, one per attempt is enough.
        let first = again.saturating_sub(1) * EARLIER_TRIED;
        let turns = if first < earlier.len() { first..first + EARLIER_TRIED } else { again..again + 1 };
        // A peer with a session has our epoch, or gets it through the session. Two new sessions at once would end the
        // current one.
        let has_session = peer.is_some_and(Peer::is_connected) && again < EARLIER_IN_USE_AFTER;
        let in_turn = |place: usize| again > 0 && turns.clone().any(|turn| turn % earlier.len() == place);
        let is_tried = |(place, secret): &(usize, &&NetworkSecret)| {
            let is_shown = shown == Some(secret.epoch()) && shown != Some(secrets.current().epoch());
            !has_session && (is_shown || in_turn(*place))
        };
        let tried = earlier.iter().enumerate().filter(is_tried).map(|(_, secret)| (*secret).clone());
        tried.chain([secrets.current().clone()]).collect()
    }

    /// Sends one initiation under a secret to these addresses.
    fn initiate(
        &mut self,
        node: NodeId,
        secret: &NetworkSecret,
        targets: &[Remote],
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some(psks) = self.peers.get(&node).map(|peer| Psks::new(secret, &peer.secrecy)) else {
            return;
        };
        let payload = InitiationPayload {
            timestamp: self.timestamp(&node, context, now),
            unix_s: context.system_s,
            suites: self.handshakes.suites.clone(),
            chain: context.members().own().encode().into(),
            revisions: self.handshakes.revisions,
            secret: psks.named(),
            run: Some(self.handshakes.run),
        };
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let (network, psk) = (context.members().id(), secret.psk());
        let noise = SessionNoise { secret: &context.identity.noise, network: &network, psk: &psk };
        let mut handshake = noise.initiator(&peer.noise_key, context.random);
        let Ok(message) = handshake.write(&payload.encode()) else { return };
        let Some(local_index) = self.indices.reserve(node, context.random) else { return };
        let cookie = peer.cookie.filter(|(_, since)| now < *since + COOKIE_LIFE).map(|(cookie, _)| cookie);
        let macs = MacKeys::of_receiver(secret, &peer.noise_key);
        let bytes = write_initiation(local_index, &message, &macs, cookie.as_ref());
        peer.last_initiation = Some(now);
        peer.attempts.push_back(SentInitiation {
            handshake,
            epoch: secret.epoch(),
            macs,
            psks,
            local_index,
            noise: message,
            mac1: mac1_of(&bytes),
            sent: now,
            cookies: 0,
        });
        for remote in targets {
            self.transmit(*remote, bytes.clone());
        }
    }

    /// Whether to leave the first contact with a peer to a hop, instead of sending datagrams to its NAT unasked. Some
    /// NATs then assign another port to the path to us (Linux with an open input chain does).
    fn is_better_punched(&mut self, node: &NodeId, now: Instant) -> bool {
        let attempts = match self.peers.get(node).map(|peer| peer.connect_state) {
            Some(ConnectState::Handshaking { attempts, .. }) => attempts,
            Some(ConnectState::Established | ConnectState::Idle) | None => return false,
        };
        // The peer's link state, which describes its NAT, arrives shortly after its addresses. If the hops do not help,
        // we try all addresses.
        let may_translate = self.links.topology.state(node).is_none_or(LinkState::may_translate);
        attempts <= DIRECT_INITIATION_AFTER
            && may_translate
            && (self.route_to(node, now).is_some() || !self.peers.links().is_empty())
    }

    /// The timestamp of the next initiation to a peer. It is higher than all previous ones, including those that only
    /// the peer remembers, from a run that we have forgotten.
    fn timestamp(&mut self, node: &NodeId, context: &Context<'_>, now: Instant) -> u64 {
        let since_start = now.saturating_duration_since(self.handshakes.started).as_millis() as u64;
        let timestamp = (context.identity.starts << TIMESTAMP_MS_BITS)
            + context.identity.head_start_s * 1000
            + since_start;
        let Some(peer) = self.peers.get_mut(node) else { return timestamp };
        peer.shown_timestamp = timestamp.max(peer.shown_timestamp.saturating_add(1));
        peer.shown_timestamp
    }

    /// Handles a response. If it answers one of our initiations, carry out the outputs, and then pass the result to
    /// [`Peering::finish_handshake`].
    pub(in crate::node) fn handle_response(
        &mut self,
        response: &Response<'_>,
        remote: Remote,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<Answered> {
        match self.read_response(response, remote) {
            Ok(answered) => {
                if let ResponsePayload::Accepted { observed, .. } = &answered.payload {
                    self.take_observation(answered.node, remote, *observed, context, now);
                }
                Some(answered)
            }
            Err(reason) => {
                self.count_drop(reason);
                None
            }
        }
    }

    fn read_response(&mut self, response: &Response<'_>, remote: Remote) -> Result<Answered, DropReason> {
        let node = self.indices.attempt(response.receiver).ok_or(DropReason::NoSession)?;
        if !self.is_end_of(&node, remote) {
            return Err(DropReason::NoCircuit);
        }
        let peer = self.peers.get_mut(&node).ok_or(DropReason::NoSession)?;
        let mine = |attempt: &SentInitiation| attempt.local_index == response.receiver;
        let place = peer.attempts.iter().position(mine).ok_or(DropReason::NoSession)?;
        let (payload, is_post_quantum) =
            peer.attempts[place].read_response(response.noise).map_err(|_| DropReason::Handshake)?;
        let attempt = peer.attempts.remove(place).ok_or(DropReason::NoSession)?;
        // The responder keeps only its latest session. If it has also answered a later attempt, we must finish that one
        // too.
        peer.attempts.drain(..place).for_each(|earlier| self.indices.free(earlier.local_index));
        // The responder has now proved its key, so its answer ends the attempt in any case.
        peer.epoch = Some(attempt.epoch);
        if let Some(forgotten) = attempt.psks.named().filter(|_| !is_post_quantum) {
            peer.secrecy.forget(forgotten);
        }
        let Ok(payload) = ResponsePayload::decode(&payload) else {
            self.indices.free(attempt.local_index);
            return Err(DropReason::Handshake);
        };
        let remote_index = response.sender;
        Ok(Answered { node, remote, attempt, remote_index, payload, is_post_quantum })
    }

    /// Installs the session of an initiation that a peer has answered, unless one of us refuses it.
    pub(in crate::node) fn finish_handshake(
        &mut self,
        answered: Answered,
        context: &Context<'_>,
        now: Instant,
    ) {
        let Answered { node, remote, attempt, remote_index, payload, is_post_quantum } = answered;
        let outcome = self.judge_response(node, payload, context, now);
        let position = self.peers.get(&node).map(|peer| peer.position);
        let (Ok((suite, revision)), Ok(keys), Some(position)) =
            (outcome, attempt.handshake.finish(), position)
        else {
            self.indices.free(attempt.local_index);
            return self.count_drop(outcome.err().unwrap_or(DropReason::Handshake));
        };
        let (role, local_index) = (Role::Initiator, attempt.local_index);
        let session = Arc::new(Session::new(&keys, role, suite, local_index, remote_index, position));
        self.install(node, session, revision, is_post_quantum, now);
        self.established(node, remote, context, now);
    }

    fn judge_response(
        &mut self,
        node: NodeId,
        payload: ResponsePayload,
        context: &Context<'_>,
        now: Instant,
    ) -> Result<(Suite, Revision), DropReason> {
        let (suite, bytes, unix_s, revisions) = match payload {
            ResponsePayload::Accepted { suite, chain, unix_s, revisions, .. } => {
                (suite, chain, unix_s, revisions)
            }
            ResponsePayload::Refused { refusal, unix_s, revisions, latest } => {
                if let Some(peer) = self.peers.get_mut(&node) {
                    peer.revisions = Some(revisions);
                    if let (HandshakeRefusal::Stale, Some(latest)) = (refusal, latest) {
                        // This machine was restored from a backup, including its count of starts.
                        peer.shown_timestamp = peer.shown_timestamp.max(latest);
                        if matches!(peer.connect_state, ConnectState::Handshaking { attempts: 1, .. }) {
                            peer.last_initiation = None;
                            peer.retry_now(now);
                        }
                        return Err(DropReason::Handshake);
                    }
                }
                if refusal == HandshakeRefusal::Duplicate {
                    self.push(PeeringOutput::Duplicate);
                }
                self.note_refusal(node, refusal, ClockReading { unix_s, at: now });
                return Err(DropReason::Handshake);
            }
        };
        let root = context.members().own().root();
        let chain = Chain::verify_under(&bytes, root).map_err(|_| DropReason::Credential)?;
        let proved = self.peers.get(&node).is_some_and(|peer| peer.noise_key == chain.claims().noise_key);
        let offered = self.handshakes.suites.contains(&suite) || suite == Suite::ChaCha20Poly1305;
        if !proved || chain.claims().node != node || !offered {
            return Err(DropReason::Credential);
        }
        if let Some(peer) = self.peers.get_mut(&node) {
            // Note this first: if its lease seems to have ended, our own clock may be the reason.
            peer.clock = Some(ClockReading { unix_s, at: now });
        }
        match context.membership.refusal(&chain, context.unix_s, context.system_s) {
            None => {}
            Some(HandshakeRefusal::Revoked) => return Err(DropReason::Revoked),
            Some(_) => {
                return Err(DropReason::Credential);
            }
        }
        let Some(revision) = self.handshakes.revisions.common(revisions) else {
            // The responder should have refused the handshake itself.
            self.note_apart(node, revisions);
            return Err(DropReason::Revision);
        };
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.revisions = Some(revisions);
        }
        self.push(PeeringOutput::Credential(Box::new(chain)));
        Ok((suite, revision))
    }

    fn note_refusal(&mut self, node: NodeId, refusal: HandshakeRefusal, clock: ClockReading) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let is_new = peer.refusal != Some(refusal);
        (peer.refusal, peer.clock) = (Some(refusal), Some(clock));
        if is_new {
            self.push(PeeringOutput::RefusedBy(node, refusal));
        }
    }

    /// Sends an initiation again with the cookie that the peer requires.
    pub(in crate::node) fn handle_cookie_reply(&mut self, reply: &CookieReply, remote: Remote, now: Instant) {
        let peer = self.indices.attempt(reply.receiver).and_then(|node| self.peers.get_mut(&node));
        let Some(peer) = peer else { return self.count_drop(DropReason::NoSession) };
        // Answer only addresses that we have sent to, and only a few times. Otherwise forged sources could make us
        // flood a third party.
        let asked = peer.paths.targets().contains(&remote);
        let ours = |attempt: &&mut SentInitiation| {
            asked && attempt.local_index == reply.receiver && attempt.cookies < COOKIES_PER_ATTEMPT_MAX
        };
        let opened = peer.attempts.iter_mut().find(ours).and_then(|attempt| {
            let cookie = attempt.macs.open_cookie(&reply.sealed, &reply.nonce, &attempt.mac1)?;
            Some((cookie, attempt))
        });
        let Some((cookie, attempt)) = opened else { return self.count_drop(DropReason::Handshake) };
        attempt.cookies += 1;
        peer.cookie = Some((cookie, now));
        let bytes = attempt.initiation(Some(&cookie));
        self.transmit(remote, bytes);
    }
}

fn keep_off_the_nat(peer: &Peer, targets: &mut Vec<Remote>) {
    let remembered = peer.paths.candidates.remembered();
    targets.retain(|remote| match remote.candidate() {
        Some(candidate) => is_private(candidate.socket_address().ip()) || remembered.contains(&candidate),
        None => true,
    });
}

fn mac1_of(initiation: &[u8]) -> [u8; MAC_LENGTH] {
    let start = initiation.len() - 2 * MAC_LENGTH;
    initiation[start..start + MAC_LENGTH].try_into().expect("an initiation ends with two MACs")
}
