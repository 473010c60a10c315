//! The side that answers a handshake: consumes initiations and creates responses.

use crate::handshake::repeats::{CopyOutcome, Repeats};
use crate::limits::UNLISTED_PEERS_MAX;
use crate::peer::Peer;
use crate::peer::runs::{Evidence, Run};
use crate::{Context, Params, PeeringOutput, Roster, SessionTable};
use component::ClockReading;
use fastpath::session::{Role, Session};
use fastpath::{DropReason, HandshakeLimiter, Mac1Keys};
use keys::{Handshake, Noise, Random, Secrets};
use nat::Remote;
use std::sync::Arc;
use std::time::Instant;
use wire::control::Message;
use wire::datagram::{Initiation, UNPROVED_REPLY_LENGTH_MAX, write_response};
use wire::handshake::{HandshakeRefusal, InitiationPayload, ResponsePayload, Suite};
use wire::mac::{MAC_LENGTH, MacKeys};
use wire::{Chain, Claims, NetworkSecret, Revision, Revisions};

/// Length of a response without the responder's credential: header, ephemeral key, tag, MACs, and
/// the other payload fields with an IPv6 address and one-byte revisions.
const RESPONSE_OVERHEAD: usize = 12 + 32 + 16 + 2 * MAC_LENGTH + 37 + 3;

const _: () = assert!(
    Revision::CURRENT.number() < 24,
    "CBOR needs more bytes for revisions from 24 on"
);

/// The terms that we accept, and the protection against floods of initiations.
pub(crate) struct Responder {
    /// Protects against floods of handshakes and enrolments.
    pub limiter: Arc<HandshakeLimiter>,
    pub(crate) mac1_keys: Arc<Mac1Keys>,
    /// Ciphers that are fast on this machine, best first.
    suites: Vec<Suite>,
    revisions: Revisions,
    repeats: Repeats,
}

impl Responder {
    pub(crate) fn new(params: &Params<'_>, random: &mut Random, now: Instant) -> Self {
        Self {
            limiter: Arc::new(HandshakeLimiter::new(random, now)),
            mac1_keys: Arc::new(Mac1Keys::new(params.secrets, &params.identity.noise_key())),
            suites: params.suites.to_vec(),
            revisions: params.revisions,
            repeats: Repeats::default(),
        }
    }

    /// Whether our response exceeds half the length of an initiation. The initiator must then prove
    /// its address first.
    pub(crate) fn response_is_long(own: &Chain) -> bool {
        own.encode_without_root().len() + RESPONSE_OVERHEAD > UNPROVED_REPLY_LENGTH_MAX
    }

    /// Derives the keys again from the network's secrets.
    pub(crate) fn handle_secrets(&mut self, context: &Context<'_>) {
        self.mac1_keys = Arc::new(Mac1Keys::new(
            context.secrets(),
            &context.identity.noise_key(),
        ));
    }

    /// Lets workers pass on more initiations: under previous secrets each time the Node runs, and
    /// under the budgets of the handshake limiter each second.
    pub(crate) fn handle_timeout(&mut self, context: &mut Context<'_>, now: Instant) {
        self.mac1_keys.make_room();
        if self.limiter.is_due(now) && Arc::make_mut(&mut self.limiter).renew(context.random, now) {
            context.transport.push(PeeringOutput::TablesChanged);
        }
    }

    /// Handles an initiation that a worker has admitted ([`fastpath::handshake_limiter`]).
    pub(crate) fn handle_initiation(
        &mut self,
        initiation: &Initiation<'_>,
        remote: Remote,
        roster: &mut Roster,
        sessions: &mut SessionTable,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let mac1 = &initiation.macs.mac1;
        let transport = &mut context.transport;
        match self
            .repeats
            .handle_copy(mac1, remote, &transport.circuits, now)
        {
            Some(CopyOutcome::Respond(response)) => return transport.transmit(remote, response),
            Some(CopyOutcome::Drop) => return transport.count_drop(DropReason::Handshake),
            None => {}
        }

        let outcome = self.answer_initiation(initiation, remote, roster, sessions, context, now);
        // After these failures, a copy that arrives over another path can still be answered.
        let may_answer_copy = matches!(outcome, Err(DropReason::BadMac1 | DropReason::NoCircuit));
        if !may_answer_copy && !self.repeats.expects(mac1, now) {
            self.limiter.note_processed(mac1);
        }
        if let Err(reason) = outcome {
            context.transport.count_drop(reason);
        }
    }

    fn answer_initiation(
        &mut self,
        initiation: &Initiation<'_>,
        remote: Remote,
        roster: &mut Roster,
        sessions: &mut SessionTable,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(), DropReason> {
        let secret = self.secret_of(initiation, context.secrets())?;
        let (mut handshake, payload, chain) = read_initiation(initiation, secret, context)?;
        let node = chain.claims().node;
        check_sender(&chain, remote, context)?;

        let keys = MacKeys::of_receiver(secret, &chain.claims().noise_key);
        let latest = roster.highest_timestamp(&node, &context.transport.peers);
        let is_stale = payload.timestamp <= latest;
        if payload.timestamp == latest {
            // This is a copy from another path.
            return Err(DropReason::Handshake);
        }

        let revisions = self.revisions;
        let agreed = if is_stale {
            Err(HandshakeRefusal::Stale)
        } else {
            self.agree(&payload, &chain, sessions, context, now)
        };
        let revision = match agreed {
            Ok(revision) => revision,
            Err(refusal) => {
                let latest = is_stale.then_some(latest);
                let answer = ResponsePayload::Refused {
                    refusal,
                    unix_s: context.system_s,
                    revisions,
                    latest,
                };
                let bytes = write_answer(&mut handshake, &answer, 0, initiation.sender, &keys)?;
                context.transport.transmit(remote, bytes);
                if refusal == HandshakeRefusal::Revoked {
                    let refused = PeeringOutput::RefusedCredential(Box::new(chain));
                    context.transport.push(refused);
                }
                return Err(drop_reason(refusal));
            }
        };

        let peer = accept(chain, roster, context, now).ok_or(DropReason::HandshakeFlood)?;
        peer.highest_timestamp = payload.timestamp;
        peer.clock = Some(ClockReading {
            unix_s: payload.unix_s,
            at: now,
        });
        peer.epoch = Some(secret.epoch());
        peer.revisions = Some(payload.revisions);
        let position = peer.position;
        let is_retry = peer.sessions.has_unused_response();

        // Mix the ML-KEM secret that the initiation names into the response, if we have it.
        let named = payload.secret.and_then(|id| peer.secrecy.named(id));
        if let Some(shared) = named {
            handshake.set_psk(&secret.hybrid_psk(shared));
        }
        let is_post_quantum = named.is_some();

        let local_index = sessions
            .indices
            .reserve(node, context.random)
            .ok_or(DropReason::HandshakeFlood)?;
        let suite = choose_suite(&self.suites, &payload.suites);
        let answer = ResponsePayload::Accepted {
            suite,
            // A response that goes out on several paths would name the wrong address on most.
            observed: if is_retry { None } else { remote.candidate() },
            chain: context.members.credential().encode_without_root().into(),
            unix_s: context.system_s,
            revisions,
        };

        let answered = write_answer(
            &mut handshake,
            &answer,
            local_index,
            initiation.sender,
            &keys,
        );
        let (Ok(bytes), Ok(raw)) = (answered, handshake.finish()) else {
            sessions.indices.free(local_index);
            return Err(DropReason::Handshake);
        };

        let session = Arc::new(Session::new(
            &raw,
            Role::Responder,
            suite,
            local_index,
            initiation.sender,
            position,
        ));
        sessions.install(node, session, revision, is_post_quantum, context, now);
        if is_retry {
            self.repeats
                .keep(initiation.macs.mac1, node, &bytes, remote, now);
        }
        // Workers must know the session before the initiator can use it.
        context.transport.push(PeeringOutput::PublishTables);
        context.transport.transmit(remote, bytes);
        Ok(())
    }

    /// The network secret with which an initiation was made.
    fn secret_of<'a>(
        &self,
        initiation: &Initiation<'_>,
        secrets: &'a Secrets,
    ) -> Result<&'a NetworkSecret, DropReason> {
        let macs = &initiation.macs;
        let place = self.mac1_keys.place(macs.mark, |keys| macs.passes(keys));

        // The secrets are in the same order as their keys.
        let secret = place.and_then(|place| secrets.all().nth(place));
        secret.ok_or(DropReason::BadMac1)
    }

    /// The revision for a session that a peer has requested, or the reason to refuse it.
    fn agree(
        &self,
        asked: &InitiationPayload,
        shown: &Chain,
        sessions: &mut SessionTable,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<Revision, HandshakeRefusal> {
        let node = shown.claims().node;
        if let Some(refusal) = context.membership.refusal(shown, context.system_s)
            && !context.membership.may_hear(&node, now)
        {
            return Err(refusal);
        }

        let revision = self
            .revisions
            .common(asked.revisions)
            .ok_or(HandshakeRefusal::Revision);
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return revision;
        };

        if revision.is_err() {
            // Otherwise a replayed initiation would report an outdated revision of the peer.
            peer.highest_timestamp = asked.timestamp;
            peer.note_incompatible(asked.revisions);
            return revision;
        }

        // A session that cannot carry packets must not keep out the machine that could repair it.
        let has_session =
            peer.is_connected() && !peer.paths.is_overdue() && !peer.secrecy.is_overdue(now);
        let has_secret = asked.secret.is_some_and(|id| peer.secrecy.has(id));
        let evidence = Evidence {
            has_session,
            lacks_secret: peer.is_post_quantum() == Some(true) && !has_secret,
        };
        match asked.run.map(|run| peer.runs.judge(run, evidence, now)) {
            None | Some(Run::KeepsSessions) => {}
            Some(Run::EndsSessions) => {
                // The machine has restarted and lost its sessions. If it has not, there are two
                // machines with the same keys, and the other one must not receive some of the
                // packets.
                sessions.close_all(peer);
                context.transport.push(PeeringOutput::TablesChanged);
            }
            Some(Run::Duplicate) => {
                // While the machine that we know has a session, we refuse any other with the same
                // keys and notify both.
                peer.highest_timestamp = asked.timestamp;
                context.transport.send(&node, &Message::Duplicate, None);
                return Err(HandshakeRefusal::Duplicate);
            }
        }
        revision
    }
}

fn read_initiation(
    initiation: &Initiation<'_>,
    secret: &NetworkSecret,
    context: &mut Context<'_>,
) -> Result<(Handshake, InitiationPayload, Chain), DropReason> {
    let network = context.members.id();
    let mut handshake =
        Noise::session(&context.identity.noise, &network, secret.psk()).responder(context.random);
    let payload = handshake
        .read(initiation.noise)
        .map_err(|_| DropReason::Handshake)?;
    let payload = InitiationPayload::decode(&payload).map_err(|_| DropReason::Handshake)?;
    let chain = Chain::verify(&payload.chain, &network).map_err(|_| DropReason::Credential)?;
    let proved = handshake.remote() == Some(chain.claims().noise_key);
    if !proved || chain.claims().node == context.own {
        return Err(DropReason::Credential);
    }
    Ok((handshake, payload, chain))
}

/// Checks that an initiation with this credential deserves any answer.
fn check_sender(chain: &Chain, remote: Remote, context: &Context<'_>) -> Result<(), DropReason> {
    let circuits = &context.transport.circuits;
    if !circuits.is_end_of(&chain.claims().node, remote) {
        return Err(DropReason::NoCircuit);
    }

    // If we are the revoked one, a refusal would tell the peer that it is.
    if !context.membership.may_answer(chain) {
        return Err(DropReason::Revoked);
    }
    Ok(())
}

/// The peer for an accepted credential; `None` if there is no room for it.
fn accept<'a>(
    chain: Chain,
    roster: &mut Roster,
    context: &'a mut Context<'_>,
    now: Instant,
) -> Option<&'a mut Peer> {
    if !has_room_for(chain.claims(), context) {
        return None;
    }

    let Claims {
        node, noise_key, ..
    } = *chain.claims();
    let is_hearing = context.membership.may_hear(&node, now);
    if is_hearing {
        context.transport.push(PeeringOutput::Hearing(node));
    }
    let credential = PeeringOutput::Credential(Box::new(chain));
    context.transport.push(credential);

    let peer = roster.accept_peer(node, noise_key, context, now)?;
    peer.awaits_eviction |= is_hearing;
    Some(peer)
}

/// Whether we accept a session with this member. Unlisted members must never crowd out listed ones.
fn has_room_for(claims: &Claims, context: &Context<'_>) -> bool {
    !claims.roles.is_public()
        || context.transport.peers.contains_key(&claims.node)
        || context.directory.unlisted_count() < UNLISTED_PEERS_MAX
}

fn drop_reason(refusal: HandshakeRefusal) -> DropReason {
    match refusal {
        HandshakeRefusal::Revision => DropReason::Revision,
        HandshakeRefusal::Stale | HandshakeRefusal::Duplicate => DropReason::Handshake,
        HandshakeRefusal::Revoked | HandshakeRefusal::Expired | HandshakeRefusal::NotYetValid => {
            DropReason::Revoked
        }
    }
}

/// Our fastest cipher that the initiator supports too, or else the one that all nodes support.
fn choose_suite(own: &[Suite], offered: &[Suite]) -> Suite {
    own.iter()
        .copied()
        .find(|suite| offered.contains(suite))
        .unwrap_or(Suite::ChaCha20Poly1305)
}

/// The datagram of a response.
fn write_answer(
    handshake: &mut Handshake,
    answer: &ResponsePayload,
    sender: u32,
    receiver: u32,
    keys: &MacKeys,
) -> Result<Vec<u8>, DropReason> {
    let message = handshake
        .write(&wire::cbor::encode(answer))
        .map_err(|_| DropReason::Handshake)?;
    Ok(write_response(sender, receiver, &message, keys))
}
