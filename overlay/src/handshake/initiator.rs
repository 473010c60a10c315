//! The side that starts a handshake: creates initiations, and consumes responses and cookie
//! replies.

use crate::discovery::knocks::Knocks;
use crate::limits::{
    COOKIES_PER_ATTEMPT_MAX, EARLIER_IN_USE_AFTER, EARLIER_TRIED, HANDSHAKE_LIFE, HANDSHAKE_RETRY,
    IDLE_INITIATIONS_WITHOUT_CIRCUIT, INITIATIONS_THROUGH_HOPS,
};
use crate::peer::{Peer, SentInitiation};
use crate::peers::Peers;
use crate::{Context, Params, PeeringOutput, SessionTable, Transport};
use component::{ClockReading, ConnectState};
use fastpath::DropReason;
use fastpath::session::{Role, Session};
use keys::limits::PERMANENT_SECRET_INTERVAL;
use keys::{Identity, Noise, Random, Secrets};
use nat::{Remote, Topology};
use std::sync::Arc;
use std::time::Instant;
use wire::address::is_private;
use wire::datagram::{CookieReply, Response, write_initiation};
use wire::handshake::{HandshakeRefusal, InitiationPayload, ResponsePayload, Suite};
use wire::mac::{MAC_LENGTH, MacKeys};
use wire::record::LinkState;
use wire::{Candidate, Chain, NetworkSecret, NodeId, Revision, Revisions};

/// Bits of a timestamp for the milliseconds since the start: enough for 139 years.
const TIMESTAMP_MS_BITS: u32 = 42;

/// The terms that our initiations offer.
pub(crate) struct Initiator {
    /// Ciphers that are fast on this machine, best first.
    suites: Vec<Suite>,
    /// The protocol revisions that this node speaks.
    pub revisions: Revisions,
    /// Identifies this start of the node ([`crate::peer::runs`]). It is random, so that it differs
    /// from that of any other machine with the same keys.
    run: u32,
    /// When the node was started.
    started: Instant,
}

/// A response to one of our initiations.
pub struct Answered {
    pub(crate) node: NodeId,
    pub(crate) remote: Remote,
    attempt: SentInitiation,
    /// The peer's index of the new session.
    remote_index: u32,
    payload: ResponsePayload,
    is_post_quantum: bool,
}

impl Answered {
    /// The address at which the responder sees us.
    pub(crate) fn observed(&self) -> Option<Candidate> {
        if let ResponsePayload::Accepted { observed, .. } = self.payload {
            observed
        } else {
            None
        }
    }
}

impl Initiator {
    pub(crate) fn new(params: &Params<'_>, random: &mut Random, now: Instant) -> Self {
        let run = u32::from_be_bytes(random.bytes());
        Self {
            suites: params.suites.to_vec(),
            revisions: params.revisions,
            run,
            started: now,
        }
    }

    /// Sends an initiation to all addresses where a peer may be reached, if one is due.
    pub(crate) fn handle_timeout(
        &self,
        node: NodeId,
        sessions: &mut SessionTable,
        topology: &Topology,
        knocks: &mut Knocks,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };

        while let Some(old) = peer
            .attempts
            .pop_front_if(|attempt| now >= attempt.sent + HANDSHAKE_LIFE)
        {
            sessions.indices.free(old.local_index);
        }
        if !matches!(peer.connect_state, ConnectState::Handshaking { next, .. } if now >= next) {
            return;
        }

        // The peer becomes idle if no session has been needed for a while.
        peer.start_handshake(now);
        let Some(attempts) = peer.unanswered() else {
            return;
        };

        let secrets = secrets_for(peer, attempts as usize, &context.members.network().secrets);
        // The peer may have moved, unless this is the first attempt of a rekey.
        if !peer.is_connected() || attempts > 0 {
            context.transport.push(PeeringOutput::Locate {
                node,
                attempt: attempts,
            });
        }
        let avoids_nat = should_avoid_nat(&node, attempts, topology, &context.transport.peers);
        let is_alone = context.transport.peers.is_alone();
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };

        let fallback = peer.take_fallback();
        let mut targets = fallback.map_or_else(|| peer.paths.targets(), |remote| vec![remote]);
        // If the fallback leads nowhere, the other addresses must not wait for long.
        let pause = |wait| {
            context.random.jitter(if fallback.is_some() {
                HANDSHAKE_RETRY
            } else {
                wait
            })
        };
        peer.note_initiation(pause, now);

        if peer.is_connected() && attempts == 0 {
            // A rekey first uses only the primary path, and all addresses if that fails.
            targets.truncate(1);
        }
        if avoids_nat {
            // The path of a session or of a meeting is open already. If it starts at a spare socket,
            // its address is not among the remembered ones.
            let in_use = peer.paths.primary().filter(|_| peer.is_connected());
            let is_open = |it: Remote| Some(it) == in_use || peer.paths.is_opened(it, now);
            let remembered = peer.paths.candidates.remembered();
            let is_safe =
                |it: Candidate| is_private(it.socket_address().ip()) || remembered.contains(&it);
            targets.retain(|it| is_open(*it) || it.candidate().is_none_or(is_safe));
        }

        peer.paths
            .limit_unverified(&mut targets, secrets.len() as u32, is_alone, now);
        if peer.is_absent(now) {
            knocks.replace_initiations(&node, attempts, &mut targets, context, now);
        }
        if targets.is_empty() {
            return;
        }

        for secret in secrets {
            self.initiate(node, &secret, &targets, sessions, context, now);
        }
    }

    /// Sends one initiation under a secret to these addresses.
    fn initiate(
        &self,
        node: NodeId,
        secret: &NetworkSecret,
        targets: &[Remote],
        sessions: &mut SessionTable,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };

        let hybrid = peer
            .secrecy
            .latest()
            .map(|(id, shared)| (id, secret.hybrid_psk(shared)));
        // Also exceed the timestamps that only the peer remembers, from a run that we have
        // forgotten.
        peer.shown_timestamp = self
            .timestamp(context.identity, now)
            .max(peer.shown_timestamp.saturating_add(1));
        let payload = InitiationPayload {
            timestamp: peer.shown_timestamp,
            unix_s: context.system_s,
            suites: self.suites.clone(),
            chain: context.members.credential().encode().into(),
            revisions: self.revisions,
            secret: hybrid.as_ref().map(|(id, _)| *id),
            run: Some(self.run),
        };

        let noise = Noise::session(&context.identity.noise, &context.members.id(), secret.psk());
        let mut handshake = noise.initiator(Some(&peer.noise_key), context.random);
        let Ok(message) = handshake.write(&wire::cbor::encode(&payload)) else {
            return;
        };
        let Some(local_index) = sessions.indices.reserve(node, context.random) else {
            return;
        };

        let macs = MacKeys::of_receiver(secret, &peer.noise_key);
        let bytes = write_initiation(
            local_index,
            &message,
            &macs,
            peer.fresh_cookie(now).as_ref(),
        );

        peer.last_initiation = Some(now);
        peer.attempts.push_back(SentInitiation {
            handshake,
            secret: secret.clone(),
            macs,
            hybrid,
            local_index,
            noise: message,
            mac1: mac1_of(&bytes),
            sent: now,
            cookies: 0,
        });

        for remote in targets {
            context.transport.transmit(*remote, bytes.clone());
        }
    }

    /// A timestamp that is higher than those of all earlier starts.
    fn timestamp(&self, identity: &Identity, now: Instant) -> u64 {
        let since_start = now.saturating_duration_since(self.started).as_millis() as u64;
        (identity.starts << TIMESTAMP_MS_BITS) + identity.head_start_s * 1000 + since_start
    }

    /// Installs the session of an initiation that a peer has answered, unless one of us refuses it.
    /// Returns the peer and the address of the handshake.
    pub(crate) fn finish(
        &self,
        answered: Answered,
        sessions: &mut SessionTable,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<(NodeId, Remote)> {
        let Answered {
            node,
            remote,
            attempt,
            remote_index,
            payload,
            is_post_quantum,
        } = answered;

        let outcome = self.judge_response(node, payload, context, now);
        let position = context.transport.peers.get(&node).map(|peer| peer.position);
        let (Ok((suite, revision)), Ok(keys), Some(position)) =
            (outcome, attempt.handshake.finish(), position)
        else {
            // The attempt has reserved this index, and no session takes it over.
            sessions.indices.free(attempt.local_index);
            context
                .transport
                .count_drop(outcome.err().unwrap_or(DropReason::Handshake));
            return None;
        };

        if let Some(peer) = context.transport.peers.get_mut(&node) {
            peer.note_handshake_time(attempt.sent, now);
            if !is_post_quantum {
                peer.runs.handle_unknown_responder();
                if let Some((unused, _)) = attempt.hybrid {
                    peer.secrecy.forget(unused);
                }
            }
        }

        let local_index = attempt.local_index;
        let session = Arc::new(Session::new(
            &keys,
            Role::Initiator,
            suite,
            local_index,
            remote_index,
            position,
        ));
        sessions.install(node, session, revision, is_post_quantum, context, now);
        Some((node, remote))
    }

    fn judge_response(
        &self,
        node: NodeId,
        payload: ResponsePayload,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(Suite, Revision), DropReason> {
        let peer = context
            .transport
            .peers
            .get_mut(&node)
            .ok_or(DropReason::Handshake)?;
        let (suite, bytes, unix_s, revisions) = match payload {
            ResponsePayload::Accepted {
                suite,
                chain,
                unix_s,
                revisions,
                ..
            } => (suite, chain, unix_s, revisions),
            ResponsePayload::Refused {
                refusal: HandshakeRefusal::Stale,
                latest: Some(latest),
                revisions,
                ..
            } => {
                // This machine was restored from a backup, including its count of starts.
                peer.revisions = Some(revisions);
                peer.shown_timestamp = peer.shown_timestamp.max(latest);
                if peer.unanswered() == Some(1) {
                    peer.last_initiation = None;
                    peer.retry_now(now);
                }
                return Err(DropReason::Handshake);
            }
            ResponsePayload::Refused {
                refusal,
                unix_s,
                revisions,
                ..
            } => {
                peer.revisions = Some(revisions);
                peer.clock = Some(ClockReading { unix_s, at: now });
                let is_new = peer.refusal.replace(refusal) != Some(refusal);
                if refusal == HandshakeRefusal::Duplicate {
                    context.transport.push(PeeringOutput::Duplicate);
                }
                if is_new {
                    context
                        .transport
                        .push(PeeringOutput::RefusedBy(node, refusal));
                }
                return Err(DropReason::Handshake);
            }
        };

        let root = context.members.credential().root();
        let chain = Chain::verify_under(&bytes, root).map_err(|_| DropReason::Credential)?;
        let proved = peer.noise_key == chain.claims().noise_key;
        let offered = self.suites.contains(&suite) || suite == Suite::ChaCha20Poly1305;
        if !proved || chain.claims().node != node || !offered {
            return Err(DropReason::Credential);
        }

        // Note this first: if its lease seems to have ended, our own clock may be the reason.
        peer.clock = Some(ClockReading { unix_s, at: now });
        match context.membership.refusal(&chain, context.system_s) {
            None => {}
            Some(HandshakeRefusal::Revoked) => return Err(DropReason::Revoked),
            Some(_) => return Err(DropReason::Credential),
        }

        let Some(revision) = self.revisions.common(revisions) else {
            // The responder should have refused the handshake itself.
            peer.note_incompatible(revisions);
            return Err(DropReason::Revision);
        };

        peer.revisions = Some(revisions);
        context
            .transport
            .push(PeeringOutput::Credential(Box::new(chain)));
        Ok((suite, revision))
    }
}

/// The network secrets for initiations to a peer, after `again` unanswered ones. The latest is
/// always the last one, so that it makes the session if the peer knows it. Before it come the secret
/// that the peer last used, and after failed attempts also others, because it may have been away.
fn secrets_for(peer: &Peer, again: usize, secrets: &Secrets) -> Vec<NetworkSecret> {
    let current = secrets.current();
    // A peer with a session has our epoch, or gets it through the session. Two new sessions at once
    // would end the current one.
    if peer.is_connected() && again < EARLIER_IN_USE_AFTER {
        return vec![current.clone()];
    }

    let shown = peer.epoch.filter(|epoch| *epoch != current.epoch());
    let is_shown = |secret: &NetworkSecret| shown == Some(secret.epoch());

    // Later attempts are up to half a minute apart, so none of them may depend on a lucky guess.
    let earlier = secrets.earlier();
    let is_late = again >= PERMANENT_SECRET_INTERVAL && !earlier.is_empty();
    let uses_permanent = is_late || secrets.permanent_for(again).is_some();
    let permanent = secrets
        .permanent()
        .filter(|it| uses_permanent || is_shown(it));

    let guesses = if uses_permanent {
        vec![]
    } else {
        guessed_places(again, earlier.len())
    };
    let tried = earlier
        .iter()
        .enumerate()
        .filter(|(place, it)| is_shown(&it.secret) || guesses.contains(place))
        .map(|(_, it)| &it.secret);

    tried.chain(permanent).chain([current]).cloned().collect()
}

/// The places of those among `count` earlier secrets whose turn it is after `again` unanswered
/// initiations.
fn guessed_places(again: usize, count: usize) -> Vec<usize> {
    if again == 0 || count == 0 {
        return vec![];
    }

    // A peer that answers under none of the secrets is probably offline. From then on, one secret
    // per attempt is enough.
    let first = (again - 1) * EARLIER_TRIED;
    let turns = if first < count {
        first..first + EARLIER_TRIED
    } else {
        again..again + 1
    };
    turns.map(|turn| turn % count).collect()
}

/// Whether to make the first contact with a peer through a hop, instead of sending unsolicited
/// datagrams to its NAT. Those make some NATs assign another port to the path to us (Linux with an
/// open input chain does).
fn should_avoid_nat(node: &NodeId, attempts: u32, topology: &Topology, peers: &Peers) -> bool {
    // The peer's link state, which describes its NAT, arrives shortly after its addresses.
    let may_translate = topology.state(node).is_none_or(LinkState::may_translate);

    // If the hops do not help, we try all addresses. Beyond a full mesh, routes appear more slowly,
    // and a session without packets is not worth further datagrams.
    let is_idle_without_circuit =
        |peer: &Peer| peer.staged.is_empty() && peer.paths.circuit().is_none();
    let attempts_max = if !peers.is_partial && peers.get(node).is_some_and(is_idle_without_circuit)
    {
        IDLE_INITIATIONS_WITHOUT_CIRCUIT
    } else {
        INITIATIONS_THROUGH_HOPS
    };
    attempts < attempts_max && may_translate && !peers.links().is_empty()
}

/// Finds and removes the initiation that a response answers. If both ends initiate at once, one
/// response comes too late. That loses no packet, so it must not count as
/// [`DropReason::NoSession`].
pub(crate) fn read_response(
    response: &Response<'_>,
    remote: Remote,
    sessions: &mut SessionTable,
    transport: &mut Transport,
) -> Result<Answered, DropReason> {
    let node = sessions
        .indices
        .attempt(response.receiver)
        .ok_or(DropReason::Handshake)?;
    if !transport.circuits.is_end_of(&node, remote) {
        return Err(DropReason::NoCircuit);
    }

    let peer = transport
        .peers
        .get_mut(&node)
        .ok_or(DropReason::Handshake)?;
    let mine = |attempt: &SentInitiation| attempt.local_index == response.receiver;
    let place = peer
        .attempts
        .iter()
        .position(mine)
        .ok_or(DropReason::Handshake)?;

    let (payload, is_post_quantum) = peer.attempts[place]
        .read_response(response.noise)
        .map_err(|_| DropReason::Handshake)?;
    let attempt = peer.attempts.remove(place).ok_or(DropReason::Handshake)?;

    // The responder keeps only its latest session. If it has also answered a later attempt, we must
    // finish that one too.
    peer.attempts
        .drain(..place)
        .for_each(|earlier| sessions.indices.free(earlier.local_index));

    // The responder has now proved its key, so its answer ends the attempt in any case.
    peer.epoch = Some(attempt.secret.epoch());

    let Ok(payload) = ResponsePayload::decode(&payload) else {
        sessions.indices.free(attempt.local_index);
        return Err(DropReason::Handshake);
    };
    Ok(Answered {
        node,
        remote,
        attempt,
        remote_index: response.sender,
        payload,
        is_post_quantum,
    })
}

/// Sends an initiation again with the cookie that the peer requires.
pub(crate) fn handle_cookie_reply(
    reply: &CookieReply,
    remote: Remote,
    sessions: &SessionTable,
    transport: &mut Transport,
    now: Instant,
) {
    let peer = sessions
        .indices
        .attempt(reply.receiver)
        .and_then(|node| transport.peers.get_mut(&node));
    let Some(peer) = peer else {
        return transport.count_drop(DropReason::Handshake);
    };

    // Answer only addresses that we have sent to, and only a few times. Otherwise forged sources
    // could make us flood a third party.
    let asked = peer.paths.targets().contains(&remote);
    let ours = |attempt: &&mut SentInitiation| {
        asked && attempt.local_index == reply.receiver && attempt.cookies < COOKIES_PER_ATTEMPT_MAX
    };
    let opened = peer.attempts.iter_mut().find(ours).and_then(|attempt| {
        let cookie = attempt
            .macs
            .open_cookie(&reply.sealed, &reply.nonce, &attempt.mac1)?;
        Some((cookie, attempt))
    });
    let Some((cookie, attempt)) = opened else {
        return transport.count_drop(DropReason::Handshake);
    };

    attempt.cookies += 1;
    peer.cookie = Some((cookie, now));
    let bytes = attempt.initiation(Some(&cookie));
    transport.transmit(remote, bytes);
}

fn mac1_of(initiation: &[u8]) -> [u8; MAC_LENGTH] {
    let start = initiation.len() - 2 * MAC_LENGTH;
    initiation[start..start + MAC_LENGTH]
        .try_into()
        .expect("an initiation ends with two MACs")
}
