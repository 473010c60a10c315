//! The member's side: relays the datagrams of joiners, and the answers.

use super::{EnrolmentRelay, JoinerPath, RelayedJoiner};
use crate::limits::{JOINERS_MAX, JOINERS_PER_INVITE_MAX, RELAYED_ENROLMENTS_PER_SECOND};
use crate::{Context, Membership, MembershipOutput};
use fastpath::{DropReason, address_of};
use nat::Remote;
use std::time::Instant;
use wire::NodeId;
use wire::control::Message;
use wire::datagram::{Datagram, ENROLMENT_FIRST_LENGTH, Enrolment};
use wire::enrolment::LENGTH_MAX;
use wire::mac::MAC_LENGTH;

impl Membership {
    /// Relays or answers a joiner's datagram with the invite of another node. Its MAC has already
    /// been verified.
    pub(crate) fn relay_enrolment(
        &mut self,
        message: &Enrolment<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        self.relay.forget(now);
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
    pub fn handle_relayed_enrolment(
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
        let mac_key = self.mac_key(&message.invite)?;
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
    /// The number of a joiner, if it may send now. A new joiner gets `number`.
    fn joiner_of(
        &mut self,
        message: &Enrolment<'_>,
        remote: Remote,
        responder: NodeId,
        number: u64,
        now: Instant,
    ) -> Option<u64> {
        let Self { joiners, window } = self;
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
