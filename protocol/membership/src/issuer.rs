//! The responder's side of an enrolment: four messages, and never more credentials than the invite
//! allows.
//!
//! The responder stores nothing for a joiner that has not proved the invite, its keys and its
//! address. The responder's ephemeral key is derived from a local secret, the joiner's first
//! message and the joiner's address. The joiner sends its first message again together with the
//! third; from another address, or too late, the third does not verify. Thus an attacker cannot
//! exhaust any table, and a forged address receives only the short second message.
//!
//! An admission applies at once, so that a second joiner at the same moment is refused. The answer is
//! sent only when its entry is on disk, and the same joiner gets another if it asks again. If a member
//! relays the enrolment (`enrolment_relay`), only the address for the answers differs.

use super::{Context, Membership, MembershipOutput};
use crate::enrolment_relay::JoinerPath;
use crate::limits::{ENROLMENT_LIFE, ENROLMENTS_PER_SECOND};
use crate::members::seconds_left;
use crate::provisional::Outcome;
use crate::redemption::Applicant;
use crate::state::IssuedInvite;
use component::Event;
use keys::{Handshake, Noise, Random, RawKeys, seal_answer};
use ledger::Keys;
use nat::Remote;
use std::collections::VecDeque;
use std::time::Instant;
use wire::control::Message;
use wire::datagram::{Enrolment, write_enrolment};
use wire::enrolment::{
    ANSWER_LENGTH_MAX, Answer, Contact, EnrolmentRefusal, FIRST_LENGTH, Request, SignedRequest,
};
use wire::invite::InviteProof;
use wire::open::LINK_ID;
use wire::{Chain, InviteId, NodeId, NoisePublicKey, cbor};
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

    /// The machines that we have just admitted with an invite.
    pub(super) fn admitted_with(&self, invite: &InviteId) -> impl Iterator<Item = NodeId> {
        let used = self.used.iter().filter(move |used| used.invite == *invite);
        used.map(|used| used.node)
    }
}

/// A recently used invite.
pub(super) struct UsedInvite {
    pub(super) invite: InviteId,
    node: NodeId,
    /// When it can be forgotten, unless the joiner is still waiting.
    until: Instant,
    /// The joiner that waits for its answer, while its admission is being written.
    waiting: Option<Waiting>,
}

struct Waiting {
    requester: Requester,
    chain: Box<Chain>,
    /// Whether the joiner has had no answer yet.
    is_first: bool,
}

/// A joiner that has proved the invite, its keys and its address, and therefore gets an answer.
pub(super) struct Requester {
    invite: InviteId,
    conversation: u32,
    pub(super) way: JoinerPath,
    pub(super) noise_key: NoisePublicKey,
    keys: RawKeys,
}

impl Membership {
    /// Handles an enrolment datagram that a worker has admitted. Returns `None` if it is dropped.
    pub fn handle_enrolment(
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
            None => self
                .members
                .is_usable(self.answerable(&message.invite)?, context.system_s),
        };
        if !context
            .limiter
            .take_share(("enrolments", is_open), ENROLMENTS_PER_SECOND)
        {
            return None;
        }
        match message.stage {
            1 => self.begin_enrolment(message, way, context, now),
            3 => self.consume_request(message, way, context),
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
            JoinerPath::Own => {
                if let Some(login) = &mut self.own_login {
                    login.answers.push(bytes);
                }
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

        // Only the last part has a variable length, so the label is unambiguous.
        let first: &[u8; FIRST_LENGTH] = first.try_into().ok()?;
        let conversation = message.conversation.to_le_bytes();
        let label = [&message.invite.0[..], &conversation, first, &way.bytes()].concat();
        let ephemeral = wire::secret::derive(seed, &label);
        let mut handshake = noise.responder(&mut Random::new(ephemeral));
        handshake.read(first).ok()?;

        let own = context.identity.node();
        let payload = match secret {
            // The secret of a link is public, so we prove that we are an admin.
            Some(_) if message.invite == LINK_ID => self.members.admin_credential(own)?.encode(),
            Some(_) => vec![],
            None => own.0.to_vec(),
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
        own.or_else(|| self.mac_keys.get(&self.answerable(invite)?.entry).copied())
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
    ) -> Option<()> {
        let (requester, payload) = self.read_third(message, way, context)?;
        let joiner = self.verify_request(&message.invite, &payload, requester.noise_key)?;

        let outcome = match self.members.invite(&message.invite).cloned() {
            Some(invite) if self.is_admin() => {
                let redeem = |this: &mut Self| {
                    let chain = this.redeem(&invite, &joiner, context)?;
                    this.keep_root_key_for_duties(context.now);
                    Ok(chain)
                };
                let chain = self.with_loan_for(&message.invite, redeem);
                chain.map(|chain| Outcome::Admit(Box::new(chain)))
            }
            Some(invite) => self.admit_provisionally(&invite, &joiner, context),
            None => Err(refusal_without_entry(
                self.issued(&message.invite)?,
                context.system_s,
            )),
        };

        let answer = match outcome {
            Ok(Outcome::Admit(chain)) => {
                self.admit(requester, message.invite, chain, context);
                return Some(());
            }
            Ok(Outcome::Offer(offer)) => Answer::Offered { offer },
            Err(refusal) => Answer::Refused { refusal },
        };
        self.send_answer(&requester, &answer, context);
        Some(())
    }

    /// The joiner that has sent a third message; `None` unless that proves its keys and the invite.
    /// The handshake proves an invite of our own.
    fn verify_request(
        &self,
        id: &InviteId,
        payload: &[u8],
        noise_key: NoisePublicKey,
    ) -> Option<Applicant> {
        let network = self.members.id();
        let SignedRequest {
            request,
            proof,
            chain,
        } = if let Some(issued) = self.issued(id) {
            let request: Request = cbor::decode(payload).ok()?;
            let proof = InviteProof::of_secret(&issued.secret, &network, &request.node, &noise_key);
            SignedRequest {
                request,
                proof,
                chain: None,
            }
        } else {
            let signed: SignedRequest = cbor::decode(payload).ok()?;
            let key = self.answerable(id)?.terms().key;
            signed
                .proof
                .verify(&key, &network, &signed.request.node, &noise_key)
                .ok()?;
            signed
        };
        request
            .binding
            .verify(&network, &request.node, &noise_key)
            .ok()?;

        let keys = Keys {
            node: request.node,
            noise_key,
            binding: request.binding,
        };
        let is_for_request = |chain: &Chain| {
            let terms = self.answerable(id).map(ledger::Invite::terms);
            Keys::of(chain) == keys && chain.terms() == terms && !chain.is_departure()
        };
        let shown = chain.and_then(|bytes| Chain::verify(&bytes, &network).ok());
        Some(Applicant {
            request,
            keys,
            proof,
            shown: shown.filter(is_for_request),
        })
    }

    /// Answers a joiner as soon as its admission is on disk.
    pub(super) fn admit(
        &mut self,
        requester: Requester,
        invite: InviteId,
        chain: Box<Chain>,
        context: &mut Context<'_>,
    ) {
        let node = chain.claims().node;
        let used = &mut self.issuer_state.used;
        let earlier = used
            .extract_if(.., |it| (it.invite, it.node) == (invite, node))
            .last();

        // If the same machine has asked again, only its latest attempt is answered.
        used.push(UsedInvite {
            invite,
            node,
            until: context.now + ENROLMENT_LIFE,
            waiting: Some(Waiting {
                requester,
                chain,
                is_first: earlier.is_none_or(|it| it.waiting.is_some_and(|it| it.is_first)),
            }),
        });
        if !self.members.ledger.has_unsaved() {
            self.answer_waiting_joiners(true, context);
        }
    }

    /// Answers the joiners whose admissions were written, or taken back.
    pub(super) fn answer_waiting_joiners(&mut self, is_written: bool, context: &mut Context<'_>) {
        let used = self.issuer_state.used.iter_mut();
        let all: Vec<Waiting> = used.filter_map(|used| used.waiting.take()).collect();

        for Waiting {
            requester,
            chain,
            is_first,
        } in all
        {
            let node = chain.claims().node;
            let answer = if is_written {
                self.welcome(&chain, &requester, is_first, context)
            } else {
                self.issuer_state.used.retain(|used| used.node != node);
                self.offers.release(&node);
                let is_ours = self.secret_of(&requester.invite).is_some();
                let refusal = if is_ours {
                    EnrolmentRefusal::Unable
                } else {
                    EnrolmentRefusal::NeedsAdmin
                };
                Answer::Refused { refusal }
            };
            self.send_answer(&requester, &answer, context);
        }
    }

    /// Expects the handshake of a machine that we have admitted, and returns the answer for it.
    fn welcome(
        &mut self,
        chain: &Chain,
        requester: &Requester,
        is_first: bool,
        context: &Context<'_>,
    ) -> Answer {
        let claims = chain.claims();
        self.loans.end_for(&requester.invite);
        if is_first {
            self.push(MembershipOutput::Event(Event::Enrolled(
                claims.node,
                claims.name.clone(),
            )));
        }

        // No lease would end an ephemeral peer that never comes.
        if !claims.roles.is_ephemeral {
            self.members.note_chain(chain.clone());
            self.offers.release(&claims.node);
            self.report_pending_join(chain, context);
            self.push(MembershipOutput::Admitted {
                node: claims.node,
                noise_key: claims.noise_key,
                candidate: match requester.way {
                    JoinerPath::Direct(remote) => remote.candidate(),
                    JoinerPath::Through { .. } | JoinerPath::Own => None,
                },
            });
        }

        if chain.is_provisional() {
            self.provisional_answer(requester.way, context)
        } else {
            self.accepted(
                chain,
                self.relaying_members(context),
                requester.way,
                context,
            )
        }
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
            network_name: self.members.common_name.clone(),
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
}

/// The refusal for one of our invites that has no entry: it has ended before the ledger, or the
/// entry is void or has not arrived.
fn refusal_without_entry(issued: &IssuedInvite, system_s: u64) -> EnrolmentRefusal {
    if issued.used_by.is_some() {
        EnrolmentRefusal::Used
    } else if issued.is_cancelled.is_some() {
        EnrolmentRefusal::Cancelled
    } else if seconds_left(issued.expires_s, system_s) == 0 {
        EnrolmentRefusal::Expired
    } else {
        EnrolmentRefusal::Unable
    }
}
