//! The issuer's side of an enrolment: four messages, and never more than one credential per invite.
//!
//! The issuer stores nothing for a joiner that has not proved the invite's secret, its keys and its address. The
//! issuer's ephemeral key is derived from a local secret, the joiner's first message and the joiner's address. The
//! joiner sends its first message again together with the third; from another address, or too late, the third does not
//! verify. Thus an attacker cannot exhaust any table, and a forged address receives only the short second message.
//!
//! The invite is marked as used in memory at once, so that a second joiner at the same moment is refused. The
//! credential is sent only when the mark is on disk. The same joiner gets the same answer if it asks again. If the
//! write fails, the mark is removed and the joiner is refused. If a member relays the enrolment (`enrolment_relay`),
//! only the address for the answers differs.

use super::enrolment_relay::Way;
use super::{Context, Membership, MembershipOutput, is_promised};
use crate::answer::seal_answer;
use crate::limits::{ENROLMENT_LIFE, ENROLMENTS_PER_SECOND};
use crate::node::Event;
use crate::noise::{Handshake, Noise, RawKeys};
use crate::random::Random;
use crate::state::{self, IssuedInvite, StateFile};
use nat::Remote;
use std::collections::VecDeque;
use std::time::Instant;
use wire::control::Message;
use wire::credential::Claims;
use wire::datagram::write_enrolment;
use wire::enrolment::{ANSWER_LENGTH_MAX, Answer, Contact, EnrolmentRefusal, FIRST_LENGTH, Request};
use wire::invite::InviteRole;
use wire::open::LINK_ID;
use wire::{Chain, InviteId, KeyBinding, Name, NodeId, NoisePublicKey, cbor, mac};
use zeroize::Zeroizing;

/// An issuer's state for enrolments.
#[derive(Default)]
pub(super) struct Issuing {
    pub(super) lately: Vec<Enrolment>,
    seeds: Seeds,
}

impl Issuing {
    /// When to remove expired state.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let enrolments = self.lately.iter().filter_map(Enrolment::over);
        enrolments.chain(self.seeds.deadline()).min()
    }

    /// Removes expired state.
    pub(super) fn forget(&mut self, now: Instant) {
        self.lately.retain(|enrolment| enrolment.over().is_none_or(|over| now < over));
        self.seeds.forget(now);
    }

    /// Notes the ticket of the write that the latest joiner waits for.
    pub(super) fn handle_ticket(&mut self, ticket: u64) {
        for waiting in self.lately.iter_mut().filter_map(|enrolment| enrolment.waiting.as_mut()) {
            waiting.ticket.get_or_insert(ticket);
        }
    }
}

/// A recently used invite.
pub(super) struct Enrolment {
    invite: InviteId,
    since: Instant,
    /// The joiner that waits for its answer, while the mark is being written.
    waiting: Option<Waiting>,
}

struct Waiting {
    /// The ticket of the write; `None` until it is queued.
    ticket: Option<u64>,
    conversation: u32,
    keys: RawKeys,
    chain: Box<Chain>,
    way: Way,
}

/// Secrets from which ephemeral keys are derived, latest first. Each is deleted soon, so that recorded enrolments can
/// no longer be decrypted.
#[derive(Default)]
struct Seeds(VecDeque<(Instant, Zeroizing<[u8; 32]>)>);

impl Seeds {
    /// Creates a new secret if the latest one is old.
    fn renew(&mut self, random: &mut Random, now: Instant) {
        if self.0.front().is_none_or(|(since, _)| now >= *since + ENROLMENT_LIFE) {
            self.0.push_front((now, Zeroizing::new(random.bytes())));
        }
    }

    fn forget(&mut self, now: Instant) {
        self.0.retain(|(since, _)| now < *since + ENROLMENT_LIFE * 2);
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.back().map(|(since, _)| *since + ENROLMENT_LIFE * 2)
    }
}

/// The verified identity and request of a joiner.
struct Joiner {
    node: NodeId,
    noise_key: NoisePublicKey,
    binding: KeyBinding,
    name: Name,
    name_is_firm: bool,
}

impl Membership {
    /// Handles an enrolment datagram that a worker has admitted. Returns `None` if it is dropped.
    pub(in crate::node) fn handle_enrolment(
        &mut self,
        message: &wire::datagram::Enrolment<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        if message.invite == LINK_ID {
            self.handle_link(message, remote, context, now)
        } else if self.invites.iter().any(|invite| invite.id == message.invite) {
            self.take_enrolment(message, Way::Straight(remote), context, now)
        } else {
            self.relay_enrolment(message, remote, context, now)
        }
    }

    /// Handles a message from a joiner with one of our invites.
    pub(super) fn take_enrolment(
        &mut self,
        message: &wire::datagram::Enrolment<'_>,
        way: Way,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let issued = self.invites.iter().find(|invite| invite.id == message.invite)?;
        // Holders of used and expired invites get an answer too, but from a separate budget.
        let is_open = issued.used_by.is_none() && issued.seconds_left(context.system_s) > 0;
        if !context.limiter.take_share(("enrolments", is_open), ENROLMENTS_PER_SECOND) {
            return None;
        }
        match message.stage {
            1 => self.begin_enrolment(message, way, context, now),
            3 => self.consume_request(message, way, context, now),
            _ => None,
        }
    }

    /// Sends a message to a joiner, over the path on which its own message arrived.
    fn answer(&mut self, way: Way, bytes: Vec<u8>) {
        match way {
            Way::Straight(remote) => self.push(MembershipOutput::Transmit { remote, bytes }),
            Way::Through { member, joiner } => {
                self.send(member, Message::Enrolment { joiner, bytes: bytes.into() });
            }
        }
    }

    /// The handshake after the second message, and that message. The same input always gives the same result.
    fn respond(
        &self,
        message: &wire::datagram::Enrolment<'_>,
        first: &[u8],
        way: Way,
        seed: &[u8; 32],
        context: &Context<'_>,
    ) -> Option<(Handshake, Vec<u8>)> {
        let psk = wire::invite::psk(&self.secret_of(&message.invite)?);
        let network = self.members.id();
        let noise = Noise::enrolment(&context.identity.noise, &network, &message.invite, psk);
        let way = way.bytes();
        let conversation = message.conversation.to_le_bytes();
        let half = |label: &[u8]| mac::mac(seed, &[label, &message.invite.0, &conversation, first, &way]);
        let mut ephemeral = [0; 32];
        ephemeral[..16].copy_from_slice(&half(b"1"));
        ephemeral[16..].copy_from_slice(&half(b"2"));
        let mut handshake = noise.responder(&mut Random::new(ephemeral));
        handshake.read(first).ok()?;
        // The secret of a link is public, so we prove that we are an admin.
        let proof = if message.invite == LINK_ID { self.members.own().encode() } else { vec![] };
        let second = handshake.write(&proof).ok()?;
        Some((handshake, second))
    }

    fn secret_of(&self, invite: &InviteId) -> Option<[u8; 16]> {
        let link = (*invite == LINK_ID).then(|| wire::open::link_secret(&self.members.id()));
        link.or_else(|| self.invites.iter().find(|issued| issued.id == *invite).map(|issued| *issued.secret))
    }

    pub(super) fn begin_enrolment(
        &mut self,
        message: &wire::datagram::Enrolment<'_>,
        way: Way,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        self.issuing.seeds.renew(context.random, now);
        let (_, seed) = self.issuing.seeds.0.front()?;
        let (_, second) = self.respond(message, message.body, way, seed, context)?;
        let key = wire::invite::mac_key(&self.secret_of(&message.invite)?);
        self.answer(way, write_enrolment(2, &message.invite, message.conversation, &second, &key));
        Some(())
    }

    /// The handshake after a third message, and its payload.
    pub(super) fn read_third(
        &self,
        message: &wire::datagram::Enrolment<'_>,
        way: Way,
        context: &Context<'_>,
    ) -> Option<(Handshake, Vec<u8>)> {
        let (first, third) = message.body.split_at_checked(FIRST_LENGTH)?;
        let read = |(_, seed): &(Instant, Zeroizing<[u8; 32]>)| {
            let (mut handshake, _) = self.respond(message, first, way, seed, context)?;
            let payload = handshake.read(third).ok()?;
            Some((handshake, payload))
        };
        self.issuing.seeds.0.iter().find_map(read)
    }

    fn consume_request(
        &mut self,
        message: &wire::datagram::Enrolment<'_>,
        way: Way,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let (handshake, payload) = self.read_third(message, way, context)?;
        let noise_key = handshake.remote()?;
        let request: Request = cbor::decode(&payload).ok()?;
        request.binding.verify(&self.members.id(), &request.node, &noise_key).ok()?;
        // The joiner has proved the secret, its keys and its address. From here on it gets an answer.
        let keys = handshake.finish().ok()?;
        let Request { node, binding, name, name_is_firm } = request;
        let joiner = Joiner { node, noise_key, binding, name, name_is_firm };
        let invite = message.invite;
        let conversation = message.conversation;
        let was_used = self.invites.iter().any(|i| i.id == invite && i.used_by.is_some());
        let chain = match self.admit_joiner(&invite, &joiner, context) {
            Ok(chain) => Box::new(chain),
            Err(refusal) => {
                self.send_answer(&invite, conversation, &keys, &Answer::Refused { refusal }, way, context);
                return Some(());
            }
        };
        if let Some(enrolment) = self.issuing.lately.iter_mut().find(|e| e.invite == invite)
            && let Some(waiting) = &mut enrolment.waiting
        {
            // The same machine has asked again: answer only its latest attempt.
            *waiting = Waiting { ticket: waiting.ticket, conversation, keys, chain, way };
        } else if was_used {
            // The mark is already on disk.
            self.welcome(&chain, way);
            let answer = self.accepted(&chain, &way, context);
            self.send_answer(&invite, conversation, &keys, &answer, way, context);
            self.note_used(invite, None, now);
        } else {
            self.push(MembershipOutput::InvitesChanged);
            let file = StateFile::Invites;
            let bytes = state::encode(&self.invites);
            self.push(MembershipOutput::WriteFirst { file, bytes });
            self.note_used(invite, Some(Waiting { ticket: None, conversation, keys, chain, way }), now);
        }
        Some(())
    }

    fn note_used(&mut self, invite: InviteId, waiting: Option<Waiting>, now: Instant) {
        self.issuing.lately.retain(|enrolment| enrolment.invite != invite);
        self.issuing.lately.push(Enrolment { invite, since: now, waiting });
    }

    pub(super) fn send_answer(
        &mut self,
        invite: &InviteId,
        conversation: u32,
        keys: &RawKeys,
        answer: &Answer,
        way: Way,
        context: &mut Context<'_>,
    ) {
        let Some(secret) = self.secret_of(invite) else { return };
        let key = wire::invite::mac_key(&secret);
        let body = seal_answer(keys, answer, context.random.bytes());
        self.answer(way, write_enrolment(4, invite, conversation, &body, &key));
    }

    /// Decides whether to admit a joiner, and marks the invite as used by it.
    fn admit_joiner(
        &mut self,
        invite: &InviteId,
        joiner: &Joiner,
        context: &mut Context<'_>,
    ) -> Result<Chain, EnrolmentRefusal> {
        let network = self.members.id();
        let issued =
            self.invites.iter().find(|i| i.id == *invite).cloned().ok_or(EnrolmentRefusal::Unable)?;
        match (issued.used_by, &issued.chain) {
            // The same machine asks again because one of us has restarted. It gets the same credential.
            (Some(node), Some(bytes)) if node == joiner.node => {
                let chain = Chain::verify(bytes, &network).map_err(|_| EnrolmentRefusal::Unable)?;
                // An admin may have issued a newer credential for it in the meantime.
                let chain = self.members.best(&chain).clone();
                return if self.members.is_revoked(&chain) {
                    Err(EnrolmentRefusal::Revoked)
                } else {
                    Ok(chain)
                };
            }
            (Some(_), _) => return Err(EnrolmentRefusal::Used),
            (None, _) => {}
        }
        if issued.seconds_left(context.system_s) == 0 {
            return Err(EnrolmentRefusal::Expired);
        }
        let claims = match issued.replaces {
            Some(old) => self.claims_in_place_of(&old, joiner, context)?,
            None => self.claims_of_invite(&issued, joiner, context)?,
        };
        let chain =
            self.sign_claims(claims, joiner.binding, context).map_err(|_| EnrolmentRefusal::Unable)?;
        if self.members.is_revoked(&chain) {
            return Err(EnrolmentRefusal::Revoked);
        }
        if let Some(invite) = self.invites.iter_mut().find(|i| i.id == *invite) {
            invite.used_by = Some(joiner.node);
            invite.chain = Some(chain.encode().into());
        }
        Ok(chain)
    }

    fn claims_of_invite(
        &self,
        issued: &IssuedInvite,
        joiner: &Joiner,
        context: &mut Context<'_>,
    ) -> Result<Claims, EnrolmentRefusal> {
        let name = self.name_for(issued.name.as_ref(), joiner, context)?;
        let address = self
            .free_address(issued.address(), Some(&issued.id))
            .map_err(|_| EnrolmentRefusal::AddressTaken)?;
        let admin = issued.role == InviteRole::Admin;
        let mut claims = self.new_claims(joiner.node, joiner.noise_key, name, address, admin, context);
        claims.services = issued.services.clone().unwrap_or_default();
        claims.tags = issued.tags.clone().unwrap_or_default();
        Ok(claims)
    }

    /// The claims for a joiner that replaces another node. Refused if others have revoked that node.
    fn claims_in_place_of(
        &self,
        old: &NodeId,
        joiner: &Joiner,
        context: &mut Context<'_>,
    ) -> Result<Claims, EnrolmentRefusal> {
        let is_revoked = |chain: &Chain| {
            let is_admin = chain.claims().roles.admin;
            self.members.is_revoked_by_others(old, is_admin) || self.members.signer_is_revoked(chain)
        };
        let known = self.members.chain(old).filter(|chain| !is_revoked(chain));
        let old = known.ok_or(EnrolmentRefusal::Revoked)?.claims();
        if old.node == joiner.node {
            Err(EnrolmentRefusal::Unable)
        } else {
            Ok(self.successor_claims(old, joiner.node, joiner.noise_key, context))
        }
    }

    fn name_for(
        &self,
        promised: Option<&Name>,
        joiner: &Joiner,
        context: &Context<'_>,
    ) -> Result<Name, EnrolmentRefusal> {
        let user = |name: &Name| context.naming.user_of_name(name, &self.members);
        let free = |name: &Name| user(name).is_none_or(|user| user == joiner.node);
        if let Some(name) = promised {
            return if free(name) { Ok(name.clone()) } else { Err(EnrolmentRefusal::NameTaken) };
        }
        let free = |name: &Name| {
            free(name) && !is_promised(name, &self.invites) && !self.policy_names.contains(name)
        };
        if free(&joiner.name) {
            return Ok(joiner.name.clone());
        }
        let numbered = (2..10_000).map(|n| joiner.name.numbered(n)).find(free);
        if joiner.name_is_firm {
            Err(EnrolmentRefusal::NameTaken)
        } else {
            numbered.ok_or(EnrolmentRefusal::NameTaken)
        }
    }

    /// Handles the result of a write. An enrolment that waits for it continues, or is rolled back.
    pub(super) fn handle_invites_written(
        &mut self,
        ticket: u64,
        written: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let waits =
            |e: &&mut Enrolment| e.waiting.as_ref().is_some_and(|waiting| waiting.ticket == Some(ticket));
        let Some(enrolment) = self.issuing.lately.iter_mut().find(waits) else { return };
        let Some(Waiting { conversation, keys, chain, way, .. }) = enrolment.waiting.take() else { return };
        enrolment.since = now;
        let invite = enrolment.invite;
        let chain = self.members.best(&chain).clone();
        let answer = if written {
            self.welcome(&chain, way);
            let claims = chain.claims();
            self.push(MembershipOutput::Event(Event::Enrolled(claims.node, claims.name.clone())));
            self.accepted(&chain, &way, context)
        } else {
            if let Some(invite) = self.invites.iter_mut().find(|i| i.id == invite) {
                invite.used_by = None;
                invite.chain = None;
            }
            // Another write that contains the mark may have been queued in the meantime.
            self.push(MembershipOutput::InvitesChanged);
            self.push(MembershipOutput::Write(StateFile::Invites));
            Answer::Refused { refusal: EnrolmentRefusal::Unable }
        };
        self.send_answer(&invite, conversation, &keys, &answer, way, context);
        // Revoke the replaced node only now: it may be the member that relays the answer.
        let replaced =
            self.invites.iter().find(|issued| issued.id == invite).and_then(|issued| issued.replaces);
        if let Some(node) = replaced.filter(|_| written) {
            self.revoke_replaced(node, context);
        }
    }

    fn accepted(&self, chain: &Chain, way: &Way, context: &Context<'_>) -> Answer {
        self.accepted_with(chain, self.contacts_for(way, context))
    }

    pub(super) fn accepted_with(&self, chain: &Chain, mut contacts: Vec<Contact>) -> Answer {
        let answer = |contacts: &[Contact]| Answer::Accepted {
            network_name: self.members.network.name.clone(),
            chain: chain.encode().into(),
            epoch: self.members.network.secrets.current().epoch(),
            secret: (*self.members.network.secrets.current().bytes()).into(),
            contacts: contacts.to_vec(),
            policy_number: self.members.network.policy_number,
        };

        while cbor::encode(&answer(&contacts)).len() > ANSWER_LENGTH_MAX && contacts.pop().is_some() {}
        answer(&contacts)
    }

    fn welcome(&mut self, chain: &Chain, way: Way) {
        let claims = chain.claims();
        // The others must know that the name and address are taken before the new node publishes its own records. A
        // known credential is already published.
        if self.members.chain(&claims.node) != Some(chain) {
            self.publish_chain(chain.clone());
        }
        let candidate = match way {
            Way::Straight(remote) => remote.candidate(),
            Way::Through { .. } => None,
        };
        let node = claims.node;
        let noise_key = claims.noise_key;
        self.push(MembershipOutput::Admitted { node, noise_key, candidate });
    }

    /// The credentials from used invites.
    pub(in crate::node) fn issued_chains(&self) -> Vec<Chain> {
        let network = self.members.id();
        let chain = |issued: &IssuedInvite| Chain::verify(issued.chain.as_deref()?, &network).ok();
        self.invites.iter().filter_map(chain).collect()
    }

    /// Publishes a credential from a used invite again, if its record was lost in a restart.
    pub(in crate::node) fn restore_issued(&mut self, chain: Chain) {
        if self.members.chain(&chain.claims().node).is_none() {
            self.publish_chain(chain);
        }
    }
}

impl Enrolment {
    pub(super) fn is_of(&self, invite: &InviteId) -> bool {
        self.invite == *invite
    }

    /// When the use of the invite can be forgotten; `None` while the joiner waits for its answer.
    fn over(&self) -> Option<Instant> {
        self.waiting.is_none().then_some(self.since + ENROLMENT_LIFE)
    }
}
