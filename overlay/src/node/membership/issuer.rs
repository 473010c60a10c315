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

use super::enrolment_relay::JoinerPath;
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
use wire::datagram::{Enrolment, write_enrolment};
use wire::enrolment::{ANSWER_LENGTH_MAX, Answer, Contact, EnrolmentRefusal, FIRST_LENGTH, Request};
use wire::invite::InviteRole;
use wire::open::LINK_ID;
use wire::{Chain, InviteId, Name, NodeId, NoisePublicKey, cbor, mac};
use zeroize::Zeroizing;

/// An issuer's state for enrolments.
#[derive(Default)]
pub(super) struct IssuerState {
    pub(super) used: Vec<UsedInvite>,
    /// Secrets from which ephemeral keys are derived, latest first. Each is deleted soon, so that recorded enrolments can
    /// no longer be decrypted.
    seeds: VecDeque<(Instant, Zeroizing<[u8; 32]>)>,
}

impl IssuerState {
    /// When to remove expired state.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let answered = self.used.iter().filter(|used| used.waiting.is_none()).map(|used| used.until);
        answered.chain(self.seeds.back().map(|(since, _)| *since + ENROLMENT_LIFE * 2)).min()
    }

    /// Removes expired state.
    pub(super) fn forget(&mut self, now: Instant) {
        self.used.retain(|used| used.waiting.is_some() || now < used.until);
        self.seeds.retain(|(since, _)| now < *since + ENROLMENT_LIFE * 2);
    }

    /// Notes the ticket of the write that the latest joiner waits for.
    pub(super) fn handle_ticket(&mut self, ticket: u64) {
        for waiting in self.used.iter_mut().filter_map(|used| used.waiting.as_mut()) {
            waiting.ticket.get_or_insert(ticket);
        }
    }
}

/// A recently used invite.
pub(super) struct UsedInvite {
    pub(super) invite: InviteId,
    /// When it can be forgotten, unless the joiner is still waiting.
    until: Instant,
    /// The joiner that waits for its answer, while the mark is being written.
    waiting: Option<Waiting>,
}

struct Waiting {
    /// The ticket of the write; `None` until it is queued.
    ticket: Option<u64>,
    requester: Requester,
    chain: Box<Chain>,
}

/// A joiner that has proved the secret, its keys and its address, and therefore gets an answer.
pub(super) struct Requester {
    invite: InviteId,
    conversation: u32,
    way: JoinerPath,
    pub(super) noise_key: NoisePublicKey,
    keys: RawKeys,
}

impl Membership {
    /// Handles an enrolment datagram that a worker has admitted. Returns `None` if it is dropped.
    pub(crate) fn handle_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        if message.invite == LINK_ID {
            self.handle_link(message, remote, context, now)
        } else if self.issued(&message.invite).is_some() {
            self.take_enrolment(message, JoinerPath::Direct(remote), context, now)
        } else {
            self.relay_enrolment(message, remote, context, now)
        }
    }

    /// Handles a message from a joiner with one of our invites.
    pub(super) fn take_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let issued = self.issued(&message.invite)?;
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
    fn answer(&mut self, way: JoinerPath, bytes: Vec<u8>) {
        match way {
            JoinerPath::Direct(remote) => self.push(MembershipOutput::Transmit { remote, bytes }),
            JoinerPath::Through { member, joiner } => {
                self.send(member, Message::Enrolment { joiner, bytes: bytes.into() });
            }
        }
    }

    /// The handshake after the second message, and that message. The same input always gives the same result.
    fn respond(
        &self,
        message: &Enrolment<'_>,
        first: &[u8],
        way: JoinerPath,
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
        link.or_else(|| self.issued(invite).map(|issued| *issued.secret))
    }

    pub(super) fn begin_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        if self.issuer_state.seeds.front().is_none_or(|(since, _)| now >= *since + ENROLMENT_LIFE) {
            self.issuer_state.seeds.push_front((now, Zeroizing::new(context.random.bytes())));
        }
        let (_, seed) = self.issuer_state.seeds.front()?;
        let (_, second) = self.respond(message, message.body, way, seed, context)?;
        let key = wire::invite::mac_key(&self.secret_of(&message.invite)?);
        self.answer(way, write_enrolment(2, &message.invite, message.conversation, &second, &key));
        Some(())
    }

    /// The sender of a third message, and its payload.
    pub(super) fn read_third(
        &self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &Context<'_>,
    ) -> Option<(Requester, Vec<u8>)> {
        let (first, third) = message.body.split_at_checked(FIRST_LENGTH)?;
        let read = |(_, seed): &(Instant, Zeroizing<[u8; 32]>)| {
            let (mut handshake, _) = self.respond(message, first, way, seed, context)?;
            let payload = handshake.read(third).ok()?;
            Some((handshake, payload))
        };
        let (handshake, payload) = self.issuer_state.seeds.iter().find_map(read)?;
        let Enrolment { invite, conversation, .. } = *message;
        let noise_key = handshake.remote()?;
        Some((Requester { invite, conversation, way, noise_key, keys: handshake.finish().ok()? }, payload))
    }

    fn consume_request(
        &mut self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let (requester, payload) = self.read_third(message, way, context)?;
        let request: Request = cbor::decode(&payload).ok()?;
        request.binding.verify(&self.members.id(), &request.node, &requester.noise_key).ok()?;
        let invite = message.invite;
        let was_used = self.issued(&invite)?.used_by.is_some();
        let chain = match self.admit_joiner(&requester, &request, context) {
            Ok(chain) => Box::new(chain),
            Err(refusal) => {
                self.send_answer(&requester, &Answer::Refused { refusal }, context);
                return Some(());
            }
        };
        let used = self.issuer_state.used.iter_mut().find(|used| used.invite == invite);
        if let Some(waiting) = used.and_then(|used| used.waiting.as_mut()) {
            // The same machine has asked again: answer only its latest attempt.
            *waiting = Waiting { ticket: waiting.ticket, requester, chain };
            return Some(());
        }
        let waiting = if was_used {
            // The mark is already on disk.
            self.welcome(&chain, way);
            let answer = self.accepted(&chain, self.relaying_members(context), way, context);
            self.send_answer(&requester, &answer, context);
            None
        } else {
            self.push(MembershipOutput::InvitesChanged);
            let bytes = state::encode(&self.invites);
            self.push(MembershipOutput::WriteFirst { file: StateFile::Invites, bytes });
            Some(Waiting { ticket: None, requester, chain })
        };
        self.issuer_state.used.retain(|used| used.invite != invite);
        self.issuer_state.used.push(UsedInvite { invite, until: now + ENROLMENT_LIFE, waiting });
        Some(())
    }

    pub(super) fn send_answer(&mut self, to: &Requester, answer: &Answer, context: &mut Context<'_>) {
        let Some(secret) = self.secret_of(&to.invite) else { return };
        let key = wire::invite::mac_key(&secret);
        let body = seal_answer(&to.keys, answer, context.random.bytes());
        self.answer(to.way, write_enrolment(4, &to.invite, to.conversation, &body, &key));
    }

    /// Decides whether to admit a joiner, and marks the invite as used by it.
    fn admit_joiner(
        &mut self,
        requester: &Requester,
        joiner: &Request,
        context: &mut Context<'_>,
    ) -> Result<Chain, EnrolmentRefusal> {
        let issued = self.issued(&requester.invite).ok_or(EnrolmentRefusal::Unable)?;
        match (issued.used_by, &issued.chain) {
            // The same machine asks again because one of us has restarted. It gets the same credential.
            (Some(node), Some(bytes)) if node == joiner.node => {
                let chain = Chain::verify(bytes, &self.members.id()).map_err(|_| EnrolmentRefusal::Unable)?;
                // An admin may have issued a newer credential for it in the meantime.
                let chain = self.members.best(&chain);
                if self.members.is_revoked(chain) {
                    return Err(EnrolmentRefusal::Revoked);
                }
                return Ok(chain.clone());
            }
            (Some(_), _) => return Err(EnrolmentRefusal::Used),
            (None, _) => {}
        }
        if issued.seconds_left(context.system_s) == 0 {
            return Err(EnrolmentRefusal::Expired);
        }
        let claims = match issued.replaces {
            Some(old) => {
                let old = self.replaced_claims(&old, &joiner.node)?;
                self.successor_claims(old, joiner.node, requester.noise_key, context)
            }
            None => self.claims_of_invite(issued, joiner, requester.noise_key, context)?,
        };
        let chain =
            self.sign_claims(claims, joiner.binding, context).map_err(|_| EnrolmentRefusal::Unable)?;
        if self.members.is_revoked(&chain) {
            return Err(EnrolmentRefusal::Revoked);
        }
        if let Some(invite) = self.invites.iter_mut().find(|i| i.id == requester.invite) {
            invite.used_by = Some(joiner.node);
            invite.chain = Some(chain.encode().into());
        }
        Ok(chain)
    }

    fn claims_of_invite(
        &self,
        issued: &IssuedInvite,
        joiner: &Request,
        noise_key: NoisePublicKey,
        context: &mut Context<'_>,
    ) -> Result<Claims, EnrolmentRefusal> {
        let name = self.name_for(issued.name.as_ref(), joiner, context)?;
        let is_ephemeral = issued.is_ephemeral == Some(true);
        let address = match issued.address() {
            Some(address) => self.free_address(Some(address), Some(&issued.id)),
            None => self.any_free_address(is_ephemeral, context),
        };
        let address = address.map_err(|_| EnrolmentRefusal::AddressTaken)?;
        let admin = issued.role == InviteRole::Admin;
        let mut claims = self.new_claims(joiner.node, noise_key, name, address, admin, context);
        claims.roles.is_ephemeral = is_ephemeral;
        claims.services = issued.services.clone().unwrap_or_default();
        claims.tags = issued.tags.clone().unwrap_or_default();
        Ok(claims)
    }

    /// The claims of the node that a joiner replaces. Refused if others have revoked that node.
    fn replaced_claims(&self, old: &NodeId, joiner: &NodeId) -> Result<&Claims, EnrolmentRefusal> {
        let chain = self.members.chain(old).ok_or(EnrolmentRefusal::Revoked)?;
        if self.members.is_revoked_by_others(old, chain.claims().roles.admin)
            || self.members.signer_is_revoked(chain)
        {
            return Err(EnrolmentRefusal::Revoked);
        }
        if old == joiner { Err(EnrolmentRefusal::Unable) } else { Ok(chain.claims()) }
    }

    fn name_for(
        &self,
        promised: Option<&Name>,
        joiner: &Request,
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
        let numbered =
            (2..10_000).take_while(|_| !joiner.requires_exact_name).map(|n| joiner.name.numbered(n));
        std::iter::once(joiner.name.clone()).chain(numbered).find(free).ok_or(EnrolmentRefusal::NameTaken)
    }

    /// Handles the result of a write. An enrolment that waits for it continues, or is rolled back.
    pub(super) fn handle_invites_written(
        &mut self,
        ticket: u64,
        written: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let waiting = self.issuer_state.used.iter_mut().find_map(|used| {
            let waiting = used.waiting.take_if(|waiting| waiting.ticket == Some(ticket))?;
            used.until = now + ENROLMENT_LIFE;
            Some(waiting)
        });
        let Some(Waiting { requester, chain, .. }) = waiting else { return };
        let Requester { invite, way, .. } = requester;
        let chain = self.members.best(&chain).clone();
        let answer = if written {
            self.welcome(&chain, way);
            let claims = chain.claims();
            self.push(MembershipOutput::Event(Event::Enrolled(claims.node, claims.name.clone())));
            self.accepted(&chain, self.relaying_members(context), way, context)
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
        self.send_answer(&requester, &answer, context);
        // Revoke the replaced node only now: it may be the member that relays the answer.
        if written && let Some(node) = self.issued(&invite).and_then(|issued| issued.replaces) {
            self.revoke_replaced(node, context);
        }
    }

    /// The answer with a credential, and with as many contacts among `others` as fit.
    pub(super) fn accepted(
        &self,
        chain: &Chain,
        others: Vec<NodeId>,
        way: JoinerPath,
        context: &Context<'_>,
    ) -> Answer {
        let mut contacts = self.contacts_among(others, way, context);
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

    fn welcome(&mut self, chain: &Chain, way: JoinerPath) {
        let claims = chain.claims();
        // The others must know that the name and address are taken before the new node publishes its own records. A
        // known credential is already published.
        if self.members.chain(&claims.node) != Some(chain) {
            self.publish_chain(chain.clone());
        }
        let candidate = match way {
            JoinerPath::Direct(remote) => remote.candidate(),
            JoinerPath::Through { .. } => None,
        };
        self.push(MembershipOutput::Admitted { node: claims.node, noise_key: claims.noise_key, candidate });
    }

    /// The credentials from used invites.
    pub(crate) fn issued_chains(&self) -> Vec<Chain> {
        let network = self.members.id();
        let chain = |issued: &IssuedInvite| Chain::verify(issued.chain.as_deref()?, &network).ok();
        self.invites.iter().filter_map(chain).collect()
    }

    /// Publishes a credential from a used invite again, if its record was lost in a restart.
    pub(crate) fn restore_issued(&mut self, chain: Chain) {
        if self.members.chain(&chain.claims().node).is_none() {
            self.publish_chain(chain);
        }
    }
}
