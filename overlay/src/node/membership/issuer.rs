//! The responder's side of an enrolment: four messages, and never more credentials than the invite
//! allows.
//!
//! The responder stores nothing for a joiner that has not proved the invite, its keys and its
//! address. The responder's ephemeral key is derived from a local secret, the joiner's first
//! message and the joiner's address. The joiner sends its first message again together with the
//! third; from another address, or too late, the third does not verify. Thus an attacker cannot
//! exhaust any table, and a forged address receives only the short second message.
//!
//! A use counts in memory at once, so that a second joiner at the same moment is refused. The
//! answer is sent only when the use is on disk, and the same joiner gets it again if it asks again.
//! The issuer of an invite for one machine marks it in the file of its invites, and removes the
//! mark if the write fails. All other uses are published at once, and written with the records. If
//! a member relays the enrolment (`enrolment_relay`), only the address for the answers differs.

use super::enrolment_relay::JoinerPath;
use super::provisional::Decision;
use super::{Context, Membership, MembershipOutput};
use crate::answer::seal_answer;
use crate::limits::{ENROLMENT_LIFE, ENROLMENTS_PER_SECOND};
use crate::members::KnownInvite;
use crate::node::Event;
use crate::noise::{Handshake, Noise, RawKeys};
use crate::random::Random;
use crate::state::{self, IssuedInvite, StateFile};
use nat::Remote;
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;
use wire::control::Message;
use wire::datagram::{Enrolment, write_enrolment};
use wire::enrolment::{
    ANSWER_LENGTH_MAX, Answer, Contact, EnrolmentRefusal, FIRST_LENGTH, Request, Routing,
    SignedRequest,
};
use wire::invite::Terms;
use wire::open::LINK_ID;
use wire::record::InviteFact;
use wire::{Chain, InviteId, NodeId, NoisePublicKey, cbor, mac};
use zeroize::Zeroizing;

/// An issuer's state for enrolments.
#[derive(Default)]
pub(super) struct IssuerState {
    pub(super) used: Vec<UsedInvite>,
    /// Secrets from which ephemeral keys are derived, latest first. Each is deleted soon, so that
    /// recorded enrolments can no longer be decrypted.
    seeds: VecDeque<(Instant, Zeroizing<[u8; 32]>)>,
}

impl IssuerState {
    /// When to remove expired state.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let answered = self
            .used
            .iter()
            .filter(|used| used.waiting.is_none())
            .map(|used| used.until);
        answered
            .chain(
                self.seeds
                    .back()
                    .map(|(since, _)| *since + ENROLMENT_LIFE * 2),
            )
            .min()
    }

    /// Removes expired state.
    pub(super) fn forget(&mut self, now: Instant) {
        self.used
            .retain(|used| used.waiting.is_some() || now < used.until);
        self.seeds
            .retain(|(since, _)| now < *since + ENROLMENT_LIFE * 2);
    }

    /// Whether we have just admitted a machine with an invite.
    pub(super) fn has_admitted(&self, invite: &InviteId, node: &NodeId) -> bool {
        self.used
            .iter()
            .any(|used| (used.invite, used.node) == (*invite, *node))
    }

    /// Notes the ticket of the write that the latest joiner waits for.
    pub(super) fn handle_ticket(&mut self, ticket: u64) {
        for waiting in self
            .used
            .iter_mut()
            .filter_map(|used| used.waiting.as_mut())
        {
            waiting.ticket.get_or_insert(ticket);
        }
    }
}

/// A recently used invite.
pub(super) struct UsedInvite {
    pub(super) invite: InviteId,
    node: NodeId,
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

/// A joiner that has proved the invite, its keys and its address, and therefore gets an answer.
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

    /// Handles a message from a joiner whose responder we are.
    pub(super) fn take_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        // Holders of used and expired invites get an answer too, but from a separate budget.
        let is_open = match self.issued(&message.invite) {
            Some(issued) => self.is_open(issued, context.system_s),
            None => self.answerable(&message.invite)?.is_open(context.network_s),
        };
        if !context
            .limiter
            .take_share(("enrolments", is_open), ENROLMENTS_PER_SECOND)
        {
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
                self.send(
                    member,
                    Message::Enrolment {
                        joiner,
                        bytes: bytes.into(),
                    },
                );
            }
        }
    }

    /// The handshake after the second message, and that message. The same input always gives the
    /// same result.
    fn respond(
        &self,
        message: &Enrolment<'_>,
        first: &[u8],
        way: JoinerPath,
        seed: &[u8; 32],
        context: &Context<'_>,
    ) -> Option<(Handshake, Vec<u8>)> {
        let secret = self.secret_of(&message.invite);
        let psk = match secret {
            Some(secret) => wire::invite::psk(&secret),
            None => wire::invite::member_psk(&self.mac_key(&message.invite)?),
        };
        let network = self.members.id();
        let noise = Noise::enrolment(&context.identity.noise, &network, &message.invite, psk);
        let way = way.bytes();
        let conversation = message.conversation.to_le_bytes();
        let half = |label: &[u8]| {
            mac::mac(
                seed,
                &[label, &message.invite.0, &conversation, first, &way],
            )
        };
        let mut ephemeral = [0; 32];
        ephemeral[..16].copy_from_slice(&half(b"1"));
        ephemeral[16..].copy_from_slice(&half(b"2"));
        let mut handshake = noise.responder(&mut Random::new(ephemeral));
        handshake.read(first).ok()?;
        let payload = match secret {
            // The secret of a link is public, so we prove that we are an admin.
            Some(_) if message.invite == LINK_ID => self.members.own().encode(),
            Some(_) => vec![],
            None => context.identity.node().0.to_vec(),
        };
        let second = handshake.write(&payload).ok()?;
        Some((handshake, second))
    }

    fn secret_of(&self, invite: &InviteId) -> Option<[u8; 16]> {
        let link = (*invite == LINK_ID).then(|| wire::open::link_secret(&self.members.id()));
        link.or_else(|| self.issued(invite).map(|issued| *issued.secret))
    }

    /// The MAC key of an invite whose joiners we answer.
    pub(super) fn mac_key(&self, invite: &InviteId) -> Option<[u8; 32]> {
        let own = self
            .secret_of(invite)
            .map(|secret| wire::invite::mac_key(&secret));
        own.or_else(|| self.answerable(invite)?.mac_key)
    }

    pub(super) fn begin_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        if self
            .issuer_state
            .seeds
            .front()
            .is_none_or(|(since, _)| now >= *since + ENROLMENT_LIFE)
        {
            self.issuer_state
                .seeds
                .push_front((now, Zeroizing::new(context.random.bytes())));
        }
        let (_, seed) = self.issuer_state.seeds.front()?;
        let (_, second) = self.respond(message, message.body, way, seed, context)?;
        let key = self.mac_key(&message.invite)?;
        self.answer(
            way,
            write_enrolment(2, &message.invite, message.conversation, &second, &key),
        );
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
        let Enrolment {
            invite,
            conversation,
            ..
        } = *message;
        let noise_key = handshake.remote()?;
        Some((
            Requester {
                invite,
                conversation,
                way,
                noise_key,
                keys: handshake.finish().ok()?,
            },
            payload,
        ))
    }

    fn consume_request(
        &mut self,
        message: &Enrolment<'_>,
        way: JoinerPath,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let (requester, payload) = self.read_third(message, way, context)?;
        let terms = self.terms(&message.invite, context)?;
        let (request, shown) = self.verify_request(&terms, &payload, &requester.noise_key)?;
        let decision = if self.may_redeem(&terms.id, context) {
            let chain = self.redeem(&terms, &request, requester.noise_key, context);
            chain.map(|chain| Decision::Admit(Box::new(chain)))
        } else {
            self.admit_provisionally(&terms, &request, shown, context, now)
        };
        let is_old_joiner = Routing::of(message.conversation, message.body).is_none();
        let answer = match decision {
            Ok(Decision::Admit(chain)) => {
                self.admit(&terms, requester, chain, context, now);
                return Some(());
            }
            Ok(Decision::Offer(offer)) => Answer::Offered { offer },
            Err(EnrolmentRefusal::Cancelled) if is_old_joiner => Answer::Refused {
                refusal: EnrolmentRefusal::Expired,
            },
            Err(refusal) => Answer::Refused { refusal },
        };
        self.send_answer(&requester, &answer, context);
        Some(())
    }

    /// The request in a third message, and the joiner's provisional chain if it shows one. `None`
    /// unless it proves the joiner's keys and the invite. The handshake proves an invite of our
    /// own.
    fn verify_request(
        &self,
        terms: &Terms,
        payload: &[u8],
        noise_key: &NoisePublicKey,
    ) -> Option<(Request, Option<Chain>)> {
        let network = self.members.id();
        let (request, shown) = if self.issued(&terms.id).is_some() {
            (cbor::decode(payload).ok()?, None)
        } else {
            let SignedRequest {
                request,
                proof,
                chain,
            } = cbor::decode(payload).ok()?;
            proof
                .verify(&terms.key, &network, &request.node, noise_key)
                .ok()?;
            (request, chain)
        };
        request
            .binding
            .verify(&network, &request.node, noise_key)
            .ok()?;
        let is_for_request = |chain: &Chain| {
            (chain.claims().node, chain.claims().noise_key) == (request.node, *noise_key)
                && self
                    .members
                    .invite_of(chain)
                    .is_some_and(|invite| invite.terms().id == terms.id)
                && !chain.is_departure()
        };
        let shown = shown
            .and_then(|bytes| Chain::verify(&bytes, &network).ok())
            .filter(is_for_request);
        Some((request, shown))
    }

    /// Notes a use, and answers the joiner as soon as that is on disk.
    fn admit(
        &mut self,
        terms: &Terms,
        requester: Requester,
        chain: Box<Chain>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let invite = terms.id;
        let node = chain.claims().node;
        let is_same = |used: &UsedInvite| (used.invite, used.node) == (invite, node);
        let recent = self.issuer_state.used.iter_mut().find(|used| is_same(used));
        if let Some(waiting) = recent.and_then(|used| used.waiting.as_mut()) {
            // The same machine has asked again: answer only its latest attempt.
            *waiting = Waiting {
                ticket: waiting.ticket,
                requester,
                chain,
            };
            return;
        }
        let is_on_disk = self.issuer_state.has_admitted(&invite, &node)
            || self
                .issued(&invite)
                .is_some_and(|issued| issued.used_by == Some(node));
        let waiting = if is_on_disk {
            self.welcome(terms, &chain, requester.way, context);
            let answer = self.admission(terms, &chain, requester.way, context);
            self.send_answer(&requester, &answer, context);
            None
        } else if let Some(issued) = self.journal(&invite) {
            issued.used_by = Some(node);
            issued.chain = Some(chain.encode().into());
            self.push(MembershipOutput::InvitesChanged);
            let bytes = state::encode(&self.invites);
            self.push(MembershipOutput::WriteFirst {
                file: StateFile::Invites,
                bytes,
            });
            Some(Waiting {
                ticket: None,
                requester,
                chain,
            })
        } else {
            self.welcome(terms, &chain, requester.way, context);
            self.push(MembershipOutput::WriteRecordsFirst);
            Some(Waiting {
                ticket: None,
                requester,
                chain,
            })
        };
        self.issuer_state.used.retain(|used| !is_same(used));
        self.issuer_state.used.push(UsedInvite {
            invite,
            node,
            until: now + ENROLMENT_LIFE,
            waiting,
        });
    }

    /// Our own invite with this id, if it is for one machine.
    fn journal(&mut self, invite: &InviteId) -> Option<&mut IssuedInvite> {
        self.invites
            .iter_mut()
            .find(|issued| issued.id == *invite && issued.limit() == Some(1))
    }

    pub(super) fn send_answer(
        &mut self,
        to: &Requester,
        answer: &Answer,
        context: &mut Context<'_>,
    ) {
        let Some(key) = self.mac_key(&to.invite) else {
            return;
        };
        let body = seal_answer(&to.keys, answer, context.random.bytes());
        self.answer(
            to.way,
            write_enrolment(4, &to.invite, to.conversation, &body, &key),
        );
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
            let waiting = used
                .waiting
                .take_if(|waiting| waiting.ticket == Some(ticket))?;
            used.until = now + ENROLMENT_LIFE;
            Some(waiting)
        });
        let Some(Waiting {
            requester, chain, ..
        }) = waiting
        else {
            return;
        };
        let Requester { invite, way, .. } = requester;
        let chain = self.members.best(&chain).clone();
        let node = chain.claims().node;
        let Some(terms) = self.terms(&invite, context) else {
            return;
        };
        if !written {
            self.issuer_state
                .used
                .retain(|used| (used.invite, used.node) != (invite, node));
            self.remove_mark(&invite);
            return self.send_answer(
                &requester,
                &Answer::Refused {
                    refusal: self.inability(&terms),
                },
                context,
            );
        }
        if self.journal(&invite).is_some() {
            self.welcome(&terms, &chain, way, context);
        }
        self.push(MembershipOutput::Event(Event::Enrolled(
            node,
            chain.claims().name.clone(),
        )));
        let answer = self.admission(&terms, &chain, way, context);
        self.send_answer(&requester, &answer, context);
        // Revoke the replaced node only now: it may be the member that relays the answer.
        if let Some(old) = terms.replaces.filter(|_| self.issued(&invite).is_some()) {
            self.revoke_replaced(old, context);
        }
    }

    fn remove_mark(&mut self, invite: &InviteId) {
        let Some(issued) = self.journal(invite) else {
            return;
        };
        issued.used_by = None;
        issued.chain = None;
        // Another write that contains the mark may have been queued in the meantime.
        self.push(MembershipOutput::InvitesChanged);
        self.push(MembershipOutput::Write(StateFile::Invites));
    }

    /// The answer to a joiner that we have admitted.
    fn admission(
        &self,
        terms: &Terms,
        chain: &Chain,
        way: JoinerPath,
        context: &Context<'_>,
    ) -> Answer {
        let is_final =
            !chain.is_provisional() && (self.is_admin() || self.issued(&terms.id).is_some());
        if is_final {
            self.accepted(chain, self.relaying_members(context), way, context)
        } else {
            self.provisional_answer(terms, way, context)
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

        while cbor::encode(&answer(&contacts)).len() > ANSWER_LENGTH_MAX && contacts.pop().is_some()
        {
        }
        answer(&contacts)
    }

    /// Publishes a machine's credential and its use of an invite, and expects its handshake.
    fn welcome(&mut self, terms: &Terms, chain: &Chain, way: JoinerPath, context: &Context<'_>) {
        let claims = chain.claims();
        let has_used = self.has_used(terms, &claims.node);
        if terms.is_only_counted() && !has_used {
            self.count_use(&terms.id);
        }
        // The others must know that the name and address are taken before the new node publishes
        // its own records. A known credential is already published.
        if !chain.is_provisional() {
            // First, so that the log can name the invite.
            self.record_use(&terms.id, claims.node, context);
            if self.members.chain(&claims.node) != Some(chain) {
                // If the machine asks again, its claims are those of the credential that it has got
                // before.
                let earlier = self.members.chain(&claims.node).filter(|_| has_used);
                let signer = earlier.and_then(Chain::admin).map(|admin| admin.node);
                let maker = self.members.invite(&terms.id).map(KnownInvite::maker);
                self.publish_chain(chain.clone());
                for admin in BTreeSet::from([signer, maker]).into_iter().flatten() {
                    self.note_reliance(admin, claims, context);
                }
            }
        } else if !terms.is_only_counted()
            && self.members.best(chain) == chain
            && self.members.chain(&claims.node) != Some(chain)
        {
            self.publish_fact(terms.id, InviteFact::Provisional(Box::new(chain.clone())));
        }
        if chain.is_provisional() && terms.is_ephemeral {
            // No lease would end this peer if it never comes.
            return;
        }
        let candidate = match way {
            JoinerPath::Direct(remote) => remote.candidate(),
            JoinerPath::Through { .. } => None,
        };
        self.push(MembershipOutput::Admitted {
            node: claims.node,
            noise_key: claims.noise_key,
            candidate,
        });
    }

    /// The credentials from used invites. An ephemeral member publishes its own for as long as it
    /// runs.
    pub(crate) fn issued_chains(&self) -> Vec<Chain> {
        let network = self.members.id();
        let chain = |issued: &IssuedInvite| Chain::verify(issued.chain.as_deref()?, &network).ok();
        self.invites
            .iter()
            .filter_map(chain)
            .filter(|chain| !chain.claims().roles.is_ephemeral)
            .collect()
    }

    /// Publishes a credential from a used invite again, if its record was lost in a restart.
    pub(crate) fn restore_issued(&mut self, chain: Chain) {
        if self.members.chain(&chain.claims().node).is_none() {
            self.publish_chain(chain);
        }
    }
}
