//! A member's decision about a joiner while no admin is reachable.
//!
//! ```text
//! joiner ── request ──▶ member      which checks the invite in the ledger
//! joiner ◀── offer ── member        a free name and address, reserved for a moment
//! joiner ── provisional chain ──▶   in a second enrolment
//! joiner ◀── network secret ──      the joiner then publishes its chain itself
//! ```
//!
//! The member signs nothing that gives the joiner a right, so other nodes need not trust it.

use super::{Context, Membership};
use crate::enrolment_relay::JoinerPath;
use crate::limits::{ENROLMENT_LIFE, OFFERED_ADDRESSES, OFFERS_MAX, PENDING_JOINS_MAX};
use crate::members::may_admit;
use crate::redemption::Applicant;
use ledger::Invite;
use routing::range::allocate_ipv4;
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::time::Instant;
use wire::control::Message;
use wire::credential::CLOCK_SKEW_S;
use wire::enrolment::{Answer, EnrolmentRefusal, Offer, Request};
use wire::invite::Terms;
use wire::{Chain, Name, NodeId};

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

    pub(super) fn address_of(&self, node: &NodeId) -> Option<Ipv4Addr> {
        let offered = self.0.iter().find(|offered| offered.node == *node);
        offered.map(|offered| offered.address)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.0.iter().map(|offered| offered.address)
    }

    /// Ends the reservation for a node that has become a member.
    pub(super) fn release(&mut self, node: &NodeId) {
        self.0.retain(|offered| offered.node != *node);
    }

    pub(super) fn reserve(&mut self, node: NodeId, name: Name, address: Ipv4Addr, now: Instant) {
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
pub(super) enum Outcome {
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
        invite: &Invite,
        joiner: &Applicant,
        context: &Context<'_>,
    ) -> Result<Outcome, EnrolmentRefusal> {
        let terms = invite.terms();
        let node = joiner.keys.node;
        if self.members.is_removed(&node) {
            return Err(EnrolmentRefusal::Revoked);
        }
        if self.members.is_suspended(&node) {
            return Err(EnrolmentRefusal::Suspended);
        }
        let is_member = self.members.credentials(&node).is_some();
        if !is_member {
            self.check_use(invite, &node, context)?;
        }

        let has_room = self.members.pending(invite).count() < PENDING_JOINS_MAX;
        let maker = self.members.admin_credential(invite.maker);
        let Some(maker) = maker.filter(|_| has_room && self.may_admit_provisionally(terms)) else {
            return Err(EnrolmentRefusal::NeedsAdmin);
        };

        // An earlier date would give it precedence over other provisional members.
        let is_recent = |chain: &Chain| {
            is_member || chain.claims().not_before_s + CLOCK_SKEW_S >= context.system_s
        };
        let is_free = |chain: &Chain| self.is_free(chain, terms, &joiner.request, context);
        if let Some(chain) = joiner
            .shown
            .clone()
            .filter(|it| is_recent(it) && is_free(it))
        {
            let claims = chain.claims();
            self.offers
                .reserve(node, claims.name.clone(), claims.ipv4.addr(), context.now);
            return Ok(Outcome::Admit(Box::new(chain)));
        }

        let name = self.name_for(terms.name.as_ref(), &joiner.request, context)?;
        let address = self.address_for(terms, &node, terms.address());
        let address = address.ok_or(EnrolmentRefusal::AddressTaken)?;
        self.offers
            .reserve(node, name.clone(), address, context.now);
        Ok(Outcome::Offer(Offer {
            maker: maker.encode().into(),
            terms: invite.signed.bytes().to_vec().into(),
            name,
            ipv4: address.into(),
            joined_s: context.system_s.min(terms.expires_s.saturating_sub(1)),
        }))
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
            .map(|claims| claims.ipv4.addr())
            .or(self.offers.address_of(node));
        if let Some(address) = requested
            .or(present)
            .filter(|address| self.has_address(node, *address))
        {
            return Some(address);
        }
        let taken = self.taken(Some(&terms.id));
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

    /// Sends the chain of a provisional member to the peers that may admit others. It takes a use
    /// there before its machine has started, so that a joiner which we refuse does not get that use.
    pub(super) fn report_pending_join(&mut self, chain: &Chain, context: &Context<'_>) {
        if !chain.is_provisional() {
            return;
        }
        for peer in context.peers.connected() {
            let is_responder = self.members.credentials(&peer).is_some_and(may_admit);
            if is_responder {
                let chain = chain.encode().into();
                self.send(peer, Message::Credential { chain });
            }
        }
    }

    /// Notes the chain of a machine that a peer has admitted provisionally.
    pub(super) fn handle_pending_join(&mut self, chain: Chain) {
        let has_room = |invite| self.members.pending(invite).count() < PENDING_JOINS_MAX;
        let invite = self.members.invite_of(&chain);
        if invite.is_some_and(has_room) && !chain.claims().roles.is_ephemeral {
            self.handle_credential(chain);
        }
    }

    /// The answer to a joiner that we have admitted provisionally.
    pub(super) fn provisional_answer(&self, way: JoinerPath, context: &Context<'_>) -> Answer {
        let secret = self.members.network.secrets.current();
        Answer::Provisional {
            epoch: secret.epoch(),
            secret: (*secret.bytes()).into(),
            contacts: self.contacts_among(self.relaying_members(context), way, context),
        }
    }
}
