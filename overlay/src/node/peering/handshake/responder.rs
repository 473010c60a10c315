//! The side that answers a handshake: consumes initiations and creates responses.

use crate::drops::DropReason;
use crate::node::ClockReading;
use crate::node::peering::{Context, Peering, PeeringOutput};
use crate::noise::{Handshake, SessionNoise};
use crate::runs::Run;
use crate::session::{Role, Session};
use nat::Remote;
use std::sync::Arc;
use std::time::Instant;
use wire::control::Message;
use wire::datagram::{INITIATION_LENGTH, Initiation, write_response};
use wire::handshake::{HandshakeRefusal, InitiationPayload, ResponsePayload, Suite};
use wire::mac::MacKeys;
use wire::{Chain, NetworkSecret, NodeId};

impl Peering {
    /// Handles an initiation that a worker has admitted ([`crate::handshake_limiter`]).
    pub(in crate::node) fn handle_initiation(
        &mut self,
        initiation: &Initiation<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Some(place) =
            self.handshakes.mac1_keys.place(initiation.macs.mark, |keys| initiation.macs.passes(keys))
        else {
            return self.count_drop(DropReason::BadMac1);
        };
        // The secrets are in the same order as their keys.
        let Some(secret) = context.secrets().all().nth(place).cloned() else {
            return;
        };
        let outcome = self.answer_initiation(initiation, &secret, remote, context, now);
        if outcome != Err(DropReason::NoCircuit) {
            // If a copy arrives over another path, we can still answer that one.
            self.handshakes.limiter.note_processed(&initiation.macs.mac1);
        }
        if let Err(reason) = outcome {
            self.count_drop(reason);
        }
    }

    fn answer_initiation(
        &mut self,
        initiation: &Initiation<'_>,
        secret: &NetworkSecret,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(), DropReason> {
        let (mut handshake, payload, chain) = self.read_initiation(initiation, secret, context)?;
        let node = chain.claims().node;
        if !self.is_end_of(&node, remote) {
            return Err(DropReason::NoCircuit);
        }
        let keys = MacKeys::of_receiver(secret, &chain.claims().noise_key);
        let latest = self.peers.get(&node).map_or(0, |peer| peer.highest_timestamp);
        let is_stale = payload.timestamp <= latest;
        if is_stale && (payload.timestamp == latest || payload.run.is_none()) {
            // This is a copy from another path, or its sender's revision does not know the refusal `Stale`.
            return Err(DropReason::Handshake);
        }
        let agreed =
            if is_stale { Err(HandshakeRefusal::Stale) } else { self.agree(&payload, &chain, context) };
        let revision =
            match agreed.and_then(|revision| self.judge_run(&node, &payload, now).map(|()| revision)) {
                Ok(revision) => revision,
                Err(refusal) => {
                    let latest = is_stale.then_some(latest);
                    let (unix_s, revisions) = (context.system_s, self.handshakes.revisions);
                    let answer = ResponsePayload::Refused { refusal, unix_s, revisions, latest };
                    let bytes = write_answer(&mut handshake, &answer, 0, initiation.sender, &keys)?;
                    self.transmit(remote, bytes);
                    return Err(match refusal {
                        HandshakeRefusal::Revision => DropReason::Revision,
                        HandshakeRefusal::Stale | HandshakeRefusal::Duplicate => DropReason::Handshake,
                        HandshakeRefusal::Revoked
                        | HandshakeRefusal::Expired
                        | HandshakeRefusal::NotYetValid => DropReason::Revoked,
                    });
                }
            };
        if !self.has_room_for(chain.claims(), context) {
            return Err(DropReason::HandshakeFlood);
        }
        let noise_key = chain.claims().noise_key;
        self.push(PeeringOutput::Credential(Box::new(chain)));
        let peer = self.ensure_peer(node, noise_key, context, now).ok_or(DropReason::HandshakeFlood)?;
        peer.highest_timestamp = payload.timestamp;
        peer.clock = Some(ClockReading { unix_s: payload.unix_s, at: now });
        peer.epoch = Some(secret.epoch());
        peer.revisions = Some(payload.revisions);
        let position = peer.position;
        let is_post_quantum = self.choose_psk(&node, &payload, secret, &mut handshake);
        let local_index = self.indices.reserve(node, context.random).ok_or(DropReason::HandshakeFlood)?;
        let suite = choose_suite(&self.handshakes.suites, &payload.suites);
        let answer = ResponsePayload::Accepted {
            suite,
            observed: remote.candidate(),
            chain: context.members().own().encode_without_root().into(),
            unix_s: context.system_s,
            revisions: self.handshakes.revisions,
        };
        let answered = write_answer(&mut handshake, &answer, local_index, initiation.sender, &keys);
        let (Ok(bytes), Ok(raw)) = (answered, handshake.finish()) else {
            self.indices.free(local_index);
            return Err(DropReason::Handshake);
        };
        let session =
            Arc::new(Session::new(&raw, Role::Responder, suite, local_index, initiation.sender, position));
        self.install(node, session, revision, is_post_quantum, now);
        // Workers must know the session before the initiator can use it.
        self.push(PeeringOutput::PublishTables);
        self.transmit(remote, bytes);
        Ok(())
    }

    /// Checks that the initiation comes from the machine that we know as this peer. While that machine has a session,
    /// we refuse any other machine with the same keys and notify both.
    fn judge_run(
        &mut self,
        node: &NodeId,
        asked: &InitiationPayload,
        now: Instant,
    ) -> Result<(), HandshakeRefusal> {
        let (Some(run), Some(peer)) = (asked.run, self.peers.get_mut(node)) else { return Ok(()) };
        let has_session = peer.is_connected() && !peer.paths.is_overdue();
        match peer.runs.take(run, has_session, now) {
            Run::Same => return Ok(()),
            Run::New => {
                // The machine has restarted and lost its sessions. If it has not, there are two machines with the same
                // keys, and the other one must not receive some of the packets.
                peer.sessions.take_all().iter().for_each(|held| self.indices.free(held.session.local_index));
                self.push(PeeringOutput::TablesChanged);
                return Ok(());
            }
            Run::Duplicate => {}
        }
        peer.highest_timestamp = asked.timestamp;
        self.send(node, &Message::Duplicate, None);
        Err(HandshakeRefusal::Duplicate)
    }

    fn read_initiation(
        &self,
        initiation: &Initiation<'_>,
        secret: &NetworkSecret,
        context: &mut Context<'_>,
    ) -> Result<(Handshake, InitiationPayload, Chain), DropReason> {
        let (psk, network) = (secret.psk(), context.members().id());
        let noise = SessionNoise { secret: &context.identity.noise, network: &network, psk: &psk };
        let mut handshake = noise.responder(context.random);
        let payload = handshake.read(initiation.noise).map_err(|_| DropReason::Handshake)?;
        let payload = InitiationPayload::decode(&payload).map_err(|_| DropReason::Handshake)?;
        let chain = Chain::verify(&payload.chain, &network).map_err(|_| DropReason::Credential)?;
        let proved = handshake.remote() == Some(chain.claims().noise_key);
        if !proved || chain.claims().node == self.own {
            return Err(DropReason::Credential);
        }
        Ok((handshake, payload, chain))
    }
}

/// Our fastest cipher that the initiator supports too, or else the one that all nodes support.
fn choose_suite(own: &[Suite], offered: &[Suite]) -> Suite {
    own.iter().copied().find(|suite| offered.contains(suite)).unwrap_or(Suite::ChaCha20Poly1305)
}

/// The datagram of a response.
fn write_answer(
    handshake: &mut Handshake,
    answer: &ResponsePayload,
    sender: u32,
    receiver: u32,
    keys: &MacKeys,
) -> Result<Vec<u8>, DropReason> {
    let message = handshake.write(&answer.encode()).map_err(|_| DropReason::Handshake)?;
    let bytes = write_response(sender, receiver, &message, keys);
    debug_assert!(bytes.len() < INITIATION_LENGTH, "a response is never longer than what it answers");
    Ok(bytes)
}
