//! Chooses the *responder* of an enrolment: the node that decides about the joiner.
//!
//! Every member relays to the connected node that ranks first: the issuer, then admins, then
//! members, each by seniority. In a connected network all joiners therefore reach the same node,
//! which hands out each use, name and address once. A node that does not answer loses its rank for
//! a while.

use super::{Context, Membership, MembershipOutput};
use crate::limits::{
    ADMIN_CALL_TIME, ADMINS_CALLED_MAX, ENROLMENT_LIFE, LAN_RESPONDERS, RESPONDER_PATIENCE,
};
use crate::members::may_admit;
use ledger::Invite;
use std::collections::BTreeMap;
use std::time::Instant;
use wire::address::is_private;
use wire::datagram::Enrolment;
use wire::enrolment::Routing;
use wire::open::LINK_ID;
use wire::{InviteId, NodeId};

/// What we know about other responders.
#[derive(Default)]
pub(super) struct Responders {
    /// Since when each of them has left a joiner's first message unanswered.
    unanswered: BTreeMap<NodeId, Instant>,
    /// When we began to connect to the admins.
    admins_called: Option<Instant>,
    /// The invites whose joiners we meet in the DHT, because their issuer is off.
    pub(super) stand_ins: Vec<InviteId>,
}

impl Responders {
    pub(super) fn handle_relayed(&mut self, responder: NodeId, now: Instant) {
        self.unanswered
            .retain(|_, since| now < *since + ENROLMENT_LIFE);
        self.unanswered.entry(responder).or_insert(now);
    }

    pub(super) fn handle_answer(&mut self, responder: &NodeId) {
        self.unanswered.remove(responder);
    }

    fn is_silent(&self, node: &NodeId, now: Instant) -> bool {
        let is_overdue =
            |since: &Instant| (*since + RESPONDER_PATIENCE..*since + ENROLMENT_LIFE).contains(&now);
        self.unanswered.get(node).is_some_and(is_overdue)
    }
}

impl Membership {
    /// The invite with this id, if we may answer or relay its joiners.
    pub(super) fn answerable(&self, id: &InviteId) -> Option<&Invite> {
        self.members.invite(id).filter(|_| self.may_admit())
    }

    pub(super) fn may_admit(&self) -> bool {
        !self.is_revoked && may_admit(self.members.own())
    }

    /// The responder for a first message with another node's invite. `None` if the joiner has to
    /// try again.
    pub(super) fn choose_responder(
        &mut self,
        message: &Enrolment<'_>,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<NodeId> {
        let invite = self.answerable(&message.invite)?;
        let routing = Routing::of(message.conversation, message.body)?;
        let responder = self.first_responder(invite, routing, context, now);
        (self.members.is_admin(&responder) || self.has_called_admins(context, now))
            .then_some(responder)
    }

    fn first_responder(
        &self,
        invite: &Invite,
        routing: Routing,
        context: &Context<'_>,
        now: Instant,
    ) -> NodeId {
        let own = self.members.own();
        let peers = context.peers.connected();
        let members = peers
            .filter_map(|peer| self.members.credentials(&peer))
            .filter(|claims| may_admit(claims));
        let eligible = members.filter(|claims| routing == Routing::Ranked || claims.roles.admin);
        let answering = eligible.filter(|claims| !self.responders.is_silent(&claims.node, now));
        let rank = |claims: &wire::Claims| {
            (
                claims.node != invite.maker,
                claims.precedence(),
                claims.node,
            )
        };
        let (.., first) = answering.map(rank).fold(rank(own), Ord::min);
        first
    }

    /// Connects to admins: beyond a full mesh, few sessions are open. Returns whether they have had the
    /// time to answer.
    pub(super) fn has_called_admins(&mut self, context: &Context<'_>, now: Instant) -> bool {
        let is_absent = |node: &NodeId| !context.peers.is_connected(node);
        let admins = self.members.admins();
        let absent: Vec<NodeId> = admins.filter(is_absent).take(ADMINS_CALLED_MAX).collect();
        if absent.is_empty() {
            return true;
        }
        self.responders
            .admins_called
            .take_if(|at| now >= *at + ENROLMENT_LIFE * 3);
        if self.responders.admins_called.is_none() {
            self.outputs
                .extend(absent.into_iter().map(MembershipOutput::NeedSession));
        }
        now >= *self.responders.admins_called.get_or_insert(now) + ADMIN_CALL_TIME
    }

    /// Whether to handle a datagram that all members on a LAN receive. If all of them relayed it,
    /// they would exhaust the responder's budget.
    pub fn answers_on_lan(&self, invite: &InviteId, context: &mut Context<'_>) -> bool {
        let is_for_logins = *invite == LINK_ID && !self.members.is_open();
        let has_rivals = if is_for_logins {
            !self.is_admin()
        } else {
            self.issued(invite).is_none() && self.members.invite(invite).is_some()
        };
        if !has_rivals {
            return true;
        }
        let addresses = context
            .peers
            .connected()
            .filter_map(|peer| context.peers.primary(&peer)?.address());
        let neighbours = addresses.filter(|address| is_private(address.ip())).count();
        context.random.u32() as usize % (neighbours + 1) < LAN_RESPONDERS
    }

    /// Finds the open invites of other admins for which this node ranks first.
    pub(super) fn find_stand_ins(&mut self, context: &Context<'_>, now: Instant) {
        let own = context.identity.node();
        let is_ours = |invite: &&Invite| {
            self.members.is_usable(invite, context.system_s)
                && invite.maker != own
                && (self.is_admin() || self.may_admit_provisionally(invite.terms()))
                && self.first_responder(invite, Routing::Ranked, context, now) == own
        };
        let invites = self
            .members
            .ledger
            .unspent_invites()
            .filter(|_| self.may_admit())
            .filter(is_ours);
        self.responders.stand_ins = invites.map(|invite| invite.terms().id).collect();
    }

    /// The issuers and MAC keys of the invites whose joiners we meet in the DHT in their place.
    pub fn stand_ins(&self) -> impl Iterator<Item = (NodeId, [u8; 32])> + '_ {
        self.responders
            .stand_ins
            .iter()
            .filter_map(|id| Some((self.answerable(id)?.maker, self.mac_key(id)?)))
    }
}
