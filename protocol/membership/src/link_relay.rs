//! Routes enrolment datagrams with the public link. In an open network, and in one with single
//! sign-on, every invited member is an *entry node*: it relays them to an admin.
//!
//! The entry node's workers demand the proof of work, and its number for the joiner contains the
//! joiner's prefix. An admin must therefore never accept a datagram that a public member relays.

use super::{Context, Membership, MembershipOutput};
use crate::enrolment_relay::JoinerPath;
use crate::joiner::admin_for;
use crate::limits::LINK_JOINERS_MAX;
use fastpath::Prefix;
use fastpath::limits::LINK_WITH_WORK;
use nat::Remote;
use std::time::Instant;
use wire::control::Message;
use wire::datagram::Enrolment;
use wire::enrolment::LENGTH_MAX;
use wire::{Admission, NodeId};

/// A relayed datagram that waits for an answer.
pub(super) struct Relayed {
    admin: NodeId,
    remote: Remote,
    conversation: u32,
    stage: u8,
}

impl Membership {
    /// Whether this node answers joiners with the link.
    pub fn is_entry_node(&self) -> bool {
        let is_invited = self.members.own().roles.admission == Admission::Invited;
        let is_blocked = || self.members.is_suspended(&self.members.own_id());
        (is_invited && !self.is_revoked)
            || (self.accepts_logins && self.may_admit() && !is_blocked())
    }

    /// Handles a datagram that a worker has admitted. Returns `None` if it is dropped.
    pub(super) fn handle_link(
        &mut self,
        message: &Enrolment<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let Enrolment {
            conversation,
            stage,
            ..
        } = *message;
        let bytes = [message.covered, &message.mac].concat();
        if !matches!(stage, 1 | 3) {
            let of_lease = self.lease.attempt.as_mut().map(|(joiner, _)| &mut **joiner);
            let of_login = self.own_login.as_mut().map(|login| &mut login.joiner);
            return of_lease
                .or(of_login)
                .map(|joiner| joiner.handle_datagram(&bytes, remote, now));
        }
        if !self.is_entry_node() || !remote.is_direct() || bytes.len() > LENGTH_MAX {
            return None;
        }
        // Admins relay too, so that a link with the address of one admin leads to the places of
        // all.
        let own = context.identity.node();
        let is_ready = |admin: &NodeId| *admin == own || context.peers.is_connected(admin);
        let mut admins = if self.members.is_open() {
            self.settings().pools.clone()
        } else {
            self.members.admins().collect()
        };
        admins.retain(is_ready);
        if admins.is_empty() {
            self.has_called_admins(context, now);
        }

        let admin = admin_for(conversation, &admins)?;
        if admin == own {
            return self.take_application(message, JoinerPath::Direct(remote), context, now);
        }
        self.link_joiners.truncate(LINK_JOINERS_MAX - 1);
        self.link_joiners.push_front(Relayed {
            admin,
            remote,
            conversation,
            stage,
        });
        self.send(
            admin,
            Message::Enrolment {
                joiner: Prefix::joiner_number(remote),
                bytes: bytes.into(),
            },
        );
        Some(())
    }

    /// Handles a datagram from a session: a joiner's message to us, or an admin's answer to a
    /// joiner.
    pub(super) fn handle_relayed_link(
        &mut self,
        from: NodeId,
        joiner: u64,
        message: &Enrolment<'_>,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        self.members
            .credentials(&from)
            .filter(|claims| !claims.roles.is_public())?;
        if matches!(message.stage, 1 | 3) {
            context
                .limiter
                .take_share("relayed links", LINK_WITH_WORK)
                .then_some(())?;
            return self.take_application(
                message,
                JoinerPath::Through {
                    member: from,
                    joiner,
                },
                context,
                now,
            );
        }
        let is_answered = |it: &Relayed| {
            (it.admin, it.conversation, it.stage + 1) == (from, message.conversation, message.stage)
                && Prefix::joiner_number(it.remote) == joiner
        };
        let at = self.link_joiners.iter().position(is_answered)?;
        let remote = self.link_joiners.remove(at)?.remote;
        self.push(MembershipOutput::Transmit {
            remote,
            bytes: [message.covered, &message.mac].concat(),
        });
        Some(())
    }
}
