//! The member's side: accepts invites from admins, and relays their joiners' datagrams.

use super::{EnrolmentRelay, JoinerPath, RelayedInvite, RelayedJoiner};
use crate::drops::DropReason;
use crate::handshake_limiter::address_of;
use crate::limits::{
    ENROLMENT_LIFE, ENROLMENT_RELAYED_MAX, ENROLMENT_RELAYED_PER_ADMIN_MAX, INVITE_LIFE_MAX,
    JOINERS_MAX, JOINERS_PER_INVITE_MAX, RELAYED_ENROLMENTS_PER_SECOND,
};
use crate::node::membership::{Context, Membership, MembershipOutput};
use nat::Remote;
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::datagram::{Datagram, ENROLMENT_FIRST_LENGTH, Enrolment};
use wire::enrolment::LENGTH_MAX;
use wire::mac::MAC_LENGTH;
use wire::{InviteId, NodeId};

impl Membership {
    /// Handles an admin's announcement of an invite. If `open_s` is 0, the invite is closed.
    pub(crate) fn handle_relay_enrolment(
        &mut self,
        admin: NodeId,
        invite: InviteId,
        mac_key: [u8; 32],
        open_s: u64,
        now: Instant,
    ) {
        let relayed = &mut self.relay.relayed;
        let known = relayed
            .iter()
            .position(|v| v.admin == admin && v.invite == invite);
        if open_s == 0 {
            if let Some(at) = known {
                relayed.remove(at);
                self.push(MembershipOutput::InvitesChanged);
            }
            return;
        }
        let until = now + Duration::from_secs(open_s).min(INVITE_LIFE_MAX);
        let is_of_other_admin = self.invites.iter().any(|issued| issued.id == invite)
            || relayed
                .iter()
                .any(|v| v.admin != admin && v.invite == invite);
        let of_admin = relayed.iter().filter(|v| v.admin == admin).count();
        let is_full =
            of_admin >= ENROLMENT_RELAYED_PER_ADMIN_MAX || relayed.len() >= ENROLMENT_RELAYED_MAX;
        if !self.members.is_admin(&admin) || is_of_other_admin || (known.is_none() && is_full) {
            return self.count_drop(DropReason::Control);
        }
        let new = RelayedInvite {
            invite,
            mac_key,
            admin,
            until,
        };
        match known {
            Some(at) => relayed[at] = new,
            None => relayed.push(new),
        }
        self.push(MembershipOutput::InvitesChanged);
    }

    pub(crate) fn forget_relayed_invites(&mut self, now: Instant) {
        let EnrolmentRelay {
            relayed, joiners, ..
        } = &mut self.relay;
        let before = relayed.len();
        relayed.retain(|v| now < v.until && !self.is_revoked && self.members.is_admin(&v.admin));
        joiners.retain(|joiner| {
            let is_announced = || relayed.iter().any(|v| v.invite == joiner.invite);
            now < joiner.since + ENROLMENT_LIFE
                && (self.members.invite(&joiner.invite).is_some() || is_announced())
        });
        if relayed.len() != before {
            self.push(MembershipOutput::InvitesChanged);
        }
    }

    /// Invites that we relay for other admins, with their MAC keys.
    pub(crate) fn relayed_invites(&self) -> impl Iterator<Item = (InviteId, [u8; 32])> + '_ {
        let relayed = self
            .relay
            .relayed
            .iter()
            .filter(|v| self.members.is_admin(&v.admin));
        relayed.map(|v| (v.invite, v.mac_key))
    }

    /// Relays or answers a joiner's datagram with the invite of another node. Its MAC has already
    /// been verified.
    pub(crate) fn relay_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        self.forget_relayed_invites(now);
        let own = context.identity.node();
        let known = self
            .relay
            .joiners
            .iter()
            .position(|joiner| joiner.has_sent(message, remote));
        let responder = match message.stage {
            1 => self.choose_responder(message, context, now)?,
            3 => known.map_or(own, |at| self.relay.joiners[at].responder),
            _ => return None,
        };
        if responder == own {
            self.relay
                .joiners
                .retain(|joiner| !joiner.has_sent(message, remote));
            return self.take_enrolment(message, JoinerPath::Direct(remote), context, now);
        }
        let bytes = [message.covered, &message.mac].concat();
        if bytes.len() > LENGTH_MAX {
            return None;
        }
        let joiner = self
            .relay
            .joiner_of(message, remote, responder, context.random.u64(), now)?;
        if message.stage == 1 {
            self.responders.handle_relayed(responder, now);
        }
        self.send(
            responder,
            Message::Enrolment {
                joiner,
                bytes: bytes.into(),
            },
        );
        Some(())
    }

    /// Handles an enrolment datagram from a session: a joiner's message to us, or a responder's
    /// answer to a joiner.
    pub(crate) fn handle_relayed_enrolment(
        &mut self,
        from: NodeId,
        joiner: u64,
        bytes: &[u8],
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let outcome = match Datagram::parse(bytes) {
            Some(Datagram::Enrolment(message)) if message.invite == wire::open::LINK_ID => {
                self.handle_relayed_link(from, joiner, &message, context, now)
            }
            Some(Datagram::Enrolment(message)) if matches!(message.stage, 1 | 3) => {
                // No worker has verified this MAC.
                let is_valid = self
                    .mac_key(&message.invite)
                    .is_some_and(|key| message.passes(&key));
                if is_valid && context.limiter.take_enrolment(&message, from) {
                    self.take_enrolment(
                        &message,
                        JoinerPath::Through {
                            member: from,
                            joiner,
                        },
                        context,
                        now,
                    )
                } else {
                    None
                }
            }
            Some(Datagram::Enrolment(message)) => self.answer_joiner(from, joiner, &message),
            Some(_) | None => None,
        };
        if outcome.is_none() {
            self.count_drop(DropReason::Enrolment);
        }
    }

    /// Sends a responder's answer to the joiner.
    fn answer_joiner(
        &mut self,
        responder: NodeId,
        number: u64,
        message: &Enrolment<'_>,
    ) -> Option<()> {
        let announced = self
            .relay
            .relayed
            .iter()
            .find(|v| v.invite == message.invite)
            .map(|v| v.mac_key);
        let mac_key = self.mac_key(&message.invite).or(announced)?;
        self.responders.handle_answer(&responder);
        let is_for = |j: &&mut RelayedJoiner| {
            (j.number, j.responder, j.invite, j.conversation)
                == (number, responder, message.invite, message.conversation)
        };
        let joiner = self.relay.joiners.iter_mut().find(is_for)?;
        let length = message.covered.len() + MAC_LENGTH;
        // Until the joiner has proved its address, it gets less than it has sent.
        let is_short = message.stage != 2 || length <= ENROLMENT_FIRST_LENGTH / 2;
        if !is_short || length > LENGTH_MAX || !message.passes(&mac_key) {
            return None;
        }
        joiner.unanswered = joiner.unanswered.checked_sub(1)?;
        let remote = joiner.remote;
        let bytes = [message.covered, &message.mac].concat();
        self.push(MembershipOutput::Transmit { remote, bytes });
        Some(())
    }
}

impl RelayedJoiner {
    /// The port may differ: a joiner sends to the group of its LAN from another socket than the one
    /// it continues with.
    fn has_sent(&self, message: &Enrolment<'_>, remote: Remote) -> bool {
        (self.invite, self.conversation) == (message.invite, message.conversation)
            && address_of(self.remote).ip() == address_of(remote).ip()
    }
}

impl EnrolmentRelay {
    /// The admin that has announced an invite to us.
    pub(in crate::node::membership) fn issuer_of(&self, invite: &InviteId) -> Option<NodeId> {
        self.relayed
            .iter()
            .find(|v| v.invite == *invite)
            .map(|v| v.admin)
    }

    /// The number of a joiner, if it may send now. A new joiner gets `number`.
    fn joiner_of(
        &mut self,
        message: &Enrolment<'_>,
        remote: Remote,
        responder: NodeId,
        number: u64,
        now: Instant,
    ) -> Option<u64> {
        let Self {
            joiners, window, ..
        } = self;
        if !window.take(1, RELAYED_ENROLMENTS_PER_SECOND, now) {
            return None;
        }
        if let Some(known) = joiners
            .iter_mut()
            .find(|joiner| joiner.has_sent(message, remote))
        {
            known.remote = remote;
            known.responder = responder;
            known.unanswered = known.unanswered.saturating_add(1);
            return Some(known.number);
        }
        let of_invite = |j: &RelayedJoiner| j.invite == message.invite;
        if joiners.iter().filter(|j| of_invite(j)).count() >= JOINERS_PER_INVITE_MAX {
            // The list is in order of arrival: remove the oldest joiner with this invite.
            let oldest = joiners.iter().position(of_invite)?;
            joiners.remove(oldest);
        }
        if joiners.len() >= JOINERS_MAX {
            joiners.remove(0);
        }
        let Enrolment {
            invite,
            conversation,
            ..
        } = *message;
        joiners.push(RelayedJoiner {
            number,
            responder,
            invite,
            conversation,
            remote,
            since: now,
            unanswered: 1,
        });
        Some(number)
    }
}
