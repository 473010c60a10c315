//! The parts of an enrolment that differ if a member other than the issuer responds.
//!
//! Such a responder does not know the invite's secret, and may be hostile. So the joiner
//! accepts only what an admin has signed, and *doubts* a remote that refuses it, falls silent or
//! sends false data. It then starts again, and lets that remote wait for one more retry each time,
//! so that an honest one answers first.

use super::{JoinOutput, Joiner, Stage};
use crate::limits::{ENROLMENT_RETRY, RANKED_PATIENCE, REFUSAL_DOUBT_TIME};
use crate::state::Network;
use keys::Identity;
use nat::Remote;
use std::time::Instant;
use wire::credential::{Place, SERIAL_BITS};
use wire::enrolment::{Answer, EnrolmentRefusal, Offer, Request, Routing, SignedRequest};
use wire::invite::{InviteProof, SignedTerms};
use wire::{Chain, Invite, InviteKey, Name, NetworkSecret, NodeId, NoisePublicKey};

/// The state of enrolments with other members.
#[derive(Default)]
pub(super) struct OtherMembers {
    /// The responder of this attempt, as it calls itself; `None` for the issuer.
    pub(super) responder: Option<NodeId>,
    /// First messages that we have sent in this attempt.
    pub(super) rounds: usize,
    /// The remotes that we doubt, once for each reason. The time of an enrolment limits their
    /// number.
    doubts: Vec<Remote>,
    /// Whether no responder has answered for [`RANKED_PATIENCE`].
    is_stuck: bool,
    /// The latest refusal, and when we received the first.
    refusal: Option<(EnrolmentRefusal, Instant)>,
    /// The provisional chain that we have signed last.
    chain: Option<Chain>,
}

impl OtherMembers {
    pub(super) fn routing(&self) -> Routing {
        // One silence may be a lost datagram, and two responders could hand out the same name.
        let is_doubted = self.is_stuck || self.refusal.is_some() || self.doubts.len() > 1;
        if is_doubted {
            Routing::AdminsOnly
        } else {
            Routing::Ranked
        }
    }

    pub(super) fn doubt(&mut self, remote: Remote) {
        self.doubts.push(remote);
    }

    /// Whether to ignore a second message from this remote for now. A hostile member can answer
    /// from any number of addresses that the invite does not name, so these share their doubts.
    pub(super) fn must_wait(&self, remote: Remote, invite: &Invite) -> bool {
        let is_unnamed = |it: &Remote| {
            it.candidate()
                .is_some_and(|it| !invite.addresses.contains(&it))
        };
        let own = self
            .doubts
            .iter()
            .filter(|doubted| **doubted == remote)
            .count();
        let shared = self
            .doubts
            .iter()
            .filter(|doubted| is_unnamed(doubted) && is_unnamed(&remote))
            .count();
        self.rounds <= own + shared
    }

    /// Whether to start again because the responder that ranks first is silent. This happens once.
    pub(super) fn gets_stuck(&mut self, started: Instant, now: Instant) -> bool {
        let gets_stuck = self.routing() == Routing::Ranked && now >= started + RANKED_PATIENCE;
        self.is_stuck |= gets_stuck;
        gets_stuck
    }

    /// The latest refusal, and when we stop doubting it.
    pub(super) fn refusal(&self) -> Option<(EnrolmentRefusal, Instant)> {
        self.refusal
            .map(|(refusal, since)| (refusal, since + REFUSAL_DOUBT_TIME))
    }

    pub(super) fn sign_request(
        &self,
        request: Request,
        invite: &Invite,
        identity: &Identity,
    ) -> SignedRequest {
        let proof = InviteProof::sign(invite, &identity.node(), &identity.noise_key());
        SignedRequest {
            request,
            proof,
            chain: self.chain.as_ref().map(|chain| chain.encode().into()),
        }
    }
}

impl Joiner {
    /// Handles the answer of a responder with this Noise key.
    pub(super) fn consume_members_answer(
        &mut self,
        answer: Answer,
        responder: NoisePublicKey,
        remote: Remote,
        now: Instant,
    ) {
        let admitted = match answer {
            Answer::Accepted {
                chain,
                epoch,
                secret,
                contacts,
                policy_number,
                ..
            } => {
                let network = self.membership(&chain, NetworkSecret::new(epoch, secret.into()));
                let network =
                    network.filter(|network| self.is_signed_by(&network.chain, responder));
                network.map(|network| {
                    (
                        Network {
                            policy_number,
                            ..network
                        },
                        contacts,
                    )
                })
            }
            Answer::Provisional {
                epoch,
                secret,
                contacts,
                ..
            } => {
                let secret = NetworkSecret::new(epoch, secret.into());
                self.provisional_membership(secret).zip(Some(contacts))
            }
            Answer::Offered { offer } => return self.consume_offer(&offer, remote, now),
            Answer::Login(_) => None,
            Answer::Refused { refusal } => {
                // The responder may be hostile, so a refusal is not final until we have asked
                // others.
                self.note_refusal(refusal, now);
                None
            }
        };

        let Some((network, contacts)) = admitted else {
            return self.ask_others(remote, now);
        };

        let contacts = self.contacts(responder, contacts, remote);
        self.stage = Stage::Over;
        self.outputs
            .push_back(JoinOutput::Done(Box::new(network), contacts));
    }

    /// Our membership with the provisional chain. A false secret does no harm: the permanent one
    /// opens a session, and the ledger then tells the true one.
    fn provisional_membership(&self, secret: NetworkSecret) -> Option<Network> {
        let chain = self.members.chain.as_ref()?;
        Some(Network {
            policy_number: chain.terms()?.policy_number,
            ..self.membership(&chain.encode(), secret)?
        })
    }

    fn consume_offer(&mut self, offer: &Offer, remote: Remote, now: Instant) {
        let Some(chain) = self.sign_offer(offer, now) else {
            return self.ask_others(remote, now);
        };
        if self.members.chain.replace(chain).is_some() {
            // Another joiner may have been faster, or the responder keeps us busy.
            return self.ask_others(remote, now);
        }
        self.begin_again();
        self.next = now;
    }

    fn sign_offer(&mut self, offer: &Offer, now: Instant) -> Option<Chain> {
        let maker = Chain::verify(&offer.maker, &self.invite.network).ok()?;
        let signed = SignedTerms::verify(&offer.terms, maker.claims()).ok()?;
        let terms = signed.terms();
        let is_ours = maker.claims().node == self.invite.issuer
            && terms.id == self.invite.id
            && terms.key == InviteKey::of_secret(&self.invite.secret);
        if !is_ours
            || offer.joined_s >= terms.expires_s
            || !(terms.name.is_some() || self.accepts(&offer.name))
        {
            return None;
        }

        // A hostile responder may publish our earlier chain, so this one must outrank it.
        let earliest = self
            .members
            .chain
            .as_ref()
            .map_or(0, |chain| chain.claims().serial + 1);
        let place = Place {
            node: self.identity.node(),
            noise_key: self.identity.noise_key(),
            name: offer.name.clone(),
            ipv4: offer.ipv4,
            serial: earliest.max(offer.joined_s << SERIAL_BITS),
            has_left: false,
        };

        let proof = InviteProof::sign(&self.invite, &place.node, &place.noise_key);
        let chain = Chain::provisional(&maker, &signed, proof, &place, &self.identity.signing);
        // If the responder is honest, names and tags are too long for a provisional chain.
        chain
            .inspect_err(|_| self.note_refusal(EnrolmentRefusal::NeedsAdmin, now))
            .ok()
    }

    /// Whether this is the requested name, or a numbered form that we accept.
    fn accepts(&self, name: &Name) -> bool {
        let number = name
            .as_str()
            .rsplit_once('-')
            .and_then(|(_, number)| number.parse().ok());
        let is_numbered = number.is_some_and(|number| self.name.numbered(number) == *name);
        *name == self.name || (is_numbered && !self.requires_exact_name)
    }

    fn note_refusal(&mut self, refusal: EnrolmentRefusal, now: Instant) {
        let since = self.members.refusal.map_or(now, |(_, since)| since);
        self.members.refusal = Some((refusal, since));
    }

    /// Doubts a remote and starts again. The pause lets other members receive the record of the
    /// last use.
    pub(super) fn ask_others(&mut self, doubted: Remote, now: Instant) {
        self.members.doubt(doubted);
        self.begin_again();
        self.next = now + ENROLMENT_RETRY;
    }
}
