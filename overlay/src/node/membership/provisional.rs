//! A member's decision about a joiner while no admin is reachable.
//!
//! ```text
//! joiner ── request ──▶ member      which checks the invite's records
//! joiner ◀── offer ── member        a free name and address, reserved for a moment
//! joiner ── provisional chain ──▶   in a second enrolment; the member publishes it
//! joiner ◀── network secret ──      with the proof that an admin has created it
//! ```
//!
//! The member signs nothing that gives the joiner a right, so other nodes need not trust it.

use super::enrolment_relay::JoinerPath;
use super::{Context, Membership, taken};
use crate::limits::{ENROLMENT_LIFE, OFFERED_ADDRESSES, OFFERS_MAX};
use routing::range::allocate_ipv4;
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::time::Instant;
use wire::credential::CLOCK_SKEW_S;
use wire::enrolment::{ANSWER_LENGTH_MAX, Answer, Contact, EnrolmentRefusal, Offer, Request};
use wire::invite::Terms;
use wire::{Chain, Commitment, Kind, Name, NetworkSecret, NodeId, Record, cbor};

/// The names and addresses that we have recently offered, the oldest first.
#[derive(Default)]
pub(super) struct Offers(VecDeque<Offered>);

struct Offered {
    node: NodeId,
    name: Name,
    address: Ipv4Addr,
    until: Instant,
}

impl Offers {
    pub(super) fn reserves_name(&self, name: &Name, except: &NodeId) -> bool {
        self.0
            .iter()
            .any(|offered| offered.name == *name && offered.node != *except)
    }

    pub(super) fn forget(&mut self, now: Instant) {
        self.0.retain(|offered| now < offered.until);
    }

    fn reserve(&mut self, node: NodeId, name: Name, address: Ipv4Addr, now: Instant) {
        self.0.retain(|offered| offered.node != node);
        if self.0.len() >= OFFERS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Offered {
            node,
            name,
            address,
            until: now + ENROLMENT_LIFE,
        });
    }
}

/// The next step for a joiner that is not refused.
pub(super) enum Decision {
    Offer(Offer),
    Admit(Box<Chain>),
}

impl Membership {
    pub(super) fn may_admit_provisionally(&self, terms: &Terms) -> bool {
        terms.may_be_provisional() && self.members.allows_provisional == Some(true)
    }

    /// Admits a joiner with the chain that it shows, or offers it the place for one.
    pub(super) fn admit_provisionally(
        &mut self,
        terms: &Terms,
        joiner: &Request,
        shown: Option<Chain>,
        context: &Context<'_>,
        now: Instant,
    ) -> Result<Decision, EnrolmentRefusal> {
        let node = joiner.node;
        if self.members.is_revoked_by_others(&node, false) || self.members.has_left(&node) {
            return Err(EnrolmentRefusal::Revoked);
        }
        let is_member = self.members.credentials(&node).is_some() && self.has_used(terms, &node);
        if !is_member {
            self.check_use(terms, &node, context)?;
        }
        let has_room = terms.is_only_counted()
            || context
                .registry
                .has_room(Kind::Provisional, context.identity.node());
        if !self.may_admit_provisionally(terms)
            || !has_room
            || self.provable_secret(terms, context).is_none()
        {
            return Err(EnrolmentRefusal::NeedsAdmin);
        }
        // An earlier date would give it precedence over other provisional members.
        let is_recent = |chain: &Chain| {
            is_member || chain.claims().not_before_s + CLOCK_SKEW_S >= context.network_s
        };
        if let Some(chain) =
            shown.filter(|chain| is_recent(chain) && self.is_free(chain, terms, joiner, context))
        {
            self.offers.reserve(
                node,
                chain.claims().name.clone(),
                chain.claims().ipv4.addr(),
                now,
            );
            return Ok(Decision::Admit(Box::new(chain)));
        }
        let name = self.name_for(terms.name.as_ref(), joiner, context)?;
        let address = self
            .address_for(terms, &node, terms.address())
            .ok_or(EnrolmentRefusal::AddressTaken)?;
        let made = &self
            .members
            .invite(&terms.id)
            .ok_or(EnrolmentRefusal::NeedsAdmin)?
            .made;
        let offer = Offer {
            maker: made.maker.encode().into(),
            terms: made.terms.bytes().to_vec().into(),
            name: name.clone(),
            ipv4: address.into(),
            joined_s: context.network_s.min(terms.expires_s.saturating_sub(1)),
        };
        self.offers.reserve(node, name, address, now);
        Ok(Decision::Offer(offer))
    }

    /// Whether we could offer the name and the address in a chain. Another member may have offered
    /// them.
    fn is_free(
        &self,
        chain: &Chain,
        terms: &Terms,
        joiner: &Request,
        context: &Context<'_>,
    ) -> bool {
        let claims = chain.claims();
        let exact = Request {
            name: claims.name.clone(),
            requires_exact_name: true,
            ..joiner.clone()
        };
        self.name_for(terms.name.as_ref(), &exact, context).is_ok()
            && self
                .address_for(terms, &joiner.node, Some(claims.ipv4.addr()))
                .is_some()
    }

    /// The requested address if it is free, or else one that a node in another partition is
    /// unlikely to choose too.
    fn address_for(
        &self,
        terms: &Terms,
        node: &NodeId,
        requested: Option<Ipv4Addr>,
    ) -> Option<Ipv4Addr> {
        let present = self
            .members
            .credentials(node)
            .map(|claims| claims.ipv4.addr());
        if let Some(address) = requested
            .or(present)
            .filter(|address| self.has_address(node, *address))
        {
            return Some(address);
        }
        let mut taken = taken(&self.members, &self.invites, Some(&terms.id));
        let of_others = self.offers.0.iter().filter(|offered| offered.node != *node);
        taken
            .addresses
            .extend(of_others.map(|offered| offered.address));
        let range = self.members.range();
        if requested.is_some() {
            return allocate_ipv4(range, &taken, requested).ok();
        }
        let free: Vec<Ipv4Addr> = range
            .hosts()
            .filter(|it| !taken.holds(it))
            .take(OFFERED_ADDRESSES)
            .collect();
        free.get(usize::from(node.0[0]).checked_rem(free.len())?)
            .copied()
    }

    /// A network secret that the joiner can check: ours with the record of its epoch, or the one in
    /// the terms.
    fn provable_secret<'a>(
        &'a self,
        terms: &Terms,
        context: &Context<'a>,
    ) -> Option<(&'a NetworkSecret, Option<&'a Record>)> {
        let secrets = &self.members.network.secrets;
        let own = self.commitment().to_string();
        let record = context
            .registry
            .of_kind(Kind::Epoch)
            .find(|record| record.body().name == own);
        if record.is_some() && secrets.current().epoch() >= terms.epoch {
            return Some((secrets.current(), record));
        }
        let network = self.members.id();
        secrets
            .all()
            .find(|secret| Commitment::of(&network, secret) == terms.commitment)
            .map(|it| (it, None))
    }

    /// The answer to a joiner that we have admitted provisionally, with as many contacts as fit.
    pub(super) fn provisional_answer(
        &self,
        terms: &Terms,
        way: JoinerPath,
        context: &Context<'_>,
    ) -> Answer {
        let Some((secret, record)) = self.provable_secret(terms, context) else {
            return Answer::Refused {
                refusal: EnrolmentRefusal::NeedsAdmin,
            };
        };
        let mut contacts = self.contacts_among(self.relaying_members(context), way, context);
        let answer = |contacts: &[Contact]| Answer::Provisional {
            epoch: secret.epoch(),
            secret: (*secret.bytes()).into(),
            record: record.map(|record| record.bytes().to_vec().into()),
            contacts: contacts.to_vec(),
        };
        while cbor::encode(&answer(&contacts)).len() > ANSWER_LENGTH_MAX && contacts.pop().is_some()
        {
        }
        answer(&contacts)
    }
}
